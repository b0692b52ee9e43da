//! Runs one trial: a scenario that is measured from the viewpoint of a client that needs a primary. The result shows which
//! member took over, how long that took, how much WAL was lost, and whether a healthy primary was fenced. A trial checks no
//! invariants.

use super::fact::Fact;
use super::scenario::Scenario;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Lsn, MemberId};

/// The result of a trial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trial {
    /// The first member that took over after `moment`, and the time from `moment` to its promotion.
    pub promoted: Option<(MemberId, Nanos)>,
    /// The bytes of WAL that the initial primary had and the new primary lacks. With quorum commit, only acknowledged commits count.
    pub lost_bytes: Option<u64>,
    /// The total number of promotions that took effect.
    pub promotions: u64,
    /// The number of fences by a guard of an instance that accepted writes.
    pub guard_fences: u64,
    /// The total number of fences of an instance that accepted writes.
    pub fences: u64,
    /// Whether any PostgreSQL instance accepts writes at the end.
    pub writable: bool,
}

/// Runs a scenario as a trial. With `first_only`, the trial ends as soon as a member takes over after `moment`.
pub fn trial(scenario: &Scenario, moment: SimNanos, first_only: bool) -> Trial {
    let mut world = World::new(scenario.clone(), &mut Vec::new());
    world.has_mishaps = false;
    let end = SimNanos::from_millis(scenario.end_at_ms);
    let (mut trial, mut acknowledged) = (Trial::default(), Lsn(0));
    while world.step(end) {
        for fact in std::mem::take(&mut world.facts) {
            match fact {
                Fact::Promoted { member, at } => {
                    trial.promotions += 1;
                    if trial.promoted.is_none() && world.now() >= moment {
                        trial.promoted = Some((member, world.now().since(moment)));
                        let old = world.node(scenario.primary).postgres.as_ref();
                        let end = old.map(|p| if world.tracks_commits { acknowledged } else { p.lsn });
                        trial.lost_bytes = end.map(|end| end.bytes_since(at));
                    }
                }
                Fact::Acknowledged { commit, .. } if commit.member == scenario.primary => {
                    acknowledged = commit.lsn
                }
                Fact::FenceBegan { by_guard, was_writable: true, .. } => {
                    trial.fences += 1;
                    trial.guard_fences += u64::from(by_guard);
                }
                _ => {}
            }
        }
        if first_only && trial.promoted.is_some() {
            break;
        }
    }
    let now = world.now();
    trial.writable = world.nodes.iter().any(|node| node.writes(now));
    trial
}
