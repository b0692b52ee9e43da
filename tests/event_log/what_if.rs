//! `pgfo replay --what-if` says how far the record goes under another configuration, with the margin, and what
//! the simulator makes of the rest.

use crate::replay_support;

use pgfo_cli::replay::ReplayArgs;
use pgfo_cli::replay::WhatIfArgs;
use pgfo_events::{Event, Observation, Record};
use pgfo_host::exit::Exit;
use pgfo_log::{Durability, EventLog, LogOptions, LogReader};
use replay_support::*;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Logs of a real failover.
fn recorded() -> Vec<PathBuf> {
    recorded_as("format_1")
}

fn recorded_as(which: &str) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs");
    ["node1", "node2", "node3"].map(|node| dir.join(format!("{which}_{node}.log"))).into()
}

/// The same logs, marked with the last release's core revision. The recorded part is computed only for rules that this build has,
/// and it compares two runs of them on the real observations.
fn relabelled(dir: &Path) -> Vec<PathBuf> {
    let copy = |original: PathBuf| {
        let mut records: Vec<Record> =
            LogReader::<Event>::open(&original).unwrap().map(Result::unwrap).collect();
        let Event::Observed(Observation::ProcessStarted(start)) = &mut records[0].event else {
            panic!("{original:?}")
        };
        start.core_revision = pgfo_core::BASELINE_REVISION;
        let path = dir.join(original.file_stem().unwrap());
        let log = EventLog::<Event>::open(&path, LogOptions::default()).unwrap().log;
        for batch in records.chunk_by(|_, next| next.cause.is_some()) {
            log.append(batch.to_vec(), Durability::Flushed).unwrap().wait().unwrap();
        }
        log.close().unwrap();
        path
    };
    recorded().into_iter().map(copy).collect()
}

fn what_if(logs: &[PathBuf], changes: &[&str]) -> ReplayArgs {
    let mut args = args(logs);
    let changes = changes.iter().map(|c| (*c).to_owned()).collect();
    args.what_if = WhatIfArgs { changes, runs: Some(8), ..args.what_if };
    args
}

fn answer(logs: &[PathBuf], changes: &[&str]) -> (Exit, Value) {
    let (exit, mut json) = replay_json(&what_if(logs, changes));
    (exit, json["cases"][0].take())
}

#[track_caller]
fn part<'a>(case: &'a Value, member: &str) -> &'a Value {
    let parts = case["recorded"].as_array().unwrap();
    parts.iter().find(|p| p["member"] == member).unwrap_or_else(|| panic!("nothing of {member}: {parts:?}"))
}

#[test]
fn the_same_configuration_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let crash = json!({ "at_ms": 15_000, "fault": { "KillPostgres": { "member": 0 } } });
    let scenario = json!({ "members": [{}, {}, {}], "faults": [crash], "heal_at_ms": 20_000, "end_at_ms": 30_000, "live": false });
    let (exit, case) =
        answer(&[simulated(&scenario, dir.path())], &["lease.duration=5s", "escalation.attempts=3"]);
    assert_eq!(exit, Exit::Ok, "{case:#}");
    for member in ["node1", "node2", "node3"] {
        let part = part(&case, member);
        assert_eq!((&part["differs_at"], &part["not_derived"]), (&Value::Null, &Value::Null), "{case:#}");
    }
    assert_eq!(case["modelled_as_recorded"], case["modelled_what_if"], "{case:#}");
    assert_eq!(case["fault"], "the postmaster of node1 exited");
}

#[test]
fn an_incident_of_an_older_release_is_only_modelled() {
    let (exit, out, _) = replay(&what_if(&recorded_as("revision_4"), &["node2.failover.priority=0"]));
    assert!(out.contains("node2: not replayed: this needs the release that recorded the incident"), "{out}");
    assert!(exit == Exit::Ok && out.contains("modelled, what if    8 of 8     node3"), "{out}");
}

#[test]
fn a_member_that_may_not_run_for_election_leaves_it_to_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let (_, case) = answer(&relabelled(dir.path()), &["node2.failover.priority=0"]);
    let node2 = part(&case, "node2");
    let would = node2["what_if"]["text"].as_str().unwrap();
    assert!(would.starts_with("node2 does not run for election: priority is 0"), "{would}");
    assert_eq!(node2["recorded"], Value::Null);
    // node3 had planned to stand 200 ms after node2, and is the first now.
    let node3 = part(&case, "node3");
    assert_eq!(
        (&node3["differs_at"], &node3["earlier_by_ns"]),
        (&64.into(), &200_000_000.into()),
        "{node3:#}"
    );
    assert_eq!(part(&case, "node1")["differs_at"], Value::Null);
    assert_eq!(case["modelled_as_recorded"]["promoted"], 8, "{case:#}");
    assert_eq!(
        (&case["modelled_what_if"]["promoted"], &case["modelled_what_if"]["who"]),
        (&8.into(), &"node3".into())
    );
}

#[test]
fn fewer_massages_conclude_earlier_by_what_the_record_shows() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.begin();
    cluster.node(NODE1).postgres = None;
    cluster.probe(NODE2, NODE1, pgfo_events::ProbeKind::Heartbeat);
    for massage in 1..=3 {
        cluster.advance_millis(310);
        cluster.probe(NODE2, NODE1, pgfo_events::ProbeKind::Massage(massage));
    }
    let logs = write_all(&mut cluster, dir.path());
    let (_, case) = answer(&logs, &["attempts=2"]);
    let node2 = part(&case, "node2");
    assert_eq!(node2["earlier_by_ns"], 310_000_000, "{node2:#}");
    assert_eq!(node2["assumed"], false);
    let would = node2["what_if"]["text"].as_str().unwrap();
    assert!(would.starts_with("node2 reports node1 as unreachable"), "{would}");
    // The other way round the record does not say when.
    let (_, case) = answer(&logs, &["attempts=5"]);
    let node2 = part(&case, "node2");
    assert_eq!((&node2["what_if"], &node2["earlier_by_ns"]), (&Value::Null, &Value::Null), "{node2:#}");
    assert!(node2["recorded"]["text"].as_str().unwrap().starts_with("node2 reports node1 as unreachable"));
    let (_, out, _) = replay(&what_if(&logs, &["attempts=5"]));
    assert!(
        out.contains("    the log does not show whether this decision would have been made later\n"),
        "{out}"
    );
}

#[test]
fn a_silent_a_slow_and_an_absent_member() {
    let dir = tempfile::tempdir().unwrap();
    let logs = relabelled(dir.path());
    let (_, case) = answer(&logs, &["drop=node3"]);
    let node2 = part(&case, "node2");
    // It would have waited for node3's testimony until the time-out of 150 ms.
    assert_eq!((&node2["differs_at"], &node2["assumed"]), (&61.into(), &true.into()), "{node2:#}");
    let later = node2["earlier_by_ns"].as_i64().unwrap();
    assert!((-150_000_000..-100_000_000).contains(&later), "{later}");
    assert_eq!(case["modelled_what_if"]["promoted"], 8, "{case:#}");
    assert_eq!(case["worse"], json!(["later"]), "{case:#}");
    assert_eq!(answer(&recorded(), &["drop=node3"]).0, Exit::Degraded);

    let (_, case) = answer(&logs, &["delay=node2:300ms"]);
    let node1 = part(&case, "node1");
    assert_eq!(
        (&node1["differs_at"], &node1["earlier_by_ns"]),
        (&86.into(), &Value::from(-300_000_000)),
        "{node1:#}"
    );
    // What the others answer comes later, for node2's question came later: it does not wait so long.
    assert_ne!(part(&case, "node2")["differs_at"], Value::Null, "{case:#}");

    // Nobody answers what nobody heard it ask: it does not win.
    let (_, case) = answer(&logs, &["drop=node2"]);
    let node2 = part(&case, "node2");
    assert_ne!(node2["differs_at"], Value::Null, "{node2:#}");

    // What the others tell of node2's term would not have been.
    for change in ["remove=node2", "drop=node2"] {
        let (_, case) = answer(&logs, &[change]);
        let reported = case["recorded"].to_string();
        assert!(!reported.contains("node2 is the primary"), "{change}: {case:#}");
    }

    let (_, case) = answer(&logs, &["remove=node3"]);
    assert_eq!(case["recorded"].as_array().unwrap().len(), 2, "node3 is not there to decide: {case:#}");
    assert_eq!(case["modelled_what_if"]["who"], "node2", "{case:#}");
    for change in ["remove=node3", "node3.votes=false"] {
        let (_, case) = answer(&logs, &[change]);
        let reported = case["recorded"].to_string();
        assert!(
            !reported.contains("of 3 voters") || reported.contains("of 2 voters"),
            "{change}: {reported}"
        );
    }
}

/// Without node3, node2 would not have planned to run for election. Its refusal is not a delayed plan.
#[test]
fn a_decision_is_not_measured_against_one_of_another_kind() {
    let dir = tempfile::tempdir().unwrap();
    let logs = [struck(json!({ "KillHost": { "member": 0, "for_ms": 20_000 } }), dir.path())];
    let (_, case) = answer(&logs, &["drop=node3"]);
    let node2 = part(&case, "node2");
    let side = |name: &str| (node2[name]["after_ns"].as_i64(), node2[name]["text"].as_str().unwrap());
    let (was, would) = (side("recorded"), side("what_if"));
    assert!(was.1.starts_with("node2 will run for election in "), "{node2:#}");
    assert!(would.1.starts_with("node2 did not run for election: "), "{node2:#}");
    assert_eq!(node2["earlier_by_ns"], Value::Null, "{node2:#}");
    let apart = pgfo_log::analysis::span(would.0.unwrap() - was.0.unwrap());
    let (_, out, _) = replay(&what_if(&logs, &["drop=node3"]));
    let reported = &out[out.find("  node2: ").unwrap()..out.find("  node3: ").unwrap()];
    let says = format!(
        "    the first decision would not have been made; the second would have been made instead, {apart} later\n"
    );
    assert!(reported.ends_with(&says), "{reported}");
}

#[test]
fn a_primary_that_came_back_was_struck_by_the_same_fault() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut cluster = crashed_host();
    let before = write_all(&mut cluster, dirs[0].path());
    come_back(&mut cluster);
    let after = write_all(&mut cluster, dirs[1].path());
    let reported = |logs: &[PathBuf]| {
        let mut args = what_if(logs, &["lease.duration=5s"]);
        args.what_if.term = Some(2);
        let (exit, json) = replay_json(&args);
        let case = &json["cases"][0];
        assert_eq!(case["fault"], "the host of node1 went down, including its daemon", "{case:#}");
        (
            exit,
            case["happened"].clone(),
            case["modelled_as_recorded"].clone(),
            case["modelled_what_if"].clone(),
        )
    };
    assert_eq!(reported(&before), reported(&after));
}

/// One fault, 15 s after the beginning, in a cluster of three.
fn struck(fault: Value, dir: &Path) -> PathBuf {
    simulated(&json!({ "rebuild_ms": null, "faults": [{ "at_ms": 15_000, "fault": fault }] }), dir)
}

/// The least and the most that it took from the fault, seconds, as recorded, and the modelled medians.
fn took(case: &Value) -> [f64; 4] {
    let happened = &case["happened"];
    let modelled = [&case["modelled_as_recorded"]["median_ns"], &case["modelled_what_if"]["median_ns"]];
    let [old, new] = modelled;
    let all = [&happened["after_min_ns"], &happened["after_max_ns"], old, new];
    all.map(|nanos| nanos.as_f64().unwrap_or_else(|| panic!("{case:#}")) / 1e9)
}

#[test]
fn a_guard_that_did_its_duty_is_not_the_fault() {
    let dir = tempfile::tempdir().unwrap();
    let split = json!({ "Split": { "one": [0], "other": [1, 2], "for_ms": 10_000 } });
    let (exit, case) = answer(&[struck(split, dir.path())], &["lease.duration=8s"]);
    assert_eq!(case["fault"], "node1 was cut off from node2 and node3", "{case:#}");
    let [least, most, old, new] = took(&case);
    assert!(least < 4.75 && 4.75 < most && most - least < 2.0, "it took 4.75 s: {case:#}");
    assert!((old - 4.75).abs() < 1.0 && (2.0..4.0).contains(&(new - old)), "{case:#}");
    assert_eq!((exit, &case["worse"]), (Exit::Degraded, &json!(["later", "more-lost"])), "{case:#}");

    // Without its log nobody can tell that from a host that was lost, which would have lost nothing more.
    let others = ["node2", "node3"].map(|member| dir.path().join("logs").join(member));
    let (_, case) = answer(&others, &["lease.duration=8s"]);
    let fault = case["fault"].as_str().unwrap_or_else(|| panic!("{case:#}"));
    assert!(fault.starts_with("node1 went down or was isolated from all other members; "), "{fault}");
    assert_eq!(case["worse"], json!(["later", "more-lost"]), "{case:#}");
}

#[test]
fn a_primary_that_had_stayed_and_is_down_for_good_is_worse() {
    let dir = tempfile::tempdir().unwrap();
    let split = json!({ "Split": { "one": [0], "other": [1, 2], "for_ms": 3_000 } });
    let manual = json!({ "automatic": false });
    let scenario = json!({ "members": [manual, manual, manual], "live": false, "heal_at_ms": 30_000,
        "end_at_ms": 60_000, "faults": [{ "at_ms": 15_000, "fault": split }] });
    let logs = [simulated(&scenario, dir.path())];
    let (exit, case) = answer(&logs, &["lease.duration=3600ms"]);
    assert_eq!((exit, &case["worse"]), (Exit::Degraded, &json!(["no-primary"])), "{case:#}");
    let fenced = |what: &str| case[what]["fenced"].as_u64();
    assert!(fenced("modelled_as_recorded") < Some(4) && fenced("modelled_what_if") > Some(4), "{case:#}");
    let (_, out, _) = replay(&what_if(&logs, &["lease.duration=3600ms"]));
    assert!(
        out.contains("  primary fenced  ") && out.contains(" runs end without a writable primary\n"),
        "{out}"
    );
    assert!(out.ends_with("1 of 1 outcomes worse\n"), "{out}");
    let (exit, case) = answer(&logs, &["lease.duration=6s"]);
    assert_eq!((exit, &case["worse"]), (Exit::Ok, &json!([])), "{case:#}");
}

#[test]
fn each_incident_answers_for_itself() {
    let dir = tempfile::tempdir().unwrap();
    let lost = |at_ms: u64, member: u8| json!({ "at_ms": at_ms, "fault": { "KillHost": { "member": member, "for_ms": 20_000 } } });
    let scenario =
        json!({ "faults": [lost(15_000, 0), lost(90_000, 1)], "heal_at_ms": 120_000, "end_at_ms": 180_000 });
    let logs = simulated(&scenario, dir.path());
    let margins = |case: &Value| {
        let parts = case["recorded"].as_array().unwrap();
        for part in parts.iter().filter(|part| !part["differs_at"].is_null()) {
            let after_s = part["what_if"]["after_ns"].as_f64().unwrap_or_else(|| panic!("{case:#}")) / 1e9;
            assert!((0.0..5.0).contains(&after_s), "{case:#}");
        }
        let members: Vec<&str> = parts.iter().filter_map(|part| part["member"].as_str()).collect();
        let earlier = parts.iter().filter(|part| part["earlier_by_ns"] == 300_000_000).count();
        (members.join(" "), earlier)
    };
    for term in [2, 3] {
        let mut asked = what_if(std::slice::from_ref(&logs), &["escalation.attempts=2"]);
        asked.what_if.term = Some(term);
        let (_, json) = replay_json(&asked);
        assert_eq!(margins(&json["cases"][0]), ("node1 node2 node3".to_owned(), 2), "term {term}: {json:#}");
    }
    let (_, out, _) = replay(&what_if(std::slice::from_ref(&logs), &["escalation.attempts=2"]));
    assert!(out.contains(": 1 more incident; use --every-incident to evaluate all\n"), "{out}");

    // As files, two of each member, they are asked about both, and each answers from its own. What both hold counts once.
    let files = dir.path().join("incidents");
    std::fs::create_dir(&files).unwrap();
    let halves = [["--to", "2023-11-14T22:14:42Z"], ["--from", "2023-11-14T22:14:30Z"]];
    for (member, half) in ["node1", "node2", "node3"].into_iter().flat_map(|m| halves.map(|half| (m, half))) {
        let mut export = Command::new(env!("CARGO_BIN_EXE_pgfo"));
        export.args(["incident", "export", "--out"]).arg(&files).args(half).arg(logs.join(member));
        let done = export.output().unwrap();
        assert!(done.status.success(), "{member}, {half:?}: {}", String::from_utf8_lossy(&done.stderr));
    }
    // Each part is audited, and their story is told once.
    let (exit, json) = replay_json(&args(std::slice::from_ref(&files)));
    assert_eq!((exit, json["logs"].as_array().unwrap().len()), (Exit::Ok, 6), "{json:#}");
    let lines = json["timeline"].as_array().unwrap();
    let reported: std::collections::BTreeSet<String> =
        lines.iter().map(|line| format!("{}#{}", line["member"], line["seq"])).collect();
    assert_eq!(reported.len(), lines.len());
    let (_, json) = replay_json(&what_if(&[files], &["escalation.attempts=2"]));
    let cases = json["cases"].as_array().unwrap();
    assert_eq!(cases.len(), 2, "{json:#}");
    // The last that node2 recorded before its host was lost is in its first file.
    let members = ["node1 node2 node3", "node1 node3"];
    for (case, members) in cases.iter().zip(members) {
        assert_eq!(margins(case), (members.to_owned(), 2), "{case:#}");
    }
}

#[test]
fn a_model_that_is_not_like_the_record_lets_nothing_pass() {
    let dir = tempfile::tempdir().unwrap();
    // node2's PostgreSQL is down and stays so: after a while node3, which lags, takes over.
    let faults = json!([
        { "at_ms": 14_000, "fault": { "LagStandby": { "member": 2, "for_ms": 60_000 } } },
        { "at_ms": 19_000, "fault": { "StopPostgres": { "member": 1, "for_ms": 60_000 } } },
        { "at_ms": 20_000, "fault": { "KillPostgres": { "member": 0 } } },
    ]);
    let scenario = json!({ "postgres_restart_ms": null, "rebuild_ms": null, "heal_at_ms": 90_000,
        "end_at_ms": 180_000, "faults": faults });
    let logs = simulated(&scenario, dir.path());
    let (exit, case) = answer(std::slice::from_ref(&logs), &["lease.duration=8s"]);
    assert_eq!(exit, Exit::Degraded, "{case:#}");
    let why = case["not_reproduced"].as_str().unwrap_or_else(|| panic!("{case:#}"));
    assert!(why.ends_with(": node3 took over, but in the simulations it was mostly node2"), "{why}");
    let (_, out, _) = replay(&what_if(&[logs], &["lease.duration=8s"]));
    assert!(out.ends_with("0 of 1 outcomes worse, 1 unknown\n"), "{out}");
}

/// Two data members and a witness that keeps WAL, in quorum mode. The faults are listed with their times.
fn with_wal_store(faults: &[(u64, Value)], dir: &Path) -> [PathBuf; 1] {
    let faults: Vec<Value> =
        faults.iter().map(|(at_ms, fault)| json!({ "at_ms": at_ms, "fault": fault })).collect();
    let scenario = json!({ "members": [{}, {}, { "witness": true, "wal_store_bytes": 1 << 30 }],
        "replication": { "standbys": 1 }, "live": false, "rebuild_ms": null, "started_by_pgfo": true,
        "heal_at_ms": 90_000, "end_at_ms": 90_000, "faults": faults });
    [simulated(&scenario, dir)]
}

fn host_lost(member: u8, for_ms: u64) -> Value {
    json!({ "KillHost": { "member": member, "for_ms": for_ms } })
}

#[test]
fn incidents_under_quorum_commit_are_reproduced() {
    let split = json!({ "Split": { "one": [0], "other": [1, 2], "for_ms": 99_000 } });
    let lag = json!({ "LagStandby": { "member": 1, "for_ms": 9_000 } });
    let full = json!({ "WalStoreFull": { "member": 2, "for_ms": 99_000 } });
    let lost = || (30_000, host_lost(0, 99_000));
    for (faults, winner) in [
        (vec![lost()], Some("node2")),
        (vec![(30_000, split)], Some("node2")),
        (vec![(30_000, json!({ "KillPostgres": { "member": 0 } }))], Some("node2")),
        (vec![(27_000, lag), lost()], Some("node2")),
        (vec![(15_000, host_lost(1, 40_000)), lost()], Some("node2")),
        (vec![(24_000, host_lost(1, 5_000)), lost()], Some("node2")),
        (vec![lost(), (30_000, host_lost(2, 20_000))], Some("node2")),
        // The primary was the only copy, so the election waits for it.
        (vec![(12_000, full.clone()), (15_000, host_lost(1, 20_000)), lost()], None),
        (vec![(12_000, full), (15_000, host_lost(1, 20_000)), (30_000, host_lost(0, 25_000))], Some("node1")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let (exit, case) = answer(&with_wal_store(&faults, dir.path()), &["lease.duration=5s"]);
        let modelled = &case["modelled_as_recorded"];
        assert_eq!((exit, modelled["who"].as_str()), (Exit::Ok, winner), "{faults:?}: {case:#}");
        assert_eq!(modelled["lost_most_bytes"], json!(winner.map(|_| 0)), "{faults:?}: {case:#}");
    }
}

#[test]
fn the_replication_settings_can_be_changed() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let logs =
        with_wal_store(&[(15_000, host_lost(1, 20_000)), (30_000, host_lost(0, 99_000))], dirs[0].path());
    let (exit, case) = answer(&logs, &["replication.mode=asynchronous"]);
    assert_eq!((exit, &case["worse"]), (Exit::Degraded, &json!(["more-lost"])), "{case:#}");
    assert!(case["not_replayed"].is_string() && case["recorded"] == json!([]), "{case:#}");
    let (_, case) = answer(&logs, &["remove=witness3"]);
    assert_eq!(case["worse"], json!(["no-take-over"]), "{case:#}");

    let logs =
        [struck(json!({ "Split": { "one": [0], "other": [1, 2], "for_ms": 10_000 } }), dirs[1].path())];
    let (_, case) = answer(&logs, &["replication.mode=quorum", "replication.policy=strict"]);
    assert!(case["modelled_as_recorded"]["lost_median_bytes"].as_u64() > Some(0), "{case:#}");
    assert_eq!(case["modelled_what_if"]["lost_most_bytes"], 0, "{case:#}");
    let (exit, _, err) = replay(&what_if(&logs, &["replication.standbys=2"]));
    assert!(exit == Exit::Usage && err.contains("add replication.mode=quorum"), "{err}");
}

#[test]
fn recorded_and_modelled_count_from_the_fault() {
    let dir = tempfile::tempdir().unwrap();
    let lost = json!({ "KillHost": { "member": 0, "for_ms": 20_000 } });
    let logs = struck(lost, dir.path());
    let (_, case) = answer(std::slice::from_ref(&logs), &["rank_delay=300ms"]);
    let [least, most, old, _] = took(&case);
    assert!(least <= old + 0.5 && old <= most + 0.5 && most - least < 2.0, "{case:#}");
    let (_, out, _) = replay(&what_if(std::slice::from_ref(&logs), &["rank_delay=300ms"]));
    assert!(out.contains("  after the fault  "), "{out}");
    // A host that was lost wrote until then: the page has the same upper bound.
    let (_, page) = explain_json(&page_args(&[logs]));
    let outage = &page["incidents"][0]["write_outage"];
    assert_eq!(outage["at_most_ns"], case["happened"]["after_max_ns"], "{outage:#}");
}

#[test]
fn what_is_not_understood_is_an_error_with_a_suggestion() {
    let logs = recorded();
    for (change, says) in [
        ("escalation.attempt=5", "did you mean \"escalation.attempts\"?"),
        ("attempt=5", "did you mean \"attempts\"?"),
        ("interval=1s", "heartbeat.interval, escalation.interval"),
        ("lease.duration=8", "needs a unit"),
        ("lease.duration=8", "lease.duration=8: "),
        ("foo=1", "\"foo\" is not a key that affects decisions; valid keys are heartbeat.interval, "),
        ("drop=nod3", "did you mean \"node3\"?"),
        ("delay=node2", "write delay=NAME:300ms"),
        ("node2.lease.duration=8s", "the same for all members"),
        ("escalation.attempts", "write KEY=VALUE"),
        ("failover.mode=auto", "the value must be automatic or manual"),
        ("remove=node1", "cannot remove node1: it was the primary"),
        (
            "node7.failover.priority=0",
            "\"node7\" is not a member of this cluster; the members are node1, node2, node3",
        ),
        (
            "node9.mode=manual",
            "\"node9\" is not a member of this cluster; the members are node1, node2, node3",
        ),
        ("failovr.priority=0", "did you mean \"failover.priority\"?"),
    ] {
        let (exit, out, err) = replay(&what_if(&logs, &[change]));
        assert_eq!((exit, out.as_str()), (Exit::Usage, ""), "{change}");
        assert!(err.starts_with("error: ") && err.contains(says), "{change}: {err}");
    }
}

#[test]
fn several_changes_may_follow_each_other() {
    let changes = ["rank_delay=300ms", "lease.duration=6s"];
    let one_by_one = replay(&what_if(&recorded(), &changes));
    let mut logs = recorded();
    logs.insert(0, changes[1].into());
    assert_eq!(replay(&what_if(&logs, &changes[..1])), one_by_one);
    logs[0] = "lease.duraton=6s".into();
    let (exit, _, err) = replay(&what_if(&logs, &changes[..1]));
    assert!(exit == Exit::Usage && err.contains("did you mean \"lease.duration\"?"), "{err}");
    let (exit, _, err) = replay(&what_if(&[changes[1].into()], &changes[..1]));
    assert!(exit == Exit::Usage && err.contains("no event log was specified"), "{err}");
}

#[test]
fn an_answer_from_damaged_logs_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let (mut logs, file) = (recorded(), dir.path().join("cut"));
    let bytes = std::fs::read(&logs[1]).unwrap();
    std::fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
    logs[1].clone_from(&file);
    let says = format!("Do not rely on {}: ", file.display());

    let asked = what_if(&logs, &["lease.duration=8s"]);
    let (exit, out, err) = replay(&asked);
    assert!(exit == Exit::Unreadable && out.starts_with(&says), "{out}{err}");
    assert!(out.contains("unreadable from record #") && out.contains("What if lease.duration=8s"), "{out}");
    let (exit, json) = replay_json(&asked);
    let damaged: Vec<&Value> =
        json["logs"].as_array().unwrap().iter().filter(|log| log["verdict"] == "unreadable").collect();
    assert!(exit == Exit::Unreadable && damaged.len() == 1, "{json:#}");
    assert!(damaged[0]["damage"]["seq"].is_u64(), "{json:#}");

    // Nothing is left to ask.
    let (exit, out, err) = replay(&what_if(&[file], &["lease.duration=8s"]));
    assert_eq!((exit, out.as_str()), (Exit::Unreadable, ""), "{err}");
    assert!(err.starts_with(&says) && err.contains("unreadable from record #1 on"), "{err}");
    assert!(err.ends_with("copy the complete logs again, or export them again\n"), "{err}");
}

#[test]
fn what_no_daemon_takes_is_refused_in_its_words() {
    let logs = recorded();
    for (change, says) in [
        (
            "lease.duration=100ms",
            "error: fencing.reserve: the reserve 500ms is not less than half of lease.duration 100ms; lower it below \
             50ms, or raise lease.duration\n",
        ),
        (
            "fencing.reserve=10s",
            "error: fencing.reserve: the reserve 10s is not less than half of lease.duration 5s",
        ),
        ("heartbeat.interval=24h", "error: lease.duration: the primary can use "),
    ] {
        let (exit, out, err) = replay(&what_if(&logs, &[change]));
        assert_eq!((exit, out.as_str()), (Exit::Usage, ""), "{change}");
        assert!(err.starts_with(says), "{change}: {err}");
    }
    for (changes, says) in [
        (
            ["lease.duration=8s", "lease.duration=9s"],
            "lease.duration is given two different values; specify only one",
        ),
        (["remove=node3", "drop=node3"], "cannot both remove node3 and drop or delay its messages"),
    ] {
        let (exit, _, err) = replay(&what_if(&logs, &changes));
        assert!(exit == Exit::Usage && err.contains(says), "{changes:?}: {err}");
    }
    // Values that go together are taken together.
    let (exit, _, err) = replay(&what_if(&logs, &["lease.duration=20s", "fencing.reserve=2s"]));
    assert!(exit != Exit::Usage && err.is_empty(), "{err}");
}

#[test]
fn a_set_without_an_incident_is_a_line_and_no_error() {
    let (calm, failed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::new();
    cluster.begin();
    write_all(&mut cluster, calm.path());
    write_all(&mut failover(), failed.path());
    let sets = [calm.path().to_owned(), failed.path().to_owned()];
    let (exit, json) = replay_json(&what_if(&sets, &["rank_delay=300ms"]));
    assert_eq!(exit, Exit::Ok, "{json:#}");
    assert_eq!(json["cases"].as_array().unwrap().len(), 1, "{json:#}");
    assert_eq!(json["left_out"][0]["set"], calm.path().to_str().unwrap(), "{json:#}");
    let (_, out, _) = replay(&what_if(&sets, &["rank_delay=300ms"]));
    let line = format!(
        "\n{}: no incident: no member reported a primary as down in these logs\n",
        calm.path().display()
    );
    assert!(out.contains(&line), "{out}");
    // Of quiet logs alone there is nothing to answer, and nothing to fail for.
    let (exit, out, err) = replay(&what_if(&sets[..1], &["rank_delay=300ms"]));
    assert!(exit == Exit::Ok && err.is_empty() && out.contains(": no incident: "), "{out}{err}");
    // What no set has was asked for by mistake.
    let mut asked = what_if(&sets, &["rank_delay=300ms"]);
    asked.what_if.term = Some(99);
    let (exit, out, err) = replay(&asked);
    assert_eq!((exit, out.as_str()), (Exit::Usage, ""), "{err}");
    assert!(err.contains("no such incident"), "{err}");
}

#[test]
fn one_log_alone_is_recorded_only() {
    let dir = tempfile::tempdir().unwrap();
    let (_, out, _) = replay(&what_if(&relabelled(dir.path())[2..], &["rank_delay=50ms"]));
    assert!(out.contains("node3: decisions are the same until record #64"), "{out}");
    assert!(out.contains("this decision would have been made 150.0 ms earlier"), "{out}");
    assert!(out.contains("not modelled: the event log of node2 is missing"), "{out}");
    assert!(out.ends_with("0 of 1 outcomes worse, 1 unknown\n"), "{out}");
    let (exit, ..) = replay(&what_if(&recorded()[2..], &["rank_delay=50ms"]));
    assert_eq!(exit, Exit::Degraded, "an outcome that is not known does not pass");
}

/// A configuration of these members, as one writes it.
fn configuration(members: &[&str], mode: &str) -> String {
    let members = members.iter().map(|name| {
        let what =
            if name.starts_with("witness") { "role = \"witness\"" } else { "conninfo = \"host=127.0.0.1\"" };
        let port = 7_000 + name.len() + usize::from(name.as_bytes()[name.len() - 1]);
        format!("[[member]]\nname = {name:?}\naddress = \"127.0.0.1:{port}\"\n{what}\n")
    });
    format!(
        "[cluster]\nname = \"main\"\n[node]\nname = \"node1\"\nrun_directory = \"/run/pgfo\"\n\
         [log]\ndirectory = \"/var/lib/pgfo\"\n[failover]\nmode = {mode:?}\n\
         [postgres]\nconninfo = \"host=/tmp\"\ndata_directory = \"/data\"\nbin_directory = \"/bin\"\n{}",
        members.collect::<String>()
    )
}

#[test]
fn all_of_a_configuration_file_counts() {
    let dir = tempfile::tempdir().unwrap();
    write_all(&mut failover(), dir.path());
    let file = dir.path().join("pgfo.toml");
    let ask = |members: &[&str], mode: &str| {
        std::fs::write(&file, configuration(members, mode)).unwrap();
        let logs = ["node1", "node2", "node3"].map(|name| dir.path().join(name));
        let mut asked = what_if(&logs, &[]);
        asked.what_if.config = Some(file.clone());
        asked
    };
    let promoted = |members: &[&str], mode: &str| {
        let (exit, json) = replay_json(&ask(members, mode));
        let modelled = &json["cases"][0]["modelled_what_if"];
        (exit, modelled["promoted"].clone(), modelled["who"].clone())
    };
    let all = ["node1", "node2", "node3"];
    assert_eq!(promoted(&all, "automatic"), (Exit::Ok, json!(8), json!("node3")));
    // Who is not in it is not there.
    assert_eq!(promoted(&["node1", "node2"], "automatic"), (Exit::Ok, json!(8), json!("node2")));
    // Every member's file says so.
    assert_eq!(promoted(&all, "manual"), (Exit::Degraded, json!(0), Value::Null));
    let (exit, _, err) = replay(&ask(&["node1", "node2", "node4"], "automatic"));
    let says = "pgfo.toml: member.name: \"node4\" is not a member of this cluster; the members are node1, node2, node3; did you mean";
    assert!(exit == Exit::Usage && err.contains(says), "{err}");
    let mut part = ask(&all, "automatic");
    part.from = Some("3".parse().unwrap());
    let (exit, _, err) = replay(&part);
    assert!(exit == Exit::Usage && err.contains("use --at or --term to select the incident"), "{err}");
}

#[test]
fn several_sets_of_logs_against_one_configuration() {
    let dir = tempfile::tempdir().unwrap();
    write_all(&mut failover(), dir.path());
    let real = tempfile::tempdir().unwrap();
    for log in recorded() {
        std::fs::copy(&log, real.path().join(log.file_name().unwrap())).unwrap();
    }
    let sets = [real.path().to_owned(), dir.path().to_owned()];
    let (exit, json) = replay_json(&what_if(&sets, &["rank_delay=300ms"]));
    let cases = json["cases"].as_array().unwrap();
    assert_eq!(cases.len(), 2, "{json:#}");
    assert!(cases.iter().all(|c| c["modelled_what_if"]["promoted"] == 8), "{json:#}");
    assert!(exit == Exit::Ok && json["exit"] == exit.code(), "{json:#}");
    let (_, table, _) = replay(&what_if(&sets, &["rank_delay=300ms"]));
    assert_eq!(table.lines().filter(|l| l.contains("modelled, what if")).count(), 2, "{table}");
    assert!(table.ends_with("no outcome is worse\n"), "{table}");
}
