//! Takes pgfo off all members, and leaves plain streaming replication or the former failover manager.
//!
//! The primary goes first. Its daemon pauses the cluster when it stops, and that pause lasts, so no standby takes over.

mod hand_back;
mod this_host;

pub use this_host::{retire, undo};

use crate::claim::{self, Held};
use crate::client::call::{call, call_all};
use crate::client::wait::{Progress, poll};
use crate::client::{connect, require_data_member, status};
use crate::dialog::{Aside, Consent, Dialog, Plan};
use crate::former_manager;
use anyhow::Context as _;
use pgfo_api::leave::Leave;
use pgfo_api::operation::Operation;
use pgfo_api::status::State;
use pgfo_config::Config;
use pgfo_config::Unit;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_postgres::guard::seal::SEAL_FILE;
use pgfo_postgres::{ConnInfo, Connector, Environment, Postmaster};
use pgfo_set_up::managers::Manager;
use pgfo_set_up::migration::Migration;
use pgfo_set_up::network::{self, Reach};
use pgfo_set_up::transfer::Server;
use pgfo_system::control::ClientError;
use std::time::Duration;
use this_host::Departure;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const STAYS_PAUSED: &str = "This command does not end the former manager's pause: once pgfo has left all hosts, run `patronictl resume` or `repmgr service unpause`.";
const GONE_WITHIN: Duration = Duration::from_secs(90);
/// The standbys that stream without a slot of pgfo, once no such slot is left.
const STREAMING: &str = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming' \
    AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_type = 'physical' AND slot_name LIKE 'pgfo\\_%')";

/// Takes pgfo off this host, once it has left the primary.
/// With `hand_back`, the former manager starts, and stays paused.
pub fn this_host(
    config: &Config,
    hand_back: Option<&Migration>,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    if leave_host(config, hand_back, consent, dialog)?
        && let Some(migration) = hand_back
    {
        hand_back::forget(migration)?;
        dialog.tell(STAYS_PAUSED);
    }
    Ok(())
}

/// Returns a host on which pgfo is not set up yet, or no longer, to its former manager. With `resumes`, that manager fails over again.
pub fn finish_hand_back(
    migration: &Migration,
    resumes: bool,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    let (manager, mut plan) = (migration.former.manager, Plan::default());
    plan.add(
        format!(
            "Restore PostgreSQL's unit, and start{} {manager}.",
            if resumes { " and resume" } else { "" }
        ),
        Vec::new(),
    );
    if dialog.review(plan.changes, consent)? {
        hand_back::start_manager(migration)?;
        if resumes {
            former_manager::resume(migration, 1)?;
        } else {
            dialog.tell(STAYS_PAUSED);
        }
        hand_back::forget(migration)?;
        dialog.tell(&format!("{manager} controls this host again"));
    }
    Ok(())
}

fn leave_host(
    config: &Config,
    hand_back: Option<&Migration>,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<bool, Refusal> {
    poll(if consent.dry_run { Duration::ZERO } else { GONE_WITHIN }, || {
        // A daemon that is down has no vote to lose.
        if matches!(connect(config), Err(ClientError::NotRunning { .. })) {
            return require_known_role(config).map(Progress::Done);
        }
        // The primary would lose its lease without the votes of the others. Only its pause shows that it has stopped cleanly.
        let status = status(config)?;
        let has_left = |name: &String| {
            status.paused.as_ref() == Some(name)
                && status.members.iter().any(|it| it.name == *name && it.state == State::NoHeartbeat)
        };
        Ok(match status.announced.as_ref().filter(|name| **name != status.member && !has_left(name)) {
            Some(primary) => {
                Progress::Pending(format!("pgfo has not left the primary {primary}: run `pgfo leave` there"))
            }
            None => Progress::Done(()),
        })
    })?;
    let has_left = this_host::remove(config, Departure::Together, hand_back, consent, dialog)?;
    hand_back.filter(|_| has_left).map_or(Ok(()), hand_back::start_manager)?;
    Ok(has_left)
}

/// L9: refuses to take the guard from a stopped instance that would start writable. Another member may have taken over.
fn require_known_role(config: &Config) -> Result<(), Refusal> {
    let data_dir = config.postgres.as_ref().map(|postgres| &postgres.data_directory);
    match data_dir.filter(|dir| Postmaster::open(dir).is_err() && !dir.join(SEAL_FILE).exists()) {
        Some(_) => Err(Refusal::refused(
            "PostgreSQL is stopped, and another member may have taken over from it: start pgfo and PostgreSQL, and run this command again",
        )),
        None => Ok(()),
    }
}

/// Without its physical slot, a standby can neither advance nor drop its copy of a failover slot.
fn require_no_failover_slots(primary: &Connector) -> Result<(), Refusal> {
    let slots = Server::open(primary)?.column(
        "SELECT slot_name::text FROM pg_replication_slots s WHERE to_jsonb(s) @> '{\"failover\": true}'",
    )?;
    match slots.join(", ") {
        none if none.is_empty() => Ok(()),
        slots => Err(Refusal::refused(format!(
            "the standbys' copies of the failover slots {slots} would keep WAL for ever: drop these slots, or switch off their option \
             `failover`, and wait until the standbys have dropped the copies"
        ))),
    }
}

/// Returns whether this member's daemon manages the synchronization of failover slots.
fn synchronizes_slots(config: &Config) -> bool {
    let has_begun = || config.log.directory.join(pgfo_postgres::SLOT_SYNC_MARKER).exists();
    config.failover.synchronize_slots.unwrap_or_else(has_begun)
}

/// Takes pgfo off all members. `ends_routing` accepts the end of the virtual address and of the health checks.
pub fn all(
    config: &Config,
    ends_routing: bool,
    hand_back: Option<&Migration>,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    require_data_member(config)?;
    // An interrupted command has not enabled the daemon yet, or has disabled it.
    if let Some(migration) = hand_back
        && pgfo_set_up::systemd::property(&config.placement.unit(Unit::Daemon), "UnitFileState")? != "enabled"
        && former_manager::member_with_pgfo(migration).is_none()
    {
        return match leave_host(config, hand_back, consent, dialog)? {
            true => finish_hand_back(migration, true, Consent { dry_run: false, yes: true }, dialog),
            false => Ok(()),
        };
    }
    claim::hold(config, Operation::Leave, consent.dry_run, |claim| {
        leave_all(config, claim, ends_routing, hand_back, consent, dialog)
    })
}

fn leave_all(
    config: &Config,
    claim: &Held,
    ends_routing: bool,
    hand_back: Option<&Migration>,
    consent: Consent,
    dialog: &mut dyn Dialog,
) -> Result<(), Refusal> {
    let status = status(config)?;
    let primary =
        status.primary.clone().ok_or_else(|| Refusal::refused("there is no primary: see `pgfo status`"))?;
    hand_back.map_or(Ok(()), former_manager::require_startable)?;
    // A host that has not used its invitation has no setup to remove.
    let (listed, hands_back) =
        (crate::client::members(config).map_err(|why| Refusal::from(&why))?, hand_back.is_some());
    let has_joined = |name: &str| listed.find(name).is_some_and(|it| it.heard || it.registered);
    let members: Vec<_> =
        config.membership.members().iter().filter(|it| !it.removed && has_joined(&it.name)).collect();
    let has_data = |name: &str| members.iter().any(|it| it.name == name && it.conninfo.is_some());
    let mut names: Vec<&str> = members.iter().map(|it| it.name.as_str()).collect();
    let mut routing =
        Vec::from_iter(config.vip.as_ref().map(|vip| format!("the virtual address {}", vip.address.ip)));
    for (name, reply) in call_all(config, &names, &Leave { dry_run: true, hands_back }, CALL_TIMEOUT)? {
        let refusal = |why| {
            Refusal::refused(format!(
                "{name} cannot take part, because {why}; or run `pgfo member remove {name}` first"
            ))
        };
        let leaving = reply.map_err(refusal)?;
        if hands_back && has_data(name) && !leaving.has_former_manager {
            return Err(Refusal::refused(format!(
                "{name} has joined after the migration: run `pgfo member remove {name}` first"
            )));
        }
        // Patroni answers the same health checks.
        let is_served = hand_back.is_some_and(|it| it.former.manager == Manager::Patroni);
        routing.extend(
            (leaving.gets_health_checks && !is_served).then(|| format!("the health checks of {name}")),
        );
    }
    let is_standby = |name: &str| name != primary && has_data(name);
    if let Some(stopped) =
        status.members.iter().find(|it| is_standby(&it.name) && it.state != State::Streaming)
    {
        let name = &stopped.name;
        return Err(Refusal::refused(format!(
            "{name} does not stream: repair it as `pgfo status` says, or run `pgfo member remove {name}`"
        )));
    }
    if !routing.is_empty() && !ends_routing {
        return Err(Refusal::refused(format!(
            "clients may depend on {}, which would end: point them at {primary} itself, and run this command with --end-routing{}",
            routing.join(" and "),
            if !hands_back && Migration::exists(&config.placement) {
                "; to return to the former failover manager, use --hand-back"
            } else {
                ""
            }
        )));
    }
    let conninfo = members
        .iter()
        .find(|it| it.name == primary)
        .and_then(|it| it.conninfo.as_ref())
        .context("the primary has no conninfo")?;
    let connector = ConnInfo::parse(conninfo.expose(), &Environment::of_process())
        .and_then(Connector::new)
        .context("invalid conninfo")?;
    if synchronizes_slots(config) {
        require_no_failover_slots(&connector)?;
    }
    let mut plan = Plan::default();
    let afterwards = match hand_back {
        Some(it) => format!("{} starts on each host, and is then resumed.", it.former.manager),
        None => "Its standbys stream without slots, commits no longer wait for them, and none takes over."
            .to_owned(),
    };
    for what in [
        format!("Stop pgfo and remove its setup on {}.", names.join(", ")),
        format!("Keep {primary} as the primary. {afterwards}"),
        "Keep PostgreSQL's settings and rules, and the role pgfo with its password file.".to_owned(),
    ] {
        plan.add(what, Vec::new());
    }
    if hand_back.is_some_and(|it| it.former.manager == Manager::Patroni) {
        plan.add("Patroni then overwrites the settings and rules that it manages.", Vec::new());
    }
    if !dialog.review(plan.changes, consent)? {
        return Ok(());
    }
    claim.require()?;
    claim.show("removing the setup");
    let unfinished = |why: String| Refusal {
        exit: Exit::Unknown,
        why: format!(
            "{why}; `journalctl -u 'pgfo-leave*'` on a member shows its progress, and {}",
            match hands_back {
                true =>
                    "`pgfo leave --this-host --hand-back` there finishes it; then run `pgfo leave --hand-back` here again",
                false => "`pgfo leave --this-host` there finishes it",
            }
        ),
    };
    // Each of the other members waits for the primary.
    names.sort_by_key(|name| *name == primary);
    for name in names.iter().filter(|name| **name != config.node.name) {
        call(config, name, &Leave { dry_run: false, hands_back }, CALL_TIMEOUT)?
            .map_err(|why| unfinished(format!("{name}: {why}")))?;
    }
    leave_host(config, hand_back, Consent { dry_run: false, yes: true }, &mut Aside(dialog))
        .map_err(|refusal| unfinished(refusal.why))?;
    if let Some(migration) = hand_back {
        let expected = names.iter().filter(|name| has_data(name)).count();
        former_manager::resume(migration, expected).map_err(|refusal| unfinished(refusal.why))?;
        hand_back::forget(migration)?;
        dialog.tell(&format!("pgfo has left all members, and {} fails over again", migration.former.manager));
        return Ok(());
    }
    let direct = members
        .iter()
        .filter(|it| is_standby(&it.name) && it.upstream.as_ref().is_none_or(|it| *it == primary))
        .count();
    poll(GONE_WITHIN, || {
        let runs = |member: &&&pgfo_config::Member| {
            network::probe(member.address.host(), member.address.port()) == Reach::Open
        };
        Ok(match members.iter().find(runs) {
            Some(member) => Progress::Pending(format!("pgfo still runs on {}", member.name)),
            None if Server::open(&connector)?.column(STREAMING)?.len() < direct => {
                Progress::Pending(format!("{primary} still has a slot of pgfo, or lacks a standby"))
            }
            None => Progress::Done(()),
        })
    })
    .map_err(|refusal| unfinished(refusal.why))?;
    dialog.tell(&format!(
        "pgfo has left all members, and the standbys stream from {primary}; their last units stop within seconds, and you can then remove the package from a host without other clusters"
    ));
    Ok(())
}
