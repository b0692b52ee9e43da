//! R7: gives rewound data the first segment of each timeline that its recovery enters. `pg_rewind` copies only those that the primary
//! still has. After a single failure of `restore_command`, PostgreSQL would read the parent timeline's segment instead
//! (`XLogFileReadAnyTLI`), and replay the discarded WAL.

use super::archive::{Archive, PART, add_segment};
use super::coverage::Proven;
use super::error::{RejoinError, at};
use super::histories::{History, file_name, timeline_of_segment};
use super::plan::begins_at;
use super::primary::Primary;
use super::room::Room;
use super::tools::Tools;
use super::{Job, copy};
use crate::archived_history;
use pgfo_events::{Lsn, Timeline};
use std::path::{Path, PathBuf};

pub(super) struct TimelineStarts<'a> {
    job: &'a Job,
    theirs: History,
    segment_bytes: u64,
    /// Holds the segments from the archive during the rewind. Another primary may use the same names for other WAL.
    fetched: PathBuf,
}

impl<'a> TimelineStarts<'a> {
    pub(super) fn of(
        job: &'a Job,
        room: &Room,
        primary: &Primary<'_>,
        segment_bytes: u64,
    ) -> Result<Self, RejoinError> {
        let theirs = primary.history(primary.position()?.0)?;
        Ok(Self {
            job,
            theirs,
            segment_bytes,
            fetched: room.before().join(format!("wal-of-{}", job.primary)),
        })
    }

    /// Fetches the segments from the fork point on that the primary lacks. The member has the earlier ones.
    pub(super) fn fetch(
        &self,
        tools: &Tools,
        primary: &Primary<'_>,
        data: &Path,
        fork: Lsn,
    ) -> Result<Proven<()>, RejoinError> {
        let there = primary.wal_files()?;
        for (timeline, name) in self.segments(Lsn(fork.0 - fork.0 % self.segment_bytes)) {
            let (file, part) = (self.fetched.join(&name), self.fetched.join("part"));
            if file.exists() || there.iter().any(|(other, _)| *other == name) {
                continue;
            }
            copy::make_dir(&self.fetched)
                .and_then(|()| copy::remove_file(&part))
                .map_err(at("could not prepare", &part))?;
            // Another server may have archived its own timeline under that ID.
            let is_foreign = |archive: &Archive| {
                let archived = tools.wait(archived_history(data, archive.command(), timeline));
                matches!(archived, Ok(Some(entries)) if entries != self.ancestors(timeline))
            };
            let archive = Archive::find(tools, &self.job.data_dir, &self.job.state_dir)?;
            if !archive.is_some_and(|it| !is_foreign(&it) && it.fetch(tools, &name, &part)) {
                return Ok(Err(self.lacks(&name)));
            }
            std::fs::rename(&part, &file).map_err(at("could not write", &file))?;
        }
        Ok(Ok(()))
    }

    /// Adds the fetched segments to the rewound data. They replace the member's own segments of a timeline with the same ID.
    pub(super) fn install(&self, data: &Path) -> Result<Proven<()>, RejoinError> {
        for (_, name) in self.segments(begins_at(data).unwrap_or_default()) {
            let fetched = self.fetched.join(&name);
            let is_there = if fetched.exists() {
                copy::file(&fetched, &data.join(PART)).map_err(at("could not copy", &fetched))?;
                add_segment(data, &name)?
            } else {
                data.join("pg_wal").join(&name).exists()
            };
            if !is_there {
                copy::remove_file(&fetched).map_err(at("could not remove", &fetched))?;
                return Ok(Err(self.lacks(&name)));
            }
        }
        Ok(Ok(()))
    }

    /// Returns the segments in which a timeline begins at or after `from`, each with the timeline of its file.
    fn segments(&self, from: Lsn) -> impl Iterator<Item = (Timeline, String)> {
        self.theirs.iter().skip(1).filter(move |line| line.begin >= from).map(|line| {
            let timeline =
                timeline_of_segment(&self.theirs, line.begin.0 / self.segment_bytes, self.segment_bytes);
            (timeline, file_name(timeline, line.begin, self.segment_bytes))
        })
    }

    /// Returns the entries of a timeline's history file.
    fn ancestors(&self, timeline: Timeline) -> Vec<(Timeline, Lsn)> {
        let entries = self.theirs.windows(2).map(|pair| (pair[0].timeline, pair[1].begin));
        entries.take_while(|(parent, _)| *parent < timeline).collect()
    }

    fn lacks(&self, name: &str) -> String {
        format!(
            "rewound data needs the WAL file {name}, which neither {} nor an archive has delivered",
            self.job.primary
        )
    }
}
