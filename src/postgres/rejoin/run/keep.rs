//! Keeps the old data, and reports which transactions it has that the primary lacks.

use super::{Done, Run, stamp};
use crate::rejoin::discard::{self, Diverged};
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::names::learn;
use crate::rejoin::own::Own;
use crate::rejoin::plan::Comparison;
use crate::rejoin::removed::Removed;
use crate::rejoin::room::{Room, data_in};
use crate::rejoin::{copy, kept, redundant, settle, thin};
use pgfo_events::rejoin::{News, Step};
use std::path::Path;

impl Run<'_> {
    /// Keeps the data of an interrupted rewind whose state is missing, like any other old data. The state may have been moved
    /// away together with the event log.
    pub(super) fn keep_abandoned_work(&mut self) -> Result<(), RejoinError> {
        let Some(room) = Room::existing(&self.job.data_dir)? else { return Ok(()) };
        if !data_in(&room.work()).map_err(at("could not read", &room.work()))?.is_empty() {
            let place = room.kept(&format!("{}-abandoned", stamp()));
            std::fs::rename(room.work(), &place).map_err(at("could not move", &room.work()))?;
            (self.on_news)(News::Note(format!(
                "the data of an earlier rejoin is kept in {}",
                place.display()
            )));
        }
        Ok(())
    }

    /// Frees the space that earlier rejoins do not need. This rejoin may succeed without that space.
    pub(super) fn shrink_kept_wal(&mut self) -> Result<(), RejoinError> {
        for room in Room::possible(&self.job.data_dir)? {
            if let Err(why) = thin::earlier_rejoins(room.path()) {
                (self.on_news)(News::Note(format!("the WAL of earlier rejoins keeps its size: {why}")));
            }
        }
        Ok(())
    }

    /// Runs a method, and deletes the redundant copies if it has kept a new one. They are determined first, because a base backup
    /// lets the primary recycle WAL. The rejoin succeeds even if they cannot be deleted.
    pub(super) fn replacing_copies(
        &mut self,
        found: &Comparison,
        diverged: Option<&Diverged>,
        method: impl FnOnce(&mut Self) -> Result<Done, RejoinError>,
    ) -> Result<Done, RejoinError> {
        let job = self.job;
        let (written, earlier) = (
            redundant::written_until(job, &found.own),
            redundant::find(job, &self.primary, &found.own, &found.theirs),
        );
        let done = method(self)?;
        let Some(kept) =
            done.kept.as_deref().filter(|kept| kept.join("data").exists() && !job.allowed.doubts_primary)
        else {
            return Ok(done);
        };
        let mut note = |text| (self.on_news)(News::Note(text));
        let tidied = written.and_then(|written| {
            if let Some(written) = written {
                redundant::mark(kept, &found.own, &found.relation, diverged, written)
                    .map_err(at("could not write to", kept))?;
            }
            for old in earlier? {
                if redundant::delete(&old, &job.data_dir).map_err(at("could not remove", &old))? {
                    note(format!(
                        "deleted the earlier copy {}/data, because the primary has all of its commits",
                        old.display()
                    ));
                }
            }
            Ok(())
        });
        if let Err(why) = tidied {
            note(format!("could not delete the old data of earlier rejoins: {why}"));
        }
        Ok(done)
    }

    /// Copies all data into `kept`, leaving `needed` bytes free. R4: protected data is never changed without that copy.
    pub(super) fn keep_copy(
        &mut self,
        (room, kept): (&Room, &Path),
        own: &Own,
        needed: u64,
        protected: Option<&Diverged>,
    ) -> Result<(), RejoinError> {
        let is_crowded = self.job.allowed.limit.is_some() && redundant::is_crowded(room.path())?;
        if !is_crowded && kept::copy_data(room, kept, needed)? {
            return kept::make_openable(kept, &own.control);
        }
        if let Some(diverged) = protected {
            copy::remove(kept).map_err(at("could not remove", kept))?;
            let why = format!("{} does not have enough free space for a copy", room.path().display());
            return Err(discard::waits(self.job, &diverged.found, &why));
        }
        (self.on_news)(News::Note(
            "there is not enough free space for a copy of the old data, so only its WAL is kept".to_owned(),
        ));
        Ok(())
    }

    /// Determines what is lost while the old data is still intact, and writes the report.
    pub(super) fn report_loss(&mut self, diverged: &Diverged, kept: &Path) -> Result<(), RejoinError> {
        self.step(Step::ReportLoss);
        let reading = &diverged.reading;
        self.primary.learn_names(self.job, reading.common(), &mut self.names);
        let mut removed = Removed::named(self.tools, &self.job.primary_connector, reading);
        let unnamed = !reading.tables.keys().all(|table| self.names.contains_key(table));
        // Only the old data knows the tables that were created or dropped after the fork point. It is not started if that
        // would replay WAL that was only received.
        if (unnamed || removed.has_tables()) && diverged.replayed {
            let (tools, names) = (self.tools, &mut self.names);
            let asked = settle::run_alone(tools, self.job, |old| {
                learn(tools, old, reading.tables.keys(), names);
                removed.mark_dropped(tools, old);
            });
            match asked {
                Err(why) if self.job.allowed.always_rebuild => {
                    (self.on_news)(News::Note(format!(
                        "could not determine the names of some tables: {why}"
                    )));
                }
                asked => asked?,
            }
        }
        removed.sentences().into_iter().for_each(|sentence| (self.on_news)(News::Note(sentence)));
        kept::report(kept, &reading.clone().named(diverged.found.fork, diverged.end, &self.names), &removed)
    }
}
