//! `pgfo status --connection-string`: the connection string with which a driver finds the primary. It contains no user, password or
//! database.

use crate::servers;
use pgfo_config::{Config, PeerAddress};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;

/// Linux repeats a segment after this time at the earliest, and doubles the wait each time.
const RETRANSMISSION_MS: u64 = 200;
/// By default, pgJDBC remembers the role of each host for 10 s.
const JDBC_PARAMETERS: &str =
    "targetServerType=primary&connectTimeout=2&hostRecheckSeconds=0&tcpKeepAlive=true";

/// The syntax of a connection string.
#[derive(clap::ValueEnum, Clone, Copy, Debug)]
pub(super) enum Format {
    /// Keywords and values, for psql and the drivers that are built on libpq.
    Libpq,
    /// A postgresql:// URI with the same settings.
    Uri,
    /// A URL for the PostgreSQL JDBC driver.
    Jdbc,
    /// Keywords and values without tcp_user_timeout, for a COPY or a restore that sends much data and may wait for the server.
    Bulk,
}

/// Returns libpq's parameters for a cluster with this lease and this tolerated stall. An open connection to a lost host fails about
/// when the lease ends, and that host delays a new connection by at most 2 s.
fn libpq_parameters(lease_ms: u64, stall_ms: u64, format: Format) -> Vec<String> {
    // After a stall, the connection must last until the answer to the next retransmission.
    let retransmitted_ms =
        (stall_ms / RETRANSMISSION_MS + 2).next_power_of_two() * RETRANSMISSION_MS - RETRANSMISSION_MS;
    let timeout_ms = (lease_ms + 100).max(retransmitted_ms + 2 * RETRANSMISSION_MS);
    let fixed = [
        "target_session_attrs=read-write",
        "connect_timeout=2",
        "keepalives_idle=1",
        "keepalives_interval=1",
    ];
    let mut parameters = fixed.map(str::to_owned).to_vec();
    parameters.push(format!("keepalives_count={}", timeout_ms.div_ceil(1000).clamp(2, 127)));
    // Linux also applies this timeout while a healthy server reads nothing.
    parameters.extend((!matches!(format, Format::Bulk)).then(|| format!("tcp_user_timeout={timeout_ms}")));
    parameters
}

/// Prints the connection string in one format, or with `json` in all of them.
pub(super) fn print(config: &Config, format: Format, json: bool, out: &mut impl Write) -> anyhow::Result<()> {
    let mut hosts: Vec<PeerAddress> = servers::of(config)?.into_iter().map(|server| server.address).collect();
    let vips = config.membership.data_members().filter_map(|(_, it)| config.vip_of(&it.name));
    let ips: BTreeSet<String> = vips.map(|vip| vip.ip.to_string()).collect();
    // The members remain in the list, so that clients also connect while no member holds an address.
    let ports: BTreeSet<u16> = hosts.iter().map(PeerAddress::port).collect();
    hosts.splice(..0, ips.iter().flat_map(|ip| ports.iter().filter_map(|port| servers::address(ip, *port))));
    if json {
        let [libpq, uri, jdbc, bulk] = [Format::Libpq, Format::Uri, Format::Jdbc, Format::Bulk]
            .map(|format| text(config, &hosts, format));
        writeln!(out, "{:#}", json!({ "libpq": libpq, "uri": uri, "jdbc": jdbc, "bulk": bulk }))?;
    } else {
        writeln!(out, "{}", text(config, &hosts, format))?;
    }
    Ok(())
}

fn text(config: &Config, hosts: &[PeerAddress], format: Format) -> String {
    let parameters =
        libpq_parameters(config.lease.duration.as_millis(), config.tolerated_stall().as_millis(), format);
    let list = |part: fn(&PeerAddress) -> String| hosts.iter().map(part).collect::<Vec<_>>().join(",");
    match format {
        Format::Libpq | Format::Bulk => format!(
            "host={} port={} {}",
            list(|it| it.host().to_owned()),
            list(|it| it.port().to_string()),
            parameters.join(" ")
        ),
        Format::Uri => format!("postgresql://{}/?{}", list(ToString::to_string), parameters.join("&")),
        Format::Jdbc => format!("jdbc:postgresql://{}/?{JDBC_PARAMETERS}", list(ToString::to_string)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_the_preset() {
        for (lease_ms, stall_ms, timeout_ms) in [(700, 436, 1000), (4000, 2420, 4100), (10_000, 7800, 13_000)]
        {
            let parameters = libpq_parameters(lease_ms, stall_ms, Format::Libpq);
            assert_eq!(parameters.last(), Some(&format!("tcp_user_timeout={timeout_ms}")));
        }
    }
}
