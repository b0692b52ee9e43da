//! `pgfo location`: lists the locations, and moves the cluster between them.

use super::load;
use super::report::{Key, Report};
use super::switchover::read_drain;
use pgfo_api::locations::Site;
use pgfo_config::{Config, is_name, read_duration};
use pgfo_core::Nanos;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::client::status;
use pgfo_operations::dialog::Consent;
use pgfo_operations::locations::{self, Action, Job};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `pgfo location`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 a member of the location does not take part, commits wait, or clients cannot reach the primary; 2 no such location; 5 refused; \
         6 unfinished, run the command again; 7 the daemon is unreachable."
)]
pub struct LocationArgs {
    #[command(subcommand)]
    command: LocationCommand,
    /// Runs the checks and shows the plan without changing anything.
    #[arg(long, global = true)]
    dry_run: bool,
    /// Does not ask for confirmation.
    #[arg(long, global = true)]
    yes: bool,
    /// How long to wait at each step.
    #[arg(long, global = true, value_name = "TIME", default_value = "60s", value_parser = read_duration)]
    timeout: Nanos,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Configuration file of the member whose daemon to contact.
    #[arg(long, short, global = true, value_name = "FILE", default_value_os_t = super::default_config())]
    config: PathBuf,
}

#[derive(clap::Args, Debug)]
struct Named {
    /// The location, or several that form one site.
    #[arg(required = true, value_name = "LOCATION", value_delimiter = ',', value_parser = read_name)]
    locations: Vec<String>,
}

#[derive(clap::Args, Debug)]
struct Forced {
    #[command(flatten)]
    named: Named,
    /// Confirms that no PostgreSQL process remains on the last primary, and that none will start. Required only if that member is in the remaining location, and unreachable.
    #[arg(long)]
    paused_primary_is_gone: bool,
}

#[derive(clap::Subcommand, Debug)]
enum LocationCommand {
    /// Lists the locations, and what the loss of each would cost.
    List,
    /// Keeps the members of a location from voting, confirming commits and taking over.
    Passive(Named),
    /// Lets the members of a passive location vote and take over, in addition to the others.
    Active(Named),
    /// Switches over to a location. If it is passive, it becomes active, and all others become passive.
    Swap {
        #[command(flatten)]
        named: Named,
        /// Standby to promote. The default is the one with the highest priority that passes the checks.
        #[arg(long, value_name = "NAME")]
        to: Option<String>,
        /// How long to wait for open transactions to finish. 0 means no wait.
        #[arg(long, value_name = "TIME", default_value = "10s", value_parser = read_drain)]
        drain: Nanos,
        /// Proceeds even if unlogged tables have rows, which the new primary lacks.
        #[arg(long)]
        discard_unlogged: bool,
    },
    /// Continues in this member's location after most voters were lost with theirs. The latest commits may be lost.
    Takeover(Forced),
    /// Gives up the takeover by a location, and its commits, after a drill or a false alarm. Run it where the clients have stayed.
    Abandon(Forced),
    /// Rejoins the standbys of a location that has returned, and reports their lost commits.
    Rejoin(Named),
}

/// Checks the name of a location.
pub(crate) fn read_name(text: &str) -> Result<String, String> {
    let invalid = || format!("{text:?} is not a valid location: use letters, digits, \"-\", \"_\" and \".\"");
    Some(text.trim().to_owned()).filter(|name| is_name(name)).ok_or_else(invalid)
}

/// Runs the command.
pub fn run(args: &LocationArgs) -> anyhow::Result<Exit> {
    let config = load(&args.config)?;
    let mut report = Report::interactive(args.json, args.dry_run, Key::ALL);
    let (Named { locations }, action) = match &args.command {
        LocationCommand::List => {
            let listed = list(&config, &mut report);
            return report.finish(listed);
        }
        LocationCommand::Passive(named) => (named, Action::Set { passive: true }),
        LocationCommand::Active(named) => (named, Action::Set { passive: false }),
        LocationCommand::Swap { named, to, drain, discard_unlogged } => {
            (named, Action::Swap { to: to.as_deref(), drain: *drain, discards_unlogged: *discard_unlogged })
        }
        LocationCommand::Takeover(forced) => (&forced.named, Action::Takeover),
        LocationCommand::Abandon(forced) => (&forced.named, Action::Abandon),
        LocationCommand::Rejoin(named) => (named, Action::Rejoin),
    };
    let (consent, timeout) =
        (Consent { dry_run: args.dry_run, yes: args.yes }, Duration::from_nanos(args.timeout.0));
    let is_primary_gone = match &args.command {
        LocationCommand::Takeover(forced) | LocationCommand::Abandon(forced) => forced.paused_primary_is_gone,
        _ => false,
    };
    let job = Job { config: &config, locations, consent, is_primary_gone, timeout };
    let done = locations::run(&job, action, &mut report);
    report.finish(done)
}

fn list(config: &Config, report: &mut Report) -> Result<Exit, Refusal> {
    let status = status(config)?;
    if status.sites.is_empty() {
        let location = &config.this_member().location;
        report.lines.push(format!(
            "All members are in location {location}; `pgfo member set NAME location=` changes that."
        ));
    }
    for site in &status.sites {
        let (state, votes) = (if site.passive { "passive" } else { "active" }, site.votes);
        let members = if site.members.is_empty() { "no members".to_owned() } else { site.members.join(", ") };
        report.lines.push(printable(format!(
            "{}: {state}, {votes} of {} votes; {members}",
            site.name, status.voters
        )));
        report.lines.extend(if_lost(site).map(|it| format!("    {}", printable(it))));
    }
    report.lines.extend(
        status
            .primary
            .is_none()
            .then(|| "This member knows no working primary; see `pgfo status`.".to_owned()),
    );
    report.set("primary", status.primary);
    report.set("locations", status.sites);
    Ok(Exit::Ok)
}

/// Says what the loss of a location would cost, if that is known.
pub(crate) fn if_lost(site: &Site) -> Option<String> {
    site.if_lost.map(|_| format!("if location {} is lost, {}", site.name, site.cost))
}
