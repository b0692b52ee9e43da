//! Replaces the data with a new base backup.

use super::{Done, Run, unused_stamp};
use crate::rejoin::backup_proof::BackupProof;
use crate::rejoin::controldata::ControlData;
use crate::rejoin::discard::Diverged;
use crate::rejoin::divergence::remove_inherited_mark;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::plan::allowed;
use crate::rejoin::room::{Room, data_in};
use crate::rejoin::state::{Phase, State};
use crate::rejoin::{backup, copy, kept, redundant};
use pgfo_events::rejoin::{Method, News, Step};

impl Run<'_> {
    /// Takes a base backup after a failed rewind, if that is allowed. A rewind that has only lost its source is repeated
    /// instead, by the next run.
    pub(super) fn rebuild_instead(
        &mut self,
        diverged: Option<&Diverged>,
        why: &RejoinError,
        state: Option<&State>,
    ) -> Result<Done, RejoinError> {
        if matches!(why, RejoinError::Unreachable(_)) || self.primary.position().is_err() {
            return Err(RejoinError::Failed(format!(
                "{why}; run `pgfo rejoin` again when a primary is reachable"
            )));
        }
        if state.is_none() {
            allowed(Method::BaseBackup, &why.to_string(), self.job, self.allowed)?;
        } else if !self.allowed.rebuild {
            let remedy = "run `pgfo rejoin` again, or run it with --rebuild";
            return Err(RejoinError::Failed(format!(
                "{why}; PostgreSQL cannot start with the data in its current state: {remedy}"
            )));
        }
        (self.on_news)(News::Note(format!("{why}; taking a new base backup instead")));
        self.rebuild(diverged, state)
    }

    /// Replaces the data in the work area, because no repetition of its rewind would be correct.
    pub(super) fn replace_rewound(&mut self, why: String, state: &State) -> Result<Done, RejoinError> {
        self.allow_rebuild();
        allowed(Method::BaseBackup, &why, self.job, self.allowed)?;
        self.rebuild_instead(None, &RejoinError::Failed(why), Some(state))
    }

    /// Takes a base backup into the work area. Nothing else is changed until the backup is complete.
    pub(super) fn rebuild(
        &mut self,
        diverged: Option<&Diverged>,
        state: Option<&State>,
    ) -> Result<Done, RejoinError> {
        let job = self.job;
        let room = match state {
            Some(state) => Room::known(&job.data_dir, state.room.clone())?,
            None => redundant::require_room_for_another(job).and_then(|()| Room::make(&job.data_dir))?,
        };
        let stamp = state.map_or_else(|| unused_stamp(&room), |state| state.stamp.clone());
        let kept = room.kept(&stamp);
        // Free the space used by the copy of an earlier attempt.
        copy::remove(&room.new_data()).map_err(at("could not remove", &room.new_data()))?;
        let old = if state.is_some() { room.work() } else { job.data_dir.clone() };
        self.check(Method::BaseBackup, &old, 0)?;
        if state.is_some() && !kept::is_openable(&kept) {
            let note = "a rewind had already begun to change the old data, so the old data that is kept may be inconsistent";
            (self.on_news)(News::Note(note.to_owned()));
        }
        if let Some(diverged) = diverged {
            self.report_loss(diverged, &kept)?;
        }
        self.step(Step::BaseBackup);
        self.lock.share(true)?;
        let taken = backup::take(self.tools, job, &self.primary, &room, &stamp, self.on_news);
        self.lock.share(false)?;
        let proof = taken?;
        // The mark of a standby or of a backup also applies to its copy.
        if job.source.is_none() && job.copy_command.is_none() {
            remove_inherited_mark(&room.new_data())?;
        }
        let (phase, primary) = (Phase::MovingAside, job.primary.clone());
        let state = State { phase, room: room.path().to_path_buf(), stamp, primary };
        state.save(&job.state_dir)?;
        self.replace_data(&room, &state, proof)
    }

    /// Puts the new copy in the place of the old data.
    pub(super) fn replace_data(
        &mut self,
        room: &Room,
        state: &State,
        _: BackupProof,
    ) -> Result<Done, RejoinError> {
        self.move_aside(room, state)?;
        let state = State { phase: Phase::PuttingBack, ..state.clone() };
        state.save(&self.job.state_dir)?;
        self.put_back(room, &state, Method::BaseBackup)
    }

    /// Moves the old data to the directory in which it is kept.
    pub(super) fn move_aside(&self, room: &Room, state: &State) -> Result<(), RejoinError> {
        // A copy that was made before a failed rewind must stay unchanged.
        let has_copy = kept::is_openable(&room.kept(&state.stamp));
        let old = room.kept(&state.stamp).join(if has_copy { "partly-rewound" } else { "data" });
        self.vacate(room, &old)?;
        Room::relocate(&room.work(), &old)?;
        if data_in(&old).map_err(at("could not read", &old))?.is_empty() {
            copy::remove(&old).map_err(at("could not remove", &old))?;
            // If there was no old data, remove the empty directory. A loss report in it is kept.
            let _kept = std::fs::remove_dir(room.kept(&state.stamp));
        } else if !has_copy && let Ok(control) = ControlData::read(self.tools, &old) {
            // Partly rewound data may no longer be readable.
            kept::make_openable(&room.kept(&state.stamp), &control)?;
        }
        Ok(())
    }
}
