//! Points data at the primary, by writing the settings of a standby.

use super::{Done, Run, unused_stamp};
use crate::rejoin::archive::{Archive, setting};
use crate::rejoin::comparison::HistoryRelation;
use crate::rejoin::coverage::UnreplayedProof;
use crate::rejoin::discard::Diverged;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::histories::History;
use crate::rejoin::plan::Comparison;
use crate::rejoin::room::Room;
use crate::rejoin::{copy, saved, settings};
use crate::{NO_SLOT, Naming};
use pgfo_events::rejoin::{Method, News, Step};
use pgfo_system::restore_command::{is_of_other_file, limited_to};
use std::path::Path;

impl Run<'_> {
    /// Points data that was rewound or copied, and has not been started since, at the primary without examining it. Its first
    /// start needs WAL that may exist only on the primary.
    pub(super) fn point_fresh(&mut self) -> Result<Done, RejoinError> {
        self.step(Step::PutBack);
        let (timeline, _) = self.primary.position()?;
        self.point(&self.primary.history(timeline)?, None)?;
        Ok(Done { method: Method::Follow, loss: None, kept: None, open_by: None })
    }

    /// Points the data at the primary without undoing anything that was replayed. WAL after the fork point that was received
    /// but not replayed is moved into the work area.
    pub(super) fn follow(
        &mut self,
        found: &Comparison,
        diverged: Option<&Diverged>,
        protected: bool,
    ) -> Result<Done, RejoinError> {
        let mut left = None;
        if let HistoryRelation::Behind { loose: Some(fork), .. } = &found.relation {
            let job = self.job;
            let proof = match self.prover(job).unreplayed(*fork)? {
                Ok(proof) => proof,
                Err(why) => return self.rebuild_instead(diverged, &RejoinError::Failed(why), None),
            };
            let room = Room::make(&self.job.data_dir)?;
            let kept = room.kept(&unused_stamp(&room));
            if protected {
                self.step(Step::Save);
                self.keep_copy((&room, &kept), &found.own, 0, diverged)?;
            }
            if let Some(diverged) = diverged {
                self.report_loss(diverged, &kept)?;
            }
            move_wal(&job.data_dir, &proof, found.own.control.segment_bytes, &kept.join("wal"))?;
            left = Some(kept);
        }
        self.step(Step::PutBack);
        self.point(&found.theirs, found.archive.as_ref())?;
        match left {
            Some(kept) => self.done(Method::Follow, kept),
            None => Ok(Done { method: Method::Follow, loss: None, kept: None, open_by: None }),
        }
    }

    /// Writes the settings that make the data a standby of the new primary.
    pub(super) fn point(&mut self, theirs: &History, archive: Option<&Archive>) -> Result<(), RejoinError> {
        let job = self.job;
        let data = &job.data_dir;
        let former = settings::get(data, "primary_conninfo")?.unwrap_or_default();
        let read = |name| setting(self.tools, data, name, None).unwrap_or_default();
        let naming = Naming {
            cluster_name: read("cluster_name"),
            synchronous_standby_names: read("synchronous_standby_names"),
        };
        // If PostgreSQL never ran here, no other member knows it by its `cluster_name`.
        let naming = if data.join("postmaster.opts").exists() { naming } else { Naming::default() };
        let name = naming.name(&former, &job.member);
        let conninfo = job.primary_connector.conninfo().to_primary_conninfo(&former, &name);
        let mut changes = vec![("primary_conninfo", Some(conninfo.as_str()))];
        let slot = settings::get(data, "primary_slot_name")?.filter(|slot| !slot.is_empty());
        match slot.as_deref() {
            Some(NO_SLOT) => changes.push(("primary_slot_name", None)),
            Some(slot) => {
                if let Err(why) = self.primary.make_slot(slot, false) {
                    // The daemon makes sure that the standby streams even without the slot.
                    (self.on_news)(News::Note(format!(
                        "could not create the replication slot {slot} on the primary: {why}"
                    )));
                }
            }
            None => {}
        }
        let lines: Vec<_> = theirs.iter().map(|line| line.timeline).collect();
        let of_other_file =
            settings::get(data, "restore_command")?.is_none_or(|value| is_of_other_file(&value));
        let command = archive.map(|archive| limited_to(&lines, archive.command(), of_other_file));
        if let Some(command) = &command {
            changes.push(("restore_command", Some(command)));
        }
        settings::set(data, &changes)
    }
}

/// Moves the segments from the fork point on into a directory. The last one goes first, so that an interruption leaves no hole.
fn move_wal(
    data: &Path,
    proof: &UnreplayedProof,
    segment_bytes: u64,
    into: &Path,
) -> Result<(), RejoinError> {
    let wal = data.join("pg_wal");
    let first = proof.fork().0 / segment_bytes;
    saved::save_wal(data, into, first, segment_bytes)?;
    let files = saved::wal_files(&wal, segment_bytes).map_err(at("could not read", &wal))?;
    for (name, ..) in files.iter().rev().filter(|(.., number)| *number >= first) {
        copy::remove_file(&wal.join(name)).map_err(at("could not remove", &wal.join(name)))?;
    }
    copy::flush_dir(&wal).map_err(at("could not fsync", &wal))
}
