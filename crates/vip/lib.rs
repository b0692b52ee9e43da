//! The virtual IP address that follows the lease.

#[path = "../../src/vip/mod.rs"]
pub mod vip;
