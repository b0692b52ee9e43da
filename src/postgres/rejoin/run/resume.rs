//! Resumes a rejoin that was interrupted, from the phase that it recorded.

use super::{Done, Run};
use crate::rejoin::backup_proof::{Flaw, Original};
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::plan::{self, allowed};
use crate::rejoin::room::{Room, data_in};
use crate::rejoin::state::{Phase, State};
use crate::rejoin::{alias, consistency, copy, kept};
use pgfo_events::rejoin::{Method, News};
use std::path::Path;

impl Run<'_> {
    /// Resumes an earlier run.
    pub(super) fn go_on(&mut self, state: State) -> Result<Done, RejoinError> {
        let room = Room::known(&self.job.data_dir, state.room.clone())?;
        match state.phase {
            Phase::Aliased => {
                alias::remove(&self.job.data_dir)?;
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::Saving => {
                // Keep a complete copy. It may be the only one left if the operator has replaced the data since.
                let half = room.kept(&state.stamp);
                if !kept::is_openable(&half) {
                    copy::remove(&half).map_err(at("could not remove", &half))?;
                }
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::PuttingBack if nowhere(&self.job.data_dir, &room) => {
                (self.on_news)(News::Note(
                    "the data was removed in the meantime, so the rejoin starts over".to_owned(),
                ));
                State::forget(&self.job.state_dir)?;
                self.begin()
            }
            Phase::Rewinding | Phase::PuttingBack if twice(&self.job.data_dir, &room) => {
                Err(RejoinError::Refused(format!(
                    "an earlier rejoin was interrupted and left its data in {}, but {} now contains other data: move \
                     one of the two away",
                    room.work().display(),
                    self.job.data_dir.display()
                )))
            }
            Phase::Rewinding => {
                room.take_over_missing(&room.work())?;
                self.vacate(&room, &room.work())?;
                if self.job.allowed.always_rebuild {
                    return self.rebuild(None, Some(&state));
                }
                // A base backup that was to replace a failed rewind may be incomplete.
                copy::remove(&room.new_data()).map_err(at("could not remove", &room.new_data()))?;
                self.allow_rebuild();
                self.rewind_again(&room, &state)
            }
            Phase::MovingAside => {
                match Original::read(&self.primary)?.prove(self.tools, &self.primary, &room.new_data())? {
                    Ok(proof) => {
                        let done = self.replace_data(&room, &state, proof)?;
                        self.check_resumed(done)
                    }
                    Err(Flaw { what, .. }) => {
                        let why = format!("the copy that an earlier run has left is {what}");
                        self.allow_rebuild();
                        allowed(Method::BaseBackup, &why, self.job, self.allowed)?;
                        (self.on_news)(News::Note(format!("{why}; taking a new base backup")));
                        // A part of the old data may have been moved already.
                        self.move_aside(&room, &state)?;
                        State::forget(&self.job.state_dir)?;
                        self.rebuild(None, None)
                    }
                }
            }
            Phase::PuttingBack => {
                let method = if room.new_data().exists() { Method::BaseBackup } else { Method::Rewind };
                let done = self.put_back(&room, &state, method)?;
                self.check_resumed(done)
            }
        }
    }

    /// Lets an automatic rejoin replace the data that it has begun to change. That data cannot start, and a base backup keeps it.
    pub(super) const fn allow_rebuild(&mut self) {
        self.allowed.rebuild = self.allowed.may_rebuild();
    }

    /// Checks that data prepared by an earlier run can still follow. The primary may have removed the WAL that the data needs
    /// since then, or may have been replaced by one that never had it.
    fn check_resumed(&mut self, done: Done) -> Result<Done, RejoinError> {
        let job = self.job;
        if !job.allowed.always_rebuild || done.method == Method::BaseBackup {
            self.allow_rebuild();
            if consistency::is_past_fork(self.tools, &self.primary, &job.data_dir)? {
                return self.begin();
            }
            let Some(why) = plan::never_consistent(self.tools, job, &self.primary, &job.data_dir)? else {
                return Ok(done);
            };
            allowed(Method::BaseBackup, &why, job, self.allowed)?;
            (self.on_news)(News::Note(format!("{why}; taking a new base backup instead")));
        }
        // Report the member's original data, which the first run kept.
        let rebuilt = self.rebuild(None, None)?;
        Ok(if done.kept.is_some() { Done { method: rebuilt.method, ..done } } else { rebuilt })
    }
}

fn has_data(dir: &Path) -> bool {
    // A directory that cannot be read may contain anything.
    data_in(dir).map_or(true, |names| names.iter().any(|name| name == "base"))
}

/// Returns whether other data was put into the data directory while the original data is in the work area.
fn twice(data_dir: &Path, room: &Room) -> bool {
    data_dir.join("PG_VERSION").exists() && (has_data(&room.work()) || has_data(&room.new_data()))
}

fn nowhere(data_dir: &Path, room: &Room) -> bool {
    !has_data(data_dir) && !has_data(&room.work()) && !has_data(&room.new_data())
}
