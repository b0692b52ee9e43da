//! The steps with which a member returns to the old version, or abandons such a return.

use super::this::Member;
use super::{configuration, directories, instance, logical, proofs, removal, tables};
use crate::upgrade::host::{self, Order};
use crate::upgrade::phases::{self, has_been, has_new_data, is_kept};
use anyhow::{Context as _, bail, ensure};
use pgfo_api::upgrade::{Findings, Phase, Record, Turn};
use pgfo_postgres::program_major;
use pgfo_postgres::rejoin::forget_wal_place;
use pgfo_system::control_file::ControlFile;
use std::process::Command;

/// Finds what would keep the old version from running here, before the new version is stopped for it.
pub(super) fn check(member: &Member, record: &Record, found: &mut Findings) -> anyhow::Result<()> {
    let old = &record.old;
    if program_major(&mut Command::new(old.bin.join("postgres"))) != Some(old.major) {
        found.obstacles.push(format!(
            "PostgreSQL {} is no longer in {}: install it again",
            old.major,
            old.bin.display()
        ));
    }
    found.obstacles.extend(missing_configuration(record));
    found.obstacles.extend(other_instance(member, record)?);
    found.has_old_data = directories::has_data(old);
    logical::list(member, record, found)
}

pub(super) fn missing_configuration(record: &Record) -> Option<String> {
    let file = configuration::main_file(&record.old);
    let why = format!(
        "{} is missing: restore the configuration of the old version, or remove this member",
        file.display()
    );
    (!configuration::has_old(record)).then_some(why)
}

/// U8: returns the obstacle if the old place holds an instance that the upgrade has not left there.
pub(super) fn other_instance(member: &Member, record: &Record) -> anyhow::Result<Option<String>> {
    let old = &record.old;
    if !directories::is_startable(old) {
        return Ok(None);
    }
    // A restored backup has the identifier of the kept standby, but another checkpoint.
    let is_untouched = is_kept(member.name(), record) && !has_been(record, Phase::Returning);
    let is_other = match record.phase {
        Phase::Open | Phase::Complete => true,
        Phase::Stopped if is_untouched && record.old_checkpoint.is_some() => {
            Some(proofs::position(old)?) != record.old_checkpoint
        }
        _ => {
            let found =
                ControlFile::read(&old.data).context("could not read the old control file")?.system_id().0;
            record.old_system_id().is_some_and(|own| own != found)
        }
    };
    let why = format!(
        "{} holds another instance now, or data that was promoted or restored: stop it, move its data and its WAL elsewhere, and leave this \
         member's own configuration there",
        old.data.display()
    );
    Ok(is_other.then_some(why))
}

/// U3: stops PostgreSQL for a return. Without consent to a loss, the new data must be as the upgrade has left it.
pub(super) fn halt(
    member: &Member,
    record: &mut Record,
    loses_after: Option<u64>,
    turn: Option<&Turn>,
    pause: Option<i64>,
) -> anyhow::Result<()> {
    let is_untouched = |record: &Record| -> anyhow::Result<bool> {
        Ok(if loses_after.is_some() || record.discards_new {
            true
        } else if has_been(record, Phase::Complete) {
            false
        } else if has_been(record, Phase::Open) && record.plan.primary == member.name() {
            proofs::checkpoint(&record.new)? == record.new_checkpoint
        } else {
            !has_been(record, Phase::Ready) || Some(proofs::position(&record.new)?) == record.new_checkpoint
        })
    };
    if loses_after.is_none() && phases::is_unverified(member.name(), record) {
        instance::stop(member, record)?;
        if tables::has_new_version_written(&record.old)? {
            record.is_committed = true;
            member.enter(record, Phase::Stopped)?;
            bail!(
                "the new version has written to its tables while pg_upgrade ran, so only a standby has the old data"
            );
        }
    }
    let mut phases_before =
        record.history.iter().map(|(phase, _)| *phase).filter(|phase| !phase.is_returning());
    let before = phases_before.next_back().unwrap_or(record.phase);
    if record.phase.is_returning() || is_untouched(record)? {
        let phase = phases::halt(record, loses_after, turn, pause);
        member.enter(record, phase)?;
        instance::stop(member, record)?;
        // systemd may have started the new version just before the phase was recorded.
        if !is_untouched(record)? {
            member.enter(record, before)?;
        }
    }
    ensure!(record.phase == Phase::Returning, "the new version has started");
    if record.discards_new && has_new_data(record) {
        record.halted_at = ControlFile::read(&record.new.data).ok().map(|it| it.checkpoint().0);
        member.enter(record, Phase::Returning)?;
    }
    Ok(())
}

/// Moves the configuration, the units and the daemon back.
pub(super) fn switch(member: &Member, record: &Record, found: &mut Findings) -> anyhow::Result<()> {
    other_instance(member, record)?.map_or(Ok(()), |why| Err(anyhow::anyhow!(why)))?;
    let is_source = record.discards_new && is_kept(member.name(), record);
    if is_source {
        logical::drop_slots(&record.old)?;
    }
    let is_rebuilt = !is_source && (record.discards_new || record.is_committed);
    if !is_rebuilt {
        directories::set_startable(&record.old, true)?;
    } else {
        // The new version has changed the files that it shares with the old one. An interrupted copy begins again.
        for kept in removal::make_room(&record.old)? {
            found.warnings.push(format!("files that are not PostgreSQL's were moved to {}", kept.display()));
        }
        member.abandon_copy()?;
    }
    configuration::reveal_old(record)?;
    configuration::choose_for_boot(&record.old, &record.new)?;
    member.abandon_copy_unless_in(&record.old)?;
    host::give(&member.config_file, Order::Use(None))?;
    member.restart_services(&record.old.data)?;
    if is_rebuilt {
        // The new version's daemon has recorded where that version has its WAL.
        forget_wal_place(&member.config.log.directory)
            .context("could not update the record of the WAL directory")?;
    }
    Ok(())
}

/// Records that the upgrade goes on. A member that has run the old version again must stop it.
pub(super) fn reopen(member: &Member, record: &mut Record, turn: &Turn, term: u64) -> anyhow::Result<()> {
    if record.phase.is_returning() {
        let phase = phases::halt(record, None, None, None);
        member.enter(record, phase)?;
        instance::stop(member, record)?;
    }
    let phase = phases::reopen(record, turn, term);
    member.enter(record, phase)
}
