//! R2: tracks the reports of all members' rejoins, so that an automatic rejoin waits for its turn.

use crate::{BootNanos, Nanos};
use alloc::collections::BTreeMap;
use pgfo_events::MemberId;
use pgfo_events::rejoin::{News, RejoinReport, RunId, SILENCE_MAX, STUCK_AFTER, Step};
use serde::{Deserialize, Serialize};

/// The latest report of a rejoin that has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Reported {
    run: RunId,
    at: BootNanos,
    advanced_at: BootNanos,
    /// The current step and the bytes that it has copied, or `None` while the rejoin is still planning.
    work: Option<(Step, u64)>,
}

impl Reported {
    fn makes_progress(&self, now: BootNanos) -> bool {
        let within = |at: BootNanos, limit: Nanos| now.nanos_since(at) < limit.0;
        within(self.at, SILENCE_MAX) && within(self.advanced_at, STUCK_AFTER)
    }
}

/// The rejoins that are in progress, including this member's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct RejoinTurns(BTreeMap<MemberId, Reported>);

impl RejoinTurns {
    pub(super) fn note(&mut self, member: MemberId, report: &RejoinReport, now: BootNanos) {
        let last = self.0.get(&member).copied();
        let before = last.filter(|last| last.run == report.run);
        let worked = before.and_then(|before| before.work);
        let work = match report.news {
            News::Step(step) => Some((step, 0)),
            News::Progress(progress) => Some((progress.step, progress.done_bytes)),
            News::Busy(Some(step)) => worked.filter(|(of, _)| *of == step).or(Some((step, 0))),
            News::Busy(None) | News::Plan(_) | News::Note(_) => worked,
            News::Result(_) => return self.0.retain(|_, reported| reported.run != report.run),
        };
        // A dry run must not hide a run that changes data.
        if work.is_none() && last.is_some_and(|last| last.work.is_some() && last.makes_progress(now)) {
            return;
        }
        let advanced_at = before.filter(|_| worked == work).map_or(now, |before| before.advanced_at);
        self.0.insert(member, Reported { run: report.run, at: now, advanced_at, work });
    }

    /// Returns whether the rejoin of a member has started PostgreSQL, and waits for it to stream.
    pub(super) fn awaits_streaming(&self, member: MemberId, now: BootNanos) -> bool {
        self.0
            .get(&member)
            .is_some_and(|it| it.makes_progress(now) && matches!(it.work, Some((Step::Start, _))))
    }

    /// Returns whether another rejoin has to wait. A stopped PostgreSQL has no WAL position, and each copy loads the primary's
    /// disk and network.
    pub(super) fn is_taken(&self, now: BootNanos) -> bool {
        let only_starts = |reported: &Reported| matches!(reported.work, Some((Step::Start, _)));
        self.0.values().any(|reported| reported.makes_progress(now) && !only_starts(reported))
    }
}
