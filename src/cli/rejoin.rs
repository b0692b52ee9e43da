//! `pgfo rejoin`: makes the old primary beside this daemon a standby of the new one. It asks the daemon who leads, has PostgreSQL
//! stopped, the data made whole, and PostgreSQL started, and waits until that streams. Another member's daemon runs it there.

mod reporter;
pub(super) mod told;
mod turn;

pub(super) use reporter::SILENCE_MAX;

use super::exit::{Exit, Refusal};
use super::postgres::control;
use super::status::report::Report;
use super::{Target, connect, guard, load, owner};
use crate::config::{Config, Keep, Postgres, RejoinMode, read_duration};
use crate::control::{Request, StreamPart};
use crate::core::Nanos;
use crate::events::loss::Limit;
use crate::events::rejoin::{Method, News, Outcome, Plan, RunId, Step};
use crate::os::names_postgres;
use crate::postgres::{
    CommandEnd, ConnInfo, Connector, Environment, Postmaster, PostmasterError, StopMode, scan, unit_of,
};
use crate::rejoin::{self, Allowed, Done, Job, Lock, RejoinError, Standing};
use anyhow::Context as _;
use reporter::Reporter;
use serde::Deserialize as _;
use std::os::unix::process::CommandExt as _;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use told::Teller;

/// How long an orderly stop may take.
const STOP_MAX: Duration = Duration::from_secs(600);
/// How long a start may take: what the new primary wrote since the fork is replayed first.
const START_MAX: Duration = Duration::from_secs(600);
/// A service manager starts what has ended within seconds.
const UNIT_MAX: Duration = Duration::from_secs(20);
/// The exit code that a shell gives to what SIGINT ends.
const INTERRUPTED: i32 = 130;
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `pgfo rejoin`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit code: 0 it streams from the primary, 5 refused, and why, 6 it was not seen streaming in time, 7 the daemon \
    or the primary can't be asked, 70 it could not go on: run it again."
)]
pub struct RejoinArgs {
    /// Whose data; otherwise that of this member. Another member's rejoin goes on if this command is interrupted.
    name: Option<String>,
    #[command(flatten)]
    target: Target,
    /// Says what would be done, what is lost, and how long it would take, and does nothing.
    #[arg(long)]
    dry_run: bool,
    /// Replaces the data by a new base backup, even if it could be rewound; the old data stays beside it.
    #[arg(long)]
    rebuild: bool,
    /// How long to wait, at the end, until it streams.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints one JSON object a line.
    #[arg(long)]
    json: bool,
    /// How the daemon that starts this command knows its reports.
    #[arg(long, hide = true)]
    run: Option<u64>,
    /// The daemon has waited for other members' rejoins, and no pause held it back: waiting here would outlast that.
    /// Such a rejoin is automatic, and discards only what R4 allows.
    #[arg(long, hide = true)]
    in_turn: bool,
    /// Another command runs this one, so R4 applies. A copy is kept of data that must not be discarded.
    #[arg(long, hide = true)]
    implicit: bool,
    /// Only records with the daemon how many commits the primary lacks.
    #[arg(long, hide = true)]
    count_loss: bool,
}

impl From<RejoinError> for Refusal {
    fn from(error: RejoinError) -> Self {
        let exit = match error {
            RejoinError::Refused(_) => Exit::Refused,
            RejoinError::Unreachable(_) => Exit::Unreachable,
            RejoinError::Failed(_) => Exit::Internal,
        };
        Self { exit, why: error.to_string() }
    }
}

fn refused<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::refused(why))
}

/// Runs the command.
pub fn run(args: &RejoinArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    if let Some(name) = args.name.as_deref().filter(|name| *name != config.node.name) {
        if !args.dry_run {
            say_if_interrupted(format!("the rejoin of {name} goes on: `pgfo status` shows how far it is"))?;
        }
        return Ok(rejoin_there(args, &config, name));
    }
    let Some(postgres) = &config.postgres else {
        let file = args.target.config.display();
        anyhow::bail!(
            "{file}: this member is a witness; it has no PostgreSQL: name another, `pgfo rejoin NAME`"
        );
    };
    if let Some((mut command, _)) = owner::this_program(&postgres.data_directory)? {
        command.arg("rejoin").arg("--config").arg(std::path::absolute(&args.target.config)?);
        command.arg("--timeout").arg(format!("{}ms", args.timeout.as_millis())).current_dir("/");
        let options = [
            (args.dry_run, "--dry-run"),
            (args.rebuild, "--rebuild"),
            (args.json, "--json"),
            (args.in_turn, "--in-turn"),
            (args.implicit, "--implicit"),
            (args.count_loss, "--count-loss"),
        ];
        command.args(options.iter().filter(|(set, _)| *set).map(|(_, option)| option));
        command.args(args.run.map(|run| format!("--run={run}")));
        return Err(command.exec()).context("running this as the owner of the data directory by setpriv");
    }
    if args.count_loss {
        return Ok(count_loss(&config, postgres).map_or_else(|refusal| refusal.told(), |()| Exit::Ok));
    }
    if !args.dry_run {
        say_if_interrupted("PostgreSQL may stay stopped: run `pgfo rejoin` again, which goes on".to_owned())?;
    }
    // A dry run here is nobody else's business.
    let run = args.run.or_else(|| (!args.dry_run).then(rand::random));
    let reporter = run.map(|run| Reporter::start(&config, RunId(run)));
    let mut teller = Teller::new(args.json, &config.node.name).reporting(reporter);
    let mut outcome = Outcome::default();
    let ended = rejoin(args, &config, postgres, &mut teller, &mut outcome);
    Ok(teller.end(outcome, ended))
}

fn count_loss(config: &Config, postgres: &Postgres) -> Result<(), Refusal> {
    let job =
        Job { daemon: Some(control_socket(config)), ..job(config, postgres, &primary(config)?, false)? };
    Ok(rejoin::count_loss(&job)?)
}

fn control_socket(config: &Config) -> std::path::PathBuf {
    config.node.run_directory.join(super::CONTROL_SOCKET)
}

/// Has the daemon here ask that of another member, and tells what the rejoin there tells.
fn rejoin_there(args: &RejoinArgs, config: &Config, name: &str) -> Exit {
    let (dry_run, rebuild, timeout_ms) = (args.dry_run, args.rebuild, args.timeout.as_millis());
    let request = Request::Rejoin { name: name.to_owned(), dry_run, rebuild, timeout_ms };
    let (mut teller, mut exit) = (Teller::new(args.json, name), Exit::Unknown);
    let told = connect(config).and_then(|mut client| {
        client.stream(&request, |part| {
            let StreamPart::Item(item) = part else { return Ok(()) };
            let news = News::deserialize(&item)?;
            if let News::Result(outcome) = &news {
                exit = Exit::of_code(outcome.exit);
            }
            teller.tell(&news);
            Ok(())
        })
    });
    match told {
        Ok(_) => exit,
        Err(why) => teller.end(Outcome::default(), Err(Refusal::from(&why))),
    }
}

fn rejoin(
    args: &RejoinArgs,
    config: &Config,
    postgres: &Postgres,
    teller: &mut Teller,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let primary = primary(config)?;
    outcome.primary = Some(primary.clone());
    let mut job = job(config, postgres, &primary, args.rebuild)?;
    job.allowed.always_rebuild = args.rebuild;
    if args.dry_run {
        return foresee(&job, teller, outcome);
    }
    job.daemon = Some(control_socket(config));
    if args.in_turn || args.implicit {
        job.allowed.limit =
            Some(Limit { bytes: config.rejoin.loss_max.0, span: config.rejoin.loss_span_max });
        job.allowed.copy_protected = job.allowed.keep_copy || args.implicit;
    }
    let looked = match begun(&job, teller)? {
        true => None,
        false if args.in_turn => Some(rejoin::look(&job)?),
        false => Some(turn::look_in_turn(config, &job, teller)?),
    };
    let plan = looked.as_ref().map(|looked| &looked.plan);
    if let Some(plan) = plan {
        teller.tell(&News::Plan(plan.clone()));
        record_plan(outcome, plan);
    }
    if plan.is_some_and(|plan| plan.method == Method::Nothing) {
        outcome.streams = true;
        return Ok(());
    }
    let lock = Lock::take(&job.state_dir)?;
    if plan.is_none() && runs(&job)? {
        return refused(format!(
            "PostgreSQL runs in {}, though an earlier rejoin was interrupted: somebody put other data there; remove {} if it is to stay",
            job.data_dir.display(),
            rejoin::noted_in(&job.state_dir).display()
        ));
    }
    nobody_else_works_there(&job)?;
    let held = rejoin::hold_wal(&job);
    if let Err(why) = &held {
        // The primary may keep enough anyway.
        teller.tell(&News::Note(format!("no replication slot keeps WAL meanwhile: {why}")));
    }
    let unit = unit(&job)?;
    // R1: the primary may have failed while it was asked, and this member have won since.
    let stop_standby = |teller: &mut Teller| match self::primary(config)? {
        now if now == primary => stop(&job, postgres, teller),
        now => refused(format!("{now} has taken over from {primary} meanwhile: run it again")),
    };
    stop_standby(teller)?;
    let mut done = rejoin::run(&job, looked.as_ref(), &lock, &mut |news| teller.tell(&news));
    // A start that the daemon was allowed just before the lock was taken may only come now. Nothing was changed.
    if matches!(done, Err(RejoinError::Refused(_))) && runs(&job)? {
        stop_standby(teller)?;
        done = rejoin::run(&job, looked.as_ref(), &lock, &mut |news| teller.tell(&news));
    }
    drop(lock);
    // What is whole starts, as it was or as it is by now.
    let whole = rejoin::standing(&job.state_dir).context("looking for the rejoin")? == Standing::Free;
    if done.is_err() && whole {
        let note = "the data is as it was: PostgreSQL starts again, read-only";
        teller.tell(&News::Note(note.to_owned()));
    }
    let started = if whole {
        teller.tell(&News::Step(Step::Start));
        start(config, postgres, &job, unit.as_deref())
    } else {
        Ok(())
    };
    record_result(outcome, &done?);
    started?;
    match rejoin::await_streaming(&job, Instant::now() + Duration::from_nanos(args.timeout.0))? {
        Ok(timeline) => {
            (outcome.streams, outcome.timeline) = (true, Some(timeline));
            Ok(())
        }
        Err(seen) => Err(Refusal {
            exit: Exit::Unknown,
            why: format!(
                "{} was not seen streaming in time, and may still: {seen}; look at `pgfo status`",
                job.member
            ),
        }),
    }
}

/// Tells what a rejoin would do.
fn foresee(job: &Job, teller: &mut Teller, outcome: &mut Outcome) -> Result<(), Refusal> {
    let news = match rejoin::standing(&job.state_dir).context("looking for a rejoin")? {
        Standing::UnderWay => return refused("a rejoin is under way: `pgfo status` shows how far it is"),
        Standing::Interrupted { doing } => News::Note(format!(
            "an earlier rejoin was interrupted while {doing}: this one would go on from there"
        )),
        Standing::Free => {
            let plan = rejoin::look(job)?.plan;
            record_plan(outcome, &plan);
            News::Plan(plan)
        }
    };
    teller.tell(&news);
    Ok(())
}

/// Ends the program at Ctrl-C, with a word on what that leaves.
fn say_if_interrupted(leaves: String) -> anyhow::Result<()> {
    let runtime = runtime()?;
    let mut interrupts =
        runtime.block_on(async { signal(SignalKind::interrupt()) }).context("awaiting Ctrl-C")?;
    std::thread::spawn(move || {
        runtime.block_on(interrupts.recv());
        anstream::eprintln!("\npgfo: interrupted; {leaves}");
        std::process::exit(INTERRUPTED);
    });
    Ok(())
}

/// Returns whether an earlier one has begun: what it left can only be gone on with.
pub(super) fn begun(job: &Job, teller: &mut Teller) -> Result<bool, Refusal> {
    let standing = rejoin::standing(&job.state_dir).context("looking for a rejoin")?;
    if let Standing::Interrupted { doing } = standing {
        let note = format!("an earlier rejoin was interrupted while {doing}: this one goes on");
        teller.tell(&News::Note(note));
    }
    Ok(standing != Standing::Free)
}

fn status(config: &Config) -> Result<Report, Refusal> {
    let me = &config.node.name;
    let answer = connect(config).and_then(|mut client| client.call(&Request::Status));
    let answer = answer
        .map_err(|why| Refusal { exit: Exit::Unreachable, why: format!("the daemon of {me}: {why}") })?;
    Ok(Report::deserialize(&answer).context("the daemon runs another version than this program")?)
}

/// Asks the daemon who leads; that must be another member.
fn primary(config: &Config) -> Result<String, Refusal> {
    let (me, report) = (&config.node.name, status(config)?);
    if report.mode == "shadow" {
        return refused("its daemon is a shadow, and who leads is somebody else's business");
    }
    let Some(primary) = report.primary else { return refused("there is no primary that it could follow") };
    let holds_lease = report.members.iter().any(|m| m.name == *me && m.lease_left_ms.is_some());
    match primary == *me || holds_lease {
        true => refused(format!("{me} is the primary")),
        false => Ok(primary),
    }
}

/// Returns what is to be done to have this member follow `primary`.
pub(super) fn job(
    config: &Config,
    postgres: &Postgres,
    primary: &str,
    rebuild: bool,
) -> Result<Job, Refusal> {
    let member = config.membership.members().iter().find(|member| member.name == primary);
    let Some(conninfo) = member.and_then(|member| member.conninfo.as_ref()) else {
        return refused(format!("{primary}, the primary, has no conninfo in the configuration"));
    };
    let connector = |text: &str, whose: &str| {
        let conninfo = ConnInfo::parse(text, &Environment::of_process());
        conninfo.and_then(Connector::new).with_context(|| format!("conninfo of {whose}"))
    };
    Ok(Job {
        member: config.node.name.clone(),
        data_dir: postgres.data_directory.clone(),
        bin_dir: postgres.bin_directory.clone(),
        state_dir: config.log.directory.clone(),
        local: connector(postgres.conninfo.expose(), "[postgres]")?,
        primary: primary.to_owned(),
        primary_connector: connector(conninfo.expose(), primary)?,
        source: None,
        copy_command: None,
        daemon: None,
        allowed: Allowed {
            rebuild: rebuild || config.rejoin.mode == RejoinMode::Rebuild,
            keep_copy: config.rejoin.keep == Keep::Copy,
            ..Allowed::default()
        },
    })
}

/// A shell in the data directory, or a backup of it, would meet data that moves away.
fn nobody_else_works_there(job: &Job) -> Result<(), Refusal> {
    let others = scan(&job.data_dir).context("looking who works in the data directory")?;
    match others.iter().find(|process| !names_postgres(&process.name)) {
        None => Ok(()),
        Some(other) => refused(format!(
            "{} (process {}) works in {}: end it first",
            other.name,
            other.pid,
            job.data_dir.display()
        )),
    }
}

/// Returns the service manager's unit that runs PostgreSQL.
fn unit(job: &Job) -> Result<Option<String>, Refusal> {
    match Postmaster::open(&job.data_dir) {
        Ok(postmaster) => Ok(unit_of(postmaster.pid()).context("looking for PostgreSQL's unit")?),
        Err(PostmasterError::NotRunning { .. }) => Ok(None),
        Err(why) => Err(anyhow::Error::from(why).into()),
    }
}

fn runs(job: &Job) -> Result<bool, Refusal> {
    match Postmaster::open(&job.data_dir) {
        Ok(_) => Ok(true),
        Err(PostmasterError::NotRunning { .. }) => Ok(false),
        Err(why) => Err(anyhow::Error::from(why).into()),
    }
}

fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}

fn stop(job: &Job, postgres: &Postgres, teller: &mut Teller) -> Result<(), Refusal> {
    if !runs(job)? {
        return Ok(());
    }
    teller.tell(&News::Step(Step::Stop));
    let control = control(postgres)?;
    let report = runtime()?
        .block_on(async { control.stop(StopMode::Fast, tokio::time::Instant::now() + STOP_MAX).await });
    let report = report.context("stopping PostgreSQL")?;
    match runs(job)? {
        false => Ok(()),
        true => Err(Refusal {
            exit: Exit::Unknown,
            why: format!("PostgreSQL did not stop ({:?}): {}", report.end, report.output_tail.trim()),
        }),
    }
}

/// As `pgfo postgres start`; what a unit ran, that starts again.
fn start(config: &Config, postgres: &Postgres, job: &Job, unit: Option<&str>) -> Result<(), Refusal> {
    if let Some(unit) = unit.filter(|_| postgres.start_command.is_none()) {
        let until = Instant::now() + UNIT_MAX;
        while !runs(job)? {
            if Instant::now() >= until {
                let why =
                    format!("{unit} does not start PostgreSQL again by itself: run `systemctl start {unit}`");
                return Err(Refusal { exit: Exit::Unknown, why });
            }
            std::thread::sleep(LOOK_INTERVAL);
        }
        return Ok(());
    }
    guard::decided(config, false)?;
    let control = control(postgres)?;
    let started = runtime()?.block_on(async { control.start(tokio::time::Instant::now() + START_MAX).await });
    let report = started.context("starting PostgreSQL")?;
    // Another may have been faster.
    if report.end == CommandEnd::Exited(0) || runs(job)? {
        return Ok(());
    }
    let log = job.data_dir.join(crate::postgres::START_LOG);
    let said = report.output_tail.trim();
    Err(Refusal {
        exit: Exit::Internal,
        why: format!("PostgreSQL did not start: {said}; see {}", log.display()),
    })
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
