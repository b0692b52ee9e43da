//! Collects the obstacles to an upgrade from the cluster and its members, and describes the changes.

use super::cluster::{Cluster, printable_lines};
use super::state::is_kept;
use crate::pipe::say;
use crate::plan;
use crate::report::Report;
use pgfo_api::replication::Policy;
use pgfo_api::status::StatusReport;
use pgfo_api::upgrade::{Findings, Plan, Record, Step};
use pgfo_host::exit::Refusal;
use pgfo_system::runbook::Heading;
use std::time::Duration;

/// The faults with which an upgrade does not begin.
const BLOCKING: [Heading; 11] = [
    Heading::NoHeartbeat,
    Heading::PostgresDown,
    Heading::Paused,
    Heading::Unguarded,
    Heading::Unidentified,
    Heading::CannotVote,
    Heading::ChangePending,
    Heading::RotationUnfinished,
    Heading::ArchiveFails,
    Heading::DiskFull,
    Heading::CommitsWait,
];

/// Checks the cluster and every member. Returns the changes, or `None` if the cluster has that version already.
pub(super) fn check(
    cluster: &Cluster<'_>,
    status: &StatusReport,
    plan: &Plan,
    report: &mut Report,
) -> Result<Option<plan::Plan>, Refusal> {
    let is_blocking = |heading| BLOCKING.contains(&heading);
    let (blocking, other): (Vec<_>, Vec<_>) =
        status.faults.iter().partition(|it| it.heading().is_some_and(is_blocking));
    let mut obstacles: Vec<String> =
        blocking.iter().map(|fault| format!("{}; see `pgfo status`", fault.what)).collect();
    other
        .iter()
        .filter(|it| it.heading() != Some(Heading::UpgradeUnfinished))
        .for_each(|fault| report.warn(fault.what.clone()));
    let standbys: Vec<&str> = cluster.members.iter().copied().filter(|name| *name != plan.primary).collect();
    if let Some(keep) = plan.keep.as_deref().filter(|keep| !standbys.contains(keep)) {
        return Err(format!("--keep: {keep} is not a standby; see `pgfo status`").into());
    }
    obstacles.extend(lacks_standbys(status, standbys.len() - usize::from(plan.keep.is_some())));
    let (mut of_primary, outcomes) =
        (Findings::default(), cluster.each("checking", &cluster.members, &Step::Check(plan.clone())));
    for (member, outcome) in outcomes {
        let found = outcome.unwrap_or_else(|why| Findings { obstacles: vec![why], ..Findings::default() });
        obstacles
            .extend(found.obstacles.iter().map(|why| format!("{member}: {}", printable_lines(why.clone()))));
        found
            .warnings
            .iter()
            .for_each(|why| report.warn(format!("{member}: {}", printable_lines(why.clone()))));
        if member == plan.primary {
            of_primary = found;
        }
    }
    let records = cluster.records();
    let records: Vec<(&str, &Record)> =
        records.iter().filter_map(|(name, it)| Some((*name, it.as_ref().ok()?.as_ref()?))).collect();
    // The standbys get the primary's control file.
    let options = |name: &str| records.iter().find(|it| it.0 == name).map(|it| &it.1.carried.initdb_options);
    let differing =
        standbys.iter().filter(|name| options(name).zip(options(&plan.primary)).is_some_and(|(a, b)| a != b));
    obstacles.extend(differing.map(|name| {
        format!("{name}: its data checksums differ from the primary's: run `pgfo rejoin {name} --rebuild`")
    }));
    report.set("obstacles", &obstacles);
    if records.is_empty() && obstacles.is_empty() {
        say(&format!("the cluster runs PostgreSQL {}: nothing to do", plan.to));
        return Ok(None);
    }
    let estimate = estimated_outage(&of_primary);
    report.set("estimated_outage_ms", estimate.as_millis());
    if !obstacles.is_empty() {
        return Err(Refusal::refused(format!(
            "the upgrade cannot begin, and nothing was changed:\n  - {}",
            obstacles.join("\n  - ")
        )));
    }
    let mut changes = plan::Plan { restart: true, ..plan::Plan::default() };
    let place = |(name, record): &(&str, &Record)| match is_kept(name, record) {
        true => format!("{name} stays stopped on PostgreSQL {} until --finish", record.old.major),
        false => format!("{name}: {} to {}", record.old.data.display(), record.new.data.display()),
    };
    changes.add(
        format!("Upgrade to PostgreSQL {} with hard links:", plan.to),
        records.iter().map(place).collect(),
    );
    changes.add(format!("Stop all clients for about {} s.", estimate.as_secs()), Vec::new());
    if plan.keep.is_some() && standbys.len() == 1 {
        changes.add(
            "Run without a standby until --finish: each commit has one copy, and no failover is possible.",
            Vec::new(),
        );
    }
    if plan.keep.is_none() {
        changes.add(
            "Keep no way back once the new version has started; --keep leaves a standby for that.",
            Vec::new(),
        );
    }
    Ok(Some(changes))
}

/// `pg_upgrade` starts several programs for each database, and restores each relation with a few statements.
fn estimated_outage(primary: &Findings) -> Duration {
    Duration::from_millis(7_000 + primary.databases * 1_000 + primary.relations)
}

/// Returns why commits would wait if only this many standbys ran the new version. A WAL store confirms nothing without a standby (Q9).
pub(super) fn lacks_standbys(status: &StatusReport, upgraded: usize) -> Option<String> {
    let replication = &status.replication;
    let needed = usize::from(replication.commits.standbys).min(replication.synchronous_standbys.len());
    let has = if upgraded == 0 { 0 } else { upgraded + replication.wal_stores.len() };
    (replication.commits.policy == Some(Policy::Strict) && has < needed).then(|| {
        "too few standbys would run the new version, so commits would wait under the policy strict: omit --keep, repair the \
         standbys, or choose the policy available with `pgfo replication`"
            .to_owned()
    })
}
