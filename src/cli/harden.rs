//! `pgfo harden`: gives a cluster of an earlier release the privileges of a new one, while it runs.

use super::call::{call, call_all};
use super::overrides::access::{self, CALL_TIMEOUT, data_members};
use super::overrides::set;
use super::pipe::say;
use super::report::{Change, Key, Report};
use super::wait::{Progress, poll};
use super::{Target, host, load, member, require_data_member, rotate};
use pgfo_api::call::CallError;
use pgfo_api::credentials::{AccessState, RestrictRole, UpdateAccess};
use pgfo_api::operation::Kind;
use pgfo_config::{Config, TomlText};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_operations::claim;
use std::collections::BTreeSet;

/// Arguments of `pgfo harden`.
#[derive(clap::Args, Debug)]
#[command(
    after_help = "Exit codes: 0 done; 1 the members' role has to stay a superuser; 5 refused; 6 unfinished, run the command again; 7 the \
         daemon is unreachable."
)]
pub struct HardenArgs {
    /// Network from which the members may log in, such as 10.0.0.0/24. May be repeated. The default is the networks that `pgfo init`
    /// was given, or else the subnets of the data members.
    #[arg(long = "network", value_name = "ADDRESS")]
    networks: Vec<String>,
    /// Does not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Lists the changes without making them.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs the command.
pub fn run(args: &HardenArgs) -> anyhow::Result<Exit> {
    let config = load(&args.target.config)?;
    let mut report = Report::interactive(args.json, args.dry_run, Key::ALL);
    let done = harden(args, &config, &mut report);
    report.finish(done)
}

/// Returns the state of each data member. One that was only invited may be missing.
fn inspect(config: &Config) -> Result<Vec<(&str, AccessState)>, Refusal> {
    let members = member::members(config).map_err(|why| Refusal::from(&why))?;
    let mut states = Vec::new();
    for (name, reply) in call_all(config, &data_members(config), &UpdateAccess {}, CALL_TIMEOUT)? {
        match reply {
            Ok(state) if state.networks.is_some() => states.push((name, state)),
            Ok(_) => {
                return Err(Refusal::refused(format!(
                    "the pg_hba.conf of {name} lacks the rules that `pgfo init` writes: for a cluster that was set up by hand, see \
                     /usr/share/doc/pgfo/privileges.md"
                )));
            }
            Err(_) if members.find(name).is_some_and(|it| !it.registered) => {}
            Err(why) => return Err(Refusal::refused(format!("{name} must take part, but {why}"))),
        }
    }
    Ok(states)
}

fn harden(args: &HardenArgs, config: &Config, report: &mut Report) -> Result<Exit, Refusal> {
    require_data_member(config)?;
    claim::require_free(config, Kind::Password)?;
    host::check_networks(&args.networks)?;
    let (wal_witnesses, states) = (set::wal_witnesses(config)?, inspect(config)?);
    let primary = member::members(config).map_err(|why| Refusal::from(&why))?.primary;
    let primary = primary.ok_or_else(|| Refusal::refused("there is no primary: see `pgfo status`"))?;
    let restrict = |dry_run| {
        let reply = call(config, &primary, &RestrictRole { dry_run }, CALL_TIMEOUT)?;
        reply.map_err(|why| Refusal {
            exit: Exit::Unknown,
            why: format!("{primary}: {why}; run the command again"),
        })
    };
    let dependent = states.iter().find(|(_, state)| !state.has_own_superuser).map(|(name, _)| *name);
    let statements = if dependent.is_none() { restrict(true)? } else { Vec::new() };
    let networks = networks(args, config, &states)?;
    let mut wanted = set::Wanted::new();
    if config.access.as_ref().is_none_or(|access| access.networks != networks) {
        let what = "Admit pgfo's roles only from the members' addresses, and from these networks:".to_owned();
        report.changes.push(Change { what, lines: networks.clone() });
        wanted.insert("access.networks", Some(TomlText::of_list(&networks)));
    }
    if config.access.is_none() {
        report.add(
            "Give each witness a role of its own, which can only probe, and stream if the witness keeps WAL.",
        );
        wanted.insert("access.wal_witnesses", Some(TomlText::of_list(&wal_witnesses)));
    }
    let changes_password = config.access.is_none() || !statements.is_empty();
    if changes_password {
        report.add(
            "Change the password of the role pgfo, which the witnesses and all earlier invitations hold.",
        );
    }
    if !statements.is_empty() {
        report.changes.push(Change {
            what: "Withdraw the privileges that this role does not need:".to_owned(),
            lines: statements.clone(),
        });
    }
    if let Some(name) = dependent {
        report.warn(format!(
            "the role pgfo keeps its privileges, because the daemon of {name} logs in locally with it: see \"Reduce the privileges of an \
             existing cluster\" in /usr/share/doc/pgfo/security.md"
        ));
    }
    let exit = if dependent.is_some() { Exit::Degraded } else { Exit::Ok };
    report.print_changes();
    if report.changes.is_empty() || args.dry_run {
        say("nothing was changed");
        return Ok(exit);
    }
    super::plan::agreed(args.yes)?;
    report.changed = true;
    set::change(config, wanted, false, &mut Report::default())?;
    await_admitted(config, &primary, &config.node.name)?;
    if changes_password {
        rotate::password(config, CALL_TIMEOUT)?.into_iter().for_each(|note| report.warn(note));
    }
    // This step comes last, because it ends the hint of `pgfo status`.
    if !statements.is_empty() {
        restrict(false)?;
    }
    say("done; if a witness may have been compromised before, run `pgfo rotate authority` too");
    Ok(exit)
}

/// Returns the networks to admit, and refuses if they would lock out a client of the role.
fn networks(
    args: &HardenArgs,
    config: &Config,
    states: &[(&str, AccessState)],
) -> Result<Vec<String>, Refusal> {
    let all = |of: fn(&AccessState) -> Vec<String>| {
        let networks: BTreeSet<String> = states.iter().flat_map(|(_, state)| of(state)).collect();
        Vec::from_iter(networks.into_iter().filter(|network| network != "all"))
    };
    let networks = match (&config.access, all(|state| state.networks.clone().unwrap_or_default())) {
        _ if !args.networks.is_empty() => args.networks.clone(),
        (Some(access), _) => return Ok(access.networks.clone()),
        (None, written) if written.is_empty() => all(|state| state.subnets.clone()),
        (None, written) => written,
    };
    access::require_admitted(&networks, states, |all| {
        format!("pgfo harden --network {}", all.join(" --network "))
    })?;
    Ok(networks)
}

/// Waits until the data members admit a member. One that is down does so when it returns.
pub(super) fn await_admitted(config: &Config, primary: &str, member: &str) -> Result<(), Refusal> {
    poll(CALL_TIMEOUT, || {
        let replies = call_all(config, &data_members(config), &UpdateAccess {}, CALL_TIMEOUT)?;
        let obstacle = |(name, reply): (&str, Result<AccessState, CallError>)| match reply {
            Ok(state) => (!state.admitted.iter().any(|it| it == member))
                .then(|| format!("{name} does not know {member} yet")),
            Err(why) => (name == primary).then(|| format!("{name} does not admit {member}: {why}")),
        };
        Ok(replies
            .into_iter()
            .find_map(obstacle)
            .map_or(Progress::Done(()), |why| Progress::Pending(format!("{why}; run the command again"))))
    })
}
