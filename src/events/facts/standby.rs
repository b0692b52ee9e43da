//! The configuration of automatic rejoins and of cascading replication, and the outcomes of the operations that they lead to.

use super::outcomes::FollowOutcome;
use crate::MemberId;
use crate::loss::Limit;
use crate::prelude::*;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// What the daemon may do on its own with the local standby.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StandbySettings {
    /// `None` if only the operator starts a rejoin.
    pub rejoin: Option<RejoinSettings>,
    /// The configured upstream of each member, in membership order.
    pub upstreams: Vec<Option<MemberId>>,
}

/// The settings of automatic rejoins. After any change, a rejoin that failed is retried immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RejoinSettings {
    /// Whether a base backup may replace data that cannot be rewound.
    pub rebuild: bool,
    /// Whether a copy of the old data is kept.
    pub keep_copy: bool,
    pub limit: Limit,
}

/// The facts about the local instance that only an automatic rejoin needs (R6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RejoinCheck {
    /// Whether an earlier rejoin was interrupted, and no rejoin is running.
    pub interrupted: bool,
    /// `recovery_min_apply_delay`, or `None` if PostgreSQL did not answer.
    pub replay_delay: Option<Nanos>,
}

/// The outcome of an order to repoint the local standby (M11).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RepointOutcome {
    /// `primary_conninfo` already names the upstream.
    Unchanged,
    /// Nothing was done, because another operation is in progress, or the standby is frozen or does not answer.
    Skipped,
    Attempted(FollowOutcome),
}
