//! `pgfo rejoin`: makes a former primary a standby of the new primary. It asks the daemon for the primary, stops PostgreSQL,
//! rewinds or rebuilds the data, starts PostgreSQL and waits for replication. For another member, that member's daemon runs the
//! command.

mod doubt;
pub(super) mod instance;
pub(super) mod output;
mod reporter;
mod turn;

use super::exclusion::{self, Absence, Exclusion};
use super::request::submit;
use super::standby_configuration::restore_if_emptied;
use super::{Target, load_to_act, owner};
use crate::wait::{Progress, poll};
use anyhow::Context as _;
use instance::{Starter, runs};
use output::ProgressPrinter;
use pgfo_api::call::CallError;
use pgfo_api::rejoin::{MayRejoin, SILENCE_MAX};
use pgfo_api::status::StatusReport;
use pgfo_config::{ByteCount, Config, Postgres, read_copy_rate, read_duration};
use pgfo_core::Nanos;
use pgfo_events::loss::Limit;
use pgfo_events::rejoin::{Method, News, Outcome, Plan, RunId, Step};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_host::local_postgres::job;
use pgfo_operations::client::call::call;
use pgfo_postgres::rejoin::{self, Done, Job, Lock, RejoinError, RejoinState, StreamingLimit};
use pgfo_postgres::scan;
use pgfo_system::control::Command;
use reporter::Reporter;
use serde::de::IgnoredAny;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// How long a rejoin waits for the daemon's check.
const CHECKED_WITHIN: Duration = Duration::from_secs(30);
/// How long a rejoin waits for another process to leave the data directory.
const UNUSED_WITHIN: Duration = Duration::from_secs(15);
const STREAMS_WITHIN: Nanos = Nanos::from_millis(600_000);
/// The exit code that a shell reports for a process that SIGINT terminated.
const INTERRUPTED: i32 = 130;

/// Arguments of `pgfo rejoin`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the member streams from the primary; 5 refused; 6 timed out waiting for replication; 7 the daemon \
         or the primary is unreachable; 70 failed, run the command again; 130 interrupted."
)]
pub struct RejoinArgs {
    /// Member to rejoin. The default is this member. The rejoin of another member continues if this command is interrupted.
    name: Option<String>,
    #[command(flatten)]
    target: Target,
    /// Shows the plan, the transactions that would be lost and the estimated duration, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Replaces the data with a new base backup even if a rewind is possible. The old data is kept next to it.
    #[arg(long)]
    rebuild: bool,
    /// Command that copies the data for --rebuild, as with `pgfo join`; `%d` is the directory to fill. The default is
    /// rejoin.copy_command. The command must not restore tablespaces over those of the old data.
    #[arg(long, value_name = "COMMAND", requires = "rebuild")]
    copy_command: Option<String>,
    /// Copies the primary with pg_basebackup for --rebuild, although rejoin.copy_command is set.
    #[arg(long, requires = "rebuild", conflicts_with = "copy_command")]
    from_primary: bool,
    /// Limits the bytes per second of a base backup, such as `100MB`. The default is rejoin.copy_rate_max.
    #[arg(long, value_name = "SIZE", value_parser = read_copy_rate, conflicts_with = "copy_command")]
    max_rate: Option<ByteCount>,
    /// How long to wait for replication to start at the end. The default is 10m after the recovery has stopped making progress.
    #[arg(long, value_name = "TIME", value_parser = read_duration)]
    timeout: Option<Nanos>,
    /// Prints one JSON object per line.
    #[arg(long)]
    json: bool,
    /// The ID by which the daemon that started this command recognizes its reports.
    #[arg(long, hide = true)]
    run: Option<u64>,
    /// Marks an automatic rejoin, which discards only what R4 allows. The daemon has already waited for the other members'
    /// rejoins and checked that no pause is active. Waiting again here could outlast that check.
    #[arg(long, hide = true)]
    in_turn: bool,
    /// Marks a rejoin that another command started, so R4 applies. Data that must not be discarded is copied first.
    #[arg(long, hide = true)]
    implicit: bool,
    /// Only reports to the daemon how many local commits the primary lacks.
    #[arg(long, hide = true)]
    count_loss: bool,
    /// The systemd unit that root starts when this command writes a line to its standard input.
    #[arg(long, hide = true)]
    unit: Option<String>,
}

fn refused<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::refused(why))
}

/// Runs the command. `before_step` lets the tests inject a fault.
pub fn run(args: &RejoinArgs, before_step: fn(&Step)) -> anyhow::Result<Exit> {
    let config = load_to_act(&args.target.config)?;
    if let Some(name) = args.name.as_deref().filter(|name| *name != config.node.name) {
        if args.copy_command.is_some() || args.from_primary || args.max_rate.is_some() {
            let why = format!(
                "--copy-command, --from-primary and --max-rate apply only to this member: run the command on {name}"
            );
            return Ok(Refusal::refused(why).report());
        }
        if !args.dry_run {
            say_if_interrupted(format!("the rejoin of {name} continues: `pgfo status` shows its progress"))?;
        }
        return Ok(rejoin_there(args, &config, name));
    }
    let Some(postgres) = &config.postgres else {
        let file = args.target.config.display();
        anyhow::bail!(
            "{file}: this member is a witness; it has no PostgreSQL: specify another member with `pgfo rejoin NAME`"
        );
    };
    if let Some((mut command, _)) = owner::this_program(&postgres.data_directory)? {
        command.arg("rejoin").arg("--config").arg(std::path::absolute(&args.target.config)?);
        command.args(args.timeout.map(|time| format!("--timeout={}ms", time.as_millis()))).current_dir("/");
        command.args(args.max_rate.map(|rate| format!("--max-rate={rate}")));
        let options = [
            (args.dry_run, "--dry-run"),
            (args.rebuild, "--rebuild"),
            (args.from_primary, "--from-primary"),
            (args.json, "--json"),
            (args.in_turn, "--in-turn"),
            (args.implicit, "--implicit"),
            (args.count_loss, "--count-loss"),
        ];
        command.args(options.iter().filter(|(set, _)| *set).map(|(_, option)| option));
        command.args(args.copy_command.iter().map(|line| format!("--copy-command={line}")));
        command.args(args.run.map(|run| format!("--run={run}")));
        if !args.dry_run && !args.count_loss {
            instance::delegate_start(&mut command, postgres, &args.target.config)?;
        }
        return Err(command.exec())
            .context("could not run this command as the owner of the data directory with setpriv");
    }
    if args.count_loss {
        return Ok(count_loss(&config, postgres).map_or_else(|refusal| refusal.report(), |()| Exit::Ok));
    }
    if !args.dry_run {
        say_if_interrupted("PostgreSQL may stay stopped: run `pgfo rejoin` again to continue".to_owned())?;
    }
    // A local dry run is not reported to the daemon.
    let run = args.run.or_else(|| (!args.dry_run).then(rand::random));
    let reporter = run.map(|run| Reporter::start(&config, RunId(run)));
    let mut printer = ProgressPrinter::new(args.json, &config.node.name).reporting(reporter);
    printer.before_step = before_step;
    let mut outcome = Outcome::default();
    let ended = rejoin(args, &config, postgres, &mut printer, &mut outcome);
    Ok(printer.end(outcome, ended))
}

fn count_loss(config: &Config, postgres: &Postgres) -> Result<(), Refusal> {
    let job =
        Job { daemon: Some(control_socket(config)), ..job(config, postgres, &primary(config)?, false)? };
    Ok(rejoin::count_loss(&job)?)
}

fn control_socket(config: &Config) -> std::path::PathBuf {
    config.node.run_directory.join(pgfo_system::control::CONTROL_SOCKET)
}

/// Asks the local daemon to forward the request to another member, and prints the reports of that member's rejoin.
fn rejoin_there(args: &RejoinArgs, config: &Config, name: &str) -> Exit {
    let (dry_run, rebuild) = (args.dry_run, args.rebuild);
    let timeout_ms = args.timeout.unwrap_or(STREAMS_WITHIN).as_millis();
    let command = Command::Rejoin { name: name.to_owned(), dry_run, rebuild, timeout_ms };
    let (mut printer, mut exit) = (ProgressPrinter::new(args.json, name), None);
    // If the daemon does not answer, the request below reports that.
    printer.lossless_forks =
        status(config).map(|report| report.replication.lossless_forks).unwrap_or_default();
    let ended = submit(config, command, SILENCE_MAX).and_then(|((), submission)| {
        submission.outcome_with(|news: News| {
            if let News::Result(outcome) = &news {
                exit = Some(Exit::of_code(outcome.exit));
            }
            printer.report(&news);
        })
    });
    // The last report of a rejoin has its own exit code, and is already printed.
    exit.unwrap_or_else(|| printer.end(Outcome::default(), ended.map(|IgnoredAny| ())))
}

fn rejoin(
    args: &RejoinArgs,
    config: &Config,
    postgres: &Postgres,
    printer: &mut ProgressPrinter,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let report = status(config)?;
    printer.lossless_forks.clone_from(&report.replication.lossless_forks);
    let last_unit = report.postgres_unit.clone();
    let doubt = doubt::about_primary(&report, args.rebuild);
    let primary = primary_in(report)?;
    let doubt = doubt?;
    // The core judges what any other rejoin may discard (R4, R8).
    let no_rewind =
        if args.in_turn || args.implicit { None } else { require_accepted(config, args.rebuild)? };
    // Without a plan, the rejoin continues an interrupted one, which may be a rewind.
    let require_data_kept = |method: Option<Method>| match &no_rewind {
        Some(why) if !args.rebuild && method.is_none_or(|it| it == Method::Rewind) => refused(why),
        _ => Ok(()),
    };
    outcome.primary = Some(primary.clone());
    let mut job = job(config, postgres, &primary, args.rebuild)?;
    job.allowed.always_rebuild = args.rebuild;
    job.allowed.doubts_primary = no_rewind.is_some() || doubt.is_some();
    if let Some(warning) = doubt {
        printer.report(&News::Note(warning));
    }
    job.copy_rate_max = args.max_rate.map(|rate| rate.0).or(job.copy_rate_max);
    job.copy_command = copy_command(args, config, &job, printer)?;
    if args.dry_run {
        print_dry_run(&job, printer, outcome)?;
        require_data_kept(outcome.method)?;
        if outcome.method != Some(Method::Nothing)
            && let Some(warning) = exclusion::check(config, &job.member, Absence::Temporary)?.warning
        {
            printer.report(&News::Note(warning));
        }
        return Ok(());
    }
    job.daemon = Some(control_socket(config));
    if args.in_turn || args.implicit {
        job.allowed.limit =
            Some(Limit { bytes: config.rejoin.loss_max.0, span: config.rejoin.loss_span_max });
        job.allowed.copy_protected = job.allowed.keep_copy || args.implicit;
    }
    let inspection = match begun(&job, printer)? {
        true => None,
        false if args.in_turn => Some(rejoin::inspect(&job)?),
        false => Some(turn::inspect_in_turn(config, &job, printer)?),
    };
    let plan = inspection.as_ref().map(|inspection| &inspection.plan);
    if let Some(plan) = plan {
        printer.report(&News::Plan(plan.clone()));
        record_plan(outcome, plan);
    }
    require_data_kept(outcome.method)?;
    if plan.is_some_and(|plan| plan.method == Method::Nothing) {
        outcome.streams = true;
        return Ok(());
    }
    let lock = Lock::take(&job.state_dir)?;
    if plan.is_none() && runs(&job.data_dir)? {
        return refused(format!(
            "PostgreSQL is running in {} although an earlier rejoin was interrupted, so the data must have been \
             replaced; to keep that data, remove {}",
            job.data_dir.display(),
            rejoin::noted_in(&job.state_dir).display()
        ));
    }
    require_unused_data_dir(&job)?;
    let exclusion = exclude(config, &job, printer)?;
    let held = rejoin::hold_wal(&job);
    if let Err(why) = &held {
        // The primary may retain enough WAL anyway.
        printer.report(&News::Note(format!(
            "could not create a replication slot to retain WAL during the rejoin: {why}"
        )));
    }
    let starter = Starter::find(postgres, args.unit.clone(), last_unit)?;
    // R1: the primary may have failed during the queries above, and this member may have been elected since.
    let stop_standby = |printer: &mut ProgressPrinter| match self::primary(config)? {
        now if now == primary => {
            let (stopped, kept) = rejoin::keeping_wal(&job, inspection.as_ref(), || stop(postgres, printer));
            if let Err(why) = kept {
                printer.report(&News::Note(format!(
                    "the shutdown may have removed WAL that a rewind needs: {why}"
                )));
            }
            stopped
        }
        now => refused(format!("{now} has taken over from {primary} in the meantime: run the command again")),
    };
    stop_standby(printer)?;
    if let Some(exclusion) = exclusion {
        exclusion.end_when_noticed();
    }
    if plan.is_some() {
        restore_if_emptied(config, postgres, &job, &mut |note| printer.report(&News::Note(note)));
    }
    let mut done = rejoin::run(&job, inspection.as_ref(), &lock, &mut |news| printer.report(&news));
    // systemd may have started PostgreSQL only now, after a check just before the lock was taken. Nothing was changed, so retry.
    if matches!(done, Err(RejoinError::Refused(_))) && runs(&job.data_dir)? {
        stop_standby(printer)?;
        done = rejoin::run(&job, inspection.as_ref(), &lock, &mut |news| printer.report(&news));
    }
    drop(lock);
    if let Some(lapse) = held.as_ref().ok().and_then(rejoin::WalHeld::lapse) {
        printer.report(&News::Note(lapse));
    }
    // Start PostgreSQL if the data is consistent, whether or not it was changed.
    let rejoined =
        rejoin::rejoin_state(&job.state_dir).context("could not read the rejoin state")? == RejoinState::Free;
    if done.is_err() && rejoined {
        let note = "the data is unchanged: starting PostgreSQL again, read-only";
        printer.report(&News::Note(note.to_owned()));
    }
    let started = if rejoined {
        printer.report(&News::Step(Step::Start));
        starter.start(config, postgres)
    } else {
        Ok(())
    };
    record_result(outcome, &done?);
    started?;
    // A request from another member always has a timeout, and the default is not marked as such.
    let limit = match args.timeout.filter(|time| args.run.is_none() || *time != STREAMS_WITHIN) {
        Some(time) => StreamingLimit::Total(Duration::from_nanos(time.0)),
        None => StreamingLimit::WithoutProgress(Duration::from_nanos(STREAMS_WITHIN.0)),
    };
    match rejoin::await_streaming(&job, limit)? {
        Ok(timeline) => {
            (outcome.streams, outcome.timeline) = (true, Some(timeline));
            Ok(())
        }
        Err(seen) => Err(Refusal {
            exit: Exit::Unknown,
            why: format!(
                "timed out waiting for {} to stream, but replication may still start: {seen}; check `pgfo status`",
                job.member
            ),
        }),
    }
}

fn stop(postgres: &Postgres, printer: &mut ProgressPrinter) -> Result<(), Refusal> {
    if !runs(&postgres.data_directory)? {
        return Ok(());
    }
    printer.report(&News::Step(Step::Stop));
    instance::stop(postgres, &mut |step| printer.report(&News::Note(step)))
}

/// Returns the command that replaces `pg_basebackup` in a rebuild.
fn copy_command(
    args: &RejoinArgs,
    config: &Config,
    job: &Job,
    printer: &mut ProgressPrinter,
) -> Result<Option<String>, Refusal> {
    // No backup has the data of a restore yet.
    let from_primary = args.from_primary || pgfo_host::restore::order(config)?.is_some();
    let configured = config.rejoin.copy_command.as_ref().filter(|_| !from_primary);
    if args.copy_command.is_none() && configured.is_some() && rejoin::has_tablespaces(job)? {
        let note = "rejoin.copy_command is not used, because a restore would overwrite the tablespaces of the old data";
        printer.report(&News::Note(note.to_owned()));
        return Ok(None);
    }
    Ok(args.copy_command.clone().or_else(|| configured.map(|line| line.expose().to_owned())))
}

/// Q7: takes a standby that confirms commits out of the synchronous standbys. Any other member is repaired without that wait.
fn exclude<'a>(
    config: &'a Config,
    job: &Job,
    printer: &mut ProgressPrinter,
) -> Result<Option<Exclusion<'a>>, Refusal> {
    if !runs(&job.data_dir)? || !exclusion::check(config, &config.node.name, Absence::Temporary)?.confirms {
        return Ok(None);
    }
    let exclusion = Exclusion::begin(config, &config.node.name, Absence::Temporary)?;
    if let Some(warning) = &exclusion.impact.warning {
        printer.report(&News::Note(warning.clone()));
    }
    Ok(Some(exclusion))
}

/// Prints what a rejoin would do.
fn print_dry_run(job: &Job, printer: &mut ProgressPrinter, outcome: &mut Outcome) -> Result<(), Refusal> {
    let news = match rejoin::rejoin_state(&job.state_dir).context("could not read the rejoin state")? {
        RejoinState::UnderWay => {
            return refused("a rejoin is in progress: `pgfo status` shows how far it is");
        }
        RejoinState::Interrupted { doing } => News::Note(format!(
            "an earlier rejoin was interrupted while {doing}: this rejoin would continue from there"
        )),
        RejoinState::Free => {
            let plan = rejoin::inspect(job)?.plan;
            record_plan(outcome, &plan);
            News::Plan(plan)
        }
    };
    printer.report(&news);
    Ok(())
}

/// Exits on Ctrl-C, with a message about the state that the interruption leaves.
fn say_if_interrupted(leaves: String) -> anyhow::Result<()> {
    let runtime = runtime()?;
    let mut interrupts = runtime
        .block_on(async { signal(SignalKind::interrupt()) })
        .context("could not install the SIGINT handler")?;
    std::thread::spawn(move || {
        runtime.block_on(interrupts.recv());
        pgfo_system::eprint_line!("\npgfo: interrupted; {leaves}");
        std::process::exit(INTERRUPTED);
    });
    Ok(())
}

/// Returns whether an earlier rejoin has started. Its work can only be continued.
pub(super) fn begun(job: &Job, printer: &mut ProgressPrinter) -> Result<bool, Refusal> {
    let state = rejoin::rejoin_state(&job.state_dir).context("could not read the rejoin state")?;
    if let RejoinState::Interrupted { doing } = state {
        let note = format!("an earlier rejoin was interrupted while {doing}: continuing from there");
        printer.report(&News::Note(note));
    }
    Ok(state != RejoinState::Free)
}

fn status(config: &Config) -> Result<StatusReport, Refusal> {
    pgfo_operations::client::status(config).map_err(|Refusal { why, .. }| Refusal {
        exit: Exit::Unreachable,
        why: format!("could not query the daemon of {}: {why}", config.node.name),
    })
}

/// Asks the daemon for the primary, which must be another member.
fn primary(config: &Config) -> Result<String, Refusal> {
    primary_in(status(config)?)
}

/// Passes a rejoin of this member through the check that one of another member gets. Returns why it must not rewind, if
/// the primary's data differs (R8).
fn require_accepted(config: &Config, rebuild: bool) -> Result<Option<String>, Refusal> {
    match call(config, &config.node.name, &MayRejoin { rebuild }, CHECKED_WITHIN)? {
        Ok(no_rewind) => Ok(no_rewind),
        Err(CallError::Refused(why)) => refused(why.to_string()),
        Err(why) => {
            refused(format!("this member's rejoin could not be checked, because {why}; repeat the command"))
        }
    }
}

fn primary_in(report: StatusReport) -> Result<String, Refusal> {
    let me = &report.member;
    if report.mode == "shadow" {
        return refused("the daemon runs in shadow mode, so pgfo does not manage this cluster");
    }
    let Some(primary) = report.primary else { return refused("there is no primary to follow") };
    let holds_lease = report.members.iter().any(|m| m.name == *me && m.lease_left_ms.is_some());
    if primary == *me || holds_lease { refused(format!("{me} is the primary")) } else { Ok(primary) }
}

/// Refuses if another process, such as a shell or a backup, uses the data directory. The rejoin would move the data away under
/// that process. Some end by themselves: the daemon's test of `restore_command`, and pgBackRest's asynchronous workers.
fn require_unused_data_dir(job: &Job) -> Result<(), Refusal> {
    let (data_dir, failed) = (&job.data_dir, "could not list the processes that use the data directory");
    let unused = poll(UNUSED_WITHIN, || {
        let others = scan(data_dir).context(failed)?;
        Ok(others.iter().find(|it| !it.belongs_to_postgres(&others)).map_or(Progress::Done(()), |other| {
            let (name, pid, dir) = (&other.name, other.pid, data_dir.display());
            Progress::Pending(format!("{name} (process {pid}) is using {dir}: stop that process first"))
        }))
    });
    unused.map_err(|it| if it.exit == Exit::Unknown { Refusal::refused(it.why) } else { it })
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

fn record_plan(outcome: &mut Outcome, plan: &Plan) {
    outcome.method = Some(plan.method);
    outcome.timeline = Some(plan.timeline);
    outcome.loss = plan.loss.clone();
}

pub(super) fn record_result(outcome: &mut Outcome, done: &Done) {
    outcome.method = Some(done.method);
    outcome.loss = done.loss.clone().or_else(|| outcome.loss.take());
    outcome.kept = done.kept.as_ref().map(|kept| kept.display().to_string());
    outcome.open_by = done.open_by.clone();
}
