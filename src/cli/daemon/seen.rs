//! What this member can tell of each PostgreSQL, by its own looks and by what the others say of theirs.

use crate::actors::postgres_of;
use crate::core::MemberView;
use crate::events::{MemberId, Unelectable, Verdict};

/// Returns whether a member's PostgreSQL accepts writes.
pub(super) fn takes_writes(view: &MemberView, member: MemberId) -> bool {
    postgres_of(view, member).is_some_and(|p| p.alive && p.in_recovery == Some(false))
}

/// Returns whether a member that was announced is a primary that answers, as far as this one can tell.
pub(super) fn is_primary(view: &MemberView, member: MemberId) -> bool {
    view.verdict == Verdict::Reachable || takes_writes(view, member) || !seers(view).is_empty()
}

/// Returns who is heard to see the announced primary: that one itself, if it says that it takes writes, and others.
pub(super) fn seers(view: &MemberView) -> Vec<MemberId> {
    let Some(announced) = view.announced() else { return Vec::new() };
    let sees = |m: &MemberId| {
        let Some(h) = view.heartbeat(*m) else { return false };
        h.announced.is_some_and(|a| a.term == announced.term)
            && if *m == announced.primary { takes_writes(view, *m) } else { h.verdict == Verdict::Reachable }
    };
    view.settings.others().filter(sees).collect()
}

/// Returns whether a member was not shown that the PostgreSQL which answers it is the one that it would fence (I1).
pub(super) fn is_unshown(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.is_unshown();
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::PostgresNotShown))
}

/// Returns whether a member says that its data has left the cluster's history (E3, R3).
pub(super) fn has_diverged(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.electable() == Err(Unelectable::Diverged);
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::Diverged))
}

/// Returns how far a member's data went past the point where the primary's history left its timeline, by what that member
/// says of itself; `None`: it is on the primary's timeline, or on one that is not among that one's.
pub(super) fn past_fork_of(view: &MemberView, member: MemberId) -> Option<u64> {
    // What was received and never replayed, only a member itself can tell.
    if let Some(bytes) = view.past_fork_bytes().filter(|_| member == view.me()) {
        return Some(bytes);
    }
    let postgres = postgres_of(view, member)?;
    let mut line = view.announced()?.lineage;
    for winner in view.history.iter().rev() {
        let Some((parent, at)) = winner.forked.filter(|_| winner.lineage == line) else { continue };
        if postgres.timeline == Some(parent.timeline) {
            return Some(postgres.received.max(postgres.replayed)?.bytes_since(at));
        }
        line = parent;
    }
    None
}
