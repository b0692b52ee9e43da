//! Who speaks: a member's process and log, and what it asked for or was registered with.

use crate::events::{BootId, Incarnation, Term};
use crate::prelude::*;
use pgfo_replay::Nanos;
use pgfo_replay::{BootNanos, Seq};
use serde::{Deserialize, Serialize};

/// The registered incarnations of all members, under a number that only grows (M1, M2).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// Configuration number; 0: nobody is registered yet.
    pub number: u32,
    /// One incarnation a member, in membership order; `None`: not registered.
    pub incarnations: Vec<Option<Incarnation>>,
    /// A member registered anew votes only above this term, in membership order.
    pub vote_floor: Vec<Term>,
}

/// The identity of one running process of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessIdentity {
    pub incarnation: Incarnation,
    pub boot_id: BootId,
    /// Drawn anew by each process.
    pub nonce: u64,
}

/// A primary's request for a lease, in the parts that a grant echoes (L1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseAsk {
    pub term: Term,
    /// Number of the request, growing within a process.
    pub number: u64,
    pub duration: Nanos,
    /// The asker's boot-time clock at sending.
    pub sent_at: BootNanos,
    /// Boot, log and process of the asker.
    pub process: ProcessIdentity,
    /// Number of the asker's roster (M2).
    pub roster_number: u32,
}

/// How far a member's log was flushed, as peers remember it (M1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FlushedMark {
    pub incarnation: Incarnation,
    /// Its highest flushed number that was heard.
    pub seq: Seq,
}
