//! What is seen of a PostgreSQL, from outside and from beside it.

use crate::events::{Lsn, SystemId, Timeline};
use crate::planted::{Plant, planted};
use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// What one member holds about the primary of a term (D1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// Nothing is known yet.
    #[default]
    Unknown,
    /// Answered, with the right system identifier, and not in recovery.
    Reachable,
    /// A heartbeat failed; massages are under way.
    Suspect,
    Unreachable,
    /// The daemon beside it found no process left (D3).
    ConfirmedDown,
}

impl Verdict {
    /// Returns whether this verdict lets a member vote for another primary.
    pub const fn is_down(self) -> bool {
        matches!(self, Self::Unreachable | Self::ConfirmedDown)
    }
}

/// Why a probe got no answer (D2: each counts as a failure).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeFailure {
    Refused,
    /// The connection was reset or closed.
    Reset,
    /// No answer within the deadline.
    TimedOut,
    /// Its host can't be reached.
    Unreachable,
    /// The PostgreSQL there belongs to another cluster.
    OtherSystem(SystemId),
    /// The PostgreSQL there is in recovery: down as a primary (D1).
    InRecovery,
    /// The standby's WAL receiver lost its connection.
    ReceiverLost,
    PostmasterGone,
    /// An error that is no sign of life either.
    Other,
    /// This member could not ask, as for want of the other's address: nothing was seen of it (I3).
    NotAsked,
    /// It lives, but does not serve (I4).
    NotServing,
}

/// Answers that are no answer, but show that somebody lives there (D2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SignOfLife {
    TooManyClients,
    /// Wrong password, no entry in pg_hba.conf.
    AuthenticationFailed,
    /// "The database system is starting up".
    StartingUp,
    /// "The database system is shutting down".
    ShuttingDown,
    /// TLS could not be agreed.
    TlsFailed,
    /// Another error from a server that runs; its SQLSTATE.
    ServerError([u8; 5]),
}

/// Whether the local PostgreSQL serves as a primary, which is more than to live (I4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Service {
    /// It lets clients in, and a commit reaches its disk.
    Given,
    /// It lets nobody in, or commits nothing, and says why.
    Refused(SignOfLife),
    /// A commit does not end.
    NoCommit,
    /// It was stopped in order, and its shutdown checkpoint is written and sent: what is left of it can't write.
    Stopped,
}

impl Service {
    /// Returns whether it starts up, or recovers.
    pub fn starts_up(self) -> bool {
        self == Self::Refused(SignOfLife::StartingUp)
    }
}

/// What a PostgreSQL said of itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    pub system_id: SystemId,
    pub in_recovery: bool,
    /// The timeline it writes, or that its WAL receiver receives; `None`: not known.
    pub timeline: Option<Timeline>,
    /// The position it wrote (primary) or received and flushed (standby), up to the end of its last whole record.
    pub received: Option<Lsn>,
    pub replayed: Option<Lsn>,
    /// Whether its WAL receiver streams.
    pub streaming: bool,
    /// Whether a WAL receiver exists.
    pub receiver: bool,
    /// Whether replay has read all local WAL and waits for more (E4).
    pub waits_for_wal: bool,
    /// When its postmaster started, in microseconds since 1970: tells restarts apart.
    pub postmaster_started: i64,
}

impl Answer {
    /// Returns max(received, replayed).
    pub fn lsn(&self) -> Option<Lsn> {
        if planted(Plant::ReceiveAlone) && self.in_recovery {
            // Without a receiver since the start, PostgreSQL tells the segment's beginning, or nothing.
            return self.received.or(self.replayed.map(|lsn| Lsn(lsn.0 & !0xFF_FFFF)));
        }
        self.received.max(self.replayed)
    }
}

/// The outcome of one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeReport {
    Answered(Answer),
    /// Something lives there but does not answer.
    Alive(SignOfLife),
    Failed(ProbeFailure),
}

/// Why a probe was made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeKind {
    Heartbeat,
    /// The n-th heart massage, from 1, over a fresh connection.
    Massage(u8),
}

/// Which PostgreSQL it is that answers on a member's own connection string (I1).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PostgresIdentity {
    /// The one in the configured data directory, whose processes are seen: it is the one that would be fenced.
    Own,
    /// It works in another directory.
    Elsewhere { directory: String },
    /// No process of it is seen here: it runs in another PID namespace, or on another host.
    OutOfSight { why: String },
    /// It could not be looked at.
    Unknown { why: String },
}
