//! The ways back from an upgrade: without a loss until the new version has started, and afterwards through a standby that was kept.

use super::UpgradeArgs;
use super::cluster::{Cluster, Records, require_all, those, unfinished};
use super::state::{PAUSE_REASON, await_standbys, opened, pause};
use crate::pipe::say;
use crate::plan::Plan;
use crate::report::Report;
use crate::request::submit;
use anyhow::Context as _;
use pgfo_api::requests::ResumeReceipt;
use pgfo_api::upgrade::{Phase, Record, Step};
use pgfo_host::exit::Refusal;
use pgfo_postgres::{ConnInfo, Connector, Environment};
use pgfo_set_up::transfer::Server;
use pgfo_system::control::Command;
use serde::de::IgnoredAny;
use std::time::Duration;

const RESUMED_WITHIN: Duration = Duration::from_secs(120);

pub(super) fn abort(cluster: &Cluster<'_>, args: &UpgradeArgs, report: &mut Report) -> Result<(), Refusal> {
    cluster.status()?;
    let records = cluster.records();
    let known = || records.values().filter_map(|record| record.as_ref().ok()?.as_ref());
    let Some(any) = known().next() else {
        require_all(&records, "--abort")?;
        say("no upgrade is in progress: nothing to do");
        return Ok(());
    };
    let (old, mut changes) = (any.old.major, Plan::default());
    let undone = known().find(|record| record.discards_new);
    // The start may have failed before the new version touched a file. Only the primary can verify that.
    let halts = |record: &Record| {
        let is_possible = record.phase == Phase::Open
            && !args.dry_run
            && cluster.members.contains(&&*record.plan.primary)
            && cluster.status().is_ok_and(|it| it.term == record.term);
        is_possible
            && cluster
                .all("halting the primary", &[&record.plan.primary], &Step::Halt { loses_after: None })
                .is_ok()
    };
    match undone.or(opened(cluster, &records)?.filter(|record| !halts(record))) {
        Some(record) => {
            let keep = kept(record, &records)?;
            let what = match undone {
                Some(_) => format!("Continue the return to PostgreSQL {old}."),
                None => loss(cluster, record, keep),
            };
            changes.add(what, Vec::new());
            changes
                .add(format!("Make {keep} the primary, and rebuild the other members from it."), Vec::new());
            if !changes.confirm((args.dry_run, args.yes || undone.is_some()), report)? {
                return Ok(());
            }
            through_kept(cluster, &records, keep, undone.map(|record| record.term))?;
            report.lines.push(format!(
                "The data of version {0} is kept. Before another upgrade, remove it and the directories PG_{0}_* of any tablespaces:",
                any.new.major
            ));
            let has_data = those(&records, |name, _| name != keep);
            let places = records.iter().filter(|(name, _)| has_data.contains(name));
            report.lines.extend(
                places.filter_map(|(name, it)| {
                    Some(format!("    {name}: {}", it.as_ref().ok()?.as_ref()?.new))
                }),
            );
        }
        None => {
            changes.add(format!("Return to PostgreSQL {old}. No commit is lost."), Vec::new());
            if !changes.confirm((args.dry_run, true), report)? {
                return Ok(());
            }
            without_loss(cluster, &cluster.records(), args.paused_primary_is_gone)?;
        }
    }
    report.lines.push(format!("The cluster runs PostgreSQL {old} again."));
    Ok(())
}

/// U3: undoes an upgrade whose new version has not started.
pub(super) fn without_loss(
    cluster: &Cluster<'_>,
    records: &Records<'_>,
    is_primary_gone: bool,
) -> Result<(), Refusal> {
    let Some(any) = records.values().find_map(|record| record.as_ref().ok()?.as_ref()) else { return Ok(()) };
    let (primary, stopped) =
        (any.plan.primary.as_str(), those(records, |_, record| record.phase != Phase::Checked));
    let is_silent = records.get(primary).is_none_or(Result::is_err);
    if is_silent && !those(records, |_, record| record.phase == Phase::Open).is_empty() {
        return Err(unfinished(format!(
            "{primary} is unreachable, and may have started the new version: start it, and run the command again; if it is lost, see \
             \"A lost primary\" in major-upgrade.md"
        )));
    }
    let is_paused = || cluster.status().map(|it| it.pause.is_some_and(|pause| pause.reason == PAUSE_REASON));
    if is_silent && !is_primary_gone && (!stopped.is_empty() || is_paused()?) {
        return Err(unfinished(format!(
            "{primary} is unreachable: start it, and run `pgfo upgrade --abort`; if it is lost, add --paused-primary-is-gone"
        )));
    }
    // The primary goes first, so that no other command can start the new version any more.
    let (first, others): (Vec<&str>, Vec<&str>) = stopped.iter().partition(|name| **name == primary);
    let returned = |members: &[&str]| -> Result<(), Refusal> {
        cluster.all("halting", members, &Step::Halt { loses_after: None })?;
        cluster.all("switching back", members, &Step::Return)
    };
    returned(&first)?;
    // A standby that fails does not keep the primary from its clients.
    let of_others = returned(&others);
    cluster.all("starting the old version", &first, &Step::Start(Phase::Returned))?;
    let of_others =
        of_others.and(cluster.all("starting the old version", &others, &Step::Start(Phase::Returned)));
    if is_paused()? {
        let command = Command::Resume { confirmed: is_silent };
        let (ResumeReceipt { paused }, submission) = submit(cluster.config, command, RESUMED_WITHIN)?;
        paused.then(|| submission.outcome::<IgnoredAny>()).transpose()?;
    }
    of_others.map_err(|it| unfinished(format!("{}; run `pgfo upgrade --abort` again", it.why)))?;
    cluster.all("cleaning up", &those(records, |_, _| true), &Step::Forget)?;
    if stopped.is_empty() || is_silent { Ok(()) } else { require_all(records, "--abort") }
}

/// Returns the standby that still has the old data.
fn kept<'a>(record: &'a Record, records: &Records<'_>) -> Result<&'a str, Refusal> {
    let is_intact = |it: &Record| it.phase == Phase::Stopped || it.phase.is_returning();
    require_all(records, "--abort").map_err(|it| Refusal::refused(it.why))?;
    if let Some((name, _)) = records.iter().find(|(_, it)| !record.discards_new && matches!(it, Ok(None))) {
        return Err(Refusal::refused(format!(
            "{name} has joined after the upgrade, and has no old version: remove that member first"
        )));
    }
    let keep = record.plan.keep.as_deref();
    keep.filter(|keep| record.discards_new || those(records, |_, it| is_intact(it)).contains(keep)).ok_or_else(|| {
        Refusal::refused(format!(
            "PostgreSQL {} has started, and no standby was kept on the old version: continue with `pgfo upgrade --to {0}`, or \
             restore a backup",
            record.new.major
        ))
    })
}

/// Describes what a return to the kept standby loses.
fn loss(cluster: &Cluster<'_>, record: &Record, keep: &str) -> String {
    let count = || -> anyhow::Result<String> {
        let primary =
            cluster.status().map_err(|it| anyhow::anyhow!(it.why))?.primary.context("there is no primary")?;
        let listed = cluster.config.membership.members().iter().find(|it| it.name == primary);
        let conninfo = listed.and_then(|it| it.conninfo.as_ref()).context("the primary has no conninfo")?;
        let connector = Connector::new(ConnInfo::parse(conninfo.expose(), &Environment::of_process())?)?;
        let (transaction, lsn) = (record.first_transaction, record.new_checkpoint.map_or(0, |it| it.lsn));
        Server::open(&connector)?.value(&format!(
            "SELECT format('up to %s transactions, including those of ANALYZE, with %s of WAL', pg_snapshot_xmax(pg_current_snapshot())::text::bigint - {transaction}, \
             pg_size_pretty(pg_current_wal_lsn() - '0/0' - {lsn}))"
        ))
    };
    let since =
        record.history.iter().find(|(phase, _)| *phase == Phase::Stopped).map_or("the upgrade", |(_, at)| at);
    let count = count().unwrap_or_else(|why| format!("their number is unknown, because {why:#}"));
    format!("LOSE all commits since {since}, when {keep} was stopped: {count}.")
}

/// Makes the kept standby's data the cluster's. `begun_in` is the term in which an earlier run began to do that.
fn through_kept(
    cluster: &Cluster<'_>,
    records: &Records<'_>,
    keep: &str,
    begun_in: Option<u64>,
) -> Result<(), Refusal> {
    let status = cluster.status()?;
    // Without a pause, the members would elect one primary after the other while they stop.
    if begun_in.is_none() && status.primary.is_some() {
        pause(cluster)?;
    }
    let term = begun_in.map_or_else(|| cluster.status().map(|it| it.term), Ok)?;
    let (all, pending) = (those(records, |_, _| true), those(records, |_, it| it.phase != Phase::Returned));
    let others: Vec<&str> = all.iter().copied().filter(|name| *name != keep).collect();
    let continued = || -> Result<(), Refusal> {
        cluster.all("stopping the new version", &pending, &Step::Halt { loses_after: Some(term) })?;
        cluster.all("switching back", &pending, &Step::Return)?;
        if all.contains(&keep) {
            cluster.all("starting the old version", &[keep], &Step::Start(Phase::Returned))?;
            cluster.all("electing the primary", &[keep], &Step::Adopt)?;
        }
        for member in others.chunks(1) {
            cluster.all("copying the data", member, &Step::Copy)?;
            cluster.all("starting the standby", member, &Step::Start(Phase::Returned))?;
        }
        await_standbys(cluster, &[])?;
        cluster.all("cleaning up", &all, &Step::Forget)
    };
    continued().map_err(|it| {
        unfinished(format!(
            "{}\nThe return is unfinished: run `pgfo upgrade --abort` to continue it.",
            it.why
        ))
    })
}
