//! Plans an interrupted rewind again, because the primary may have changed.
//!
//! The interrupted run may have overwritten any block that the member's WAL mentions after the planned fork point, with contents that
//! the current primary never had. The next run must copy all of those blocks again, so the fork point never moves forward. It moves
//! back if the current primary has left the member's history earlier. The loss report stores the earliest fork point so far.

use super::{Done, Run};
use crate::rejoin::alias::Alias;
use crate::rejoin::comparison::{HistoryRelation, by_timelines};
use crate::rejoin::discard::{self, Diverged};
use crate::rejoin::error::RejoinError;
use crate::rejoin::own::Own;
use crate::rejoin::room::Room;
use crate::rejoin::state::State;
use crate::rejoin::{kept, plan, saved};
use pgfo_events::Lsn;
use pgfo_events::rejoin::Method;
use std::path::Path;

impl Run<'_> {
    /// Rewinds partly rewound data, or replaces it if no rewind is known to be correct.
    pub(super) fn rewind_again(&mut self, room: &Room, state: &State) -> Result<Done, RejoinError> {
        let job = self.job.with_data_in(&room.work());
        let fork = self.replan(room, &room.kept(&state.stamp));
        match fork.and_then(|fork| self.prove_rewind(room, &job, fork)) {
            Ok(Ok(proof)) => self.rewind_in_room(room, state, proof),
            Ok(Err(why)) => self.replace_rewound(why, state),
            Err(why @ RejoinError::Failed(_)) => self.rebuild_instead(None, &why, Some(state)),
            Err(why) => Err(why),
        }
    }

    /// Prepares the data for another rewind, and returns its fork point.
    fn replan(&mut self, room: &Room, kept: &Path) -> Result<Lsn, RejoinError> {
        let (work, wal) = (room.work(), kept.join("wal"));
        let job = &self.job.with_data_in(&work);
        let unknown = || RejoinError::Failed(format!("the loss report in {} is missing", kept.display()));
        let planned: Lsn =
            kept::reported(kept)?.and_then(|loss| loss.from.parse().ok()).ok_or_else(unknown)?;
        saved::prepare_another_rewind(room, &wal)?;
        let own = Own::inspect(self.tools, job, None)?;
        plan::same_system(job, &self.primary, &own.control)?;
        self.check(Method::Rewind, &work, 0)?;
        self.reveal_common_timeline(&own, planned)?;
        let theirs = self.primary.history(self.primary.position()?.0)?;
        let relation = by_timelines(&own, &self.primary, job, &theirs)?;
        let fork = match relation {
            HistoryRelation::Past { fork, .. } if fork < planned => fork,
            HistoryRelation::Past { .. } | HistoryRelation::Behind { .. } => return Ok(planned),
            HistoryRelation::Unknown { why } => return Err(RejoinError::Failed(why)),
        };
        let apparent_fork = self.prover(job).apparent_fork(&own, fork)?.map_err(RejoinError::Failed)?;
        let alias = Alias::if_needed(&own, (&self.primary, &theirs), apparent_fork)?;
        let needs = self.try_rewind(&work, &own, alias.as_ref())??;
        saved::save_wal(&work, &wal, needs.first_segment, own.control.segment_bytes)?;
        if let Some(diverged) = discard::measure(self.tools, job, &own, &relation)? {
            // R4: the earlier verdict covered less WAL.
            if discard::needs_copy(job, Method::Rewind, &diverged)? && !kept::is_openable(kept) {
                return Err(discard::waits(job, &diverged.found, "partly rewound data cannot be copied"));
            }
            // PostgreSQL cannot start on this data to name its tables.
            self.report_loss(&Diverged { replayed: false, ..diverged }, kept)?;
        }
        Ok(fork)
    }
}
