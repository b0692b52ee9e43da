//! Performs one step of an upgrade on this member, as the daemon's user. A step checks the member's phase first, because two commands
//! may run at the same time.

mod back;
mod bundle;
mod check;
mod configuration;
mod directories;
mod instance;
mod logical;
mod programs;
mod proofs;
mod removal;
mod schema;
mod statistics;
mod tables;
mod this;

use super::host::{self, Order};
use super::phases::{self, Admission};
use crate::client::call::call;
use anyhow::{Context as _, bail, ensure};
use pgfo_api::upgrade::{BeginStep, Checkpoint, Findings, HoldPoolers, Outcome, Phase, Record, Step};
use pgfo_host::upgrade::{self, OUTCOME, REQUEST};
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use pgfo_postgres::{Postmaster, remove_old_links};
use pgfo_set_up::files;
use pgfo_system::control_file::ControlFile;
use pgfo_system::journal::{self, Priority};
use proofs::Linkable;
use std::path::Path;
use std::time::Duration;
use this::Member;

const POOLERS_WITHIN: Duration = Duration::from_secs(10);

/// Performs the step that the daemon has left in the run directory, and leaves the outcome there.
pub fn perform(config_file: &Path) -> anyhow::Result<()> {
    let member = Member::new(config_file)?;
    let run = &member.config.node.run_directory;
    let BeginStep { id, step } = upgrade::read(&run.join(REQUEST))?.context("the daemon has left no step")?;
    let result = match (&step, upgrade::record(&member.config.log.directory)) {
        (_, Err(why)) => Err(why),
        (Step::Check(plan), Ok(None)) => {
            check::run(&member, plan).map(|found| Findings { is_current_release: true, ..found })
        }
        (_, Ok(Some(mut record))) => continue_with(&member, &mut record, &step),
        (_, Ok(None)) => Err(anyhow::anyhow!("it takes part in no upgrade")),
    };
    let result = result.map_err(|why| format!("{why:#}"));
    if let Err(why) = &result {
        journal::report(
            Priority::Error,
            format_args!("pgfo: the step {step} of the upgrade has failed: {why}"),
        );
    }
    upgrade::write(&run.join(OUTCOME), &Outcome { id, result }, 0o600)
}

fn continue_with(member: &Member, record: &mut Record, step: &Step) -> anyhow::Result<Findings> {
    match phases::admit(step, record) {
        Admission::Perform => {}
        Admission::Skip => return Ok(Findings::default()),
        Admission::Refuse => {
            bail!("it is in the phase {:?}, so another `pgfo upgrade` may be running", record.phase)
        }
    }
    let mut found = Findings::default();
    match step {
        Step::Check(_) => bail!("it takes part in another upgrade"),
        Step::Prepare => prepare(member, record),
        Step::Checkpoint => instance::renew_checkpoint(member, &mut found.warnings),
        Step::Stop { primary, term, pause } => stop(member, record, *primary, *term, *pause),
        Step::Upgrade => programs::upgrade(member, record, &mut found),
        Step::Link { primary } => link(member, record, *primary),
        Step::Switch => switch(member, record),
        Step::Copy => copy(member),
        Step::Start(phase) => start(member, record, *phase),
        Step::Release => {
            let phase = phases::release(record);
            member.enter(record, phase)
        }
        Step::Attach => instance::start(member).and_then(|()| instance::attach(member)),
        Step::Adopt | Step::AdoptInPlaceOfLost => {
            if record.phase == Phase::Open {
                instance::tell_witnesses(member, record);
            }
            instance::adopt(member, record, matches!(step, Step::AdoptInPlaceOfLost))
        }
        Step::Analyze => statistics::collect(member, record, &mut found),
        Step::Complete => complete(member, record, &mut found),
        Step::CheckReturn => back::check(member, record, &mut found),
        Step::Halt { loses_after, turn, pause } => {
            back::halt(member, record, *loses_after, turn.as_ref(), *pause)
        }
        Step::Reopen { turn, term } => back::reopen(member, record, turn, *term),
        Step::Return => back::switch(member, record, &mut found),
        Step::DisableSubscriptions => logical::disable_subscriptions(member, record, &mut found),
        Step::Forget => forget(member, record, &mut found),
    }?;
    Ok(found)
}

/// Takes the new places into use. The operator may have put something there since the check.
fn occupy(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    if record.scratch.is_none() {
        directories::require_unused(&record.old, &record.new)?;
        record.scratch = Some(0);
        member.enter(record, record.phase)?;
    }
    Ok(())
}

fn prepare(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    directories::require_unused(&record.old, &record.new)?;
    record.is_prepared = true;
    member.enter(record, Phase::Checked)?;
    if record.plan.primary == member.name() {
        occupy(member, record)?;
        programs::initdb(member, record)?;
        logical::require_none_harmed(member, record)?;
    }
    instance::checkpoint(member)
}

fn stop(
    member: &Member,
    record: &mut Record,
    primary: Option<Checkpoint>,
    term: u64,
    pause: Option<i64>,
) -> anyhow::Result<()> {
    match primary {
        Some(checkpoint) => instance::await_replay(member, checkpoint.lsn)?,
        None => {
            instance::note_slots(member, &mut record.carried)?;
            call(&member.config, member.name(), &HoldPoolers {}, POOLERS_WITHIN)
                .map_err(|it| anyhow::anyhow!(it.why))??;
        }
    }
    (record.term, record.pause) = (term, pause);
    // An upgrade that release 0.3.0 began has recorded no pause, and may have started the primary without releasing the standbys.
    record.is_primary_held = primary.is_some() && pause.is_some();
    member.enter(record, Phase::Stopped)?;
    instance::stop(member, record)?;
    record.old_checkpoint = proofs::checkpoint(&record.old)?;
    record.has_all_commits = primary.is_some() && record.old_checkpoint == primary;
    member.enter(record, Phase::Stopped)
}

fn link(member: &Member, record: &mut Record, primary: Checkpoint) -> anyhow::Result<()> {
    let old = record.old.clone();
    let proof = Linkable::prove(&old, primary)?;
    occupy(member, record)?;
    bundle::receive(member, record, &proof)?;
    proof.require_checksums_of(&record.new)?;
    record.old_checkpoint = Some(primary);
    // The record says from here on that the files are complete, also after a power cut.
    directories::flush(&record.new)?;
    record.new_checkpoint = proofs::checkpoint(&record.new)?;
    member.enter(record, Phase::Stopped)
}

/// U2: the old version of a standby can start until the switch, and would write to the linked files.
fn require_links_unchanged(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    let is_linked = record.new_checkpoint.is_some()
        && record.plan.primary != member.name()
        && !phases::has_been(record, Phase::Switched);
    if let Some(checkpoint) = record.old_checkpoint.filter(|_| is_linked)
        && let Err(why) = Linkable::prove(&record.old, checkpoint)
    {
        record.new_checkpoint = None;
        member.enter(record, Phase::Stopped)?;
        return Err(why.context("its linked files can no longer be used, so repeat the command"));
    }
    Ok(())
}

fn switch(member: &Member, record: &mut Record) -> anyhow::Result<()> {
    back::other_instance(member, record)?.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))?;
    if record.phase == Phase::Stopped {
        back::missing_configuration(record).map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))?;
        require_links_unchanged(member, record)?;
        if record.new_checkpoint.is_none() {
            if Postmaster::open(&record.old.data).is_ok() {
                // The step that was to stop it has failed.
                instance::stop(member, record)?;
            }
            occupy(member, record)?;
            removal::create_new(record)?;
        }
        let left_out = configuration::carry_over(record)?;
        record.notes.extend(left_out.iter().map(|it| {
            format!(
                "{} on {} is too large for a configuration, and was not copied. Move it if you need it.",
                it.display(),
                member.name()
            )
        }));
        if record.new_checkpoint.is_some() && record.plan.primary != member.name() {
            pgfo_postgres::guard::seal::seal(&record.new.data).context("could not create standby.signal")?;
        }
        directories::flush(&record.new)?;
        member.enter(record, Phase::Switched)?;
    }
    directories::set_startable(&record.old, false)?;
    configuration::choose_for_boot(&record.new, &record.old)?;
    member.abandon_copy_unless_in(&record.new)?;
    host::give(&member.config_file, Order::Use(Some(record.new.data.clone())))?;
    configuration::hide_old(record)?;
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
    phases::start(record, phase, || member.status().map(|it| it.term))?;
    member.enter(record, phase)?;
    instance::start(member)?;
    if phase == Phase::Returned {
        host::give(&member.config_file, Order::Enable)?;
        return instance::attach(member);
    }
    instance::create_slots(member, &record.carried)
}

fn complete(member: &Member, record: &mut Record, found: &mut Findings) -> anyhow::Result<()> {
    configuration::hide_old(record)?;
    host::give(&member.config_file, Order::Enable)?;
    files::remove(&upgrade::bundle_file(&member.config.log.directory))?;
    member.enter(record, Phase::Complete)?;
    // A rewind removes its target's links itself. Those of its source would only make it copy each table.
    if let Err(why) = remove_old_links(&record.new.data) {
        found.warnings.push(format!("the old version's links stay in a tablespace until --finish: {why}"));
    }
    Ok(())
}

/// Returns whether the new places hold only what the upgrade has put there. An interrupted check may be long ago.
fn has_scratch(member: &Member, record: &Record) -> bool {
    let Record { old, new, scratch, .. } = record;
    let found = ControlFile::read(&new.data).ok().map(|control| control.system_id().0);
    let is_ours =
        |id: u64| found.is_none_or(|found| found == id || id == 0 && Postmaster::open(&new.data).is_err());
    // A standby of release 0.3.0 did not note that it took the places.
    let linked = record.new_checkpoint.map(|it| it.system_id);
    member.postgres.data_directory == old.data && linked.or(*scratch).is_some_and(is_ours)
}

fn forget(member: &Member, record: &Record, found: &mut Findings) -> anyhow::Result<()> {
    if record.phase == Phase::Complete && directories::is_startable(&record.old) {
        // U8: the upgrade has left no control file there.
        found
            .warnings
            .push(format!("{} holds another instance now, and was kept", record.old.data.display()));
    } else if record.phase == Phase::Complete {
        ensure!(member.postgres.data_directory == record.new.data, "its configuration names the old version");
        let others = removal::remove_old(record)?
            .iter()
            .map(|it| it.display().to_string())
            .collect::<Vec<_>>()
            .join(", ");
        found.warnings.extend(
            (!others.is_empty())
                .then(|| format!("these files are not PostgreSQL's, and were kept: {others}")),
        );
    } else if record.discards_new || record.is_committed {
        // It has the only copy of the commits that the return has discarded.
        configuration::forget_boot(&record.new)?;
    } else if has_scratch(member, record) {
        // An interrupted check may have left its trial server.
        instance::stop_in(&record.new)?;
        removal::remove_new(record)?;
    }
    host::give(&member.config_file, Order::Forget)?;
    let log_dir = &member.config.log.directory;
    files::remove(&upgrade::work_directory(log_dir))?;
    files::remove(&upgrade::record_file(log_dir))
}
