//! The readers of a long log skip its quiet periods, say so, and report the same as from the whole log.

use crate::log_support::{copy_dir, wait_until};
use crate::replay_support::*;

use pgfo_cli::explain::ExplainArgs;
use pgfo_events::{Event, MemberId};
use pgfo_host::exit::Exit;
use pgfo_log::retention::{Indexer, QUIET_DIR, open_after, quiet_periods, seal_state, states_at};
use pgfo_log::{EventLog, LogOptions};
use pgfo_replay::Seq;
use pgfo_simulator::Scenario;
use pgfo_system::control::{ControlServer, Incoming, LIVE_LOG_LINK, Request};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

const MINUTE_MS: u64 = 60_000;

/// Returns the directory with the logs of a cluster that has these faults, each at its minute.
fn history(dir: &Path, minutes: u64, faults: &[(u64, Value)]) -> PathBuf {
    let faults: Vec<Value> =
        faults.iter().map(|(minute, fault)| json!({ "at_ms": minute * MINUTE_MS, "fault": fault })).collect();
    let scenario = json!({
        "members": [{}, {}, {}], "write_every_ms": 5000, "faults": faults,
        "heal_at_ms": (minutes - 2) * MINUTE_MS, "end_at_ms": minutes * MINUTE_MS,
    });
    std::fs::create_dir_all(dir).unwrap();
    simulated(&scenario, dir)
}

fn host_killed(for_ms: u64) -> Value {
    json!({ "KillHost": { "member": 0, "for_ms": for_ms } })
}

/// Returns a copy of the logs without their indexes.
fn without_index(logs: &Path) -> PathBuf {
    let whole = logs.with_file_name("whole");
    copy_dir(logs, &whole);
    for log in std::fs::read_dir(&whole).unwrap() {
        std::fs::remove_dir_all(log.unwrap().path().join(QUIET_DIR)).unwrap();
    }
    whole
}

fn report(log: &Path) -> Value {
    let (exit, report) = explain_json(&ExplainArgs { all: true, ..page_args(&[log.to_owned()]) });
    assert_eq!(exit, Exit::Ok, "{report:#}");
    report
}

/// Returns how many records a report has read, and how many it has skipped.
fn counts(report: &Value) -> (u64, u64) {
    let logs = report["logs"].as_array().unwrap();
    let sum = |key: &str| logs.iter().filter_map(|log| log[key].as_u64()).sum();
    (sum("records"), sum("records_skipped"))
}

fn assert_same(skimmed: &Value, whole: &Value) {
    let ((read, skipped), all) = (counts(skimmed), counts(whole));
    assert!(skipped > 0, "{:#}", skimmed["logs"]);
    assert_eq!((read + skipped, 0), all);
    assert_eq!(format!("{:#}", skimmed["incidents"]), format!("{:#}", whole["incidents"]));
}

fn exported(log: &Path, more: &[&str]) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    let mut command = Command::new(env!("CARGO_BIN_EXE_pgfo"));
    let output = command.args(["incident", "export"]).arg(log).args(more).arg("--out").arg(&file).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
    std::fs::read(file).unwrap()
}

#[test]
fn the_reports_are_those_of_the_whole_logs() {
    let dir = tempfile::tempdir().unwrap();
    // The first primary returns long after its failover. The later cut leaves one member's log quiet.
    let cut = json!({ "Split": { "one": [1], "other": [2], "for_ms": 20_000 } });
    let logs = history(dir.path(), 50, &[(12, host_killed(12 * MINUTE_MS)), (37, cut)]);
    let whole = without_index(&logs);
    for log in ["", "node1", "node2", "node3/events.db"] {
        assert_same(&report(&logs.join(log)), &report(&whole.join(log)));
    }
    let all = report(&whole);
    let incidents = all["incidents"].as_array().unwrap();
    assert!(incidents.len() >= 2, "{all:#}");
    let at = Some(incidents[0]["began"].as_str().unwrap().parse().unwrap());
    let told = |logs: &Path, at, term| explain(&ExplainArgs { at, term, ..page_args(&[logs.to_owned()]) });
    for (at, term) in [(None, None), (at, None), (None, incidents[0]["won_term"].as_u64())] {
        let ((exit, page, note), (_, expected, no_note)) = (told(&logs, at, term), told(&whole, at, term));
        // The count of lost messages before the report covers only the records that were read.
        let from_title = |page: &str| page[page.find("Incident ").unwrap()..].to_owned();
        assert_eq!((exit, from_title(&page), no_note.as_str()), (Exit::Ok, from_title(&expected), ""));
        assert!(note.contains("`pgfo replay` verifies whole logs"), "{note}");
    }
    for more in [&[][..], &["--from", "12000", "--to", "12100"]] {
        assert!(exported(&logs.join("node2"), more) == exported(&whole.join("node2"), more), "{more:?}");
    }
}

#[test]
fn a_member_that_noticed_nothing_of_an_incident_is_read_at_that_time() {
    let dir = tempfile::tempdir().unwrap();
    let logs = history(dir.path(), 15, &[(8, json!({ "Cut": { "from": [0], "to": [2], "for_ms": 1200 } }))]);
    let report = report(&logs);
    let began = report["incidents"][0]["began_ns"].as_i64().unwrap();
    let [period] = quiet_periods(&logs.join("node2")).unwrap()[..] else { panic!("{report:#}") };
    assert!((period.began.0..period.ended.0).contains(&began), "{period:?}");
    assert_eq!(counts(&report).1, 0);
}

#[test]
fn the_records_read_do_not_grow_with_the_age_of_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let counts_of = |minutes: u64| {
        let logs = history(&dir.path().join(minutes.to_string()), minutes, &[(10, host_killed(20_000))]);
        let last = open_after(&logs.join("node2"), |_| true).unwrap().map(Result::unwrap).count();
        (counts(&report(&logs)), last)
    };
    let (((short, _), _), ((long, skipped), last)) = (counts_of(20), counts_of(44));
    assert!(long < short * 5 / 4 && skipped > 2 * long, "{short} and {long} read, {skipped} skipped");
    assert!(last < 8_000, "{last} records follow the index");
}

/// Serves the exports of the log in `dir` as its daemon does, and returns the report and the number of records sent.
fn report_of_live(dir: &Path) -> (Value, u64) {
    let log = EventLog::<Event>::open(dir, LogOptions::default()).unwrap().log;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let (_server, mut requests) = ControlServer::start(&dir.join(LIVE_LOG_LINK)).unwrap();
        let dir = dir.to_owned();
        let mut reporting = tokio::task::spawn_blocking(move || report(&dir));
        let mut sent = 0;
        loop {
            let Incoming { request, reply, .. } = tokio::select! {
                report = &mut reporting => return (report.unwrap(), sent),
                incoming = requests.recv() => incoming.unwrap(),
            };
            let Request::Export { from, to } = request else { panic!("{request:?}") };
            let mut bytes = Vec::new();
            let exported = log.export_to(from, to, None, &mut bytes).unwrap();
            sent += exported.last.0 + 1 - exported.first.0;
            reply.bytes(&bytes).await.unwrap();
            reply.done(Value::Null).unwrap();
        }
    })
}

#[test]
fn a_daemon_sends_only_what_is_read_also_after_retention() {
    let dir = tempfile::tempdir().unwrap();
    let logs = history(dir.path(), 32, &[(20, host_killed(20_000))]);
    let (node2, whole) = (logs.join("node2"), report(&without_index(&logs).join("node2")));
    let (live, sent) = report_of_live(&node2);
    assert_same(&live, &whole);
    assert!((1..500).contains(&(sent - counts(&live).0)), "{sent} sent, {:?}", counts(&live));

    // The log now begins within its first quiet period.
    let period = quiet_periods(&node2).unwrap()[0];
    let log = EventLog::<Event>::open(&node2, LogOptions::default()).unwrap().log;
    let block = || log.blocks().map(Result::unwrap).find(|block| block.first.0 > period.first.0 + 500);
    wait_until("the period is packed", || block().is_some());
    let first = block().unwrap().first;
    let before = states_at(&log, &Scenario::default().settings(MemberId(1)), Seq(first.0 - 1)).unwrap();
    log.cut_before(&seal_state(&before.states, before.place.unwrap(), log.origin()).unwrap()).unwrap();
    log.close().unwrap();
    let (stored, (shortened, _)) = (report(&node2), report_of_live(&node2));
    assert_eq!((counts(&stored), &stored["incidents"]), (counts(&shortened), &whole["incidents"]));
    assert_eq!(shortened["incidents"], whole["incidents"]);
    assert!(counts(&shortened).0 < counts(&live).0, "{:?}", counts(&shortened));
}

#[test]
fn an_index_that_the_log_does_not_confirm_is_ignored_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let logs = history(dir.path(), 20, &[(12, host_killed(20_000))]);
    let (node2, index) = (logs.join("node2"), logs.join("node2").join(QUIET_DIR));
    let (indexed, periods) = (report(&node2), quiet_periods(&node2).unwrap());
    let assert_read_whole = || {
        for report in [report(&node2), report_of_live(&node2).0] {
            assert_eq!((counts(&report).1, &report["incidents"]), (0, &indexed["incidents"]));
        }
    };
    for file in std::fs::read_dir(&index).unwrap() {
        std::fs::write(file.unwrap().path(), "damaged").unwrap();
    }
    assert_read_whole();
    std::fs::remove_dir_all(&index).unwrap();
    copy_dir(&logs.join("node3").join(QUIET_DIR), &index);
    assert_read_whole();

    let log = EventLog::<Event>::open(&node2, LogOptions::default()).unwrap().log;
    let mut indexer = Indexer::default();
    while indexer.step(&log, &Scenario::default().settings(MemberId(1))).unwrap() {}
    assert!(!periods.is_empty());
    assert_eq!(quiet_periods(&node2).unwrap(), periods);
}
