//! Runs the checks that a mutant affects, the fastest first, until one detects the mutant.

use crate::package::Package;
use anyhow::{Context, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// The timeout of a simulation, in seconds. A correct run takes a fraction of a second.
const PLAY_SECONDS: &str = "60";
/// The timeout of a batch of tests, which normally takes about ten seconds.
const TESTS_SECONDS: &str = "120";
/// The timeout of the core's tests, which normally take milliseconds.
const CORE_SECONDS: &str = "20";
/// The simulator detects most mutants within this number of runs, which is faster than the longer tests.
const FIRST_PLAYS: usize = 100;
/// The maximum number of affected runs that are tried before a mutant counts as undetected.
const PLAYS_MAX: usize = 600;
/// The number of tests per batch. A test executable continues its batch after a test has failed.
const SIMULATIONS_AT_ONCE: usize = 12;

/// The check that detected a mutant, or the number of checks that the mutant survived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The kind and the name of the check that detected the mutant.
    Caught { kind: String, by: String },
    /// No check detected the mutant, although it changed a value in these numbers of tests and simulations.
    Survived { tests: usize, plays: usize },
}

/// This check detects that a decision differs, not that it is wrong.
const DECISIONS: &str = "golden decisions";

impl Verdict {
    fn caught(kind: &str, by: String) -> Self {
        Self::Caught { kind: kind.to_owned(), by }
    }

    fn by_play(by: String) -> Self {
        Self::caught(kind_of(&by), by)
    }

    /// Returns whether another check may give a more specific result.
    fn is_weak(&self) -> bool {
        matches!(self, Self::Caught { kind, .. } if kind == DECISIONS)
    }
}

/// The results without a mutant: for each check, the mutants that would have changed a value.
pub(crate) struct Baseline {
    /// The tests of the core and of the guard's state machine.
    core: Vec<(String, BTreeSet<usize>)>,
    /// The written simulations.
    simulations: Vec<(String, BTreeSet<usize>)>,
    /// The decisions of members whose observations are disturbed.
    disturbed: Vec<(String, BTreeSet<usize>)>,
    /// The stored scenarios, followed by the seeds.
    plays: Vec<(String, BTreeSet<usize>)>,
    /// The mutants whose code a simulation reached, whether or not they would have changed a value.
    reached: BTreeSet<usize>,
}

impl Baseline {
    /// Returns whether a simulation reached the mutant's code.
    pub(crate) fn reached(&self, on: usize) -> bool {
        self.reached.contains(&on)
    }
}

/// A cluster member whose observations were disturbed.
#[derive(Clone)]
pub(crate) struct Disturbed {
    /// The scenario or seed, the member, and the number of the disturbance.
    pub(crate) name: String,
    /// The digest of the member's decisions and state.
    pub(crate) decided: String,
    /// The mutants that would change a value in this member's run.
    pub(crate) seen: BTreeSet<usize>,
}

/// Runs simulations and tests in the package's executable.
pub(crate) struct Judge<'a> {
    package: &'a Package,
    jobs: usize,
    /// Whether to stop at the first check that detects a mutant.
    first: bool,
    /// Whether to run only the fastest checks.
    quick: bool,
}

/// Calls `work` for every item in parallel, and stops at the first failure.
fn each<T: Sync, R: Send>(
    jobs: usize,
    items: &[T],
    work: impl Fn(&T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let (next, done) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(item) = items.get(index) else { break };
                    let made = work(item);
                    if made.is_err() {
                        next.store(items.len(), Ordering::Relaxed);
                    }
                    done.lock().unwrap_or_else(PoisonError::into_inner).insert(index, made);
                }
            });
        }
    });
    done.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
}

fn numbers(text: &str) -> BTreeSet<usize> {
    text.split_whitespace().filter_map(|n| n.parse().ok()).collect()
}

impl<'a> Judge<'a> {
    pub(crate) fn new(package: &'a Package, jobs: usize, first: bool, quick: bool) -> Self {
        Self { package, jobs, first: first || quick, quick }
    }

    /// Calls `work` for every item, with this judge's number of jobs.
    pub(crate) fn each<T: Sync, R: Send>(
        &self,
        items: &[T],
        work: impl Fn(&T) -> anyhow::Result<R> + Sync,
    ) -> anyhow::Result<Vec<R>> {
        each(self.jobs, items, work)
    }

    fn program(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.package.program);
        command.args(args).current_dir(&self.package.at).stdin(Stdio::null());
        command
            .env("MUTANTS_STEP_SECONDS", TESTS_SECONDS)
            .env_remove("MUTANTS_SEEN")
            .env("RUST_BACKTRACE", "0");
        command
    }

    fn scratch(&self, name: &str) -> PathBuf {
        self.package.at.join("scratch").join(&self.package.version).join(name)
    }

    /// Runs all checks without a mutant. All must pass, or later results would be meaningless. Without a number of seeds, only the
    /// core's tests run.
    pub(crate) fn baseline(&self, seeds: Option<u64>) -> anyhow::Result<Baseline> {
        if !self.scratch("").exists() {
            // Removes the results of other versions of the sources.
            let _absent = std::fs::remove_dir_all(self.package.at.join("scratch"));
            std::fs::create_dir_all(self.scratch(""))?;
        }
        let list = self.program(&["--list", "--format=terse"]).output()?;
        let tests: Vec<String> = String::from_utf8(list.stdout)?
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .filter(|name| is_of_core(name) || seeds.is_some() && (is_simulation(name) || is_disturbed(name)))
            .map(str::to_owned)
            .collect();
        let seen = each(self.jobs, &tests, |test| self.seen_by(test))?;
        let (core, longer): (Vec<_>, Vec<_>) =
            tests.into_iter().zip(seen).partition(|(name, _)| is_of_core(name));
        let (disturbed, simulations) = longer.into_iter().partition(|(name, _)| is_disturbed(name));
        let Some(seeds) = seeds else {
            return Ok(Baseline {
                core,
                simulations,
                disturbed,
                plays: Vec::new(),
                reached: BTreeSet::new(),
            });
        };
        let mut plays = if self.quick { Vec::new() } else { self.scenarios()? };
        plays.extend((0..seeds).map(|seed| seed.to_string()));
        let parts: Vec<(usize, &[String])> = plays.chunks(200).enumerate().collect();
        let mut plays = each(self.jobs, &parts, |(n, part)| self.played(*n, part))?.concat();
        let (reached, plays) = plays.drain(..).partition::<Vec<_>, _>(|(play, _)| play == "reached");
        let reached = reached.into_iter().flat_map(|(_, on)| on).collect();
        Ok(Baseline { core, simulations, disturbed, plays, reached })
    }

    fn seen_by(&self, test: &str) -> anyhow::Result<BTreeSet<usize>> {
        let path = self.scratch(&test.replace("::", "-"));
        if !path.exists() {
            let part = path.with_extension("part");
            std::fs::write(&part, "")?;
            let made = self.program(&["--exact", test]).env("MUTANTS_SEEN", &part).output()?;
            ensure!(made.status.success(), "{test} fails without a mutant");
            std::fs::rename(&part, &path)?;
        }
        Ok(numbers(&std::fs::read_to_string(&path)?))
    }

    fn played(&self, n: usize, plays: &[String]) -> anyhow::Result<Vec<(String, BTreeSet<usize>)>> {
        let out = self.scratch(&format!("played.{n}.{}", plays.len()));
        if !out.exists() {
            let part = out.with_extension("part");
            if let Some(noticed) = self.play(0, &format!("without.{n}"), plays, Some(&part))? {
                bail!("a check fails without a mutant: {noticed}");
            }
            std::fs::rename(&part, &out)?;
        }
        let text = std::fs::read_to_string(out)?;
        Ok(text
            .lines()
            .filter_map(|line| line.split_once(' '))
            .map(|(play, seen)| (play.to_owned(), numbers(seen)))
            .collect())
    }

    /// Disturbs members of many clusters.
    pub(crate) fn disturbances(&self, seeds: u64) -> anyhow::Result<Vec<Disturbed>> {
        std::fs::create_dir_all(self.scratch(""))?;
        let mut plays = self.scenarios()?;
        plays.extend((0..seeds).map(|seed| seed.to_string()));
        let parts: Vec<(usize, &[String])> = plays.chunks(10).enumerate().collect();
        let made = each(self.jobs, &parts, |(n, part)| {
            let (list, out) =
                (self.scratch(&format!("disturb.{n}.list")), self.scratch(&format!("disturb.{n}.{seeds}")));
            if !out.exists() {
                let half = out.with_extension("part");
                std::fs::write(&list, part.join("\n"))?;
                let mut command =
                    self.program(&["--exact", "plays::disturbances", "--ignored", "--nocapture"]);
                command.env("MUTANTS_ON", "0").env("MUTANTS_PLAYS", &list).env("MUTANTS_OUT", &half);
                if let Some(noticed) = noticed(&mut command)? {
                    bail!("the run of a disturbed member failed: {noticed}");
                }
                std::fs::rename(&half, &out)?;
            }
            let text = std::fs::read_to_string(&out)?;
            let read = |line: &str| {
                let parts: Vec<&str> = line.splitn(5, ' ').collect();
                let (name, decided) = (parts[..3].join(" "), parts[3].to_owned());
                Disturbed { name, decided, seen: numbers(parts.get(4).unwrap_or(&"")) }
            };
            Ok(text.lines().map(read).collect::<Vec<_>>())
        })?;
        Ok(made.concat())
    }

    /// Returns the first of these disturbed members whose result a mutant changes.
    pub(crate) fn notices(&self, on: usize, among: &[&Disturbed]) -> anyhow::Result<Option<String>> {
        let list = self.scratch(&format!("notices.{on}"));
        let lines: Vec<String> = among.iter().map(|d| format!("{} {}", d.name, d.decided)).collect();
        std::fs::write(&list, lines.join("\n"))?;
        let mut command = self.program(&["--exact", "plays::notices", "--ignored", "--nocapture"]);
        command.env("MUTANTS_ON", on.to_string()).env("MUTANTS_PLAYS", &list);
        noticed(command.env("MUTANTS_STEP_SECONDS", PLAY_SECONDS))
    }

    fn scenarios(&self) -> anyhow::Result<Vec<String>> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(self.package.at.join("tests/scenarios"))? {
            found.push(entry?.path().display().to_string());
        }
        found.sort();
        Ok(found)
    }

    fn play(
        &self,
        on: usize,
        name: &str,
        plays: &[String],
        out: Option<&Path>,
    ) -> anyhow::Result<Option<String>> {
        if plays.is_empty() {
            return Ok(None);
        }
        let list = self.scratch(&format!("plays.{name}"));
        std::fs::write(&list, plays.join("\n"))?;
        let mut command = self.program(&["--exact", "plays::plays", "--ignored", "--nocapture"]);
        command.env("MUTANTS_ON", on.to_string()).env("MUTANTS_PLAYS", &list);
        command.env("MUTANTS_STEP_SECONDS", PLAY_SECONDS);
        if let Some(out) = out {
            command.env("MUTANTS_OUT", out);
        }
        noticed(&mut command)
    }

    fn test(&self, on: usize, tests: &[&str], seconds: &str) -> anyhow::Result<Option<String>> {
        if tests.is_empty() {
            return Ok(None);
        }
        let mut command = self.program(&["--test-threads=1", "--exact"]);
        noticed(command.args(tests).env("MUTANTS_ON", on.to_string()).env("MUTANTS_STEP_SECONDS", seconds))
    }

    /// Activates a mutant, and runs the checks that it affects.
    pub(crate) fn judge(&self, on: usize, baseline: &Baseline) -> anyhow::Result<Verdict> {
        let (core, simulations) = (touched(&baseline.core, on), touched(&baseline.simulations, on));
        let plays = touched(&baseline.plays, on);
        let (tests, count) = (core.len() + simulations.len(), plays.len());
        let plays: Vec<String> = plays.into_iter().map(str::to_owned).collect();
        let (first, rest) = plays[..count.min(PLAYS_MAX)].split_at(count.min(FIRST_PLAYS));
        if let Some(by) = self.test(on, &core, CORE_SECONDS)? {
            return Ok(Verdict::caught("core's tests", by));
        }
        let disturbed = || self.test(on, &touched(&baseline.disturbed, on), TESTS_SECONDS);
        if self.first
            && let Some(by) = disturbed()?
        {
            return Ok(Verdict::caught(DECISIONS, by));
        }
        if self.quick {
            return Ok(Verdict::Survived { tests, plays: count });
        }
        let sooner = self.play(on, &on.to_string(), first, None)?.map(Verdict::by_play);
        if sooner.as_ref().is_some_and(|verdict| self.first || !verdict.is_weak()) {
            return sooner.context("noticed");
        }
        for part in simulations.chunks(SIMULATIONS_AT_ONCE) {
            if let Some(by) = self.test(on, part, TESTS_SECONDS)? {
                return Ok(Verdict::caught("written simulations", by));
            }
        }
        let later = self.play(on, &on.to_string(), rest, None)?.map(Verdict::by_play);
        let noticed = [later, sooner].into_iter().flatten().min_by_key(Verdict::is_weak);
        if let Some(verdict) = noticed {
            return Ok(verdict);
        }
        if !self.first
            && let Some(by) = disturbed()?
        {
            return Ok(Verdict::caught(DECISIONS, by));
        }
        Ok(Verdict::Survived { tests, plays: count })
    }
}

fn is_disturbed(test: &str) -> bool {
    test.starts_with("core_disturbed::")
}

fn is_of_core(test: &str) -> bool {
    test.starts_with("core") && !is_disturbed(test) || test.starts_with("guard::state::")
}

fn is_simulation(test: &str) -> bool {
    // For each planted bug, this test runs a scenario that depends on the rule.
    test == "planted_bugs::without_the_bug_the_same_seeds_hold" || test.starts_with("simulate_")
}

fn kind_of(play: &str) -> &'static str {
    if play.contains("course differs") {
        "golden courses"
    } else if play.contains("other decisions") {
        DECISIONS
    } else if play.contains(".json") {
        "stored scenarios"
    } else {
        "swarm"
    }
}

fn touched(all: &[(String, BTreeSet<usize>)], on: usize) -> Vec<&str> {
    all.iter().filter(|(_, seen)| seen.contains(&on)).map(|(name, _)| name.as_str()).collect()
}

/// Runs the command to completion, and returns the failure that it detected, if any.
fn noticed(command: &mut Command) -> anyhow::Result<Option<String>> {
    let made = command.output().context("could not start the tests")?;
    if made.status.success() {
        return Ok(None);
    }
    let text = String::from_utf8_lossy(&made.stdout).into_owned() + &String::from_utf8_lossy(&made.stderr);
    let said = text.lines().find_map(|l| l.strip_prefix("CAUGHT ")).map(str::to_owned);
    let failed =
        || text.lines().find_map(|l| l.strip_prefix("test ")?.strip_suffix(" ... FAILED").map(str::to_owned));
    let panicked = || text.lines().find(|l| l.contains("panicked at")).map(str::to_owned);
    let what = said.or_else(failed).or_else(panicked).unwrap_or_else(|| made.status.to_string());
    Ok(Some(what))
}
