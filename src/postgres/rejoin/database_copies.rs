//! R7: keeps a recovery from repeating a copy of a database's files whose source has changed since (`wal/store/hazards.rs`).
//!
//! A rewind and a base backup are not used if their recovery would do that. A standby would do it after a crash, until it has a
//! restartpoint after the copy, so its daemon orders one.

use super::archive::{Archive, PROBE};
use super::coverage::Proven;
use super::error::{RejoinError, at};
use super::histories::{file_name, timeline_of_segment};
use super::own::hazards_in;
use super::primary::{PART_BYTES, Primary};
use super::tablespaces::database_parents;
use super::tools::Tools;
use super::{Job, copy, plan};
use crate::wal::store::{Hazards, RecordScanner};
use pgfo_events::Lsn;
use pgfo_system::control_file::ControlFile;
use pgfo_system::os::if_there;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Returns the times at which the directories of the databases were last created or removed. Every replayed copy changes them.
pub fn database_changes(data: &Path) -> io::Result<Vec<SystemTime>> {
    let changed =
        |(_, dir): &(String, std::path::PathBuf)| if_there(dir.metadata().and_then(|it| it.modified()));
    database_parents(data)?.iter().filter_map(|parent| changed(parent).transpose()).collect()
}

/// Returns the position that a standby's restartpoint has to pass, if it has copied a database between `from` and `replayed`. That
/// includes a copy that is in progress. WAL that cannot be read may have one. The call blocks.
pub fn replayed_copy(data: &Path, from: Lsn, replayed: Lsn) -> io::Result<Option<Lsn>> {
    let control = ControlFile::read(data)?;
    let (from, timeline) = (from.max(control.redo()), control.timeline());
    let (hazards, is_intact) = hazards_in(data, timeline, from, replayed)?;
    let in_progress = hazards_in(data, timeline, replayed, Lsn(replayed.0 + 1))?.0.last_copy;
    Ok(in_progress.or(if is_intact { hazards.last_copy } else { Some(replayed) }))
}

/// Returns a copy that must not be repeated on files which were read from the primary's history up to now.
pub(super) fn unrepeatable(primary: &Primary<'_>, hazards: &Hazards) -> Result<Option<Lsn>, RejoinError> {
    if hazards.unrepeatable_copy.is_some() {
        return Ok(hazards.unrepeatable_copy);
    }
    for (oid, copy) in &hazards.templates {
        // `DROP DATABASE` marks the database as invalid, removes its files, and only then writes its record.
        let sql = format!("SELECT count(*) FROM pg_database WHERE oid = {oid} AND datconnlimit <> -2");
        if primary.value(&sql)? == "0" {
            return Ok(Some(*copy));
        }
    }
    Ok(None)
}

/// Reads the primary's WAL after the fork point, from the primary or the archive.
pub(super) struct CopySearch {
    scanner: RecordScanner,
    segment_bytes: u64,
}

impl CopySearch {
    pub(super) fn new(fork: Lsn, segment_bytes: u64) -> Self {
        Self { scanner: RecordScanner::for_hazards(segment_bytes, fork), segment_bytes }
    }

    /// Returns whether the search has to precede the rewind of `data`. Otherwise the WAL is not transferred twice, and is only read
    /// afterwards. A database that the data lacks makes a copy likely, and `pg_rewind` does not bring archived WAL.
    pub(super) fn is_due(&self, primary: &Primary<'_>, data: &Path) -> Result<bool, RejoinError> {
        let parents = database_parents(data).map_err(at("could not list the databases in", data))?;
        let has = |row: &Vec<Option<String>>| match row.as_slice() {
            [Some(space), Some(oid)] => parents.iter().any(|(it, dir)| it == space && dir.join(oid).exists()),
            _ => false,
        };
        let (timeline, now) = primary.position()?;
        let from = Lsn(self.scanner.at());
        Ok(!primary.rows("SELECT dattablespace, oid FROM pg_database")?.iter().all(has)
            || plan::missing(primary, &primary.history(timeline)?, from, now, self.segment_bytes)?.is_some())
    }

    /// Continues up to the end of the primary's WAL.
    pub(super) fn advance(
        &mut self,
        tools: &Tools,
        job: &Job,
        primary: &Primary<'_>,
    ) -> Result<Proven<&Hazards>, RejoinError> {
        let (history, size) = (primary.history(primary.position()?.0)?, self.segment_bytes);
        let (end, probe) = (primary.flush_until(Lsn(0))?.0, job.state_dir.join(PROBE));
        let mut archived: Option<(String, File)> = None;
        while self.scanner.at() < end {
            let from = self.scanner.at();
            let name = file_name(timeline_of_segment(&history, from / size, size), Lsn(from), size);
            let (offset, bytes) = (from % size, PART_BYTES.min(size - from % size).min(end - from));
            let mut part = primary.read_wal(&name, offset, bytes)?.unwrap_or_default();
            archived = archived.filter(|(fetched, _)| *fetched == name);
            if part.is_empty()
                && archived.is_none()
                && Archive::find(tools, &job.data_dir, &job.state_dir)?
                    .is_some_and(|it| it.fetch(tools, &name, &probe))
            {
                archived = Some((name.clone(), File::open(&probe).map_err(at("could not read", &probe))?));
                copy::remove_file(&probe).map_err(at("could not remove", &probe))?;
            }
            if let Some((_, file)) = archived.as_ref().filter(|_| part.is_empty()) {
                part.resize(bytes as usize, 0);
                file.read_exact_at(&mut part, offset).map_err(at("could not read", &probe))?;
            }
            if part.is_empty() || self.scanner.feed(&part).is_err() {
                return Ok(Err(format!(
                    "neither {} nor an archive has delivered a valid WAL file {name}",
                    job.primary
                )));
            }
        }
        Ok(Ok(&self.scanner.hazards))
    }
}
