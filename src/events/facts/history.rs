//! Where data stands: lines of history, positions on them, and who opened them.

use crate::events::{Lsn, MemberId, SystemId, Term, Timeline};
use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// A timeline with the term that opened it. Timeline numbers collide, terms do not (E3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lineage {
    /// The term whose promotion opened the timeline.
    pub opened: Term,
    pub timeline: Timeline,
}

impl Lineage {
    /// Stands for the line of data of which nobody knows how it got there (E3): before every other, equal to none.
    pub const UNKNOWN: Self = Self { opened: Term(0), timeline: Timeline(0) };
}

/// How far a member's WAL goes, ordered as elections order it: lineage first (E3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The line of history this position is on.
    pub lineage: Lineage,
    /// max(received, replayed).
    pub lsn: Lsn,
}

/// "This member is the primary of this term": what others follow, and what is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Announcement {
    pub term: Term,
    pub primary: MemberId,
    /// The line of history it writes.
    pub lineage: Lineage,
    /// The line it forked off, and where; `None` when the timeline went on unchanged.
    pub forked: Option<(Lineage, Lsn)>,
    pub system_id: SystemId,
}

/// What a comparison of the local data with the primary's found (R3).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum HistoryCheck {
    /// The data belongs to another history.
    Foreign { why: String },
    /// A rewind or a base backup has replaced the data that belonged to another history.
    Replaced,
    /// The data is on the timeline of this term's winner, and the WAL that both have is the same.
    Matches { term: Term },
}

impl Announcement {
    /// The value of `forked` for a primary that the operator forced: its line descends from no earlier one (O2).
    pub const NO_PARENT: (Lineage, Lsn) = (Lineage::UNKNOWN, Lsn(0));

    /// Returns whether this primary's data replaced the cluster's history.
    pub fn replaces_history(&self) -> bool {
        self.forked == Some(Self::NO_PARENT)
    }

    /// Returns the earlier line that it forked off, and where, if there is one.
    pub fn fork(&self) -> Option<(Lineage, Lsn)> {
        self.forked.filter(|_| !self.replaces_history())
    }
}
