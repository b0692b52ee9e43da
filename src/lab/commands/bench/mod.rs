//! `pgfo bench`: measures the cost of a failover, an idle daemon, the event log and the simulator on this machine, and compares
//! the results with their targets. The benchmark measures temporary clusters from the outside, and must never tune the system
//! that it measures.

mod checker;
mod commits;
mod durability;
mod endurance;
mod idle;
mod log;
mod lost_host;
mod machine;
mod manual;
mod members;
mod noise;
mod outage;
mod phases;
mod rejoin;
mod simulate;
mod spread;
mod through;
mod upgrade;
mod verify;

use crate::testbed::{
    Builder, Cluster, Deadline, Load, SandboxOptions, clean_up_on_interrupt, networks_possible,
};
use members::{Members, Replication, Timing, read_settings};
use pgfo_cli::pipe;
use pgfo_config::read_duration;
use pgfo_core::Nanos;
use pgfo_host::exit::Exit;
use serde_json::{Value, json};
use spread::Spread;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

/// The benchmark to run.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    /// Write outage after the postmaster is killed, compared with a manual pg_promote() (the floor).
    Outage,
    /// Write outage after the whole node is killed, compared with the floor.
    Node,
    /// Write outage during a switchover, compared with the floor.
    Switchover,
    /// Write outage during `pgfo restart` of the primary, compared with a restart by hand.
    Restart,
    /// Time until a diverged former primary streams again.
    Rejoin,
    /// CPU time, memory and event log growth of an idle cluster.
    Idle,
    /// Speed of the event log and of the audit.
    Log,
    /// Speed of the simulator; does not need PostgreSQL.
    Simulate,
    /// A long sequence of faults and switchovers while clients write.
    Endurance,
    /// Lost sessions, failovers and outages during stalls and overload, compared with PostgreSQL without pgfo; requires root and
    /// nftables.
    Noise,
    /// Lost commits and outages during random faults, two at a time; needs root to cut links and to lose unflushed writes.
    Durability,
    /// Commit latency and throughput in quorum mode, compared with a hand-written ANY 1, and the wait for a lost standby.
    Commits,
    /// Write outage of a major upgrade, compared with pg_upgrade --link on one instance.
    Upgrade,
    /// Time of `pgfo verify`, compared with pg_checksums --check on one copy.
    Verify,
    /// All benchmarks except restart, endurance, noise, durability, commits, upgrade and verify.
    All,
}

impl What {
    const fn is_takeover(self) -> bool {
        matches!(self, Self::Outage | Self::Node | Self::Switchover | Self::Restart)
    }

    const fn is_part_of_all(self) -> bool {
        !matches!(
            self,
            Self::Restart
                | Self::Endurance
                | Self::Noise
                | Self::Durability
                | Self::Commits
                | Self::Upgrade
                | Self::Verify
        )
    }
}

/// Arguments of `pgfo bench`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Exit codes: 0 every target was met; 1 a target was missed or a check failed.")]
pub struct BenchArgs {
    /// The benchmark to run.
    #[arg(value_enum, default_value = "all")]
    what: What,
    /// Number of upgrades, or of takeovers of each kind. Each uses a new cluster, and the kinds alternate. In the noise benchmark,
    /// the number of runs of each disturbance and length [default: 20; 1 for upgrades, and for noise except tolerated stalls].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: Option<u32>,
    /// Number of additional clients that write to the primary, each ten times per second. In the commits benchmark, the
    /// number of clients that measure the throughput, 8 by default.
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u16).range(..=500))]
    clients: u16,
    /// Sets --dirty to 120 times N, --sessions to 60 times N, and --rate to 100. With this option, the outage benchmark also
    /// measures a switchover and a restart.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    size: Option<u16>,
    /// Megabytes of dirty buffers on the primary when it fails or is stopped.
    #[arg(long, value_name = "MEGABYTES", value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    dirty: Option<u32>,
    /// Number of open sessions on the primary. All are idle except the ten of pgbench.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=10_000))]
    sessions: Option<u16>,
    /// Runs pgbench on the primary with this many transactions per second.
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// In the outage benchmark, compares a client that connects in these ways with one that connects directly. In the noise
    /// benchmark, adds a session for each way.
    #[arg(long, value_enum, value_name = "WAY", value_delimiter = ',')]
    through: Vec<through::Through>,
    /// With --through, cuts the power of the primary's host instead of killing its postmaster, and uses libpq; requires root.
    #[arg(long, requires = "through", conflicts_with = "clients")]
    lose_host: bool,
    /// Size of the database in the rejoin, upgrade or verify benchmark, in megabytes.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    megabytes: u64,
    /// How long to measure the idle cluster, after a warm-up of 30 seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    idle: u64,
    /// In the idle benchmark, gives every member an HTTP server, and checks each ten times per second.
    #[arg(long)]
    http: bool,
    /// How long the endurance benchmark runs [default: 1h]. In the noise benchmark, selects the rotation of brief disturbances and
    /// sets its duration.
    #[arg(long = "for", value_name = "TIME", value_parser = read_duration)]
    length: Option<Nanos>,
    /// Limits the noise benchmark to these disturbances.
    #[arg(long, value_enum, value_name = "KIND", value_delimiter = ',')]
    disturbances: Vec<noise::Kind>,
    /// How long each disturbance of the noise benchmark lasts [default: 2s,6s,15s,30s].
    #[arg(long, value_name = "TIME", value_delimiter = ',', value_parser = read_duration)]
    lengths: Vec<Nanos>,
    /// Random seed for the sequence of faults in the endurance or durability benchmark.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of faults in the durability benchmark [default: 100].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    faults: Option<u64>,
    /// Plays this many storms in the durability benchmark: overlapping faults that aim at promotions, rewinds and switchovers.
    #[arg(long, value_name = "N", conflicts_with_all = ["faults", "only"], value_parser = clap::value_parser!(u64).range(1..=10_000))]
    storms: Option<u64>,
    /// The members in the durability benchmark [default: wal-witness].
    #[arg(long, value_enum)]
    layout: Option<durability::Layout>,
    /// Switches the commit guard off in the durability benchmark, which must then find a loss unless it plays storms.
    #[arg(long)]
    no_commit_guard: bool,
    /// Limits the durability benchmark to these kinds of faults.
    #[arg(long, value_enum, value_name = "FAULT", value_delimiter = ',')]
    only: Vec<durability::Kind>,
    /// The members' replication mode. The default is quorum in the durability benchmark and in the noise benchmark's comparison,
    /// and asynchronous elsewhere. The outage, node, switchover and restart benchmarks compare both modes if both are given.
    #[arg(long, value_enum, value_name = "MODE", value_delimiter = ',')]
    replication: Vec<Replication>,
    /// The members' timing preset. With this option, the outage benchmark also measures a lost host.
    #[arg(long, value_enum, value_name = "PRESET")]
    timing: Option<Timing>,
    /// Settings for the members, such as 'heartbeat.interval=500ms lease.duration=4s'. In the noise benchmark, each use of this
    /// option is measured on its own clusters.
    #[arg(long, value_name = "SETTINGS", value_parser = read_settings)]
    with: Vec<String>,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
    /// Keeps the clusters' directories, including the logs.
    #[arg(long)]
    keep: bool,
    /// Measures the daemons of another pgfo executable, to compare it with this one.
    #[arg(long, value_name = "PROGRAM")]
    pgfo: Option<PathBuf>,
    /// Uses the PostgreSQL installation in this bin directory.
    #[arg(long, value_name = "DIR")]
    postgres_bin: Option<PathBuf>,
    /// The bin directory of the version to which the upgrade benchmark upgrades.
    #[arg(long, value_name = "DIR", required_if_eq("what", "upgrade"))]
    new_postgres_bin: Option<PathBuf>,
}

impl BenchArgs {
    /// Returns a message if an option does not apply to the benchmark.
    fn misplaced_option(&self) -> Option<&'static str> {
        let what = self.what;
        let is_fixed = matches!(what, What::Rejoin | What::Log | What::Simulate | What::All);
        let rules = [
            (
                self.new_postgres_bin.is_some() && what != What::Upgrade,
                "--new-postgres-bin applies only to `pgfo bench upgrade`",
            ),
            (
                !self.through.is_empty() && what != What::Outage && (what != What::Noise || self.lose_host),
                "--through applies only to `pgfo bench outage`, and without --lose-host to `noise`",
            ),
            (
                !self.load().is_none() && !what.is_takeover() && what != What::Rejoin,
                "--size, --dirty, --sessions and --rate apply only to `pgfo bench outage`, `node`, `switchover`, `restart` and `rejoin`",
            ),
            (
                self.http && ![What::Idle, What::All].contains(&what),
                "--http applies only to `pgfo bench idle`",
            ),
            (
                (self.faults.is_some() || self.layout.is_some()) && what != What::Durability,
                "--faults and --layout apply only to `pgfo bench durability`",
            ),
            (
                (self.storms.is_some() || self.no_commit_guard) && what != What::Durability,
                "--storms and --no-commit-guard apply only to `pgfo bench durability`",
            ),
            (
                !self.only.is_empty() && what != What::Durability,
                "--only applies only to `pgfo bench durability`",
            ),
            (
                !(self.disturbances.is_empty() && self.lengths.is_empty()) && what != What::Noise,
                "--disturbances and --lengths apply only to `pgfo bench noise`",
            ),
            (
                is_fixed && (self.timing.is_some() || !self.replication.is_empty()),
                "--replication and --timing do not apply to `pgfo bench rejoin`, `log`, `simulate` or `all`",
            ),
            (
                what == What::Commits && self.replication.contains(&Replication::Asynchronous),
                "`pgfo bench commits` measures only quorum mode",
            ),
            (
                self.modes().len() > 1 && !(what.is_takeover() && self.through.is_empty()),
                "only `pgfo bench outage` without --through, `node`, `switchover` and `restart` compare two replication modes; choose one",
            ),
        ];
        rules.into_iter().find_map(|(is_broken, message)| is_broken.then_some(message))
    }

    /// Returns the load of --size, as changed by the other options.
    fn load(&self) -> Load {
        let size = self.size.unwrap_or(0);
        Load {
            dirty_mb: self.dirty.unwrap_or_else(|| 120 * u32::from(size)),
            sessions: self.sessions.unwrap_or(60 * size),
            rate: self.rate.unwrap_or(if size > 0 { 100 } else { 0 }),
        }
    }

    /// Returns the replication modes to measure, asynchronous first. There is at least one.
    fn modes(&self) -> Vec<Replication> {
        let default =
            if self.what == What::Durability { Replication::Quorum } else { Replication::Asynchronous };
        let mut modes = if self.replication.is_empty() { vec![default] } else { self.replication.clone() };
        modes.sort_unstable();
        modes.dedup();
        modes
    }
}

/// The context that every benchmark needs.
struct Bench {
    pgfo: PathBuf,
    sandbox: SandboxOptions,
    members: Members,
    load: Load,
    /// The replication mode of a benchmark that measures only one.
    replication: Replication,
    /// Whether to print progress. Progress goes to standard error, so that standard output contains only the table or the JSON.
    shows_progress: bool,
}

/// The result of one benchmark.
struct Measured {
    json: Value,
    /// The same result as text.
    text: String,
    /// Whether all results meet their targets.
    reached: bool,
}

/// The default of `--runs`.
const RUNS: u32 = 20;
/// The default duration of the endurance benchmark.
const ENDURANCE: Duration = Duration::from_secs(3600);
/// The timeout for three daemons to agree on the first primary.
const HEALTHY_WITHIN_SECS: u64 = 60;

impl Bench {
    fn say(&self, line: &str) {
        if self.shows_progress {
            anstream::eprintln!("{line}");
        }
    }

    /// Returns a cluster of three members whose daemons agree on the primary, and the name of that primary.
    fn cluster(&self, clients: u16) -> anyhow::Result<(Cluster, String)> {
        healthy_in(self.builder(clients), self.replication)
    }

    /// Returns the builder of a cluster of three members.
    fn builder(&self, clients: u16) -> Builder {
        self.builder_for(self.replication, clients)
    }

    fn builder_for(&self, replication: Replication, clients: u16) -> Builder {
        Cluster::builder()
            .data(3)
            .setting(self.load.settings(clients))
            .toml(&self.members.toml("", replication))
            .pgfo(&self.pgfo)
            .sandbox(self.sandbox.clone())
    }
}

/// Builds a cluster, and returns it with the name of its primary once the daemons agree on that.
fn healthy(builder: Builder) -> anyhow::Result<(Cluster, String)> {
    let cluster = builder.build()?;
    let status = cluster.wait_healthy(Deadline::secs(HEALTHY_WITHIN_SECS))?;
    Ok((cluster, status.primary.unwrap_or_default()))
}

/// Like [`healthy`]. In quorum mode it also waits until all standbys confirm commits.
fn healthy_in(builder: Builder, replication: Replication) -> anyhow::Result<(Cluster, String)> {
    let (cluster, primary) = healthy(builder)?;
    if replication == Replication::Quorum {
        cluster.wait_quorum(cluster.data_nodes().count() - 1, Deadline::secs(HEALTHY_WITHIN_SECS))?;
    }
    Ok((cluster, primary))
}

fn word(reached: bool) -> &'static str {
    if reached { "reached" } else { "NOT reached" }
}

fn row(name: &str, s: Spread) -> String {
    format!("{name:<36}{:>10.1}{:>10.1}{:>10.1}", s.min_ms, s.median_ms, s.max_ms)
}

/// Runs the benchmarks and prints the results.
pub fn run(args: &BenchArgs) -> anyhow::Result<Exit> {
    if let Some(misplaced) = args.misplaced_option() {
        anstream::eprintln!("pgfo: {misplaced}");
        return Ok(Exit::Usage);
    }
    clean_up_on_interrupt()?;
    let sandbox = SandboxOptions {
        keep: args.keep,
        postgres_bin: args.postgres_bin.clone(),
        ..SandboxOptions::default()
    };
    let pgfo = match &args.pgfo {
        Some(pgfo) => pgfo.clone(),
        None => std::env::current_exe()?,
    };
    let members = Members { with: args.with.first().cloned().unwrap_or_default(), timing: args.timing };
    let (modes, runs) = (args.modes(), args.runs.unwrap_or(RUNS));
    let bench = Bench {
        pgfo,
        sandbox,
        members,
        load: args.load(),
        replication: modes[0],
        shows_progress: !args.json,
    };
    let wants = |what: What| args.what == what || args.what == What::All && what.is_part_of_all();
    let machine = machine::Machine::inspect(&bench, args.what != What::Simulate)?;
    let kinds = [
        (What::Outage, outage::POSTMASTER),
        (What::Node, outage::NODE),
        (What::Switchover, outage::SWITCHOVER),
        (What::Restart, outage::RESTART),
    ];
    let mut kinds: Vec<_> =
        kinds.into_iter().filter(|(what, _)| wants(*what)).map(|(_, kind)| kind).collect();
    if args.what == What::Outage && args.size.is_some() {
        kinds.extend([outage::SWITCHOVER, outage::RESTART]);
    }
    if args.what == What::Outage && args.timing.is_some() {
        kinds.push(if networks_possible() { outage::HOST } else { outage::NODE });
    }
    let takeovers = (!kinds.is_empty() && args.through.is_empty())
        .then(|| outage::measure(&bench, runs, args.clients, &kinds, &modes))
        .transpose()?;
    let through = (!args.through.is_empty() && args.what == What::Outage)
        .then(|| match args.lose_host {
            true => lost_host::measure(&bench, runs, &args.through),
            false => through::measure(&bench, runs, args.clients, &args.through),
        })
        .transpose()?;
    // Each rejoin takes minutes, so one is enough when all benchmarks run.
    let rejoins = if args.what == What::Rejoin { runs } else { 1 };
    let rejoin = wants(What::Rejoin).then(|| rejoin::measure(&bench, rejoins, args.megabytes)).transpose()?;
    let idle = wants(What::Idle)
        .then(|| idle::measure(&bench, Duration::from_secs(args.idle), args.http))
        .transpose()?;
    let records_a_day = idle.as_ref().and_then(|idle| idle.json["log"]["records_a_day"].as_u64());
    let log = wants(What::Log).then(|| log::measure(&bench, records_a_day)).transpose()?;
    let simulator = wants(What::Simulate).then(|| simulate::measure(&bench)).transpose()?;
    let length = args.length.map(|length| Duration::from_nanos(length.0));
    let endurance = wants(What::Endurance)
        .then(|| endurance::measure(&bench, length.unwrap_or(ENDURANCE), args.seed, args.clients))
        .transpose()?;
    let plan = noise::Plan {
        rotation: length,
        ways: &args.through,
        kinds: &args.disturbances,
        lengths: &args.lengths,
        runs: args.runs,
        replication: args.replication.first().copied().unwrap_or(Replication::Quorum),
        with: &args.with,
    };
    let noise = wants(What::Noise).then(|| noise::measure(&bench, plan)).transpose()?;
    let plan = durability::Plan {
        layout: args.layout.unwrap_or_default(),
        replication: bench.replication,
        has_commit_guard: !args.no_commit_guard,
        faults: args.faults.unwrap_or(100),
        storms: args.storms,
        seed: args.seed,
        only: &args.only,
    };
    let durability = wants(What::Durability).then(|| durability::measure(&bench, plan)).transpose()?;
    let commits = wants(What::Commits).then(|| commits::measure(&bench, runs, args.clients)).transpose()?;
    let upgrade = args
        .new_postgres_bin
        .as_ref()
        .map(|new| upgrade::measure(&bench, new, args.megabytes, args.runs.unwrap_or(1)))
        .transpose()?;
    let verify = wants(What::Verify).then(|| verify::measure(&bench, args.megabytes, runs)).transpose()?;
    let (machine, described) = machine.describe();
    let parts = [
        ("takeovers", takeovers),
        ("through", through),
        ("rejoin", rejoin),
        ("idle", idle),
        ("log", log),
        ("simulator", simulator),
        ("endurance", endurance),
        ("noise", noise),
        ("durability", durability),
        ("commits", commits),
        ("upgrade", upgrade),
        ("verify", verify),
    ];
    let reached = parts.iter().all(|(_, part)| part.as_ref().is_none_or(|part| part.reached));
    let mut out = pipe::stdout();
    if args.json {
        let mut report = json!({ "machine": machine, "load": bench.load });
        for (name, part) in parts {
            report[name] = part.map_or(Value::Null, |part| part.json);
        }
        writeln!(out, "{}", serde_json::to_string_pretty(&report)?)?;
    } else {
        writeln!(out, "{described}\n")?;
        if !bench.load.is_none() {
            writeln!(out, "{}\n", bench.load)?;
        }
        for part in parts.into_iter().filter_map(|(_, part)| part) {
            writeln!(out, "{}", part.text)?;
        }
    }
    Ok(if reached { Exit::Ok } else { Exit::Degraded })
}
