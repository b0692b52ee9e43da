//! `pgfo adopt NAME`: makes a member the primary of the first, or next, term (E10), and waits until it is. Its options force the
//! adoption after the loss of a majority (O1) or with restored or upgraded data (O2).

use super::{Target, ask, load, pipe};
use crate::config::{Config, read_duration};
use crate::control::{Adoption, ClientError, Request};
use crate::core::Nanos;
use crate::daemon::api::adoption::Plan;
use crate::exit::{Exit, Refusal};
use anyhow::Context as _;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// How often to check whether the member is the primary.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the request is repeated. A request has no effect until the daemon knows the state of its PostgreSQL.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// Refusals that clear without intervention, so the command waits and retries.
const TRANSIENT: [&str; 3] = ["postgres-unknown", "too-early", "postgres-not-ready"];
/// Refusals that may be based on the last heartbeats of hosts that have just failed. `STALE_FOR` is how long those heartbeats
/// remain valid at default settings.
const MAY_BE_STALE: [&str; 2] = ["primary-lives", "quorum-reachable"];
const STALE_FOR: Duration = Duration::from_secs(4);

/// Arguments of `pgfo adopt`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the member is the primary; 5 refused; 6 timed out or lost contact with the daemon, so the outcome \
         is unknown; 7 the daemon is unreachable."
)]
pub struct AdoptArgs {
    /// Name of the member to make the primary.
    pub name: String,
    /// How long to wait for the member to become the primary.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = read_duration)]
    pub timeout: Nanos,
    /// Confirms that no PostgreSQL process remains on the paused primary, including backends, and that none will start.
    /// Required only while the cluster is paused.
    #[arg(long)]
    pub paused_primary_is_gone: bool,
    /// Removes all other members and makes this member the primary, after a majority is lost permanently. Run the command on
    /// the surviving member.
    #[arg(long)]
    pub others_are_gone: bool,
    /// Declares this member's data to be the cluster's data, after a point-in-time restore or pg_upgrade. The other members
    /// must then rejoin. Run the command on the named member.
    #[arg(long)]
    pub replace_history: bool,
    /// Does not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Shows what would be lost without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    target: Target,
}

impl AdoptArgs {
    const fn is_forced(&self) -> bool {
        self.others_are_gone || self.replace_history
    }

    fn request(&self, dry_run: bool) -> Request {
        let (name, confirmed) = (self.name.clone(), self.paused_primary_is_gone);
        if !dry_run && !self.is_forced() {
            return Request::Adopt { name, confirmed };
        }
        let (others_gone, replace_history) = (self.others_are_gone, self.replace_history);
        Request::Adoption(Adoption { name, confirmed, others_gone, replace_history, dry_run })
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_nanos(self.timeout.0)
    }
}

/// Sends the request to the daemon and waits for the outcome.
pub fn run(args: &AdoptArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    if !args.is_forced() && !args.dry_run {
        return adopt(args, &config, None);
    }
    let answer = match preview(args, &config) {
        Ok(answer) => answer,
        Err(refusal) => return Ok(refusal.report()),
    };
    if answer["primary"] == true {
        return done(args, &answer, None);
    }
    // The daemon sends no plan for an adoption that was confirmed earlier and is in progress.
    let plan = plan_in(&answer)?;
    if args.dry_run {
        if args.json {
            writeln!(pipe::stdout(), "{}", json!({ "member": args.name, "dry_run": true, "plan": plan }))?;
        } else {
            writeln!(pipe::stdout(), "{} would become the primary.", args.name)?;
            for warning in plan.iter().flat_map(|plan| &plan.warnings) {
                writeln!(pipe::stdout(), "  ! {warning}")?;
            }
        }
        return Ok(Exit::Ok);
    }
    if let Some(plan) = &plan {
        let at = plan.lsn.as_ref().map_or_else(String::new, |lsn| format!(", with its data up to {lsn}"));
        anstream::eprintln!("{} will become the primary{at}.", args.name);
        warn(plan);
        if let Err(refusal) = confirm(args) {
            return Ok(refusal.report());
        }
    }
    adopt(args, &config, plan)
}

/// Returns the daemon's answer to a dry run, and waits while its refusal is transient.
fn preview(args: &AdoptArgs, config: &Config) -> Result<Value, Refusal> {
    let (until, mut reported) = (args.deadline(), None);
    let confirmed_at = until.min(Instant::now() + STALE_FOR);
    let may_be_stale =
        |code: &str| args.is_forced() && MAY_BE_STALE.contains(&code) && Instant::now() < confirmed_at;
    loop {
        match ask(config, &args.request(true)) {
            Err(ClientError::Refused(why)) if TRANSIENT.contains(&&*why.code) && Instant::now() < until => {
                if reported.as_ref() != Some(&why) {
                    anstream::eprintln!("waiting: {why}");
                    reported = Some(why);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(ClientError::Refused(why)) if may_be_stale(&why.code) => std::thread::sleep(POLL_INTERVAL),
            answer => return answer.map_err(|why| Refusal::from(&why)),
        }
    }
}

fn plan_in(answer: &Value) -> anyhow::Result<Option<Plan>> {
    Option::<Plan>::deserialize(&answer["plan"])
        .context("the daemon runs a different pgfo version than this command")
}

fn warn(plan: &Plan) {
    for warning in &plan.warnings {
        anstream::eprintln!("  ! {warning}");
    }
}

fn confirm(args: &AdoptArgs) -> Result<(), Refusal> {
    if args.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(Refusal::refused(
            "nothing was changed: confirm with --yes, or run this command in a terminal",
        ));
    }
    anstream::eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("could not read the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Refusal::refused("nothing was changed")),
    }
}

/// Repeats the request until the member is the primary. `plan` is the plan that the operator has already seen.
fn adopt(args: &AdoptArgs, config: &Config, mut plan: Option<Plan>) -> anyhow::Result<Exit> {
    let (name, until) = (&args.name, args.deadline());
    let mut asked = false;
    loop {
        // The survivor's daemon restarts to apply its new member list.
        let may_restart = |asked: bool| asked && args.others_are_gone;
        let refused = match ask(config, &args.request(false)) {
            Ok(answer) if answer["primary"] == true => return done(args, &answer, plan.as_ref()),
            Ok(answer) => {
                if plan.is_none() {
                    plan = plan_in(&answer)?;
                    plan.iter().for_each(warn);
                }
                None
            }
            Err(ClientError::Refused(why)) if TRANSIENT.contains(&&*why.code) => Some(why.to_string()),
            Err(why @ ClientError::Refused(_)) => return Ok(failed(&why, asked)),
            Err(why @ ClientError::Unknown { .. }) if args.others_are_gone => Some(why.to_string()),
            Err(why) if may_restart(asked) => Some(why.to_string()),
            Err(why) => return Ok(failed(&why, asked)),
        };
        if !std::mem::replace(&mut asked, true) {
            anstream::eprintln!(
                "asked {name} to run for election in the next term; waiting for it to become the primary"
            );
        }
        let again = until.min(Instant::now() + ASK_INTERVAL);
        let status = loop {
            std::thread::sleep(POLL_INTERVAL.min(again.saturating_duration_since(Instant::now())));
            let status = match ask(config, &Request::Status) {
                Ok(status) => status,
                Err(_) if may_restart(asked) => Value::Null,
                Err(why) => return Ok(failed(&why, asked)),
            };
            // The answer to the next request names the primary.
            if !status["primary"].is_null() || Instant::now() >= again {
                break status;
            }
        };
        if Instant::now() >= until {
            anstream::eprintln!(
                "pgfo: {name} is not the primary after {}, but may still be promoted:",
                args.timeout
            );
            let complaints = status["complaints"].as_array().into_iter().flatten().filter_map(Value::as_str);
            for why in refused.into_iter().chain(complaints.map(str::to_owned)) {
                anstream::eprintln!("  ! {why}");
            }
            return Ok(Exit::Unknown);
        }
    }
}

fn done(args: &AdoptArgs, answer: &Value, plan: Option<&Plan>) -> anyhow::Result<Exit> {
    let (name, term) = (&args.name, &answer["term"]);
    if args.json {
        writeln!(pipe::stdout(), "{}", json!({ "primary": name, "term": term, "plan": plan }))?;
    } else {
        writeln!(pipe::stdout(), "{name} is the primary of term {term}")?;
    }
    Ok(Exit::Ok)
}

/// Reports the error. `asked` means that an earlier request reached the daemon and may still take effect.
fn failed(why: &ClientError, asked: bool) -> Exit {
    anstream::eprintln!("pgfo: {why}");
    match Exit::from(why) {
        Exit::Unreachable if asked => {
            anstream::eprintln!(
                "pgfo: the member may still become the primary: run `pgfo status` on another member"
            );
            Exit::Unknown
        }
        exit => exit,
    }
}
