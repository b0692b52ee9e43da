//! Collects the obstacles to an upgrade from the cluster and its members, and describes the changes.

use super::cluster::{Cluster, printable_lines};
use super::next::TOO_FEW_STANDBYS;
use super::phases::is_kept;
use crate::dialog;
use pgfo_api::replication::Policy;
use pgfo_api::status::{Member, State, StatusReport};
use pgfo_api::upgrade::{Findings, Plan, Record, Step};
use pgfo_host::exit::Refusal;
use pgfo_system::runbook::Heading;
use serde_json::json;
use std::collections::BTreeMap;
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
    cluster: &mut Cluster<'_>,
    status: &StatusReport,
    plan: &Plan,
) -> Result<Option<dialog::Plan>, Refusal> {
    let is_blocking = |heading| BLOCKING.contains(&heading);
    let (blocking, other): (Vec<_>, Vec<_>) =
        status.faults.iter().partition(|it| it.heading().is_some_and(is_blocking));
    let mut obstacles: Vec<String> =
        blocking.iter().map(|fault| format!("{}; see `pgfo status`", fault.what)).collect();
    other
        .iter()
        .filter(|it| it.heading() != Some(Heading::UpgradeUnfinished))
        .for_each(|fault| cluster.dialog.warn(fault.what.clone()));
    let standbys: Vec<String> =
        cluster.now.records.keys().filter(|name| **name != plan.primary).cloned().collect();
    if let Some(keep) = plan.keep.as_ref().filter(|keep| !standbys.contains(keep)) {
        return Err(format!("--keep: {keep} is not a standby; see `pgfo status`").into());
    }
    let is_passive_copy =
        |it: &&Member| it.passive && it.state == State::Streaming && standbys.contains(&it.name);
    if let [only] = Vec::from_iter(status.members.iter().filter(is_passive_copy))[..]
        && plan.keep.as_ref() == Some(&only.name)
    {
        obstacles.push(format!(
            "{}: it is the only passive standby, so the second site would get no commits until --finish, and could not take over: \
             keep another standby, or omit --keep",
            only.name
        ));
    }
    // Only a standby that streams reaches the primary's last checkpoint.
    let streaming =
        status.members.iter().filter(|it| it.state == State::Streaming && standbys.contains(&it.name));
    if streaming.filter(|it| plan.keep.as_ref() != Some(&it.name)).count() < linked_min(status) {
        obstacles.push(TOO_FEW_STANDBYS.to_owned());
    }
    let mut findings = BTreeMap::new();
    for (member, outcome) in cluster.examine("checking", Step::Check(plan.clone())) {
        let found = outcome.unwrap_or_else(|why| Findings { obstacles: vec![why], ..Findings::default() });
        obstacles.extend(found.obstacles.iter().map(|why| format!("{member}: {}", printable_lines(why))));
        found
            .warnings
            .iter()
            .for_each(|why| cluster.dialog.warn(format!("{member}: {}", printable_lines(why))));
        findings.insert(member, found);
    }
    let of_primary = findings.remove(&plan.primary).unwrap_or_default();
    obstacles.extend(findings.iter().flat_map(|(name, found)| lower_limits(name, found, &of_primary)));
    let records: Vec<(&str, &Record)> = cluster.now.known().collect();
    // The standbys get the primary's control file.
    let options = |name: &str| records.iter().find(|it| it.0 == name).map(|it| &it.1.carried.initdb_options);
    let differing =
        standbys.iter().filter(|name| options(name).zip(options(&plan.primary)).is_some_and(|(a, b)| a != b));
    obstacles.extend(differing.map(|name| {
        format!("{name}: its data checksums differ from the primary's: run `pgfo rejoin {name} --rebuild`")
    }));
    cluster.dialog.record("obstacles", json!(obstacles));
    if records.is_empty() && obstacles.is_empty() {
        cluster.dialog.tell(&format!("the cluster runs PostgreSQL {}: nothing to do", plan.to));
        return Ok(None);
    }
    let estimate = estimated_outage(&of_primary);
    cluster.dialog.record("estimated_outage_ms", json!(estimate.as_millis()));
    if !obstacles.is_empty() {
        return Err(Refusal::refused(format!(
            "the upgrade cannot begin, and nothing was changed:\n  - {}",
            obstacles.join("\n  - ")
        )));
    }
    let mut changes = dialog::Plan { restart: true, ..dialog::Plan::default() };
    let place = |(name, record): &(&str, &Record)| match is_kept(name, record) {
        true => format!("{name} stays stopped on PostgreSQL {} until --finish", record.old.major),
        false => format!("{name}: {} to {}", record.old.data.display(), record.new.data.display()),
    };
    changes.add(
        format!("Upgrade to PostgreSQL {} with hard links:", plan.to),
        records.iter().map(place).collect(),
    );
    let is_inside = |(_, it): &&(&str, &Record)| {
        it.old.directories().any(|old| it.new.directories().any(|new| new.starts_with(old)))
    };
    for (name, _) in records.iter().filter(is_inside) {
        changes.add(format!("Put the new version of {name} inside a directory of the old one. Only --finish removes the old data safely."), Vec::new());
    }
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

/// Returns an obstacle for each limit with which a standby could not follow the primary of the new version.
fn lower_limits(member: &str, standby: &Findings, primary: &Findings) -> Vec<String> {
    let lower = |(name, needed): (&String, &u64)| {
        let own = standby.limits.get(name).filter(|own| *own < needed)?;
        Some(format!(
            "{member}: its {name} would be {own}, below the primary's {needed}: pass --set {name}={needed}"
        ))
    };
    primary.limits.iter().filter_map(lower).collect()
}

/// `pg_upgrade` starts several programs for each database, and restores each relation and each large object with a few statements.
fn estimated_outage(primary: &Findings) -> Duration {
    Duration::from_millis(7_000 + primary.databases * 1_000 + primary.relations + primary.large_objects / 4)
}

/// Returns how many standbys must run the new version, so that commits do not wait. A WAL store confirms nothing without a standby (Q9).
pub(super) fn linked_min(status: &StatusReport) -> usize {
    let replication = &status.replication;
    let needed = usize::from(replication.commits.standbys).min(replication.synchronous_standbys.len());
    if needed == 0 || replication.commits.policy != Some(Policy::Strict) {
        return 0;
    }
    needed.saturating_sub(replication.wal_stores.len()).max(1)
}
