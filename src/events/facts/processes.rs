//! The identities of a member's process and log, and the requests and registrations that contain them.

use crate::prelude::*;
use crate::{BootId, Incarnation, Term};
use pgfo_replay::Nanos;
use pgfo_replay::{BootNanos, Seq};
use serde::{Deserialize, Serialize};

/// The registered incarnations of all members, under a number that only grows (M1, M2).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Roster {
    /// The number of the roster; 0 if no log is registered yet.
    pub number: u32,
    /// One incarnation for each member, in membership order; `None` if the member's log is not registered.
    pub incarnations: Vec<Option<Incarnation>>,
    /// For each member in membership order, the term above which it may vote after its log was registered again.
    pub vote_floor: Vec<Term>,
}

/// The identity of one running process of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessIdentity {
    pub incarnation: Incarnation,
    pub boot_id: BootId,
    /// A random number that each process generates.
    pub nonce: u64,
}

/// The fields of a primary's lease request that a grant repeats (L1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LeaseAsk {
    pub term: Term,
    /// The number of the request, which increases within a process.
    pub number: u64,
    pub duration: Nanos,
    /// The requester's boot-time clock when it sent the request.
    pub sent_at: BootNanos,
    /// The requester's boot, log and process.
    pub process: ProcessIdentity,
    /// The number of the requester's roster (M2).
    pub roster_number: u32,
}

/// How far a member's log was flushed, as peers remember it (M1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FlushedMark {
    pub incarnation: Incarnation,
    /// The highest flushed record number that the member has reported.
    pub seq: Seq,
}
