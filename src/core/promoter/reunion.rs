//! After an outage of the network or of all hosts, the election waits for members that may still come back (E12).

use super::Promoter;
use super::candidate::Answers;
use crate::{BootNanos, Change, MemberView, Nanos, Plant, planted};
use pgfo_events::{
    Decision, MemberId, Observation, PreVoteResponse, ProbeReport, Refusal, Unelectable, Verdict,
};

/// After waiting for members in one outage, a candidate does not wait again for this many leases.
const REUNIONS_APART_LEASES: u64 = 8;
/// A missing member may still come back for this many leases after an outage. It may hold the latest writes, and no client
/// could write anyway.
pub(super) const REUNION_LEASES: u64 = 2;
/// Within this time, a daemon has read where the WAL of its stopped PostgreSQL instance ends.
const WAL_END_READ_WITHIN: Nanos = Nanos::from_millis(1_000);

/// When this member was last without a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Reunion {
    /// Since when this member has reached no quorum. Initially this is the process start.
    pub(super) apart_since: Option<BootNanos>,
    /// When this member reached a quorum again, after more than a heartbeat without one.
    pub(super) reunited_at: Option<BootNanos>,
}

impl Reunion {
    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        let (Observation::PeerConnected { member, .. } | Observation::PeerDisconnected { member, .. }) =
            observation
        else {
            return;
        };
        // Without this interval, a flapping link would make the other members wait for a lost host indefinitely.
        let rest = REUNIONS_APART_LEASES * view.settings.lease_duration.0;
        if !view.hears_quorum() {
            self.apart_since = self.apart_since.or(silent_since(view, *member)).or(Some(view.now));
        } else if let Some(since) = self.apart_since.take()
            && (view.now.nanos_since(since) > view.settings.heartbeat_interval.0
                || was_down(view, since)
                || primary_returns_ahead(view))
            && view.primary_status.verdict != Verdict::Reachable
            && self.reunited_at.is_none_or(|at| view.now.nanos_since(at) > rest)
        {
            self.reunited_at = Some(view.now);
        }
    }

    /// The outage ends when a primary answers. A member that is lost after that gets no extra wait.
    pub(super) fn apply(&mut self, decision: &Decision) {
        if let Decision::VerdictChanged { to, evidence: Some(ProbeReport::Answered(_)), .. } = decision
            && !to.is_down()
        {
            self.reunited_at = None;
        }
    }
}

/// Returns when a member's last heartbeat arrived, if it has missed the next one.
fn silent_since(view: &MemberView, member: MemberId) -> Option<BootNanos> {
    let peer = view.peer(member)?;
    Some(peer.heard_at.max(peer.connected_at))
        .filter(|at| view.now.nanos_since(*at) > 2 * view.settings.heartbeat_interval.0)
}

/// Returns whether this process has just started and its PostgreSQL instance is not running either. All hosts may then have
/// been down.
fn was_down(view: &MemberView, since: BootNanos) -> bool {
    since == view.started_at && view.local.runs != Some(true)
}

/// Returns whether the primary is not connected yet, and its last heartbeat said that it restarts with more WAL than this member
/// has. A proof makes that WAL dispensable (Q3).
fn primary_returns_ahead(view: &MemberView) -> bool {
    let missing = view.primary().and_then(|primary| view.peer(primary)).filter(|peer| !peer.connected);
    let last = missing.and_then(|peer| peer.heartbeat.as_ref());
    let Some(Err(Unelectable::Restarting { wal_end })) = last.map(|it| it.electable) else { return false };
    view.applies(Change::OutageDuringRestartCounts)
        && view.binding_sync_state().is_none()
        && view.rough_position().is_some_and(|own| own.lsn < wal_end)
}

impl Promoter {
    /// After an outage, links and hosts come back one at a time. The first members that reach each other would pass over a
    /// member that returns a moment later, or that has not read its WAL position yet. A member that was up and connected the
    /// whole time does not wait: a host was lost, and the others continue.
    pub(super) fn not_back(&self, answers: &Answers) -> Option<MemberId> {
        let (view, lease) = (&self.view, self.settings().lease_duration.0);
        let waits =
            self.reunion.reunited_at.is_some_and(|at| self.now().nanos_since(at) < REUNION_LEASES * lease);
        if !waits || self.candidate.tries.named || planted(Plant::MissingPassedOver) {
            return None;
        }
        let just_started = |(_, t): &(BootNanos, PreVoteResponse)| {
            let down = matches!(t.electable, Err(Unelectable::Primary | Unelectable::PostgresDown));
            let left = if let Err(Refusal::SilentAfterRestart { left }) = t.able { left.0 } else { 0 };
            down && left > 0 && left + WAL_END_READ_WITHIN.0 > lease
        };
        let missing = |m: &MemberId| {
            let here =
                view.peer(*m).is_some_and(|p| p.connected) && !answers.get(m).is_some_and(just_started);
            !view.settings.is_witness(*m) && !here
        };
        view.settings.others().find(missing)
    }
}
