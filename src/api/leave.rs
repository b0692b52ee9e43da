//! The call with which `pgfo leave` takes pgfo off another host.

use super::call::{Access, Call};
use serde::{Deserialize, Serialize};

/// Makes a member run `pgfo leave --this-host` as root. The reply comes before that command has begun.
#[derive(Debug, Serialize, Deserialize)]
pub struct Leave {
    pub dry_run: bool,
    /// Whether the member starts its former failover manager.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hands_back: bool,
}

impl Call for Leave {
    const NAME: &'static str = "leave";
    const ACCESS: Access = Access::Change;
    type Reply = Leaving;
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Leaving {
    /// Whether a load balancer has recently checked the member.
    pub gets_health_checks: bool,
    /// Whether the member was migrated from another failover manager.
    pub has_former_manager: bool,
}
