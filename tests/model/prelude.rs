//! Builds the initial state. The members start, find their primary and adopt it, by their own rules and without faults. The
//! exploration begins after that.

use super::actions::Action;
use super::bounds::Start;
use super::commits::Replication;
use super::state::{Host, Network, Postgres, Spent, State, Task};
use super::steps::ClusterModel;
use pgfo_events::{MemberId, Observation, Term};
use pgfo_replay::Seq;
use pgfo_simulator::BranchId;
use pgfo_simulator::Guard;
use std::collections::BTreeSet;
use std::sync::Arc;

/// This limit is more rounds than an adoption takes.
const ROUNDS_MAX: usize = 20;

/// Returns the state at which the exploration begins.
///
/// # Panics
/// Panics if the members do not reach agreement or no lease is granted, because there is then nothing to explore.
pub(super) fn begin(model: &ClusterModel) -> State {
    let mut s = adopted(model);
    let primary = MemberId(0);
    match model.bounds().start {
        Start::Adopted => return s,
        Start::Killed => {
            model.act(&mut s, &Action::PostmasterDies(primary));
            model.work(&mut s, primary, Task::ReportGone);
            model.work(&mut s, primary, Task::Fence);
            deliver(model, &mut s);
        }
        Start::CutOff => {
            model.let_promises_expire(&mut s);
            for id in model.bounds().ids().filter(|id| *id != primary) {
                model.act(&mut s, &Action::LosesSight(id));
            }
        }
    }
    s.network = Network::default();
    s.spent = Spent::default();
    for host in &mut s.hosts {
        host.durable = None;
        host.beats = (0, 0);
    }
    assert!(!s.hosts[0].postgres.is_some_and(|p| p.up), "the former primary must be down");
    s
}

fn deliver(model: &ClusterModel, s: &mut State) {
    let mut arrived = s.network.take();
    while !arrived.is_empty() {
        for e in arrived {
            model.receive(s, e.to, e.from, e.message.clone());
        }
        arrived = s.network.take();
    }
}

/// Returns the state just after the adoption.
fn adopted(model: &ClusterModel) -> State {
    let bounds = model.bounds();
    let has_quorum_commit = bounds.policy.is_quorum();
    let hosts = bounds.ids().map(|id| {
        let data = id.0 < bounds.data;
        let behind =
            bounds.behind.get(usize::from(id.0)).copied().filter(|_| !has_quorum_commit).unwrap_or(0);
        let first = id == MemberId(0);
        Host {
            mind: model.blank(id),
            durable: None,
            guard: Guard::new(0),
            postgres: data.then_some(Postgres {
                up: true,
                in_recovery: !first,
                sealed: false,
                suspended: false,
                line: BranchId::default(),
                lsn: 10 - behind,
                receiver: (!first).then_some(MemberId(0)),
                started: 1,
                opened_at: 0,
            }),
            replication: has_quorum_commit.then(|| Arc::new(Replication::new(bounds.keeps_wal(id)))),
            tasks: BTreeSet::new(),
            asking: None,
            beats: (0, 0),
            rate: bounds.rate(id),
            ahead: 0,
            granted: (Term(0), 0),
            runs: 0,
            logs: 0,
        }
    });
    let mut s = State { hosts: hosts.collect(), ..State::default() };
    for id in bounds.ids() {
        model.restart(&mut s, id, true, false, None);
    }
    for _ in 0..ROUNDS_MAX {
        round(model, &mut s);
    }
    if has_quorum_commit {
        let count = s.hosts[0].mind.view().sync_state().map(|state| state.rule.count());
        assert_eq!(count, Some(bounds.policy.standbys), "the policy of quorum commit is in force");
        model.fall_behind(&mut s);
    }
    // The remaining messages carry no new information, and all records are on disk.
    s.network = Network::default();
    s.ghosts.votes.clear();
    s.ghosts.promises.clear();
    for host in &mut s.hosts {
        host.asking = None;
        host.beats = (0, 0);
        host.durable = None;
        let view = host.mind.view();
        assert_eq!(view.announced_term(), Term(1), "the cluster is adopted in term 1");
        assert!(
            view.primary_status.verdict == pgfo_events::Verdict::Reachable,
            "all members can reach the primary"
        );
        assert!(
            host.postgres.is_none() || view.lineage().is_some(),
            "all members know their timeline history"
        );
        assert!(
            view.valid_promise().is_some() && view.membership.roster.number == 1,
            "all members have granted the lease"
        );
        assert!(host.tasks.is_empty(), "no task is pending");
    }
    assert!(s.hosts[0].guard.armed().is_some(), "the guard is armed");
    assert!(s.ghosts.broken.is_none(), "{:?}", s.ghosts);
    s
}

fn round(model: &ClusterModel, s: &mut State) {
    let bounds = model.bounds();
    for id in bounds.ids() {
        model.observe(s, id, &Observation::HeartbeatDue { flushed: Seq(0) });
        for other in bounds.ids().filter(|o| *o != id) {
            model.act(s, &Action::Hears(other, id));
        }
        if id.0 < bounds.data {
            model.check_own_postgres(s, id);
        }
        if id != MemberId(0) {
            model.act(s, &Action::Sees(id));
        }
        deliver(model, s);
        let tasks: Vec<_> = s.hosts[usize::from(id.0)].tasks.iter().copied().collect();
        for task in tasks {
            model.work(s, id, task);
        }
        model.fill_store(s, id);
        while s.hosts[usize::from(id.0)].replication.as_ref().is_some_and(|own| !own.orders.is_empty()) {
            model.synchronize(s, id, None);
        }
    }
}
