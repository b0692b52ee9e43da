//! Samples one-line changes to the core (mutants), and reports those that no check detects.

mod disturbances;
mod harmless;
mod hash;
mod judge;
mod package;
mod places;
mod results;

use anyhow::{Context, ensure};
use clap::Parser;
use hash::rank;
use judge::{Judge, Verdict};
use package::{Package, Scope};
use places::MutationSite;
use results::Results;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Samples one-line changes to the core (mutants), activates each in turn, and reports those that no check detects.
///
/// The core's tests run first. The simulator is compiled and run only for the mutants that survive them.
///
/// Exits with 1 if a mutant survives that is not listed as harmless. Results are stored, so the same command resumes after an
/// interruption.
#[derive(Parser)]
struct Args {
    /// Selects another sample.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of mutants in the sample. The default is 200, or all matching mutants with `--only`.
    #[arg(long)]
    count: Option<usize>,
    /// Tests only mutants that match one of these comma-separated texts, such as `quorum_commit`, `voter/grants.rs:45`, a function or an ID.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Number of simulator seeds that each mutant is tested with.
    #[arg(long, default_value_t = 3_000)]
    plays: u64,
    /// Runs only the core's tests, and does not simulate the mutants that survive them.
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
}

/// The golden file with the disturbed members and their results.
const DISTURBED: &str = "tests/golden/decisions/disturbed.txt";

/// The number of seeds that are searched for a disturbed member that detects a mutant.
const DISTURBED_SEEDS: u64 = 150;

/// The size of a sample of the whole core.
const COUNT_DEFAULT: usize = 200;

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("could not find the repository")?;
    let target = target(root)?;
    let jobs = args.jobs.map_or_else(|| std::thread::available_parallelism().map(usize::from), Ok)?;
    let sites = package::sites(root)?;
    let harmless = harmless::read(root, &sites)?;
    let ranked = ranked(&sites, &args)?;
    if let Some(count_max) = args.disturbances {
        let package = package::build(root, &target, Scope::Simulator, &ranked, usize::MAX)?;
        select_disturbed(root, &Judge::new(&package, jobs, args.first, args.quick), args.plays, count_max)?;
        return Ok(ExitCode::SUCCESS);
    }
    let count = args.count.unwrap_or(if args.only.is_empty() { COUNT_DEFAULT } else { usize::MAX });
    let core = package::build(root, &target, Scope::Core, &ranked, count)?;
    eprintln!("testing {} of {} mutants with the core's tests", core.places.len(), ranked.len());
    let mut verdicts = judge_all(&core, &Judge::new(&core, jobs, true, false), None, true)?;
    let survivors = |verdicts: &Verdicts| -> Vec<String> {
        let survived =
            verdicts.iter().filter(|(_, (verdict, _))| matches!(verdict, Verdict::Survived { .. }));
        survived.map(|(key, _)| key.clone()).filter(|key| !harmless.contains_key(key)).collect()
    };
    let left = survivors(&verdicts);
    if !args.core && !left.is_empty() {
        eprintln!("testing {} survivors with the simulator", left.len());
        let package = package::build(root, &target, Scope::Simulator, &left, usize::MAX)?;
        let judge = Judge::new(&package, jobs, args.first, args.quick);
        let plays = if args.quick { 0 } else { args.plays };
        verdicts.extend(judge_all(&package, &judge, Some(plays), args.first || args.quick)?);
        if args.notice {
            add_disturbed(root, &package, &judge, &survivors(&verdicts))?;
        }
    }

    let mut caught: BTreeMap<&str, usize> = BTreeMap::new();
    let (mut survived, mut known) = (0, 0);
    for place in &core.places {
        match verdicts.get(&place.key()).context("a mutant has no verdict")? {
            (Verdict::Caught { kind, .. }, _) => *caught.entry(kind).or_default() += 1,
            (Verdict::Survived { .. }, _) if harmless.contains_key(&place.key()) => known += 1,
            (Verdict::Survived { tests, plays }, is_reached) => {
                survived += 1;
                let how = match (is_reached, tests + plays) {
                    (false, 0) => "never reached".to_owned(),
                    (true, 0) => "never made a difference".to_owned(),
                    _ => format!("made a difference in {tests} tests and {plays} runs"),
                };
                println!("{}:{} {} [{}]: {how}", place.file, place.line, place.function, place.id());
                println!("    {} -> {}", place.original, place.change);
            }
        }
    }
    let by: Vec<String> = caught.iter().map(|(kind, n)| format!("{n} by the {kind}")).collect();
    println!(
        "{} drawn: {} caught ({}), {known} harmless, {survived} survived",
        core.places.len(),
        caught.values().sum::<usize>(),
        by.join(", ")
    );
    Ok(ExitCode::from(u8::from(survived > 0)))
}

/// The verdict for each mutant's key, and whether the mutant's code may have been reached.
type Verdicts = BTreeMap<String, (Verdict, bool)>;

/// Tests all mutants of a package. Without a number of seeds, only the core's tests run.
fn judge_all(package: &Package, judge: &Judge, plays: Option<u64>, first: bool) -> anyhow::Result<Verdicts> {
    let baseline = judge.baseline(plays)?;
    eprintln!("all checks pass without a mutant");
    let results = Results::open(&package.at, &package.version, plays, first)?;
    let numbered: Vec<(usize, &MutationSite)> = (1..).zip(&package.places).collect();
    let verdicts = judge.each(&numbered, |(n, place)| {
        if results.get(place).is_none() {
            results.add(place, &judge.judge(*n, &baseline)?)?;
        }
        let verdict = results.get(place).context("a mutant has no verdict")?;
        Ok((place.key(), (verdict, plays.is_none() || baseline.reached(*n))))
    })?;
    Ok(verdicts.into_iter().collect())
}

/// Selects the members that the tests disturb.
fn select_disturbed(root: &Path, judge: &Judge, plays: u64, count_max: usize) -> anyhow::Result<()> {
    let all = judge.disturbances(plays)?;
    let chosen = disturbances::choose(&all, count_max);
    let covered: std::collections::BTreeSet<_> =
        all.iter().filter(|d| chosen.contains(&d.name.as_str())).flat_map(|d| &d.seen).collect();
    let lines: String = chosen.iter().map(|name| format!("{name}: \n")).collect();
    std::fs::write(root.join(DISTURBED), lines)?;
    println!("selected {} of {} members, which cover {} mutants", chosen.len(), all.len(), covered.len());
    Ok(())
}

/// Adds disturbed members that detect the mutants with these keys to the tests.
fn add_disturbed(root: &Path, package: &Package, judge: &Judge, keys: &[String]) -> anyhow::Result<()> {
    let left: Vec<usize> =
        (1..=package.places.len()).filter(|n| keys.contains(&package.places[n - 1].key())).collect();
    let all = judge.disturbances(DISTURBED_SEEDS)?;
    let (chosen, unnoticed) = disturbances::noticing(judge, &all, &left)?;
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
    Ok(())
}

/// Returns Cargo's target directory, which contains this executable.
fn target(root: &Path) -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    Ok(program
        .ancestors()
        .find(|dir| dir.join("CACHEDIR.TAG").exists())
        .map_or(root.join("target"), Path::to_owned))
}

/// Returns the keys of the mutants that `--only` admits, in the order in which they are drawn. Each mutant's position in the order is
/// independent of the others, so the sample changes little when the source changes.
fn ranked(sites: &[MutationSite], args: &Args) -> anyhow::Result<Vec<String>> {
    for text in &args.only {
        ensure!(sites.iter().any(|site| site.matches(text)), "no mutant matches `{text}`");
    }
    let is_admitted =
        |site: &&MutationSite| args.only.is_empty() || args.only.iter().any(|text| site.matches(text));
    let mut keys: Vec<String> = sites.iter().filter(is_admitted).map(MutationSite::key).collect();
    keys.sort_by_cached_key(|key| rank(args.seed, key));
    Ok(keys)
}
