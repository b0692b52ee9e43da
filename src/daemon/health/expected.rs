//! Reports the members that the cluster was told to have, and that have not joined.

use super::advice;
use super::local_status::StatusInputs;
use pgfo_api::membership::EXPECTED_VARIABLE;
use pgfo_api::status::HealthFault;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_operator::{Action, Facts, Remedy};
use pgfo_system::runbook::Heading;

pub(crate) fn of_supervisor() -> Vec<String> {
    std::env::var(EXPECTED_VARIABLE).unwrap_or_default().split_terminator(',').map(str::to_owned).collect()
}

/// A member that was removed is no fault, because a running supervisor still has the list from before the removal.
pub(super) fn faults(
    view: &MemberView,
    config: &Config,
    facts: &Facts,
    inputs: &StatusInputs,
) -> Vec<HealthFault> {
    let is_missing = |name: &&String| {
        let mut named = view.settings.ids().filter(|id| view.settings.name(*id) == *name).peekable();
        named.peek().is_none() || named.any(|id| view.is_awaited(id) && !view.reaches(id))
    };
    let listed = inputs.expected.iter().filter(is_missing).map(|name| {
        format!(
            "{name} is listed in PGFO_MEMBERS or PGFO_WITNESSES, but has not joined: start it and read its log, or take it out \
             of the lists"
        )
    });
    let expired = inputs.expired.iter().filter(|id| view.is_awaited(**id) && !view.reaches(**id)).map(|id| {
        let name = view.settings.name(*id);
        let removal = advice::command(view, config, &Remedy::run(view, facts, Action::Remove(*id)));
        format!(
            "{name} has not joined, and its invitation has expired: run `pgfo invite` again, or {removal}"
        )
    });
    listed.chain(expired).map(|what| HealthFault::new(Heading::NoHeartbeat, what)).collect()
}
