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

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
    const STORED: &str = r#"{"run":{"started":5,"recovered_at":6,"system_id":7,"origin":{"is_rewind":true,"at":900}},"is_checked":true,
        "good_standing_at":10000,"repair":null,"began_at":1000,"compared_at":2000,"overflowed_at":null,
        "regular":{"scope":"all","began_at":9000,"is_at_end":false,"postponed":[],"why_postponed":null,"has_gaps":false,"is_partial":false,
            "last":[{"tablespace":1663,"database":5,"kind":"main","filenode":1259,"segment":0},3],"done_bytes":8192,"total_bytes":65536},
        "differences":[{"standby":"b","primary":"a","wrong":"b","problem":"file-missing","database":"shop","relation":"public.t",
            "path":"base/5/9","first_block":0,"last_block":0,
            "extent":{"file":{"tablespace":1663,"database":5,"kind":"main","filenode":9,"segment":0},"first":0,"pages":1}}],
        "origins":[{"member":"a","origin":null}]}"#;

    #[test]
    fn the_stored_form_is_read_and_written_unchanged() {
        let saved: Saved = serde_json::from_str(STORED).unwrap();
        assert_eq!(
            serde_json::to_value(saved.stored()).unwrap(),
            serde_json::from_str::<serde_json::Value>(STORED).unwrap()
        );
    }

    #[test]
    fn a_restart_needs_the_files_a_crash_the_recent_pages_and_new_data_a_new_pass() {
        let mut saved: Saved = serde_json::from_str(STORED).unwrap();
        let mut start = |change: fn(&mut Run)| {
            let mut run = saved.run.unwrap();
            change(&mut run);
            saved.note_run(run, 20_000);
            (saved.is_checked, saved.repair.as_ref().map(Pass::scope), saved.compared_at)
        };
        let recent = Some(Scope::ChangedSince(10_000 - STANDING_SECONDS));
        assert_eq!(start(|_| {}), (true, None, Some(2000)));
        assert_eq!(start(|run| run.started += 1), (false, None, Some(2000)));
        assert_eq!(start(|run| run.recovered_at += 1), (false, recent, Some(2000)));
        assert_eq!(start(|run| run.origin = None), (false, recent, None));

        saved.note_complete(&Pass::new(Scope::All, 20_000), 20_001);
        assert!(saved.repair.is_none() && saved.regular_pass(WEEK, 300_000).is_none());
        assert!(saved.regular_pass(WEEK, 330_000).is_some());
    }
}
