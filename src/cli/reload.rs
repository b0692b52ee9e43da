//! `pgfo reload`: makes this member's daemon read its configuration file and its certificates again, and reports its verdict.

use super::{Target, ask, load_file, pipe};
use anyhow::Context as _;
use pgfo_api::reload::Reloaded;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::{ClientError, Request};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::io::Write as _;

/// Arguments of `pgfo reload`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 reloaded; 2 the file is invalid; 5 the daemon refused the file or the certificates; 6 outcome \
         unknown; 7 the daemon is unreachable."
)]
pub struct ReloadArgs {
    /// Process ID of the daemon. It gets SIGHUP if the file does not lead to its socket, so that `pgfo status` reports the file.
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..))]
    pid: Option<i32>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Requests the reload and waits for its result.
pub fn run(args: &ReloadArgs) -> anyhow::Result<Exit> {
    let mut out = pipe::stdout();
    let Reloaded { changes, warnings } = match reload(args) {
        Ok(reloaded) => reloaded,
        Err(refusal) => {
            if args.json {
                writeln!(out, "{}", json!({ "reloaded": false, "changed": false, "why": refusal.why }))?;
            }
            return Ok(refusal.report());
        }
    };
    if args.json {
        writeln!(
            out,
            "{}",
            json!({ "reloaded": true, "changed": !changes.is_empty(), "changes": changes, "warnings": warnings })
        )?;
        return Ok(Exit::Ok);
    }
    for warning in warnings {
        pgfo_system::eprint_line!("{warning}");
    }
    writeln!(
        out,
        "the configuration was reloaded{}",
        if changes.is_empty() { ": nothing changed" } else { ":" }
    )?;
    for change in changes {
        writeln!(out, "  {change}")?;
    }
    Ok(Exit::Ok)
}

fn reload(args: &ReloadArgs) -> Result<Reloaded, Refusal> {
    let unasked = match load_file(&args.target.config).map(|config| ask(&config, &Request::Reload)) {
        Ok(Ok(reply)) => {
            return Ok(serde_json::from_value(reply).context("could not read the daemon's reply")?);
        }
        Err(why) => Refusal::from(format!("the configuration was not reloaded: {why:#}")),
        Ok(Err(why @ ClientError::NotRunning { .. })) => Refusal {
            exit: Exit::Unreachable,
            why: format!(
                "{why}; a change of cluster.name or node.run_directory requires a restart of the daemon"
            ),
        },
        Ok(Err(why)) => return Err(Refusal::from(&why)),
    };
    match args.pid.and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::HUP)) {
        Some(Err(why)) => {
            Err(Refusal { why: format!("{}; could not signal the daemon: {why}", unasked.why), ..unasked })
        }
        _ => Err(unasked),
    }
}
