//! `pgfo postgres start|stop|reload`: operates this member's PostgreSQL with the configured commands, or through its unit. A start first runs the
//! check of `pgfo guard` (L9), for hosts where no service manager does.

use super::exclusion::{self, Absence, Exclusion};
use super::{Target, guard, load_to_act, owner, pipe};
use anyhow::Context as _;
use pgfo_config::Postgres;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::local_postgres::control;
use pgfo_host::unit::Units;
use pgfo_postgres::{CommandEnd, CommandReport, Postmaster, START_LOG, StartOptions, unit_of};
use pgfo_set_up::systemd;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long a start may take: crash recovery takes minutes.
const START_MAX: Duration = Duration::from_secs(600);
/// How long a reload may take.
const RELOAD_MAX: Duration = Duration::from_secs(120);

/// The action to perform.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum What {
    /// Starts PostgreSQL. It starts read-only unless this member holds a valid lease.
    Start,
    /// Stops PostgreSQL with a fast shutdown. If it is the primary, a standby takes over.
    Stop,
    /// Reloads PostgreSQL's configuration.
    Reload,
}

/// Arguments of `pgfo postgres`.
#[derive(clap::Args, Debug)]
pub struct PostgresArgs {
    /// The action to perform.
    what: What,
    #[command(flatten)]
    target: Target,
    /// Shows what would be done without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// Runs the command.
pub fn run(args: &PostgresArgs) -> anyhow::Result<Exit> {
    let config = load_to_act(&args.target.config)?;
    let Some(postgres) = &config.postgres else {
        anyhow::bail!("{}: this member is a witness; it has no PostgreSQL", args.target.config.display());
    };
    let action = match args.what {
        What::Start => "start",
        What::Stop => "stop",
        What::Reload => "reload",
    };
    // The check before a start would write standby.signal into a running primary.
    if args.what == What::Start && Postmaster::open(&postgres.data_directory).is_ok() {
        writeln!(pipe::stdout(), "PostgreSQL is already running: nothing to do")?;
        return Ok(Exit::Ok);
    }
    let unit = match unit_for(args, postgres)? {
        Some(unit) if !rustix::process::geteuid().is_root() && args.what == What::Stop => {
            let why = format!(
                "systemd would start PostgreSQL again, because {unit} runs it: run this command as root"
            );
            return Ok(Refusal::refused(why).report());
        }
        unit => unit.filter(|_| rustix::process::geteuid().is_root()),
    };
    if unit.is_none() || args.dry_run {
        let arguments = std::iter::once(action).chain(args.dry_run.then_some("--dry-run"));
        owner::continue_as_owner(&postgres.data_directory, &args.target.config, "postgres", arguments)?;
    }
    let control = control(postgres)?;
    // A unit runs this check itself.
    if args.what == What::Start && (unit.is_none() || args.dry_run) {
        guard::decide(&config, args.dry_run)?;
    }
    if args.dry_run {
        let impact = (args.what == What::Stop)
            .then(|| exclusion::check(&config, &config.node.name, Absence::Temporary));
        match impact.transpose() {
            Ok(impact) => {
                if let Some(warning) = impact.and_then(|impact| impact.warning) {
                    pgfo_system::eprint_line!("warning: {warning}");
                }
            }
            Err(refusal) => return Ok(refusal.report()),
        }
        let data = postgres.data_directory.display();
        writeln!(pipe::stdout(), "pgfo would {action} the PostgreSQL instance in {data}")?;
        return Ok(Exit::Ok);
    }
    let exclusion =
        (args.what == What::Stop).then(|| Exclusion::begin(&config, &config.node.name, Absence::Temporary));
    let exclusion = match exclusion.transpose() {
        Ok(exclusion) => {
            exclusion.inspect(|it| it.impact.warning.iter().for_each(|it| super::pipe::warn(it)))
        }
        Err(refusal) => return Ok(refusal.report()),
    };
    if let Some(unit) = unit {
        systemd::run(&[action, &unit])?;
        exclusion.into_iter().for_each(Exclusion::end_when_noticed);
        writeln!(pipe::stdout(), "done with `systemctl {action} {unit}`")?;
        return Ok(Exit::Ok);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let report = runtime.block_on(async {
        match args.what {
            What::Start => control.start(Instant::now() + START_MAX).await,
            What::Stop => control.shut_down(|step| pgfo_system::eprint_line!("warning: {step}")).await,
            What::Reload => control.reload(Instant::now() + RELOAD_MAX).await,
        }
    })?;
    if let Some(exclusion) = exclusion {
        exclusion.end_when_noticed();
    }
    let done = print_result(&report);
    if args.what == What::Start && postgres.start_command.is_none() && matches!(done, Ok(Exit::Ok)) {
        hint_at_unit(&runtime, postgres);
    }
    if args.what == What::Start && postgres.start_command.is_none() {
        // pg_ctl refers to the log without naming the file.
        return done.with_context(|| format!("see {}", postgres.data_directory.join(START_LOG).display()));
    }
    done
}

/// Returns the systemd unit that has to start or stop PostgreSQL, unless a custom command does that.
fn unit_for(args: &PostgresArgs, postgres: &Postgres) -> anyhow::Result<Option<String>> {
    if !systemd::is_there() {
        return Ok(None);
    }
    let file = std::path::absolute(&args.target.config)?;
    Ok(match args.what {
        What::Stop if postgres.stop_command.is_none() => {
            // Without D-Bus, only root can ask systemd, but every user can read the postmaster's control group.
            let Ok(postmaster) = Postmaster::open(&postgres.data_directory) else { return Ok(None) };
            unit_of(postmaster.pid()).context("could not find PostgreSQL's systemd unit")?
        }
        What::Start if postgres.start_command.is_none() && rustix::process::geteuid().is_root() => {
            // L9: without a unit that runs the guard's check, this command runs it.
            Units::of(postgres, &file).guarded()?
        }
        _ => None,
    })
}

/// Warns that the service manager does not know an instance that it did not start. It neither stops that instance cleanly nor
/// restarts it.
fn hint_at_unit(runtime: &tokio::runtime::Runtime, postgres: &Postgres) {
    if !Path::new("/run/systemd/system").exists() {
        return;
    }
    let check =
        StartOptions::find(&postgres.bin_directory, &postgres.data_directory, Instant::now() + RELOAD_MAX);
    if let Some(unit) = runtime.block_on(check).ok().and_then(|options| options.debian_unit()) {
        pgfo_system::eprint_line!(
            "pgfo: PostgreSQL was started with pg_ctl, so its unit {unit} does not manage it; set start_command = \
             \"sudo systemctl start {unit}\" in [postgres]"
        );
    }
}

fn print_result(report: &CommandReport) -> anyhow::Result<Exit> {
    if !report.output_tail.trim().is_empty() {
        pgfo_system::eprint_line!("{}", report.output_tail.trim_end());
    }
    match report.end {
        CommandEnd::Exited(0) => {
            writeln!(pipe::stdout(), "done after {}", report.took)?;
            Ok(Exit::Ok)
        }
        CommandEnd::Exited(code) => anyhow::bail!("the command exited with {code} after {}", report.took),
        CommandEnd::Signalled(signal) => anyhow::bail!("the command was killed by signal {signal}"),
        CommandEnd::NotStarted(code) => {
            anyhow::bail!("the command could not be started: system error {code}")
        }
        CommandEnd::TimedOut => {
            pgfo_system::eprint_line!(
                "the command timed out and was terminated: whether it took effect is unknown"
            );
            Ok(Exit::Unknown)
        }
    }
}
