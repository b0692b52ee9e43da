//! The part of the view that holds the votes and promises that bind this member.

use crate::{BootNanos, Nanos};
use pgfo_events::{BootId, FreezeOutcome, LeaseAsk, MemberId, Term};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// The votes and promises that bind this member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voting {
    pub voted: Option<Vote>,
    /// The highest freeze promise. It is cleared once the standby follows a winner of that term or a later one.
    pub freeze: Option<Freeze>,
    /// The highest term of any freeze promise. It is never cleared.
    pub term_frozen: Term,
    pub promise: Option<Promise>,
    /// The boot of the holder's host that the promise was made to (I6).
    pub promised_boot: Option<BootId>,
    /// The record of the last grant or vote that had to be flushed. Until that record is known to be flushed, every grant must
    /// be flushed too, because a renewal must not overtake the promise that it renews (L5).
    pub bound_at: Seq,
    /// Every term up to this one was released or superseded (L8).
    pub released: Term,
    /// The longest promise that was ever requested (L4).
    pub promise_longest: Nanos,
    /// Before this instant, the member neither votes for nor grants to a member other than the holder of its promise (L4).
    pub silent_until: BootNanos,
}

/// The vote in the highest term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    pub candidate: MemberId,
    pub ask: LeaseAsk,
}

/// The current promise not to vote for another member (L1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    pub holder: MemberId,
    pub term: Term,
    pub number: u64,
    pub until: BootNanos,
}

/// The freeze promise and its observed outcome (E2).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Freeze {
    /// The standby may attach only to a winner of this term or a later one.
    pub term: Term,
    pub candidate: MemberId,
    pub nonce: u64,
    /// `None` while the freeze is in progress.
    pub outcome: Option<FreezeOutcome>,
}
