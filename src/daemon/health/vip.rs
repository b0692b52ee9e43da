//! Checks that the virtual address leads to the same port on every member. `pgfo vip` checks everything else.

use crate::config::Config;
use crate::daemon::api::status::HealthFault;
use crate::runbook::Heading;
use crate::set_up::network::server_of;

/// The name of the checks of the virtual address.
pub(crate) const CHECK: &str = "vip";

/// Returns a fault if a failover would change the port at which clients reach PostgreSQL through the virtual address.
pub(crate) fn port_fault(config: &Config) -> Option<HealthFault> {
    let ip = config.active_vip()?.address.ip;
    let current = config.membership.members().iter().filter(|member| !member.removed);
    let ports: Vec<(&str, u16)> = current
        .filter_map(|member| Some((member.name.as_str(), server_of(member.conninfo.as_ref()?.expose())?.1)))
        .collect();
    ports.windows(2).any(|pair| pair[0].1 != pair[1].1).then(|| {
        let ports: Vec<String> = ports.iter().map(|(name, port)| format!("{port} on {name}")).collect();
        let what = format!(
            "PostgreSQL's port differs ({}), so clients of the virtual address {ip} would not find the next primary; use \
             one port on all members, or remove [vip]",
            ports.join(", ")
        );
        HealthFault::new(Heading::VipFails, what)
    })
}
