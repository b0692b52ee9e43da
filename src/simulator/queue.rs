//! Defines the events of a simulated cluster, as its single queue stores them. This module performs no events.

use super::commits::Sender;
use super::operation_slot::Turn;
use super::slab::Parcel;
use super::time::SimNanos;
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::{
    Deadline, FenceOutcome, FollowOutcome, FreezeOutcome, GuardReport, Lsn, MemberId, ProbeKind,
    PromotionOutcome, Term,
};
use pgfo_replay::Seq;

/// Identifies one run of a daemon, a PostgreSQL instance or a connection. Events for an earlier run are ignored.
pub(super) type Run = u64;

/// A probe of a PostgreSQL instance that is in progress.
#[derive(Clone, Copy, Debug)]
pub struct Probe {
    pub target: MemberId,
    pub kind: ProbeKind,
    pub started: SimNanos,
}

/// An event at one member. Large and rare payloads are boxed, because every event is moved several times.
#[derive(Debug)]
pub enum Happening {
    /// The daemon's next heartbeat is due.
    Heartbeat,
    /// A deadline of the roles passes.
    Deadline(Deadline, BootNanos),
    /// A deadline fires that no role waits for any more, or that is not due yet.
    StrayDeadline(Deadline),
    /// A probe reaches its target. The second field is the probe's message number on the link.
    ProbeArrives(Probe, u64),
    ProbeEnds(Probe, Parcel),
    Delivery {
        from: MemberId,
        message: Parcel,
        tries: u8,
    },
    /// The log is flushed up to this record.
    Flushed {
        upto: Seq,
    },
    /// A connection to a peer was established.
    Connected {
        peer: MemberId,
        peer_run: Run,
    },
    /// The daemon notices that a connection to a peer is lost.
    Disconnected {
        peer: MemberId,
        refused: bool,
    },
    /// The guard responds to the daemon.
    GuardReplied(GuardReport),
    /// The daemon has reconnected to a guard.
    GuardFound,
    /// The daemon fences without the guard, which did not respond to its request.
    FencesAlone,
    /// A fence that the daemon requested has ended.
    FenceEnded(Box<FenceOutcome>),
    /// The daemon checks the outcome of a freeze.
    FreezeEnded {
        turn: Turn,
        term: Term,
        outcome: Option<Box<FreezeOutcome>>,
    },
    /// The outcome of a promotion is reported.
    PromotionEnded {
        turn: Turn,
        term: Term,
        outcome: Box<PromotionOutcome>,
    },
    FollowPoll {
        turn: Turn,
        term: Term,
        primary: MemberId,
        started: SimNanos,
    },
    FollowEnded {
        turn: Turn,
        term: Term,
        outcome: Box<FollowOutcome>,
    },
    /// The daemon checks the progress of a catch-up (E7).
    CatchUpPoll {
        turn: Turn,
        term: Term,
        from: MemberId,
        until: Lsn,
        started: SimNanos,
    },
    /// The daemon checks whether a repointed standby streams (M11).
    RepointPoll {
        turn: Turn,
        upstream: MemberId,
        started: SimNanos,
    },
    /// An automatic rejoin checks whether the standby streams (R6).
    RejoinPoll {
        term: Term,
        run: pgfo_events::rejoin::RunId,
        started: SimNanos,
    },
    /// The daemon continues its order for `synchronous_standby_names` (Q4).
    SyncPoll {
        started: SimNanos,
        session: Option<Run>,
    },
    /// The WAL store has carried out an order (Q9).
    StoreTended,
    /// WAL of this stream arrives at the WAL store.
    StoreReceives(Run),
    /// The kernel reports the exit of the postmaster.
    PostmasterGone,
    /// The daemon reads the data directory of a stopped instance, whose WAL ended at `end` when the postmaster exited.
    RemainsRead {
        clean_shutdown: bool,
        end: pgfo_events::Lsn,
    },
    /// The WAL receiver process has exited.
    ReceiverEnded,
    Observed(pgfo_events::Actor, Box<pgfo_events::Observation>),
    /// The daemon stops cleanly.
    DaemonStops,
    /// A winner checks how far its standby has replayed (E18).
    SalvageEnds {
        turn: Turn,
        term: Term,
    },
    ReplayPoll {
        turn: Turn,
        term: Term,
        until: Lsn,
    },
}

/// The number that [`Happening::source`] uses for the start and the exit of the postmaster.
pub(super) const SOURCE_POSTMASTER: u64 = 5;

impl Happening {
    /// Returns the number of the event's source. Events from the same source stay in order.
    pub fn source(&self) -> u64 {
        match self {
            Self::Heartbeat | Self::Deadline(..) | Self::StrayDeadline(_) => 0,
            Self::ProbeArrives(..) | Self::ProbeEnds(..) | Self::ReceiverEnded => 1,
            Self::Flushed { .. } => 2,
            Self::GuardReplied(_) | Self::GuardFound => 3,
            Self::FenceEnded(_)
            | Self::FencesAlone
            | Self::FreezeEnded { .. }
            | Self::PromotionEnded { .. }
            | Self::FollowPoll { .. }
            | Self::FollowEnded { .. }
            | Self::RepointPoll { .. }
            | Self::RejoinPoll { .. }
            | Self::ReplayPoll { .. }
            | Self::SalvageEnds { .. }
            | Self::CatchUpPoll { .. } => 4,
            Self::PostmasterGone => SOURCE_POSTMASTER,
            Self::DaemonStops => 6,
            Self::SyncPoll { .. } | Self::StoreTended | Self::StoreReceives(_) => 7,
            Self::RemainsRead { .. } => 16 + u64::from(pgfo_events::Actor::PostgresController.number()),
            Self::Observed(actor, _) => 16 + u64::from(actor.number()),
            Self::Delivery { from: peer, .. }
            | Self::Connected { peer, .. }
            | Self::Disconnected { peer, .. } => 256 + u64::from(peer.0),
        }
    }
}

/// An event in the queue, with the member and the run that it belongs to.
#[derive(Debug)]
pub enum Event {
    Daemon(MemberId, Run, Happening),
    GuardDeadline(MemberId, Run, BootNanos),
    /// A guard checks the clocks after the wall clock was set forward.
    GuardChecksClocks(MemberId, Run),
    /// A killed guard is restarted.
    GuardReturns(MemberId, Run),
    /// A fence has ended all processes.
    FenceDone(MemberId, (Run, u64), Nanos),
    /// The daemon detects a postmaster.
    PostmasterSeen(MemberId, Run),
    /// A connection over a cut link times out.
    LinkIdle(MemberId, MemberId),
    PostgresKilled(MemberId, Run),
    /// PostgreSQL has completed the clean shutdown that was ordered.
    PostgresStopped(MemberId, Run),
    PostgresReady(MemberId, Run),
    /// A standby has replayed its local WAL.
    PostgresReplayed(MemberId, Run),
    PostgresPromoted(MemberId, Run),
    /// PostgreSQL dies after a promotion has removed the seal.
    PostgresHalfPromoted(MemberId, Run),
    /// A WAL receiver tries to connect.
    ReceiverStarts(MemberId, Run),
    /// A WAL receiver notices that its source is gone.
    ReceiverLost(MemberId, Run),
    /// A delayed freeze takes effect.
    FreezeBites(MemberId, Run),
    /// WAL arrives at a standby.
    WalArrives(MemberId, Run),
    /// A confirmation arrives at a primary.
    Confirmed(MemberId, Run, Box<Sender>),
    /// The checkpointer applies `synchronous_standby_names`.
    CheckpointerReloads(MemberId, Run),
    StartPostgres(MemberId),
    /// The daemon's process is started.
    StartDaemon(MemberId),
    BootHost(MemberId),
    /// The operator rebuilds a standby from the primary, with a new log.
    Rebuild(MemberId),
    /// A rejoin starts PostgreSQL on the replaced data.
    RejoinStarts(MemberId, pgfo_events::rejoin::RunId),
    /// That rejoin waits until this time for the standby to stream.
    RejoinAwaits(MemberId, pgfo_events::rejoin::RunId, SimNanos),
    Write,
    /// The operator's command at the first member asks again for the adoption of the second one, at most this many more times.
    AdoptAgain(MemberId, MemberId, u8),
    /// The next heartbeat of the clone with this index is due.
    CloneBeats(usize),
    FaultBegins(usize),
    FaultEnds(usize),
    Heal,
    /// A suspended member resumes. The event is queued so that pending events are handled in order.
    Thaw(MemberId),
}

/// The single queue of pending events.
pub(super) type Queue = pgfo_replay::simulation::Queue<Event>;
