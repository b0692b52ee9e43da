//! Status information that the daemon holds outside the view.

use super::rejoin::RejoinsSeen;
use super::replay::ReplaySpeeds;
use super::replication::faults::SyncSeen;
use super::stalls::Stalls;
use crate::listen::Listening;
use crate::reports::fetch::FetchProgress;
use pgfo_actors::{CommitsWaiting, PoolersSeen};
use pgfo_api::comparison::Comparison;
use pgfo_api::operation::Claim;
use pgfo_api::stalls::Stall;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Refusal};
use pgfo_postgres::Obstacle;
use pgfo_postgres::rejoin::RejoinState;
use pgfo_system::finding::Finding;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// How long after a change of the member list the log of a new member may be registered.
const REGISTERED_WITHIN: Duration = Duration::from_secs(10);

/// The information that the status adds to the view.
#[derive(Debug, Default)]
pub(crate) struct StatusInputs {
    /// A candidate that is fetching WAL, and its source.
    pub(crate) fetch: Option<(MemberId, MemberId)>,
    pub(crate) fetch_progress: Option<FetchProgress>,
    /// The members that the failed elections of another candidate needed.
    pub(crate) needed_by_other: Option<Vec<MemberId>>,
    /// The problem with this member's certificate, if any.
    pub(crate) certificate: Option<String>,
    /// Why another member refuses this member's key, with the remedy.
    pub(crate) key_refusal: Option<String>,
    /// The finding about a missing guard, if any.
    pub(crate) unguarded: Option<Finding>,
    /// A member whose member list differs from the local one.
    pub(crate) other_list: Option<MemberId>,
    /// Why a member is not connected.
    pub(crate) unconnected: BTreeMap<MemberId, String>,
    /// Obstacles to the promotion of each standby that the roles do not know about.
    pub(crate) obstacles: BTreeMap<MemberId, Obstacle>,
    /// The standbys that have more WAL than the primary, with the difference in bytes.
    pub(crate) ahead: BTreeMap<MemberId, u64>,
    /// Configuration problems that this member found at run time.
    pub(crate) notes: Vec<String>,
    /// The address on which this daemon listens for the other members.
    pub(crate) listening: Option<Listening>,
    /// A rejoin of this member that keeps PostgreSQL stopped.
    pub(crate) rejoin: Option<RejoinState>,
    /// What each data member says about the comparison of its data.
    pub(crate) data: BTreeMap<MemberId, pgfo_api::verify::DataReport>,
    /// The progress of the rejoins of all members.
    pub(crate) rejoins: RejoinsSeen,
    /// Why the PostgreSQL of a member last failed to start.
    pub(crate) start_failures: BTreeMap<MemberId, String>,
    /// A membership change that is proposed and not committed, with the remedy.
    pub(crate) pending_change: Option<String>,
    /// The members that this member's supervisor was told about.
    pub(crate) expected: Vec<String>,
    /// The members whose invitations have expired unused.
    pub(crate) expired: Vec<MemberId>,
    /// The time since the member list last changed.
    pub(crate) members_changed: Option<Duration>,
    /// A stale local `postmaster.pid` that prevents PostgreSQL from starting.
    pub(crate) stale_lock: Option<String>,
    /// The state of the connection poolers, while this member is the primary.
    pub(crate) poolers: PoolersSeen,
    /// The last comparison of the members' configurations.
    pub(crate) comparison: Option<Rc<Comparison>>,
    /// The members whose PostgreSQL has not answered its daemon for several heartbeats.
    pub(crate) long_silent: Vec<MemberId>,
    /// What the view does not show about quorum commit.
    pub(crate) sync: SyncSeen,
    /// The commits that this member has seen to wait on the primary.
    pub(crate) commits_waiting: Option<CommitsWaiting>,
    pub(crate) replay: ReplaySpeeds,
    pub(crate) stalls: Stalls,
    /// The longest recent stalls of the primaries.
    pub(crate) past_stalls: Vec<Stall>,
    pub(crate) claim: Option<Claim>,
    /// The bytes by which each member is behind the outside cluster that it follows.
    pub(crate) source_lags: BTreeMap<String, u64>,
    pub(crate) plans: pgfo_config::Plans,
    /// The time in seconds since 1970.
    pub(crate) unix_now: i64,
    pub(crate) warmth: BTreeMap<MemberId, pgfo_api::status::Warmth>,
    pub(crate) authorities: BTreeMap<MemberId, crate::authority::AuthorityPlace>,
    pub(crate) shutdown: Option<pgfo_api::shutdown::ShutdownProgress>,
}

impl StatusInputs {
    /// Returns whether a member only waits out the lease (L4) after a change of the member list, because its log was
    /// registered. That is no fault: it ends by itself, and a failover has to wait for the same lease.
    pub(crate) fn is_settling(&self, view: &MemberView, member: MemberId) -> bool {
        let ability =
            if member == view.me() { Some(view.ability()) } else { view.heartbeat(member).map(|h| h.able) };
        let window = Duration::from_nanos(view.settings.lease_duration.0) + REGISTERED_WITHIN;
        matches!(ability, Some(Err(Refusal::SilentAfterRestart { .. })))
            && self.members_changed.is_some_and(|age| age < window)
    }
}
