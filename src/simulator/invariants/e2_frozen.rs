//! E2: a member that promised to freeze follows only a winner of that term or a later one, and does not keep streaming.
//!
//! A PostgreSQL instance that starts while its member is frozen streams until the daemon notices and stops it. That takes no
//! longer than one probe and one freeze. During a catch-up (E7), the WAL receiver runs by order.

use super::{ALL, Fact, Invariant, World};
use crate::node::Node;
use crate::postgres::Process;
use crate::queue::Run;
use crate::time::SimNanos;
use pgfo_core::Nanos;
use pgfo_events::{Decision, MemberId, Term, Verdict};
use std::collections::BTreeMap;

/// The maximum duration of a catch-up.
const CATCHES_UP: Nanos = Nanos::from_millis(15_000);

/// A period of streaming in violation of a promise, by one WAL receiver during one run of the daemon.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stretch {
    receiver: Run,
    daemon: Option<Run>,
    since: SimNanos,
}

/// Returns the WAL receiver that runs in violation of the member's promise, and the time until which the daemon was unable to
/// stop it, for example because logins were refused or responses came too late.
fn streams(node: &Node, probe_deadline: Nanos) -> Option<(Run, SimNanos)> {
    node.view().filter(|view| {
        view.voting.freeze.is_some()
            && view.leadership.tenure.is_none()
            && !view.health.log_stalled
            && !view.has_left(node.id)
    })?;
    let p = node.postgres.as_ref().filter(|p| p.process == Process::Up && p.in_recovery)?;
    let (slower_by, slow_until) = node.slow_answers;
    let unanswered_until = if slower_by >= probe_deadline { slow_until } else { SimNanos(0) };
    let unable = [
        node.frozen.until,
        node.daemon_frozen_until(),
        node.log.full_until,
        node.log.slow.0,
        node.log.slow_flush_until,
        node.freeze_unseen_until,
        p.frozen.until,
        p.crowded_until,
        p.locked_until,
        p.unserved
            .filter(|it| it.run == p.run && it.how == crate::Unserving::MemoryRemoved)
            .map_or(SimNanos(0), |it| it.until),
        unanswered_until,
        p.full_until,
        node.losing.iter().map(|(_, _, until)| *until).max().unwrap_or_default(),
    ];
    Some((p.receiver.as_ref()?.run, unable.into_iter().max()?))
}

/// Returns whether the member is configured to stream from a winner of the promised term or a later one, which is writable or
/// which the member has not judged yet. That needs no order.
fn is_at_winner(world: &World, node: &Node) -> bool {
    let Some(view) = node.view() else { return false };
    let winner = view.announced().filter(|w| view.voting.freeze.as_ref().is_none_or(|f| w.term >= f.term));
    let upstream = node.postgres.as_ref().and_then(|p| p.upstream);
    winner.is_some_and(|w| {
        let writes = world.node(w.primary).postgres.as_ref().is_some_and(|p| p.is_writable());
        upstream == Some(w.primary) && (writes || view.primary_status.verdict == Verdict::Unknown)
    })
}

pub(super) fn invariant() -> Invariant {
    // For each member: the highest term that it promised to freeze for, its streaming in violation of that promise, and the
    // time of its last order to catch up.
    let mut promises: BTreeMap<MemberId, Term> = BTreeMap::new();
    let mut stretches: BTreeMap<MemberId, Stretch> = BTreeMap::new();
    let mut catching_up: BTreeMap<MemberId, SimNanos> = BTreeMap::new();
    let says =
        "a member that promised to stop replication follows no older primary and does not keep streaming";
    Invariant::new("E2", ALL, says, move |world, fact| {
        let now = world.now();
        match fact {
            Fact::Decided { member, decision: Decision::CatchUpOrdered { .. } } => {
                catching_up.insert(*member, now);
            }
            Fact::Decided { member, decision: Decision::FreezePromised { term, .. } } => {
                let promised = promises.entry(*member).or_default();
                *promised = (*promised).max(*term);
            }
            Fact::Decided {
                member,
                decision:
                    Decision::FollowOrdered { term, primary }
                    | Decision::RepointOrdered { term, upstream: primary },
            } => {
                if let Some(promised) = promises.get(member).filter(|promised| term < *promised) {
                    return Err(format!(
                        "m{} promised to stop replication for term {promised}, but follows m{} in term {term}",
                        member.0, primary.0
                    ));
                }
            }
            Fact::LogLost { member, .. } => {
                promises.remove(member);
            }
            // A promise that was lost from the log in a crash was never sent.
            Fact::DaemonStarted { member, .. } => {
                let kept = world.node(*member).view().map_or(Term(0), |l| l.voting.term_frozen);
                promises.entry(*member).and_modify(|promised| *promised = (*promised).min(kept));
            }
            _ => {}
        }
        let probe_deadline = Nanos::from_millis(world.scenario.timings.probe_ms);
        for node in &world.nodes {
            let by_order = || catching_up.get(&node.id).is_some_and(|at| now.since(*at) < CATCHES_UP);
            let Some((receiver, unable_until)) =
                streams(node, probe_deadline).filter(|_| !by_order() && !is_at_winner(world, node))
            else {
                stretches.remove(&node.id);
                continue;
            };
            let daemon = node.daemon_run();
            let known = stretches.get(&node.id).filter(|s| (s.receiver, s.daemon) == (receiver, daemon));
            let since = known.map_or(now, |s| s.since).max(unable_until);
            stretches.insert(node.id, Stretch { receiver, daemon, since });
            let settings = &node.settings;
            let allowed = Nanos(3 * settings.heartbeat_interval.0 + 2 * settings.freeze_timeout.0);
            if now.since(since) > allowed {
                let how_long = now.since(since);
                return Err(format!(
                    "m{} has kept streaming for {how_long} after it promised to stop replication",
                    node.id.0
                ));
            }
        }
        Ok(())
    })
}
