//! `pgfo simulate`: runs failure scenarios in a simulated cluster, from a seed or from a scenario file.

mod campaign;
mod coverage;
mod export;
mod marks;
mod plant;
mod progress;
mod report;
mod scenario_file;
mod seeds;

use anyhow::{Context, bail};
use pgfo_cli::pipe::{self, Pipe};
use pgfo_core::PLANTS_BUILT_IN;
use pgfo_events::MemberId;
use pgfo_host::exit::Exit;
use pgfo_postgres::shell_quote;
use pgfo_simulator::{Outcome, Scenario, named, run_narrated, shrink_while, swarm, swarm_lasting};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(crate) use campaign::{Campaign, Plan, Twice, campaign};
pub(crate) use seeds::Seeds;

/// Shrinking stops after this time and returns the smallest scenario found so far.
const SHRINK_MAX: Duration = Duration::from_secs(30);

/// The exit codes that scripts can rely on, and a pointer to the documentation.
const AFTER_HELP: &str = "Exit codes: 0 every invariant held, or with --plant every bug was caught; 1 an invariant was violated, \
     two runs differed, an expected coverage mark was not reached, or a planted bug was not caught; 2 the command line or \
     the scenario is invalid.\n\nA scenario file is JSON. `pgfo simulate --seed 6 --print-scenario` prints an example, and \
     docs/scenarios.md describes every key and every kind of fault.";

/// Arguments of `pgfo simulate`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = AFTER_HELP)]
pub struct SimulateArgs {
    /// Runs the scenario generated from one seed.
    #[arg(long, conflicts_with_all = ["seeds", "scenario"], allow_negative_numbers = true, value_parser = seed)]
    pub seed: Option<u64>,
    /// Runs the scenarios of a range of seeds, such as 0..1000 (the end is excluded). With --for, give only the first seed, such
    /// as "1000..".
    #[arg(long, value_name = "A..B", conflicts_with = "scenario", allow_hyphen_values = true)]
    pub seeds: Option<String>,
    /// Runs consecutive seeds for this long, such as 1h, or until Ctrl-C. One seed in twenty is run twice.
    #[arg(long = "for", value_name = "DURATION", conflicts_with_all = ["seed", "scenario", "plant"], value_parser = humantime::parse_duration)]
    pub length: Option<Duration>,
    /// Runs a scenario file.
    #[arg(long, value_name = "FILE")]
    pub scenario: Option<PathBuf>,
    /// Prints every fault and everything that the members observed and decided. With --json, includes both the text and the raw
    /// records.
    #[arg(long, conflicts_with_all = ["seeds", "length", "print_scenario", "shrink"])]
    pub story: bool,
    /// Prints the scenario in the format that `--scenario` reads, without running it.
    #[arg(long, conflicts_with_all = ["seeds", "length", "shrink", "out", "twice"])]
    pub print_scenario: bool,
    /// Removes every fault that is not needed to violate the invariant, and prints the result as a scenario file.
    #[arg(long, conflicts_with_all = ["seeds", "length", "twice"])]
    pub shrink: bool,
    /// Plants the named bug in every member, and runs seeds until an invariant detects it. `all` tests every bug in turn. With
    /// --seed or --scenario and --story, --shrink, --out or --print-scenario, uses only that scenario with the bug. Requires a
    /// build with the feature `planted-bugs`.
    #[arg(long, value_name = "NAME", hide = !PLANTS_BUILT_IN, conflicts_with = "require_marks")]
    pub plant: Option<String>,
    /// Fails unless every coverage mark (a rare state) is reached, however few seeds are run. By default, a mark is only
    /// required when so many seeds are run that chance cannot explain its absence.
    #[arg(long, conflicts_with_all = ["seed", "scenario"])]
    pub require_marks: bool,
    /// Length of each seed's scenario in simulated minutes, from 4 to 1440. By default, the length is derived from the seed.
    #[arg(long, value_name = "N", conflicts_with = "scenario", value_parser = clap::value_parser!(u64).range(4..=1440))]
    pub minutes: Option<u64>,
    /// Runs every scenario twice, and checks that both runs produce the same trace.
    #[arg(long, conflicts_with = "plant")]
    pub twice: bool,
    /// Writes the members' event logs to this directory, one subdirectory per member, for use with `pgfo replay`. With --shrink,
    /// writes the scenario file there instead.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["seeds", "length"])]
    pub out: Option<PathBuf>,
    /// Number of threads for running many seeds. The default is the number of cores.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=256))]
    pub threads: Option<u64>,
    /// Prints one JSON object per run instead of text. For many seeds, the objects are in seed order and are followed by a
    /// summary.
    #[arg(long)]
    pub json: bool,
}

/// Parses a seed.
fn seed(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("a seed must be an integer from 0 to {}", u64::MAX))
}

impl SimulateArgs {
    /// Returns the number of threads for running many seeds.
    fn threads(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.threads.and_then(|n| usize::try_from(n).ok()).unwrap_or_else(cores)
    }

    /// Returns true if the command prints, exports or shrinks a single scenario, instead of only searching for a seed that
    /// detects a planted bug.
    fn examines_one_scenario(&self) -> bool {
        self.scenario.is_some() || self.story || self.shrink || self.out.is_some() || self.print_scenario
    }
}

/// Runs the command. Returns [`Exit::Ok`] if every invariant held, and [`Exit::Degraded`] if an invariant was violated or a
/// campaign missed an expected mark.
///
/// # Errors
/// Returns an error if the range or the file cannot be read, or if the scenario cannot be run.
pub fn run(args: &SimulateArgs) -> anyhow::Result<Exit> {
    let mut out = pipe::stdout();
    let exit = run_to(args, &mut out)?;
    out.flush()?;
    Ok(exit)
}

fn run_to(args: &SimulateArgs, out: &mut Pipe<impl Write>) -> anyhow::Result<Exit> {
    if let Some(name) = args.plant.as_ref().filter(|_| !args.examines_one_scenario()) {
        return plant::run(args, name, out);
    }
    if args.seeds.is_some() || args.length.is_some() {
        return campaign::many(args, out);
    }
    let planted = args.plant.as_deref().map(plant::named).transpose()?;
    let (mut scenario, mut reproduce) = match &args.scenario {
        Some(path) => {
            let (scenario, doubts) = scenario_file::read(path)?;
            for doubt in doubts {
                anstream::eprintln!("pgfo: {}: {doubt}", path.display());
            }
            (scenario, play_file(path))
        }
        None => {
            let Some(seed) = args.seed else { bail!("specify --seed, --seeds, --for or --scenario") };
            (scenario_of(args, seed), again(args, seed))
        }
    };
    if let Some(plant) = planted {
        scenario.planted = Some(plant);
        reproduce = format!("{reproduce} --plant {} --story", plant.name());
    }
    if let Some(plant) = scenario.planted.filter(|_| !PLANTS_BUILT_IN) {
        bail!(
            "the scenario uses the planted bug {}: build pgfo with `--features planted-bugs`",
            plant.name()
        );
    }
    if args.print_scenario {
        writeln!(out, "{}", serde_json::to_string_pretty(&scenario)?)?;
        return Ok(Exit::Ok);
    }
    if args.shrink {
        return shrunk(args, &scenario, &reproduce, out);
    }
    rehearse(args, &scenario, &reproduce, out)
}

/// Runs one scenario.
fn rehearse(
    args: &SimulateArgs,
    scenario: &Scenario,
    reproduce: &str,
    out: &mut impl Write,
) -> anyhow::Result<Exit> {
    let started = Instant::now();
    let played = run_narrated(scenario);
    let (outcome, world) = &played;
    let wall = started.elapsed();
    let other = args.twice.then(|| run_narrated(scenario).0.trace).filter(|other| *other != outcome.trace);
    if let Some(dir) = &args.out {
        export::write_logs(world, dir)?;
    }
    let held = outcome.broken.is_none() && other.is_none();
    if args.json {
        let mut line = json(scenario, outcome, reproduce);
        if args.story {
            line["story"] =
                outcome.narrated.iter().map(|reported| report::json(scenario, reported)).collect();
            line["records"] = outcome.story.clone().into();
        }
        writeln!(out, "{line}")?;
    } else {
        report::run(scenario, &played, wall, args.story, out)?;
        if let Some(other) = other {
            writeln!(out, "two runs differ: trace {:016x}, then {other:016x}", outcome.trace)?;
        }
        if let Some(dir) = &args.out {
            writeln!(out, "logs: pgfo replay {}/*", dir.display())?;
        }
        if !held {
            writeln!(out, "{reproduce}")?;
        }
    }
    Ok(if held { Exit::Ok } else { Exit::Degraded })
}

/// Returns the scenario of a seed, with the requested length.
fn scenario_of(args: &SimulateArgs, seed: u64) -> Scenario {
    match args.minutes {
        Some(minutes) => swarm_lasting(seed, minutes * 60_000),
        None => swarm(seed),
    }
}

/// Returns the command that reproduces the run of a seed.
fn again(args: &SimulateArgs, seed: u64) -> String {
    let minutes = args.minutes.map_or(String::new(), |minutes| format!(" --minutes {minutes}"));
    format!("pgfo simulate --seed {seed}{minutes}")
}

/// Returns the command that reproduces the run of a scenario file.
fn play_file(path: &Path) -> String {
    format!("pgfo simulate --scenario {}", shell_quote(&path.display().to_string()))
}

/// Shrinks a failing scenario and reports the result. If the scenario file goes to standard output, the report goes to standard
/// error. The last line is the command that reproduces the failure.
fn shrunk(
    args: &SimulateArgs,
    scenario: &Scenario,
    reproduce: &str,
    out: &mut impl Write,
) -> anyhow::Result<Exit> {
    let started = Instant::now();
    let Some(small) = shrink_while(scenario, || started.elapsed() < SHRINK_MAX) else {
        if args.json {
            writeln!(out, "{}", json(scenario, &run_narrated(scenario).0, reproduce))?;
        } else {
            writeln!(out, "{}: all invariants held; nothing to shrink", report::title(scenario))?;
        }
        return Ok(Exit::Ok);
    };
    let text = serde_json::to_string_pretty(&small)?;
    let (of, left, took_s) = (scenario.faults.len(), small.faults.len(), started.elapsed().as_secs_f64());
    let print_story = |reproduce: &str, mut out: &mut dyn Write| {
        let started = Instant::now();
        report::run(&small, &run_narrated(&small), started.elapsed(), false, &mut out)?;
        writeln!(out, "{left} of {of} faults remain after {took_s:.1} s\n{reproduce}")
    };
    let Some(dir) = &args.out else {
        writeln!(out, "{text}")?;
        out.flush()?;
        print_story(reproduce, &mut anstream::stderr())?;
        return Ok(Exit::Degraded);
    };
    std::fs::create_dir_all(dir).with_context(|| format!("could not create directory {}", dir.display()))?;
    let path: &Path = &dir.join(format!("{}.json", file_name(&small.name)));
    std::fs::write(path, text).with_context(|| format!("could not write {}", path.display()))?;
    if args.json {
        writeln!(out, "{}", json(&small, &run_narrated(&small).0, &play_file(path)))?;
    } else {
        print_story(&play_file(path), out)?;
    }
    Ok(Exit::Degraded)
}

/// Converts a scenario's name into a valid file name.
fn file_name(name: &str) -> String {
    let name: String =
        name.chars().map(|c| if c.is_alphanumeric() || "-,.".contains(c) { c } else { '_' }).collect();
    let name = name.trim_start_matches('.');
    if name.is_empty() { "scenario".to_owned() } else { name.to_owned() }
}

fn json(scenario: &Scenario, outcome: &Outcome, reproduce: &str) -> serde_json::Value {
    serde_json::json!({
        "name": scenario.name,
        "seed": scenario.seed,
        "held": outcome.broken.is_none(),
        "invariant": outcome.broken.as_ref().map(|b| b.id),
        "says": outcome.broken.as_ref().map(|b| b.says),
        "how": outcome.broken.as_ref().map(|b| named(&b.how, &scenario.settings(MemberId(0)))),
        "at_s": outcome.end.0 as f64 / 1e9,
        "promotions": outcome.promotions,
        "marks": marks::names(outcome.marks),
        "trace": format!("{:016x}", outcome.trace),
        "reproduce": reproduce,
    })
}
