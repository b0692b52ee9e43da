//! What `pgfo explain` says of an outage whose beginning or end was seen late, and of members that learned of it late.

use crate::replay_support;

use replay_support::*;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The page about the first failover of a cluster with these faults, from these members' logs.
fn page(faults: &Value, logs: &[&str]) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let scenario = json!({ "faults": faults, "heal_at_ms": 60_000, "end_at_ms": 70_000 });
    let all = simulated(&scenario, dir.path());
    let logs: Vec<PathBuf> = logs.iter().map(|log| all.join(Path::new(log))).collect();
    let (_, json) = explain_json(&pgfo_cli::explain::ExplainArgs { all: true, ..page_args(&logs) });
    json["incidents"][0].clone()
}

fn bounds_ms(page: &Value) -> (i64, i64) {
    let outage = &page["write_outage"];
    let millis = |key: &str| outage[key].as_i64().unwrap_or_else(|| panic!("{page:#}")) / 1_000_000;
    (millis("at_least_ns"), millis("at_most_ns"))
}

#[test]
fn a_daemon_that_stalled_did_not_see_when_its_postgresql_ended() {
    let killed = json!({ "at_ms": 14_700, "fault": { "KillPostgres": { "member": 0 } } });
    let frozen = json!({ "at_ms": 14_600, "fault": { "FreezeDaemon": { "member": 0, "for_ms": 1_400 } } });
    let (least, most) = bounds_ms(&page(&json!([frozen, killed]), &["."]));
    // It was over 1.5 s after the end, but only 0.2 s after the daemon saw it.
    assert!(least < 1_000 && (1_400..2_000).contains(&most), "{least} to {most}");

    let (least, most) = bounds_ms(&page(&json!([killed]), &["."]));
    assert!(most - least < 100, "a daemon that was running saw it: {least} to {most}");
}

#[test]
fn who_only_hears_of_a_promotion_does_not_know_its_moment() {
    let killed = json!([{ "at_ms": 14_700, "fault": { "KillPostgres": { "member": 0 } } }]);
    let page = page(&killed, &["node1"]);
    let outage = &page["write_outage"];
    assert!(outage["at_least_ns"].is_null() && outage["at_most_ns"].is_i64(), "{page:#}");
}

#[test]
fn no_member_waits_for_a_member_whose_log_is_lost_afterwards() {
    // Its new log tells of both failovers as of news.
    for member in [1, 2] {
        let faults = json!([
            { "at_ms": 14_700, "fault": { "KillPostgres": { "member": 0 } } },
            { "at_ms": 30_000, "fault": { "KillPostgres": { "member": 1 } } },
            { "at_ms": 45_000, "fault": { "LoseLog": { "member": member } } },
        ]);
        let page = page(&faults, &["."]);
        let phases = page["phases"].as_array().unwrap();
        let announced = phases.iter().find(|p| p["name"] == "announcement");
        let took = announced.map_or(0, |p| p["took_ns"].as_i64().unwrap());
        assert!(took < 1_000_000_000, "{phases:#?}");
    }
}

/// node1 is the primary twice, the second time for 60 ms, in which nobody looks at it.
#[test]
fn an_outage_does_not_reach_into_an_earlier_reign() {
    let dir = tempfile::tempdir().unwrap();
    let killed = |at_ms: u64| json!({ "at_ms": at_ms, "fault": { "KillPostgres": { "member": 0 } } });
    let scenario = json!({
        "members": [{}, { "priority": 0 }, { "witness": true, "priority": 0 }],
        "postgres_restart_ms": 1_000,
        "faults": [killed(15_000), killed(19_672)],
        "heal_at_ms": 60_000,
        "end_at_ms": 70_000,
    });
    let logs = simulated(&scenario, dir.path());
    let of_witness = pgfo_cli::explain::ExplainArgs { all: true, ..page_args(&[logs.join("witness3")]) };
    let (_, json) = explain_json(&of_witness);
    let second = &json["incidents"][1];
    assert_eq!(second["won_term"], 3, "{json:#}");
    // The witness last saw it accept writes at 14.5 s, in term 1, which says nothing about term 2.
    assert_eq!(second["write_outage"]["at_most_ns"], Value::Null, "{second:#}");
}
