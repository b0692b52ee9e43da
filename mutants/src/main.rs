//! Draws one-line changes of the rules, and tells which no check notices.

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

/// Draws one-line changes of the rules, switches on one after the other, and tells which no check notices.
///
/// Ends with 1 if one survives that is not in the list of the harmless. What was judged is kept: the same command
/// goes on where it was interrupted.
#[derive(Parser)]
struct Args {
    /// Draws others.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many are drawn.
    #[arg(long, default_value_t = 200)]
    count: usize,
    /// Judges all that contain one of these texts instead, such as `voter/grants.rs:45`, a function or an id.
    #[arg(long)]
    only: Vec<String>,
    /// Seeds of the swarm by which each is judged.
    #[arg(long, default_value_t = 3_000)]
    plays: u64,
    /// Judges by the core's own tests alone: takes seconds, and notices less.
    #[arg(long)]
    core: bool,
    /// Ends with the first check that notices a change: quicker, but does not tell whether only other decisions show it.
    #[arg(long)]
    first: bool,
    /// Judges nothing, but chooses anew which members of which clusters the tests disturb, at most so many.
    #[arg(long, value_name = "COUNT")]
    disturbances: Option<usize>,
    /// Judges by the core's tests and the decisions of disturbed members alone.
    #[arg(long)]
    quick: bool,
    /// Has the tests disturb further members, too: those that notice what survived.
    #[arg(long)]
    notice: bool,
    /// Changes that are judged at once; otherwise one for each core.
    #[arg(long)]
    jobs: Option<usize>,
    /// Optimises the rules: what takes long to compile runs faster.
    #[arg(long, default_value = "2")]
    opt_level: String,
}

/// The disturbed members that the tests play, and what they come to.
const DISTURBED: &str = "tests/golden/decisions/disturbed.txt";

/// Seeds whose members are disturbed in search of one that notices a change.
const DISTURBED_SEEDS: u64 = 150;

fn main() -> anyhow::Result<ExitCode> {
    let args = Args::parse();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the package lies in no repository")?;
    let jobs = args.jobs.map_or_else(|| std::thread::available_parallelism().map(usize::from), Ok)?;
    let package = package::build(root, &target(root)?, &args.opt_level)?;
    let harmless = harmless::read(root, &package.places)?;
    let drawn = draw(&package.places, &args);
    eprintln!("{} of {} changes are judged", drawn.len(), package.places.len());
    let judge = Judge::new(&package, jobs, args.first, args.quick);
    if let Some(count_max) = args.disturbances {
        let all = judge.disturbances(args.plays)?;
        let chosen = disturbances::choose(&all, count_max);
        let covered: std::collections::BTreeSet<_> =
            all.iter().filter(|d| chosen.contains(&d.name.as_str())).flat_map(|d| &d.seen).collect();
        let lines: String = chosen.iter().map(|name| format!("{name}: \n")).collect();
        std::fs::write(root.join(DISTURBED), lines)?;
        println!("{} of {} chosen; {} changes matter to them", chosen.len(), all.len(), covered.len());
        return Ok(ExitCode::SUCCESS);
    }
    let plays = (!args.core).then_some(if args.quick { 0 } else { args.plays });
    let baseline = judge.baseline(plays)?;
    eprintln!("without a change, all checks pass");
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
        match results.get(place).context("was not judged")? {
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
        println!("{} more disturbed members notice all but these of {}:", chosen.len(), left.len());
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

/// Cargo's directory, in which this program lies.
fn target(root: &Path) -> anyhow::Result<PathBuf> {
    let program = std::env::current_exe()?;
    Ok(program
        .ancestors()
        .find(|dir| dir.join("CACHEDIR.TAG").exists())
        .map_or(root.join("target"), Path::to_owned))
}

/// The numbers of the changes to judge. Each has its place in the order by itself, so that others that come or go
/// move few.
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
