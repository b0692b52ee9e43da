//! Gives each submitted command an ID, and finds the request of an ID again.

use super::adoption;
use super::commands::Commands;
use super::feed::RequestFeed;
use super::follower::{Follower, Shared};
use super::goal::{Delivery, Prepared};
use super::pending::{Pending, PendingFile};
use crate::awaited::{Awaited, Published};
use crate::handle::{Reply, RequestSink};
use crate::health::rejoin::Rejoins;
use pgfo_actors::Observer;
use pgfo_api::adoption::TRANSIENT;
use pgfo_api::requests::Submitted;
use pgfo_core::Nanos;
use pgfo_events::{BootId, RequestId};
use pgfo_system::control::{Command, ControlError};
use pgfo_system::os::boot_now;
use slog::Logger;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::watch;

/// How many requests are remembered. Only requests that have an outcome are forgotten.
const REMEMBERED_MAX: usize = 32;

/// The requests that were submitted to this daemon.
pub(crate) struct Requests {
    shared: Rc<Shared>,
    boot: BootId,
    known: RefCell<Vec<Entry>>,
}

struct Entry {
    id: RequestId,
    published: watch::Sender<Published>,
}

impl Requests {
    /// Starts to follow the requests that the previous process left without an outcome.
    pub(crate) fn start(
        commands: Commands,
        daemon: Observer,
        feed: RequestFeed,
        rejoins: Rejoins,
        boot: BootId,
        logger: Logger,
    ) -> Self {
        let run_directory = commands.config.borrow().node.run_directory.clone();
        let (file, left) = PendingFile::open(&run_directory, boot, logger);
        let shared = Rc::new(Shared { commands, daemon, feed, rejoins, file });
        let requests = Self { shared, boot, known: RefCell::default() };
        for request in left {
            actix::spawn(requests.register(request, true).run());
        }
        requests
    }

    async fn begin(&self, mut command: Command, timeout: Nanos) -> Result<Submitted, ControlError> {
        if let Command::Adopt(asked) = &mut command {
            asked.given_in.get_or_insert(self.shared.commands.view().await?.announced_term().0);
        }
        let mut obstacle = None;
        let Prepared { receipt, requests, goal } =
            match (self.shared.commands.prepare(&command).await, &command) {
                // A repetition sends the request once the obstacle has cleared.
                (Err(why), Command::Adopt(asked)) if !asked.dry_run && TRANSIENT.contains(&&*why.code) => {
                    obstacle = Some(why.to_string());
                    adoption::under_way(asked, None, Vec::new())
                }
                (prepared, _) => prepared?,
            };
        let Some(goal) = goal else { return Ok(Submitted { id: None, receipt }) };
        let (id, until) = (new_id(), boot_now().plus_nanos(timeout.0));
        let request =
            Pending { id, command, goal, delivery: Delivery::Unconfirmed, timeout, boot: self.boot, until };
        let mut follower = self.register(request, false);
        follower.obstacle = obstacle;
        follower.send(requests).await;
        actix::spawn(follower.run());
        Ok(Submitted { id: Some(id), receipt })
    }

    fn register(&self, request: Pending, is_repeated: bool) -> Follower {
        let mut known = self.known.borrow_mut();
        let oldest_ended = known.iter().position(|entry| entry.published.borrow().outcome.is_some());
        if let Some(at) = oldest_ended.filter(|_| known.len() >= REMEMBERED_MAX) {
            known.remove(at);
        }
        let published = watch::Sender::new(Published::default());
        known.push(Entry { id: request.id, published: published.clone() });
        Follower::new(Rc::clone(&self.shared), request, published, is_repeated)
    }
}

impl RequestSink for Requests {
    fn submit(&self, command: Command, timeout: Nanos) -> Reply<'_, Submitted> {
        Box::pin(self.begin(command, timeout))
    }

    fn outcome(&self, id: RequestId) -> Awaited {
        let known = self.known.borrow();
        Awaited::new(known.iter().find(|entry| entry.id == id).map(|entry| entry.published.subscribe()))
    }
}

/// Returns a random ID. Every JSON parser reads a number of this size exactly.
fn new_id() -> RequestId {
    RequestId((rand::random::<u64>() >> 16) + 1)
}
