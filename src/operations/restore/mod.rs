//! Gives the cluster the data of a backup or of an outside primary, returns to its former data, or releases it. The command only gives
//! orders. Each member stores its order and pursues it, also if the command is interrupted.

mod checks;
mod members;
mod release;

pub use release::{Release, release};

use crate::claim;
use crate::client::{pause, require_data_member, status};
use crate::dialog::{Consent, Dialog, Plan};
use members::Members;
use pgfo_api::operation::Operation;
use pgfo_api::restore::{Goal, Order, Purpose, Reached, Source, Work};
use pgfo_api::status::StatusReport;
use pgfo_config::Config;
use pgfo_events::PauseRequest;
use pgfo_events::rejoin::Loss;
use pgfo_host::exit::Refusal;
use pgfo_story::{grouped, listed};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

const AGREED_WITHIN: Duration = Duration::from_secs(30);
const SERVING_WITHIN: Duration = Duration::from_secs(120);

/// The operator's side of a command.
pub struct Caller<'a> {
    pub config: &'a Config,
    /// The file of that configuration.
    pub file: &'a Path,
    pub consent: Consent,
    pub dialog: &'a mut dyn Dialog,
}

pub struct Request {
    pub purpose: Purpose,
    /// An empty source continues the operation in progress.
    pub source: Source,
    /// Whether members that already follow take a new copy.
    pub rebuilds: bool,
}

/// Runs `work` under the cluster's claim.
fn with_members(
    caller: Caller<'_>,
    operation: Operation,
    work: impl FnOnce(&mut Members<'_, '_>, StatusReport) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    require_data_member(caller.config)?;
    status(caller.config)?;
    claim::hold(caller.config, operation, caller.consent.dry_run, |claim| {
        let config = caller.config;
        let (mut members, mut status) = (Members::inspect(caller, claim)?, status(config)?);
        // The last answer of a primary counts for a moment after it was stopped.
        status.primary.take_if(|_| status.pause.as_ref().is_some_and(|pause| pause.holds));
        work(&mut members, status)
    })
}

/// Lets the cluster take its data from a source.
pub fn take(caller: Caller<'_>, request: Request) -> Result<(), Refusal> {
    with_members(caller, Operation::Restore(request.purpose), |members, status| {
        let (order, is_new) = wanted(members, &status, request)?;
        if is_new {
            if !plan(members, &status, &order).confirm(members.answers(), members.dialog)? {
                return Ok(());
            }
        } else if members.consent.dry_run {
            return conclude(members, &order);
        }
        let earlier_end =
            members.current().filter(|order| order.term == status.term).and_then(|order| order.former_end);
        let term = hold(members, &status, &order)?;
        let former_end = earlier_end.or_else(|| members.reached(status.announced.as_ref()?)?.former);
        let order = Order { term, former_end, goal: Goal::Take, ..order };
        // The others copy the first member, which spares the source.
        members.pursue(&order, std::slice::from_ref(&order.member))?;
        if order.purpose == Purpose::Follow {
            members.await_stream(&order, &order.member)?;
        }
        let others = members.others_than(&order.member);
        members.pursue(&order, &others)?;
        if order.purpose == Purpose::Follow {
            others.iter().try_for_each(|member| members.await_stream(&order, member))?;
        }
        conclude(members, &order)
    })
}

/// Returns the order for a request, and whether it asks for something else than the operation in progress.
fn wanted(
    members: &mut Members<'_, '_>,
    status: &StatusReport,
    request: Request,
) -> Result<(Order, bool), Refusal> {
    let Request { purpose, mut source, rebuilds } = request;
    if members.is_released() {
        return Err(Refusal::refused("a release is unfinished: run `pgfo release` first"));
    }
    if status.primary.is_some() {
        members.forget_orders();
    }
    let (current, me) = (members.current().cloned(), members.config.node.name.clone());
    let is_follow = |purpose| purpose == Purpose::Follow;
    if let Some(current) = &current {
        let command = current.purpose.command();
        if current.goal == Goal::Return || is_follow(current.purpose) != is_follow(purpose) {
            return Err(Refusal::refused(format!(
                "`{command}` is in progress: end it first with `{command} --abort`"
            )));
        }
        if source == Source::default() {
            source = current.source.clone();
        }
    }
    let is_same = |it: &Order| it.source == source && (it.purpose == purpose || purpose == Purpose::Restore);
    // Restored data that has been put in place cannot be checked again.
    let current = current.filter(|it| {
        it.term == status.term && !rebuilds && (it.goal != Goal::Offer || is_follow(it.purpose))
    });
    // Any member can go first in following.
    let current =
        current.map(|it| if is_follow(it.purpose) { Order { member: me.clone(), ..it } } else { it });
    if let Some(current) = current.clone().filter(is_same) {
        return Ok((current, false));
    }
    let known = current.as_ref().filter(|it| is_follow(it.purpose));
    let source = checks::complete(members, status, purpose, source, known)?;
    if let Some(current) = current.clone().filter(|it| it.source == source && it.purpose == purpose) {
        return Ok((current, false));
    }
    let id = known.map_or_else(rand::random, |it| it.id);
    let (pgfo_restore, term) = (Order::VERSION, status.term);
    Ok((
        Order {
            pgfo_restore,
            id,
            attempt: 0,
            purpose,
            goal: Goal::Hold,
            member: me,
            term,
            former_end: None,
            source,
        },
        true,
    ))
}

/// Describes an order for the plan and for the reason of the pause.
fn describe(order: &Order) -> String {
    let target = match order.source.target.as_deref() {
        None => "the end of the WAL archive",
        Some("backup") => "the end of the backup",
        Some("gap") => "the first gap in the WAL archive",
        Some(target) => target,
    };
    match order.purpose {
        Purpose::Restore => format!("a restore to {target}"),
        Purpose::Copy => format!("a copy of another cluster, restored to {target}"),
        Purpose::Follow => "a copy of an outside primary, which it follows".to_owned(),
    }
}

fn plan(members: &Members<'_, '_>, status: &StatusReport, order: &Order) -> Plan {
    let (mut plan, cluster, all) = (Plan::default(), &members.config.cluster.name, members.reachable());
    if members.current().is_none_or(|it| it.term != status.term) {
        let lines = vec!["No client is served until the release.".to_owned()];
        plan.add(
            format!("Pause failover of the cluster {cluster}, and stop PostgreSQL on {}.", listed(&all)),
            lines,
        );
    }
    let takers = if order.purpose == Purpose::Follow { listed(&all) } else { order.member.clone() };
    let mut lines =
        vec![format!("The former data is kept, and `{} --abort` returns to it.", order.purpose.command())];
    if order.purpose != Purpose::Restore {
        lines.push("The new data has archive_mode = off and no restore_command of this cluster.".to_owned());
    }
    plan.add(format!("On {takers}, prepare {}.", describe(order)), lines);
    if order.source.conninfo.is_some() {
        let lines = vec!["It retains WAL there while this cluster is down, unless the source limits that with max_slot_wal_keep_size.".to_owned()];
        plan.add("Create a replication slot at the source.", lines);
    }
    plan
}

/// Ends the service of the former data, and returns the term of its last primary.
fn hold(members: &mut Members<'_, '_>, before: &StatusReport, order: &Order) -> Result<u64, Refusal> {
    let config = members.config;
    let is_held = members.current().is_some_and(|it| it.term == before.term);
    if before.primary.is_some() || !is_held && before.pause.as_ref().is_some_and(|it| !it.holds) {
        let reason = format!("the cluster takes {}", describe(order));
        match pause::begin(config, PauseRequest::HOLD, &reason, AGREED_WITHIN) {
            Err(why) if before.primary.is_some() => return Err(why),
            // The earlier pause lasts while its primary is unreachable.
            Ok(_) | Err(_) => {}
        }
    }
    let order = Order { goal: Goal::Hold, ..order.clone() };
    // The primary stops first, so that it archives its last WAL and the standbys receive it.
    let (first, rest): (Vec<_>, Vec<_>) = members
        .without_order(before.term)
        .into_iter()
        .partition(|name| before.announced.as_ref() == Some(name));
    members.pursue(&order, &first)?;
    members.pursue(&order, &rest)?;
    Ok(status(config)?.term)
}

fn given_up(loss: &Loss) -> String {
    let commits = match (&loss.first_commit, &loss.last_commit) {
        (_, Some(last)) if loss.missing.is_some() => {
            format!("at least {} commits, the last at {last}", grouped(loss.transactions))
        }
        (Some(first), Some(_)) if loss.transactions == 1 => format!("1 commit, at {first}"),
        (Some(first), Some(last)) => {
            format!("{} commits, from {first} to {last}", grouped(loss.transactions))
        }
        _ if loss.missing.is_some() => "commits that could not be counted".to_owned(),
        _ => "no commit".to_owned(),
    };
    format!("{commits}, in {} bytes of WAL after {}", grouped(loss.bytes), loss.from)
}

fn conclude(members: &mut Members<'_, '_>, order: &Order) -> Result<(), Refusal> {
    members.refresh()?;
    members.tell_kept(&members.with_order(), "The earlier copy");
    let mut seen = serde_json::Map::new();
    for (name, standing) in members.standings() {
        let line = match (&standing.work, &standing.following) {
            (Some(Work::Failed(why)), _) => Some(format!("{name} has failed: {why}")),
            (Some(Work::Running(step)), _) => Some(format!("{name}: {step}")),
            (_, Some(following)) => Some(match (&following.upstream, following.lag_bytes) {
                (Some(upstream), Some(lag)) if following.streams => {
                    format!("{name} streams from {upstream}, {} bytes behind the source.", grouped(lag))
                }
                _ if order.source.conninfo.is_none() => format!("{name} replays the WAL archive."),
                _ => format!("{name} does not stream: see `pgfo status`."),
            }),
            _ => None,
        };
        line.into_iter().for_each(|line| members.dialog.conclude(pgfo_events::printable(line)));
        seen.insert(name, json!({ "work": standing.work, "following": standing.following }));
    }
    members.dialog.record("members", seen.into());
    if let Some(Reached { restored: Some(restored), .. }) = members.reached(&order.member) {
        members.dialog.conclude(format!(
            "{} has restored the data up to {}. Check it there, as the owner of the data:",
            order.member, restored.lsn
        ));
        members.dialog.conclude(format!("    {}", restored.connect_by));
        restored
            .given_up
            .iter()
            .for_each(|loss| members.dialog.conclude(format!("A release gives up {}.", given_up(loss))));
    }
    let command = order.purpose.command();
    members.dialog.conclude(format!(
        "`pgfo release` makes the cluster writable, and `{command} --abort` returns to the former data."
    ));
    Ok(())
}

/// Returns to the former data.
pub fn abort(caller: Caller<'_>, is_primary_gone: bool) -> Result<(), Refusal> {
    with_members(caller, Operation::AbortRestore(Purpose::Restore), |members, status| {
        let (order, is_paused) =
            (members.current().cloned(), status.pause.as_ref().is_some_and(|it| it.holds));
        if order.is_none() && !is_paused {
            members.dialog.tell("no restore is in progress: nothing to do");
            return Ok(());
        }
        if members.is_released() {
            return Err(Refusal::refused(
                "the cluster has been released, and may have new commits: finish that with `pgfo release`",
            ));
        }
        require_former_primary(members, &status, is_primary_gone)?;
        let (mut plan, ordered) = (Plan::default(), members.with_order());
        if order.is_some() {
            plan.add(format!("Start the former data on {}.", listed(&ordered)), Vec::new());
        }
        if is_paused {
            plan.add("End the pause.", Vec::new());
        }
        if !plan.confirm(members.answers(), members.dialog)? {
            return Ok(());
        }
        if let Some(order) = order {
            members.pursue(&Order { goal: Goal::Return, ..order }, &ordered)?;
            members.tell_kept(&ordered, "The data of the source");
            members.dismiss(&ordered)?;
        }
        if is_paused && let Some(writable) = pause::end(members.config, is_primary_gone, AGREED_WITHIN)? {
            members.dialog.conclude(format!("{} serves the former data again.", writable.on.primary));
        }
        Ok(())
    })
}

/// M3: only the paused primary can end the pause, unless the operator confirms that it is gone.
fn require_former_primary(
    members: &Members<'_, '_>,
    status: &StatusReport,
    is_gone: bool,
) -> Result<(), Refusal> {
    let absent = status.paused.as_ref().filter(|name| !members.reachable().contains(name) && !is_gone);
    absent.map_or(Ok(()), |name| {
        Err(Refusal::refused(format!(
            "the former primary {name} is unreachable: start its daemon, or add --paused-primary-is-gone if its host is lost"
        )))
    })
}
