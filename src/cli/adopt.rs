//! `pgfo adopt NAME`: makes a member the primary of the first, or next, term (E10), and waits until it is. Its options force the
//! adoption after the loss of a majority (O1) or with restored or upgraded data (O2).

use super::commit_check::{Writable, await_commit};
use super::request::{ask_until_decided, submit};
use super::{Target, ask, load, pipe};
use anyhow::Context as _;
use pgfo_api::adoption::{Answer, Plan};
use pgfo_api::requests::Primary;
use pgfo_config::{Config, read_duration};
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::status;
use pgfo_operations::client::wal_survey::sources_of_wal;
use pgfo_system::control::{Adoption, Command, Request};
use serde_json::{Value, json};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Arguments of `pgfo adopt`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the member is the primary, and a new session has committed there; 1 its commits wait for a \
         standby, or another member took over; 5 refused; 6 timed out or lost contact with the daemon, so the outcome \
         is unknown; 7 the daemon is unreachable."
)]
pub struct AdoptArgs {
    /// Name of the member to make the primary.
    pub name: String,
    /// How long to wait for the member to become the primary.
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = read_duration)]
    pub timeout: Nanos,
    /// Confirms that no PostgreSQL process remains on the former primary, including backends, and that none will start.
    /// Required only while the cluster is paused, or its primary is unidentified.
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
    /// In quorum mode, promotes the member even if it may lack acknowledged commits. Without this option, the command refuses
    /// such a member. Asynchronous mode needs it only for a lagging standby after the loss of all event logs.
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Promotes the member even if a comparison has found a difference in its data. --replace-history implies this option.
    #[arg(long)]
    pub accept_data_difference: bool,
    /// Does not ask for confirmation.
    #[arg(long)]
    pub yes: bool,
    /// Shows what would be lost without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Returns after the promotion. A major upgrade starts the standbys that commits may need only afterwards.
    #[arg(long, hide = true)]
    no_commit_check: bool,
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

    fn adoption(&self, dry_run: bool) -> Adoption {
        let (name, confirmed) = (self.name.clone(), self.paused_primary_is_gone);
        let (others_gone, replace_history) = (self.others_are_gone, self.replace_history);
        Adoption {
            name,
            confirmed,
            others_gone,
            replace_history,
            accepts_data_loss: self.accept_data_loss,
            accepts_difference: self.accept_data_difference,
            dry_run,
            given_in: None,
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_nanos(self.timeout.0)
    }
}

/// Sends the request to the daemon and waits for the outcome.
pub fn run(args: &AdoptArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    if !args.is_forced() && !args.dry_run {
        let is_due = status(&config).is_ok_and(|it| it.primary.is_none() && it.announced.is_some());
        warn(&Plan {
            warnings: if is_due { sources_of_wal(&config, &args.name).lines } else { Vec::new() },
            ..Plan::default()
        });
        return adopt(args, &config, None, None);
    }
    let (dry_run, within) = (Command::Adopt(args.adoption(true)), Duration::from_nanos(args.timeout.0));
    let Answer { term, mut plan, given_in, .. } =
        match ask_until_decided(&config, dry_run, within, args.is_forced(), |why| {
            pgfo_system::eprint_line!("waiting: {why}")
        }) {
            Ok(answer) => answer,
            Err(refusal) => return Ok(refusal.report()),
        };
    if let Some(term) = term {
        return done(args, &config, term, args.deadline(), None, false);
    }
    if let Some(plan) = plan.as_mut().filter(|_| !args.replace_history) {
        plan.warnings.extend(sources_of_wal(&config, &args.name).lines);
    }
    if args.dry_run {
        if args.json {
            writeln!(
                pipe::stdout(),
                "{}",
                json!({ "changed": false, "member": args.name, "dry_run": true, "plan": plan })
            )?;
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
        pgfo_system::eprint_line!("{} will become the primary{at}.", args.name);
        warn(plan);
        if let Err(refusal) = confirm(args) {
            return Ok(refusal.report());
        }
    }
    adopt(args, &config, plan, given_in)
}

fn warn(plan: &Plan) {
    for warning in &plan.warnings {
        pgfo_system::eprint_line!("  ! {warning}");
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

/// Submits the adoption, and waits until the member is the primary. `plan` is the plan that the operator has already seen, and
/// `given_in` is its term.
fn adopt(
    args: &AdoptArgs,
    config: &Config,
    mut plan: Option<Plan>,
    given_in: Option<u64>,
) -> anyhow::Result<Exit> {
    let (name, timeout) = (&args.name, Duration::from_nanos(args.timeout.0));
    let command = Command::Adopt(Adoption { given_in, ..args.adoption(false) });
    let (answer, submission) = match submit::<Answer>(config, command, timeout) {
        Ok(submitted) => submitted,
        Err(refusal) => return Ok(refusal.report()),
    };
    if let Some(term) = answer.term {
        return done(args, config, term, submission.until, plan.as_ref(), false);
    }
    let mut show = |reported: Plan| {
        if plan.is_none() {
            warn(&reported);
            plan = Some(reported);
        }
    };
    if let Some(reported) = answer.plan {
        show(reported);
    }
    pgfo_system::eprint_line!(
        "asked {name} to run for election in the next term; waiting for it to become the primary"
    );
    match submission.outcome_with(show) {
        Ok(Primary { term, .. }) => done(args, config, term, submission.until, plan.as_ref(), true),
        Err(Refusal { exit: Exit::Unknown, why }) => {
            pgfo_system::eprint_line!(
                "pgfo: {name} is not the primary after {}, but may still be promoted:",
                args.timeout
            );
            pgfo_system::eprint_line!("  ! {why}");
            // If the daemon is unreachable, the line above states that.
            let status = ask(config, &Request::Status).unwrap_or_default();
            for why in status["complaints"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                pgfo_system::eprint_line!("  ! {why}");
            }
            Ok(Exit::Unknown)
        }
        Err(refusal) => Ok(refusal.report()),
    }
}

/// Reports the member that was elected in `term`, once a new session has committed there.
fn done(
    args: &AdoptArgs,
    config: &Config,
    term: u64,
    until: Instant,
    plan: Option<&Plan>,
    changed: bool,
) -> anyhow::Result<Exit> {
    let on = Primary { primary: args.name.clone(), term };
    let seen = if args.no_commit_check {
        Ok(Writable { on, blocked: None })
    } else {
        await_commit(config, on, until)
    };
    let seen = match seen {
        Ok(seen) => seen,
        Err(unknown) => return Ok(unknown.report()),
    };
    let Primary { primary, term } = &seen.on;
    let document = json!({ "changed": changed, "primary": primary, "term": term, "plan": plan });
    let exit = super::writable::report(
        &seen,
        args.json.then_some(document),
        &format!("{primary} is the primary of term {term}"),
    )?;
    if *primary == args.name {
        return Ok(exit);
    }
    pgfo_system::eprint_line!("pgfo: {primary} took over instead of {}; `pgfo explain` shows why", args.name);
    Ok(Exit::Degraded)
}
