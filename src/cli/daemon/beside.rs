//! Status information that the daemon holds outside the view.

use super::listen::Listening;
use super::rejoins::RejoinsSeen;
use crate::actors::PoolersSeen;
use crate::events::{Foreseen, MemberId};
use crate::postgres::Obstacle;
use crate::rejoin::Standing;
use std::collections::BTreeMap;

/// The information that was collected for a status request.
#[derive(Debug, Default)]
pub(super) struct Beside {
    /// The problem with this member's certificate, if any.
    pub(super) certificate: Option<String>,
    /// The finding about a missing guard, if any.
    pub(super) unguarded: Option<Foreseen>,
    /// Why a member is not connected.
    pub(super) unconnected: BTreeMap<MemberId, String>,
    /// Obstacles to the promotion of each standby that the roles do not know about.
    pub(super) obstacles: BTreeMap<MemberId, Obstacle>,
    /// The standbys that have more WAL than the primary, with the difference in bytes.
    pub(super) ahead: BTreeMap<MemberId, u64>,
    /// Configuration problems that this member found at run time.
    pub(super) notes: Vec<String>,
    /// The address on which this daemon listens for the other members.
    pub(super) listening: Option<Listening>,
    /// A rejoin of this member that keeps PostgreSQL stopped.
    pub(super) rejoin: Option<Standing>,
    /// The progress of the rejoins of all members.
    pub(super) rejoins: RejoinsSeen,
    /// Why the PostgreSQL of a member last failed to start.
    pub(super) start_failures: BTreeMap<MemberId, String>,
    /// A membership change that is proposed and not committed, with the remedy.
    pub(super) pending_change: Option<String>,
    /// A stale local `postmaster.pid` that prevents PostgreSQL from starting.
    pub(super) stale_lock: Option<String>,
    /// The state of the connection poolers, while this member is the primary.
    pub(super) poolers: PoolersSeen,
}
