//! Performs one step of an upgrade on this member, as the daemon's user. A step checks the member's phase first, because two commands
//! may run at the same time.

mod bundle;
mod check;
mod configuration;
mod directories;
mod instance;
mod programs;
mod this;

use super::host::{self, Order};
use crate::call::call;
use anyhow::{Context as _, bail, ensure};
use pgfo_api::upgrade::{BeginStep, Checkpoint, Findings, HoldPoolers, Outcome, Phase, Record, Step};
use pgfo_host::upgrade::{self, OUTCOME, REQUEST};
use pgfo_postgres::Postmaster;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use pgfo_set_up::files;
use pgfo_system::control_file::ControlFile;
use std::path::Path;
use std::time::Duration;
use this::Member;

const POOLERS_WITHIN: Duration = Duration::from_secs(10);

/// Performs the step that the daemon has left in the run directory, and leaves the outcome there.
pub(super) fn perform(config_file: &Path) -> anyhow::Result<()> {
    let member = Member::new(config_file)?;
    let run = &member.config.node.run_directory;
    let BeginStep { id, step } = upgrade::read(&run.join(REQUEST))?.context("the daemon has left no step")?;
    let result = match (&step, upgrade::record(&member.config.log.directory)) {
        (_, Err(why)) => Err(why),
        (Step::Check(plan), Ok(None)) => check::run(&member, plan),
        (_, Ok(Some(mut record))) => continue_with(&member, &mut record, &step).map(|()| Findings::default()),
        (_, Ok(None)) => Err(anyhow::anyhow!("it takes part in no upgrade")),
    };
    let result = result.map_err(|why| format!("{why:#}"));
    if let Err(why) = &result {
        anstream::eprintln!("pgfo: the step {} of the upgrade has failed: {why}", step.name());
    }
    upgrade::write(&run.join(OUTCOME), &Outcome { id, result }, 0o600)
}

fn continue_with(member: &Member, record: &mut Record, step: &Step) -> anyhow::Result<()> {
    use Phase::{Checked, Complete, Open, Ready, Returned, Returning, Stopped, Switched};
    match (step, record.phase) {
        (Step::Prepare, Checked) => prepare(member, record),
        (Step::Checkpoint, Open | Complete) => instance::renew_checkpoint(member),
        (Step::Stop { primary, term }, Checked) => stop(member, record, *primary, *term),
        (Step::Upgrade, Stopped) => programs::upgrade(member, record),
        (Step::Link { primary }, Stopped) => {
            // U2.
            ensure!(
                record.old_checkpoint == Some(*primary),
                "it did not stop at the primary's last checkpoint"
            );
            bundle::receive(member, record)?;
            record.new_checkpoint = programs::checkpoint(&record.new)?;
            member.enter(record, Stopped)
        }
        (Step::Switch, Stopped | Switched) => switch(member, record),
        (Step::Switch | Step::Copy, Ready | Open) | (Step::Copy, Returned) => Ok(()),
        (Step::Copy, Switched | Returning) => copy(member),
        (Step::Start(phase @ Ready), Switched)
        | (Step::Start(phase @ Open), Switched | Ready | Open)
        | (Step::Start(phase @ Returned), Returning | Returned) => start(member, record, *phase),
        (Step::Start(Open) | Step::Attach | Step::Complete, Complete) => Ok(()),
        (Step::Attach, Open) => instance::start(member).and_then(|()| instance::attach(member)),
        (Step::Adopt, Open) => {
            instance::tell_witnesses(member, record);
            instance::adopt(member, record.term)
        }
        (Step::Adopt, Returned) => instance::adopt(member, record.term),
        (Step::Analyze, Open | Complete) => programs::analyze(member, record),
        (Step::Complete, Open) => {
            host::give(&member.config_file, Order::Enable)?;
            files::remove(&upgrade::bundle_file(&member.config.log.directory))?;
            member.enter(record, Complete)
        }
        (Step::Halt { .. } | Step::Return, Returned) => Ok(()),
        (Step::Halt { loses_after }, _) => halt(member, record, *loses_after),
        (Step::Return, Returning) => go_back(member, record),
        (Step::Forget, Checked | Complete | Returned) => forget(member, record),
        (_, phase) => bail!("it is in the phase {phase:?}, so another `pgfo upgrade` may be running"),
    }
}

fn prepare(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    // The operator may have taken a long time to confirm.
    directories::require_unused(&record.old, &record.new)?;
    if record.plan.primary == member.config.node.name {
        record.scratch = Some(0);
        member.enter(record, Phase::Checked)?;
        programs::initdb(member, record)?;
    }
    instance::checkpoint(member)
}

fn stop(member: &Member, record: &mut Record, primary: Option<Checkpoint>, term: u64) -> anyhow::Result<()> {
    match primary {
        Some(checkpoint) => instance::await_replay(member, checkpoint.lsn)?,
        None => {
            record.carried.slots = instance::used_slots(member)?;
            call(&member.config, &member.config.node.name, &HoldPoolers {}, POOLERS_WITHIN)
                .map_err(|it| anyhow::anyhow!(it.why))??;
        }
    }
    record.term = term;
    member.enter(record, Phase::Stopped)?;
    instance::stop(member, record)?;
    record.old_checkpoint = programs::checkpoint(&record.old)?;
    member.enter(record, Phase::Stopped)
}

fn switch(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    if record.phase == Phase::Stopped {
        if record.new_checkpoint.is_none() {
            directories::create_new(record)?;
        }
        configuration::carry_over(record)?;
        if record.new_checkpoint.is_some() && record.plan.primary != member.config.node.name {
            pgfo_postgres::guard::seal::seal(&record.new.data).context("could not create standby.signal")?;
        }
        directories::flush(&record.new)?;
        member.enter(record, Phase::Switched)?;
    }
    directories::set_startable(&record.old, false)?;
    configuration::choose_for_boot(&record.new, &record.old)?;
    host::give(&member.config_file, Order::Use(Some(record.new.data.clone())))?;
    member.restart_services(&record.new.data)
}

fn copy(member: &Member) -> anyhow::Result<()> {
    let is_interrupted = rejoin_state(&member.config.log.directory)? != RejoinState::Free;
    if !is_interrupted && member.postgres.data_directory.join("PG_VERSION").exists() {
        return Ok(());
    }
    member.pgfo(&["clone", "--keep-configuration"])
}

fn start(member: &Member, record: &mut Record, phase: Phase) -> anyhow::Result<()> {
    let wanted = if phase == Phase::Returned { &record.old } else { &record.new };
    ensure!(member.postgres.data_directory == wanted.data, "its configuration names the other version");
    member.enter(record, phase)?;
    instance::start(member)?;
    if phase == Phase::Returned {
        host::give(&member.config_file, Order::Enable)?;
        return instance::attach(member);
    }
    instance::create_slots(member, &record.carried.slots)
}

/// U3: stops PostgreSQL for a return. Without consent to a loss, the new data must be as the upgrade has left it.
fn halt(member: &Member, record: &mut Record, loses_after: Option<u64>) -> anyhow::Result<()> {
    let require_untouched = |record: &Record| {
        let is_primary = record.plan.primary == member.config.node.name;
        let is_untouched = match record.phase {
            _ if loses_after.is_some() => true,
            Phase::Open if is_primary => programs::checkpoint(&record.new)? == record.new_checkpoint,
            Phase::Ready | Phase::Open => Some(programs::position(&record.new)?) == record.new_checkpoint,
            phase => phase != Phase::Complete,
        };
        ensure!(is_untouched, "the new version has started");
        Ok(())
    };
    require_untouched(record)?;
    let before = record.clone();
    if let Some(term) = loses_after {
        (record.discards_new, record.term) = (true, term);
    }
    member.enter(record, Phase::Returning)?;
    instance::stop(member, record)?;
    // systemd may have started the new version just before the phase was recorded.
    require_untouched(&before).or_else(|why| member.enter(record, before.phase).and(Err(why)))
}

fn go_back(member: &Member, record: &Record) -> anyhow::Result<()> {
    let is_kept = record.plan.keep.as_ref() == Some(&member.config.node.name);
    if !record.discards_new || is_kept {
        directories::set_startable(&record.old, true)?;
    } else if member.postgres.data_directory != record.old.data || record.new_checkpoint.is_none() {
        // The new version has changed the files that it shares with the old one.
        directories::remove_data(&record.old, &record.new)?;
    }
    configuration::choose_for_boot(&record.old, &record.new)?;
    host::give(&member.config_file, Order::Use(None))?;
    member.restart_services(&record.old.data)
}

/// Returns whether the new places hold only what the check has put there. An interrupted check may be long ago.
fn has_scratch(member: &Member, Record { old, new, scratch, .. }: &Record) -> bool {
    let found = ControlFile::read(&new.data).ok().map(|control| control.system_id().0);
    let is_ours =
        |id: u64| found.is_none_or(|found| found == id || id == 0 && Postmaster::open(&new.data).is_err());
    member.postgres.data_directory == old.data && scratch.is_some_and(is_ours)
}

fn forget(member: &Member, record: &Record) -> anyhow::Result<()> {
    match record.phase {
        Phase::Complete => directories::remove_old(record)?,
        // It has the only copy of the commits that the return has discarded.
        _ if record.discards_new => configuration::forget_boot(&record.new)?,
        Phase::Checked if !has_scratch(member, record) => {}
        _ => directories::remove_new(record)?,
    }
    host::give(&member.config_file, Order::Forget)?;
    let log_dir = &member.config.log.directory;
    files::remove(&upgrade::work_directory(log_dir))?;
    files::remove(&upgrade::record_file(log_dir))
}
