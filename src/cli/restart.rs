//! `pgfo restart`: restarts PostgreSQL on one member or on all, and prints each step.

use super::pause::{print_paused, print_resumed};
use super::switchover::{Detail, print_checks, print_outcome};
use super::{Target, load, pipe, shutdown};
use pgfo_config::read_duration;
use pgfo_core::Nanos;
use pgfo_host::exit::Exit;
use pgfo_operations::restart::{self, End, Event, Planned, Request};
use serde_json::json;
use std::io::{self, Write as _};
use std::sync::Arc;

/// Arguments of `pgfo restart`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Each instance first runs checkpoints to shorten its shutdown. If you interrupt the command after them, while it \
         restarts a primary in place, the cluster stays paused until --timeout has \
         passed, the start has failed, or you run `pgfo resume`.\n\nExit codes: 0 done; 1 commits wait for a standby; 5 refused; \
         6 an instance did not start or come back in time (later standbys are not restarted, and a primary is replaced by failover); 7 the \
         daemon is unreachable."
)]
pub struct RestartArgs {
    /// Member whose PostgreSQL to restart. The default is this member. If it is the primary, writes are unavailable until it is
    /// back.
    #[arg(conflicts_with = "all")]
    name: Option<String>,
    /// Restarts each standby, then switches over to one of them, which also restarts the former primary. During a pause, or if
    /// unlogged tables have rows, the primary is restarted in place. If a limit such as `max_connections` is lowered, the primary is restarted first and in
    /// place.
    #[arg(long)]
    all: bool,
    /// Switches over even if that empties unlogged tables.
    #[arg(long, requires = "all")]
    discard_unlogged: bool,
    /// Only checks the configuration, lists the members to restart with their pending settings, and runs the primary's checkpoints
    /// to estimate the outage.
    #[arg(long)]
    dry_run: bool,
    /// Omits the checkpoints and the estimate from a dry run.
    #[arg(long, requires = "dry_run")]
    no_estimate: bool,
    /// Skips the checks of whether PostgreSQL would start, and whether the standbys could follow the primary afterwards.
    #[arg(long)]
    no_check: bool,
    /// How long to wait for each instance's checkpoints, and then for it to come back. By default, the checkpoints run while they
    /// make progress, and the instance gets 10m.
    #[arg(long, value_name = "TIME", value_parser = read_duration)]
    timeout: Option<Nanos>,
    /// Also prints the checks of a switchover that have passed.
    #[arg(long, short)]
    verbose: bool,
    /// Prints one JSON object per line.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs the command.
pub fn run(args: &RestartArgs) -> anyhow::Result<Exit> {
    let (name, detail) = (args.name.clone(), Detail::of(args.json, args.verbose));
    let request = Request {
        name,
        all: args.all,
        dry_run: args.dry_run,
        checks: !args.no_check,
        estimates: !args.no_estimate,
        discards_unlogged: args.discard_unlogged,
        timeout: args.timeout,
        show_shutdown: shutdown::show_progress(),
    };
    // Output that cannot be written must not end the command between a pause and its end.
    let show = Arc::new(move |event: Event<'_>| {
        print(event, detail)
            .unwrap_or_else(|why| pipe::warn(&format!("could not write to standard output: {why}")));
    });
    Ok(match restart::run(&load(&args.target.config)?, &request, show) {
        Ok(()) => Exit::Ok,
        Err(End::Shown(exit)) => exit,
        Err(End::Refused(refusal)) => refusal.report(),
    })
}

fn print(event: Event<'_>, detail: Detail) -> io::Result<()> {
    let json = detail == Detail::Json;
    match event {
        Event::Warning(warning) => pipe::warn(warning),
        Event::Note(note) => pgfo_system::eprint_line!("{note}"),
        Event::Planned(planned) => print_planned(&planned, json)?,
        Event::Restarting(_) if json => {}
        Event::Restarting(name) => writeln!(pipe::stdout(), "restarting {name}")?,
        Event::Restarted { name, is_standby, took, shutdown: end } => {
            let mut line = json!({ "changed": true, "restarted": name, "took_ms": took.as_millis() });
            shutdown::report_end(name, end.as_ref(), &mut line);
            let (what, seconds) = (if is_standby { "streams" } else { "accepts writes" }, took.as_secs_f32());
            let text = format!("{name} was restarted, and {what} again, after {seconds:.1} s");
            writeln!(pipe::stdout(), "{}", if json { line.to_string() } else { text })?;
        }
        Event::Paused(paused) => print_paused(paused, json)?,
        Event::Resumed(seen) => _ = print_resumed(seen, json)?,
        Event::SwitchoverChecked(answer) => print_checks(answer, false, detail)?,
        Event::SwitchoverEnded(answer, outcome) => _ = print_outcome(answer, outcome, json)?,
    }
    Ok(())
}

fn print_planned(
    &Planned { name, run, switches_over, warnings, ref outage }: &Planned<'_>,
    json: bool,
) -> io::Result<()> {
    if json {
        let mut line = json!({ "changed": false, "member": name, "primary": !run.in_recovery, "waits_for": run.pending });
        if let Some(switches_over) = switches_over {
            line["switchover"] = json!(switches_over);
            line["warnings"] = json!(warnings);
            line["outage_ms"] = json!(outage.as_ref().map(|(ms, _)| ms));
        }
        return writeln!(pipe::stdout(), "{line}");
    }
    let how = match switches_over {
        None => "would be restarted",
        Some(true) => "would be restarted by a switchover",
        Some(false) => "would be restarted in place, with writes unavailable meanwhile",
    };
    let pending = match run.pending.as_str() {
        _ if run.session_error.is_some() => "unknown",
        "" => "none",
        names => names,
    };
    writeln!(pipe::stdout(), "{name} {how}; settings pending restart: {pending}")?;
    outage.iter().try_for_each(|(_, text)| writeln!(pipe::stdout(), "{text}"))
}
