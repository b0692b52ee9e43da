//! R4: the verdict on diverged WAL that an automatic rejoin would discard. R5: the list of lost commits.
//!
//! Members merge their lists entry by entry. The merge does not depend on the order of messages, so the list needs no leader.

use super::MemberView;
use crate::{BootNanos, Change, Plant, planted};
use pgfo_events::loss::{
    Count, DiscardVerdict, Divergence, Interval, LOSSES_MAX, Limit, LostCommits, Protection, UNKNOWN_FORK,
};
use pgfo_events::{
    Announcement, Answer, Decision, Event, Lineage, Lsn, Message, Observation, OperatorRequest, Record,
};
use pgfo_replay::{Nanos, WallNanos};

/// A standby that was seen streaming may receive WAL for this many heartbeats before the next probe shows that it stopped.
const STREAMING_HEARTBEATS: u64 = 2;

impl MemberView {
    /// R4: decides whether an automatic rejoin may discard this WAL.
    pub fn discard_verdict(&self, found: &Divergence, limit: Limit) -> DiscardVerdict {
        let limit = self.limit_after(found.fork, limit);
        let is_short = found.committed_bytes > 0 && self.is_short_fork(found);
        let is_left_behind =
            found.committed_bytes > 0 && self.predates_takeover() && !self.follows_takeover(found);
        let protection = is_left_behind
            .then_some(Protection::OtherLocation)
            .or_else(|| self.primary_differs().then_some(Protection::PrimaryDiffers))
            .or_else(|| self.unelected(found))
            .or(is_short.then_some(Protection::ShortFork))
            .or_else(|| self.beyond(found, limit));
        protection.map_or(DiscardVerdict::Allowed, DiscardVerdict::Protected)
    }

    /// R8: returns whether the primary's data differs. A rewind would then delete the files that the primary lacks.
    pub fn primary_differs(&self) -> bool {
        self.primary().is_some_and(|primary| self.data_differs(primary))
            && !planted(Plant::RewindsFromDifferingData)
    }

    /// After a lossless fork, a client has only been told of commits that did not wait for a standby. The WAL does not show which
    /// those are, so the span still bounds them. It must cover the commits that wait while a primary is being replaced (Q11).
    fn limit_after(&self, fork: Lsn, limit: Limit) -> Limit {
        if !self.is_lossless_fork(fork) {
            return limit;
        }
        Limit { bytes: u64::MAX, span: limit.span.max(self.replacement_max()) }
    }

    /// Returns the reason if this log does not show that an elected primary wrote all of the WAL.
    fn unelected(&self, found: &Divergence) -> Option<Protection> {
        if self.system_id() != Some(found.system_id) {
            return Some(Protection::OtherSystem);
        }
        if self.keeps_its_data() {
            return Some(Protection::FormerMember);
        }
        if self.followed_promotion(found).is_some() {
            return None;
        }
        let mut lines = self.winners.history.iter().map(|winner| winner.lineage).chain(self.lineage());
        let is_announced = lines.any(|line| self.may_be_on(line) && self.is_timeline_of(line, found));
        if !is_announced
            && !self.has_streamed(found.timeline)
            && !self.may_have_opened(found.timeline, found.timeline_begin)
        {
            return Some(Protection::UnelectedTimeline(found.timeline));
        }
        // A server that is started without `standby.signal` writes on its old timeline.
        let (first_commit, last_commit) = found.commit_times?;
        let is_on_waking = self.was_written_on_waking(Interval { from: first_commit, to: last_commit });
        let is_leased = self.data.elected_until.is_some_and(|until| last_commit <= until);
        let elected = !self.origin().departure().is_unelected && is_on_waking.unwrap_or(is_leased);
        (!elected).then_some(Protection::UnelectedCommits)
    }

    /// Timeline numbers collide (E3), so the timeline must also begin where its winner announced. A winner that could not read its
    /// history file announced position 0.
    fn is_timeline_of(&self, own: Lineage, found: &Divergence) -> bool {
        if own.timeline != found.timeline {
            return false;
        }
        let mut forks = self.winners.history.iter().filter(|it| it.lineage == own).filter_map(|it| it.forked);
        forks.all(|(parent, at)| {
            // E16: an announcement omits the winner's unannounced timelines, each of which took a number.
            let may_begin_later = own.timeline.0.saturating_sub(parent.timeline.0) > 1;
            at == Lsn(0) || at == found.timeline_begin || may_begin_later && at < found.timeline_begin
        })
    }

    /// Returns the reason if the WAL is not known to be within the limit.
    fn beyond(&self, found: &Divergence, limit: Limit) -> Option<Protection> {
        if !found.complete {
            return Some(Protection::UnknownAmount);
        }
        if found.committed_bytes > limit.bytes && !planted(Plant::DiscardsBeyondLimit) {
            return Some(Protection::TooLarge { bytes: found.committed_bytes, max: limit.bytes });
        }
        let commits = found.commit_times.map(|(from, to)| Interval { from, to })?;
        let frozen =
            if self.was_written_on_waking(commits) == Some(true) { self.frozen_during(commits).0 } else { 0 };
        let span = Nanos(commits.length().0 - frozen);
        (span > limit.span).then_some(Protection::TooLong { span, max: limit.span })
    }

    /// R5: returns the losses that the operator has not acknowledged.
    pub fn open_losses(&self) -> impl Iterator<Item = &LostCommits> {
        self.winners.losses.iter().filter(|loss| loss.is_open())
    }

    /// Folds a record before the rest of the view does.
    pub(super) fn fold_losses(&mut self, record: &Record) {
        if self.fold_received_wal(&record.event) {
            let until = later(record.wall, self.settings.unflushed_max());
            self.confirm_elected(self.data.elected_until.map_or(until, |before| before.max(until)));
        }
        match &record.event {
            Event::Observed(Observation::HeartbeatDue { .. }) => self.extend_elected(record.wall),
            event
                if matches!(event, Event::Decided(Decision::ElectionWon { .. }))
                    || self.is_resumption(event) =>
            {
                self.confirm_elected(later(record.wall, self.settings.elected_margin()));
            }
            // The fence is complete (L8). A lease that ended before this process started leaves a gap that it did not observe.
            Event::Decided(Decision::LeaseReleased { term, .. }) => {
                if self.leadership.tenure == Some(*term) && self.has_had_lease() {
                    self.data.elected_until = Some(record.wall);
                }
            }
            Event::Observed(Observation::FenceDated(fence)) if self.has_ended_tenure(fence.ended()) => {
                let ago = record.boot.nanos_since(fence.ended());
                self.extend_elected_to_fence(WallNanos(record.wall.0.saturating_sub_unsigned(ago)));
            }
            // A reboot is a fence that no guard can date.
            Event::Observed(Observation::ProcessStarted(start))
                if start.process.boot_id != self.process.boot_id && self.has_lease_of_this_boot() =>
            {
                self.extend_elected_to_fence(record.wall);
            }
            Event::Decided(Decision::PrimaryAnnounced(winner) | Decision::AnnouncementAdopted(winner)) => {
                self.estimate_loss(winner);
            }
            // A standby that was merely away for a long time has no WAL in common with the primary either.
            Event::Observed(Observation::DivergenceMeasured { found, .. })
                if found.fork == UNKNOWN_FORK && !self.diverged() => {}
            Event::Observed(Observation::DivergenceMeasured { found, .. }) => self.merge_loss(LostCommits {
                member: self.me(),
                fork: found.fork,
                term: self.announced_term(),
                bytes: found.committed_bytes,
                count: found.count(),
                acknowledged: false,
            }),
            Event::Observed(
                Observation::OperatorRequested(OperatorRequest::AcknowledgeLosses(losses))
                | Observation::RequestSubmitted { command: OperatorRequest::AcknowledgeLosses(losses), .. }
                | Observation::MessageReceived { message: Message::Losses(losses), .. },
            ) => losses.iter().for_each(|loss| self.merge_loss(*loss)),
            _ => {}
        }
    }

    /// Returns whether a guard's fence at this time was the end of this member's last tenure.
    fn has_ended_tenure(&self, fenced_at: BootNanos) -> bool {
        match self.leadership.tenure {
            Some(_) => self.has_lease_of_this_boot(),
            // A restarted daemon may hear of its successor before it hears from its guard.
            None => self.local.superseded.is_some() && fenced_at < self.started_at,
        }
    }

    /// Returns whether a lease was valid while this process ran, and is not released.
    fn has_had_lease(&self) -> bool {
        self.leadership.lease.is_some_and(|lease| lease.until > self.started_at)
    }

    /// Returns whether a lease was granted since the host booted, and is not released. It may have expired.
    fn has_lease_of_this_boot(&self) -> bool {
        self.leadership.lease.is_some_and(|lease| lease.until > BootNanos(0))
    }

    /// The guard let the primary write until a deadline whose last extensions may be missing from the log.
    fn extend_elected_to_fence(&mut self, fenced_by: WallNanos) {
        self.data.elected_until = self
            .data
            .elected_until
            .map(|until| fenced_by.clamp(until, later(until, self.settings.unflushed_max())));
    }

    fn extend_elected(&mut self, now: WallNanos) {
        let streams = || {
            self.answer().is_some_and(|answer| answer.streaming)
                && self.lineage() == self.announced().map(|winner| winner.lineage)
        };
        // A pause outlasts a reboot, during which the others may have replaced this primary.
        let is_known = self.has_had_lease() || !self.revision.applies(Change::OnlyWatchedPauseElects);
        if self.lease_is_valid() || self.hands_off() && is_known {
            self.confirm_elected(later(now, self.settings.elected_margin()));
        } else if streams() {
            let unseen = Nanos(STREAMING_HEARTBEATS * self.settings.heartbeat_interval.0);
            self.confirm_elected(later(now, unseen.max(self.settings.unflushed_max())));
        }
    }

    /// Records that an elected primary has written all local WAL so far, and may commit until a time.
    fn confirm_elected(&mut self, until: WallNanos) {
        self.data.elected_until = Some(until);
        if self.revision.applies(Change::ElectedPositionIsRemembered) {
            self.data.elected_lsn = self.answer().and_then(Answer::lsn).or(self.data.elected_lsn);
        }
    }

    /// R4: the margins explain the commits of a postmaster that was already running, but no start, which may have been manual.
    pub(super) fn explains_start(&self, checkpoint: Lsn) -> bool {
        self.data.elected_lsn.is_some_and(|seen| checkpoint < seen)
    }

    /// The old primary may never return to have its WAL read. Its last reported position is a lower bound for the loss.
    fn estimate_loss(&mut self, winner: &Announcement) {
        let replaced = self.announced().filter(|old| old.term < winner.term && old.primary != winner.primary);
        let (Some(old), Some((parent, fork)), Some((term, reported))) =
            (replaced, winner.forked, self.primary_status.primary_lsn)
        else {
            return;
        };
        // A probe may report a position within a record. The old primary's daemon has read where its whole records end (E14).
        let reported = self.announced_wal_end().map_or(reported, |end| end.min(reported));
        if term == old.term && parent == old.lineage && fork != Lsn(0) && reported > fork {
            self.merge_loss(LostCommits {
                member: old.primary,
                fork,
                term: winner.term,
                bytes: reported.bytes_since(fork),
                count: Count::Uncounted,
                acknowledged: false,
            });
        }
    }

    /// A higher count is new information, so it has to be acknowledged again.
    pub(super) fn merge_loss(&mut self, new: LostCommits) {
        if usize::from(new.member.0) >= self.settings.members.len() {
            return;
        }
        match self.winners.losses.iter_mut().find(|known| known.is_same(&new)) {
            Some(known) if new.count.quality() > known.count.quality() => *known = new,
            Some(known) if new.count == known.count => {
                known.acknowledged |= new.acknowledged;
                known.bytes = known.bytes.max(new.bytes);
                known.term = known.term.min(new.term);
            }
            Some(_) => {}
            None => self.winners.losses.push(new),
        }
        // A full list drops its oldest closed entry.
        self.winners.losses.sort_by_key(|loss| (loss.is_open(), loss.term, loss.fork, loss.member));
        if self.winners.losses.len() > LOSSES_MAX {
            self.winners.losses.remove(0);
        }
    }
}

fn later(wall: WallNanos, by: Nanos) -> WallNanos {
    WallNanos(wall.0.saturating_add_unsigned(by.0))
}
