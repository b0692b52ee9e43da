//! R4: PostgreSQL follows its upstream onto a new timeline before any daemon knows of it. If that promotion is interrupted, only
//! the winner's log can tell the timeline from a restore or a manual promotion, so the winner reports it to the other members.

use super::origin::Origin;
use super::state::Transition;
use crate::{Change, MemberView, Plant, planted};
use pgfo_events::loss::Divergence;
use pgfo_events::{AbandonedTimeline, Announcement, HistoryFork, MemberId, Unelectable};

impl MemberView {
    /// Folds what the history file says after an unannounced promotion.
    pub(crate) fn see_fork(&mut self, fork: HistoryFork) {
        self.data.state.apply(Transition::ForkRead(fork));
        if let Some(elected_until) = self.data.elected_until
            && self.origin() == (Origin::OwnPromotions { base: fork.left.lineage })
            && self.may_have_opened(fork.timeline, fork.left.lsn)
            && self.data.state.rewind.is_none()
            && self.leadership.tenure.is_none()
        {
            let (timeline, fork, is_chained) = (fork.timeline, fork.left.lsn, self.unannounced_count() > 1);
            self.data.state.apply(Transition::Abandoned(AbandonedTimeline {
                timeline,
                fork,
                is_chained,
                elected_until,
            }));
        }
    }

    /// Returns the timelines that this member has abandoned, while another member may be on one of them.
    pub(crate) fn abandoned_timelines(&self) -> &[AbandonedTimeline] {
        let may_have_followed = |member| {
            self.heartbeat(member).is_some_and(|it| {
                matches!(
                    it.electable,
                    Err(Unelectable::Diverged | Unelectable::LineageUnknown | Unelectable::PostgresDown)
                )
            })
        };
        let known = &self.data.state.abandoned;
        let is_needed = !known.is_empty()
            && self.applies(Change::HeartbeatDescribesData)
            && self.settings.others().any(may_have_followed);
        if is_needed { known } else { &[] }
    }

    /// Returns the timeline of another member that explains all of this diverged WAL.
    pub(crate) fn followed_promotion(&self, found: &Divergence) -> Option<&AbandonedTimeline> {
        let upstreams = self
            .settings
            .others()
            .filter(|it| self.may_have_streamed_from(*it) || planted(Plant::AnyTimelineIsAbandoned));
        let reported =
            upstreams.filter_map(|member| self.heartbeat(member)).flat_map(|it| &it.extensions.abandoned);
        reported.filter(|_| self.applies(Change::HeartbeatDescribesData) && !self.has_strayed()).find(|it| {
            let begins_there = it.fork == found.timeline_begin
                || it.is_chained && (found.fork..found.timeline_begin).contains(&it.fork);
            // A manual promotion can have the same ID and the same fork, but its commits go on.
            let is_leased = found.commit_times.is_none_or(|(_, last)| last <= it.elected_until);
            it.timeline == found.timeline && begins_there && is_leased
                || planted(Plant::AnyTimelineIsAbandoned)
        })
    }

    /// Returns whether a member is a primary that the data has last followed, or is its configured upstream.
    fn may_have_streamed_from(&self, member: MemberId) -> bool {
        let is_followed = |it: &Announcement| {
            self.lineage().is_none_or(|own| own == it.lineage)
                || self.data.attached == Some(it.term)
                || self.data.state.rewind.is_some_and(|rewind| rewind.onto <= it.lineage)
        };
        self.quorum_commit.standbys.own_upstream == Some(member)
            || self.winners.history.iter().any(|it| it.primary == member && is_followed(it))
    }
}
