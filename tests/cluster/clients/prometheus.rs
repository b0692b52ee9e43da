//! Prometheus scrapes the members through the failover, and answers every query of the Grafana dashboard.

use super::Failover;
use crate::support::{http, within};
use pgfo_lab::testbed::{Cluster, Node};
use serde_json::Value;
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const DASHBOARD: &str = include_str!("../../../contrib/grafana/pgfo.json");
const EXAMPLE: &str = include_str!("../../../contrib/prometheus/prometheus.yml");
const ALERTS: &str = include_str!("../../../contrib/prometheus/alerts.yml");

struct Prometheus {
    process: Child,
    address: SocketAddr,
    dir: TempDir,
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        // The process may have exited already.
        let _exited = self.process.kill().and_then(|()| self.process.wait());
    }
}

impl Prometheus {
    /// Starts Prometheus with the example configuration, but with this cluster's addresses and with short intervals.
    fn start(cluster: &Cluster) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let targets: Vec<String> = cluster.nodes().iter().map(Node::http_address).collect();
        let example = EXAMPLE.lines().find_map(|line| line.split_once("targets: ")).unwrap().1;
        let config = EXAMPLE.replace(example, &format!("{targets:?}")).replace("15s", "1s");
        std::fs::write(dir.path().join("prometheus.yml"), config + "global:\n  evaluation_interval: 1s\n")
            .unwrap();
        std::fs::write(dir.path().join("alerts.yml"), ALERTS).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(dir.path())
            .stderr(std::fs::File::create(dir.path().join("log")).unwrap())
            .spawn();
        Self { process: process.expect("run `make setup`"), address, dir }
    }

    fn query(&self, expression: &str) -> Result<Vec<Value>, String> {
        let encoded: Vec<String> = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/v1/query?query={}", encoded.concat());
        let response =
            TcpStream::connect(self.address).and_then(|stream| http::exchange(stream, "GET", &path, &[]));
        let log = || std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        let body = response.map_err(|why| format!("{why}\n{}", log()))?.body;
        let answer: Value = serde_json::from_str(&body).map_err(|_| body.clone())?;
        answer["data"]["result"].as_array().cloned().ok_or(body)
    }

    fn await_data(&self, cluster: &Cluster, expression: &str) {
        let has_data = || self.query(expression)?.first().map(drop).ok_or_else(|| "no data".to_owned());
        cluster.wait_until(expression, within(20), has_data).unwrap();
    }
}

/// Asserts that `promtool` objects only to names that Patroni has chosen.
fn lint(node: &Node) {
    let response = http::get(node, "/metrics").unwrap();
    let mut promtool = Command::new("promtool");
    let promtool = promtool.args(["check", "metrics"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut promtool = promtool.spawn().expect("run `make setup`");
    promtool.stdin.take().unwrap().write_all(response.body.as_bytes()).unwrap();
    let said = String::from_utf8(promtool.wait_with_output().unwrap().stderr).unwrap();
    assert!(said.lines().all(|line| line.starts_with("patroni_")), "{said}");
}

pub(super) fn watch<'a>(cluster: &'a Cluster, failover: Failover<'a>) {
    let prometheus = Prometheus::start(cluster);
    let has = |expression: &str| prometheus.await_data(cluster, expression);
    let old = failover.old.name();
    has("sum(pgfo_daemon_up) == 3 and sum(pgfo_failover_possible) == 3 and max(pgfo_check_level) == 0");
    has(&format!("pgfo_primary{{name='{old}'}} == 1 and pgfo_lease_left_seconds > 0"));
    has("sum(pgfo_failovers_total) == 0");
    assert_eq!(prometheus.query("ALERTS{alertstate='firing'}"), Ok(Vec::new()));

    let new = failover.happen();
    let name = new.name();
    has(&format!(
        "pgfo_primary{{name='{name}'}} == 1 and patroni_primary == 1 and pgfo_failovers_total == 1"
    ));
    has("sum(pgfo_primary) == 1");
    has(&format!("pgfo_last_failover_phase_seconds{{name='{name}',phase='promotion'}} > 0"));
    has("ALERTS{alertname='PgfoFailoverHappened',alertstate='firing',scope='demo'}");
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().unwrap() {
            has(&target["expr"].as_str().unwrap().replace("$scope", "demo"));
        }
    }
    lint(new);
}
