//! Detects a rolled-back log that has grown past its former end while no peer was connected (M7).
//!
//! A peer remembers the last flushed position that it received. A member reports no position that it has passed in isolation, so
//! a peer that remembers such a position received it from the log as it was before a rollback.

use super::MemberView;
use crate::{Change, Plant, planted};
use pgfo_events::{Event, Message, Observation, Record};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// The number of periods that are kept. The peer that remembers the most may be the last one to connect.
const PERIODS_MAX: usize = 16;

/// The positions of a period in which no peer was connected. No heartbeat has carried one between its bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsent {
    from: Seq,
    /// The record that ended the period. Heartbeats carry `from` until it is flushed, so the period may outlast a crash.
    until: Option<Seq>,
}

impl Unsent {
    fn contains(self, position: Seq) -> bool {
        if planted(Plant::FirstFlushHidesRollback) {
            return false;
        }
        self.from < position && self.until.is_none_or(|until| position < until)
    }
}

impl MemberView {
    pub(super) fn fold_unsent(&mut self, record: &Record) {
        // A role that failed may have missed a connection.
        if self.health.role_failures.is_some() || !self.applies(Change::IsolationOutlastsCrash) {
            self.membership.unsent.clear();
            return;
        }
        let is_isolated = match &record.event {
            Event::Observed(Observation::ProcessStarted(_)) => true,
            Event::Observed(Observation::HeartbeatDue { .. })
                if !self.peers.iter().any(|peer| peer.connected) =>
            {
                true
            }
            // The records of a start and of a connection alone can pass the position that the first heartbeat brings.
            Event::Observed(Observation::MessageReceived { message: Message::Heartbeat(_), .. }) => false,
            _ => return,
        };
        if is_isolated {
            // A period continues while its end is not flushed. A crash could otherwise leave its start, with a later position sent.
            let from = self.reported(self.flushed);
            let periods = &mut self.membership.unsent;
            periods.retain(|period| period.until.is_some_and(|until| until <= from));
            periods.push(Unsent { from, until: None });
            periods.drain(..periods.len().saturating_sub(PERIODS_MAX));
        } else if let Some(period) = self.membership.unsent.last_mut() {
            period.until.get_or_insert(record.seq);
        }
    }

    /// Returns whether the log passed `position` in isolation.
    pub(crate) fn is_unsent(&self, position: Seq) -> bool {
        self.membership.unsent.iter().any(|period| period.contains(position))
    }

    /// Returns the position that a heartbeat carries while the log is flushed up to `flushed`.
    pub(crate) fn reported(&self, flushed: Seq) -> Seq {
        let period = self.membership.unsent.iter().find(|period| period.contains(flushed));
        period.map_or(flushed, |period| period.from)
    }
}
