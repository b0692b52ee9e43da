//! Determines why a member could not be promoted now, from the election's criteria and from findings that would make the
//! promotion fail. Operators rely on the status when it shows that a member can take over.

use super::instances::past_fork_of;
use super::local_status::StatusInputs;
use super::readiness::bars_promotion;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::Obstacle;
use pgfo_story::unelectable;

/// Returns the reason. Returns `None` if the member could be promoted or is unreachable.
pub(crate) fn unpromotable(view: &MemberView, member: MemberId, inputs: &StatusInputs) -> Option<String> {
    let electable = if member == view.me() { view.electable() } else { view.heartbeat(member)?.electable };
    // The roles do not know about obstacles: the member runs for election, and its promotion then fails. The obstacle comes
    // first, because it is the cause of that failure.
    let obstacle =
        || inputs.obstacles.get(&member).filter(|o| o.prevents_promotion()).map(Obstacle::in_short);
    let reported = || electable.err().map(|why| unelectable(&why));
    // E1, I2: no member is elected while the primary's PostgreSQL is one that a fence would not find.
    let unidentified = || {
        let primary = view.unidentified_primary().filter(|p| *p != member)?;
        Some(format!("no member can be elected while {} is unidentified", view.settings.name(primary)))
    };
    // E3: voters that know the newer timeline history reject this member.
    let is_past_fork = past_fork_of(view, member).is_some_and(|bytes| bytes > 0);
    let past_fork = || is_past_fork.then(|| "it has WAL past the timeline fork".to_owned());
    let barred = || bars_promotion(view, member).map(str::to_owned);
    obstacle().or_else(reported).or_else(unidentified).or_else(past_fork).or_else(barred)
}
