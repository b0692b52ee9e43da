//! Collects the [`Facts`] with which `pgfo_operator` advises, forecasts and ranks.

use super::local_status::StatusInputs;
use super::readiness::of_findings;
use crate::certificate::Peers;
use crate::member_list::known;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_operator::Facts;

/// Returns all facts of a status.
pub(crate) fn of_status(view: &MemberView, has_primary: bool, inputs: &StatusInputs) -> Facts {
    let mut facts = Facts {
        ahead: inputs.ahead.keys().copied().collect(),
        other_list: inputs.other_list,
        is_fetching: inputs.fetch.is_some(),
        has_lease_ended: !has_primary,
        unproven: inputs.sync.unproven.clone(),
        needed_by_other: inputs.needed_by_other.clone(),
        ..of_findings(view)
    };
    let obstructed = inputs.obstacles.iter().filter(|(_, obstacle)| obstacle.prevents_promotion());
    facts.unpromotable.extend(obstructed.map(|(member, _)| *member));
    facts.stalled.extend(view.settings.ids().filter(|member| inputs.stalls.fault(view, *member).is_some()));
    facts
}

/// M6: returns a member whose member list differs from the local one, while no roster decides between them.
pub(crate) fn other_list(view: &MemberView, config: &Config, peers: &Peers) -> Option<MemberId> {
    if !view.before_rosters() {
        return None;
    }
    let own = known(&config.membership).now;
    view.settings.others().find(|other| {
        peers.says(*other, |hello| hello.extensions.members.is_some_and(|theirs| theirs.now != own))
    })
}
