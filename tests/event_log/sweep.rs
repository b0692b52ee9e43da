//! `pgfo sweep` shows what timings cost: a shorter escalation recovers sooner, and one that is too short
//! replaces primaries that only stood still for a moment.

use crate::replay_support;

use pgfo_host::exit::Exit;
use pgfo_lab::commands::sweep::{SweepArgs, run_to};
use replay_support::simulated;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

fn args(profile: &str, escalation: &str) -> SweepArgs {
    SweepArgs {
        logs: vec![],
        profile: Some(profile.to_owned()),
        heartbeat: "1s".to_owned(),
        escalation: escalation.to_owned(),
        lease: "5s".to_owned(),
        seeds: 6,
        noise_minutes: 3,
        threads: 2,
        json: true,
    }
}

fn sweep(args: &SweepArgs) -> (Exit, String, String) {
    let mut out = anstream::StripStream::new(Vec::new());
    let mut err = Vec::new();
    let exit = run_to(args, &mut out, &mut err).unwrap();
    (exit, String::from_utf8(out.into_inner()).unwrap(), String::from_utf8(err).unwrap())
}

#[test]
fn what_is_wrong_with_logs_and_what_is_left_out_is_reported() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs");
    let dir = tempfile::tempdir().unwrap();
    for node in ["node1", "node2", "node3"] {
        let mut bytes = std::fs::read(golden.join(format!("format_1_{node}.log"))).unwrap();
        if node == "node1" {
            bytes.truncate(bytes.len() - 100);
        }
        std::fs::write(dir.path().join(format!("{node}.log")), bytes).unwrap();
    }
    let logs = vec![dir.path().to_owned()];
    let (exit, out, err) = sweep(&SweepArgs { logs, seeds: 1, noise_minutes: 1, ..args("lan", "3x300ms") });
    assert_eq!(exit, Exit::Unreadable, "{out}{err}");
    assert!(err.contains("Do not rely on ") && err.contains("node1.log"), "{err}");
    // Where nothing is left to measure, the damage is to blame, not the command line.
    let log = dir.path().join("node1.log");
    let bytes = std::fs::read(&log).unwrap();
    std::fs::write(&log, &bytes[..40]).unwrap();
    let (exit, out, err) = sweep(&SweepArgs { logs: vec![log], ..args("lan", "3x300ms") });
    assert_eq!((exit, out.as_str()), (Exit::Unreadable, ""), "{err}");
    assert!(err.contains("node1.log") && err.ends_with("or export them again\n"), "{err}");
    let args = SweepArgs { lease: "5s,10s".to_owned(), seeds: 1, noise_minutes: 1, ..args("lan", "3x300ms") };
    let (exit, out, err) = sweep(&SweepArgs { heartbeat: "2s".to_owned(), ..args });
    assert_eq!(exit, Exit::Ok, "{out}{err}");
    let says = "note: 1 of 2 rows are skipped, because the daemon would reject their settings:\n  lease.duration: the primary can use ";
    assert!(err.starts_with(says) && err.contains("would fence a healthy primary"), "{err}");
}

fn rows(args: &SweepArgs) -> Vec<Value> {
    let (exit, out, err) = sweep(args);
    assert_eq!((exit, err.as_str()), (Exit::Ok, ""));
    let json: Value = serde_json::from_str(&out).unwrap();
    json["rows"].as_array().unwrap().clone()
}

#[test]
fn a_short_escalation_recovers_sooner_and_a_too_short_one_replaces_healthy_primaries() {
    let rows = rows(&args("cloud-noisy", "1x100ms/200ms,5x500ms/1s"));
    let number =
        |row: usize, key: &str| rows[row][key].as_u64().unwrap_or_else(|| panic!("no {key}: {rows:?}"));
    assert!(number(0, "median_ms") + 500 < number(1, "median_ms"), "{rows:#?}");
    assert!(number(0, "false_failovers") > number(1, "false_failovers"), "{rows:#?}");
    assert_eq!((number(0, "not_recovered"), number(1, "not_recovered")), (0, 0), "{rows:#?}");
    // Neither is better in everything: the choice is the reader's.
    assert!(rows.iter().all(|r| r["pareto"] == true), "{rows:#?}");
}

#[test]
fn on_a_calm_network_nothing_is_replaced_for_nothing() {
    let rows = rows(&args("lan", "3x300ms/1s"));
    assert_eq!((&rows[0]["false_failovers"], &rows[0]["lease_fences"]), (&0.into(), &0.into()), "{rows:#?}");
}

#[test]
fn the_same_sweep_gives_the_same_table() {
    let args = SweepArgs { seeds: 2, noise_minutes: 1, json: false, ..args("wan", "2x200ms") };
    let (_, once, _) = sweep(&args);
    let (_, again, _) = sweep(&SweepArgs { threads: 1, ..args });
    assert_eq!(once, again);
    assert!(
        once.lines().any(|l| l.starts_with(" *")) && once.contains("  1 s        2 x 200 ms, 1 s  5 s  "),
        "{once}"
    );
    assert!(once.starts_with("3 members, wan: 2 failures and "), "{once}");
}

#[test]
fn delays_are_measured_where_there_are_logs() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs");
    let logs: Vec<PathBuf> =
        ["node1", "node2", "node3"].map(|n| dir.join(format!("format_1_{n}.log"))).into();
    let args = SweepArgs { logs, seeds: 1, noise_minutes: 1, ..args("lan", "3x300ms") };
    let (_, out, _) = sweep(&args);
    let json: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(json["profile"]["name"], "lan, delays measured between members");
    let delay = json["profile"]["delay_us_max"].as_u64().unwrap();
    // The logs' messages took a few milliseconds on a busy machine: not the profile's half a millisecond.
    assert!((1_000..50_000).contains(&delay), "{delay}");
}

/// The logs of a cluster of three in which these faults pass, each with its second.
fn logs(faults: &[(u64, Value)], dir: &Path) -> Vec<PathBuf> {
    let timed = |(at_s, fault): &(u64, Value)| json!({ "at_ms": at_s * 1_000, "fault": fault });
    let faults: Vec<Value> = faults.iter().map(timed).collect();
    vec![simulated(&json!({ "faults": faults, "heal_at_ms": 170_000, "end_at_ms": 180_000 }), dir)]
}

fn of_logs(faults: &[(u64, Value)]) -> Value {
    let dir = tempfile::tempdir().unwrap();
    let logs = logs(faults, dir.path());
    let args = SweepArgs { logs, profile: None, ..args("", "3x300ms/1s") };
    let (exit, out, err) = sweep(&args);
    assert_eq!(exit, Exit::Ok, "{err}");
    let (_, text, _) = sweep(&SweepArgs { json: false, seeds: 1, noise_minutes: 1, ..args });
    assert!(text.contains("\nmeasured in these logs: 95% of messages took at most "), "{text}");
    serde_json::from_str(&out).unwrap()
}

#[test]
fn a_host_that_stalled_is_no_slow_network() {
    let freeze = |member: u8, for_ms: u64| json!({ "FreezeHost": { "member": member, "for_ms": for_ms } });
    let json = of_logs(&[(15, freeze(1, 4_000)), (25, freeze(2, 9_000))]);
    let delay = json["profile"]["delay_us_max"].as_u64().unwrap();
    assert!((50..=1_000).contains(&delay), "no message takes more than a millisecond: {json:#}");
    let [still] = json["measured"]["passed"].as_array().unwrap().as_slice() else { panic!("{json:#}") };
    assert_eq!((&still["what"], &still["times"]), (&"a host stood still".into(), &2.into()), "{json:#}");
    let longest = still["longest_ms"].as_u64().unwrap();
    assert!((9_000..10_100).contains(&longest), "{json:#}");
}

#[test]
fn what_passed_in_the_logs_passes_in_the_sweep() {
    let calm = of_logs(&[]);
    assert_eq!(calm["measured"]["passed"], json!([]), "{calm:#}");
    assert_eq!(calm["rows"][0]["false_failovers"], 0, "{calm:#}");
    // PostgreSQL on standbys: the next time it is the primary's.
    let mut faults: Vec<(u64, Value)> = (0..12)
        .map(|n| (15 + n * 10, json!({ "FreezePostgres": { "member": 1 + n % 2, "for_ms": 3_000 } })))
        .collect();
    faults.push((140, json!({ "Split": { "one": [2], "other": [0, 1], "for_ms": 12_000 } })));
    // A failure for good does not pass.
    faults.push((160, json!({ "KillPostgres": { "member": 0 } })));
    let noisy = of_logs(&faults);
    let passed = noisy["measured"]["passed"].as_array().unwrap();
    let passed: Vec<_> = passed.iter().map(|kind| (&kind["what"], &kind["times"])).collect();
    let lost = "a member lost connections, which came back".into();
    let slow = "a PostgreSQL was slow to answer".into();
    assert_eq!(passed, [(&slow, &12.into()), (&lost, &1.into())], "{noisy:#}");
    let every_ms = noisy["profile"]["every_ms"].as_u64().unwrap();
    assert!((13_000..14_500).contains(&every_ms), "13 in 180 s: {noisy:#}");
    assert!(noisy["rows"][0]["false_failovers"].as_u64() > Some(6), "{noisy:#}");
}

#[test]
fn wrong_words_are_errors_with_a_remedy() {
    let ok = args("lan", "3x300ms");
    for (args, says) in [
        (SweepArgs { profile: Some("cloud-nosy".to_owned()), ..ok.clone() }, "did you mean \"cloud-noisy\"?"),
        (SweepArgs { heartbeat: "1".to_owned(), ..ok.clone() }, "needs a unit"),
        (SweepArgs { escalation: "3".to_owned(), ..ok.clone() }, "write ATTEMPTSxINTERVAL/TIMEOUT"),
        (SweepArgs { lease: "1s".to_owned(), ..ok }, "all of these timing combinations are invalid:\n  "),
    ] {
        let (exit, out, err) = sweep(&args);
        assert_eq!((exit, out.as_str()), (Exit::Usage, ""));
        assert!(err.starts_with("error: ") && err.contains(says), "{err}");
    }
}
