//! The order of the steps of an upgrade. Until the primary is told to start the new version, every failure and every interruption
//! leads back to the old version (U3). From then on, the upgrade only continues.

use super::cluster::{Cluster, Records, printable_lines, require_all, those, unfinished};
use super::{UpgradeArgs, back};
use crate::pause::operator;
use crate::pipe::say;
use crate::plan;
use crate::report::Report;
use crate::request::submit;
use crate::wait::{Progress, poll};
use anyhow::Context as _;
use pgfo_api::replication::Policy;
use pgfo_api::status::{Role, State, StatusReport};
use pgfo_api::upgrade::{Findings, Phase, Plan, Record, Step};
use pgfo_host::exit::Refusal;
use pgfo_system::control::Command;
use pgfo_system::runbook::Heading;
use serde::de::IgnoredAny;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The longest pause that the cluster accepts. No member can start PostgreSQL after its end either (U1).
const PAUSE: Duration = Duration::from_secs(24 * 3600);
const AGREED_WITHIN: Duration = Duration::from_secs(30);
const STREAMING_WITHIN: Duration = Duration::from_secs(120);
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

pub(super) fn upgrade(
    cluster: &Cluster<'_>,
    args: &UpgradeArgs,
    to: u32,
    report: &mut Report,
) -> Result<(), Refusal> {
    cluster.status()?;
    let records = cluster.records();
    if let Some(record) = opened(cluster, &records)? {
        if record.plan.to != to {
            let why = format!("the cluster has been upgraded to PostgreSQL {}", record.plan.to);
            return Err(Refusal::refused(format!("{why}: run `pgfo upgrade --finish` first")));
        }
        if those(&records, |name, it| it.phase != Phase::Complete && !is_kept(name, it)).is_empty() {
            require_all(&records, &format!("--to {to}"))?;
            say(&format!("the cluster has been upgraded to PostgreSQL {to}: nothing to do"));
            return Ok(());
        }
        let mut plan = plan::Plan::default();
        plan.add(format!("Continue the upgrade to PostgreSQL {to}."), Vec::new());
        let confirmed = plan.confirm((args.dry_run, true), report)?;
        return if confirmed { complete(cluster, record, &records, None, report) } else { Ok(()) };
    }
    if !those(&records, |_, record| record.discards_new).is_empty() {
        return Err(Refusal::refused(
            "the return from an earlier upgrade is unfinished: run `pgfo upgrade --abort`",
        ));
    }
    if !those(&records, |_, _| true).is_empty() {
        if args.dry_run && !those(&records, |_, record| record.phase != Phase::Checked).is_empty() {
            return Err(Refusal::refused(
                "an earlier upgrade was interrupted: run `pgfo upgrade --abort` first",
            ));
        }
        say("an earlier upgrade was interrupted before the new version started: going back first");
        back::without_loss(cluster, &records, false)?;
        await_standbys(cluster, &[])?;
    }
    require_all(&records, &format!("--to {to}")).map_err(|it| Refusal::refused(it.why))?;
    begin(cluster, args, to, report)
}

/// U3: returns the record of an upgrade whose new version may have accepted writes. Only the primary's record decides that, unless
/// the primary has been removed, or the operator has made a standby the primary.
pub(super) fn opened<'r>(
    cluster: &Cluster<'_>,
    records: &'r Records<'_>,
) -> Result<Option<&'r Record>, Refusal> {
    let term = cluster.status()?.term;
    let all = records.iter().filter_map(|(name, record)| Some((*name, record.as_ref().ok()?.as_ref()?)));
    let is_open = |name: &str, it: &Record| match it.phase {
        Phase::Ready | Phase::Open if term > it.term => true,
        Phase::Open => name == it.plan.primary || !cluster.members.contains(&&*it.plan.primary),
        phase => phase == Phase::Complete,
    };
    let is_undone = all.clone().any(|(_, record)| record.discards_new);
    Ok(all.filter(|(name, record)| !is_undone && is_open(name, record)).map(|(_, record)| record).next())
}

fn is_kept(name: &str, record: &Record) -> bool {
    record.plan.keep.as_deref() == Some(name)
}

fn begin(cluster: &Cluster<'_>, args: &UpgradeArgs, to: u32, report: &mut Report) -> Result<(), Refusal> {
    let status = cluster.status()?;
    let primary = status
        .primary
        .as_deref()
        .ok_or_else(|| Refusal::refused("there is no primary: see `pgfo status`"))?;
    let plan = args.plan(to, primary);
    let checked = check(cluster, &status, &plan, report).and_then(|changes| match changes {
        Some(changes) => changes.confirm(args.consent(), report),
        None => Ok(false),
    });
    if !matches!(checked, Ok(true)) {
        return back::without_loss(cluster, &cluster.records(), false).and(checked.map(drop));
    }
    // A lost terminal must not leave the cluster stopped.
    let is_interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&is_interrupted))
            .context("could not install a signal handler")?;
    }
    match convert(cluster, &plan, &is_interrupted, report) {
        Ok(stopped_at) => {
            let records = cluster.records();
            complete(cluster, &cluster.record(&plan.primary)?, &records, Some(stopped_at), report)
        }
        Err(Refusal { why, .. }) => {
            anstream::eprintln!("pgfo: {why}");
            say("going back to the old version");
            back::without_loss(cluster, &cluster.records(), false)?;
            Err(Refusal::refused(format!(
                "{why}\nThe cluster runs the old version again, and has lost nothing."
            )))
        }
    }
}

/// Checks the cluster and every member. Returns the changes, or `None` if the cluster has that version already.
fn check(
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
    Duration::from_millis(10_000 + primary.databases * 1_000 + primary.relations * 2)
}

/// Returns why commits would wait if only this many standbys ran the new version. A WAL store confirms nothing without a standby (Q9).
fn lacks_standbys(status: &StatusReport, upgraded: usize) -> Option<String> {
    let replication = &status.replication;
    let needed = usize::from(replication.commits.standbys).min(replication.synchronous_standbys.len());
    let has = if upgraded == 0 { 0 } else { upgraded + replication.wal_stores.len() };
    (replication.commits.policy == Some(Policy::Strict) && has < needed).then(|| {
        "too few standbys would run the new version, so commits would wait under the policy strict: omit --keep, repair the \
         standbys, or choose the policy available with `pgfo replication`"
            .to_owned()
    })
}

pub(super) fn pause(cluster: &Cluster<'_>) -> Result<(), Refusal> {
    let lasts_ms = PAUSE.as_secs() * 1000;
    let command = Command::Pause { lasts_ms, by: operator(), reason: back::PAUSE_REASON.to_owned() };
    submit::<IgnoredAny>(cluster.config, command, AGREED_WITHIN)?.1.outcome().map(|IgnoredAny| ())
}

/// Stops the cluster and converts its data, up to the last moment at which nothing is lost. Returns when the clients were stopped.
fn convert(
    cluster: &Cluster<'_>,
    plan: &Plan,
    is_interrupted: &AtomicBool,
    report: &mut Report,
) -> Result<Instant, Refusal> {
    let all = |what: &str, members: &[&str], step: Step| match is_interrupted.load(Ordering::Relaxed) {
        true => Err(Refusal::refused("the command was interrupted")),
        false => cluster.all(what, members, &step),
    };
    let primary = [plan.primary.as_str()];
    let standbys: Vec<&str> = cluster.members.iter().copied().filter(|name| *name != plan.primary).collect();
    all("preparing the primary", &primary, Step::Prepare)?;
    all("preparing the standbys", &standbys, Step::Prepare)?;
    pause(cluster)?;
    let (status, stopped_at) = (cluster.status()?, Instant::now());
    if status.primary.as_ref() != Some(&plan.primary) {
        return Err(Refusal::refused(format!("{} is no longer the primary", plan.primary)));
    }
    all("stopping the primary", &primary, Step::Stop { primary: None, term: status.term })?;
    let checkpoint =
        cluster.record(&plan.primary)?.old_checkpoint.context("the primary was not shut down cleanly")?;
    let stop = Step::Stop { primary: Some(checkpoint), term: status.term };
    std::thread::scope(|scope| {
        let stopping = scope.spawn(|| all("stopping the standbys", &standbys, stop));
        let upgraded = all("running pg_upgrade", &primary, Step::Upgrade);
        stopping.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(upgraded)
    })?;
    if let Some(keep) = plan.keep.as_deref()
        && cluster.record(keep)?.old_checkpoint != Some(checkpoint)
    {
        return Err(Refusal::refused(format!(
            "{keep} did not reach the primary's last checkpoint, and so is no way back"
        )));
    }
    let mut linked: Vec<&str> =
        standbys.iter().copied().filter(|name| Some(*name) != plan.keep.as_deref()).collect();
    let outcomes = cluster.each("linking the files", &linked, &Step::Link { primary: checkpoint });
    for (member, why) in outcomes.into_iter().filter_map(|(member, outcome)| Some((member, outcome.err()?))) {
        report.warn(format!("{member} will be rebuilt: {why}"));
        linked.retain(|name| *name != member);
    }
    lacks_standbys(&status, linked.len()).map_or(Ok(()), |why| Err(Refusal::refused(why)))?;
    all("switching to the new version", &[&primary[..], &linked].concat(), Step::Switch)?;
    // A standby changes no file before it streams, so this tries the new version without a risk.
    all("starting the standbys", &linked, Step::Start(Phase::Ready))?;
    all("opening the standbys", &linked, Step::Start(Phase::Open))?;
    if is_interrupted.load(Ordering::Relaxed) {
        return Err(Refusal::refused("the command was interrupted"));
    }
    Ok(stopped_at)
}

/// Starts the new version, and completes the cluster. Every step can be repeated.
fn complete(
    cluster: &Cluster<'_>,
    record: &Record,
    records: &Records<'_>,
    stopped_at: Option<Instant>,
    report: &mut Report,
) -> Result<(), Refusal> {
    let again = format!("--to {}", record.plan.to);
    let continued = |refusal: Refusal| {
        unfinished(format!(
            "{}\nThe upgrade is unfinished: run `pgfo upgrade {again}` to continue it.",
            refusal.why
        ))
    };
    serve(cluster, record, records, stopped_at, report).map_err(continued)?;
    let outdated = those(records, |name, it| {
        let is_served = name == it.plan.primary || it.phase == Phase::Open && it.new_checkpoint.is_some();
        !is_served && it.phase != Phase::Complete && !is_kept(name, it)
    });
    let waiting = [&outdated[..], &those(records, is_kept)].concat();
    let absent: Vec<&str> =
        cluster.members.iter().copied().filter(|name| !matches!(records[name], Ok(Some(_)))).collect();
    await_standbys(cluster, &[&absent[..], &waiting].concat()).map_err(continued)?;
    let running = those(records, |name, _| !waiting.contains(&name));
    cluster.all("writing a checkpoint", &running, &Step::Checkpoint).map_err(continued)?;
    rebuild(cluster, &outdated).map_err(continued)?;
    let upgraded = those(records, |name, it| !is_kept(name, it));
    let absent: Vec<&str> = cluster.members.iter().copied().filter(|name| !upgraded.contains(name)).collect();
    let primary = await_standbys(cluster, &absent).map_err(continued)?;
    cluster.all("collecting the planner's statistics", &[&primary], &Step::Analyze).map_err(continued)?;
    cluster.all("enabling the new version", &upgraded, &Step::Complete).map_err(continued)?;
    require_all(records, &again)?;
    let mut left = upgraded
        .iter()
        .map(|name| cluster.record(name))
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .flat_map(|it| it.notes)
        .collect::<Vec<_>>();
    left.push("Take a new base backup. Earlier backups cannot restore or seed this version.".to_owned());
    left.push(match &record.plan.keep {
        Some(keep) => format!("Run `pgfo upgrade --finish` to upgrade {keep} and remove the old data, or `pgfo upgrade --abort` to go back."),
        None => "Run `pgfo upgrade --finish` to remove the old data.".to_owned(),
    });
    report.lines.push(format!("The cluster runs PostgreSQL {}. This is left for you:", record.plan.to));
    report.lines.extend(left.iter().map(|note| format!("  - {}", printable_lines(note.clone()))));
    report.set("left", left);
    Ok(())
}

/// Makes the new version serve the clients.
fn serve(
    cluster: &Cluster<'_>,
    record: &Record,
    records: &Records<'_>,
    stopped_at: Option<Instant>,
    report: &mut Report,
) -> Result<(), Refusal> {
    let primary = [record.plan.primary.as_str()];
    let is_member = cluster.members.contains(&primary[0]);
    if is_member && records.get(primary[0]).is_some_and(Result::is_ok) {
        cluster.all("starting the new version", &primary, &Step::Start(Phase::Open))?;
    }
    let standbys = those(records, |name, it| {
        name != primary[0] && it.phase == Phase::Open && it.new_checkpoint.is_some()
    });
    std::thread::scope(|scope| {
        let attaching = scope.spawn(|| cluster.all("connecting the standbys", &standbys, &Step::Attach));
        // U4: a later term has a primary with the new data, which no other data may replace.
        let adopted = match cluster.status()?.term > record.term {
            true => Ok(()),
            false => cluster.all("electing the primary", &primary, &Step::Adopt),
        };
        adopted.and(attaching.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })?;
    if let Some(outage) = stopped_at.map(|at| at.elapsed()) {
        say(&format!(
            "the new version serves the clients, {:.1} s after they were stopped",
            outage.as_secs_f64()
        ));
        report.set("outage_ms", outage.as_millis());
    }
    Ok(())
}

/// Gives members the new version. One that has not linked its files gets a copy of the primary's data.
fn rebuild(cluster: &Cluster<'_>, members: &[&str]) -> Result<(), Refusal> {
    cluster.all("switching to the new version", members, &Step::Switch)?;
    for member in members.chunks(1) {
        cluster.all("copying the data", member, &Step::Copy)?;
        cluster.all("starting the standby", member, &Step::Start(Phase::Open))?;
    }
    Ok(())
}

/// Waits until the standbys stream, except those that are `absent` or delayed, and returns the primary.
pub(super) fn await_standbys(cluster: &Cluster<'_>, absent: &[&str]) -> Result<String, Refusal> {
    poll(STREAMING_WITHIN, || {
        let status = cluster.status()?;
        let Some(primary) = status.primary.clone() else {
            return Ok(Progress::Pending("there is no primary".to_owned()));
        };
        let is_late = |it: &&pgfo_api::status::Member| {
            let streams =
                it.state == State::Streaming || it.priority == Some(0) && it.state == State::NotStreaming;
            let takes_part = matches!(it.role, Role::Primary | Role::Witness) || streams;
            !absent.contains(&it.name.as_str()) && !(takes_part && (!it.votes || it.able == Some(true)))
        };
        Ok(match status.members.iter().find(is_late) {
            Some(late) => {
                Progress::Pending(format!("{} does not stream or vote yet; see `pgfo status`", late.name))
            }
            None => Progress::Done(primary),
        })
    })
}

/// Removes the old data, and with it the way back.
pub(super) fn finish(cluster: &Cluster<'_>, args: &UpgradeArgs, report: &mut Report) -> Result<(), Refusal> {
    cluster.status()?;
    let records = cluster.records();
    require_all(&records, "--finish").map_err(|it| Refusal::refused(it.why))?;
    let (all, pending) =
        (those(&records, |_, _| true), those(&records, |_, record| record.phase != Phase::Complete));
    if all.is_empty() {
        say("no upgrade is in progress: nothing to do");
        return Ok(());
    }
    if opened(cluster, &records)?.is_none() || those(&records, is_kept) != pending && !pending.is_empty() {
        return Err(Refusal::refused("the upgrade is not complete: `pgfo status` shows how to continue it"));
    }
    let mut changes = plan::Plan::default();
    pending.iter().for_each(|kept| {
        changes.add(format!("Rebuild {kept} on the new version, which ends the way back."), Vec::new())
    });
    let old =
        records.iter().filter_map(|(name, it)| Some(format!("{name}: {}", it.as_ref().ok()?.as_ref()?.old)));
    changes.add("Delete the data and the configuration of the old version:", old.collect());
    if !changes.confirm(args.consent(), report)? {
        return Ok(());
    }
    rebuild(cluster, &pending)?;
    await_standbys(cluster, &[])?;
    cluster.all("enabling the new version", &pending, &Step::Complete)?;
    cluster.all("removing the old data", &all, &Step::Forget)?;
    report.lines.push("The upgrade is finished. You can remove the packages of the old version.".to_owned());
    Ok(())
}
