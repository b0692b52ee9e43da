//! Compares the series with the documentation and with the files in `contrib/`.

use super::*;
use pgfo_system::runbook::Heading;
use serde_json::json;
use std::collections::BTreeSet;

const DOCS: &str = include_str!("../../../docs/metrics.md");
const RUNBOOK: &str = include_str!("../../../docs/runbook.md");
const ALERTS: &str = include_str!("../../../contrib/prometheus/alerts.yml");
const DASHBOARD: &str = include_str!("../../../contrib/grafana/pgfo.json");

/// Returns the series of a cluster in which every metric has a value.
fn all_series() -> String {
    series_after_failover(false)
}

fn series_after_failover(noticed_late: bool) -> String {
    let fault =
        json!({"kind": "commits-lost", "what": "", "runbook": "Commits were lost", "level": "warning"});
    let finding = json!({"member": "b", "check": "slot", "hint": false, "what": "", "remedy": ""});
    let stall = json!({"length_ms": 2_000, "ended_ms": 0, "kind": "host", "member": "a"});
    let stalls = json!([{"kind": "host", "tolerated_ms": 2_500, "near_limit": true, "longest": stall}]);
    let sites = json!([{"name": "east", "if_lost": "failover", "can_be_lost": true, "loss_bytes": 7}]);
    let monitoring = json!({
        "status": {
            "cluster": "c", "member": "b", "term": 2, "term_seen": 2, "primary": "a", "health": "degraded",
            "out_of_touch": false, "complaints": [], "faults": [fault], "hints": [], "foreseen": [finding, finding],
            "voters": 3, "quorum": 2, "fencing": "guard", "mode": "automatic", "log": "", "stalls": stalls, "sites": sites,
            "settling": false, "poolers": [],
            "members": [
                {"name": "a", "role": "primary", "state": "running", "votes": true, "lag_bytes": 0, "location": "", "passive": false},
                {"name": "b", "role": "standby", "state": "streaming", "votes": true, "lag_bytes": 7, "electable": true, "data": {},
                 "location": "", "passive": false, "warmth": {"hot_bytes": 8, "warm_bytes": 6, "unfitting_bytes": 0}},
                {"name": "w", "role": "witness", "state": "not heard", "votes": true, "location": "", "passive": false},
            ],
            "replication": {
                "mode": "quorum", "policy": "strict", "standbys": 1, "copies": 2, "commits_wait": true, "confirming": ["w"],
                "wal_stores": [{"member": "w", "begin_lsn": "0/1", "end_lsn": "0/9", "bytes": 8}],
            },
            "lost_commits": [{"member": "b", "term": 2, "fork_lsn": "0/1", "bytes": 9, "transactions": 3, "exact": true, "what": ""}],
        },
        "assessment": {
            "level": "warning", "summary": "", "problems": [fault], "expected": [],
            "failover": {"possible": true, "successor": "b", "loss_bytes": 7, "lossless": false, "would_not_start": [], "needs_standbys": false},
            "planned": [{"kind": "rejoin", "what": "", "overdue": true}],
        },
        "members": [],
        "incidents": {
            "recent": [
                {"outcome": "switchover", "began_ms": 9_000},
                {"outcome": "failover", "began_ms": 5_000, "noticed_late": noticed_late, "outage_max_ns": 250_000_000,
                 "phases": [{"name": "vote", "label": "vote", "took_ns": 500_000_000}]},
            ],
            "totals": {"failovers": 1, "phases": {"vote": {"count": 1, "took_ns": 500_000_000}}},
        },
    });
    own_series("c", "b", &LocalRole::default(), Some(&serde_json::from_value(monitoring).unwrap()))
}

#[test]
fn a_member_that_missed_the_last_failover_does_not_date_it() {
    assert!(!series_after_failover(true).lines().any(|line| line.starts_with("pgfo_last_failover")));
}

#[test]
fn the_values_follow_the_daemons_answer() {
    let text = all_series().replace("scope=\"c\",name=\"b\"", "").replace("{,", "{").replace("{}", "");
    for line in [
        "pgfo_daemon_up 1",
        "pgfo_check_level 1",
        "pgfo_failover_successor{member=\"b\"} 1",
        "pgfo_failover_loss_bytes 7",
        "pgfo_faults{kind=\"paused\"} 0",
        "pgfo_problems{kind=\"commits-lost\",severity=\"warning\",runbook=\"commits-were-lost\"} 1",
        "pgfo_readiness_findings{member=\"b\",check=\"slot\",severity=\"fault\"} 2",
        "pgfo_planned_work{kind=\"rejoin\"} 0",
        "pgfo_planned_work_overdue{kind=\"rejoin\"} 1",
        "pgfo_member_reachable{member=\"w\"} 0",
        "pgfo_member_ready{member=\"b\"} 0",
        "pgfo_member_maintenance{member=\"b\"} 0",
        "pgfo_member_warm_percent{member=\"b\"} 75",
        "pgfo_unacknowledged_loss_transactions 3",
        "pgfo_stall_longest_seconds{kind=\"host\"} 2",
        "pgfo_stall_tolerated_seconds{kind=\"host\"} 2.5",
        "pgfo_stall_near_limit{kind=\"host\"} 1",
        "pgfo_location_can_be_lost{location=\"east\"} 1",
        "pgfo_location_lossless{location=\"east\"} 0",
        "pgfo_location_loss_bytes{location=\"east\"} 7",
        "pgfo_commit_copies 2",
        "pgfo_commit_copies_configured{policy=\"strict\"} 2",
        "pgfo_commits_wait 1",
        "pgfo_member_confirms{member=\"b\"} 0",
        "pgfo_member_confirms{member=\"w\"} 1",
        "pgfo_wal_store_bytes{member=\"w\"} 8",
        "pgfo_last_failover_timestamp_seconds 5",
        "pgfo_failover_phase_seconds_sum{phase=\"vote\"} 0.5",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("pgfo_member_lag_bytes{member=\"a\"}"), "a primary has no lag");
    let series: Vec<_> =
        text.lines().filter(|it| !it.starts_with('#')).map(|it| it.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(series.iter().collect::<BTreeSet<_>>().len(), series.len(), "a series appears twice");
}

#[test]
fn the_role_is_reported_without_the_daemon() {
    let text = own_series("c", "b", &LocalRole::default(), None);
    assert!(text.contains("pgfo_daemon_up{scope=\"c\",name=\"b\"} 0\n"), "{text}");
    assert!(text.contains("pgfo_primary{scope=\"c\",name=\"b\"} 0\n"), "{text}");
    assert!(!text.contains("pgfo_failover"), "{text}");
}

#[test]
fn the_table_has_every_metric_with_its_type_and_labels() {
    let text = all_series();
    let served =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).map(|(name, kind)| {
            let is_its = |line: &&str| {
                [format!("{name}{{"), format!("{name}_sum{{")].iter().any(|it| line.starts_with(it))
            };
            let series = text.lines().find(is_its).unwrap_or_else(|| panic!("{name} has no series"));
            let labels: Vec<String> =
                series.split(',').skip(2).map(|it| format!("`{}`", it.split('=').next().unwrap())).collect();
            (name, kind, labels.join(", "))
        });
    let documented = DOCS.lines().filter(|line| line.starts_with("| `pgfo_")).map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        (cells[1].trim_matches('`'), cells[2], cells[3].to_owned())
    });
    assert_eq!(served.collect::<BTreeSet<_>>(), documented.collect());
}

#[test]
fn the_alerts_and_the_dashboard_use_only_metrics_that_exist() {
    let text = all_series();
    let words = [ALERTS, DASHBOARD]
        .into_iter()
        .flat_map(|file| file.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let used: BTreeSet<&str> = words.filter(|word| word.starts_with("pgfo_")).collect();
    assert!(used.len() > 15, "{used:?}");
    for name in used {
        assert!(text.contains(&format!("\n{name}{{")), "{name}");
    }
}

#[test]
fn every_alert_is_documented_and_links_to_a_heading_of_the_runbook() {
    let anchors: Vec<String> = RUNBOOK
        .lines()
        .filter_map(|line| line.strip_prefix("### "))
        .map(pgfo_system::runbook::anchor)
        .collect();
    let page = format!("runbook_url: \"file://{}#", pgfo_system::runbook::PAGE);
    let mut names = BTreeSet::new();
    for alert in ALERTS.split("- alert: ").skip(1) {
        let name = alert.lines().next().unwrap();
        let (_, link) = alert.split_once(&page).unwrap_or_else(|| panic!("{name} has no link"));
        match link.split('"').next().unwrap() {
            // The label's values are the anchors of the headings that the daemon names.
            "{{ $labels.runbook }}" => {
                assert!(
                    Heading::ALL
                        .iter()
                        .all(|heading| anchors.contains(&pgfo_system::runbook::anchor(heading.text())))
                );
            }
            anchor => assert!(anchors.iter().any(|it| it == anchor), "{name}: {anchor}"),
        }
        names.insert(name);
    }
    let documented =
        DOCS.lines().filter(|line| line.starts_with("| `Pgfo")).filter_map(|row| row.split('`').nth(1));
    assert_eq!(names, documented.collect());
}
