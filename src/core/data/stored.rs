//! The fields of the data's state for a checkpoint, whose layout has them in several places.

use super::state::{DataState, GoneBack, Rewind, Stream, Unannounced, Written};
use crate::layout::layout;
use pgfo_events::prelude::*;
use pgfo_events::{ElectedTimeline, Lineage, Lsn, Position, Term, TimelineMark};

/// The last proof, the durable position and the doubt about it, which a checkpoint stores with the evidence of quorum commit.
pub(crate) type StoredPositions = (Option<(Term, Position)>, Option<Position>, Option<GoneBack>);

layout! {
    pub(crate) struct StoredData {
        lineage: Option<Lineage>,
        strayed: bool,
        foreign_history: Option<String>,
        promotion_ordered: Option<Term>,
        positions: StoredPositions,
        removed_after: Option<Lsn>,
        unannounced: Option<Unannounced>,
        written: Option<Written>,
        stream: Option<Stream>,
        rewind: Option<Rewind>,
        rewound: bool,
        mark: Option<TimelineMark>,
        opened_timelines: Vec<ElectedTimeline>,
    }
    is DataState = (DataState {
        lineage, strayed, foreign_history, promotion_ordered, proven, high_water, gone_back, removed_after, unannounced, written,
        stream, rewind, rewound, mark, opened_timelines,
    })
    where positions = (proven, high_water, gone_back)
}
