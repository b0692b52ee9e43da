//! The order of the steps of an upgrade. Until the primary is told to start the new version, every failure and every interruption
//! leads back to the old version (U3). From then on, the upgrade only continues.

use super::cluster::{Cluster, Records, printable_lines, require_all, those, unfinished};
use super::obstacles::{check, lacks_standbys};
use super::state::{await_standbys, is_kept, opened, pause};
use super::{UpgradeArgs, back};
use crate::pipe::say;
use crate::plan;
use crate::report::Report;
use anyhow::Context as _;
use pgfo_api::upgrade::{Phase, Plan, Record, Step};
use pgfo_host::exit::Refusal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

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
