//! The daemon's side of `pgfo acknowledge` (R5).

use super::goal::{Delivery, Goal, Prepared, Step};
use crate::health::losses::seen;
use pgfo_api::requests::{Done, Receipt};
use pgfo_core::MemberView;
use pgfo_events::OperatorRequest;
use pgfo_events::loss::LostCommits;
use std::sync::Arc;

/// Prepares the acknowledgement of the losses that this member shows. The receipt lists them.
pub(super) fn acknowledge(dry_run: bool, view: &MemberView) -> Prepared {
    let receipt = Receipt::Losses(seen(view));
    let losses: Vec<LostCommits> =
        view.open_losses().map(|loss| LostCommits { acknowledged: true, ..*loss }).collect();
    if dry_run || losses.is_empty() {
        return Prepared::only(receipt);
    }
    Prepared::new(receipt, OperatorRequest::AcknowledgeLosses(Arc::new(losses)), Goal::Acknowledgement)
}

/// An acknowledgement is done when this member has recorded it.
pub(super) fn step(delivery: Delivery) -> Step {
    match delivery {
        Delivery::Accepted => Step::done(Done::Acknowledged),
        _ => Step::Waiting("the daemon has not recorded the acknowledgement; see `pgfo status`".to_owned()),
    }
}
