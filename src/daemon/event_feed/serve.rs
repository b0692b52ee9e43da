//! Answers `pgfo events` on the control socket.

use super::feed::Feed;
use pgfo_actors::RecordStream;
use pgfo_api::cluster_events::history::{Found, first_since};
use pgfo_api::events::EventBatch;
use pgfo_events::{Event, Settings};
use pgfo_log::EventLog;
use pgfo_replay::{Seq, WallNanos};
use pgfo_system::blocking::blocking;
use pgfo_system::control::{ClientGone, ControlError, Replier};
use pgfo_system::os;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// How many of the control socket's clients may follow the events. The others stay free for commands and for the guard.
const FOLLOWERS_MAX: usize = 4;
/// How many further clients may read past events at once.
const READERS_MAX: usize = 2;
/// The most past events in one reply, which holds them all in memory.
const COUNT_MAX: usize = 10_000;
/// How often an empty item is sent. The item keeps the reply from timing out, and shows whether the client is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The parameters of `Request::Events`.
pub(crate) struct Query {
    pub(crate) count: u32,
    pub(crate) since_ms: Option<u64>,
    pub(crate) follow: bool,
}

pub(crate) struct EventServer {
    log: Arc<EventLog<Event>>,
    followers: Semaphore,
    readers: Semaphore,
}

impl EventServer {
    pub(crate) fn new(log: Arc<EventLog<Event>>) -> Self {
        Self { log, followers: Semaphore::new(FOLLOWERS_MAX), readers: Semaphore::new(READERS_MAX) }
    }

    /// Sends the events as items, until they end or the client is gone.
    pub(crate) async fn serve(
        &self,
        query: Query,
        stream: RecordStream,
        settings: Settings,
        reply: &Replier,
    ) -> Result<Value, ControlError> {
        let (slots, doing) = match query.follow {
            true => (&self.followers, format!("{FOLLOWERS_MAX} clients already follow")),
            false => (&self.readers, format!("{READERS_MAX} clients already read")),
        };
        let busy = |_| {
            ControlError::new("busy", format!("{doing} the events"), "stop one of them, or try again later")
        };
        let _slot = slots.try_acquire().map_err(busy)?;
        let keep_alive = async {
            while reply.item(Value::Null).await.is_ok() {
                tokio::time::sleep(KEEPALIVE_INTERVAL).await;
            }
        };
        tokio::select! {
            () = keep_alive => Ok(Value::Null),
            sent = self.send(query, stream, settings, reply) => match sent {
                Err(why) if !why.is::<ClientGone>() => {
                    let why = format!("could not read the event log: {why:#}");
                    Err(ControlError::new("unreadable", why, "check the log with `pgfo replay`"))
                }
                _ => Ok(Value::Null),
            },
        }
    }

    async fn send(
        &self,
        query: Query,
        stream: RecordStream,
        settings: Settings,
        reply: &Replier,
    ) -> anyhow::Result<()> {
        let mut first = Seq(1);
        if let Some(since_ms) = query.since_ms {
            let age = i64::try_from(since_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
            let (log, since) = (Arc::clone(&self.log), WallNanos(os::wall_now().0.saturating_sub(age)));
            first = blocking(move || anyhow::Ok(first_since(&log, since))).await?;
        }
        let mut feed = Feed::new(stream, Arc::clone(&self.log), settings, first);
        let count = usize::try_from(query.count).map_or(COUNT_MAX, |count| count.min(COUNT_MAX));
        let mut next = Some(feed.past(count).await?);
        let batch = |through, events| json!(EventBatch { log: self.log.incarnation(), through, events });
        while let Some(Found { mut events, damage }) = next {
            for of_record in events.make_contiguous().chunk_by(|a, b| a.record == b.record) {
                reply.item(batch(of_record[0].record.unwrap_or_default(), of_record.to_vec())).await?;
            }
            if let Some(damage) = damage {
                return Err(damage.into());
            }
            reply.item(batch(feed.through(), Vec::new())).await?;
            next = if query.follow { feed.next().await? } else { None };
        }
        Ok(())
    }
}
