//! What kept scenarios and the first seeds come to: every invariant holds, the same members take writes at the same instants, and
//! the same reasons are told. A rule that became slower, gives up more or tells another reason breaks no invariant, and shows here.
//! `tests/golden/decisions/` has a digest of every decision besides: one that only the members themselves notice shows there.
//!
//! `UPDATE_GOLDEN=1` writes the lines anew; read the difference before committing it.

use pgfo_simulator::{Course, Runner, Scenario, swarm};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

/// The first storm is seed 300.
const SEEDS: u64 = 450;

/// Plays them on all cores; each name with what the run came to.
fn courses(plays: &[(String, Scenario)]) -> BTreeMap<String, Course> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let played = |part: &[(String, Scenario)]| -> Vec<(String, Course)> {
        let mut runner = Runner::default();
        let course = |(name, scenario): &(String, Scenario)| {
            let (outcome, course) = runner.run_to_course(scenario);
            assert!(outcome.broken.is_none(), "{name}: {:?}", outcome.broken);
            (name.clone(), course)
        };
        part.iter().map(course).collect()
    };
    std::thread::scope(|scope| {
        let parts = plays.chunks(plays.len().div_ceil(threads).max(1));
        let running: Vec<_> = parts.map(|part| scope.spawn(move || played(part))).collect();
        running.into_iter().flat_map(|part| part.join().unwrap()).collect()
    })
}

fn compare(plays: &[(String, Scenario)], golden: &str) {
    let found = courses(plays);
    let reported = |describe: fn(&Course) -> String| {
        found.iter().map(|(name, c)| (name.as_str(), describe(c))).collect()
    };
    let others = differences("courses", golden, &reported(Course::to_string))
        + &differences("decisions", golden, &reported(Course::decisions));
    assert!(others.is_empty(), "UPDATE_GOLDEN=1 keeps what is meant to be so:\n{others}");
}

/// Which lines are others than those that were kept.
fn differences(folder: &str, golden: &str, found: &BTreeMap<&str, String>) -> String {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(folder).join(golden);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let lines = found.iter().map(|(name, line)| format!("{name}: {line}\n"));
        std::fs::write(&golden, lines.collect::<String>()).unwrap();
    }
    let text = std::fs::read_to_string(&golden).unwrap();
    let kept: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once(": ")).collect();
    assert_eq!(kept.len(), found.len(), "{}: lines of what is not played", golden.display());
    let mut others = String::new();
    for (name, line) in found {
        let before = kept.get(name).copied().unwrap_or("not there");
        if before != line {
            writeln!(others, "{name}\n  was {before}\n  is  {line}").unwrap();
        }
    }
    others
}

#[test]
fn kept_scenarios_hold_and_come_to_what_they_did() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios");
    let mut plays = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|e| e == "json") {
            let scenario = serde_json::from_str(&std::fs::read_to_string(&path).unwrap());
            plays.push((path.file_stem().unwrap().to_string_lossy().into_owned(), scenario.unwrap()));
        }
    }
    assert!(!plays.is_empty(), "no scenarios in {directory}");
    compare(&plays, "scenarios.txt");
}

#[test]
fn the_first_seeds_hold_and_come_to_what_they_did() {
    let plays: Vec<_> = (0..SEEDS).map(|seed| (seed.to_string(), swarm(seed))).collect();
    compare(&plays, "seeds.txt");
}
