//! What the daemon knows beside the view, and a status tells.

use super::listen::Listening;
use super::rejoins::RejoinsSeen;
use crate::actors::PoolersSeen;
use crate::events::{Foreseen, MemberId};
use crate::postgres::Obstacle;
use crate::rejoin::Standing;
use std::collections::BTreeMap;

/// What was found when somebody asked.
#[derive(Debug, Default)]
pub(super) struct Beside {
    /// What is wrong with its certificate.
    pub(super) certificate: Option<String>,
    /// Whether its guard is missing.
    pub(super) unguarded: Option<Foreseen>,
    /// Why a member is not connected.
    pub(super) unconnected: BTreeMap<MemberId, String>,
    /// What speaks against promoting a standby that no role knows of.
    pub(super) obstacles: BTreeMap<MemberId, Obstacle>,
    /// The standbys that have more WAL than the primary, with the difference in bytes.
    pub(super) ahead: BTreeMap<MemberId, u64>,
    /// What this member learned of its own configuration by using it.
    pub(super) notes: Vec<String>,
    /// Where this daemon listens for the others.
    pub(super) listening: Option<Listening>,
    /// A rejoin of this member that keeps PostgreSQL stopped.
    pub(super) rejoin: Option<Standing>,
    /// How far the rejoins of all members are.
    pub(super) rejoins: RejoinsSeen,
    /// Why the PostgreSQL of a member last failed to start.
    pub(super) start_failures: BTreeMap<MemberId, String>,
    /// A membership change that is proposed and not committed, with the remedy.
    pub(super) pending_change: Option<String>,
    /// A `postmaster.pid` here that keeps PostgreSQL from starting.
    pub(super) stale_lock: Option<String>,
    /// The connection poolers, while this member leads.
    pub(super) poolers: PoolersSeen,
}
