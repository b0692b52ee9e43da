//! Detects a member whose data is not the cluster's, and names the remedy (O3).

use pgfo_api::status::HealthFault;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Unelectable};
use pgfo_system::control::ControlError;
use pgfo_system::runbook::Heading;

/// Returns the fault of a member whose data is not on the cluster's history.
pub(crate) fn fault(view: &MemberView, member: MemberId) -> Option<HealthFault> {
    let name = view.settings.name(member);
    let what = match unelectable(view, member)? {
        Unelectable::DataChanged => format!(
            "the data of {name} was restored or upgraded, and has a different system identifier or history than the \
             cluster: to make it the cluster's data, run `pgfo adopt {name} --replace-history`; to replace it with \
             the data of another primary, run `pgfo rejoin {name} --rebuild`"
        ),
        Unelectable::FormerData => format!(
            "{name} has data from before the cluster's history was replaced, and cannot take over; pgfo keeps that data \
             until you run `pgfo rejoin {name} --rebuild`"
        ),
        _ => return None,
    };
    Some(HealthFault::new(Heading::OtherHistory, what))
}

/// Returns whether a member's data has another system identifier or history than the cluster.
pub(crate) fn has_other_data(view: &MemberView, member: MemberId) -> bool {
    matches!(
        unelectable(view, member),
        Some(Unelectable::DataChanged | Unelectable::FormerData | Unelectable::OtherSystem)
    )
}

/// O3: refuses a command that would make a member the primary with data that is not the cluster's.
pub(crate) fn other_data_refusal(view: &MemberView, member: MemberId) -> ControlError {
    let name = view.settings.name(member);
    ControlError::new(
        "data-changed",
        format!(
            "the data of {name} has a different system identifier or history than the cluster, as happens after \
             pg_upgrade or a restore"
        ),
        format!(
            "to make it the cluster's data, run `pgfo adopt {name} --replace-history` on {name}; to keep the cluster's \
             history, stop PostgreSQL there and let another member take over; see {}",
            Heading::OtherHistory
        ),
    )
}

fn unelectable(view: &MemberView, member: MemberId) -> Option<Unelectable> {
    if member == view.me() { view.electable().err() } else { view.heartbeat(member)?.electable.err() }
}
