//! The elections since a primary last served clients for a while, and whether this member was a winner that failed to serve (E5).

use super::MemberView;
use crate::{BootNanos, Nanos, Plant, planted};
use pgfo_events::{Deadline, Decision, Event, FenceReason, MemberId, Observation, Term, Verdict};
use serde::{Deserialize, Serialize};

/// The unit of the times in this module is one lease, and at least this long.
const UNIT_MIN: Nanos = Nanos::from_millis(3_000);
/// A primary that has served for this many units has outlasted every reason for which a new primary is fenced (I4, Q11).
const SERVED_UNITS: u64 = 6;
/// One failover can take two terms and a few seconds, if a candidate yields or fetches WAL.
const REPEATED_TERMS: u32 = 3;
const REPEATED_UNITS: u64 = 2;

/// The elections that have not yet led to a lasting primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elections {
    count: u32,
    last: Term,
    first_at: Option<BootNanos>,
    /// Since when the announced primary has served without an interruption.
    served_since: Option<BootNanos>,
    /// The number of these elections that this member has won.
    wins: u32,
    failed_in: Term,
}

impl MemberView {
    /// Returns the last term in which a member won and then failed to serve, or 0 if a primary has served for a while since.
    pub fn failed_in(&self, member: MemberId) -> Term {
        if planted(Plant::FailedWinnerKeepsRank) {
            return Term(0);
        }
        if member == self.me() {
            return self.elections.failed_in;
        }
        let heard = self.peer(member).and_then(|peer| peer.heartbeat.as_ref());
        heard.map_or(Term(0), |heartbeat| heartbeat.extensions.failed_in)
    }

    pub fn failed_to_serve(&self, member: MemberId) -> bool {
        self.failed_in(member) > Term(0)
    }

    /// Returns whether a member has failed to serve after one of the elections that have not led to a lasting primary.
    pub(super) fn failed_as_successor(&self, member: MemberId) -> bool {
        let Elections { count, last, .. } = self.elections;
        // Each of these elections had a term of its own.
        count > 0 && self.failed_in(member).0 > last.0.saturating_sub(count.into())
    }

    /// Returns the number of elections since a primary last served for a while, if they repeat and no primary serves now.
    pub fn repeated_elections(&self) -> Option<u32> {
        let has_lasted = self.has_lasted(self.elections.first_at, REPEATED_UNITS);
        let is_failing = !self.primary_serves() && self.successor().is_none();
        (self.elections.count >= REPEATED_TERMS && has_lasted && is_failing).then_some(self.elections.count)
    }

    fn primary_serves(&self) -> bool {
        self.primary_status.verdict == Verdict::Reachable
            && self.instance.unserved.is_none()
            && !self.quorum_holds_down()
    }

    fn has_lasted(&self, since: Option<BootNanos>, units: u64) -> bool {
        since.is_some_and(|at| {
            self.now.nanos_since(at) >= units * self.settings.lease_duration.max(UNIT_MIN).0
        })
    }

    /// Returns whether a fence shows that this member is a bad choice. One crash or one lost connection does not show that.
    fn shows_failure(&self, why: FenceReason) -> bool {
        use FenceReason as Why;
        let is_repeated = self.elections.wins > 1;
        match why {
            Why::NotServing
            | Why::HungAndQuorumAgrees
            | Why::ReplicationStalled
            | Why::PromotionFailed
            | Why::PromotionUnknown => true,
            // The voters can reach this daemon, but not its PostgreSQL.
            Why::LeaseExpired | Why::GuardDecided => is_repeated || self.quorum_holds_down(),
            Why::PostmasterGone | Why::FoundDown | Why::NoLease => is_repeated,
            Why::Superseded { .. } | Why::SwitchedOver | Why::DataNotElected => false,
        }
    }

    /// Folds a record that the rest of the view has folded already.
    pub(super) fn fold_elections(&mut self, event: &Event) {
        let tenure = self.leadership.tenure;
        match event {
            // The clock may be that of another boot.
            Event::Observed(Observation::ProcessStarted(_)) => {
                (self.elections.first_at, self.elections.served_since) = (None, None)
            }
            Event::Observed(Observation::HeartbeatDue { .. }) if self.elections != Elections::default() => {
                let since = self.elections.served_since.unwrap_or(self.now);
                self.elections.served_since = self.primary_serves().then_some(since);
                if self.has_lasted(self.elections.served_since, SERVED_UNITS) {
                    self.elections = Elections::default();
                }
            }
            // E18: a replay that does not end costs the term, with or without a fence.
            Event::Observed(Observation::DeadlinePassed(Deadline::PromotionEnds))
                if self.has_ordered_replay() =>
            {
                self.elections.failed_in = tenure.unwrap_or(self.elections.failed_in);
            }
            Event::Decided(Decision::FreezePromised { term, .. })
                if *term > self.elections.last.max(self.announced_term()) =>
            {
                let own = &mut self.elections;
                (own.count, own.last, own.served_since) = (own.count.saturating_add(1), *term, None);
                own.first_at = own.first_at.or(Some(self.now));
            }
            Event::Decided(Decision::PromotionOrderedOf { .. }) if self.successor().is_none() => {
                self.elections.wins = self.elections.wins.saturating_add(1);
            }
            Event::Decided(Decision::FenceOrdered { term, why })
                if tenure == Some(*term) && self.shows_failure(*why) =>
            {
                (self.elections.failed_in, self.elections.served_since) = (*term, None);
            }
            _ => {}
        }
    }
}
