//! The last period without a connected peer, as release 0.6.0 tracks it (M7). Its positions stay valid, and `view/unsent.rs` tracks
//! the later periods.

use crate::MemberView;
use pgfo_events::{Event, Observation, Record};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// The last period in which no peer was connected, as flushed positions of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Isolation {
    /// The position at the beginning of the period.
    from: Seq,
    /// The position at the period's second-to-last heartbeat. The last heartbeat may have been sent over a connection that was
    /// recorded just after it.
    until: Seq,
    /// The position at the period's last heartbeat, or at the next heartbeat if the period had none.
    last: Seq,
    is_over: bool,
    /// `from` and `until` of the period in which an earlier process ended. A crash may have lost the record of its end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier: Option<(Seq, Seq)>,
}

impl Isolation {
    /// Returns the state after `record`, which `view` already contains.
    pub(super) fn after(before: Option<Self>, view: &MemberView, record: &Record) -> Option<Self> {
        // A role that failed may have missed a connection.
        if view.health.role_failures.is_some() {
            return None;
        }
        let begun = Self {
            from: view.flushed,
            until: view.flushed,
            last: view.flushed,
            is_over: false,
            earlier: None,
        };
        match &record.event {
            Event::Observed(Observation::ProcessStarted(_)) => {
                let unchecked = before.filter(|period| !period.is_over);
                let earlier =
                    unchecked.and_then(|p| p.earlier.or((p.from < p.until).then_some((p.from, p.until))));
                Some(Self { earlier, ..begun })
            }
            Event::Observed(Observation::PeerConnected { .. } | Observation::MessageReceived { .. }) => {
                before.map(|period| Self { is_over: true, ..period })
            }
            Event::Observed(Observation::HeartbeatDue { .. }) if !view.peers.iter().any(|p| p.connected) => {
                let current = before.filter(|period| !period.is_over);
                Some(current.map_or(begun, |period| Self {
                    until: period.last,
                    last: view.flushed,
                    ..period
                }))
            }
            // The records of a start alone can pass the position that the peers remember.
            Event::Observed(Observation::HeartbeatDue { .. }) => before.map(|period| {
                let is_first = period.last == period.from;
                Self { last: if is_first { view.flushed } else { period.last }, ..period }
            }),
            _ => before,
        }
    }

    /// Returns whether the log passed `position` during this period.
    pub(super) fn contains(self, position: Seq) -> bool {
        let within = |(from, until): (Seq, Seq)| from < position && position < until;
        // No heartbeat carries a position that lies between those of two consecutive heartbeats.
        let is_skipped = within((self.until, self.last));
        within((self.from, self.until)) || is_skipped || self.earlier.is_some_and(within)
    }
}
