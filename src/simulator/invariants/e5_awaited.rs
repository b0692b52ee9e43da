//! E5: the member with the most WAL is preferred. Before a member runs for election, it waits for at most one lease for a
//! standby that has more WAL and was just started.

use super::{Fact, Invariant, REST, World};
use crate::fault::Fault;
use crate::time::SimNanos;
use pgfo_events::{Decision, MemberId, NoElection, Placement, Unelectable};
use std::collections::{BTreeMap, BTreeSet};

/// The state of the invariant: since when each member has been waiting, and which members the operator named. The operator's
/// choice overrides positions, and the request may arrive much later.
#[derive(Default)]
struct BetterAwaited {
    since: BTreeMap<MemberId, SimNanos>,
    named: BTreeSet<MemberId>,
}

pub(super) fn invariant() -> Invariant {
    let mut all = BetterAwaited::default();
    let says =
        "a candidate waits for a standby with more WAL that was just started, but for at most one lease";
    Invariant::new("E5", REST, says, move |world, fact| all.check_fact(world, fact))
}

impl BetterAwaited {
    fn check_fact(&mut self, world: &World, fact: &Fact) -> Result<(), String> {
        match fact {
            Fact::FaultBegan(timed) => {
                if let Fault::Adopt { member, .. }
                | Fault::AdoptVouched { member, .. }
                | Fault::AdoptWithLoss { member, .. }
                | Fault::ReplaceHistory { member } = &timed.fault
                {
                    self.named.insert(*member);
                }
            }
            Fact::DaemonStarted { member, .. } => {
                self.since.remove(member);
            }
            Fact::Decided { member, decision } => match decision {
                // An announcement that arrives late, of a winner older than the newest, only adds to the history.
                Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)
                    if world.node(*member).view().is_some_and(|view| view.announced_term() == a.term) =>
                {
                    self.since.remove(member);
                }
                // The primary is back.
                Decision::VerdictChanged { .. } => {
                    self.since.remove(member);
                }
                Decision::ElectionAbandoned { why: NoElection::BetterStarts { .. }, .. } => {
                    let since = *self.since.entry(*member).or_insert_with(|| world.now());
                    let (waited, lease) =
                        (world.now().since(since), world.node(*member).settings.lease_duration);
                    // The member's clock may run 1 % slow.
                    if waited.0 > lease.0 / 100 * 102 {
                        return Err(format!("m{} has waited {waited} for a standby with more WAL", member.0));
                    }
                }
                // E22: both waits share one clock.
                Decision::ElectionAbandoned { why: NoElection::SoundMemberAwaited { .. }, .. } => {
                    self.since.entry(*member).or_insert_with(|| world.now());
                }
                Decision::ElectionPlanned { placements, .. } if !self.named.contains(member) => {
                    return self.judge(world, *member, placements);
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn judge(&self, world: &World, member: MemberId, placements: &[Placement]) -> Result<(), String> {
        let own = placements.iter().find(|p| p.member == member).and_then(|p| p.position);
        let starts = |p: &&Placement| {
            matches!(p.electable, Err(Unelectable::PostgresDown | Unelectable::Unsettled)) && p.position > own
        };
        // Q3: with quorum commit, the proof decides whether the former primary is needed.
        let Some(view) = world.node(member).view() else { return Ok(()) };
        let former = view.binding_sync_state().and(view.primary());
        let Some(better) = placements.iter().filter(|p| Some(p.member) != former).find(starts) else {
            return Ok(());
        };
        let waited = self.since.get(&member).map_or(0, |since| world.now().since(*since).0);
        // The member's clock may run 1 % fast.
        if waited >= world.node(member).settings.lease_duration.0 / 100 * 98 {
            return Ok(());
        }
        Err(format!(
            "m{} plans to run for election at {own:?}, although m{} was at {:?} and was just started",
            member.0, better.member.0, better.position
        ))
    }
}
