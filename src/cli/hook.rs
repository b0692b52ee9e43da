//! `pgfo hook`: tries a hook, repeats its failed run, or dismisses the failure.

use super::call::call;
use super::{Target, load, pipe};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use pgfo_api::call::CallError;
use pgfo_api::events::RunSeen;
use pgfo_api::hooks::{HookAction, OperateHook};
use pgfo_config::Hook;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;

/// How long to wait for the result. The control socket ends a reply after a minute.
const RESULT_TIMEOUT: Duration = Duration::from_secs(55);

/// Arguments of `pgfo hook`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 success; 1 the hook failed; 2 the configuration is invalid; 5 refused; 6 the hook has not \
     ended yet; 7 the daemon is unreachable."
)]
pub struct HookArgs {
    #[command(subcommand)]
    command: HookSubcommand,
}

#[derive(clap::Subcommand, Debug)]
enum HookSubcommand {
    /// Makes the daemon run a hook with an event that is marked as a test, and prints the result.
    Test {
        #[command(flatten)]
        common: Common,
        /// Also runs a hook that contradicts the member's role, such as `promote` on a standby.
        #[arg(long)]
        force: bool,
    },
    /// Runs a hook again with the event for which it failed.
    Retry(Common),
    /// Dismisses the failure of a hook, so that `pgfo status` no longer reports it.
    Clear(Common),
}

#[derive(clap::Args, Debug)]
struct Common {
    /// The hook's key in the section `hooks`.
    #[arg(value_parser = hook_parser())]
    hook: Hook,
    /// The member whose hook is meant. The default is this member.
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

fn hook_parser() -> impl TypedValueParser<Value = Hook> {
    PossibleValuesParser::new(Hook::ALL.map(Hook::key))
        .try_map(|key| serde_json::from_value::<Hook>(json!(key)))
}

/// Runs the command.
pub fn run(args: &HookArgs) -> anyhow::Result<Exit> {
    let (common, action, force) = match &args.command {
        HookSubcommand::Test { common, force } => (common, HookAction::Test, *force),
        HookSubcommand::Retry(common) => (common, HookAction::Retry, false),
        HookSubcommand::Clear(common) => (common, HookAction::Clear, false),
    };
    let (member, run) = match operate(common, &OperateHook { hook: common.hook, action, force }) {
        Ok(result) => result,
        Err(refusal) => return Ok(refusal.report()),
    };
    let (mut out, path) = (pipe::stdout(), common.hook.path());
    match &run {
        _ if common.json => writeln!(
            out,
            "{}",
            json!({ "changed": action != HookAction::Test, "member": member, "run": run })
        )?,
        None => writeln!(out, "{path} on {member} is no longer reported as failed")?,
        Some(run) => {
            writeln!(out, "{path} on {member} {} ({} ms)", printable(run.outcome.clone()), run.took_ms)?;
            run.output.lines().try_for_each(|line| writeln!(out, "  {}", printable(line.to_owned())))?;
        }
    }
    Ok(if run.is_none_or(|run| run.exit_code == Some(0)) { Exit::Ok } else { Exit::Degraded })
}

fn operate(common: &Common, request: &OperateHook) -> Result<(String, Option<RunSeen>), Refusal> {
    let config = load(&common.target.config).map_err(|why| format!("{why:#}"))?;
    let member = common.member.clone().unwrap_or_else(|| config.node.name.clone());
    match call(&config, &member, request, RESULT_TIMEOUT)? {
        Ok(run) => Ok((member, run)),
        Err(CallError::TimedOut) => Err(Refusal {
            exit: Exit::Unknown,
            why: format!(
                "the hook has not ended yet: `pgfo events --on {member}` there will show its result"
            ),
        }),
        Err(why @ CallError::Unreachable) => {
            Err(Refusal { exit: Exit::Unreachable, why: format!("{member}: {why}") })
        }
        Err(why) => Err(Refusal::refused(format!("{member}: {why}"))),
    }
}
