//! The last search for WAL before a promotion that may lose commits (E20).

use crate::prelude::*;
use crate::{Lsn, MemberId, Term, Timeline};
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// Where the local standby looks for WAL that continues its own. It always reads the archive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SalvageOrder {
    pub term: Term,
    pub members: Vec<MemberId>,
    /// How long a source may deliver nothing.
    pub timeout: Nanos,
    /// Whether the lost voters may have promoted a standby of which only the archive knows.
    pub seeks_timelines: bool,
    /// Whether the timeline of the newest winner is given up (O5).
    pub abandons: bool,
}

/// One result of the search. The source `None` is the archive.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SalvageReport {
    /// The local WAL now reaches `end`.
    Copied {
        source: Option<MemberId>,
        timeline: Timeline,
        end: Lsn,
        /// Where this WAL leaves the timeline of the newest winner.
        fork: Option<Lsn>,
    },
    /// The source may have more WAL.
    Skipped {
        source: Option<MemberId>,
        why: String,
    },
    Ended,
}
