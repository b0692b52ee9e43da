//! `pgfo restart`: restarts PostgreSQL to apply settings that require a restart. Standbys are restarted one at a time. The
//! primary is restarted by a switchover, or in place during a pause. If a limit is lowered, the primary comes first.

mod order;
mod plan;
mod progress;

use super::commit_check::await_commit;
use super::exclusion::{Absence, Exclusion, await_confirming};
use super::pause::{PauseArgs, ResumeArgs, pause, resume};
use super::request::submit;
use super::switchover::{self, SwitchoverArgs};
use super::{Target, ask, load, pipe};
use pgfo_api::requests::Primary;
use pgfo_api::restart::Run;
use pgfo_api::status::StatusReport;
use pgfo_config::{Config, read_duration};
use pgfo_core::Nanos;
use pgfo_events::PlannedPause;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::{Command, Request};
use plan::Plan;
use progress::reporting;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::io::Write as _;
use std::time::{Duration, Instant};

const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a restarted primary may take for its first commit. The pause prevents a failover meanwhile.
const FIRST_COMMIT_MAX: Duration = Duration::from_secs(30);

/// Arguments of `pgfo restart`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "If you interrupt the command while it restarts a primary in place, the cluster stays paused until --timeout has \
         passed, the start has failed, or you run `pgfo resume`.\n\nExit codes: 0 done; 1 commits wait for a standby; 5 refused; \
         6 an instance did not start or come back in time (later standbys are not restarted, and a primary is replaced by failover); 7 the \
         daemon is unreachable."
)]
pub struct RestartArgs {
    /// Member whose PostgreSQL to restart. The default is this member. If it is the primary, writes are unavailable until it is
    /// back.
    #[arg(conflicts_with = "all")]
    name: Option<String>,
    /// Restarts each standby, then switches over to one of them, which also restarts the former primary. During a pause, the
    /// primary is restarted in place. If a limit such as `max_connections` is lowered, the primary is restarted first and in
    /// place.
    #[arg(long)]
    all: bool,
    /// Only checks the configuration, and lists the members to restart with their pending settings.
    #[arg(long)]
    dry_run: bool,
    /// Skips the checks of whether PostgreSQL would start, and whether the standbys could follow the primary afterwards.
    #[arg(long)]
    no_check: bool,
    /// How long to wait for each instance to come back.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// How the command ends early.
enum End {
    As(Exit),
    Failed(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for End {
    fn from(why: E) -> Self {
        Self::Failed(why.into())
    }
}

/// Restarts the instances one at a time, and stops at the first that does not come back.
pub fn run(args: &RestartArgs) -> anyhow::Result<Exit> {
    match restart(args, &load(&args.target.config)?) {
        Ok(()) => Ok(Exit::Ok),
        Err(End::As(exit)) => Ok(exit),
        Err(End::Failed(why)) => Err(why),
    }
}

fn restart(args: &RestartArgs, config: &Config) -> Result<(), End> {
    let status = query_status(config)?;
    let named = (!args.all).then(|| args.name.as_deref().unwrap_or(&status.member));
    if let Some(name) = named {
        // The daemon reports whether the member does not exist or has no PostgreSQL.
        query_run(config, name)?;
    }
    let plan = Plan::new(config, &status, named, !args.no_check).map_err(refused)?;
    for warning in &plan.warnings {
        anstream::eprintln!("warning: {warning}");
    }
    if let (Some(why), Some(name)) = (&plan.primary_first, &plan.primary) {
        anstream::eprintln!("{why}, so the primary {name} is restarted first and in place");
    }
    if args.dry_run {
        return describe(args, config, &plan);
    }
    if let (Some(_), Some(name)) = (&plan.primary_first, &plan.primary) {
        restart_primary(args, config, name, false)?;
        plan.synchronous.iter().try_for_each(|standby| confirming(args, config, standby))?;
        return after_primary(args, config, name, &plan);
    }
    for name in &plan.standbys {
        restart_standby(args, config, name, &plan)?;
    }
    let Some(name) = &plan.primary else { return Ok(()) };
    restart_primary(args, config, name, plan.switches_over)?;
    match plan.switches_over && !plan.synchronous.is_empty() {
        true => confirming(args, config, name),
        false => Ok(()),
    }
}

/// Q7: commits do not wait for the standby during its restart, and it confirms them again before the next member is restarted.
fn restart_standby(args: &RestartArgs, config: &Config, name: &str, plan: &Plan) -> Result<(), End> {
    let what = format!("the primary to stop waiting for {name}");
    let exclusion = reporting(config, name, &what, || Exclusion::begin(config, name, Absence::Temporary))
        .map_err(refused)?;
    if exclusion.impact.warning.as_ref().is_some_and(|warning| !plan.warnings.contains(warning)) {
        exclusion.warn();
    }
    let confirmed = exclusion.impact.confirms;
    in_place(args, config, name)?;
    drop(exclusion);
    if confirmed { confirming(args, config, name) } else { Ok(()) }
}

/// Waits until a member is a synchronous standby.
fn confirming(args: &RestartArgs, config: &Config, name: &str) -> Result<(), End> {
    let waiting = || await_confirming(config, name, Duration::from_nanos(args.timeout.0));
    reporting(config, name, &format!("{name} to confirm commits again"), waiting).map_err(refused)
}

fn refused(refusal: Refusal) -> End {
    End::As(refusal.report())
}

fn describe(args: &RestartArgs, config: &Config, plan: &Plan) -> Result<(), End> {
    let mut out = pipe::stdout();
    for name in plan.members() {
        let (run, is_primary) = (query_run(config, name)?, plan.primary.as_ref() == Some(name));
        if args.json {
            let mut line = json!({ "changed": false, "member": name, "primary": !run.in_recovery, "waits_for": run.pending });
            if is_primary {
                line["switchover"] = json!(plan.switches_over);
                line["warnings"] = json!(plan.warnings);
            }
            writeln!(out, "{line}")?;
            continue;
        }
        let how = match (is_primary, plan.switches_over) {
            (false, _) => "would be restarted",
            (true, true) => "would be restarted by a switchover",
            (true, false) => "would be restarted in place, with writes unavailable meanwhile",
        };
        let pending = match run.pending.as_str() {
            _ if run.session_error.is_some() => "unknown",
            "" => "none",
            names => names,
        };
        writeln!(out, "{name} {how}; settings pending restart: {pending}")?;
    }
    Ok(())
}

/// Restarts each standby as soon as it has replayed the primary's restart, so that a delayed standby holds up no other.
fn after_primary(args: &RestartArgs, config: &Config, primary: &str, plan: &Plan) -> Result<(), End> {
    let mut standbys: Vec<&String> = plan.standbys.iter().collect();
    let restarted_at = plan::limits(config, primary).map_err(refused)?.map_err(|why| {
        let why = format!("the standbys were not restarted: {why}; run this command again");
        refused(Refusal { exit: Exit::Unknown, why })
    })?;
    // A standby whose limit was raised at the same time pauses at the record that it has to reach.
    let is_ready = |name: &&String| matches!(plan::limits(config, name), Ok(Ok(own)) if own.replay_paused || own.position >= restarted_at.position);
    while let Some(first) = standbys.first() {
        let names = standbys.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        let until = Instant::now() + Duration::from_nanos(args.timeout.0);
        let ready = reporting(config, first, &format!("{names} to replay the restart of {primary}"), || {
            loop {
                match standbys.iter().position(is_ready) {
                    None if Instant::now() < until => std::thread::sleep(REPLAY_POLL_INTERVAL),
                    ready => return ready,
                }
            }
        });
        let Some(at) = ready else {
            let why = format!(
                "{names} did not replay the restart of {primary} within {}, and cannot start with a lowered limit before \
                 that; run `pgfo restart NAME` for each once it has caught up",
                args.timeout
            );
            return Err(refused(Refusal { exit: Exit::Unknown, why }));
        };
        let name = standbys.remove(at);
        let checked = if args.no_check { Ok(()) } else { plan::check_start(config, name, false) };
        checked.map_err(refused).and_then(|()| restart_standby(args, config, name, plan)).inspect_err(
            |_| {
                anstream::eprintln!(
                    "pgfo: {primary} has its new limits; run `pgfo restart NAME` for each of {names}"
                );
            },
        )?;
    }
    Ok(())
}

fn restart_primary(args: &RestartArgs, config: &Config, name: &str, switches_over: bool) -> Result<(), End> {
    let now = query_status(config)?;
    if now.primary.as_deref() != Some(name) {
        anstream::eprintln!(
            "pgfo: {name} is no longer the primary, and was not restarted; see `pgfo status`"
        );
        return Err(End::As(Exit::Refused));
    }
    if switches_over {
        let started = query_run(config, name)?.started;
        let asked = SwitchoverArgs::of(args.target.clone(), args.json);
        return match reporting(config, name, "the switchover", || switchover::run(&asked))? {
            Exit::Ok => back(args, config, name, Command::AwaitRestart { name: name.to_owned(), started }),
            other => Err(End::As(other)),
        };
    }
    let resume = || {
        let asked = ResumeArgs::of(args.target.clone(), args.json);
        reporting(config, name, "the end of the pause", || resume(&asked))
    };
    // A pause that an operator started is left for that operator to end.
    if now.pause.is_some() {
        return in_place(args, config, name).inspect_err(|_| {
            anstream::eprintln!("pgfo: the cluster is still paused; `pgfo resume` lets a standby take over");
        });
    }
    let asked = PauseArgs::of(args.target.clone(), args.timeout, PlannedPause::FOR_RESTART, args.json);
    match reporting(config, name, "the pause", || pause(&asked))? {
        Exit::Ok => {}
        other => {
            // The pause may have started anyway.
            resume()?;
            return Err(End::As(other));
        }
    }
    let restarted = in_place(args, config, name);
    // Resume regardless of the result, so that a primary that is not back is replaced.
    let resumed = resume()?;
    restarted?;
    if resumed == Exit::Ok { Ok(()) } else { Err(End::As(resumed)) }
}

fn in_place(args: &RestartArgs, config: &Config, name: &str) -> Result<(), End> {
    if !args.json {
        writeln!(pipe::stdout(), "restarting {name}")?;
    }
    back(args, config, name, Command::Restart { name: name.to_owned(), dry_run: false })
}

/// Submits the command, and waits until a new run of the instance streams or accepts writes.
fn back(args: &RestartArgs, config: &Config, name: &str, command: Command) -> Result<(), End> {
    let begun = Instant::now();
    let submitted =
        || submit::<IgnoredAny>(config, command, Duration::from_nanos(args.timeout.0))?.1.outcome();
    let run: Run = reporting(config, name, &format!("{name} to come back"), submitted).map_err(refused)?;
    if !run.in_recovery {
        let elected = Primary { primary: name.to_owned(), term: query_status(config)?.term };
        let until = (begun + Duration::from_nanos(args.timeout.0)).min(Instant::now() + FIRST_COMMIT_MAX);
        let failed = |exit, why| refused(Refusal { exit, why: format!("the restart is complete: {why}") });
        let seen =
            reporting(config, name, &format!("a commit on {name}"), || await_commit(config, elected, until));
        let seen = seen.map_err(|it| failed(it.exit, it.why))?;
        let replaced = (seen.on.primary != name).then(|| format!("{} has taken over", seen.on.primary));
        if let Some(why) = seen.blocked.or(replaced) {
            return Err(failed(Exit::Degraded, why));
        }
    }
    if args.json {
        let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        writeln!(pipe::stdout(), "{}", json!({ "changed": true, "restarted": name, "took_ms": took_ms }))?;
        return Ok(());
    }
    let what = if run.in_recovery { "streams" } else { "accepts writes" };
    let took = begun.elapsed().as_secs_f32();
    writeln!(pipe::stdout(), "{name} was restarted, and {what} again, after {took:.1} s")?;
    Ok(())
}

fn query_status(config: &Config) -> Result<StatusReport, End> {
    Ok(serde_json::from_value(send_request(config, &Request::Status)?)?)
}

/// Returns the current run of a member's PostgreSQL.
fn query_run(config: &Config, name: &str) -> Result<Run, End> {
    let reported = send_request(config, &Request::Restart { name: name.to_owned(), dry_run: true })?;
    Ok(serde_json::from_value(reported)?)
}

fn send_request(config: &Config, request: &Request) -> Result<Value, End> {
    ask(config, request).map_err(|why| End::As(Refusal::from(&why).report()))
}
