//! Measures how long libpq clients wait after the loss of the primary's host. All ways of routing are measured in the same failover.

use super::members::lease_of;
use super::spread::Spread;
use super::through::Through;
use super::{Bench, Measured, row, word};
use crate::testbed::vip::{CLIENT, CLIENT_ADDRESS, VIP_V4, VipNetwork};
use crate::testbed::{
    Cluster, Deadline, Node, SHARED_PORT, Service, networks_possible, proxies, watcher::Watcher,
};
use anyhow::Context as _;
use serde_json::json;
use std::time::{Duration, SystemTime};

const WITHIN_SECS: u64 = 60;
/// Each way has a client that mostly pauses between its statements, and one that mostly waits for an answer.
const CLIENTS: [(&str, Duration); 2] = [("sending", Duration::ZERO), ("waiting", Duration::from_millis(300))];

/// One failover.
struct Run {
    lease: Duration,
    /// The time until a client on the new primary's own host could commit.
    writable: Duration,
    /// The outage of each client, in the order of the ways and of [`CLIENTS`].
    outages: Vec<Duration>,
}

pub(super) fn measure(bench: &Bench, runs: u32, ways: &[Through]) -> anyhow::Result<Measured> {
    anyhow::ensure!(
        networks_possible(),
        "--lose-host needs network namespaces: run it as root, with iproute2 installed"
    );
    let mut all = Vec::new();
    for number in 1..=runs {
        let run = one_run(bench, ways)?;
        bench.say(&format!(
            "run {number} of {runs}: writable after {:.2?}, clients after {:.2?}",
            run.writable, run.outages
        ));
        all.push(run);
    }
    let (writable, lease) = (Spread::of(all.iter().map(|run| run.writable)), all[0].lease);
    let title = format!("host lost, {runs} runs");
    let mut text = format!("{title:<36}{:>10}{:>10}{:>10}\n", "min ms", "median", "max");
    text += &format!("{}\n", row("the new primary commits", writable));
    let (mut json, mut reached) = (json!({ "runs": runs, "writable": writable }), true);
    let clients = ways.iter().flat_map(|way| CLIENTS.map(|(client, _)| (way, client)));
    for (at, (way, client)) in clients.enumerate() {
        let (outage, over_ms) = (Spread::of(all.iter().map(|run| run.outages[at])), way.over_lease_ms());
        let target_ms = lease.as_secs_f64() * 1e3 + over_ms;
        let is_reached = outage.median_ms <= target_ms;
        // With a connection string, libpq's timeouts determine the outage. Only the JSON keys of that target remain, for scripts.
        let has_target = !matches!(way, Through::ConnectionString);
        reached &= is_reached || !has_target;
        let line = row(&format!("{}, {client}", way.key()), outage);
        let target = format!("   (at most lease + {over_ms:.0}: {})", word(is_reached));
        text += &format!("{line}{}\n", if has_target { &target } else { "" });
        json[way.key()][client] = json!({ "outage": outage, "target_ms": target_ms, "reached": is_reached });
    }
    Ok(Measured { json, text, reached })
}

fn one_run(bench: &Bench, ways: &[Through]) -> anyhow::Result<Run> {
    let cluster = bench.builder(0).vip(VIP_V4).http().build()?;
    let network = VipNetwork::start(&cluster)?;
    let soon = || Deadline::secs(WITHIN_SECS);
    let old = cluster.node(&cluster.wait_healthy(soon())?.primary.unwrap_or_default());
    if bench.replication == super::Replication::Quorum {
        cluster.wait_quorum(cluster.data_nodes().count() - 1, soon())?;
    }
    network.wait_held(old.name(), address(), soon())?;
    old.query(Watcher::TABLE)?;
    let _running = bench.load.start(&cluster, old)?;
    let parameters = parameters(old)?;
    let (_proxies, watchers) = network.on_client(|| {
        let (mut proxies, mut watchers) = (Vec::new(), Vec::new());
        for way in ways {
            let (conninfo, proxy) = route(*way, &cluster, old, &parameters)?;
            proxies.push(proxy);
            for (client, sleep) in CLIENTS {
                let conninfo = format!("{conninfo} user=postgres dbname=postgres");
                watchers.push(Watcher::start(
                    &cluster,
                    &format!("{}-{client}", way.key()),
                    &conninfo,
                    sleep,
                )?);
            }
        }
        Ok((proxies, watchers))
    })?;
    for watcher in &watchers {
        watcher.await_commit(|member| member == old.name(), soon())?;
    }
    // The loss must not always hit the same phase of the lease, the keepalives and the health checks.
    std::thread::sleep(Duration::from_millis(rand::random_range(1_000..2_000)));
    network.ip(CLIENT, &format!("link set {} nomaster", old.name()))?;
    let lost_at = SystemTime::now();
    cluster.cut_power(old)?;
    let commits =
        |node: &Node| node.name() != old.name() && node.query("INSERT INTO watched DEFAULT VALUES").is_ok();
    let is_writable =
        || if cluster.data_nodes().any(commits) { Ok(SystemTime::now()) } else { Err(String::new()) };
    let writable = cluster.wait_until("a new primary", soon(), is_writable)?.duration_since(lost_at)?;
    let outage = |watcher: &Watcher| -> anyhow::Result<Duration> {
        Ok(watcher.await_commit(|member| member != old.name(), soon())?.duration_since(lost_at)?)
    };
    Ok(Run {
        lease: lease_of(&cluster)?,
        writable,
        outages: watchers.iter().map(outage).collect::<Result<_, _>>()?,
    })
}

pub(super) fn address() -> &'static str {
    VIP_V4.split('/').next().unwrap_or_default()
}

/// Returns the connection string that pgfo recommends, without the virtual address.
fn parameters(primary: &Node) -> anyhow::Result<String> {
    let config = format!("--config={}", primary.config_file().display());
    let printed = primary
        .pgfo(&["status", "--connection-string", "libpq", &config], Duration::from_secs(WITHIN_SECS))?;
    let string = String::from_utf8(printed.stdout)?;
    let string = string
        .trim()
        .strip_prefix(&format!("host={},", address()))
        .context("pgfo printed no connection string")?;
    Ok(format!("host={}", string.replacen(&format!("port={SHARED_PORT},"), "port=", 1)))
}

/// Returns how a client connects in this way, and the proxy that it needs. Only the connection string has timeouts or keepalives.
pub(super) fn route(
    way: Through,
    cluster: &Cluster,
    primary: &Node,
    string: &str,
) -> crate::testbed::Result<(String, Option<Service>)> {
    let (host, port, proxy) = match way {
        Through::ConnectionString => return Ok((string.to_owned(), None)),
        Through::Vip => (address(), SHARED_PORT, None),
        Through::Haproxy => {
            proxies::haproxy(cluster, primary).map(|(it, _)| ("127.0.0.1", it.port, Some(it.service)))?
        }
        Through::Pgbouncer => {
            proxies::pgbouncer(cluster, primary).map(|it| (CLIENT_ADDRESS, it.port, Some(it.service)))?
        }
    };
    Ok((format!("host={host} port={port} keepalives=0"), proxy))
}
