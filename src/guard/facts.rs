//! The types exchanged between the guard's loop and its state machine: inputs and actions. This module contains no policy.

use super::protocol::{FenceOutcome, FenceReason, Notice, Postmaster, Reply, Request, RequestNumber};
use pgfo_events::Term;
use pgfo_events::prelude::*;
use pgfo_replay::{BootNanos, Nanos};

/// Identifies one connection. An ID is never reused during the guard's lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

/// The client and request that are waiting for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asker {
    pub client: ClientId,
    pub number: RequestNumber,
}

/// An input to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Instant,
    Asked(Asker, Request),
    /// A client's connection closed. No deadline depends on a connection.
    ClientGone(ClientId),
    /// The result of checking the data directory: the seal (`None` if the check failed), and the postmaster, if any.
    DataDirChecked {
        sealed: Option<bool>,
        /// The postmaster that was found and verified, and is now watched.
        postmaster: Option<Postmaster>,
    },
    /// The postmaster has signalled its death to its children. [`Self::PostmasterEnded`] may follow much later.
    PostmasterExiting,
    PostmasterEnded(Postmaster),
    /// A pass of the fence ended.
    FenceEnded(FenceOutcome),
    /// The preconditions of a release were checked: the seal, and the remaining processes.
    ReleaseChecked {
        /// The client that requested the release.
        asker: Asker,
        term: Term,
        /// Whether the seal is known to exist.
        sealed: bool,
        /// The number of remaining processes, or `u32::MAX` if they could not be counted.
        left: u32,
    },
    /// The clocks disagree about how much time has passed: the host was stalled for this long.
    HostStalled(Nanos),
    TerminationAsked,
    /// Every process of PostgreSQL was seen to be stopped.
    Stopped,
    /// The seal of the suspension was removed, for a lease with this deadline.
    Unsealed(BootNanos),
    /// The processes have been continued, for a lease with this deadline.
    Continued(BootNanos),
    /// A step of the suspension has failed, or something else has interfered with it.
    SuspensionFailed(String),
}

/// An action for the loop. Actions are performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Fence now. `by` is the end of the lease, which limits the grace period given to PostgreSQL.
    Fence {
        why: FenceReason,
        /// The end of the lease. `None` means no grace period at all.
        by: Option<BootNanos>,
    },
    /// Kill the children of the exiting postmaster. Only the fence that follows proves that none is left.
    KillOrphans,
    Reply(Asker, Reply),
    Notify(Notice),
    /// Subscribe a client to notices.
    Subscribe(ClientId),
    NotifyOne(ClientId, Notice),
    /// Check the preconditions of a release, and report the result.
    CheckRelease(Asker, Term),
    /// Check the data directory soon.
    CheckDataDir,
    /// Write the marker file that shows this data was guarded (L9), as soon as the disk accepts it.
    Mark,
    /// Log a routine step.
    Log(String),
    Warn(String),
    /// Reply, and exit if the next guard will know the deadline.
    MakeRoom(Asker),
    Exit,
    /// Stop every process of PostgreSQL before this instant, and begin to seal the data.
    Stop(BootNanos),
    /// Remove the seal of the suspension before `by`.
    Unseal {
        by: BootNanos,
        deadline: BootNanos,
    },
    /// Continue the stopped processes before `by`.
    Continue {
        by: BootNanos,
        deadline: BootNanos,
    },
}
