//! What a daemon does about the WAL archive, and why. No decision depends on it.

use crate::Timeline;
use serde::{Deserialize, Serialize};

/// A change that this member has made to the archive, or to its access to the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ArchiveAction {
    /// E13: the standby restores only the cluster's timelines.
    RestoreLimited {
        /// The timeline in the archive that the cluster never had. Without one, the standby does not stream yet, or the archive
        /// could not be checked.
        stray: Option<Timeline>,
    },
    /// E13: the operator's `restore_command` is in effect again, because the archive has no other timeline.
    RestoreReleased,
    /// A1: the former primary was not known to have archived this many segments before the fork.
    GapFound { segments: u64 },
    /// A1: this many of those segments are in the archive now.
    GapFilled { segments: u64, left: u64 },
    /// The primary has archived all segments that were still marked as ready here, so they were marked as done.
    LeftoversDismissed,
    /// This many segments are no longer reported as missing, because of a newer base backup or else at the operator's request.
    GapDismissed { segments: u64, by_backup: bool },
}
