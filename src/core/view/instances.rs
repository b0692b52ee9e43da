//! The state of each PostgreSQL instance as a member knows it, from its own probes and from the other members' heartbeats. The
//! roles and the status use the same functions.

use super::MemberView;
use crate::Origin;
use pgfo_events::prelude::*;
use pgfo_events::{Lsn, MemberId, PostgresState, Timeline, Unelectable, Verdict};

/// Returns the last known state of a member's PostgreSQL instance.
pub fn postgres_of(view: &MemberView, member: MemberId) -> Option<PostgresState> {
    if member == view.me() { view.postgres_state() } else { view.heartbeat(member)?.postgres }
}

/// Returns whether a member's PostgreSQL accepts writes.
pub fn takes_writes(view: &MemberView, member: MemberId) -> bool {
    postgres_of(view, member).is_some_and(|p| p.alive && p.in_recovery == Some(false))
}

/// Returns whether the announced member is a responsive primary, as far as this member knows.
pub fn is_primary(view: &MemberView, member: MemberId) -> bool {
    view.primary_status.verdict == Verdict::Reachable || takes_writes(view, member) || !seers(view).is_empty()
}

/// Returns the other members whose heartbeats report the announced primary as up. The primary itself is included if it reports
/// that it accepts writes.
pub fn seers(view: &MemberView) -> Vec<MemberId> {
    let Some(announced) = view.announced() else { return Vec::new() };
    let sees = |m: &MemberId| {
        let Some(h) = view.heartbeat(*m) else { return false };
        h.announced.is_some_and(|a| a.term == announced.term)
            && if *m == announced.primary { takes_writes(view, *m) } else { h.verdict == Verdict::Reachable }
    };
    view.settings.others().filter(sees).collect()
}

/// Returns whether a member reports that its data has diverged from the cluster's history (E3, R3).
pub fn has_diverged(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.electable() == Err(Unelectable::Diverged);
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::Diverged))
}

/// Returns how many bytes of WAL a member reports past the point where the primary's history forked from the member's timeline.
/// Returns `None` if the member is on the primary's timeline, or on a timeline that is not in the primary's history.
pub fn past_fork_of(view: &MemberView, member: MemberId) -> Option<u64> {
    // Only the member itself knows about WAL that it received but never replayed.
    if let Some(bytes) = view.past_fork_bytes().filter(|_| member == view.me()) {
        return Some(bytes);
    }
    let postgres = postgres_of(view, member)?;
    Some(postgres.received.max(postgres.replayed)?.bytes_since(fork_from(view, postgres.timeline?)?))
}

/// Returns where the primary's history leaves an earlier timeline.
fn fork_from(view: &MemberView, timeline: Timeline) -> Option<Lsn> {
    let mut line = view.announced()?.lineage;
    for winner in view.winners.history.iter().rev() {
        let Some((parent, at)) = winner.forked.filter(|_| winner.lineage == line) else { continue };
        if timeline == parent.timeline {
            return Some(at);
        }
        line = parent;
    }
    None
}

/// E3: returns how far the frozen local standby is past the fork, if its log is new, and its timeline ID is unambiguous.
pub(crate) fn past_first_fork(view: &MemberView) -> Option<u64> {
    if view.lineage().is_some() || !view.before_any_fork() {
        return None;
    }
    let frozen = view.frozen_at()?;
    let fork = fork_from(view, frozen.timeline?).filter(|at| *at > Lsn(0))?;
    Some(view.intact_until(frozen.lsn?).bytes_since(fork)).filter(|bytes| *bytes > 0)
}

/// Why a standby's data cannot follow the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Diverged {
    /// The data has this many bytes of WAL past the timeline fork.
    PastFork(u64),
    /// The timeline of the data is not part of the primary's timeline history.
    OtherTimeline,
}

/// Returns why a standby cannot follow the primary, if its data is the cause.
pub fn divergence_of(view: &MemberView, member: MemberId) -> Option<Diverged> {
    let winner = view.announced().filter(|a| a.primary != member)?;
    let past = if member == view.me() {
        view.answer().filter(|a| a.in_recovery && !a.streaming && a.system_id == winner.system_id)?;
        match view.past_fork_bytes().or_else(|| past_first_fork(view)) {
            // A standby that is frozen and past a fork can no longer learn its timeline history.
            None if view.origin() == Origin::Unknown
                && (view.frozen_at().is_none() || view.before_any_fork()) =>
            {
                return None;
            }
            past => past,
        }
    } else {
        // A standby whose position is not past the fork may still have diverged. Only its own event log shows that.
        let diverged = view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::Diverged));
        match past_fork_of(view, member) {
            None | Some(0) if diverged => None,
            past => Some(past?),
        }
    };
    match past {
        Some(0) => None,
        Some(bytes) => Some(Diverged::PastFork(bytes)),
        None => Some(Diverged::OtherTimeline),
    }
}
