//! Measures the outage after a killed postmaster as a client sees it that reconnects, directly and through each way of routing.

use super::spread::Spread;
use super::{Bench, Measured, row, word};
use crate::testbed::application::{self, Seen};
use crate::testbed::vip::{VIP_V4, VipNetwork};
use crate::testbed::{Cluster, Deadline, SHARED_PORT, networks_possible, proxies, takeover};
use serde_json::{Value, json};
use std::time::Duration;

/// A takeover that takes longer than this has failed.
const TAKEN_OVER_WITHIN: Duration = Duration::from_secs(30);

/// A way in which clients reach the primary.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Through {
    /// HAProxy with the configuration that `pgfo haproxy` prints.
    Haproxy,
    /// A PgBouncer in transaction pooling that the daemons redirect.
    Pgbouncer,
    /// A virtual address. The members and the client get network namespaces, which requires root.
    Vip,
    /// The connection string that `pgfo status` prints. This way requires --lose-host.
    ConnectionString,
}

impl Through {
    /// Returns the key in the JSON output, the name in the table, and the target: the maximum excess over a direct connection in
    /// milliseconds.
    const fn facts(self) -> (&'static str, &'static str, f64) {
        match self {
            Self::Haproxy => ("haproxy", "through HAProxy", 150.0),
            Self::Pgbouncer => ("pgbouncer", "through PgBouncer", 50.0),
            Self::Vip => ("vip", "through the virtual address", 50.0),
            Self::ConnectionString => ("connection_string", "through the connection string", 50.0),
        }
    }

    pub(super) const fn key(self) -> &'static str {
        self.facts().0
    }

    /// Returns the target after the loss of a host: the maximum excess over the lease in milliseconds.
    pub(super) const fn over_lease_ms(self) -> f64 {
        match self {
            Self::Vip => 500.0,
            Self::Haproxy | Self::Pgbouncer => 700.0,
            Self::ConnectionString => 2500.0,
        }
    }

    /// Measures one failover on a new cluster.
    fn one_run(self, bench: &Bench, clients: u16) -> anyhow::Result<Seen> {
        match self {
            Self::Haproxy => {
                let (cluster, primary) = super::healthy(bench.builder(clients).http())?;
                let (proxy, _) = proxies::haproxy(&cluster, cluster.node(&primary))?;
                // The kill must not always hit the same phase of HAProxy's checks.
                std::thread::sleep(Duration::from_millis(rand::random_range(0..1_000)));
                fail_over(
                    bench,
                    &cluster,
                    &primary,
                    &[application::conninfo("127.0.0.1", proxy.port)],
                    clients,
                )
            }
            Self::Pgbouncer => {
                let (cluster, primary) = bench.cluster(clients)?;
                let proxy = proxies::pgbouncer(&cluster, cluster.node(&primary))?;
                fail_over(
                    bench,
                    &cluster,
                    &primary,
                    &[application::conninfo("127.0.0.1", proxy.port)],
                    clients,
                )
            }
            Self::Vip => through_vip(bench, clients),
            Self::ConnectionString => anyhow::bail!("--through connection-string needs --lose-host"),
        }
    }
}

fn through_vip(bench: &Bench, clients: u16) -> anyhow::Result<Seen> {
    anyhow::ensure!(
        networks_possible(),
        "--through vip needs network namespaces: run it as root, with iproute2 installed"
    );
    let cluster = bench.builder(clients).vip(VIP_V4).build()?;
    let network = VipNetwork::start(&cluster)?;
    let primary =
        cluster.wait_healthy(Deadline::secs(super::HEALTHY_WITHIN_SECS))?.primary.unwrap_or_default();
    let (old, address) = (cluster.node(&primary), VIP_V4.split('/').next().unwrap_or_default());
    network.wait_held(&primary, address, Deadline::after(TAKEN_OVER_WITHIN))?;
    takeover::prepare(&cluster, old)?;
    let _running = bench.load.start(&cluster, old)?;
    let conninfos = [application::conninfo(address, SHARED_PORT)];
    Ok(network.on_client(|| application::measure(old, &conninfos, clients, TAKEN_OVER_WITHIN))?)
}

fn fail_over(
    bench: &Bench,
    cluster: &Cluster,
    primary: &str,
    conninfos: &[String],
    clients: u16,
) -> anyhow::Result<Seen> {
    takeover::prepare(cluster, cluster.node(primary))?;
    let _running = bench.load.start(cluster, cluster.node(primary))?;
    Ok(application::measure(cluster.node(primary), conninfos, clients, TAKEN_OVER_WITHIN)?)
}

/// Measures the direct connection and all `ways`, alternating between them.
pub(super) fn measure(bench: &Bench, runs: u32, clients: u16, ways: &[Through]) -> anyhow::Result<Measured> {
    let (mut direct, mut routed) = (Vec::new(), vec![Vec::new(); ways.len()]);
    for run in 1..=runs {
        let (cluster, primary) = bench.cluster(clients)?;
        let seen = fail_over(bench, &cluster, &primary, &application::direct(&cluster), clients)?;
        drop(cluster);
        direct.push(seen);
        let mut line = format!("run {run} of {runs}: direct {:.1} ms", ms(&seen));
        for (way, all) in ways.iter().zip(&mut routed) {
            let seen = way.one_run(bench, clients)?;
            line += &format!(", {} {:.1} ms", way.facts().1, ms(&seen));
            all.push(seen);
        }
        bench.say(&line);
    }
    let (direct, described) = summarize(&direct);
    let mut json = json!({ "runs": runs, "clients": clients, "direct": described });
    let title = format!("reconnecting client, {runs} runs each");
    let mut text =
        format!("{title:<36}{:>10}{:>10}{:>10}\n{}\n", "min ms", "median", "max", row("direct", direct));
    let mut reached = true;
    for (way, all) in ways.iter().zip(&routed) {
        let ((key, name, over_max), (outage, described)) = (way.facts(), summarize(all));
        let over = outage.median_ms - direct.median_ms;
        let is_reached = over <= over_max;
        reached &= is_reached;
        text +=
            &format!("{}   {over:+.1} (at most {over_max:+.0}: {})\n", row(name, outage), word(is_reached));
        json[key] = described;
        json[key]["over_direct_ms"] = json!(over);
        json[key]["over_direct_max_ms"] = json!(over_max);
        json[key]["reached"] = json!(is_reached);
    }
    Ok(Measured { json, text, reached })
}

fn summarize(all: &[Seen]) -> (Spread, Value) {
    let outage = Spread::of(all.iter().map(|seen| seen.outage));
    let (outages, errors): (Vec<f64>, Vec<usize>) = all.iter().map(|seen| (ms(seen), seen.errors)).unzip();
    (outage, json!({ "outage": outage, "outages_ms": outages, "errors": errors }))
}

fn ms(seen: &Seen) -> f64 {
    seen.outage.as_secs_f64() * 1e3
}
