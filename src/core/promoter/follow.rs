//! Following the winner: a standby attaches to the announced primary, unless its WAL extends past the fork.

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::data::Origin;
use crate::instances::past_first_fork;
use crate::{BootNanos, MemberView, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Deadline, Decision, Event, FollowOutcome, HistoryCheck, Lineage, Lsn, Observation,
    ProbeReport, Term, Verdict,
};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// A standby that has had no WAL receiver for this many heartbeats is not about to attach by itself.
const UNATTACHED_HEARTBEATS: u64 = 2;

/// The time to wait for the announcements of missing winners before a standby is refused without them. The wait is at least as
/// long as a slow disk may delay a response.
const DOUBT_HEARTBEATS: u64 = 10;
const DOUBT_MIN: Nanos = Nanos::from_millis(10_000);

/// The longest wait for a standby without which no commit completes (Q7).
const REPAIR_AFTER: Nanos = Nanos::from_millis(8_000);

/// The last attempt to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Following {
    pub(super) term: Term,
    pub(super) under_way: bool,
    pub(super) due_at: BootNanos,
    pub(super) refused: bool,
}

/// The follower's state: its last attempt to follow, and its knowledge of the winner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    pub(super) following: Option<Following>,
    /// Since when the local standby has had no WAL receiver.
    pub(super) unattached_since: Option<BootNanos>,
    /// Since when the timeline history of the local data has been undetermined, although it may still become known.
    pub(super) doubt_since: Option<BootNanos>,
    /// The winner whose PostgreSQL instance this process last saw accepting writes.
    pub(super) seen_writing: Option<Term>,
    /// The record of the most recently learned winner, or of the process start.
    pub(super) learned_in: Seq,
}

impl Follower {
    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        match observation {
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(a), .. }
                if *target == view.me() =>
            {
                let since = self.doubt_since.or(self.is_heard(view).then_some(view.now));
                // The time for a comparison counts only while the winner can be queried.
                let can_compare =
                    view.awaits_comparison() && self.seen_writing == Some(view.announced_term());
                self.doubt_since = since.filter(|_| view.in_doubt() || can_compare);
                let since = self.unattached_since.unwrap_or(view.now);
                self.unattached_since = (a.in_recovery && !a.receiver).then_some(since);
            }
            Observation::ProbeCompleted { target, report, .. } if view.primary() == Some(*target) => {
                // The observation holds until the next probe contradicts it or gets no answer.
                let writes = |w: &&Announcement| match report {
                    ProbeReport::Answered(a) => {
                        let line = (a.system_id, a.timeline);
                        !a.in_recovery && line == (w.system_id, Some(w.lineage.timeline))
                    }
                    _ => false,
                };
                self.seen_writing = view.announced().filter(writes).map(|w| w.term);
            }
            Observation::PostmasterSeen { .. } | Observation::PostmasterGone { .. } => {
                self.unattached_since = None;
            }
            Observation::FreezeCompleted { .. } => {
                if let Some(f) = self.following.as_mut().filter(|f| f.under_way) {
                    (f.under_way, f.due_at) = (false, view.after(Nanos(2 * view.settings.retry_interval.0)));
                }
            }
            Observation::FollowCompleted { term, outcome, .. } => {
                if let Some(f) = self.following.as_mut().filter(|f| f.term == *term) {
                    f.under_way = false;
                    let retries = if view.lacks_removed_wal() { 10 } else { 2 };
                    f.due_at = view.after(Nanos(retries * view.settings.retry_interval.0));
                    f.refused = matches!(outcome, FollowOutcome::Diverged { .. });
                }
            }
            _ => {}
        }
    }

    /// Returns whether any peer has heard from this process since it learned the fact that caused the doubt. The process
    /// requests the missing history with each heartbeat.
    fn is_heard(&self, view: &MemberView) -> bool {
        view.settings.others().filter_map(|m| view.heartbeat(m)).any(|h| {
            let mark = h.heard_flushed.get(usize::from(view.me().0));
            mark.is_some_and(|m| {
                m.incarnation == view.process.incarnation && m.seq >= view.reported(self.learned_in)
            })
        })
    }

    pub(super) fn apply(&mut self, view: &MemberView, seq: Seq, decision: &Decision) {
        match decision {
            Decision::FollowOrdered { term, .. } => {
                let due_at = view.after(Nanos(2 * view.settings.follow_timeout.0));
                self.following = Some(Following { term: *term, under_way: true, due_at, refused: false });
            }
            Decision::FollowRefused { term, .. } => {
                let due_at = view.after(Nanos(10 * view.settings.retry_interval.0));
                self.following = Some(Following { term: *term, under_way: false, due_at, refused: true });
            }
            Decision::AnnouncementAdopted(a) => {
                self.learned_in = seq;
                // The doubt may be resolved now, or by the next probe.
                self.doubt_since = None;
                // An announcement older than the newest may show where the data diverged.
                let newest = a.term == view.announced_term();
                self.following = self.following.filter(|f| !newest && !f.refused);
            }
            _ => {}
        }
    }
}

impl Promoter {
    pub(super) fn decide_follow(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::ProbeCompleted { target, .. } if *target == self.view.me() => {
                match self.view.lineage_after_undone_promotion() {
                    Some(unchanged) => out.push(decided(Decision::LineageConfirmed(unchanged))),
                    None => self.follow(out),
                }
            }
            Observation::DeadlinePassed(Deadline::FollowDue) => self.follow(out),
            Observation::HistoryChecked(HistoryCheck::NoDifference { term }) => {
                self.follow_if_known(*term == self.view.announced_term(), out);
            }
            // R3: the stream is the only evidence for the new history, and may end before the next probe.
            Observation::RejoinReported(report) if report.has_rejoined() => {
                let view = &self.view;
                let winner = view
                    .announced()
                    .filter(|it| view.origin() == Origin::Unknown && view.streams_line_of(it));
                out.extend(winner.map(|it| decided(Decision::LineageConfirmed(it.lineage))));
            }
            Observation::FreezeCompleted { term, .. } => {
                self.confirm_frozen_line(*term, out);
                self.follow(out);
            }
            // R3: without a WAL receiver, the WAL itself shows the timeline history. That WAL may have come from the archive.
            Observation::HistoryChecked(HistoryCheck::Matches { term }) => {
                let view = &self.view;
                let winner =
                    view.announced().filter(|w| w.term == *term && view.lineage() != Some(w.lineage));
                if let Some(winner) =
                    winner.filter(|_| !view.left_history() && view.leadership.tenure.is_none())
                {
                    out.push(decided(Decision::LineageConfirmed(winner.lineage)));
                }
            }
            // E3: the standby must also stop streaming from there.
            Observation::FollowCompleted { term, outcome: FollowOutcome::Diverged { .. }, .. }
                if self.view.announced().is_some_and(|w| w.term == *term) =>
            {
                out.push(decided(Decision::FollowRefused { term: *term, past_fork_bytes: None }));
            }
            Observation::FollowCompleted {
                term, outcome: FollowOutcome::Streaming { timeline, .. }, ..
            } => {
                // A late completion belongs to an attempt to follow an older winner.
                if let Some(winner) = self.view.announced().filter(|w| w.term == *term) {
                    let new = self.view.lineage() != Some(winner.lineage);
                    if winner.lineage.timeline == *timeline && winner.primary != self.view.me() && new {
                        out.push(decided(Decision::LineageConfirmed(winner.lineage)));
                    }
                }
            }
            _ => {}
        }
    }

    /// E3: PostgreSQL may have switched to a winner's timeline that is not confirmed yet. The only evidence is the member that
    /// it streamed from, and that evidence is lost when this daemon restarts or catches up from another standby.
    fn confirm_frozen_line(&self, term: Term, out: &mut Vec<Event>) {
        let view = &self.view;
        let line = view.frozen_position(term).map(|p| p.lineage).filter(|line| view.lineage() != Some(*line));
        // A winner's timeline history must stay as it was when the promotion was ordered, even if an operation completes late
        // (E8).
        if let Some(line) = line.filter(|_| view.leadership.tenure.is_none()) {
            out.push(decided(Decision::LineageConfirmed(line)));
        }
    }

    pub(super) fn answer_follow(&self, decision: &Decision, out: &mut Vec<Event>) {
        if matches!(decision, Decision::AnnouncementAdopted(_)) && !self.may_have_reattached() {
            self.follow(out);
        }
    }

    /// E3: a standby reconnects by itself to a primary that has won again. A freeze before the next probe would remove the evidence
    /// of where its new timeline came from.
    fn may_have_reattached(&self) -> bool {
        self.follower.unattached_since.is_some()
            && self.view.voting.freeze.is_none()
            && matches!(&self.view.winners.history[..], [.., before, last] if before.primary == last.primary)
    }

    /// E8: the other members follow a winner only after its announcement.
    fn follow(&self, out: &mut Vec<Event>) {
        self.follow_if_known(false, out);
    }

    /// `is_compared` says that a comparison with the winner has just found no difference.
    fn follow_if_known(&self, is_compared: bool, out: &mut Vec<Event>) {
        let view = &self.view;
        let Some(winner) = view.announced().filter(|a| a.primary != view.me()) else { return };
        let Some(answer) = view.answer().filter(|a| a.in_recovery && a.system_id == winner.system_id) else {
            return;
        };
        if view.leadership.tenure.is_some() || self.orders.fencing {
            return;
        }
        // The standby already streams from the winner: a previous process ordered that, or the operator set it up or rebuilt
        // it.
        let strange = view.origin() == Origin::Unknown
            || self.cannot_have_made(winner.lineage.timeline)
            || view.former_data_cannot_stream(winner);
        let there = strange && !view.origin().is_foreign() && view.streams_line_of(winner);
        if there {
            // The timeline history of the data does not depend on whether an election is in progress.
            out.push(decided(Decision::LineageConfirmed(winner.lineage)));
        }
        if self.election_in_the_way() {
            return;
        }
        let thaws = planted(Plant::ThawsForOldPrimary);
        let frozen = view.voting.freeze.as_ref().is_some_and(|f| f.term <= winner.term || thaws);
        if view.voting.freeze.is_some() && !frozen {
            // E2: this member promised to attach only to a winner of a higher term.
            return;
        }
        if (there || view.lineage() == Some(winner.lineage)) && !frozen && !self.is_detached() {
            return;
        }
        if there {
            return out.push(decided(Decision::FollowOrdered { term: winner.term, primary: winner.primary }));
        }
        if !self.sees_as_primary(winner) {
            return;
        }
        let right_timeline = answer.streaming && answer.timeline == Some(winner.lineage.timeline);
        let set_up = view.lineage().is_none() && right_timeline && !frozen;
        if set_up && view.before_any_fork() {
            // The standby already streams as the operator set it up, so nothing is changed.
            out.push(decided(Decision::LineageConfirmed(winner.lineage)));
            return;
        }
        if self.follower.following.is_some_and(|f| self.now() < f.due_at) {
            return;
        }
        // E4: until replay has reached the end of local WAL, a restarted standby reports too low a position.
        if !view.settled() {
            return;
        }
        // E3: a freeze is in progress, and will report the position and the timeline history.
        if self.orders.freezing {
            return;
        }
        // E3: the point where the data diverged cannot be determined yet.
        if view.past_fork_bytes().is_none() && self.waits_in_doubt(is_compared) {
            return;
        }
        // E3: the WAL receiver may have received more since the last probe, possibly from a member that was promoted and never
        // announced. So the receiver is stopped and the position is checked before the standby attaches to another timeline
        // history.
        let switches = view.lineage() != Some(winner.lineage) && !view.diverged();
        if switches && view.frozen_at().is_none() {
            // R3: the view has the history of the replaced data until the rejoin has seen the standby stream.
            let is_rejoining = self.automatic_rejoin.turns.awaits_streaming(view.me(), self.now());
            let has_no_upstream = self.is_former_primary_at_fork(winner) || self.has_own_timeline(winner);
            if (!self.may_attach_yet() || has_no_upstream) && !is_rejoining {
                let nonce = view.process.nonce;
                let promised = Decision::FreezePromised { term: winner.term, candidate: view.me(), nonce };
                out.push(decided(promised));
            }
            return;
        }
        let notified = self.follower.following.is_some_and(|f| f.refused);
        let past_fork_bytes = view.past_fork_bytes().or_else(|| past_first_fork(view));
        // E3: after a log was lost, the member does not know the timeline history of its data.
        let unknown = view.origin() == Origin::Unknown && view.before_any_fork() && past_fork_bytes.is_none();
        if !view.diverged() && (past_fork_bytes == Some(0) || unknown) {
            out.push(decided(Decision::FollowOrdered { term: winner.term, primary: winner.primary }));
        } else if !notified {
            out.push(decided(Decision::FollowRefused { term: winner.term, past_fork_bytes }));
        }
    }

    /// E3, E8: information about a winner from a log or a third member may be outdated. The winner's PostgreSQL instance may
    /// have been rebuilt since, and may stream another history under the same timeline number. So a probe or the winner's own
    /// daemon must report that it accepts writes now, on the announced timeline. If it is on a later timeline, it has won again
    /// and that announcement is still to arrive.
    fn sees_as_primary(&self, winner: &Announcement) -> bool {
        let said = self.view.heartbeat(winner.primary).and_then(|h| h.postgres);
        self.follower.seen_writing == Some(winner.term)
            || said
                .is_some_and(|p| p.in_recovery == Some(false) && p.timeline == Some(winner.lineage.timeline))
    }

    /// E3: timeline numbers can collide. A member's own data is on its lineage's timeline, or one further for each
    /// promotion that was not announced. Any higher timeline came from elsewhere.
    fn cannot_have_made(&self, timeline: pgfo_events::Timeline) -> bool {
        let own = u32::from(self.view.diverged()).max(self.view.unannounced_count());
        self.view.lineage().is_some_and(|mine| mine.timeline.0.saturating_add(own) < timeline.0)
    }

    /// A standby that has just started answers queries a moment before it connects to its upstream. The operator may have
    /// rebuilt it, and detaching it would remove the evidence of that.
    fn may_attach_yet(&self) -> bool {
        let patience = UNATTACHED_HEARTBEATS * self.settings().heartbeat_interval.0;
        self.follower.unattached_since.is_some_and(|since| self.now().nanos_since(since) < patience)
    }

    /// The former primary of a switchover has no upstream. Data that was rebuilt from the winner would not end at the fork on the parent timeline.
    fn is_former_primary_at_fork(&self, winner: &Announcement) -> bool {
        let view = &self.view;
        let end = view.answer().map(|answer| (answer.timeline, answer.replayed));
        let ends_there = |(parent, fork): (Lineage, Lsn)| {
            view.lineage() == Some(parent) && end == Some((Some(parent.timeline), Some(fork)))
        };
        self.starting.has_returned() && winner.fork().is_some_and(ends_there)
    }

    /// Data that was rewound or rebuilt from the winner would not be on the timeline that this member wrote as the primary.
    fn has_own_timeline(&self, winner: &Announcement) -> bool {
        let view = &self.view;
        let own = view.lineage().map(|own| own.timeline).filter(|own| *own != winner.lineage.timeline);
        view.is_replaced_primary() && own.is_some() && view.answer().is_some_and(|it| it.timeline == own)
    }

    /// Returns whether to keep waiting because announcements are missing and were requested, because a winner is about to be
    /// announced, or because the comparison is pending. A member that has the information may respond later, or never.
    fn waits_in_doubt(&self, is_compared: bool) -> bool {
        let patience = (DOUBT_HEARTBEATS * self.settings().heartbeat_interval.0).max(DOUBT_MIN.0);
        (self.view.in_doubt() || self.view.awaits_comparison() && !is_compared)
            && self.follower.doubt_since.is_none_or(|since| self.now().nanos_since(since) < patience)
    }

    /// M11: returns whether the standby has not streamed for the follow timeout, although this log knows no reason for that. A
    /// freeze may have been lost with the end of a log, may have taken effect after the order to follow, or may have been the
    /// last action of the previous process. Or the standby's own upstream is gone (cascading replication).
    ///
    /// A member that may have promised more than its log holds is left unchanged until it is registered again. A member also
    /// never attaches to a primary below a term that it knows it froze for.
    fn is_detached(&self) -> bool {
        let view = &self.view;
        // E18: its replay may have stopped at damage, which following repairs.
        let is_urgent = view.answer().is_some_and(|a| a.waits_for_wal) && view.is_needed_for_commits();
        let timeout = self.settings().follow_timeout;
        let patience = if is_urgent { timeout.min(REPAIR_AFTER).0 } else { timeout.0 };
        view.primary_status.verdict == Verdict::Reachable
            && view.registered()
            && view.pauses.paused.is_none()
            && view.voting.term_frozen <= view.announced_term()
            && self.follower.unattached_since.is_some_and(|since| self.now().nanos_since(since) >= patience)
    }

    /// While this member runs for election or promotes, it does not attach to an older primary.
    fn election_in_the_way(&self) -> bool {
        !matches!(self.candidate.phase, Phase::Idle | Phase::Asking { .. } | Phase::Planned { .. })
            || self.view.primary_status.verdict.is_down()
    }

    pub(super) fn follow_deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        if let Some(f) = &self.follower.following
            && f.due_at > self.now()
            && !f.refused
        {
            out.push((Deadline::FollowDue, f.due_at));
        }
    }
}
