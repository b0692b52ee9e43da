//! Says whether an election would keep every acknowledged commit, and why it could not use a member's position.

use crate::health::readiness::of_findings;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_log::analysis::escapes::{Escape, checks_commit_guard};
use pgfo_operator::Unusable;
use pgfo_story::sync_obstacle;

/// Returns why an election could not use a member's position, as a clause whose subject is that member.
pub(crate) fn unusable(view: &MemberView, member: MemberId) -> Option<&'static str> {
    Some(match pgfo_operator::unusable(view, &of_findings(view), member)? {
        Unusable::Unreachable => "its daemon is unreachable",
        Unusable::Data(why) => sync_obstacle(why),
        Unusable::StoreIsEmpty => "its WAL store is empty",
        Unusable::StoreIsDetached => "its WAL store begins after the WAL of every standby",
        Unusable::PostgresDown => "its PostgreSQL is not running",
        Unusable::Unfreezable => "pgfo cannot stop its WAL receiver",
    })
}

/// Returns the members that an election would wait for if the primary's host failed now. `returns` says whether a member is expected back.
pub(crate) fn would_await(view: &MemberView, returns: impl Fn(MemberId) -> bool) -> Option<Vec<MemberId>> {
    pgfo_operator::would_await(view, &of_findings(view), returns)
}

/// Returns whether the confirmed commits are where the synchronous state says.
pub(crate) fn keeps_confirmed(view: &MemberView) -> bool {
    view.binding_sync_state().is_some()
}

/// Returns whether an election would keep every acknowledged commit, because the primary acknowledges only confirmed ones.
pub(crate) fn keeps_guarantee(view: &MemberView) -> bool {
    let report = view
        .primary()
        .and_then(|it| Some((view.readiness_of(it)?, it == view.me() || checks_commit_guard(view, it))));
    keeps_confirmed(view) && Escape::all(view.settings.fencing, report).is_empty()
}
