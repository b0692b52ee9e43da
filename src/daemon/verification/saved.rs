//! The part of the comparison that outlasts the daemon. The times are seconds since 1970.

use pgfo_api::verify::MemberOrigin;
use pgfo_verify::{DIFFERENCES_MAX, Difference, Origin, Pass, Scope};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How often the time of the member's good standing is saved. A recovery is assumed to concern the files that have changed since this
/// long before that time.
const STANDING_SECONDS: i64 = 3600;

/// What distinguishes one run of PostgreSQL on one copy of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) started: i64,
    pub(super) recovered_at: i64,
    pub(super) system_id: i64,
    pub(super) origin: Option<Origin>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    run: Option<Run>,
    /// Whether the files have been compared in that run.
    pub(super) is_checked: bool,
    /// When the member was last seen as the primary or as a streaming standby.
    good_standing_at: Option<i64>,
    /// The pass over the pages that a recovery may have affected.
    pub(super) repair: Option<Pass>,
    pub(super) regular: Option<Pass>,
    /// When the last complete pass began and ended.
    began_at: Option<i64>,
    pub(super) compared_at: Option<i64>,
    pub(super) differences: Vec<Difference>,
    /// When the limit last dropped a difference. Only a later complete pass shows that none is left.
    pub(super) overflowed_at: Option<i64>,
    pub(super) origins: Vec<MemberOrigin>,
}

impl Saved {
    pub(super) fn stored(&self) -> Self {
        let stored = |pass: &Option<Pass>| pass.as_ref().map(Pass::stored);
        let (differences, origins) = (self.differences.clone(), self.origins.clone());
        Self { repair: stored(&self.repair), regular: stored(&self.regular), differences, origins, ..*self }
    }

    pub(super) fn origin(&self) -> Option<Origin> {
        self.run?.origin
    }

    pub(super) fn is_checked_in(&self, started: i64) -> bool {
        self.is_checked && self.run.is_some_and(|run| run.started == started)
    }

    pub(super) fn note_good_standing(&mut self, now: i64) {
        if self.good_standing_at.is_none_or(|at| !(0..STANDING_SECONDS).contains(&(now - at))) {
            self.good_standing_at = Some(now);
        }
    }

    /// Returns whether the run is a new one, whose files have to be compared.
    pub(super) fn note_run(&mut self, run: Run, now: i64) -> bool {
        let before = self.run.replace(run);
        if before == Some(run) {
            return false;
        }
        self.is_checked = false;
        if before.is_some_and(|before| Run { started: run.started, ..before } == run) {
            return true;
        }
        if before.is_some_and(|before| (before.system_id, before.origin) != (run.system_id, run.origin)) {
            (self.regular, self.began_at, self.compared_at) = (None, None, None);
        }
        let since = self.good_standing_at.map(|at| at.min(now) - STANDING_SECONDS);
        let scope = match (since, self.repair.as_ref().map(Pass::scope)) {
            (Some(since), None) => Scope::ChangedSince(since),
            (Some(since), Some(Scope::ChangedSince(unfinished))) => {
                Scope::ChangedSince(since.min(unfinished))
            }
            _ => Scope::All,
        };
        self.repair = Some(Pass::new(scope, now));
        true
    }

    /// Returns the pass that cannot wait for the regular one, if there is any.
    pub(super) fn urgent_pass(&mut self, now: i64) -> Option<&mut Pass> {
        if self.overflowed_at.is_some() && self.differences.len() < DIFFERENCES_MAX {
            self.repair.get_or_insert_with(|| Pass::new(Scope::All, now));
        }
        self.repair.as_mut()
    }

    /// Returns the regular pass if one is due. Each takes at most half of the period, and begins half a period after the last one.
    pub(super) fn regular_pass(&mut self, period: Duration, now: i64) -> Option<&mut Pass> {
        let is_recent = |began_at: i64| (0..(period / 2).as_secs().cast_signed()).contains(&(now - began_at));
        // A few pages that cannot be judged must not keep all others from being compared.
        self.regular.take_if(|pass| pass.obstacle().is_some() && !is_recent(pass.began_at));
        let is_due = self.regular.is_some() || !self.began_at.is_some_and(is_recent);
        is_due.then(|| self.regular.get_or_insert_with(|| Pass::new(Scope::All, now)))
    }

    /// Removes the passes that have ended, and returns whether one has covered everything.
    pub(super) fn finish_passes(&mut self, now: i64) -> bool {
        let stuck =
            self.repair.take_if(|pass| pass.obstacle().is_some() && now - pass.began_at > STANDING_SECONDS);
        self.began_at.take_if(|_| stuck.is_some());
        let ended = [&mut self.repair, &mut self.regular].map(|pass| pass.take_if(|pass| pass.is_complete()));
        ended
            .into_iter()
            .flatten()
            .find(|pass| !pass.is_partial)
            .inspect(|pass| self.note_complete(pass, now))
            .is_some()
    }

    /// A complete pass makes those redundant that began before it.
    pub(super) fn note_complete(&mut self, complete: &Pass, now: i64) {
        (self.began_at, self.compared_at) = (Some(complete.began_at), Some(now));
        self.overflowed_at.take_if(|at| *at < complete.began_at);
        self.repair.take_if(|pass| pass.began_at <= complete.began_at);
        self.regular.take_if(|pass| pass.began_at <= complete.began_at);
    }
}
