//! What the daemon publishes for the processes that route clients. They outlive the daemon and may belong to another release, so new
//! fields need a default.

use super::member_state::MemberState;
use super::vip::VipSettings;
use pgfo_core::BootNanos;
use pgfo_core::routing::Route;
use pgfo_postgres::guard::protocol::Postmaster;
use serde::{Deserialize, Serialize};

/// This member's role. The daemon publishes it when it changes, and with every heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routing {
    pub route: Route,
    /// The postmaster whose answer the route reflects.
    pub postmaster: Option<Postmaster>,
    /// When the daemon last processed an event.
    pub published_at: BootNanos,
    /// How often this daemon has reloaded its configuration. A subscriber reads the file again when the number changes.
    #[serde(default)]
    pub reloads: u64,
    /// The virtual address that the daemon has loaded.
    #[serde(default)]
    pub vip: Option<VipSettings>,
    /// Whether another member should answer for that address now. Only `pgfo vip` receives it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expects_vip_answer: bool,
    /// Set for `pgfo vip`, which in release 0.6.0 otherwise does not report whether clients can reach this member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_access: bool,
    /// The state for the other health checks. Only the HTTP server receives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberState>,
}
