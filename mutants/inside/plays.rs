//! Runs stored scenarios and seeds for the judge, and writes one line per run.

use crate::simulator::{Runner, Scenario, swarm};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;

/// Reads the courses or the decisions from the golden files.
fn kept(folder: &str) -> BTreeMap<String, String> {
    let read = |name| std::fs::read_to_string(format!("tests/golden/{folder}/{name}.txt")).unwrap();
    let text = read("scenarios") + &read("seeds");
    let pairs = text.lines().filter_map(|line| line.split_once(": "));
    pairs.map(|(name, course)| (name.to_owned(), course.to_owned())).collect()
}

/// Runs the scenario files and seeds that `MUTANTS_PLAYS` lists. Stops at the first run that violates an invariant or takes another
/// course. Decisions that differ from the golden files are reported at the end, if nothing else was detected.
#[test]
#[ignore = "the mutation tool runs this test"]
fn plays() {
    crate::mutation::begin();
    let list = std::fs::read_to_string(std::env::var("MUTANTS_PLAYS").unwrap()).unwrap();
    let mut out = std::env::var("MUTANTS_OUT")
        .ok()
        .map(|path| std::io::BufWriter::new(std::fs::File::create(path).unwrap()));
    let (courses, decisions) = (kept("courses"), kept("decisions"));
    let mut runner = Runner::default();
    let mut decided_otherwise = None;
    for play in list.split_whitespace() {
        let scenario: Scenario = match play.parse() {
            Ok(seed) => swarm(seed),
            Err(_) => serde_json::from_str(&std::fs::read_to_string(play).unwrap()).unwrap(),
        };
        let _ = crate::mutation::take_seen();
        let (outcome, course) = runner.run_to_course(&scenario);
        crate::mutation::step();
        if let Some(broken) = outcome.broken {
            println!("\nCAUGHT {play}: {}", broken.id);
            std::process::exit(86);
        }
        let name = Path::new(play).file_stem().unwrap().to_string_lossy();
        if courses.get(&*name).is_some_and(|before| *before != course.to_string()) {
            println!("\nCAUGHT {play}: the course differs");
            std::process::exit(86);
        }
        if decisions.get(&*name).is_some_and(|before| *before != course.decisions()) {
            decided_otherwise.get_or_insert(play);
        }
        if let Some(out) = &mut out {
            let seen: Vec<String> = crate::mutation::take_seen().iter().map(usize::to_string).collect();
            writeln!(out, "{play} {}", seen.join(" ")).unwrap();
        }
    }
    if let Some(play) = decided_otherwise {
        println!("\nCAUGHT {play}: other decisions");
        std::process::exit(86);
    }
    if let Some(out) = &mut out {
        let reached: Vec<String> = crate::mutation::reached().iter().map(usize::to_string).collect();
        writeln!(out, "reached {}", reached.join(" ")).unwrap();
        out.flush().unwrap();
    }
}

/// Disturbs members of many clusters. Writes each member's result, and the mutants that would change a value in its run.
#[test]
#[ignore = "`--disturbances` runs this test"]
fn disturbances() {
    crate::mutation::begin();
    let list = std::fs::read_to_string(std::env::var("MUTANTS_PLAYS").unwrap()).unwrap();
    let mut out = std::io::BufWriter::new(std::fs::File::create(std::env::var("MUTANTS_OUT").unwrap()).unwrap());
    for play in list.split_whitespace() {
        let name = Path::new(play).file_stem().unwrap().to_string_lossy();
        let logs = crate::core_disturbed::logs(&name);
        for number in 0..DISTURBANCES {
            let member = number as usize % logs.len();
            let _ = crate::mutation::take_seen();
            let decided = crate::core_disturbed::decisions(&logs, member, number);
            crate::mutation::step();
            let seen: Vec<String> = crate::mutation::take_seen().iter().map(usize::to_string).collect();
            writeln!(out, "{name} {member} {number} {} {}", digest(&decided), seen.join(" ")).unwrap();
        }
    }
    out.flush().unwrap();
}

/// The number of disturbances per cluster.
const DISTURBANCES: u64 = 24;

/// Returns the digests with which a result begins.
fn digest(decided: &str) -> String {
    decided.split_whitespace().take(3).collect()
}

/// Disturbs the members that `MUTANTS_PLAYS` lists, and prints the first whose result differs from the listed one.
#[test]
#[ignore = "`--notice` runs this test"]
fn notices() {
    crate::mutation::begin();
    let list = std::fs::read_to_string(std::env::var("MUTANTS_PLAYS").unwrap()).unwrap();
    let mut played = (String::new(), Vec::new());
    for line in list.lines() {
        let [play, member, number, before] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        if played.0 != play {
            played = (play.to_owned(), crate::core_disturbed::logs(play));
        }
        let of = |text: &str| text.parse::<u64>().unwrap();
        let decided = std::panic::catch_unwind(|| {
            crate::core_disturbed::decisions(&played.1, of(member) as usize, of(number))
        });
        crate::mutation::step();
        if decided.ok().is_none_or(|now| digest(&now) != before) {
            println!("\nCAUGHT {play} {member} {number}");
            std::process::exit(86);
        }
    }
}
