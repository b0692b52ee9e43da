//! Rules for copies of a member: a clone that runs beside the original (I5, I6), and a host that was restored from a snapshot (M7).

use super::MemberView;
use crate::{Nanos, Plant, planted};
use pgfo_events::{BootId, MemberId};

/// A daemon that has just started delays the start of a paused primary for at most this long, while it waits for its peers.
const PEERS_WAIT_MAX: Nanos = Nanos::from_millis(10_000);

impl MemberView {
    /// I6: returns whether `member` has a valid promise that was made to a boot other than `boot`. That other boot may still be
    /// running.
    pub fn is_promised_to_other_boot(&self, member: MemberId, boot: BootId) -> bool {
        member != self.me()
            && self.valid_promise().is_some_and(|p| p.holder == member)
            && self.voting.promised_boot.is_some_and(|promised| promised != boot)
            && !planted(Plant::AnyBootHoldsLease)
    }

    /// I6: returns whether the process that is connected as `member` may be a clone of the lease holder.
    pub fn may_be_clone(&self, member: MemberId) -> bool {
        let process = self.peer(member).and_then(|p| p.process);
        process.is_some_and(|p| self.is_promised_to_other_boot(member, p.boot_id))
    }

    /// M7, I5: returns whether this member knows that it is a copy: its log was rolled back, or the original runs elsewhere.
    pub fn is_copy(&self) -> bool {
        if planted(Plant::RolledBackKeepsPause) {
            return false;
        }
        (self.membership.forgetful || self.health.duplicate) && self.leases()
    }

    /// M7: returns whether a pause allows this member's PostgreSQL instance to start as the primary. Only the peers can detect
    /// a rollback of the log, so heartbeats from a quorum with registered logs must have arrived.
    pub fn pause_allows_start(&self) -> bool {
        let checked = self.has_heard_a_peer() && self.is_quorum(|m| self.remembers_log(m))
            || planted(Plant::StartsBeforePeersAreHeard);
        self.pause_protects() && self.leadership.tenure.is_some() && checked
    }

    /// Returns whether a member would have reported a rollback of this member's log by now.
    fn remembers_log(&self, member: MemberId) -> bool {
        let registered =
            self.peer(member).and_then(|p| p.process).is_some_and(|p| self.peer_registered(member, &p));
        member == self.me() || registered && self.heard_from(member)
    }

    /// A primary that is the only voter is a quorum by itself, so a quorum alone does not suffice.
    fn has_heard_a_peer(&self) -> bool {
        let mut peers =
            self.settings.others().filter(|m| self.has_joined(*m) && !self.has_left(*m)).peekable();
        peers.peek().is_none() || peers.any(|m| self.remembers_log(m))
    }

    /// M7: returns whether the lease allows that start. One of two voters gets a lease by itself when its pause expires, so a peer
    /// must have had the chance to report a rollback.
    pub fn lease_allows_start(&self) -> bool {
        self.lease_is_valid() && (self.has_heard_a_peer() || planted(Plant::StartsBeforePeersAreHeard))
    }

    /// M7: returns whether the start of PostgreSQL should wait, because a peer that may know of a rollback has not sent a
    /// heartbeat yet.
    pub fn start_awaits_peers(&self) -> bool {
        self.pause_protects()
            && self.leadership.tenure.is_some()
            && self.now.nanos_since(self.started_at) < PEERS_WAIT_MAX.0
            && self.settings.others().any(|m| !self.has_left(m) && !self.heard_from(m))
    }
}
