//! What the daemon and the guard say to each other, over a local socket. Holds no policy; both ends
//! decode with the bounds of `postgres/guard/frame.rs`.

use derive_more::Display;
use pgfo_events::prelude::*;
use pgfo_events::{Incarnation, Term};
use pgfo_replay::{BootNanos, Nanos};
use serde::{Deserialize, Serialize};

/// A PID on this host. It is meaningless without the process's start time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{_0}")]
pub struct ProcessId(pub i32);

/// When a process started, in the kernel's clock ticks (1/100 s) since boot. Together with the PID and the boot ID, it
/// identifies a process uniquely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StartTicks(pub u64);

/// One run of PostgreSQL's postmaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Postmaster {
    pub pid: ProcessId,
    /// The start time, which distinguishes the process from a later one with the same PID.
    pub start: StartTicks,
}

/// Pairs a reply with its request, within one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestNumber(pub u64);

/// A request from a client to the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Registers this connection as the daemon's, replacing the previous one, and subscribes it to notices. No deadline
    /// changes.
    Hello {
        /// Identity of the daemon whose grants will extend the deadline.
        incarnation: Incarnation,
    },
    /// Subscribes this connection to notices, and searches for the postmaster immediately. The reply is a status.
    Watch,
    /// Arms the guard for a term, or extends the deadline of the current term. Accepted only from the daemon of the last
    /// [`Request::Hello`].
    Arm {
        /// The term whose lease is valid.
        term: Term,
        /// Until when the grants are valid, by this host's boot-time clock.
        deadline: BootNanos,
        /// Identity of the daemon that asked for the grants.
        incarnation: Incarnation,
    },
    /// Stops guarding cleanly. Nothing is fenced until the guard is armed again.
    StandDown {
        why: String,
    },
    /// Seals, kills and scans immediately. The reply is sent when the first pass has finished.
    Fence {
        why: String,
    },
    /// No daemon sends this. It keeps the numbers of the later variants.
    Retired,
    /// Ends the tenure of a term. Refused unless the data is sealed and no process is left.
    Release {
        /// The term that ends. The guard can never be armed for it again.
        term: Term,
    },
    Status,
    /// Asks a guard that a daemon started to exit, so that a service manager's guard can replace it. The deadline remains in
    /// force.
    MakeRoom,
    /// Postpones the fence of a suspended primary, which is otherwise due after the reserve (L14).
    KeepSuspended {
        until: BootNanos,
    },
    /// Ends the suspension that began at `since`, and arms the guard again for the same term.
    Resume {
        since: BootNanos,
        deadline: BootNanos,
    },
}

/// The guard's reply to one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Success. For [`Request::Arm`], the guard holds a deadline at least as late as the requested one.
    Ok,
    Refused(Refusal),
    Status(Status),
    /// The requested fence has finished its first pass. [`FenceOutcome::is_complete`] shows whether it succeeded.
    Fenced(FenceOutcome),
}

/// Why the guard refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Another connection sent `Hello` later, or this one never sent it.
    #[error("this connection is not registered as the current daemon's: send Hello first")]
    NotCurrentDaemon,
    /// The grants were requested by a daemon other than the registered one.
    #[error("the lease was requested by a different daemon incarnation than the registered one")]
    OtherIncarnation,
    /// The term's tenure was fenced or released here.
    #[error("the lease of term {} has ended; the guard can be armed only for a higher term", ended.0)]
    TermEnded {
        /// Highest term that ended here.
        ended: Term,
    },
    /// The guard has already been armed for a higher term.
    #[error("the guard was already armed for term {} and cannot be armed for a lower term", highest.0)]
    TermLower {
        /// The highest term for which this guard was ever armed.
        highest: Term,
    },
    /// Too little of the lease is left to complete a fence before it expires.
    #[error("the deadline, minus the time reserved for fencing, has already passed")]
    DeadlinePassed { now: BootNanos },
    /// The deadline is too far ahead to belong to any lease.
    #[error("the deadline is further in the future than any lease lasts")]
    DeadlineTooFar,
    /// An armed guard received a request without a deadline, which counts as expired.
    #[error("a missing deadline counts as expired: fencing PostgreSQL")]
    DeadlineLost,
    /// The data is not sealed, so the tenure cannot end.
    #[error("standby.signal is missing or could not be read: seal first")]
    NotSealed,
    /// Processes are still running, so the tenure cannot end.
    #[error("{count} processes are still running in the data directory: fence first")]
    ProcessesLeft {
        /// The number of processes, or `u32::MAX` if they could not be counted.
        count: u32,
    },
    /// The seal could not be written, or it is not yet known whether it was.
    #[error("cannot seal: {why}")]
    SealFailed { why: String },
    /// A fence is in progress.
    #[error("a fence is still in progress")]
    FenceIncomplete,
    /// The guard does not exit in favour of another guard.
    #[error("this guard keeps running: {why}")]
    Stays { why: String },
    #[error("PostgreSQL is suspended")]
    Suspended,
    #[error("that suspension has ended")]
    NotSuspended,
}

/// The state of the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardState {
    /// Not armed, or released. The guard only watches.
    Idle,
    /// The guard fences at the deadline minus the reserve.
    Armed {
        /// The term of the lease.
        term: Term,
        deadline: BootNanos,
        /// The daemon whose grants set the deadline.
        incarnation: Incarnation,
    },
    /// The guard was ordered to stop guarding.
    StoodDown { why: String },
    /// PostgreSQL was fenced and is kept fenced. An instance that comes back unsealed is fenced again.
    Fenced {
        /// The term that ended, or 0 if the guard was never armed.
        term: Term,
        /// The reason for the first fence.
        why: FenceReason,
        at: BootNanos,
        /// The outcome of the last pass, or `None` while the pass is in progress.
        outcome: Option<FenceOutcome>,
    },
    /// The processes of the primary are stopped, and are killed at `until` (L14).
    Suspended {
        term: Term,
        /// Why the guard could no longer rely on its deadline.
        why: FenceReason,
        since: BootNanos,
        until: BootNanos,
    },
}

/// Why a fence began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum FenceReason {
    #[display("the lease expired (the guard woke up {late} after the planned time)")]
    Deadline {
        deadline: BootNanos,
        /// How much later than planned the guard woke up, because the host or the process was frozen.
        late: Nanos,
    },
    /// The guard received a request without a deadline.
    #[display("the deadline was lost, which counts as expired")]
    DeadlineLost,
    /// The host was stalled while the guard was armed. The guard cannot know what happened on other hosts in the meantime.
    #[display("the host was stalled for {stalled}")]
    HostStalled {
        /// The duration of the stall, according to the clocks.
        stalled: Nanos,
    },
    #[display("the daemon requested it: {_0}")]
    Asked(String),
    /// The seal disappeared although the tenure had ended.
    #[display("the seal (standby.signal) was removed")]
    SealLost,
    /// The previous pass was incomplete.
    #[display("the previous attempt was incomplete")]
    Incomplete,
}

/// What one pass of the fence did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceOutcome {
    /// Whether `standby.signal` is known to exist and be flushed, or there is no PostgreSQL data to seal.
    pub sealed: bool,
    /// Why the seal is not known to exist.
    pub seal_error: Option<String>,
    pub killed: u32,
    /// The number of scans of `/proc`.
    pub scans: u32,
    /// The number of processes left at the last scan. This is `u32::MAX` if the scan failed, or if it found none but too few
    /// consecutive scans were empty.
    pub left: u32,
    /// How many of `left` are in uninterruptible sleep. They still exist, and SIGKILL has no effect until they wake up.
    pub uninterruptible: u32,
    pub started: BootNanos,
    pub took: Nanos,
}

impl FenceOutcome {
    /// Returns whether the seal is in place and no process is left.
    pub const fn is_complete(&self) -> bool {
        self.sealed && self.left == 0
    }

    /// Describes what is known about the remaining processes.
    pub fn describe_left(&self) -> String {
        match self.left {
            u32::MAX => "it is unknown whether any processes are left".to_owned(),
            left => format!("{left} processes left"),
        }
    }
}

/// The guard's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The state of the guard.
    pub state: GuardState,
    pub postmaster: Option<Postmaster>,
    /// Whether `standby.signal` existed at the last check. This is `None` before the first check, if the check failed, or if
    /// there was no PostgreSQL data to seal.
    pub sealed: Option<bool>,
    /// Highest term fenced or released since the guard started; 0 for none.
    pub ended: Term,
    pub now: BootNanos,
}

impl Status {
    /// Returns the deadline, if armed.
    pub const fn deadline(&self) -> Option<BootNanos> {
        match self.state {
            GuardState::Armed { deadline, .. } => Some(deadline),
            _ => None,
        }
    }
}

/// An unsolicited message from the guard to subscribed clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Display)]
pub enum Notice {
    /// The watched postmaster exited. Its backends may still be running, so this does not mean *confirmed down*.
    #[display("the guard detected that the postmaster, process {}, has exited", postmaster.pid)]
    PostmasterGone {
        postmaster: Postmaster,
        /// When the guard detected the exit.
        at: BootNanos,
    },
    /// A postmaster is running and is being watched.
    #[display("the guard is watching the postmaster, process {}", postmaster.pid)]
    PostmasterSeen { postmaster: Postmaster },
    #[display("the guard is fencing PostgreSQL: {why}")]
    FenceStarted { why: FenceReason },
    /// A pass of the fence has finished. Sent for the first pass, and whenever the outcome changes.
    #[display("the guard {}", if outcome.is_complete() {
        "has fenced PostgreSQL".to_owned()
    } else {
        format!("is still fencing PostgreSQL: {}", outcome.describe_left())
    })]
    Fenced { outcome: FenceOutcome },
    /// `standby.signal` disappeared after the fence. The guard restores it and kills any running processes.
    #[display("the seal (standby.signal) was removed after the fence; the guard is restoring it")]
    SealLost,
    /// Every process of the primary is stopped. A daemon of an earlier release closes the connection when it receives this, and
    /// the guard then fences.
    #[display("the guard has suspended PostgreSQL: {why}")]
    Suspended { term: Term, since: BootNanos, why: FenceReason },
    #[display("the guard has resumed PostgreSQL under a new lease")]
    Resumed { term: Term, since: BootNanos },
}

/// One frame from the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardFrame {
    /// The reply to one request of this connection.
    Reply { number: RequestNumber, reply: Reply },
    /// An unsolicited notice.
    Notice(Notice),
}

/// One frame to the guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFrame {
    pub number: RequestNumber,
    pub request: Request,
}
