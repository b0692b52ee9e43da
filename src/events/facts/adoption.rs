//! Forced adoptions (O1 to O3): why one is refused, and how a primary's data changed during a pause.

use crate::MemberId;
use serde::{Deserialize, Serialize};

/// Why `pgfo adopt --others-are-gone` or `--replace-history` cannot proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoAdoption {
    /// The member is a witness, or was removed.
    NoPostgres,
    /// The member's event log cannot be written, or one of its roles is quarantined.
    DaemonImpaired,
    /// The member cannot verify that the PostgreSQL it connects to is the one it would fence (I1).
    Unidentified,
    /// Another member runs a primary, or holds a lease.
    PrimaryLives {
        member: MemberId,
    },
    /// A quorum of registered voters is reachable, so the members can elect a primary.
    QuorumReachable,
    NoQuorum,
    /// Too few event logs are registered, and this unreachable member may know a newer primary (E10).
    LogsUnregistered {
        unreachable: MemberId,
    },
    /// A lease that this member granted may still be valid, or the other members have only just become unreachable.
    TooEarly,
    /// The member's PostgreSQL does not answer, or has not replayed all of its WAL.
    PostgresNotReady,
    /// The member's data is not the cluster's, and the operator did not ask to replace the history.
    DataChanged,
    /// Another process runs under this member's name (I5).
    Duplicate,
    /// The member may lack acknowledged commits, and the operator has not accepted their loss (Q12).
    MayLoseCommits,
}

/// How the data of a paused primary differs from the data that was elected (O3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DataChange {
    /// It has another system identifier, as after `pg_upgrade`.
    SystemId,
    /// It writes another timeline, as after a point-in-time restore.
    Timeline,
    /// Its WAL ends before the position that the primary had reached, as after the restore of a snapshot.
    Position,
}
