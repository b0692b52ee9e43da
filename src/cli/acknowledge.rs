//! `pgfo acknowledge`: records that the operator knows about the lost commits that `pgfo status` reports (R5), or about
//! the segments that the WAL archive lacks.

use super::call::call_all;
use super::request::submit;
use super::{Target, load, pipe};
use pgfo_api::archive::AcknowledgeArchive;
use pgfo_api::status::LossSeen;
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_host::exit::Exit;
use pgfo_system::control::Command;
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

/// The timeout for recording the acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `pgfo acknowledge`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 no unacknowledged loss remains; 7 the daemon is unreachable, or with --archive that of any data member."
)]
pub struct AcknowledgeArgs {
    #[command(flatten)]
    target: Target,
    /// Acknowledges the WAL segments that the archive lacks, instead of lost commits. pgfo stops trying to archive them, and
    /// deletes its copies.
    #[arg(long)]
    archive: bool,
    /// Lists the losses without acknowledging them.
    #[arg(long)]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub fn run(args: &AcknowledgeArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    if args.archive {
        return acknowledge_archive(args, &config);
    }
    let command = Command::AcknowledgeLosses { dry_run: args.dry_run };
    let acknowledged = submit::<Vec<LossSeen>>(&config, command, TIMEOUT).and_then(|(losses, submission)| {
        if !args.dry_run && !losses.is_empty() {
            submission.outcome::<()>()?;
        }
        Ok(losses)
    });
    let losses = match acknowledged {
        Ok(losses) => losses,
        Err(refusal) => return Ok(refusal.report()),
    };
    let mut out = pipe::stdout();
    if args.json {
        writeln!(
            out,
            "{}",
            json!({ "acknowledged": !args.dry_run, "changed": !args.dry_run && !losses.is_empty(), "lost_commits": losses })
        )?;
        return Ok(Exit::Ok);
    }
    if losses.is_empty() {
        writeln!(out, "{} knows of no unacknowledged lost commits", config.node.name)?;
    }
    let done = if args.dry_run { "not acknowledged yet" } else { "acknowledged" };
    for loss in losses {
        writeln!(out, "{done}: {}", printable(loss.what))?;
    }
    Ok(Exit::Ok)
}

fn acknowledge_archive(args: &AcknowledgeArgs, config: &Config) -> anyhow::Result<Exit> {
    let names = pgfo_operations::client::data_members(config);
    let replies = match call_all(config, &names, &AcknowledgeArchive { dry_run: args.dry_run }, TIMEOUT) {
        Ok(replies) => replies,
        Err(refusal) => return Ok(refusal.report()),
    };
    let (mut segments, mut exit) = (std::collections::BTreeSet::new(), Exit::Ok);
    for (member, reply) in replies {
        match reply {
            Ok(theirs) => segments.extend(theirs),
            Err(why) => {
                pgfo_system::eprint_line!(
                    "pgfo: {member} may still report missing segments: {}",
                    printable(why.to_string())
                );
                exit = Exit::Unreachable;
            }
        }
    }
    let mut out = pipe::stdout();
    let done = if args.dry_run { "not acknowledged yet" } else { "acknowledged" };
    match segments.first().zip(segments.last()) {
        _ if args.json => writeln!(
            out,
            "{}",
            json!({ "acknowledged": !args.dry_run, "changed": !args.dry_run && !segments.is_empty(), "missing_segments": segments })
        )?,
        Some((first, last)) => {
            let what = format!("the WAL archive may lack segments from {first} to {last}");
            writeln!(out, "{done}: {}; point-in-time recovery cannot pass them", printable(what))?;
        }
        None => writeln!(out, "no reachable member reports that the WAL archive lacks a segment")?,
    }
    Ok(exit)
}
