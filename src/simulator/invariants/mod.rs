//! The invariants, one per file, and their registry (docs/protocol.md, "Invariants"). The invariants observe the simulated
//! world from outside and know more than any member.

mod e11_fresh_grants;
mod e12_started;
mod e13_stray;
mod e14_stale;
mod e18_replayed;
mod e19_recurrence;
mod e1_sees;
mod e20_salvaged;
mod e21_sessionless;
mod e22_sound_data;
mod e2_frozen;
mod e3_spoilt;
mod e5_awaited;
mod g4_successor;
mod g6_reachable;
mod g7_swap;
mod g8_consent;
mod h1_false_failover;
mod h2_one_per_cause;
mod h3_ping_pong;
mod h4_early;
mod h5_failed_winner;
mod h6_needless_fence;
mod i1_shown;
mod i4_serving;
mod i5_clones;
mod l12_guard_deadline;
mod l13_routing;
mod l14_resumption;
mod l1_promise_kept;
mod l3_grants;
mod l5_lineage;
mod l8_release;
mod ledger;
mod m13_passive;
mod m6_members;
mod m7_restored;
mod m8_pause_deadline;
mod m9_removed;
mod memory;
mod o1_survivor;
mod o2_former_data;
mod o3_changed_data;
mod o4_takeover;
mod o5_abandoned;
mod q10_on_history;
mod q11_stall;
mod q12_fetched;
mod q14_blip;
mod q15_other_location;
mod q2_new_log;
mod q3_acknowledged;
mod q7_strict;
mod q8_read;
mod q9_store;
mod r1_rejoin;
mod r2_one_rejoin;
mod r4_discard;
mod r8_only_copy;
mod s10_recovery;
mod s11_audit;
mod s12_bounds;
mod s13_consistent_view;
mod s1_one_winner;
mod s2_one_writer;
mod s3_terms;
mod s4_one_vote;
mod s5_durable;
mod s6_position;
mod s7_quorum;
mod s8_forgetful;
mod s9_nothing_automatic;
mod v10_registration;
mod v1_one_primary;
mod v2_agreement;
mod v3_standbys;
mod v4_refused;
mod v5_copies;
mod v6_resumes;
mod v7_writes_resume;
mod v8_advice;
mod v9_forecast;

use super::fact::{Fact, Hearing};
use super::fault::Fault;
use super::healing::{Excuse, excuse_without_primary};
use super::world::World;
use pgfo_events::MemberId;

/// Checks a fact right after it has happened. The error describes the violation.
type FactCheck = Box<dyn FnMut(&World, &Fact) -> Result<(), String>>;

/// A property that must hold.
pub(super) struct Invariant {
    /// The identifier of the invariant in `docs/protocol.md`.
    pub(super) id: &'static str,
    /// The statement of the invariant, in one sentence.
    pub(super) says: &'static str,
    /// The kinds of facts that the invariant checks.
    pub(super) hears: &'static [Hearing],
    pub(super) check: FactCheck,
}

impl Invariant {
    fn new(
        id: &'static str,
        hears: &'static [Hearing],
        says: &'static str,
        check: impl FnMut(&World, &Fact) -> Result<(), String> + 'static,
    ) -> Self {
        Self { id, says, hears, check: Box::new(check) }
    }
}

/// The subscription of most invariants. It excludes grants and renewals, which are by far the most frequent facts.
const REST: &[Hearing] = &[Hearing::Rest];
const GRANTS: &[Hearing] = &[Hearing::Grant, Hearing::Rest];
const ALL: &[Hearing] = &[Hearing::Renewal, Hearing::Grant, Hearing::Rest];
const COMMITS: &[Hearing] = &[Hearing::Commit, Hearing::Settled, Hearing::Rest];
const SETTLED: &[Hearing] = &[Hearing::Settled];
const AT_END: &[Hearing] = &[Hearing::Ended];

/// Returns whether a member was removed from the cluster, according to the newest known roster.
fn has_left(world: &World, member: MemberId) -> bool {
    let newest = world.nodes.iter().filter_map(|n| n.view()).max_by_key(|view| view.membership.roster.number);
    newest.is_some_and(|view| view.has_left(member))
}

/// Returns whether the cluster must have one primary on which its members agree.
fn is_live(world: &World) -> bool {
    match excuse_without_primary(world) {
        None => true,
        // These reasons prevent only an election.
        Some(Excuse::NotPromotable | Excuse::PrimaryAway | Excuse::PrimaryImpaired) => {
            !world.writers().is_empty()
        }
        Some(_) => false,
    }
}

/// Creates all invariants, in the order in which they are checked.
pub(super) fn registry() -> Vec<Invariant> {
    vec![
        o4_takeover::invariant(),
        o5_abandoned::invariant(),
        g7_swap::invariant(),
        e20_salvaged::invariant(),
        s1_one_winner::invariant(),
        s2_one_writer::invariant(),
        s3_terms::invariant(),
        s4_one_vote::invariant(),
        s5_durable::invariant(),
        e13_stray::invariant(),
        s6_position::invariant(),
        s7_quorum::invariant(),
        s8_forgetful::invariant(),
        s9_nothing_automatic::invariant(),
        s10_recovery::invariant(),
        s12_bounds::invariant(),
        s13_consistent_view::invariant(),
        l1_promise_kept::invariant(),
        l3_grants::invariant(),
        l8_release::invariant(),
        l12_guard_deadline::invariant(),
        m6_members::invariant(),
        m8_pause_deadline::invariant(),
        m9_removed::invariant(),
        m13_passive::invariant(),
        e1_sees::invariant(),
        l5_lineage::invariant(),
        e2_frozen::invariant(),
        e3_spoilt::invariant(),
        e5_awaited::invariant(),
        e11_fresh_grants::invariant(),
        e12_started::invariant(),
        e14_stale::invariant(),
        e18_replayed::invariant(),
        e19_recurrence::invariant(),
        e21_sessionless::invariant(),
        e22_sound_data::invariant(),
        g4_successor::invariant(),
        g6_reachable::invariant(),
        g8_consent::invariant(),
        q2_new_log::invariant(),
        q3_acknowledged::invariant(),
        q7_strict::invariant(),
        q8_read::invariant(),
        q9_store::invariant(),
        q10_on_history::invariant(),
        q11_stall::invariant(),
        q12_fetched::invariant(),
        q14_blip::invariant(),
        q15_other_location::invariant(),
        r1_rejoin::invariant(),
        r2_one_rejoin::invariant(),
        r4_discard::invariant(),
        r8_only_copy::invariant(),
        o1_survivor::invariant(),
        o2_former_data::invariant(),
        o3_changed_data::invariant(),
        h1_false_failover::invariant(),
        h2_one_per_cause::invariant(),
        h3_ping_pong::invariant(),
        h4_early::invariant(),
        h5_failed_winner::invariant(),
        h6_needless_fence::invariant(),
        i4_serving::invariant(),
        i1_shown::invariant(),
        i5_clones::invariant(),
        m7_restored::invariant(),
        v1_one_primary::invariant(),
        v2_agreement::invariant(),
        v3_standbys::invariant(),
        v4_refused::invariant(),
        v5_copies::invariant(),
        v6_resumes::invariant(),
        v7_writes_resume::invariant(),
        v8_advice::invariant(),
        v9_forecast::invariant(),
        v10_registration::invariant(),
        l13_routing::invariant(),
        l14_resumption::invariant(),
        s11_audit::invariant(),
    ]
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_unique_and_said() {
        let all = super::registry();
        let ids: std::collections::BTreeSet<_> = all.iter().map(|i| i.id).collect();
        assert_eq!(ids.len(), all.len());
        assert!(all.iter().all(|i| i.says.len() > 20));
    }
}
