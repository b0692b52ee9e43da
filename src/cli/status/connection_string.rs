//! `pgfo status --connection-string`: the connection string with which a driver finds the primary. It contains no user, password or
//! database.

use crate::servers;
use pgfo_config::{Config, PeerAddress};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;

/// A lost host delays a new connection by 2 s, and an open connection to it fails after 8 s.
const LIBPQ_PARAMETERS: [&str; 6] = [
    "target_session_attrs=read-write",
    "connect_timeout=2",
    "keepalives_idle=5",
    "keepalives_interval=1",
    "keepalives_count=3",
    "tcp_user_timeout=8000",
];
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
}

/// Prints the connection string in one format, or with `json` in all of them.
pub(super) fn print(config: &Config, format: Format, json: bool, out: &mut impl Write) -> anyhow::Result<()> {
    let mut hosts: Vec<PeerAddress> = servers::of(config)?.into_iter().map(|server| server.address).collect();
    if let Some(vip) = &config.vip {
        // The members remain in the list, so that clients also connect while no member holds the address.
        let ports: BTreeSet<u16> = hosts.iter().map(PeerAddress::port).collect();
        let ip = vip.address.ip.to_string();
        hosts.splice(..0, ports.into_iter().filter_map(|port| servers::address(&ip, port)));
    }
    if json {
        let [libpq, uri, jdbc] =
            [Format::Libpq, Format::Uri, Format::Jdbc].map(|format| text(&hosts, format));
        writeln!(out, "{:#}", json!({ "libpq": libpq, "uri": uri, "jdbc": jdbc }))?;
    } else {
        writeln!(out, "{}", text(&hosts, format))?;
    }
    Ok(())
}

fn text(hosts: &[PeerAddress], format: Format) -> String {
    let list = |part: fn(&PeerAddress) -> String| hosts.iter().map(part).collect::<Vec<_>>().join(",");
    match format {
        Format::Libpq => format!(
            "host={} port={} {}",
            list(|it| it.host().to_owned()),
            list(|it| it.port().to_string()),
            LIBPQ_PARAMETERS.join(" ")
        ),
        Format::Uri => format!("postgresql://{}/?{}", list(ToString::to_string), LIBPQ_PARAMETERS.join("&")),
        Format::Jdbc => format!("jdbc:postgresql://{}/?{JDBC_PARAMETERS}", list(ToString::to_string)),
    }
}
