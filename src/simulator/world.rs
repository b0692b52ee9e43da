//! The simulated world: all members, the network, the clients and a single event queue. The world advances from event to event
//! and reports facts. It checks no invariants.

use super::clones::ClonedHost;
use super::course::Course;
use super::draw::{Domain, Draws};
use super::fact::Fact;
use super::fault::TimedFault;
use super::frozen::Frozen;
use super::guard::Guard;
use super::healing::Past;
use super::marks::Noted;
use super::narration::Narration;
use super::network::Network;
use super::node::{Log, Node, Waiting};
use super::postgres::{Histories, Postgres};
use super::queue::{Event, Happening, Queue, Run, SOURCE_POSTMASTER};
use super::scenario::Scenario;
use super::slab::Parcels;
use super::snapshots::Snapshot;
use super::time::{HostClock, SimNanos};
use super::transcript::TranscriptEntry;
use super::wal_store::WalStore;
use pgfo_core::{BootNanos, Effect, Nanos};
use pgfo_events::{
    BootId, Deadline, Event as LogEvent, Fencing, Incarnation, LogFound, MemberId, ProbeReport, Record,
};
use pgfo_replay::simulation::TraceHash;
use pgfo_replay::{Answers, Seq};
use std::hash::Hash;

/// A resumed process handles all of its pending events within this time.
const WAKING_MAX: Nanos = Nanos::from_millis(2);

/// The simulated world.
pub struct World {
    pub scenario: Scenario,
    pub draws: Draws,
    pub queue: Queue,
    pub nodes: Vec<Node>,
    pub(super) clones: Vec<ClonedHost>,
    /// Snapshots that are still to be restored.
    pub(super) snapshots: Vec<Snapshot>,
    /// The interruptions that wait for their moment.
    pub(super) interruptions: Vec<TimedFault>,
    /// What the invariants know about earlier faults.
    pub(super) past: Past,
    pub network: Network,
    pub histories: Histories,
    pub(super) salvage: super::salvage::Sources,
    /// Whether every member's log was lost at once.
    pub every_log_lost: bool,
    /// Whether a switchover may fail without an injected fault.
    pub has_mishaps: bool,
    /// Whether commits are tracked, because the scenario uses quorum commit at some time.
    pub tracks_commits: bool,
    /// Whether facts are reported. This is false for the repetition of a run that was already checked.
    pub(super) reports_facts: bool,
    /// The facts since the last check of the invariants.
    pub facts: Vec<Fact>,
    /// A hash of the run so far.
    pub trace: TraceHash,
    /// The counter that numbers runs, writes and draws.
    pub(super) counter: u64,
    pub healed: bool,
    pub promotions: u64,
    pub batches: u64,
    /// The machine-readable lines for tools and tests, if requested: records and faults in raw form.
    pub story: Option<Vec<String>>,
    /// The typed events. They are recorded only together with the story.
    pub(super) transcript: Vec<TranscriptEntry>,
    /// The human-readable story, if it was requested in addition.
    pub(super) narration: Option<Narration>,
    /// The summary of the run, if requested.
    pub(super) course: Option<Course>,
    /// The rare states that were recognized in the members' records.
    pub(super) noted: Noted,
    pub(super) scratch: Scratch,
    /// The messages in transit, in the form in which they will be observed.
    pub(super) messages: Parcels<LogEvent>,
    /// The probe reports in transit.
    pub(super) reports: Parcels<ProbeReport>,
}

/// Buffers that are empty between two observations and are kept to reuse their memory. A nested observation allocates new ones.
#[derive(Default)]
pub(super) struct Scratch {
    /// For each record in order, the number of its `effects` that may be performed at once.
    pub(super) at_once: Vec<(Seq, usize)>,
    pub(super) answers: Answers<LogEvent>,
    pub(super) batch: Vec<Record>,
    pub(super) effects: Vec<Effect>,
    pub(super) deadlines: Vec<(Deadline, BootNanos)>,
    pub(super) flushed: Vec<Waiting>,
}

impl World {
    /// Creates the world at the start of a scenario: replication is running, and no daemon has run yet. The logs reuse the
    /// buffers in `spare`, if there are any.
    pub fn new(scenario: Scenario, spare: &mut Vec<Vec<Record>>) -> Self {
        let draws = Draws::new(scenario.seed);
        let members = scenario.members.len();
        let network = Network::new(members, scenario.delay_us_max, &draws);
        let mut world = Self {
            draws,
            queue: Queue::default(),
            nodes: Vec::new(),
            clones: Vec::new(),
            snapshots: Vec::new(),
            interruptions: Vec::new(),
            past: Past::new(members),
            network,
            salvage: super::salvage::Sources::default(),
            histories: Histories::default(),
            every_log_lost: false,
            has_mishaps: true,
            tracks_commits: scenario.uses_quorum_commit(),
            reports_facts: true,
            facts: Vec::new(),
            trace: TraceHash::default(),
            counter: 0,
            healed: false,
            promotions: 0,
            batches: 0,
            story: None,
            transcript: Vec::new(),
            narration: None,
            course: None,
            noted: Noted::default(),
            scratch: Scratch::default(),
            messages: Parcels::default(),
            reports: Parcels::default(),
            scenario,
        };
        for id in world.scenario.ids() {
            let mut node = world.new_node(id);
            node.log.records = spare.pop().unwrap_or_default();
            world.nodes.push(node);
        }
        world.begin();
        world
    }

    fn new_node(&mut self, id: MemberId) -> Node {
        let settings = self.scenario.settings(id);
        let key = u64::from(id.0);
        let clock = self.draws.draw(Domain::Clock, &[key]);
        let ppm = i64::try_from(clock.below(19_801)).unwrap_or(0) - 9_900;
        let start = self.fresh();
        let primary = id == self.scenario.primary;
        let upstream = self.scenario.upstream_of(id);
        let postgres = settings.has_postgres().then(|| Postgres::running(primary, upstream, start));
        Node {
            id,
            kept: None,
            powered: true,
            frozen: Frozen::default(),
            thawed_at: SimNanos(0),
            clock: HostClock::new(SimNanos(0), ppm),
            boot_id: BootId(u128::from(self.identity(id))),
            daemon: None,
            daemon_down_until: SimNanos(0),
            log: Log {
                records: Vec::new(),
                flushed: 0,
                incarnation: Incarnation(self.identity(id)),
                condition: LogFound::Fresh,
                slow: (SimNanos(0), 0),
                slow_flush_until: SimNanos(0),
                full_until: SimNanos(0),
                folded: None,
                moved_away: Vec::new(),
            },
            guard: Guard::new(start),
            postgres,
            store: self.scenario.wal_store_bytes(id).map(WalStore::new),
            promotion_fault: None,
            names_fail_until: SimNanos(0),
            no_descriptors_until: SimNanos(0),
            unidentified_until: SimNanos(0),
            freeze_unseen_until: SimNanos(0),
            start_fails: None,
            stubborn_until: SimNanos(0),
            start_queued: false,
            rebuild_queued: false,
            rebuilt_at: None,
            promoting: None,
            stray_until: SimNanos(0),
            slow_answers: (Nanos(0), SimNanos(0)),
            wall_off: 0,
            crash_at: None,
            poisons: Vec::new(),
            losing: Vec::new(),
            rejects: None,
            grain: (Nanos(0), SimNanos(0)),
            sight: super::visibility::Sight::Whole,
            subscribers: super::subscribers::Subscribers::default(),
            settings,
        }
    }

    fn begin(&mut self) {
        for id in self.scenario.ids() {
            let late = self.draws.draw(Domain::Start, &[u64::from(id.0)]).below(800_000_000);
            self.queue.after(Nanos(late), Event::StartDaemon(id));
            if let Some(run) = self.node(id).postgres.as_ref().map(|p| p.run) {
                self.queue.after(Nanos(1_000), Event::ReceiverStarts(id, run));
            }
        }
        self.queue.after(Nanos::from_millis(self.scenario.write_every_ms), Event::Write);
        for (i, timed) in self.scenario.faults.iter().enumerate() {
            self.queue.at(SimNanos::from_millis(timed.at_ms), Event::FaultBegins(i));
        }
        self.queue.at(SimNanos::from_millis(self.scenario.heal_at_ms), Event::Heal);
    }

    // ---- queries ----------------------------------------------------------------------------

    pub fn now(&self) -> SimNanos {
        self.queue.now()
    }

    pub fn node(&self, id: MemberId) -> &Node {
        &self.nodes[usize::from(id.0)]
    }

    pub(super) fn node_mut(&mut self, id: MemberId) -> &mut Node {
        &mut self.nodes[usize::from(id.0)]
    }

    /// Returns a number that was never used before.
    pub(super) fn fresh(&mut self) -> Run {
        self.counter += 1;
        self.counter
    }

    pub(super) fn identity(&mut self, id: MemberId) -> u64 {
        let number = self.fresh();
        self.draws.draw(Domain::Identity, &[u64::from(id.0), number]).bits() | 1
    }

    /// Draws the duration of a PostgreSQL operation, between `low` and `high` microseconds.
    pub(super) fn takes_us(&mut self, id: MemberId, low: u64, high: u64) -> Nanos {
        let number = self.fresh();
        let draw = self.draws.draw(Domain::Postgres, &[u64::from(id.0), number]);
        Nanos(draw.between(low, high) * 1_000)
    }

    /// Returns the members whose PostgreSQL accepts writes now.
    pub fn writers(&self) -> Vec<MemberId> {
        let now = self.now();
        self.nodes.iter().filter(|n| n.writes(now)).map(|n| n.id).collect()
    }

    /// Returns the faults that have begun and not ended.
    pub(super) fn active_faults(&self) -> impl Iterator<Item = &TimedFault> {
        let faults = if self.healed { &[] } else { &self.scenario.faults[..] };
        faults.iter().filter(|it| {
            SimNanos::from_millis(it.at_ms) <= self.now() && self.now() < self.scenario.end_of(it)
        })
    }

    /// Returns whether WAL flows from the primary to a member, directly or through other standbys.
    pub(super) fn streams_from(&self, id: MemberId, primary: MemberId) -> bool {
        let upstream =
            |at: &MemberId| Some(self.node(*at).postgres.as_ref()?.receiver.filter(|r| !r.loops)?.source);
        std::iter::successors(Some(id), upstream).take(self.nodes.len()).any(|at| at == primary)
    }

    #[inline]
    pub(super) fn fact(&mut self, fact: Fact) {
        if self.reports_facts {
            self.facts.push(fact);
        }
    }

    /// Adds an event around the members to the story.
    pub(super) fn log_line(&mut self, line: impl FnOnce(&Self) -> String) {
        if self.story.is_some() {
            let (at, line) = (self.now(), line(self));
            if let (Some(narration), Some(node)) = (&mut self.narration, self.nodes.first()) {
                narration.happening(at, &line, &node.settings);
            }
            self.print_machine_line(&line);
        }
    }

    pub(super) fn print_machine_line(&mut self, line: &str) {
        let at_s = self.now().0 as f64 / 1e9;
        if let Some(story) = &mut self.story {
            story.push(format!("{at_s:>10.3} s  {line}"));
        }
    }

    /// Queues an event for a member's running daemon.
    pub(super) fn for_daemon(&mut self, id: MemberId, after: Nanos, happening: Happening) {
        if let Some(run) = self.node(id).daemon_run() {
            self.queue.after(after, Event::Daemon(id, run, happening));
        }
    }

    // ---- event loop -------------------------------------------------------------------------

    /// Handles the next event before `end`. Returns false if there is none.
    pub fn step(&mut self, end: SimNanos) -> bool {
        match self.queue.next(end) {
            // These are by far the most frequent events.
            Some(Event::Daemon(id, run, happening)) => self.handle_daemon(id, run, happening),
            Some(other) => self.handle(other),
            None => return false,
        }
        true
    }

    fn handle(&mut self, event: Event) {
        let until = self.held_back(&event);
        if self.now() < until {
            return self.queue.put_off(until, event);
        }
        match event {
            Event::Daemon(id, run, happening) => self.handle_daemon(id, run, happening),
            Event::GuardDeadline(id, run, until) => self.guard_deadline(id, run, until),
            Event::GuardChecksClocks(id, run) => self.guard_checks_clocks(id, run),
            Event::GuardReturns(id, run) => self.guard_returns(id, run),
            Event::FenceDone(id, fence, took) => self.fence_done(id, fence, took),
            Event::PostmasterSeen(id, run) => {
                if self.node(id).daemon_run() == Some(run) {
                    self.postmaster_seen(id);
                }
            }
            Event::LinkIdle(one, other) => self.link_idle(one, other),
            Event::PostgresKilled(id, run) => self.postgres_killed(id, run),
            Event::PostgresStopped(id, run) => self.postgres_stopped(id, run),
            Event::PostgresReady(id, run) => self.postgres_ready(id, run),
            Event::PostgresReplayed(id, run) => {
                if let Some(p) = self.node_mut(id).postgres.as_mut().filter(|p| p.run == run) {
                    p.replayed = true;
                }
            }
            Event::PostgresPromoted(id, run) => self.postgres_promoted(id, run),
            Event::PostgresHalfPromoted(id, run) => self.half_promoted(id, run),
            Event::ReceiverStarts(id, run) => self.receiver_starts(id, run),
            Event::ReceiverLost(id, run) => self.receiver_lost(id, run),
            Event::FreezeBites(id, run) => self.freeze_bites(id, run),
            Event::WalArrives(id, run) => self.wal_arrives(id, run),
            Event::Confirmed(id, run, sender) => self.confirmed(id, run, sender),
            Event::CheckpointerReloads(id, run) => self.checkpointer_reloads(id, run),
            Event::StartPostgres(id) => self.start_postgres(id),
            Event::StartDaemon(id) => self.start_daemon(id),
            Event::BootHost(id) => self.boot_host(id),
            Event::Rebuild(id) => self.rebuild(id),
            Event::RejoinAwaits(id, run, until) => self.await_stream(id, run, until),
            Event::RejoinStarts(id, run) => self.report_start(id, run),
            Event::AdoptAgain(at, member, repeats) => self.adopt_with_loss(at, member, repeats),
            Event::Write => self.write(),
            Event::CloneBeats(index) => self.clone_beats(index),
            Event::FaultBegins(i) => self.begin_fault(i),
            Event::FaultEnds(i) => self.end_fault(i),
            Event::Heal => self.heal(),
            Event::Thaw(id) => self.thaw(id),
        }
    }

    /// Handles an event of a daemon. The events of a suspended daemon wait in order until it resumes, but a probe in transit
    /// continues.
    #[inline]
    fn handle_daemon(&mut self, id: MemberId, run: Run, happening: Happening) {
        let node = self.node(id);
        let stalled = node.daemon_holds_until(self.now()).plus(WAKING_MAX) > self.now();
        if stalled && !matches!(happening, Happening::ProbeArrives(..)) {
            let until = self.wakes_at(id, happening.source());
            if self.now() < until {
                return self.queue.put_off(until, Event::Daemon(id, run, happening));
            }
        }
        let node = self.node(id);
        if node.daemon_run() == Some(run) {
            self.happen(id, happening);
        } else {
            self.forget(run, happening);
        }
    }

    /// Returns when a resumed process handles the pending events from `source`. The sources are handled in random order, but
    /// the events of each source stay in order.
    #[cold]
    fn wakes_at(&self, id: MemberId, source: u64) -> SimNanos {
        let until = self.node(id).daemon_holds_until(self.now());
        if until == SimNanos(0) {
            return until;
        }
        let later = self.draws.draw(Domain::Thaw, &[u64::from(id.0), until.0, source]).below(WAKING_MAX.0);
        until.plus(Nanos(later))
    }

    /// Handles an event that was meant for a daemon run that has ended, or for a clone.
    #[cold]
    fn forget(&mut self, run: Run, happening: Happening) {
        match happening {
            Happening::Delivery { message, .. } => {
                let message = self.messages.take(message);
                self.deliver_to_clone(run, message);
            }
            Happening::ProbeEnds(_, report) => {
                self.reports.take(report);
            }
            _ => {}
        }
    }

    /// Returns the time until which an event is held back. The events of a suspended host or process wait in order until it
    /// resumes. For the events of a daemon's own run, see [`Self::handle_daemon`].
    fn held_back(&self, event: &Event) -> SimNanos {
        let now = self.now();
        match event {
            Event::PostmasterSeen(id, _) if self.node(*id).daemon_holds_until(now).plus(WAKING_MAX) > now => {
                self.wakes_at(*id, SOURCE_POSTMASTER)
            }
            Event::PostgresPromoted(id, _)
            | Event::PostgresHalfPromoted(id, _)
            | Event::ReceiverStarts(id, _)
            | Event::WalArrives(id, _)
            | Event::Confirmed(id, ..)
            | Event::CheckpointerReloads(id, _)
            | Event::ReceiverLost(id, _)
            | Event::PostgresReady(id, _)
            | Event::PostgresStopped(id, _)
            | Event::PostgresReplayed(id, _) => {
                let node = self.node(*id);
                match &node.postgres {
                    // The end of a suspension is not known yet. A common grid keeps the waiting events in order.
                    Some(p) if p.suspended => {
                        SimNanos((now.0 + 1).next_multiple_of(Nanos::from_millis(100).0))
                    }
                    Some(p) if now >= node.frozen.until => p.frozen.holds_until(now),
                    _ => node.frozen.holds_until(now),
                }
            }
            Event::GuardDeadline(id, ..) | Event::GuardChecksClocks(id, _)
                if self.node(*id).settings.fencing == Fencing::Daemon =>
            {
                self.node(*id).daemon_holds_until(now)
            }
            Event::GuardDeadline(id, ..)
            | Event::GuardChecksClocks(id, _)
            | Event::GuardReturns(id, _)
            | Event::PostgresKilled(id, _)
            | Event::FenceDone(id, ..)
            | Event::StartPostgres(id)
            | Event::StartDaemon(id)
            | Event::Rebuild(id) => self.node(*id).frozen.holds_until(now),
            _ => SimNanos(0),
        }
    }

    pub(super) fn hash_into_trace(&mut self, value: &impl Hash) {
        value.hash(&mut self.trace);
    }
}
