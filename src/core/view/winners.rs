//! The part of the view that holds the announced primaries, and the commits that were lost between them.

use pgfo_events::Announcement;
use pgfo_events::loss::LostCommits;
use pgfo_events::prelude::*;
use pgfo_replay::Seq;

/// The announced primaries, and the commits that were lost between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Winners {
    /// All known winners, ordered by term.
    pub history: Vec<Announcement>,
    /// The record of the last winner that was learned or announced. A grant to that winner must be flushed together with this
    /// record (L5).
    pub winner_at: Seq,
    /// The record of this member's last announcement. No other member is notified of it before it is flushed (E8).
    pub announced_at: Seq,
    /// The commits that the cluster lost, as far as this member knows (R5).
    pub losses: Vec<LostCommits>,
}
