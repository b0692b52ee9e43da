//! `pgfo status`: queries one daemon for the state of the cluster and prints it.

mod all_clusters;
mod connection_string;
mod matrix;
mod outlook;
mod page;

use super::width::width;
use super::{Target, load, pipe, select};
use pgfo_api::status::{Health, StatusReport};
use pgfo_config::{Config, Placement};
use pgfo_host::exit::Exit;
use pgfo_system::control::{CONTROL_SOCKET, Client, ClientError, Request};
use serde::Deserialize as _;
use std::io::{ErrorKind, Write};
use std::time::Duration;

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the status. A daemon that runs answers within three seconds, even if its checks hang.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `pgfo status`.
#[derive(clap::Args, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    target: Target,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    /// Shows one line for each cluster of this host, and exits with the highest of their codes.
    #[arg(long, conflicts_with_all = ["config", "watch", "matrix", "connection_string"])]
    all_clusters: bool,
    /// Refreshes the status every second until interrupted.
    #[arg(long, conflicts_with = "json")]
    watch: bool,
    /// Measures which daemons and PostgreSQL instances each member reaches, and how fast. Exits with 1 if one is unreachable.
    #[arg(long)]
    matrix: bool,
    /// Prints the recommended connection string for applications instead of the status, even if the daemon is stopped. The
    /// default format is libpq, and --json prints all formats.
    #[arg(long, value_enum, value_name = "FORMAT", num_args = 0..=1, default_missing_value = "libpq", conflicts_with_all = ["watch", "matrix"])]
    connection_string: Option<connection_string::Format>,
}

/// Queries the daemon and prints the status. Failures exit with `Exit::Unreachable`, because exit code 2 means a cluster
/// without a primary here.
pub fn run(args: &StatusArgs) -> anyhow::Result<Exit> {
    if args.all_clusters {
        return all_clusters::show(args.json);
    }
    let config = match load(&args.target.config) {
        Ok(config) => config,
        Err(why) => {
            pgfo_system::eprint_line!("pgfo: {why:#}");
            mention_migration(&Placement::of_file(&args.target.config), None);
            return Ok(Exit::Unreachable);
        }
    };
    let mut out = pipe::stdout();
    if let Some(format) = args.connection_string {
        return connection_string::print(&config, format, args.json, &mut out).map(|()| Exit::Ok);
    }
    loop {
        let exit = if args.matrix {
            matrix::show(&config, args.json, &mut out)?
        } else {
            show(args, &config, &mut out)?
        };
        if !args.watch || out.is_closed() {
            return Ok(exit);
        }
        std::thread::sleep(WATCH_INTERVAL);
        write!(out, "\x1b[2J\x1b[H")?;
    }
}

/// An interrupted migration may have paused the former manager before any daemon could report that.
fn mention_migration(placement: &Placement, config: Option<&Config>) {
    if let Some(fault) = pgfo_set_up::migration::unfinished(placement, config) {
        pgfo_system::eprint_line!("{}; {}", fault.what, fault.remedy);
    }
}

const fn exit_of(health: Health) -> Exit {
    match health {
        Health::Healthy => Exit::Ok,
        Health::Degraded => Exit::Degraded,
        Health::NoPrimary => Exit::NO_PRIMARY,
    }
}

fn show(args: &StatusArgs, config: &Config, out: &mut impl Write) -> anyhow::Result<Exit> {
    let name = &config.node.name;
    let client = Client::connect_with(&config.node.run_directory.join(CONTROL_SOCKET), REPLY_TIMEOUT);
    let (answer, mut client) = match client
        .and_then(|mut client| Ok((client.call(&Request::Status)?, client)))
    {
        Ok(answer) => answer,
        Err(ClientError::Unknown { cause, .. }) if cause.kind() == ErrorKind::WouldBlock => {
            pgfo_system::eprint_line!(
                "the daemon of {name} does not respond within {} s: it may be suspended or overloaded. Run `pgfo status` \
                 on another member. If `ps` shows the daemon in state T, continue it with `kill -CONT PID`; otherwise \
                 check its log and restart it.",
                REPLY_TIMEOUT.as_secs()
            );
            return Ok(Exit::Unreachable);
        }
        Err(why) => {
            pgfo_system::eprint_line!("could not query the daemon of {name}: {why}");
            mention_migration(&config.placement, Some(config));
            return Ok(Exit::Unreachable);
        }
    };
    let report = if args.json { None } else { Some(StatusReport::deserialize(&answer)) };
    match report {
        Some(Ok(report)) => {
            page::print(&report, &outlook::ask(&mut client), width(), out)?;
            select::note_on_others(&config.placement).inspect(|note| pgfo_system::eprint_line!("{note}"));
        }
        Some(Err(why)) => {
            // This happens between an upgrade and the restart of the daemon. The operator may still need the raw answer.
            pgfo_system::eprint_line!(
                "the daemon of {name} runs a different pgfo version than this command ({why}); its raw answer follows:"
            );
            writeln!(out, "{}", serde_json::to_string_pretty(&answer)?)?;
        }
        None => writeln!(out, "{}", serde_json::to_string_pretty(&answer)?)?,
    }
    Ok(match Health::deserialize(&answer["health"]) {
        Ok(health) => exit_of(health),
        Err(why) => {
            pgfo_system::eprint_line!("the daemon of {name} did not report the cluster's health: {why}");
            Exit::Unreachable
        }
    })
}
