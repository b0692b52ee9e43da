//! The locations in `pgfo status --json`, and what the loss of each would cost.

use super::call::{Access, Call};
use super::words::words;
use serde::{Deserialize, Serialize};

words! {
    /// What would follow if all members of a location failed now.
    IfLost {
        Harmless = "harmless",
        Failover = "failover",
        CommitsWait = "commits-wait",
        NoQuorum = "no-quorum",
        NoSuccessor = "no-successor",
        CommitsNeeded = "commits-needed",
    }
}

/// One location.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Site {
    pub name: String,
    /// Whether commits would be acknowledged after the loss of this location, without an operator.
    pub can_be_lost: bool,
    pub passive: bool,
    pub members: Vec<String>,
    pub votes: usize,
    /// `None` while this member knows no working primary.
    pub if_lost: Option<IfLost>,
    /// Whether every acknowledged commit is certain to have a copy in another location.
    pub lossless: bool,
    /// The WAL that may have been acknowledged, and that only this location has according to the last heartbeats.
    pub loss_bytes: Option<u64>,
    /// The consequences as a clause for the operator.
    pub cost: String,
}

/// Asks a member to connect to PostgreSQL through its own virtual address.
#[derive(Debug, Serialize, Deserialize)]
pub struct TryVip {}

impl Call for TryVip {
    const NAME: &'static str = "try-vip";
    const ACCESS: Access = Access::DataMembers;
    /// `None` if the member has no virtual address.
    type Reply = Option<VipTried>;
}

#[derive(Debug, Serialize, Deserialize)]
pub struct VipTried {
    pub address: std::net::IpAddr,
    /// Whether this member's host has accepted the connection.
    pub answers: bool,
}
