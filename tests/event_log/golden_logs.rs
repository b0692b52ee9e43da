//! Every log and checkpoint that a daemon ever wrote stays readable, and a member that starts with it knows what it knew. Daemons
//! on real PostgreSQL instances have recorded all of them.
//!
//! `UPDATE_GOLDEN=1` rewrites the reports. It writes a state or a checkpoint only if it is missing, because those must come from a
//! build that has the rules of their revision.

use crate::durable::{self, Facts};
use crate::replay_support::{self, assert_golden};
use pgfo_cli::explain::ExplainArgs;
use pgfo_core::{BASELINE_REVISION, MemberView, States};
use pgfo_events::{Decision, Event, Observation, Record};
use pgfo_log::analysis::{AuditOptions, Verdict, audit_reader};
use pgfo_log::retention::{LAYOUT, LogPoint, open_state, seal_state};
use pgfo_log::{Checkpoint, LogReader};
use pgfo_replay::Seq;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

fn kept(extension: &str) -> Vec<PathBuf> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/logs");
    let mut found: Vec<PathBuf> =
        std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.retain(|path| path.extension().is_some_and(|e| e == extension));
    found.sort();
    found
}

fn records(path: &Path) -> Vec<Record> {
    LogReader::<Event>::open(path).unwrap().map(Result::unwrap).collect()
}

/// Folds a log, up to the last batch that ends at `until` or before.
fn fold(records: &[Record], until: Seq) -> States {
    let Event::Observed(Observation::ProcessStarted(start)) = &records[0].event else {
        panic!("{:?}", records[0])
    };
    let mut states = States::new(&start.settings);
    for batch in records.chunk_by(|_, next| next.cause.is_some()) {
        if batch.iter().all(|record| record.seq <= until) {
            states.fold(batch);
        }
    }
    states
}

/// What outlives a restart, one fact a line.
fn bound_by(view: &MemberView) -> String {
    let mut text = String::new();
    let mut say = |name: &str, fact: &dyn std::fmt::Debug| writeln!(text, "{name}: {fact:?}").unwrap();
    say("voted", &view.voting.voted);
    say("term_frozen", &view.voting.term_frozen);
    say("promise", &view.voting.promise);
    say("bound_at", &view.voting.bound_at);
    say("released", &view.voting.released);
    say("promise_longest", &view.voting.promise_longest);
    say("silent_until", &view.voting.silent_until);
    say("forgetful", &view.membership.forgetful);
    say("roster", &view.membership.roster);
    say("history", &view.winners.history);
    say("tenure", &view.leadership.tenure);
    say("lineage", &view.lineage());
    say("strayed", &view.origin().departure().is_unelected);
    say("promotion_ordered", &view.promotion_ordered());
    say("promotion_failed_at", &view.leadership.promotion_failed_at);
    say("paused", &view.pauses.paused);
    say("resumed", &view.pauses.resumed);
    text
}

fn update() -> bool {
    std::env::var_os("UPDATE_GOLDEN").is_some()
}

#[test]
fn every_recorded_format_replays() {
    let logs = kept("log");
    assert!(logs.len() >= 12, "{logs:?}");
    for path in logs {
        let reader = LogReader::<Event>::open(&path).unwrap();
        let audit = audit_reader(reader, AuditOptions { all: false, story: true, receipts: false });
        let verdict = audit.verdict();
        let expected =
            if audit.revisions[0] < BASELINE_REVISION { Verdict::NotDerived } else { Verdict::Identical };
        assert_eq!(verdict, expected, "{}", path.display());
    }
}

/// A member that starts a later release over its log must know its vote, its promise and its winner as before.
#[test]
fn what_a_recorded_log_binds_to_stays() {
    for path in kept("log") {
        let found = bound_by(&fold(&records(&path), Seq(u64::MAX)).view);
        let golden = path.with_extension("bound.txt");
        if update() && !golden.exists() {
            std::fs::write(&golden, &found).unwrap();
        }
        let expected = std::fs::read_to_string(&golden).unwrap();
        assert_eq!(expected, found, "{}", golden.display());
    }
}

/// Returns the events that `pgfo replay` lists and the incidents that `pgfo explain` reports, without the verdict of the audit.
fn report(log: &Path) -> String {
    let logs = [log.to_owned()];
    let (_, replayed) = replay_support::replay_json(&replay_support::args(&logs));
    let mut text = String::new();
    for line in replayed["logs"][0]["story"].as_array().unwrap() {
        writeln!(text, "#{} {}", line["seq"], line["text"].as_str().unwrap()).unwrap();
    }
    let (_, explained, _) =
        replay_support::explain(&ExplainArgs { all: true, ..replay_support::page_args(&logs) });
    let incidents = explained.lines().skip_while(|line| !line.starts_with("Incident "));
    incidents.fold(text, |text, line| text + line + "\n")
}

#[test]
fn each_recorded_log_is_listed_and_explained_as_before() {
    for path in kept("log") {
        let name = path.file_stem().unwrap().to_string_lossy();
        assert_golden(&format!("logs/{name}.report.txt"), &report(&path));
    }
}

/// These facts change with nearly every heartbeat.
const ROUTINE: [&str; 10] = [
    "elected_lsn",
    "elected_until",
    "lease",
    "peers",
    "primary_lsn",
    "promise",
    "promoter.number",
    "quorum_commit.high_water",
    "written",
    "promoter.retry_at",
];

/// Returns the lines `RECORD FACT VALUE` for the changed facts, after each batch that changes more than routine facts.
fn evidence(records: &[Record]) -> String {
    let (mut text, mut written, mut states) = (String::new(), Facts::new(), fold(records, Seq(0)));
    for batch in records.chunk_by(|_, next| next.cause.is_some()) {
        states.fold(batch);
        let (seq, facts) = (batch.last().unwrap().seq, durable::facts(&states));
        let is_last = seq == records.last().unwrap().seq;
        if is_last || durable::changed(&written, &facts).any(|name| !ROUTINE.contains(&name)) {
            for name in durable::changed(&written, &facts) {
                writeln!(text, "{} {name} {}", seq.0, facts.get(name).map_or("null", String::as_str))
                    .unwrap();
            }
            written = facts;
        }
    }
    text
}

/// Each `<log>.durable.txt` was written by a build that had the rules of the log's core revision.
#[test]
fn each_recorded_log_recovers_the_state_that_its_release_had() {
    let mut differences = Vec::new();
    for path in kept("log") {
        let (records, golden) = (records(&path), path.with_extension("durable.txt"));
        if update() && !golden.exists() {
            std::fs::write(&golden, evidence(&records)).unwrap();
        }
        let text = std::fs::read_to_string(&golden).unwrap();
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.splitn(3, ' ').collect()).collect();
        assert!(!lines.is_empty(), "{}", golden.display());
        let (mut had, mut states) = (Facts::new(), fold(&records, Seq(0)));
        let mut batches = records.chunk_by(|_, next| next.cause.is_some()).peekable();
        for changes in lines.chunk_by(|one, next| one[0] == next[0]) {
            had.extend(changes.iter().map(|line| (line[1].to_owned(), line[2].to_owned())));
            had.retain(|_, value| value != "null");
            let seq = Seq(changes[0][0].parse().unwrap());
            while let Some(batch) = batches.next_if(|batch| batch[0].seq <= seq) {
                states.fold(batch);
            }
            let found = durable::unsafe_differences(&had, &durable::facts(&states));
            differences.extend(found.iter().map(|what| format!("{}, record {seq}: {what}", path.display())));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Each is named `<log>.<record>.layout_<N>.checkpoint`; once its layout is superseded it still has to open.
#[test]
fn a_recorded_checkpoint_is_what_its_log_folds_to() {
    if update() {
        record_checkpoints();
    }
    let checkpoints = kept("checkpoint");
    let of_this_layout = format!(".layout_{LAYOUT}.checkpoint");
    let fresh = checkpoints.iter().filter(|path| path.to_string_lossy().ends_with(&of_this_layout));
    assert!(fresh.count() >= 8, "no checkpoint of layout {LAYOUT} is kept; UPDATE_GOLDEN=1 records them");
    for path in checkpoints {
        let checkpoint = Checkpoint::open(&std::fs::read(&path).unwrap()).unwrap();
        let states = open_state(&checkpoint).unwrap_or_else(|why| panic!("{}: {why}", path.display()));
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let log = path.with_file_name(format!("{}.log", name.split('.').next().unwrap()));
        let whole = fold(&records(&log), checkpoint.seq);
        assert_eq!(bound_by(&states.view), bound_by(&whole.view), "{name}: its log folds to the latter");
    }
}

/// Each has the rare field after which it is named. They come from simulations, and their logs are not kept.
#[test]
fn checkpoints_with_the_rare_fields_of_release_0_5_0_open() {
    for field in ["kept", "rewind", "superseded"] {
        let path = format!("{}/tests/golden/checkpoints/revision_18_{field}", env!("CARGO_MANIFEST_DIR"));
        let checkpoint = Checkpoint::open(&std::fs::read(path).unwrap()).unwrap();
        let state = serde_json::to_string(&open_state(&checkpoint).unwrap()).unwrap();
        assert!(state.contains(&format!("\"{field}\":")), "{field}");
    }
}

/// Checkpoints of each log: in its midst, at its end, and while its member was being promoted.
fn record_checkpoints() {
    for path in kept("log") {
        let all = records(&path);
        let batches: Vec<&[Record]> = all.chunk_by(|_, next| next.cause.is_some()).collect();
        let won = |r: &Record| matches!(r.event, Event::Decided(Decision::ElectionWon { .. }));
        let promoting = batches.iter().rposition(|batch| batch.iter().any(won));
        for at in [Some(batches.len() / 2 - 1), Some(batches.len() - 1), promoting].into_iter().flatten() {
            let last = batches[at].last().unwrap();
            let name = format!("{}.layout_{LAYOUT}.checkpoint", last.seq.0);
            let golden = path.with_extension(name);
            if golden.exists() {
                continue;
            }
            let states = fold(&all, last.seq);
            let hash = pgfo_log::Hash([7; 16]);
            let place = LogPoint { seq: last.seq, hash, boot: last.boot, wall: last.wall };
            let origin = states.view.process.incarnation;
            let sealed = seal_state(&states, place, origin).unwrap().seal().unwrap();
            std::fs::write(golden, sealed).unwrap();
        }
    }
}
