//! Represents a member's daemon as a value, and caches its steps. A step depends only on the daemon's state, its clock and the
//! observation, so each step is computed once.

use pgfo_core::{BootNanos, Effect, MemberView, Promoter, Shape, Urgency, effects, urgency};
use pgfo_events::{Actor, Deadline, Decision, Event, MemberId, Observation, Settings};
use pgfo_replay::simulation::StateHash;
use pgfo_replay::{Answers, Batch, Seq, WallNanos, step};
use pgfo_simulator::Team;
use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

/// The maximum number of cached steps per shard. A full shard is cleared, which only costs time.
const REMEMBERED_MAX: usize = 4_000;
const SHARDS: usize = 64;

/// The four roles of one running daemon, each with its view, and the length of the daemon's log.
pub(super) struct Mind {
    roles: Team,
    last: u64,
    flushed: u64,
    nonce: u64,
    /// A hash that is equal for identical daemon states, ignoring the sequence numbers of the log.
    pub(super) id: u64,
    /// A hash that is equal for daemon states that behave identically if their instants are equally far in the future.
    pub(super) shape: u64,
    /// The instants that belong to `shape`.
    pub(super) instants: Vec<BootNanos>,
    /// The deadlines that the roles wait for.
    pub(super) deadlines: Vec<(Deadline, BootNanos)>,
}

impl Mind {
    /// Creates the daemon of a member whose log is empty.
    pub(super) fn new(settings: &Settings) -> Self {
        let mut roles = Team::new(settings);
        roles.part();
        Self::of(roles, settings.me, 0, 0, 0, None)
    }

    fn of(
        mut roles: Team,
        me: MemberId,
        last: u64,
        flushed: u64,
        nonce: u64,
        left_out: Option<&'static str>,
    ) -> Self {
        let mut hasher = StateHash::default();
        // The lease duration is the only setting that can change.
        (me, nonce, roles.view().settings.lease_duration).hash(&mut hasher);
        (&roles.escalation_tracker, &roles.voter, &roles.promoter, &roles.witness).hash(&mut hasher);
        // The view's own hash omits most of a heartbeat, but quorum commit reads it.
        if roles.view().sync_state().is_some() {
            for heartbeat in roles.view().peers.iter().filter_map(|peer| peer.heartbeat.as_ref()) {
                (&heartbeat.extensions.sync, heartbeat.postgres, heartbeat.electable).hash(&mut hasher);
            }
        }
        let mut deadlines = Vec::new();
        roles.deadlines_into(&mut deadlines);
        deadlines.sort_unstable();
        deadlines.dedup();
        let id = hasher.finish();
        let mut next = Self { roles, last, flushed, nonce, id, shape: 0, instants: Vec::new(), deadlines };
        next.take_shape(me, left_out);
        next
    }

    /// Computes `shape` and `instants`. All roles hold the same view, so the view is hashed once.
    fn take_shape(&mut self, me: MemberId, left_out: Option<&'static str>) {
        let mut hasher = StateHash::default();
        let mut instants = Vec::new();
        let view = self.view();
        (me, self.nonce, view.settings.lease_duration).hash(&mut hasher);
        // The flush state that the next heartbeat will report to the roles.
        let not = |at: Seq| at.0 > self.flushed;
        (not(view.voting.bound_at), not(view.winners.winner_at), not(view.winners.announced_at))
            .hash(&mut hasher);
        let mut shape = Shape::new(&mut hasher, &mut instants, left_out);
        view.project(&mut shape);
        // The witness role has no state other than its view.
        self.roles.escalation_tracker.project(&mut shape);
        self.roles.voter.project(&mut shape);
        self.roles.promoter.project(&mut shape);
        self.shape = hasher.finish();
        self.instants = instants;
    }

    /// Returns whether every role holds the same view.
    pub(super) fn agrees(&self) -> bool {
        let Team { escalation_tracker, voter, promoter, witness, .. } = &self.roles;
        let others = [escalation_tracker.view(), voter.view(), witness.view()];
        others.into_iter().all(|view| view == promoter.view())
    }

    pub(super) fn promoter(&self) -> &Promoter {
        &self.roles.promoter
    }

    /// Returns the promoter's view.
    pub(super) fn view(&self) -> &MemberView {
        self.roles.promoter_view()
    }
}

/// The result of one observation.
pub(super) struct Thought {
    pub(super) next: Arc<Mind>,
    /// The effects that the I/O actors have to perform, in order.
    pub(super) effects: Vec<Effect>,
    pub(super) decisions: Vec<Decision>,
    /// Whether the log is flushed before any of the effects is performed.
    pub(super) durable: bool,
}

/// Steps daemons.
pub(super) struct Thinker {
    settings: Vec<Settings>,
    /// A part of the shape that is omitted, to test that the omission is detected.
    left_out: Option<&'static str>,
    remembered: Vec<Mutex<HashMap<u64, Arc<Thought>>>>,
}

impl Thinker {
    /// Creates a `Thinker` for members with these settings.
    pub(super) fn new(settings: Vec<Settings>, left_out: Option<&'static str>) -> Self {
        Self { settings, left_out, remembered: (0..SHARDS).map(|_| Mutex::default()).collect() }
    }

    pub(super) fn settings(&self, member: MemberId) -> &Settings {
        &self.settings[usize::from(member.0)]
    }

    /// Steps a daemon with one observation.
    pub(super) fn think(&self, mind: &Arc<Mind>, boot: BootNanos, observation: &Observation) -> Arc<Thought> {
        let mut hasher = StateHash::default();
        (mind.id, boot, observation).hash(&mut hasher);
        let key = hasher.finish();
        let shard = &self.remembered[usize::try_from(key % SHARDS as u64).unwrap_or(0)];
        let lock = || shard.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = lock().get(&key) {
            return Arc::clone(known);
        }
        let thought = Arc::new(self.step(mind, boot, observation.clone()));
        let mut shard = lock();
        if shard.len() >= REMEMBERED_MAX {
            shard.clear();
        }
        shard.insert(key, Arc::clone(&thought));
        thought
    }

    fn step(&self, mind: &Arc<Mind>, boot: BootNanos, observation: Observation) -> Thought {
        let mut nonce = mind.nonce;
        let observation = match observation {
            // The caller does not know the sequence numbers of the log.
            Observation::HeartbeatDue { .. } => Observation::HeartbeatDue { flushed: Seq(mind.flushed) },
            Observation::ProcessStarted(start) => {
                nonce = start.process.nonce;
                Observation::ProcessStarted(start)
            }
            other => other,
        };
        let me = mind.view().me();
        let mut roles = mind.roles.clone();
        let first = Seq(mind.last + 1);
        let actor = Actor::Daemon.number();
        let batch = Batch::begin(first, boot, WallNanos(0), actor, Event::Observed(observation));
        let records = step(&mut roles, &mut Answers::default(), batch);
        let mut done = Vec::new();
        let mut decisions = Vec::new();
        let mut durable = false;
        for record in &records {
            durable |= urgency(&record.event) == Urgency::Durable;
            effects(record, self.settings(me), nonce, &mut done);
            if let Event::Decided(decision) = &record.event {
                decisions.push(decision.clone());
            }
        }
        let last = records.last().map_or(mind.last, |r| r.seq.0);
        let flushed = if durable { last } else { mind.flushed };
        let next = Mind::of(roles, me, last, flushed, nonce, self.left_out);
        // An unchanged state is reused, so that its sequence numbers do not grow.
        let next = if next.id == mind.id { Arc::clone(mind) } else { Arc::new(next) };
        Thought { next, effects: done, decisions, durable }
    }
}
