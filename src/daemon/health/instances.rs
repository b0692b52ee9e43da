//! The state of each PostgreSQL instance as this member knows it, from its own probes and from the other members' heartbeats.

use pgfo_core::MemberView;
pub(crate) use pgfo_core::instances::{has_diverged, is_primary, past_fork_of, seers, takes_writes};
use pgfo_events::{MemberId, Unelectable};

/// Returns whether a member cannot verify that the PostgreSQL it connects to is the instance that it would fence (I1).
pub(crate) fn is_unidentified(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return view.is_unidentified();
    }
    view.heartbeat(member).is_some_and(|h| h.electable == Err(Unelectable::PostgresNotShown))
}
