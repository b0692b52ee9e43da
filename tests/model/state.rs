//! A state of the model: daemons, guards, PostgreSQL instances, the network, the clock, and the data that the invariants must
//! remember. Daemons and messages are shared between states. The hash of a state covers everything that affects its future
//! behavior.

use super::bounds::{BOOT_ORIGIN, MOMENT};
use super::commits::{Clients, Replication};
use super::member::Mind;
use pgfo_core::{BootNanos, request};
use pgfo_events::{Answer, LeaseAsk, Lsn, MemberId, Message, SyncMessage, Term};
use pgfo_replay::simulation::StateHash;
use pgfo_simulator::Guard;
use pgfo_simulator::{BranchId, Histories};
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A message in transit. It stays in the network forever, so that it may arrive late, twice, or not at all.
#[derive(Clone, PartialEq, Eq)]
pub struct Envelope {
    pub from: MemberId,
    pub to: MemberId,
    pub message: Message,
}

impl Envelope {
    /// Returns a hash that is equal for messages with the same effect. Request numbers are ignored, because they only identify
    /// the requests.
    pub(super) fn id(&self) -> u64 {
        let mut hasher = StateHash::default();
        let h = &mut hasher;
        (self.from, self.to, std::mem::discriminant(&self.message)).hash(h);
        let ask = |a: &LeaseAsk| (request(a), a.sent_at.0 / MOMENT);
        match &self.message {
            Message::LeaseRequested(a)
            | Message::RenewalRequested(a)
            | Message::LeaseGranted(a)
            | Message::VoteGranted(a) => ask(a).hash(h),
            Message::LeaseRefused(a, why) | Message::VoteRefused(a, why) => (ask(a), why).hash(h),
            Message::VoteRequested(v) => {
                (ask(&v.ask), v.kind, v.position, v.system_id, &v.roster, v.accepts_loss, &v.extensions)
                    .hash(h);
            }
            Message::LeaseReleased { term, .. } => term.hash(h),
            other => other.hash(h),
        }
        hasher.finish()
    }
}

impl fmt::Debug for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = format!("{:?}", self.message);
        let name = what.split(['(', ' ', '{']).next().unwrap_or_default();
        let term = match &self.message {
            Message::VoteRequested(ask) => Some(ask.ask.term),
            Message::VoteGranted(ask) | Message::LeaseRequested(ask) | Message::LeaseGranted(ask) => {
                Some(ask.term)
            }
            Message::VoteRefused(ask, _) => Some(ask.term),
            Message::FreezeRequested { term, .. }
            | Message::FreezeReported { term, .. }
            | Message::FreezeRefused { term, .. }
            | Message::LeaseReleased { term, .. } => Some(*term),
            Message::PrimaryAnnounced(a) => Some(a.term),
            _ => None,
        };
        if let Message::QuorumCommit(message) = &self.message {
            let (from, to) = (self.from.0, self.to.0);
            return match message {
                SyncMessage::Proposed { state, .. } => {
                    write!(f, "Proposed {from}→{to} {:?} {:?}", state.version, state.rule)
                }
                SyncMessage::Shared(state) => write!(f, "Shared {from}→{to} {:?}", state.version),
                other => write!(f, "{other:?} {from}→{to}"),
            };
        }
        write!(f, "{name} {}→{}", self.from.0, self.to.0)?;
        term.map_or(Ok(()), |t| write!(f, " term {t}"))
    }
}

/// The messages in transit, ordered by hash.
#[derive(Clone, Default)]
pub(super) struct Network {
    messages: Arc<Vec<(u64, Arc<Envelope>)>>,
    sum: u64,
}

impl Network {
    pub(super) fn add(&mut self, envelope: Envelope) {
        let id = envelope.id();
        match self.messages.binary_search_by_key(&id, |m| m.0) {
            Err(at) => {
                Arc::make_mut(&mut self.messages).insert(at, (id, Arc::new(envelope)));
                self.sum = self.sum.wrapping_add(id);
            }
            // The same message with a newer request number replaces the older one.
            Ok(at) if *self.messages[at].1 != envelope => {
                Arc::make_mut(&mut self.messages)[at].1 = Arc::new(envelope);
            }
            Ok(_) => {}
        }
    }

    /// Removes the messages that can no longer have an effect.
    pub(super) fn retain(&mut self, lives: impl Fn(&Arc<Envelope>) -> bool) {
        if self.messages.iter().all(|m| lives(&m.1)) {
            return;
        }
        let messages = Arc::make_mut(&mut self.messages);
        messages.retain(|m| lives(&m.1));
        self.sum = messages.iter().fold(0, |sum, m| sum.wrapping_add(m.0));
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Envelope>> {
        self.messages.iter().map(|m| &m.1)
    }

    /// Returns whether this exact message is in transit.
    pub(super) fn holds(&self, envelope: &Arc<Envelope>) -> bool {
        self.iter().any(|e| Arc::ptr_eq(e, envelope))
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn take(&mut self) -> Vec<Arc<Envelope>> {
        let all = self.iter().cloned().collect();
        *self = Self::default();
        all
    }
}

/// A PostgreSQL instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Postgres {
    pub(super) up: bool,
    pub(super) in_recovery: bool,
    /// Whether a fence created `standby.signal`.
    pub(super) sealed: bool,
    pub(super) suspended: bool,
    pub(super) line: BranchId,
    /// The end of the instance's WAL.
    pub(super) lsn: u64,
    pub(super) receiver: Option<MemberId>,
    /// How often the instance was started.
    pub(super) started: i64,
    /// With quorum commit, the end of the WAL when the instance last began to accept writes. All earlier commits are visible.
    pub(super) opened_at: u64,
}

impl Postgres {
    pub(super) const fn writes(&self) -> bool {
        self.up && !self.in_recovery && !self.suspended
    }

    pub(super) fn answer(&self, lines: &Histories) -> Answer {
        Answer {
            system_id: pgfo_events::SystemId(7),
            in_recovery: self.in_recovery,
            timeline: Some(lines.get(self.line).timeline),
            received: Some(Lsn(self.lsn)),
            replayed: self.in_recovery.then_some(Lsn(self.lsn)),
            streaming: self.receiver.is_some(),
            receiver: self.receiver.is_some(),
            waits_for_wal: self.in_recovery,
            postmaster_started: self.started,
        }
    }
}

/// An order that an actor has not performed yet, or an observation that it has not reported yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Task {
    /// Report that the postmaster is gone.
    ReportGone,
    Fence,
    Freeze(Term),
    /// Promote the PostgreSQL instance with this start time.
    Promote(Term, Option<i64>),
    Follow(Term, MemberId),
    /// Copy WAL from a standby.
    CatchUp(Term, MemberId),
    /// Let open transactions end before a switchover.
    Drain,
    /// Seal the primary and stop it cleanly.
    StopCleanly,
    /// Determine the primary and stop PostgreSQL for a rejoin.
    Rejoin,
    /// Start PostgreSQL again with the data of the given member.
    PutBack(MemberId),
    /// Report the suspension that began at this instant.
    ReportSuspended(Term, BootNanos),
    /// End the suspension that began at the first instant, with a lease until the second.
    Resume(BootNanos, BootNanos),
}

/// One member, with its daemon, its guard and its PostgreSQL instance.
#[derive(Clone)]
pub struct Host {
    pub(super) mind: Arc<Mind>,
    /// The daemon state that a crash would leave, if it differs from the current state.
    pub(super) durable: Option<Arc<Mind>>,
    pub(super) guard: Guard,
    pub(super) postgres: Option<Postgres>,
    /// `None` in a model without quorum commit.
    pub(super) replication: Option<Arc<Replication>>,
    pub(super) tasks: BTreeSet<Task>,
    /// The open pre-vote: the number of the request and the term that it is about.
    pub(super) asking: Option<(u64, Term)>,
    /// The time of the last heartbeat, and the number of heartbeats at that time.
    pub(super) beats: (u64, u8),
    /// The rate of the member's clock, in percent.
    pub(super) rate: u64,
    /// How many nanoseconds the member's clock is ahead because of deadlines that fired within the current moment.
    pub(super) ahead: u64,
    /// The last term in which this process requested grants, and the members that granted, as a bit mask.
    pub(super) granted: (Term, u8),
    pub(super) runs: u64,
    pub(super) logs: u64,
}

impl Host {
    /// Returns the reading of the member's clock at a moment of the shared clock.
    pub(super) const fn boot(&self, now: u64) -> BootNanos {
        BootNanos(BOOT_ORIGIN + now * self.rate / 100 + self.ahead)
    }

    /// Returns whether both hosts have the same daemon state, the same state after a crash, and the same clock reading.
    pub(super) fn same_daemon(&self, other: &Self) -> bool {
        let left = match (&self.durable, &other.durable) {
            (Some(one), Some(two)) => Arc::ptr_eq(one, two),
            (one, two) => one.is_none() && two.is_none(),
        };
        left && Arc::ptr_eq(&self.mind, &other.mind) && self.ahead == other.ahead
    }

    /// Hashes the parts of the host that affect its future behavior. Instants are hashed by their distance from now.
    fn project(&self, now: u64, h: &mut impl Hasher) {
        let boot = self.boot(now);
        self.mind.shape.hash(h);
        for at in &self.mind.instants {
            ahead(*at, boot).hash(h);
        }
        self.durable.is_some().hash(h);
        if let Some(left) = &self.durable {
            left.shape.hash(h);
            for at in &left.instants {
                ahead(*at, boot).hash(h);
            }
        }
        self.guard.shape().hash(h);
        self.guard.armed().map(|a| ahead(a.1, boot)).hash(h);
        (&self.postgres, &self.tasks).hash(h);
        self.project_replication(h);
        (self.asking.map(|a| a.1), (self.beats.0 == now).then_some(self.beats.1)).hash(h);
        (self.granted, self.runs, self.logs).hash(h);
    }

    /// Hashes the complete state of the host.
    fn all(&self, h: &mut impl Hasher) {
        self.mind.id.hash(h);
        self.durable.as_ref().map(|m| m.id).hash(h);
        (&self.guard, &self.postgres, &self.replication, &self.tasks).hash(h);
        (self.asking, self.beats, self.ahead, self.granted, self.runs, self.logs).hash(h);
    }
}

/// Returns how far an instant is in the future. Timeouts other than leases last single nanoseconds and are distinguished at
/// that precision. A later instant is rounded, because it passes with the next clock step that covers its whole moment.
fn ahead(at: BootNanos, boot: BootNanos) -> u64 {
    let nanos = at.nanos_since(boot);
    if nanos < MOMENT { nanos } else { (nanos + MOMENT / 2) / MOMENT * MOMENT }
}

/// A vote that was cast, as the invariants remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Cast {
    pub(super) voter: MemberId,
    pub(super) term: Term,
    pub(super) candidate: MemberId,
    pub(super) nonce: u64,
    /// Whether the voter compared its own position and accepted no loss.
    pub(super) counts: bool,
}

/// A grant or a vote that was sent, as the invariants remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Promised {
    pub(super) voter: MemberId,
    pub(super) holder: MemberId,
    pub(super) term: Term,
    pub(super) nonce: u64,
    /// The time on the shared clock until which the holder relies on the promise.
    pub(super) until: u64,
}

/// The data that the invariants remember.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ghosts {
    pub(super) winners: Vec<(Term, MemberId)>,
    pub(super) votes: Vec<Cast>,
    /// The members that lost their log and have not been registered again, as a bit mask.
    pub(super) forgot: u8,
    /// The promises that were sent and that a holder may still rely on.
    pub(super) promises: Vec<Promised>,
    pub(super) clients: Clients,
    /// The invariants that are checked, as a bit mask over their indexes.
    pub(super) judged: u32,
    /// The index of the violated invariant, and a description of the violation.
    pub(super) broken: Option<(u8, String)>,
}

/// The number of faults of each kind that have happened so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Spent {
    pub(super) crashes: u8,
    pub(super) log_losses: u8,
    pub(super) deaths: u8,
    pub(super) starts: u8,
    pub(super) ticks: u8,
    pub(super) writes: u8,
    pub(super) promotion_faults: u8,
    pub(super) outages: u8,
    pub(super) reloads: u8,
    pub(super) voter_requests: u8,
    pub(super) switchovers: u8,
    pub(super) pauses: u8,
    pub(super) rejoins: u8,
    pub(super) exclusions: u8,
    pub(super) sync_faults: u8,
    /// The members whose host was lost during the exploration, as a bit mask.
    pub(super) lost_hosts: u8,
}

/// A state of the model.
#[derive(Clone, Default)]
pub struct State {
    /// The shared clock, in nanoseconds since the adoption.
    pub(super) now: u64,
    pub(super) hosts: Vec<Host>,
    pub(super) network: Network,
    pub(super) lines: Histories,
    pub(super) spent: Spent,
    pub(super) ghosts: Ghosts,
    /// The hash that identifies the state. It is computed after each action.
    pub(super) id: u64,
    /// Whether the last action changed anything. This flag is not part of the state.
    pub(super) touched: bool,
    /// Whether the last action exceeded the bounds. This flag is not part of the state.
    pub(super) beyond: bool,
}

impl State {
    /// Computes `id` from everything that affects the future behavior of the state.
    pub(super) fn project(&mut self) {
        let mut hasher = StateHash::default();
        self.now.hash(&mut hasher);
        for host in &self.hosts {
            host.project(self.now, &mut hasher);
        }
        (self.network.sum, &self.lines, self.spent, &self.ghosts).hash(&mut hasher);
        self.id = hasher.finish();
    }

    /// Returns a hash that is equal for states that the model treats as the same.
    pub const fn shape(&self) -> u64 {
        self.id
    }

    /// Returns a hash of the complete state, excluding only the sequence numbers of the logs.
    pub fn identity(&self) -> u64 {
        let mut hasher = StateHash::default();
        self.now.hash(&mut hasher);
        for host in &self.hosts {
            host.all(&mut hasher);
        }
        for e in self.network.iter() {
            (e.from, e.to, &e.message).hash(&mut hasher);
        }
        (&self.lines, self.spent, &self.ghosts).hash(&mut hasher);
        hasher.finish()
    }

    /// Returns whether the roles of every daemon hold the same view. The hash relies on this and includes the view only once.
    pub fn roles_agree(&self) -> bool {
        self.hosts.iter().all(|h| h.mind.agrees())
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.id.hash(state);
    }
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at {} ms, {} messages", self.now / 1_000_000, self.network.len())?;
        for (i, host) in self.hosts.iter().enumerate() {
            let view = host.mind.view();
            let writes = host.postgres.map(|p| (p.up, p.in_recovery, p.line.0, p.lsn));
            let doing = host.mind.promoter().activity();
            write!(
                f,
                "; member {i}: {:?}, {doing}, {:?}, tenure {:?}, {writes:?}",
                view.primary_status.verdict, host.tasks, view.leadership.tenure
            )?;
        }
        write!(f, "; {:?}", self.ghosts)
    }
}
