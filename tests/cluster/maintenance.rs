//! `pgfo maintenance`, `pgfo schedule`, and the return to a preferred primary.

use crate::support::switchover::ready;
use crate::support::{self, expect, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use serde_json::Value;
use std::time::{Duration, SystemTime};

/// Returns three data members with quorum commit, of which `favorite` has the highest priority.
fn cluster_favoring(favorite: &str) -> Cluster {
    let builder = support::quick_cluster().data(3).toml("[replication]\nmode = 'quorum'");
    let cluster = support::healthy(builder.node_toml(favorite, "[failover]\npriority = 200"));
    cluster.wait_quorum(2, within(20)).unwrap();
    expect(cluster.node("node1"), "set failover.return_after=2s", 0);
    cluster
}

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().display().to_string();
    let (code, text) = support::pgfo(node, &[arguments, &["--config", &config]].concat());
    (code, Vec::from_iter(text.split_whitespace()).join(" "))
}

/// Repeats a command until it succeeds and prints `words`.
fn await_output(cluster: &Cluster, node: &Node, command: &str, words: &str) {
    let found = cluster.wait_until(words, within(20), || match run(node, &[command]) {
        (0, text) if text.contains(words) => Ok(()),
        (code, text) => Err(format!("{code}: {text}")),
    });
    found.unwrap();
}

fn await_status(cluster: &Cluster, node: &Node, what: &str, is_good: impl Fn(&Value) -> bool) -> Value {
    let found = cluster.wait_until(what, within(30), || {
        let status = node.status().map_err(|why| why.to_string())?.raw;
        if is_good(&status) { Ok(status) } else { Err(status.to_string()) }
    });
    found.unwrap()
}

/// Waits until a job has ended, asserts its state, and returns the status.
fn await_job(cluster: &Cluster, node: &Node, id: usize, expected: &str) -> Value {
    let state = |status: &Value| status["schedule"][id - 1]["state"].clone();
    let has_ended =
        |status: &Value| matches!(state(status)["kind"].as_str(), Some("done" | "skipped" | "cancelled"));
    let status = await_status(cluster, node, &format!("job {id} to end"), has_ended);
    assert_eq!(state(&status)["kind"], expected, "job {id}: {}", state(&status));
    status
}

/// Returns a value for `--at`.
fn in_seconds(seconds: u64) -> String {
    let time = humantime::format_rfc3339_seconds(SystemTime::now() + Duration::from_secs(seconds));
    time.to_string().replace('T', " ").replace('Z', "")
}

fn schedule(node: &Node, job: &[&str], at: &str) {
    let (code, text) = run(node, &[&["schedule"], job, &["--at", at]].concat());
    assert!(code == 0 && text.contains("is due at"), "{code}: {text}");
}

/// Kills the primary's PostgreSQL while the standbys have the same WAL, so that the WAL does not decide the election.
fn kill_primary(cluster: &Cluster, primary: &Node, standbys: [&Node; 2]) {
    // A restarted standby reports the start of its segment as received until new WAL arrives.
    primary.query("CREATE TABLE before_the_failover ()").unwrap();
    standbys.into_iter().for_each(|standby| support::wait_received(cluster, primary, standby));
    primary.kill_postmaster().unwrap();
}

#[test]
fn a_member_in_maintenance_is_not_relied_on_and_gets_the_primary_back() {
    let cluster = &cluster_favoring("node1");
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    ready(one, "node2");
    expect(one, "maintenance begin --for 10m --return", 0);
    let primary = cluster.wait_primary(Some("node1"), within(20)).unwrap();
    let standby = if primary.name() == "node2" { three } else { two };
    let synchronous = "SELECT string_agg(application_name || ' ' || sync_state, ', ' ORDER BY application_name) \
                       FROM pg_stat_replication";
    let await_async = || {
        let expected = format!("node1 async, {} quorum", standby.name());
        let found = cluster.wait_until(&expected, within(20), || match primary.query_one(synchronous) {
            Ok(states) if states == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
        found.unwrap();
    };
    await_async();
    await_output(cluster, standby, "status", "node1 is in maintenance until");
    let (code, text) = run(standby, &["maintenance", "begin", "--for", "10m"]);
    assert!(code == 5 && text.contains("too few voters would remain for a quorum"), "{code}: {text}");

    one.stop_daemon().unwrap();
    one.stop_postgres(StopMode::Fast).unwrap();
    for node in [primary, standby] {
        support::wait_member(cluster, (node, "node1"), "unreachable", within(20), |it| it["able"].is_null());
        await_output(cluster, node, "check", "node1 is in maintenance");
    }
    assert!(expect(one, "check --timeout 1", 0).contains("this member is in maintenance until"));
    one.start_postgres().unwrap();
    one.start_daemon().unwrap();
    await_async();
    cluster.wait_quorum(1, within(20)).unwrap();

    kill_primary(cluster, primary, [one, standby]);
    assert_eq!(cluster.wait_primary(Some(primary.name()), within(20)).unwrap().name(), standby.name());
    support::wait_followed(cluster, standby, &["node1", primary.name()], within(40));
    let status = cluster.wait_quorum(1, within(20)).unwrap();
    assert_eq!(status.raw["schedule"][0]["state"]["kind"], "waiting", "{}", status.raw);

    let text = expect(one, "maintenance end", 0);
    assert!(text.contains("the maintenance of node1 is over"), "{text}");
    await_job(cluster, standby, 1, "done");
    assert!(!one.is_in_recovery().unwrap());
    assert!(!one.dir().join("run-check/check.maintenance").exists());
    support::finish(cluster);
}

#[test]
fn a_job_runs_once_or_is_reported_and_the_preferred_primary_needs_a_window() {
    let cluster = &cluster_favoring("node2");
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let (code, text) = run(one, &["reload", "--on", "node2"]);
    assert!(code == 5 && text.contains("meant for the host of node2"), "{code}: {text}");
    expect(one, "set failover.preferred_primary=node2", 0);
    ready(one, "node3");

    // The failover and the rejoin must end before the jobs are due.
    let (at, postmaster) = (in_seconds(20), support::postmaster_pid(three));
    schedule(one, &["restart", "node3"], &at);
    schedule(one, &["switchover", "--to", "node3"], &at);
    expect(two, "schedule cancel 1", 0);
    kill_primary(cluster, one, [two, three]);
    let elected = support::await_primary_above(cluster, 1, false, within(20));
    assert_eq!(elected.primary.as_deref(), Some("node2"));
    await_job(cluster, three, 2, "done");
    await_job(cluster, three, 1, "cancelled");
    assert!(support::is_run_by(three, postmaster) && !three.is_in_recovery().unwrap());
    cluster.wait_quorum(2, within(30)).unwrap();
    await_output(
        cluster,
        three,
        "status",
        "the preferred primary is node2: run `pgfo switchover --to node2`",
    );

    schedule(three, &["switchover", "--to", "node1"], &in_seconds(5));
    expect(three, "pause", 0);
    let is_reported =
        |status: &Value| status["faults"].as_array().unwrap().iter().any(|it| it["kind"] == "job-skipped");
    await_job(cluster, three, 3, "skipped");
    expect(three, "resume", 0);
    await_status(cluster, one, "the skipped job to be reported", is_reported);
    expect(one, "schedule cancel 3", 0);
    await_status(cluster, one, "the report to be dismissed", |status| !is_reported(status));

    // Neither a repetition of a job nor the preference has moved the primary since.
    let status = cluster.wait_quorum(2, within(20)).unwrap();
    assert_eq!((status.primary.as_deref(), status.term.0), (Some("node3"), elected.term.0 + 1));
    assert!(status.raw["schedule"][3].is_null(), "{}", status.raw);
    expect(three, "set failover.return_window=always", 0);
    assert_eq!(await_job(cluster, three, 4, "done")["schedule"][3]["action"]["kind"], "return");
    assert!(!two.is_in_recovery().unwrap());
    support::finish(cluster);
}
