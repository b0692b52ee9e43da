//! The virtual IP address that follows the lease.

#[path = "../../src/vip/mod.rs"]
pub mod vip;

use pgfo_config::config;
use pgfo_core::{core, events};
use pgfo_member::{api, subscription};
use pgfo_system::{control, finding, journal, os};
