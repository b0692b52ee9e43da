//! What `pgfo explain` makes of candidacies that came to nothing before somebody took over: they belong to one failover.

use crate::replay_support;

use pgfo_cli::explain::ExplainArgs;
use replay_support::*;
use serde_json::{Value, json};

fn pages(scenario: &Value) -> Vec<Value> {
    let dir = tempfile::tempdir().unwrap();
    let logs = simulated(scenario, dir.path());
    let (_, json) = explain_json(&ExplainArgs { all: true, ..page_args(&[logs]) });
    json["incidents"].as_array().unwrap().clone()
}

/// The postmaster of node1 dies, node2 wins and is not promoted, or not for long; node3 takes over.
#[test]
fn a_failover_whose_first_promotion_fails_is_one_incident() {
    for fault in ["Failed", "UnknownNotDone", "UnknownDoneLater", "HalfDoneThenCrash", "DoneThenCrash"] {
        let pages = pages(&json!({
            "rebuild_ms": null,
            "live": false,
            "faults": [
                { "at_ms": 14_000, "fault": { "Promotion": { "member": 1, "fault": fault, "for_ms": 20_000 } } },
                { "at_ms": 15_000, "fault": { "KillPostgres": { "member": 0 } } },
            ],
            "heal_at_ms": 60_000,
            "end_at_ms": 80_000,
        }));
        let [page] = pages.as_slice() else { panic!("{fault}: {pages:#?}") };
        let headline = page["headline"].as_str().unwrap();
        let says = "node3 took over from node1 in term 3 ";
        assert!(headline.starts_with(says), "{fault}: {headline}");
        let lines = |part: &str| page[part].as_array().unwrap().clone();
        let struck = |line: &Value| line["text"] == "the postmaster on node1 is not running";
        assert!(lines("seen").iter().any(struck), "{fault}: {page:#}");
        let is_fenced = |line: &Value| line["text"].as_str().unwrap().contains("node2 fences its PostgreSQL");
        assert!(lines("taken_over").iter().any(is_fenced), "{fault}: {page:#}");
        assert!(!lines("seen").iter().any(is_fenced), "{fault}: {page:#}");
        assert!(lines("phases").iter().any(|phase| phase["name"] == "earlier tries"), "{fault}: {page:#}");
    }
}

/// The standby is lost first and the primary later, so the standby needs the WAL of the witness.
#[test]
fn a_fetch_of_wal_is_no_failed_election() {
    let pages = pages(&json!({
        "members": [{}, {}, { "witness": true, "wal_store_bytes": 100_000_000 }],
        "replication": { "standbys": 1, "strict": false },
        "faults": [
            { "at_ms": 15_000, "fault": { "KillHost": { "member": 1, "for_ms": 20_000 } } },
            { "at_ms": 30_000, "fault": { "KillHost": { "member": 0, "for_ms": 60_000 } } },
        ],
        "heal_at_ms": 100_000,
        "end_at_ms": 160_000,
    }));
    let phases = pages.iter().flat_map(|page| page["phases"].as_array().unwrap());
    let names: Vec<_> = phases.map(|phase| phase["name"].as_str().unwrap()).collect();
    assert!(names.contains(&"fetch WAL") && !names.contains(&"earlier tries"), "{pages:#?}");
}

/// The witness loses its log, so no standby takes over, and the failure lasts until the primary's host has rebooted.
#[test]
fn only_its_own_log_proves_that_a_host_went_down() {
    let dir = tempfile::tempdir().unwrap();
    let scenario = json!({
        "members": [{}, {}, { "witness": true, "wal_store_bytes": 100_000_000 }],
        "replication": { "standbys": 1, "strict": false },
        "faults": [
            { "at_ms": 15_000, "fault": { "KillHost": { "member": 1, "for_ms": 30_000 } } },
            { "at_ms": 25_000, "fault": { "KillHost": { "member": 0, "for_ms": 70_000 } } },
            { "at_ms": 25_000, "fault": { "LoseLog": { "member": 2 } } },
            { "at_ms": 25_100, "fault": { "KillHost": { "member": 2, "for_ms": 10_000 } } },
        ],
        "heal_at_ms": 120_000,
        "end_at_ms": 200_000,
    });
    let logs = simulated(&scenario, dir.path());
    for (member, kind, says) in
        [("node1", "host-lost", "went down"), ("node2", "unreachable", "had been restarted")]
    {
        let (_, json) = explain_json(&ExplainArgs { all: true, ..page_args(&[logs.join(member)]) });
        let cause = &json["incidents"][0]["cause"];
        assert!(
            cause["kind"] == kind && cause["words"].as_str().unwrap().contains(says),
            "{member}: {cause}"
        );
    }
}

/// As node2 stands, nobody hears anybody any more, for 40 s.
#[test]
fn a_time_in_which_no_member_ran_for_election_is_no_try() {
    let split = |one: Value, other: Value| json!({ "at_ms": 15_030, "fault": { "Split": { "one": one, "other": other, "for_ms": 40_000 } } });
    let pages = pages(&json!({
        "faults": [
            { "at_ms": 15_000, "fault": { "KillPostgres": { "member": 0 } } },
            split(json!([0]), json!([1, 2])),
            split(json!([1]), json!([2])),
        ],
        "heal_at_ms": 60_000,
        "end_at_ms": 80_000,
    }));
    let phases = pages[0]["phases"].as_array().unwrap();
    let longest = |name: &str| {
        let took = phases.iter().filter(|phase| phase["name"] == name).map(|phase| phase["took_ns"].as_i64());
        took.max().flatten().unwrap_or_else(|| panic!("no {name}: {phases:#?}"))
    };
    assert!(longest("earlier tries") < 10_000_000_000, "{phases:#?}");
    assert!(longest("undecided") > 20_000_000_000, "{phases:#?}");
}

/// The host of node1 is lost for 30 s, and nobody else may be promoted: it is elected itself when it is back.
#[test]
fn what_follows_a_quorums_verdict_is_no_detection() {
    for seed in [0, 1, 7] {
        let pages = pages(&json!({
            "seed": seed,
            "members": [{}, { "priority": 0 }, { "witness": true }],
            "live": false,
            "faults": [{ "at_ms": 15_000, "fault": { "KillHost": { "member": 0, "for_ms": 30_000 } } }],
            "heal_at_ms": 50_000,
            "end_at_ms": 70_000,
        }));
        let [page] = pages.as_slice() else { panic!("{pages:#?}") };
        // It is back at 22:14:05.
        assert!(page["began"].as_str().unwrap().starts_with("2023-11-14T22:13:3"), "{page:#}");
        let phases = page["phases"].as_array().unwrap();
        let length = |phase: &Value| phase["took_ns"].as_i64().unwrap() / 1_000_000_000;
        let named = |name: &str| phases.iter().find(|phase| phase["name"] == name);
        let detection = named("detection").unwrap_or_else(|| panic!("{phases:#?}"));
        assert!(length(detection) < 4, "seed {seed}: {phases:#?}");
        // Nobody waited so long for the lease.
        assert!(named("lease").is_none_or(|lease| length(lease) < 6), "seed {seed}: {phases:#?}");
        let undecided = named("undecided").unwrap_or_else(|| panic!("{phases:#?}"));
        assert!((24..30).contains(&length(undecided)), "seed {seed}: {phases:#?}");
        assert_eq!(undecided["what"], "could not run for election: node2 (priority is 0)", "seed {seed}");
    }
}
