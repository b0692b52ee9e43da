//! Evaluates the state of this member and of the cluster.

mod advice;
pub(super) mod ahead;
pub(super) mod command_checks;
pub(super) mod components;
pub(crate) mod data;
pub(crate) mod disturbances;
mod duplicates;
pub(super) mod expected;
pub(super) mod exposure;
pub(super) mod facts;
pub(super) mod faults;
pub(super) mod instances;
pub(crate) mod last_attempt;
pub(super) mod local_status;
pub(super) mod losses;
pub(super) mod no_quorum;
pub(crate) mod plans;
pub(super) mod promotable;
pub(super) mod readiness;
pub(super) mod rejoin;
pub mod renumbered;
pub(super) mod replay;
pub(super) mod replication;
pub(super) mod saved_config;
mod serving;
pub(super) mod sites;
pub(super) mod stalls;
pub(crate) mod vip;

use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_story::listed;

pub(crate) fn names(view: &MemberView, members: &[MemberId]) -> String {
    listed(&members.iter().map(|member| view.settings.name(*member)).collect::<Vec<_>>())
}
