//! The part of the view that holds the registered event logs and the member list, in force and proposed.

use crate::core::Nanos;
use crate::events::{ListedRoster, Roster};
use alloc::sync::Arc;

/// The registered event logs and the member list, in force and proposed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// Whether this log was rolled back or lost (M1).
    pub forgetful: bool,
    pub roster: Roster,
    /// The last roster that this member accepted for a proposer (M1).
    pub roster_agreed: Option<Roster>,
    /// The members that came with the roster in force, or `None` if the members in the configurations apply (M6).
    pub listed: Option<Arc<ListedRoster>>,
    /// The members that came with the last roster that was accepted.
    pub listed_agreed: Option<Arc<ListedRoster>>,
    /// The edition of the settled list in this member's file, while that is newer than what the log has in force (M10).
    pub kept_edition: Option<u32>,
    /// How long a newly registered log must stay silent, because it may have forgotten a promise of this length (M1).
    pub silence_owed: Nanos,
}
