//! The events from a given record on, each exactly once and in order. The stream of durable records provides the new events, and the
//! event log provides the earlier ones and those that the stream dropped.

use pgfo_actors::{Delivery, RecordStream};
use pgfo_api::cluster_events::derive::Deriver;
use pgfo_api::cluster_events::history::{Found, collect};
use pgfo_events::{Event, Settings};
use pgfo_log::EventLog;
use pgfo_replay::Seq;
use pgfo_system::blocking::blocking;
use std::io;
use std::sync::Arc;
use tokio::sync::oneshot;

/// How many records before the first wanted one are read, so that the derivation knows the primary and recent fences.
const LEAD_RECORDS: u64 = 4_000;

pub(crate) struct Feed {
    stream: RecordStream,
    log: Arc<EventLog<Event>>,
    deriver: Deriver,
    /// The first record whose events are wanted.
    first: Seq,
    /// The first record that the derivation has not seen.
    next: Seq,
}

impl Feed {
    pub(crate) fn new(
        stream: RecordStream,
        log: Arc<EventLog<Event>>,
        settings: Settings,
        first: Seq,
    ) -> Self {
        let next = Seq(first.0.saturating_sub(LEAD_RECORDS).max(1));
        Self { stream, log, deriver: Deriver::new(settings), first, next }
    }

    /// Returns the last record whose events were returned.
    pub(crate) const fn through(&self) -> u64 {
        self.next.0 - 1
    }

    /// Returns the last `count` events that are already on disk.
    pub(crate) async fn past(&mut self, count: usize) -> io::Result<Found> {
        self.read_before(self.log.flushed().next(), count).await
    }

    /// Waits for further events. Returns `None` when the daemon has stopped. The call must not be cancelled and then repeated.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Found>> {
        while let Some(delivery) = self.stream.recv().await {
            // The record after `Missed` shows the same gap.
            let Delivery::Record(record) = delivery else { continue };
            if record.seq < self.next {
                continue;
            }
            let mut found = self.read_before(record.seq, usize::MAX).await?;
            found
                .events
                .extend(self.deriver.derive(&record).into_iter().filter(|_| record.seq >= self.first));
            self.next = record.seq.next();
            if !found.events.is_empty() || found.damage.is_some() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Reads the unseen records before `end`, which are all on disk.
    async fn read_before(&mut self, end: Seq, count: usize) -> io::Result<Found> {
        if end <= self.next {
            return Ok(Found::default());
        }
        let (log, mut deriver, from, first) =
            (Arc::clone(&self.log), self.deriver.clone(), self.next, self.first);
        // The thread stops reading once this call is cancelled.
        let (caller, _awaiting) = oneshot::channel::<()>();
        let (found, deriver) = blocking(move || {
            let records = log.records(from);
            // The log closes when its last handle is dropped, and must not wait for this thread.
            drop(log);
            let records = records.take_while(|record| {
                !caller.is_closed() && !matches!(record, Ok(record) if record.seq >= end)
            });
            anyhow::Ok((
                collect(records, &mut deriver, count, |event| event.record >= Some(first.0)),
                deriver,
            ))
        })
        .await
        .map_err(io::Error::other)?;
        (self.deriver, self.next) = (deriver, end);
        Ok(found)
    }
}
