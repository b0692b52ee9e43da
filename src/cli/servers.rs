//! The addresses at which clients reach the PostgreSQL instances of the data members.

use pgfo_config::{Config, Member, PeerAddress};
use pgfo_set_up::network::server_of;

/// The PostgreSQL instance of one data member.
#[derive(Clone, Debug)]
pub(super) struct Server {
    pub(super) member: String,
    pub(super) address: PeerAddress,
}

/// Returns the servers of the current member list. The members probe and stream from these addresses, and `pgfo status` reports one
/// that is wrong.
pub(super) fn of(config: &Config) -> anyhow::Result<Vec<Server>> {
    let members = config.membership.members().iter().filter(|member| !member.removed);
    members.filter_map(|member| Some(server(member, member.conninfo.as_ref()?.expose()))).collect()
}

fn server(member: &Member, conninfo: &str) -> anyhow::Result<Server> {
    let name = &member.name;
    let Some(address) = server_of(conninfo).and_then(|(host, port)| address(&host, port)) else {
        anyhow::bail!(
            "the conninfo of {name} does not name one TCP host; correct it with `pgfo member set {name} conninfo=…`"
        );
    };
    // A loopback address works only on the member's own host.
    let is_local_alias = address.is_loopback() && !member.address.is_loopback();
    let outside = self::address(member.address.host(), address.port()).filter(|_| is_local_alias);
    Ok(Server { member: name.clone(), address: outside.unwrap_or(address) })
}

/// Returns `None` if `host` is neither an IP address nor a plain host name.
pub(super) fn address(host: &str, port: u16) -> Option<PeerAddress> {
    let text = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    PeerAddress::parse(&text).ok()
}
