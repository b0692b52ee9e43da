//! Runs the programs of iproute2, without a shell and with a deadline.

use super::interfaces::Interfaces;
use super::tickle::Connection;
use anyhow::{Context as _, ensure};
use pgfo_system::program::run_async;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::process::Command;

/// The `PATH` of an unprivileged user often lacks the directories of these programs.
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
const IP_TIMEOUT: Duration = Duration::from_secs(2);
/// The removal of the address waits for `ss`, so its timeout is short.
const SS_TIMEOUT: Duration = Duration::from_millis(200);

pub(super) async fn interfaces() -> anyhow::Result<Interfaces> {
    let output = run("ip", &["-json", "address", "show"], IP_TIMEOUT).await?;
    // The name of an interface or its alias can contain any bytes.
    serde_json::from_str(&String::from_utf8_lossy(&output))
        .context("the output of `ip -json address show` is invalid")
}

/// Adds the address or renews its lifetime.
///
/// The address gets no subnet of its own, and it is deprecated. The kernel therefore never chooses it as the source of an outgoing
/// connection, and its removal takes no route and no secondary address with it.
pub(super) async fn assign(ip: IpAddr, interface: &str, seconds: u64) -> anyhow::Result<()> {
    let (address, seconds) = (without_subnet(ip), seconds.to_string());
    let mut arguments =
        vec!["address", "replace", &address, "dev", interface, "valid_lft", &seconds, "preferred_lft", "0"];
    if ip.is_ipv6() {
        // Duplicate address detection takes a second, and fails for good if the former primary still answers.
        arguments.extend(["nodad", "noprefixroute"]);
    }
    run("ip", &arguments, IP_TIMEOUT).await.map(drop)
}

/// Removes the address from every interface to which [`assign`] has added it.
pub(super) async fn remove(ip: IpAddr) -> anyhow::Result<()> {
    let address = without_subnet(ip);
    run("ip", &["address", "flush", "to", &address, "dynamic", "deprecated"], IP_TIMEOUT).await.map(drop)
}

/// Resets the TCP connections to the address. Once the address is gone, the kernel could not tell a waiting client that its
/// connection has ended.
pub(super) async fn reset_connections(ip: IpAddr) -> anyhow::Result<()> {
    sockets(ip, "--kill", SS_TIMEOUT).await.map(drop)
}

/// Lists the TCP connections to the address, which this host may no longer have.
pub(super) async fn connections(ip: IpAddr) -> anyhow::Result<Vec<Connection>> {
    let output = sockets(ip, "--no-header", IP_TIMEOUT).await?;
    let ends = |line: &str| {
        let ends = line.split_whitespace().filter_map(|word| word.parse::<SocketAddr>().ok());
        let mut ends = ends.map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
        ends.next().zip(ends.next())
    };
    Ok(String::from_utf8_lossy(&output).lines().filter_map(ends).collect())
}

async fn sockets(ip: IpAddr, option: &str, within: Duration) -> anyhow::Result<Vec<u8>> {
    let source = if ip.is_ipv4() { ip.to_string() } else { format!("[{ip}]") };
    run("ss", &[option, "--tcp", "--numeric", "state", "connected", "src", &source], within).await
}

fn without_subnet(ip: IpAddr) -> String {
    format!("{ip}/{}", if ip.is_ipv4() { 32 } else { 128 })
}

async fn run(program: &str, arguments: &[&str], within: Duration) -> anyhow::Result<Vec<u8>> {
    let path = std::env::var("PATH").ok().filter(|path| !path.is_empty());
    let path = path.map_or_else(|| SYSTEM_PATH.to_owned(), |path| format!("{path}:{SYSTEM_PATH}"));
    let mut command = Command::new(program);
    command.args(arguments).env_clear().env("PATH", path);
    // The arguments are left out of the errors, because the lifetime among them would make each failure a new finding.
    let output =
        run_async(&mut command, within).await.with_context(|| format!("could not run `{program}`"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{program}` failed with {}: {}", output.status, why.trim());
    Ok(output.stdout)
}
