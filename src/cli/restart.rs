//! `pgfo restart`: restarts PostgreSQL to apply settings that require a restart. Standbys are restarted one at a time. The
//! primary is restarted by a switchover, or in place during a pause.

use super::pause::{PauseArgs, ResumeArgs, pause, resume};
use super::request::submit;
use super::switchover::{self, SwitchoverArgs};
use super::{Target, ask, load, pipe};
use crate::config::{Config, read_duration};
use crate::control::{Command, Request};
use crate::core::Nanos;
use crate::daemon::api::restart::{Checked, Run};
use crate::daemon::api::status::{Role, StatusReport};
use crate::events::PlannedPause;
use crate::exit::{Exit, Refusal};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::io::Write as _;
use std::time::{Duration, Instant};

/// Arguments of `pgfo restart`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "If you interrupt the command while it restarts a primary in place, the cluster stays paused until --timeout has \
         passed, the start has failed, or you run `pgfo resume`.\n\nExit codes: 0 done; 5 refused; 6 an instance did not \
         start or come back in time (later standbys are not restarted, and a primary is replaced by failover); 7 the \
         daemon is unreachable."
)]
pub struct RestartArgs {
    /// Member whose PostgreSQL to restart. The default is this member. If it is the primary, writes are unavailable until it is
    /// back.
    #[arg(conflicts_with = "all")]
    name: Option<String>,
    /// Restarts each standby, then switches over to one of them, which also restarts the former primary. During a pause, the
    /// primary is restarted in place.
    #[arg(long)]
    all: bool,
    /// Only checks the configuration, and lists the members to restart with their pending settings.
    #[arg(long)]
    dry_run: bool,
    /// Skips the check of whether PostgreSQL would start with its configuration.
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
    let status: StatusReport = serde_json::from_value(send_request(config, &Request::Status)?)?;
    let named = args.name.as_ref().unwrap_or(&status.member);
    let (mut standbys, mut primary) = (Vec::new(), None);
    for member in status.members.iter().filter(|m| m.role != Role::Witness && (args.all || m.name == *named))
    {
        match status.primary.as_ref() == Some(&member.name) {
            true => primary = Some(&member.name),
            false => standbys.push(&member.name),
        }
    }
    if standbys.is_empty() && primary.is_none() {
        // The daemon reports whether the member does not exist or has no PostgreSQL.
        query_run(config, named)?;
    }
    if !args.no_check {
        // M8: all members are checked before the first one is stopped.
        standbys.iter().copied().chain(primary).try_for_each(|name| check(config, name))?;
    }
    // An operator who paused the cluster wants the primary to stay where it is.
    let switches_over = args.all && !standbys.is_empty() && status.pause.is_none();
    if switches_over && primary.is_some() {
        switchover::warn_in_advance(config).map_err(|refusal| End::As(refusal.report()))?;
    }
    let mut out = pipe::stdout();
    if args.dry_run {
        for name in standbys.iter().copied().chain(primary) {
            let run = query_run(config, name)?;
            if args.json {
                writeln!(
                    out,
                    "{}",
                    json!({ "member": name, "primary": !run.in_recovery, "waits_for": run.pending })
                )?;
                continue;
            }
            let how = match (Some(name) == primary, switches_over) {
                (false, _) => "would be restarted",
                (true, true) => "would be restarted by a switchover",
                (true, false) => "would be restarted in place, with writes unavailable meanwhile",
            };
            let pending = if run.pending.is_empty() { "none".to_owned() } else { run.pending };
            writeln!(out, "{name} {how}; settings pending restart: {pending}")?;
        }
        return Ok(());
    }
    for name in standbys {
        in_place(args, config, name)?;
    }
    let Some(name) = primary else { return Ok(()) };
    let now: StatusReport = serde_json::from_value(send_request(config, &Request::Status)?)?;
    if now.primary.as_ref() != Some(name) {
        anstream::eprintln!(
            "pgfo: {name} is no longer the primary, and was not restarted; see `pgfo status`"
        );
        return Err(End::As(Exit::Refused));
    }
    if switches_over {
        let before = query_run(config, name)?;
        let given = switchover::run(&SwitchoverArgs::of(args.target.clone(), args.json))?;
        match given {
            Exit::Ok => {
                back(
                    args,
                    config,
                    name,
                    Command::AwaitRestart { name: name.clone(), started: before.started },
                )?;
            }
            other => return Err(End::As(other)),
        }
        return Ok(());
    }
    // A pause that an operator started is left for that operator to end.
    if now.pause.is_some() {
        return in_place(args, config, name).inspect_err(|_| {
            anstream::eprintln!("pgfo: the cluster is still paused; `pgfo resume` lets a standby take over");
        });
    }
    match pause(&PauseArgs::of(args.target.clone(), args.timeout, PlannedPause::FOR_RESTART, args.json))? {
        Exit::Ok => {}
        other => {
            // The pause may have started anyway.
            resume(&ResumeArgs::of(args.target.clone(), args.json))?;
            return Err(End::As(other));
        }
    }
    let restarted = in_place(args, config, name);
    // Resume regardless of the result, so that a primary that is not back is replaced.
    let resumed = resume(&ResumeArgs::of(args.target.clone(), args.json))?;
    restarted?;
    if resumed == Exit::Ok { Ok(()) } else { Err(End::As(resumed)) }
}

/// Asks a member to check whether its PostgreSQL would start.
fn check(config: &Config, name: &str) -> Result<(), End> {
    let answer = send_request(config, &Request::CheckStart { name: name.to_owned() })?;
    if !serde_json::from_value::<Checked>(answer)?.checked {
        anstream::eprintln!("pgfo: {name} runs an earlier release, which cannot check its configuration");
    }
    Ok(())
}

fn in_place(args: &RestartArgs, config: &Config, name: &str) -> Result<(), End> {
    back(args, config, name, Command::Restart { name: name.to_owned(), dry_run: false })
}

/// Submits the command, and waits until a new run of the instance streams or accepts writes.
fn back(args: &RestartArgs, config: &Config, name: &str, command: Command) -> Result<(), End> {
    let begun = Instant::now();
    let run: Run = submit::<IgnoredAny>(config, command, Duration::from_nanos(args.timeout.0))
        .and_then(|(_, submission)| submission.outcome())
        .map_err(|refusal| End::As(refusal.report()))?;
    if args.json {
        let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        writeln!(pipe::stdout(), "{}", json!({ "restarted": name, "took_ms": took_ms }))?;
        return Ok(());
    }
    let what = if run.in_recovery { "streams" } else { "accepts writes" };
    let took = begun.elapsed().as_secs_f32();
    writeln!(pipe::stdout(), "{name} was restarted, and {what} again, after {took:.1} s")?;
    Ok(())
}

/// Returns the current run of a member's PostgreSQL.
fn query_run(config: &Config, name: &str) -> Result<Run, End> {
    let reported = send_request(config, &Request::Restart { name: name.to_owned(), dry_run: true })?;
    Ok(serde_json::from_value(reported)?)
}

fn send_request(config: &Config, request: &Request) -> Result<Value, End> {
    ask(config, request).map_err(|why| End::As(Refusal::from(&why).report()))
}
