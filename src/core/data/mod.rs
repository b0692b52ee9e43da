//! The one owner of what a member knows about its local data: where it came from, and whether it still has the WAL that it had.
//!
//! `state` holds that knowledge, and changes it only by a [`Transition`]. `origin` and `trust` assess it together with the last
//! probe and the known winners. The election, the rejoin and the status read only that assessment.

mod elected_timelines;
mod origin;
mod own_promotions;
mod received;
mod state;
mod stored;
mod trust;

pub use origin::{Departure, Origin};
pub use state::{DataState, Transition};
pub(crate) use state::{GoneBack, Rewind, Stream, Unannounced, Written};
pub(crate) use stored::{StoredData, StoredPositions};
pub use trust::Trust;
