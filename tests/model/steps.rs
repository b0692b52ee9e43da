//! Processes an observation: steps the daemon, flushes its log if the decisions require that, and performs the effects or
//! queues them as tasks for its actors.

use super::actions::Action;
use super::bounds::{BOOT_ORIGIN, Bounds, MOMENT};
use super::judge::{PASSING, judged};
use super::member::{Mind, Thinker};
use super::prelude::begin;
use super::reduce::is_idle_refusal;
use super::state::{Envelope, State, Task};
use pgfo_core::{BootNanos, Effect, Nanos};
use pgfo_events::{Decision, GuardReport, MemberId, Message, Observation, ProbeKind, ProbeReport};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// A bounded model of a cluster.
pub struct ClusterModel {
    pub(super) bounds: Bounds,
    pub(super) thinker: Thinker,
    first: State,
    before_each: Box<dyn Fn() + Send + Sync>,
    /// Which of the marks that are visible in no state have been reached so far.
    pub(super) passing: [AtomicBool; PASSING.len()],
}

impl ClusterModel {
    /// Creates the model in its initial state.
    pub fn new(bounds: Bounds) -> Self {
        Self::with(bounds, None, || {})
    }

    /// Creates a model that calls `before_each` before every step that it computes, in the thread of that step. The model
    /// ignores the part `left_out` of every daemon when it compares states.
    pub fn with(
        bounds: Bounds,
        left_out: Option<&'static str>,
        before_each: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let thinker = Thinker::new(bounds.ids().map(|m| bounds.settings(m)).collect(), left_out);
        let before_each = Box::new(before_each);
        let mut model =
            Self { bounds, thinker, first: State::default(), before_each, passing: Default::default() };
        let mut first = begin(&model);
        model.settle(&mut first);
        first.spent = super::state::Spent::default();
        first.ghosts.judged = judged(&model.bounds.judged);
        first.project();
        model.first = first;
        model
    }

    pub const fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// Returns the initial state.
    pub fn first(&self) -> State {
        self.first.clone()
    }

    /// Returns the state after an action, or `None` if the action changes nothing or exceeds the bounds.
    pub fn next(&self, state: &State, action: &Action) -> Option<State> {
        (self.before_each)();
        let mut s = state.clone();
        (s.touched, s.beyond) = (false, false);
        self.act(&mut s, action);
        self.settle(&mut s);
        s.judge_writers();
        s.judge_commits();
        if let Action::Beats(id) = action {
            s.beyond |= self.asks_in_vain(&s, *id);
        }
        if !s.touched || s.beyond {
            return None;
        }
        self.prune(state, &mut s);
        s.project();
        Some(s)
    }

    pub(super) fn settings(&self, id: MemberId) -> &pgfo_events::Settings {
        self.thinker.settings(id)
    }

    /// Returns every member whose host is not gone.
    pub(super) fn there(&self, s: &State) -> impl Iterator<Item = MemberId> + use<> {
        let gone = self.bounds.gone | s.spent.lost_hosts;
        self.bounds.ids().filter(move |m| !Bounds::within(gone, *m))
    }

    /// Returns the reading of a member's clock.
    pub(super) fn boot(&self, s: &State, id: MemberId) -> BootNanos {
        s.hosts[usize::from(id.0)].boot(s.now)
    }

    /// Returns the moment of the shared clock at which a member's clock reads `boot`, ignoring the nanoseconds that deadlines
    /// add.
    pub(super) fn moment(&self, id: MemberId, boot: BootNanos) -> u64 {
        let rate = self.bounds.rate(id);
        let nanos = boot.0.saturating_sub(BOOT_ORIGIN) * 100 / rate;
        (nanos + MOMENT / 2) / MOMENT * MOMENT
    }

    /// Steps a daemon and performs the resulting effects.
    pub(super) fn observe(&self, s: &mut State, id: MemberId, observation: &Observation) {
        let boot = self.boot(s, id);
        let crashes_left = s.spent.crashes < self.bounds.crashes && Bounds::within(self.bounds.mortal, id);
        let host = &mut s.hosts[usize::from(id.0)];
        let thought = self.thinker.think(&host.mind, boot, observation);
        // The state that a crash just before the effects would leave.
        let on_disk =
            if thought.durable { &thought.next } else { host.durable.as_ref().unwrap_or(&host.mind) };
        let on_disk = Arc::clone(on_disk);
        if thought.next.id != host.mind.id {
            s.touched = true;
            let before = std::mem::replace(&mut host.mind, Arc::clone(&thought.next));
            let left = host.durable.take().unwrap_or(before);
            if crashes_left && !thought.durable && !self.starts_alike(s, id, &left) {
                s.hosts[usize::from(id.0)].durable = Some(left);
            }
        }
        for decision in &thought.decisions {
            self.judge_decision(s, id, decision);
            if let Decision::CandidacyOpened { term, .. } = decision {
                let may = Bounds::within(self.bounds.candidates, id);
                s.beyond |= term.0 > self.bounds.terms || !may;
            }
        }
        for effect in &thought.effects {
            self.judge_effect(s, id, effect, &on_disk);
            self.perform(s, id, effect);
        }
    }

    fn perform(&self, s: &mut State, id: MemberId, effect: &Effect) {
        let boot = self.boot(s, id);
        let host = &mut s.hosts[usize::from(id.0)];
        let task = match effect {
            Effect::Send { to, message } => return self.send(s, id, *to, message),
            Effect::Massage { target, attempt } => {
                // Only a member that cannot reach the primary performs a heart massage, so the fresh connection fails too.
                let report = ProbeReport::Failed(pgfo_events::ProbeFailure::TimedOut);
                return self.observe(s, id, &Self::probe(*target, ProbeKind::Massage(*attempt), report));
            }
            Effect::ArmGuard { term, until } => {
                let log = host.mind.view().process.incarnation;
                let held = host.guard.arm(boot, Nanos(0), *term, *until, log);
                let report = if held {
                    GuardReport::Armed { term: *term, until: *until }
                } else {
                    GuardReport::Refused { term: *term }
                };
                s.touched = true;
                return self.observe(s, id, &Observation::GuardReported(report));
            }
            Effect::ReleaseGuard { term } => {
                if let Some(p) = host.postgres {
                    host.guard.release(*term, p.sealed || p.in_recovery, p.up);
                }
                return;
            }
            Effect::StandDownGuard => {
                s.touched = true;
                if host.guard.stand_down() {
                    self.observe(s, id, &Observation::GuardReported(GuardReport::StoodDown));
                }
                return;
            }
            Effect::Synchronize(order) => {
                s.touched = true;
                if let Some(own) = host.replication_mut() {
                    own.orders.push(order.clone());
                }
                return;
            }
            Effect::WalStore(order) => return self.order_store(s, id, *order),
            Effect::PrepareSwitchover { .. } => Task::Drain,
            Effect::SwitchOver { .. } => Task::StopCleanly,
            Effect::Resume { since, until, .. } => Task::Resume(*since, *until),
            Effect::Rejoin(_) => Task::Rejoin,
            Effect::Fence { .. } => Task::Fence,
            Effect::Freeze { term } => Task::Freeze(*term),
            Effect::Promote { term, postmaster_started } => Task::Promote(*term, *postmaster_started),
            Effect::Follow { term, primary } => Task::Follow(*term, *primary),
            Effect::CatchUp { term, from, .. } => Task::CatchUp(*term, *from),
            Effect::WatchPrimary(_)
            | Effect::Replay { .. }
            | Effect::Salvage(_)
            | Effect::KeepSuspended { .. }
            | Effect::Stop
            | Effect::StayRunning
            | Effect::Start { .. }
            | Effect::Restart { .. }
            | Effect::RunRejoinJob(_)
            | Effect::Repoint { .. }
            | Effect::AnswerRejoin { .. }
            | Effect::RestartWithNewLog
            | Effect::ChangeMembers(_) => return,
        };
        s.touched |= host.tasks.insert(task);
    }

    fn send(&self, s: &mut State, id: MemberId, to: MemberId, message: &Message) {
        match message {
            // Heartbeats and pre-vote responses are received in one action or not at all. A refused lease only brings the next request forward.
            Message::Heartbeat(_) | Message::PreVoteAnswered(_) => {}
            // A refusal has the same effect as a deadline, only earlier.
            m if is_idle_refusal(m) => {}
            // Messages to a host that is gone are dropped once the exploration has begun and the state has an `id`.
            _ if Bounds::within(self.bounds.gone | s.spent.lost_hosts, to) && s.id > 0 => {}
            Message::PreVoteAsked { number, about, .. } => {
                let asking = Some((*number, *about));
                let host = &mut s.hosts[usize::from(id.0)];
                s.touched |= host.asking != asking;
                host.asking = asking;
            }
            other => {
                let before = s.network.len();
                s.network.add(Envelope { from: id, to, message: other.clone() });
                s.touched |= s.network.len() > before;
            }
        }
    }

    pub(super) fn probe(target: MemberId, kind: ProbeKind, report: ProbeReport) -> Observation {
        Observation::ProbeCompleted { target, kind, report, took: Nanos(0), stalled: Nanos(0) }
    }

    /// Returns whether a crash that loses the unflushed records has the same result as one that loses nothing.
    fn starts_alike(&self, s: &State, id: MemberId, left: &Arc<Mind>) -> bool {
        let boot = self.boot(s, id);
        let start = self.start_of(s, id, false, None);
        let kept = self.thinker.think(&s.hosts[usize::from(id.0)].mind, boot, &start);
        let lost = self.thinker.think(left, boot, &start);
        kept.next.shape == lost.next.shape
            && kept.next.instants == lost.next.instants
            && kept.effects == lost.effects
    }

    /// Returns the next moment of the shared clock, if there is one. That is the moment after the next instant that a promise,
    /// a lease or a plan waits for, or half a lease from now.
    pub(super) fn next_moment(&self, s: &State) -> Option<u64> {
        let mut next = (!self.bounds.leaps).then(|| s.now + super::bounds::STEP_MAX);
        for id in self.there(s) {
            let host = &s.hosts[usize::from(id.0)];
            let boot = host.boot(s.now);
            let view = host.mind.view();
            // A deadline that is about to fire needs no clock step.
            let far = |at: &BootNanos| at.0 >= boot.0 + MOMENT / 2;
            let deadlines = host.mind.deadlines.iter().map(|d| d.1).filter(far);
            let ends = [
                view.voting.promise.map(|p| p.until),
                view.leadership.lease.map(|l| l.until),
                host.guard.armed().map(|a| a.1),
                Some(view.voting.silent_until),
            ];
            for at in ends.into_iter().flatten().filter(|at| *at > boot).chain(deadlines) {
                let after = self.moment(id, at).max(s.now) + MOMENT;
                next = Some(next.map_or(after, |n| n.min(after)));
            }
        }
        next
    }

    /// Returns the daemon state of a host whose daemon has never run.
    pub(super) fn blank(&self, id: MemberId) -> Arc<Mind> {
        Arc::new(Mind::new(self.settings(id)))
    }
}
