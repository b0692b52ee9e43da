//! `pgfo explain --html` writes one self-contained file for every kind of incident, and text from a log stays text.

use crate::replay_support::*;
use pgfo_cli::explain::{ExplainArgs, run_to};
use pgfo_events::{Actor, Observation, Readiness, ReadinessFinding};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;

fn report(logs: &[PathBuf]) -> String {
    let (_, html, _) = explain(&ExplainArgs { html: Some("-".into()), ..page_args(logs) });
    assert!(html.starts_with("<!doctype html>") && html.ends_with("</html>\n"), "{html}");
    for forbidden in ["<script", "<img", "<a ", "url(", "@import", "://", "NaN"] {
        assert!(!html.contains(forbidden), "{forbidden} in {html}");
    }
    html.split_once("</head>").unwrap().1.to_owned()
}

fn assert_contains(html: &str, parts: &[&str]) {
    for part in parts {
        assert!(html.contains(part), "no {part} in {html}");
    }
}

fn played(faults: &[Value], dir: &Path) -> Vec<PathBuf> {
    let faults: Vec<Value> = faults.iter().map(|fault| json!({ "at_ms": 20_000, "fault": fault })).collect();
    vec![simulated(&json!({ "faults": faults, "heal_at_ms": 60_000, "end_at_ms": 70_000 }), dir)]
}

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs").join(name)
}

#[test]
fn a_failover_has_lanes_an_outage_a_cause_votes_and_a_loss() {
    let logs = ["node1", "node2", "node3"].map(|node| golden(&format!("format_1_{node}.log")));
    let html = report(&logs);
    assert_eq!(html.matches("class=\"row lane\"").count(), 3);
    let facts = ["Failover from node1 to node2", "PostgreSQL exited", "180.0 ms", "3 for node2", "Data loss"];
    assert_contains(&html, &facts);
    assert_contains(&html, &["class=\"outage\"", "votes for node2", "promoted"]);
    assert!(!html.contains("as observed by"));
    assert_eq!(report(&logs[2..]).matches("no log; as observed by node3").count(), 2);
}

#[test]
fn every_recorded_log_has_a_report() {
    let paths = std::fs::read_dir(golden("")).unwrap().map(|entry| entry.unwrap().path());
    for path in paths.filter(|path| path.extension().is_some_and(|ending| ending == "log")) {
        let html = report(&[path]);
        assert!(html.contains("row lane") || html.contains("No incident"), "{html}");
    }
}

#[test]
fn a_switchover_is_not_called_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let html = report(&played(&[json!({ "SwitchOver": { "at": 1, "to": 2, "drain_ms": 100 } })], dir.path()));
    assert_contains(&html, &["Switchover from node1 to node3", "Planned switchover", "class=\"outage\""]);
}

#[test]
fn a_failover_that_did_not_happen_is_explained_and_hostile_text_stays_text() {
    let hostile = "</li></style><script>alert(1)</script><img src=x onerror=\"alert('2')\">";
    let mut cluster = Cluster::new();
    cluster.begin();
    let found = ReadinessFinding {
        hint: false,
        check: "rights".into(),
        what: hostile.into(),
        remedy: format!("`{hostile}`"),
    };
    let readiness = Readiness { found: vec![found], ..Readiness::default() };
    cluster.observe(NODE2, Actor::Daemon, Observation::ReadinessChecked(Arc::new(readiness)));
    cluster.crash_primary();
    let dir = tempfile::tempdir().unwrap();
    let html = report(&write_all(&mut cluster, dir.path()));
    assert_contains(&html, &["No member took over from node1", "until the end of the logs"]);
    assert_contains(
        &html,
        &["&lt;script&gt;alert(1)&lt;/script&gt;&lt;img src=x onerror=&quot;alert(&#39;2&#39;)"],
    );
}

#[test]
fn a_report_replaces_a_report_but_not_a_log() {
    let dir = tempfile::tempdir().unwrap();
    let (source, log) = (golden("format_1_node2.log"), dir.path().join("node2.log"));
    std::fs::copy(&source, &log).unwrap();
    let write = |to: &Path| {
        let args = ExplainArgs { html: Some(to.to_owned()), ..page_args(std::slice::from_ref(&source)) };
        run_to(&args, &mut Vec::new(), &mut Vec::new())
    };
    assert!(write(&log).unwrap_err().to_string().contains("is not an HTML file"));
    assert_eq!(std::fs::read(&log).unwrap(), std::fs::read(&source).unwrap());
    let file = dir.path().join("incident.html");
    write(&file).unwrap();
    write(&file).unwrap();
    assert_eq!(std::fs::read_to_string(&file).unwrap().matches("<h1>").count(), 1);
}
