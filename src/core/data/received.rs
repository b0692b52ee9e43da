//! R4: tracks the WAL that the data has received from winners since its timeline was last confirmed.

use super::state::Transition;
use crate::MemberView;
use crate::instances::postgres_of;
use pgfo_events::loss::DiscardVerdict;
use pgfo_events::{
    Answer, Decision, Event, FollowOutcome, Lineage, Observation, ProbeReport, SalvageReport, Timeline,
};

impl MemberView {
    /// Returns whether the data was confirmed on a winner's timeline, or may have got there without writing any WAL itself.
    pub(crate) fn may_be_on(&self, line: Lineage) -> bool {
        let is_followed = !self.left_history() && self.lineage_on(Some(line.timeline)) == Some(line);
        self.lineage() == Some(line)
            || is_followed
            || self.was_streaming(self.local.last_started)
                && !self.has_strayed()
                && self.foreign_history().is_none()
                && !self.is_writable()
            || self.data.state.rewind.is_some_and(|rewind| rewind.onto <= line)
    }

    /// Returns whether the standby has followed its upstream onto this timeline, which that winner may never have announced.
    pub(crate) fn has_streamed(&self, timeline: Timeline) -> bool {
        self.data.state.stream.is_some_and(|stream| stream.timeline == timeline)
            && self.lineage().is_none_or(|own| own.timeline < timeline)
    }

    /// Folds a record before the rest of the view does, and returns whether all commits up to now came from winners.
    pub(crate) fn fold_received_wal(&mut self, event: &Event) -> bool {
        use Observation::{CatchUpCompleted, FollowCompleted};
        match event {
            Event::Decided(Decision::DiscardJudged { verdict: DiscardVerdict::Allowed, .. }) => {
                self.begin_rewind()
            }
            // Data that is partly rewound cannot have been started since.
            Event::Decided(Decision::AutomaticRejoinOrdered { .. })
                if self.local.runs == Some(false) && self.data.state.rewind.is_some() =>
            {
                self.begin_rewind()
            }
            Event::Observed(
                Observation::AutomaticRejoinCompleted { .. } | Observation::ProcessStarted(_),
            ) => {
                self.data.state.apply(Transition::RewindEnded);
            }
            Event::Observed(CatchUpCompleted { outcome, .. } | FollowCompleted { outcome, .. }) => {
                return matches!(outcome, FollowOutcome::Streaming { .. });
            }
            Event::Observed(Observation::SalvageReported {
                report: SalvageReport::Copied { .. }, ..
            }) => return true,
            Event::Observed(Observation::ProbeCompleted {
                target,
                report: ProbeReport::Answered(answer),
                ..
            }) if *target == self.me() && answer.in_recovery => {
                self.see_stream(answer);
                return self.was_streaming(answer.postmaster_started);
            }
            _ => {}
        }
        self.is_rewinding()
    }

    fn see_stream(&mut self, answer: &Answer) {
        let Some(timeline) = answer.timeline.filter(|_| answer.streaming) else { return };
        let postmaster = answer.postmaster_started;
        let is_confirmed = !self.left_history()
            && self.lineage().is_some_and(|own| {
                own.timeline == timeline && self.announced().is_some_and(|it| it.lineage == own)
            });
        // R3: a winner may have taken the ID of a timeline that is already known to be foreign.
        let is_foreign = self.foreign_history().is_some() && !self.is_rewinding();
        if is_foreign || !is_confirmed && !self.receives_from_winner(answer) {
            return;
        }
        // E3: data that was promoted by hand can stream under the same timeline ID, but only after a restart.
        let is_received = is_confirmed || self.was_streaming(postmaster) || self.is_rewinding();
        self.data
            .state
            .apply(Transition::Streamed { postmaster: is_received.then_some(postmaster), timeline });
    }

    /// A WAL receiver also shows "streaming" for a moment if its sender does not have the standby's timeline (E13).
    fn receives_from_winner(&self, answer: &Answer) -> bool {
        let Some(sender) = self.local.sender else { return false };
        let is_shared = postgres_of(self, sender).is_some_and(|theirs| theirs.timeline == answer.timeline);
        let has_advanced = self.answer().is_some_and(|before| {
            before.streaming && before.timeline == answer.timeline && before.lsn() < answer.lsn()
        });
        (is_shared || has_advanced) && self.winners.history.iter().any(|winner| winner.primary == sender)
    }

    fn was_streaming(&self, postmaster: i64) -> bool {
        self.data.state.stream.is_some_and(|stream| stream.postmaster == Some(postmaster))
    }

    fn is_rewinding(&self) -> bool {
        self.data.state.rewind.is_some_and(|rewind| rewind.is_running)
    }

    fn begin_rewind(&mut self) {
        if let Some(onto) = self.announced().map(|winner| winner.lineage) {
            self.data.state.apply(Transition::RewindBegun { onto });
        }
    }
}
