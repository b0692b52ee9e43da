//! `pgfo acknowledge`: records that the operator knows about the lost commits that `pgfo status` reports (R5).

use super::request::submit;
use super::{Target, load, pipe};
use pgfo_api::status::LossSeen;
use pgfo_events::printable;
use pgfo_host::exit::Exit;
use pgfo_system::control::Command;
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

/// Timeout for recording the acknowledgement, which involves no other member.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `pgfo acknowledge`.
#[derive(clap::Args, Debug)]
#[command(after_help = "Exit codes: 0 no unacknowledged loss remains; 7 the daemon is unreachable.")]
pub struct AcknowledgeArgs {
    #[command(flatten)]
    target: Target,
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
        writeln!(out, "{}", json!({ "acknowledged": !args.dry_run, "lost_commits": losses }))?;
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
