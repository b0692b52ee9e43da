//! R7: proves from the files of stopped data that no change after the fork point survives a rejoin.
//!
//! `pg_rewind` copies the blocks that the target's WAL mentions, from the last checkpoint before the fork point up to
//! `minRecoveryPoint` or the end of the last checkpoint record. Recovery then begins at that common checkpoint. The result is correct
//! under seven conditions, none of which `pg_rewind` checks:
//!
//! 1. It reads all WAL that may have changed a page. A primary keeps the `minRecoveryPoint` of its promotion until its first checkpoint,
//!    so after a crash that position is too low. [`RewindProof::apply`] therefore raises it to the end of the intact WAL. A record that
//!    was never replayed only causes a needless copy.
//! 2. No record is missing after the intact WAL. A torn write loses only unflushed records, which have changed no page on disk, but
//!    damage looks the same. The pages decide if there is any sign of further WAL.
//! 3. The pages have every change before the common checkpoint. A standby that is stopped while it repeats its recovery records a clean
//!    shutdown, although its last restartpoint may be older.
//! 4. No page outside that WAL has hint bits from after the fork point. The rewind therefore begins at an earlier checkpoint, unless the
//!    common one was complete on this data before the fork ([`CheckpointList`]).
//! 5. The pages have checksums if the primary's do, because the data gets the primary's control file.
//! 6. Recovery repeats no copy of a database's files on data that has later changes, whether that copy precedes the fork point or the
//!    primary has made it since (`database_copies.rs`). The target has moved no database after the fork point either, because its WAL
//!    would then name the changed blocks in another tablespace.
//! 7. The target's WAL has full page images. `pg_rewind` reads it from the checkpoint's record on, so only their replay resets a page that was
//!    changed during that checkpoint, and has got hint bits after the fork point.

use super::alias::Alias;
use super::archive::{Archive, setting};
use super::control_edit::replace_min_recovery_point;
use super::controldata::{ControlData, FRESH};
use super::copy::free_bytes;
use super::error::{RejoinError, at};
use super::histories::{self, file_name, timeline_before, timeline_of_segment};
use super::own::{Own, hazards_in};
use super::primary::Primary;
use super::tools::Tools;
use super::{Job, page_lsns};
use crate::rejoin::checkpoint_list::{CheckpointList, RewindStart};
use crate::wal::store::WalExtent;
use pgfo_events::Lsn;
use pgfo_events::rejoin::News;
use std::path::Path;

const HINTS: &str = "pg_rewind cannot find the changed blocks without wal_log_hints = on or data checksums";
const PAGE_IMAGES: &str =
    "its WAL was written with full_page_writes = off, so hint bits of discarded transactions could survive";
const CHECKSUMS: &str = "its pages lack the data checksums that the primary has";

/// A proof, or the reason why the files allow none.
pub(super) type Proven<T> = Result<T, String>;

/// A rewind to `fork` yields correct data. The proof lapses when the control file changes.
pub(super) struct RewindProof {
    own: Own,
    wal: WalExtent,
    fork: Lsn,
    /// What `pg_rewind` has to take for the fork point.
    apparent_fork: Lsn,
}

/// The data has no change after the fork point, so its WAL from there on may be removed.
pub(super) struct UnreplayedProof {
    fork: Lsn,
}

/// Examines the data of a job. It reads every file again, and uses no result of an earlier step.
pub(super) struct Prover<'p> {
    pub(super) tools: &'p Tools,
    pub(super) job: &'p Job,
    /// The data directory, also while the data is in the work area.
    pub(super) home: &'p Path,
    pub(super) primary: &'p Primary<'p>,
    pub(super) on_news: &'p mut dyn FnMut(News),
}

impl Prover<'_> {
    pub(super) fn rewind(mut self, fork: Lsn) -> Result<Proven<RewindProof>, RejoinError> {
        let (own, wal) = match self.read()? {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        if lacks_restartpoint(&own, &wal, fork) {
            return Ok(Err(format!(
                "its recovery has not reached the last checkpoint before the fork point at {fork}"
            )));
        }
        if (wal.written > wal.intact || wal.lacks_segment)
            && let Some(why) = self.change_after(&own, wal.intact)?
        {
            return Ok(Err(format!("its WAL is damaged or missing after {}, and {why}", wal.intact)));
        }
        if lacks_checksums(&own, self.primary)? {
            return Ok(Err(CHECKSUMS.to_owned()));
        }
        if let Some(copy) = own.wal_from(&self.job.data_dir, fork)?.hazards.unrepeatable_copy {
            return Ok(Err(describe_copy(copy)));
        }
        Ok(self.apparent_fork(&own, fork)?.map(|apparent_fork| RewindProof { own, wal, fork, apparent_fork }))
    }

    /// Returns the fork point with which `pg_rewind` satisfies the fourth condition. Fetches the WAL that this needs.
    pub(super) fn apparent_fork(&self, own: &Own, fork: Lsn) -> Result<Proven<Lsn>, RejoinError> {
        let completed = match rewind_start(self.home, &self.job.member, own, fork)? {
            Err(why) => return Ok(Err(why)),
            Ok(RewindStart::LastCheckpoint) => return Ok(Ok(fork)),
            Ok(RewindStart::At(completed)) => completed,
        };
        let lacks = |what: String| {
            let redo = completed.redo;
            Ok(Err(format!(
                "a rewind has to begin at {redo}, its last restartpoint before the fork point, but {what}"
            )))
        };
        let (data, segment) = (&self.job.data_dir, own.control.segment_bytes);
        let archive = Archive::find(self.tools, self.home, &self.job.state_dir)?;
        let name = |number| {
            file_name(timeline_of_segment(&own.history, number, segment), Lsn(number * segment), segment)
        };
        let dir = data.join("pg_wal");
        let names = (completed.redo.0 / segment..fork.0 / segment).map(name);
        // The rewind needs space too.
        let fitting = free_bytes(&dir).map_err(at("could not examine", &dir))? / 2 / segment;
        let missing: Vec<String> =
            names.filter(|name| !dir.join(name).exists()).take(fitting as usize + 1).collect();
        if missing.len() as u64 > fitting {
            return lacks(format!("the WAL since then does not fit into {}", dir.display()));
        }
        for name in missing {
            if !self.primary.fetch_wal(&name, &dir.join(&name))?
                && !archive.as_ref().map_or(Ok(false), |it| it.fetch_segment(self.tools, &name, data))?
            {
                return lacks(format!("the WAL file {name} is no longer available"));
            }
        }
        // `pg_rewind` begins at the last checkpoint record before the fork point.
        let wal = own.wal_from(data, completed.checkpoint)?;
        // The primary may have changed the source of any copy since.
        let replayed = hazards_in(data, own.control.timeline, completed.redo, fork);
        let (hazards, _) = replayed.map_err(at("could not read the WAL in", data))?;
        if let Some(copy) = hazards.templates.into_values().find(|copy| *copy < fork) {
            return lacks(describe_copy(copy));
        }
        let apparent = wal.next_checkpoint.map_or(fork, |next| next.min(fork));
        if wal.intact < apparent {
            return lacks(format!("its WAL is damaged at {}", wal.intact));
        }
        Ok(Ok(apparent))
    }

    pub(super) fn unreplayed(mut self, fork: Lsn) -> Result<Proven<UnreplayedProof>, RejoinError> {
        let (own, wal) = match self.read()? {
            Ok(read) => read,
            Err(why) => return Ok(Err(why)),
        };
        if wal.intact < fork {
            return Ok(Err(format!("its WAL is damaged at {}, before the fork point at {fork}", wal.intact)));
        }
        if own.end > fork || wal.intact > fork && own.control.may_understate_changes() {
            return Ok(Err(format!("its files may have changes after the fork point at {fork}")));
        }
        Ok(self.change_after(&own, fork)?.map_or(Ok(UnreplayedProof { fork }), Err))
    }

    /// Reads the control file and the WAL since its checkpoint, and checks that they belong together.
    fn read(&self) -> Result<Proven<(Own, WalExtent)>, RejoinError> {
        let data = &self.job.data_dir;
        let own = Own::inspect(self.tools, self.job, None)?;
        let control = &own.control;
        if !control.is_settled() || data.join(FRESH).exists() {
            return Ok(Err("PostgreSQL was not shut down cleanly on its data".to_owned()));
        }
        let wal = own.wal_from(data, control.checkpoint)?;
        let needed = control.replayed.max(Lsn(control.checkpoint.0 + 1));
        if wal.intact < needed {
            return Ok(Err(format!(
                "its WAL is damaged or missing after {}, although the data has later changes",
                wal.intact
            )));
        }
        // A WAL receiver may have written the records of another timeline over those that were replayed.
        let is_other_wal = control.replayed > control.checkpoint
            && (timeline_before(&own.history, control.replayed) > control.replayed_timeline
                || own.wal_from(data, control.replayed)?.intact != wal.intact);
        if is_other_wal {
            return Ok(Err(format!(
                "the WAL that it has replayed up to {} was overwritten",
                control.replayed
            )));
        }
        Ok(Ok((own, wal)))
    }

    fn change_after(&mut self, own: &Own, limit: Lsn) -> Result<Option<String>, RejoinError> {
        let found = page_lsns::find_later(
            &self.job.data_dir,
            own.control.page_bytes,
            limit,
            self.primary,
            self.on_news,
        )?;
        Ok(found.map(|(file, lsn)| format!("a page in {file} was changed at {lsn}")))
    }
}

impl RewindProof {
    pub(super) const fn fork(&self) -> Lsn {
        self.fork
    }

    pub(super) const fn control(&self) -> &ControlData {
        &self.own.control
    }

    /// Makes `pg_rewind` read exactly the proven range of WAL in `data`. The caller removes the alias timeline afterwards.
    pub(super) fn apply(&self, tools: &Tools, primary: &Primary<'_>, data: &Path) -> Result<(), RejoinError> {
        let theirs = primary.history(primary.position()?.0)?;
        let is_common = histories::fork(&self.own.history, &theirs)
            .is_some_and(|found| found.at.is_none_or(|at| at >= self.fork));
        if !is_common || ControlData::read(tools, data)? != self.own.control {
            return Err(RejoinError::Failed(
                "the data or the primary has changed since the rewind was prepared".to_owned(),
            ));
        }
        raise_min_recovery_point(tools, data, &self.own, &self.wal)?;
        Alias::if_needed(&self.own, (primary, &theirs), self.apparent_fork)?
            .map_or(Ok(()), |alias| alias.create(data))
    }
}

impl UnreplayedProof {
    pub(super) const fn fork(&self) -> Lsn {
        self.fork
    }
}

/// Returns why no rewind to `fork` can be proven, as far as that is known while PostgreSQL runs.
pub(super) fn obstacle(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    own: &Own,
    fork: Lsn,
) -> Result<Option<String>, RejoinError> {
    // A standby without its own `wal_log_hints` writes hint bits to pages that were clean.
    let logs_hints = || {
        Ok::<_, RejoinError>(
            own.control.logs_hints && setting(tools, &job.data_dir, "wal_log_hints", None)? == "on",
        )
    };
    if !own.control.has_checksums && !logs_hints()? {
        return Ok(Some(HINTS.to_owned()));
    }
    if !own.control.has_page_images {
        return Ok(Some(PAGE_IMAGES.to_owned()));
    }
    if lacks_checksums(own, primary)? {
        return Ok(Some(CHECKSUMS.to_owned()));
    }
    Ok(rewind_start(&job.data_dir, &job.member, own, fork)?.err())
}

/// Describes the copy that must not be repeated.
pub(super) fn describe_copy(copy: Lsn) -> String {
    format!(
        "a database was copied or moved at {copy}, which cannot be replayed on data that has later changes"
    )
}

/// Checks the seventh condition for a rewind that begins at this checkpoint.
pub(super) fn require_page_images(
    own: &Own,
    data: &Path,
    redo: Lsn,
    checkpoint: Lsn,
) -> Result<(), RejoinError> {
    let wal = own.wal_from(data, redo)?;
    if wal.intact <= checkpoint {
        let why =
            format!("a rewind needs its WAL since {redo}, which is damaged or missing after {}", wal.intact);
        return Err(RejoinError::Failed(why));
    }
    if wal.hazards.lacks_page_images { Err(RejoinError::Failed(PAGE_IMAGES.to_owned())) } else { Ok(()) }
}

fn lacks_checksums(own: &Own, primary: &Primary<'_>) -> Result<bool, RejoinError> {
    Ok(!own.control.has_checksums && primary.value("SHOW data_checksums")? == "on")
}

pub(super) fn rewind_start(
    home: &Path,
    member: &str,
    own: &Own,
    fork: Lsn,
) -> Result<Proven<RewindStart>, RejoinError> {
    let list = CheckpointList::read(home).map_err(at("could not read the list of checkpoints in", home))?;
    Ok(list.start_for(member, fork, timeline_before(&own.history, fork)).ok_or_else(|| {
        "pgfo has seen no checkpoint on its data before the fork point, so hint bits of discarded transactions could survive".to_owned()
    }))
}

/// Returns whether the data needs more recovery before it satisfies the third condition. `wal` begins at its checkpoint.
pub(super) fn lacks_restartpoint(own: &Own, wal: &WalExtent, fork: Lsn) -> bool {
    own.control.restores_backup || wal.next_checkpoint.is_some_and(|checkpoint| checkpoint < fork)
}

/// Makes PostgreSQL and `pg_rewind` assume that the pages may have the changes of all intact WAL.
pub(super) fn raise_min_recovery_point(
    tools: &Tools,
    data: &Path,
    own: &Own,
    wal: &WalExtent,
) -> Result<(), RejoinError> {
    let from = (own.control.replayed, own.control.replayed_timeline);
    if wal.intact <= from.0 {
        return Ok(());
    }
    let to = (wal.intact, timeline_before(&own.history, wal.intact));
    let failed = || at("could not raise the minimum recovery point in", data);
    replace_min_recovery_point(data, from, to).map_err(|why| failed()(why.to_string()))?;
    let expected = ControlData { replayed: to.0, replayed_timeline: to.1, ..own.control.clone() };
    if ControlData::read(tools, data)? != expected {
        return Err(failed()("pg_controldata does not show the new position".to_owned()));
    }
    Ok(())
}
