//! The call with which a switchover loads the primary's hot data into the successor's memory.

use super::call::{Access, Call};
use super::status::Warmth;
use serde::{Deserialize, Serialize};

/// The name of the switchover's check.
pub const CACHE_CHECK: &str = "cache";

/// Makes a standby compare its cache with the primary's for about a second. The caller repeats the call until it is done.
#[derive(Debug, Serialize, Deserialize)]
pub struct WarmUp {
    /// Whether the call continues the previous one.
    pub continues: bool,
    /// Whether the standby also reads what it lacks, without a rate limit.
    pub reads: bool,
}

impl Call for WarmUp {
    const NAME: &'static str = "warm-up";
    const ACCESS: Access = Access::Open;
    type Reply = WarmedUp;
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WarmedUp {
    /// `failover.warm` is off.
    Off,
    Running(Warmth),
    Done(Warmth),
}
