//! The state of each PostgreSQL instance as this member knows it, from its own probes and from the other members' heartbeats.

use crate::actors::postgres_of;
use crate::core::MemberView;
use crate::events::{MemberId, Unelectable, Verdict};

/// Returns whether a member's PostgreSQL accepts writes.
pub(crate) fn takes_writes(view: &MemberView, member: MemberId) -> bool {
    postgres_of(view, member).is_some_and(|p| p.alive && p.in_recovery == Some(false))
}

/// Returns whether the announced member is a responsive primary, as far as this member knows.
pub(crate) fn is_primary(view: &MemberView, member: MemberId) -> bool {
    view.primary_status.verdict == Verdict::Reachable || takes_writes(view, member) || !seers(view).is_empty()
}

/// Returns the other members whose heartbeats report the announced primary as up. The primary itself is included if it reports
/// that it accepts writes.
pub(crate) fn seers(view: &MemberView) -> Vec<MemberId> {
    let Some(announced) = view.announced() else { return Vec::new() };
    let sees = |m: &MemberId| {
        let Some(h) = view.heartbeat(*m) else { return false };
        h.announced.is_some_and(|a| a.term == announced.term)
            && if *m == announced.primary { takes_writes(view, *m) } else { h.verdict == Verdict::Reachable }
    };
    view.settings.others().filter(sees).collect()
}

/// Returns whether a member cannot verify that the PostgreSQL it connects to is the instance that it would fence (I1).
pub(crate) fn is_unidentified(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.is_unidentified();
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::PostgresNotShown))
}

/// Returns whether a member reports that its data has diverged from the cluster's history (E3, R3).
pub(crate) fn has_diverged(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.electable() == Err(Unelectable::Diverged);
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::Diverged))
}

/// Returns how many bytes of WAL a member reports past the point where the primary's history forked from the member's timeline.
/// Returns `None` if the member is on the primary's timeline, or on a timeline that is not in the primary's history.
pub(crate) fn past_fork_of(view: &MemberView, member: MemberId) -> Option<u64> {
    // Only the member itself knows about WAL that it received but never replayed.
    if let Some(bytes) = view.past_fork_bytes().filter(|_| member == view.me()) {
        return Some(bytes);
    }
    let postgres = postgres_of(view, member)?;
    let mut line = view.announced()?.lineage;
    for winner in view.winners.history.iter().rev() {
        let Some((parent, at)) = winner.forked.filter(|_| winner.lineage == line) else { continue };
        if postgres.timeline == Some(parent.timeline) {
            return Some(postgres.received.max(postgres.replayed)?.bytes_since(at));
        }
        line = parent;
    }
    None
}
