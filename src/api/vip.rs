//! The settings of the virtual address, as the daemon publishes them.

use pgfo_config::Config;
use pgfo_set_up::network::server_of;
use serde::{Deserialize, Serialize};

/// The file in the run directory that lists the clients of the former holder, with one address and port on each line. The
/// server's port follows after a space, unless it is PostgreSQL's.
pub const CLIENTS_FILE: &str = "vip-clients";

/// The settings that a daemon has loaded. `pgfo vip` reads the configuration file again when they differ from its own. It never
/// takes an address from the daemon, because the daemon's user has no right to configure the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipSettings {
    pub address: String,
    pub interface: Option<String>,
    /// The TCP port of this member's PostgreSQL, if its connection string has one.
    pub port: Option<u16>,
}

impl VipSettings {
    /// Returns `None` without `[vip]`, and on a witness.
    pub fn of(config: &Config) -> Option<Self> {
        let vip = config.active_vip()?;
        let server = config.this_member().conninfo.as_ref().and_then(|conninfo| server_of(conninfo.expose()));
        Some(Self {
            address: vip.address.to_string(),
            interface: vip.interface,
            port: server.map(|(_, port)| port),
        })
    }
}
