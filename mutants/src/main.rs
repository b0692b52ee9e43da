//! Samples one-line changes to the core (mutants), and reports those that no check detects.

mod disturbances;
mod harmless;
mod hash;
mod judge;
mod package;
mod places;
mod results;

use anyhow::Context;
use clap::Parser;
use hash::rank;
use judge::{Judge, Verdict};
use places::MutationSite;
use results::Results;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Samples one-line changes to the core (mutants), activates each in turn, and reports those that no check detects.
///
/// Exits with 1 if a mutant survives that is not listed as harmless. Results are stored, so the same command resumes after an
/// interruption.
#[derive(Parser)]
struct Args {
    /// Selects another sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of mutants in the sample.
    #[arg(long, default_value_t = 200)]
    count: usize,
    /// Tests all mutants that match one of these texts instead of a sample, such as `voter/grants.rs:45`, a function or an ID.
    #[arg(long)]
    only: Vec<String>,
    /// Number of simulator seeds that each mutant is tested with.
    #[arg(long, default_value_t = 3_000)]
    plays: u64,
    /// Runs only the core's tests. This takes seconds, and detects fewer mutants.
    #[arg(long)]
    core: bool,
    /// Stops at the first check that detects a mutant. This is faster, but does not show whether only the golden decisions detect it.
    #[arg(long)]
    first: bool,
    /// Tests no mutants, and instead selects at most this number of members for the tests to disturb.
    #[arg(long, value_name = "COUNT")]
    disturbances: Option<usize>,
    /// Runs only the core's tests and the disturbed members.
    #[arg(long)]
    quick: bool,
    /// Adds disturbed members that detect the surviving mutants to the tests.
    #[arg(long)]
    notice: bool,
    /// Number of mutants that are tested in parallel. The default is one per CPU core.
    #[arg(long)]
    jobs: Option<usize>,
    /// Optimization level of the core. A higher level compiles more slowly and runs faster.
    #[arg(long, default_value = "2")]
    opt_level: String,
}

/// The golden file with the disturbed members and their results.
const DISTURBED: &str = "tests/golden/decisions/disturbed.txt";

/// The number of seeds that are searched for a disturbed member that detects a mutant.
const DISTURBED_SEEDS: u64 = 150;

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("could not find the repository")?;
    let jobs = args.jobs.map_or_else(|| std::thread::available_parallelism().map(usize::from), Ok)?;
    let package = package::build(root, &target(root)?, &args.opt_level)?;
    let harmless = harmless::read(root, &package.places)?;
    let drawn = draw(&package.places, &args);
    eprintln!("testing {} of {} mutants", drawn.len(), package.places.len());
    let judge = Judge::new(&package, jobs, args.first, args.quick);
    if let Some(count_max) = args.disturbances {
        let all = judge.disturbances(args.plays)?;
        let chosen = disturbances::choose(&all, count_max);
        let covered: std::collections::BTreeSet<_> =
            all.iter().filter(|d| chosen.contains(&d.name.as_str())).flat_map(|d| &d.seen).collect();
        let lines: String = chosen.iter().map(|name| format!("{name}: \n")).collect();
        std::fs::write(root.join(DISTURBED), lines)?;
        println!("selected {} of {} members, which cover {} mutants", chosen.len(), all.len(), covered.len());
        return Ok(ExitCode::SUCCESS);
    }
    let plays = (!args.core).then_some(if args.quick { 0 } else { args.plays });
    let baseline = judge.baseline(plays)?;
    eprintln!("all checks pass without a mutant");
    let results = Results::open(&package.at, &package.version, plays, args.first || args.quick)?;
    judge.each(&drawn, |n| {
        let place = &package.places[n - 1];
        if results.get(place).is_some() {
            return Ok(());
        }
        results.add(place, &judge.judge(*n, &baseline)?)
    })?;

    let mut caught: BTreeMap<String, usize> = BTreeMap::new();
    let (mut survived, mut known) = (0, 0);
    for n in &drawn {
        let place = &package.places[n - 1];
        match results.get(place).context("a mutant has no verdict")? {
            Verdict::Caught { kind, .. } => *caught.entry(kind).or_default() += 1,
            Verdict::Survived { .. } if harmless.contains_key(&place.key()) => known += 1,
            Verdict::Survived { tests, plays } => {
                survived += 1;
                let how = match (args.core || baseline.reached(*n), tests + plays) {
                    (false, 0) => "never reached".to_owned(),
                    (true, 0) => "never made a difference".to_owned(),
                    _ => format!("made a difference in {tests} tests and {plays} runs"),
                };
                println!("{}:{} {} [{}]: {how}", place.file, place.line, place.function, place.id());
                println!("    {} -> {}", place.original, place.change);
            }
        }
    }
    if args.notice {
        let is_left = |n: &&usize| {
            let place = &package.places[**n - 1];
            let survived = matches!(results.get(place), Some(Verdict::Survived { .. }));
            survived && !harmless.contains_key(&place.key())
        };
        let left: Vec<usize> = drawn.iter().filter(is_left).copied().collect();
        let all = judge.disturbances(DISTURBED_SEEDS)?;
        let (chosen, unnoticed) = disturbances::noticing(&judge, &all, &left)?;
        let text = std::fs::read_to_string(root.join(DISTURBED))?;
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.extend(chosen.iter().map(|name| format!("{name}: ")));
        lines.sort();
        std::fs::write(root.join(DISTURBED), lines.join("\n") + "\n")?;
        println!(
            "{} more disturbed members detect {} mutants, except for the following:",
            chosen.len(),
            left.len()
        );
        for n in unnoticed {
            let place = &package.places[n - 1];
            println!("    [{}] {}:{} {}", place.id(), place.file, place.line, place.key());
        }
    }
    let by: Vec<String> = caught.iter().map(|(kind, n)| format!("{n} by the {kind}")).collect();
    println!(
        "{} drawn: {} caught ({}), {known} harmless, {survived} survived",
        drawn.len(),
        caught.values().sum::<usize>(),
        by.join(", ")
    );
    Ok(ExitCode::from(u8::from(survived > 0)))
}

/// Returns Cargo's target directory, which contains this executable.
fn target(root: &Path) -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    Ok(program
        .ancestors()
        .find(|dir| dir.join("CACHEDIR.TAG").exists())
        .map_or(root.join("target"), Path::to_owned))
}

/// Returns the numbers of the mutants to test. Each mutant's position in the order is independent of the others, so the sample changes
/// little when the source changes.
fn draw(places: &[MutationSite], args: &Args) -> Vec<usize> {
    let mut all: Vec<usize> = (1..=places.len()).collect();
    if !args.only.is_empty() {
        all.retain(|n| {
            let place = &places[n - 1];
            let description = format!("{}:{} {} {}", place.file, place.line, place.id(), place.key());
            args.only.iter().any(|text| description.contains(text.as_str()))
        });
        return all;
    }
    all.sort_by_cached_key(|n| rank(args.seed, &places[n - 1].key()));
    all.truncate(args.count);
    all
}
