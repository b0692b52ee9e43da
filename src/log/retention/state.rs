//! Writes the roles' state into a checkpoint and reads it back. This module must never return a state that differs from the one
//! that was written.
//!
//! The state is JSON inside the sealed checkpoint. JSON names every field, so a state with another layout is recognized as
//! such, whereas a compact encoding would be misread. A state that was read is serialized again and compared byte for byte
//! before it is trusted.

use crate::{Checkpoint, Hash};
use pgfo_core::{CORE_REVISION, States};
use pgfo_events::Incarnation;
use pgfo_replay::{BootNanos, Seq, WallNanos};

/// The layout version of the state. Increment it whenever a field of a role or of the view changes. A release that increments
/// it must still read the previous layout, because a log whose oldest records were removed has no other initial state.
///
/// A new field that is omitted while it has its default value needs no increment: a state written before the field existed is
/// read and serialized again unchanged.
pub const LAYOUT: u16 = 1;

/// The record up to which a state is folded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPoint {
    pub seq: Seq,
    pub hash: Hash,
    pub boot: BootNanos,
    pub wall: WallNanos,
}

/// Returns the checkpoint of a state.
///
/// # Errors
/// Returns a message if the state cannot be serialized, which does not happen for a valid cluster.
pub fn seal_state(states: &States, at: LogPoint, origin: Incarnation) -> Result<Checkpoint, String> {
    let state = serde_json::to_vec(states).map_err(|error| error.to_string())?;
    // Use the revision that wrote the records, not the current one, because an audit is based on it.
    let core_revision = states.start.as_ref().map_or(CORE_REVISION, |start| start.core_revision);
    let LogPoint { seq, hash, boot, wall } = at;
    Ok(Checkpoint { layout: LAYOUT, core_revision, origin, seq, hash, boot, wall, state })
}

/// Returns the state that a checkpoint holds.
pub fn open_state(checkpoint: &Checkpoint) -> Result<States, String> {
    if checkpoint.layout != LAYOUT {
        return Err(format!(
            "the checkpoint has layout version {}, but this release reads version {LAYOUT}",
            checkpoint.layout
        ));
    }
    let states: States = serde_json::from_slice(&checkpoint.state)
        .map_err(|error| format!("the checkpoint has a different layout: {error}"))?;
    let again = serde_json::to_vec(&states).map_err(|error| error.to_string())?;
    if again != checkpoint.state {
        return Err(
            "the checkpoint has a different layout: its fields are not the ones that this release knows"
                .to_owned(),
        );
    }
    Ok(states)
}
