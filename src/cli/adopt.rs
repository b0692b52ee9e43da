//! `pgfo adopt NAME`: makes a member the primary of the first, or next, term (E10), and waits until it is. Its options force the
//! adoption after the loss of a majority (O1) or with restored or upgraded data (O2).

use super::exit::{Exit, Refusal};
use super::{Target, ask, load, pipe};
use crate::config::{Config, read_duration};
use crate::control::{Adoption, ClientError, Request};
use crate::core::Nanos;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// How often to check whether the member is the primary.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often the request is repeated: a request has no effect while the daemon does not know its PostgreSQL yet.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// Refusals that end by themselves, so the command waits.
const TRANSIENT: [&str; 3] = ["postgres-unknown", "too-early", "postgres-not-ready"];
/// Refusals that may rest on the last heartbeats of hosts that have only just failed, and how long those count at default settings.
const MAY_BE_STALE: [&str; 2] = ["primary-lives", "quorum-reachable"];
const STALE_FOR: Duration = Duration::from_secs(4);

/// Arguments of `pgfo adopt`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit code: 0 it is the primary, 5 refused, and why, 6 not the primary in time, or the daemon was \
    lost meanwhile, 7 the daemon can't be asked."
)]
pub struct AdoptArgs {
    /// The member that is, or is to be, the primary.
    pub name: String,
    /// How long to wait until it is the primary.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = read_duration)]
    pub timeout: Nanos,
    /// You have made sure that no process of the paused primary's PostgreSQL is left, backends included, and that
    /// none will start. Needed while the cluster is paused, and only then.
    #[arg(long)]
    pub paused_primary_is_gone: bool,
    /// A majority of the members is lost permanently. Removes all other members, and makes this one the primary. Run it on that
    /// member.
    #[arg(long)]
    pub others_are_gone: bool,
    /// Declares this member's data to be the cluster's, after a point-in-time restore or pg_upgrade. The other members must then
    /// rejoin. Run it on that member.
    #[arg(long)]
    pub replace_history: bool,
    /// Does not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Shows what would be lost, and changes nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    target: Target,
}

/// The consequences of an adoption, as the daemon reports them beforehand.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Plan {
    pub(crate) system_identifier: Option<String>,
    /// Where the member's WAL ends.
    pub(crate) lsn: Option<String>,
    /// When the last transaction that it replayed was committed.
    pub(crate) last_commit: Option<String>,
    /// How much WAL it is known to lack. More may have been written since the last contact.
    pub(crate) missing_bytes: Option<u64>,
    /// The members that leave the cluster.
    pub(crate) removed: Vec<String>,
    /// The members that must rejoin.
    pub(crate) outdated: Vec<String>,
    /// The consequences in sentences.
    pub(crate) warnings: Vec<String>,
}

impl AdoptArgs {
    const fn is_forced(&self) -> bool {
        self.others_are_gone || self.replace_history
    }

    fn request(&self, dry_run: bool) -> Request {
        let (name, vouched) = (self.name.clone(), self.paused_primary_is_gone);
        if !dry_run && !self.is_forced() {
            return Request::Adopt { name, vouched };
        }
        let (others_gone, replace_history) = (self.others_are_gone, self.replace_history);
        Request::Adoption(Adoption { name, vouched, others_gone, replace_history, dry_run })
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_nanos(self.timeout.0)
    }
}

/// Asks the daemon, and waits for the outcome.
pub fn run(args: &AdoptArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    if !args.is_forced() && !args.dry_run {
        return adopt(args, &config, None);
    }
    let answer = match preview(args, &config) {
        Ok(answer) => answer,
        Err(refusal) => return Ok(refusal.told()),
    };
    if answer["primary"] == true {
        return done(args, &answer, None);
    }
    // The daemon sends no plan for an adoption that was confirmed before and is under way.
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
        anstream::eprintln!("{} becomes the primary{at}.", args.name);
        warn(plan);
        if let Err(refusal) = confirm(args) {
            return Ok(refusal.told());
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
    Option::<Plan>::deserialize(&answer["plan"]).context("the daemon runs another version than this program")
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
        return Err(Refusal::refused("nothing was changed: confirm with --yes, or run this in a terminal"));
    }
    anstream::eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).context("reading the answer")?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Refusal::refused("nothing was changed")),
    }
}

/// Repeats the request until the member is the primary. `plan` is what the operator has been shown already.
fn adopt(args: &AdoptArgs, config: &Config, mut plan: Option<Plan>) -> anyhow::Result<Exit> {
    let (name, until) = (&args.name, args.deadline());
    let mut asked = false;
    loop {
        // The survivor's daemon restarts for its new list of members.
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
                "{name} is asked to stand for the next term; waiting until it is the primary"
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
            // The answer to the next request says which member is the primary.
            if !status["primary"].is_null() || Instant::now() >= again {
                break status;
            }
        };
        if Instant::now() >= until {
            anstream::eprintln!(
                "pgfo: {name} is not the primary after {}, and may still become it:",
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

/// Reports the error. `asked`: an earlier request reached the daemon, and may still take effect.
fn failed(why: &ClientError, asked: bool) -> Exit {
    anstream::eprintln!("pgfo: {why}");
    match Exit::from(why) {
        Exit::Unreachable if asked => {
            anstream::eprintln!("pgfo: it may still become the primary: ask another member");
            Exit::Unknown
        }
        exit => exit,
    }
}
