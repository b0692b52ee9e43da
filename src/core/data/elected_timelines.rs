//! R4: PostgreSQL can follow its upstream onto a new timeline without its daemon seeing that. Only the winner's log can then tell
//! the timeline from a restore or a manual promotion, so the winner reports it to the other members.

use super::origin::Origin;
use super::state::Transition;
use crate::{MemberView, Plant, planted};
use pgfo_events::loss::Divergence;
use pgfo_events::{ElectedTimeline, Lsn, Timeline, TimelineMark, Unelectable};

impl MemberView {
    /// Returns the timeline of the running standby, if this member has written it, or the log cannot say who has.
    pub fn timeline_to_identify(&self) -> Option<Timeline> {
        let seen = self.answer().filter(|it| it.in_recovery && self.leadership.tenure.is_none())?.timeline?;
        let is_unexplained =
            self.lineage().map_or(!self.before_any_fork() && self.announced().is_some(), |own| {
                own.timeline < seen && self.diverged()
            });
        (is_unexplained || self.own_announced_fork(seen).is_some()).then_some(seen)
    }

    /// Returns the fork of the data's timeline, if this member has announced it.
    fn own_announced_fork(&self, timeline: Timeline) -> Option<Lsn> {
        let own = self.lineage().filter(|it| it.timeline == timeline && !self.left_history())?;
        let winner =
            self.winners.history.iter().find(|it| it.term == own.opened && it.primary == self.me())?;
        Some(winner.fork()?.1)
    }

    /// Folds what the WAL of such a timeline begins with.
    pub(crate) fn see_mark(&mut self, mark: TimelineMark) {
        self.data.state.apply(Transition::MarkRead(mark));
        let read =
            self.data.state.unannounced.and_then(|own| own.read).filter(|it| it.timeline == mark.timeline);
        let is_own = matches!(self.origin(), Origin::OwnPromotions { .. })
            && self.may_have_opened(mark.timeline, mark.begin);
        let fork =
            read.filter(|_| is_own).map(|it| it.left.lsn).or_else(|| self.own_announced_fork(mark.timeline));
        if let Some((fork, elected_until)) = fork.zip(self.data.elected_until)
            && self.data.state.rewind.is_none()
        {
            self.data.state.apply(Transition::Opened(ElectedTimeline { mark, fork, elected_until }));
        }
    }

    /// Returns whether only another member's report can explain the data's timeline. That report says who opened the timeline, but not
    /// who was started on it later.
    pub(crate) fn is_on_reported_timeline(&self) -> bool {
        let state = &self.data.state;
        state.mark.is_some_and(|mark| {
            state.opened_timelines.iter().all(|it| it.mark != mark)
                && self.lineage().is_none_or(|own| own.timeline < mark.timeline)
        })
    }

    /// Returns the timelines that this member has opened, while another member may be on one of them.
    pub(crate) fn elected_timelines(&self) -> &[ElectedTimeline] {
        let may_have_followed = |member| {
            self.heartbeat(member).is_some_and(|it| {
                matches!(
                    it.electable,
                    Err(Unelectable::Diverged | Unelectable::LineageUnknown | Unelectable::PostgresDown)
                )
            })
        };
        let known = &self.data.state.opened_timelines;
        let is_needed = !known.is_empty() && self.settings.others().any(may_have_followed);
        if is_needed { known } else { &[] }
    }

    /// Returns the timeline of another member that explains all of this diverged WAL.
    pub(crate) fn followed_promotion(&self, found: &Divergence) -> Option<&ElectedTimeline> {
        let own = self.data.state.mark.filter(|it| {
            (it.timeline, it.begin) == (found.timeline, found.timeline_begin) && !self.has_strayed()
        })?;
        let mut reported = self
            .settings
            .others()
            .filter_map(|member| self.heartbeat(member))
            .flat_map(|it| &it.extensions.opened_timelines);
        let is_promotion =
            self.winners.history.iter().any(|it| it.fork().is_some_and(|(_, at)| at == found.fork));
        // A server that is started without `standby.signal` goes on writing the same timeline, from any position and at any time.
        reported.find(|it| {
            (it.mark == own || planted(Plant::AnyTimelineIsElected))
                && (is_promotion || found.fork == it.fork)
                && found.commit_times.is_none_or(|(_, last)| last <= it.elected_until)
        })
    }
}
