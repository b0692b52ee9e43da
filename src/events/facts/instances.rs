//! Observations of a PostgreSQL instance, by remote members and by the local daemon.

use crate::planted::{Plant, planted};
use crate::prelude::*;
use crate::{Lsn, SystemId, Timeline};
use serde::{Deserialize, Serialize};

/// One member's verdict about the primary of a term (D1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// Nothing is known yet.
    #[default]
    Unknown,
    /// The primary responded, has the right system identifier, and is not in recovery.
    Reachable,
    /// A probe failed, and heart massages are in progress.
    Suspect,
    Unreachable,
    /// The primary's local daemon found no process left (D3).
    ConfirmedDown,
}

impl Verdict {
    /// Returns whether this verdict lets a member vote for another primary.
    pub const fn is_down(self) -> bool {
        matches!(self, Self::Unreachable | Self::ConfirmedDown)
    }
}

/// Why a probe got no response. Each of these counts as a failure (D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeFailure {
    Refused,
    /// The connection was reset or closed.
    Reset,
    /// There was no response before the timeout.
    TimedOut,
    /// The host is unreachable.
    Unreachable,
    /// The instance belongs to another cluster.
    OtherSystem(SystemId),
    /// The instance is in recovery, so it is down as a primary (D1).
    InRecovery,
    /// The standby's WAL receiver lost its connection.
    ReceiverLost,
    PostmasterGone,
    /// Another error that is not a sign of life.
    Other,
    /// This member could not send the probe, for example because it could not resolve the address. This is no evidence about
    /// the target (I3).
    NotAsked,
    /// The instance is running but not serving clients (I4).
    NotServing,
    /// PostgreSQL did not answer in time, although its host accepted the new connection or its local postmaster is running (D5).
    Unanswered,
}

/// Errors that fail a probe but show that PostgreSQL is running (D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SignOfLife {
    TooManyClients,
    /// The password is wrong, or pg_hba.conf has no matching entry.
    AuthenticationFailed,
    /// "The database system is starting up".
    StartingUp,
    /// "The database system is shutting down".
    ShuttingDown,
    /// The TLS handshake failed.
    TlsFailed,
    /// Another error from a running server, with its SQLSTATE.
    ServerError([u8; 5]),
}

/// Whether the local PostgreSQL instance serves clients as a primary, which requires more than a running process (I4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Service {
    /// The instance accepts connections, and a commit reaches its disk.
    Given,
    /// The instance rejects connections or commits with this error.
    Refused(SignOfLife),
    /// A commit does not complete.
    NoCommit,
    /// The instance is shutting down cleanly, and its shutdown checkpoint is written and sent. The remaining processes cannot
    /// write.
    Stopped,
}

impl Service {
    /// Returns whether the instance is starting up or in crash recovery.
    pub fn starts_up(self) -> bool {
        self == Self::Refused(SignOfLife::StartingUp)
    }
}

/// A PostgreSQL instance's response to a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    pub system_id: SystemId,
    pub in_recovery: bool,
    /// The timeline that the instance writes, or that its WAL receiver receives; `None` if unknown.
    pub timeline: Option<Timeline>,
    /// The position that the instance wrote (primary) or received and flushed (standby), up to the end of its last complete
    /// record.
    pub received: Option<Lsn>,
    pub replayed: Option<Lsn>,
    /// Whether the WAL receiver is streaming.
    pub streaming: bool,
    /// Whether a WAL receiver exists.
    pub receiver: bool,
    /// Whether replay has read all local WAL and waits for more (E4).
    pub waits_for_wal: bool,
    /// The start time of the postmaster, in microseconds since 1970. A change shows a restart.
    pub postmaster_started: i64,
}

impl Answer {
    /// Returns the greater of the received and the replayed position.
    pub fn lsn(&self) -> Option<Lsn> {
        if planted(Plant::ReceiveAlone) && self.in_recovery {
            // If no WAL receiver has run since the start, PostgreSQL reports the beginning of the segment, or nothing.
            return self.received.or(self.replayed.map(|lsn| Lsn(lsn.0 & !0xFF_FFFF)));
        }
        self.received.max(self.replayed)
    }
}

/// The outcome of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeReport {
    Answered(Answer),
    /// PostgreSQL is running but rejected the probe.
    Alive(SignOfLife),
    Failed(ProbeFailure),
}

/// Why a probe was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeKind {
    Heartbeat,
    /// The n-th heart massage, from 1, over a new connection.
    Massage(u8),
}

/// Which PostgreSQL instance responds on a member's own connection string (I1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PostgresIdentity {
    /// The instance in the configured data directory. Its processes are visible, and it is the instance that would be fenced.
    Own,
    /// The instance runs in another data directory.
    Elsewhere { directory: String },
    /// No process of the instance is visible. It runs in another PID namespace or on another host.
    OutOfSight { why: String },
    /// The instance could not be checked.
    Unknown { why: String },
}
