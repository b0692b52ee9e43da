//! Removes the values of settings and the rules from the inputs of a status that a client without a login can read.

use crate::health::local_status::StatusInputs;
use pgfo_config::JobState;
use pgfo_core::MemberView;
use pgfo_events::Readiness;
use pgfo_system::finding::Check;
use std::rc::Rc;
use std::sync::Arc;

/// The checks whose findings quote neither a setting, nor a rule, nor the output of a command.
const QUOTING_NOTHING: [Check; 27] = [
    Check::Certificate,
    Check::ChecksumFailures,
    Check::DiskFull,
    Check::DuplicateMember,
    Check::Guard,
    Check::Http,
    Check::LogDiskFull,
    Check::LogicalSlot,
    Check::LogicalSlotAhead,
    Check::LogicalSlotCopy,
    Check::LogicalSlotIdle,
    Check::LogicalSlotLost,
    Check::Members,
    Check::Migration,
    Check::Pooler,
    Check::PoolerFailover,
    Check::PromotionFunctions,
    Check::Rotation,
    Check::Storage,
    Check::Unchecked,
    Check::Unit,
    Check::Unreached,
    Check::Upkeep,
    Check::Vip,
    Check::VipUnanswered,
    Check::WalRemoved,
    Check::WrongInstance,
];

pub(super) fn conceal(view: &mut MemberView, inputs: &mut StatusInputs) {
    inputs.comparison = inputs.comparison.as_ref().map(|comparison| Rc::new(comparison.concealed()));
    for data in inputs.data.values_mut() {
        data.unknown_because
            .iter_mut()
            .for_each(|why| "`pgfo status` on a member shows the details".clone_into(why));
        data.differences.iter_mut().for_each(|it| (it.database, it.relation) = (None, None));
    }
    for (id, job) in inputs.plans.clone().jobs() {
        if let JobState::Skipped { at, .. } = job.state {
            inputs.plans.set_state(
                id,
                JobState::Skipped { why: "`pgfo schedule` on a member shows why".to_owned(), at },
            );
        }
    }
    inputs.authorities.clear();
    let peers = view.peers.iter_mut().map(|peer| &mut peer.readiness);
    for readiness in peers.chain([&mut view.health.readiness]).flatten() {
        let Readiness { found, .. } = Arc::make_mut(readiness);
        for finding in found.iter_mut().filter(|finding| !QUOTING_NOTHING.contains(&Check::of(finding))) {
            let words = pgfo_system::finding::fixed_words::of(Check::of(finding));
            finding.what = match Check::of(finding) {
                Check::ClientLogins => "new clients cannot log in".to_owned(),
                Check::ClientWrites => "new clients cannot write".to_owned(),
                _ => format!("{words}the check \"{}\" has found a problem", finding.check),
            };
            "`pgfo status` on a member shows the details".clone_into(&mut finding.remedy);
        }
    }
}
