//! E12: no member wins while another member has more WAL of the same history and only had to be started, or would have been
//! back a moment later.

use super::{Fact, Invariant, REST, World};
use crate::node::Node;
use crate::time::SimNanos;
use pgfo_core::{Nanos, Quorum};
use pgfo_events::{CandidacyKind, Decision, MemberId};
use std::collections::BTreeMap;

/// The time that a start may take. A start is ordered two heartbeats after the exit, waits for the fence, and takes a few
/// seconds. A failed start is followed by a delay.
const STARTED_AFTER: Nanos = Nanos::from_millis(15_000);

/// The time that a systemd unit has to start the instance before pgfo does.
const UNIT_HAS: Nanos = Nanos::from_millis(30_000);

/// The state of the invariant: when each daemon started, since when its PostgreSQL instance has been down, and when the member
/// last reached no quorum.
#[derive(Default)]
struct Started {
    daemon_since: BTreeMap<MemberId, SimNanos>,
    alive_at: BTreeMap<MemberId, SimNanos>,
    down_since: BTreeMap<MemberId, SimNanos>,
    apart_since: BTreeMap<MemberId, SimNanos>,
    /// The end and the length of the last period without a quorum.
    apart_at: BTreeMap<MemberId, (SimNanos, Nanos)>,
}

pub(super) fn invariant() -> Invariant {
    let mut all = Started::default();
    let says = "no member wins while a member with more WAL only had to be started or was about to return";
    Invariant::new("E12", REST, says, move |world, fact| all.check_fact(world, fact))
}

impl Started {
    fn check_fact(&mut self, world: &World, fact: &Fact) -> Result<(), String> {
        if !world.scenario.started_by_pgfo {
            return Ok(());
        }
        let now = world.now();
        for node in &world.nodes {
            // pgfo does not start an instance that the operator has stopped.
            let Some(p) = &node.postgres else { continue };
            if p.lives() {
                self.alive_at.insert(node.id, now);
            }
            if !p.lives() && self.alive_at.get(&node.id).is_some_and(|at| *at >= p.stopped_until) {
                self.down_since.entry(node.id).or_insert(now);
            } else {
                self.down_since.remove(&node.id);
            }
            if hears_quorum(node) {
                self.apart_since.remove(&node.id);
            } else {
                self.apart_at
                    .insert(node.id, (now, now.since(*self.apart_since.entry(node.id).or_insert(now))));
            }
        }
        match fact {
            Fact::DaemonStarted { member, .. } => {
                self.daemon_since.insert(*member, now);
            }
            Fact::Decided {
                member,
                decision: Decision::ElectionWon { kind: CandidacyKind::Failover, voters, .. },
            } => return self.judge(world, *member, voters),
            _ => {}
        }
        Ok(())
    }

    fn judge(&self, world: &World, winner: MemberId, voters: &[MemberId]) -> Result<(), String> {
        let now = world.now();
        let node = world.node(winner);
        let Some(won) = node.postgres.as_ref() else { return Ok(()) };
        let long = |since: Option<&SimNanos>| since.is_some_and(|at| now.since(*at) >= STARTED_AFTER);
        // The member's clock may run 1 % fast.
        let patience = Nanos(node.settings.lease_duration.0 / 100 * 98);
        let reunited = self.apart_at.get(&winner).filter(|(at, _)| now.since(*at) < patience);
        let passed_over = world.nodes.iter().filter(|n| n.id != winner).find(|n| {
            let Some((daemon, p)) = n.daemon.as_ref().zip(n.postgres.as_ref()) else { return false };
            let view = daemon.roles.promoter_view();
            let inactive = view.pauses.paused.is_some()
                || view.health.log_stalled
                || view.health.quarantined
                || view.leadership.tenure.is_some();
            let awake = now.since(n.thawed_at.max(daemon.thawed_at)) >= STARTED_AFTER
                && now >= n.daemon_frozen_until()
                && long(self.daemon_since.get(&n.id));
            let more = p.branch == won.branch && p.lsn > won.lsn;
            let may = now >= p.full_until && now >= p.orphans_until && !n.guard.fencing;
            let left_to_unit = if view.instance.unit.is_some() { UNIT_HAS } else { Nanos(0) };
            let pgfos_since = self.down_since.get(&n.id).map(|at| at.plus(left_to_unit));
            let starts = n.start_fails.is_none_or(|(_, until)| now >= until);
            let only_down = starts && hears(node, n.id) && long(pgfos_since.as_ref());
            let is_linked =
                world.network.both_ways(winner, n.id) && !world.network.is_clogged(now, winner, n.id);
            // An interruption of less than a heartbeat is no outage, so only a voter that has reconnected makes the candidate wait.
            let is_awaited = |(_, lasted): &(SimNanos, Nanos)| {
                *lasted > node.settings.heartbeat_interval
                    || voters.iter().any(|voter| hears(world.node(*voter), n.id))
            };
            let soon_back = reunited.is_some_and(is_awaited) && !hears(node, n.id) && p.lives() && is_linked;
            more && may && starts && awake && !inactive && (only_down || soon_back)
        });
        match passed_over {
            Some(n) => Err(format!(
                "m{} won although m{} has more WAL and only had to be started or waited for",
                winner.0, n.id.0
            )),
            None => Ok(()),
        }
    }
}

fn hears(node: &Node, other: MemberId) -> bool {
    node.daemon.as_ref().is_some_and(|d| d.connected[usize::from(other.0)].is_some())
}

fn hears_quorum(node: &Node) -> bool {
    let heard = node.settings.ids().filter(|m| node.settings.votes(*m) && (*m == node.id || hears(node, *m)));
    heard.count() >= Quorum::of(&node.settings).needed()
}
