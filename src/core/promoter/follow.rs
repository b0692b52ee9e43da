//! Following the winner: a standby attaches to the announced primary, unless its data went past the
//! fork.

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::core::{BootNanos, MemberView, Nanos, Plant, planted};
use crate::events::{
    Announcement, Deadline, Decision, Event, FollowOutcome, HistoryCheck, Observation, ProbeReport, Term,
    Verdict,
};
use crate::prelude::*;
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};

/// A PostgreSQL without a receiver for so many heartbeats is not about to attach by itself.
const UNATTACHED_HEARTBEATS: u64 = 2;

/// So long are winners waited for whom nobody told of, before a standby is refused without them; and at least so long
/// as a slow disk may hold an answer back.
const DOUBT_HEARTBEATS: u64 = 10;
const DOUBT_MIN: Nanos = Nanos::from_millis(10_000);

/// The last attempt to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Following {
    pub(super) term: Term,
    pub(super) under_way: bool,
    pub(super) due_at: BootNanos,
    pub(super) refused: bool,
}

/// The follower: what it tried, and what it knows of the winner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    pub(super) following: Option<Following>,
    /// Since when the local standby has no WAL receiver.
    pub(super) unattached_since: Option<BootNanos>,
    /// Since when the line of the local data can't be told, though it may yet be.
    pub(super) doubt_since: Option<BootNanos>,
    /// The winner whose PostgreSQL was last seen, by this process, to write.
    pub(super) seen_writing: Option<Term>,
    /// The record of the last winner that was learned, or of the start.
    pub(super) learned_in: Seq,
}

impl Follower {
    pub(super) fn observe(&mut self, l: &MemberView, observation: &Observation) {
        match observation {
            Observation::ProbeCompleted { target, report: ProbeReport::Answered(a), .. }
                if *target == l.me() =>
            {
                let since = self.doubt_since.or(self.is_heard(l).then_some(l.now));
                self.doubt_since = since.filter(|_| l.in_doubt());
                let since = self.unattached_since.unwrap_or(l.now);
                self.unattached_since = (a.in_recovery && !a.receiver).then_some(since);
            }
            Observation::ProbeCompleted { target, report, .. } if l.primary() == Some(*target) => {
                // What was seen counts until the next look says otherwise, or nothing.
                let writes = |w: &&Announcement| match report {
                    ProbeReport::Answered(a) => {
                        let line = (a.system_id, a.timeline);
                        !a.in_recovery && line == (w.system_id, Some(w.lineage.timeline))
                    }
                    _ => false,
                };
                self.seen_writing = l.announced().filter(writes).map(|w| w.term);
            }
            Observation::PostmasterSeen { .. } | Observation::PostmasterGone { .. } => {
                self.unattached_since = None;
            }
            Observation::FollowCompleted { term, outcome, .. } => {
                if let Some(f) = self.following.as_mut().filter(|f| f.term == *term) {
                    f.under_way = false;
                    f.due_at = l.after(Nanos(2 * l.settings.retry_interval.0));
                    f.refused = matches!(outcome, FollowOutcome::Diverged { .. });
                }
            }
            _ => {}
        }
    }

    /// Whether somebody has heard this process since it learned what left it in doubt: with each heartbeat, it asks.
    fn is_heard(&self, l: &MemberView) -> bool {
        l.settings.others().filter_map(|m| l.heartbeat(m)).any(|h| {
            let mark = h.heard_flushed.get(usize::from(l.me().0));
            mark.is_some_and(|m| m.incarnation == l.process.incarnation && m.seq >= self.learned_in)
        })
    }

    pub(super) fn apply(&mut self, l: &MemberView, seq: Seq, decision: &Decision) {
        match decision {
            Decision::FollowOrdered { term, .. } => {
                let due_at = l.after(Nanos(2 * l.settings.follow_timeout.0));
                self.following = Some(Following { term: *term, under_way: true, due_at, refused: false });
            }
            Decision::FollowRefused { term, .. } => {
                let due_at = l.after(Nanos(10 * l.settings.retry_interval.0));
                self.following = Some(Following { term: *term, under_way: false, due_at, refused: true });
            }
            Decision::AnnouncementAdopted(a) => {
                self.learned_in = seq;
                // What was in doubt may be told now, or by the next look.
                self.doubt_since = None;
                // One that is older than the newest may show where the data left.
                let newest = a.term == l.announced_term();
                self.following = self.following.filter(|f| !newest && !f.refused);
            }
            _ => {}
        }
    }
}

impl Promoter {
    pub(super) fn decide_follow(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::ProbeCompleted { target, .. } if *target == self.view.me() => self.follow(out),
            Observation::DeadlinePassed(Deadline::FollowDue) => self.follow(out),
            Observation::FreezeCompleted { term, .. } => {
                self.confirm_frozen_line(*term, out);
                self.follow(out);
            }
            // R3: the WAL itself shows the line, where no WAL receiver does: it may have come from the archive.
            Observation::HistoryChecked(HistoryCheck::Matches { term }) => {
                let view = &self.view;
                let winner = view.announced().filter(|w| w.term == *term && view.lineage != Some(w.lineage));
                if let Some(winner) = winner.filter(|_| !view.left_history() && view.tenure.is_none()) {
                    out.push(decided(Decision::LineageConfirmed(winner.lineage)));
                }
            }
            // E3: it must not go on streaming from there either.
            Observation::FollowCompleted { term, outcome: FollowOutcome::Diverged { .. }, .. }
                if self.view.announced().is_some_and(|w| w.term == *term) =>
            {
                out.push(decided(Decision::FollowRefused { term: *term, past_fork_bytes: None }));
            }
            Observation::FollowCompleted {
                term, outcome: FollowOutcome::Streaming { timeline, .. }, ..
            } => {
                // One that ended late followed an older winner.
                if let Some(winner) = self.view.announced().filter(|w| w.term == *term) {
                    let new = self.view.lineage != Some(winner.lineage);
                    if winner.lineage.timeline == *timeline && winner.primary != self.view.me() && new {
                        out.push(decided(Decision::LineageConfirmed(winner.lineage)));
                    }
                }
            }
            _ => {}
        }
    }

    /// E3: PostgreSQL may have gone over to a winner's line that was not confirmed yet. What proves that, whom it streams
    /// from, ends with a restart of this daemon, or as it catches up from another standby.
    fn confirm_frozen_line(&self, term: Term, out: &mut Vec<Event>) {
        let l = &self.view;
        let line = l.frozen_position(term).map(|p| p.lineage).filter(|line| l.lineage != Some(*line));
        // What a winner is promoted from stays as it was ordered, whatever ends late (E8).
        if let Some(line) = line.filter(|_| l.tenure.is_none()) {
            out.push(decided(Decision::LineageConfirmed(line)));
        }
    }

    pub(super) fn answer_follow(&self, decision: &Decision, out: &mut Vec<Event>) {
        if let Decision::AnnouncementAdopted(_) = decision {
            self.follow(out);
        }
    }

    /// E8: only after the announcement do others follow.
    fn follow(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let Some(winner) = l.announced().filter(|a| a.primary != l.me()) else { return };
        let Some(answer) = l.answer().filter(|a| a.in_recovery && a.system_id == winner.system_id) else {
            return;
        };
        if l.tenure.is_some() || self.orders.fencing {
            return;
        }
        // Already there: told so by a process before this one, or set up, or rebuilt, by the operator.
        let strange = l.lineage.is_none() && !l.diverged()
            || self.cannot_have_made(winner.lineage.timeline)
            || l.former_data_cannot_stream(winner);
        let there = strange && l.foreign_history.is_none() && l.streams_line_of(winner);
        if there {
            // What its data is does not depend on whether an election goes on.
            out.push(decided(Decision::LineageConfirmed(winner.lineage)));
        }
        if self.election_in_the_way() {
            return;
        }
        let thaws = planted(Plant::ThawsForOldPrimary);
        let frozen = l.freeze.as_ref().is_some_and(|f| f.term <= winner.term || thaws);
        if l.freeze.is_some() && !frozen {
            // E2: promised to attach to nobody but a winner of a higher term.
            return;
        }
        if (there || l.lineage == Some(winner.lineage)) && !frozen && !self.is_detached() {
            return;
        }
        if there {
            return out.push(decided(Decision::FollowOrdered { term: winner.term, primary: winner.primary }));
        }
        if !self.sees_as_primary(winner) {
            return;
        }
        let right_timeline = answer.streaming && answer.timeline == Some(winner.lineage.timeline);
        let set_up = l.lineage.is_none() && right_timeline && !frozen;
        if set_up && l.before_any_fork() {
            // It streams already, as the operator set it up: nothing is changed.
            out.push(decided(Decision::LineageConfirmed(winner.lineage)));
            return;
        }
        if self.follower.following.is_some_and(|f| self.now() < f.due_at) {
            return;
        }
        // E4: until replay has reached its end, a restarted standby under-reports how far it went.
        if !l.settled() {
            return;
        }
        // E3: a freeze is under way, which tells where it stands, and whose line it is on.
        if self.orders.freezing {
            return;
        }
        // E3: where the data left can't be told yet.
        if l.past_fork_bytes().is_none() && self.waits_in_doubt() {
            return;
        }
        // E3: the last probe does not tell what its receiver got since, maybe from a member that was promoted and
        // never announced: it is stopped and looked at before it is attached to another line.
        let switches = l.lineage != Some(winner.lineage) && !l.diverged();
        if switches && l.frozen_at().is_none() {
            if !self.may_attach_yet() {
                let nonce = l.process.nonce;
                let promised = Decision::FreezePromised { term: winner.term, candidate: l.me(), nonce };
                out.push(decided(promised));
            }
            return;
        }
        let told = self.follower.following.is_some_and(|f| f.refused);
        let past_fork_bytes = l.past_fork_bytes();
        let unknown = l.lineage.is_none() && !l.diverged();
        // E3: a log that was lost does not know how its data got there.
        let unknown = unknown && l.before_any_fork();
        if !l.diverged() && (past_fork_bytes == Some(0) || unknown) {
            out.push(decided(Decision::FollowOrdered { term: winner.term, primary: winner.primary }));
        } else if !told {
            out.push(decided(Decision::FollowRefused { term: winner.term, past_fork_bytes }));
        }
    }

    /// E3, E8: what a log, or a third member, tells of a winner may be over: its PostgreSQL may have been rebuilt since, and
    /// stream another history that bears the same number. It writes now, and on that timeline, as a probe or its own daemon
    /// says; on a later one it won again, and that is yet to be heard.
    fn sees_as_primary(&self, winner: &Announcement) -> bool {
        let said = self.view.heartbeat(winner.primary).and_then(|h| h.postgres);
        self.follower.seen_writing == Some(winner.term)
            || said
                .is_some_and(|p| p.in_recovery == Some(false) && p.timeline == Some(winner.lineage.timeline))
    }

    /// E3: timeline numbers collide. A member's own data is on its lineage's timeline, or on the next
    /// one, if it ordered a promotion that was not announced; a higher one came from elsewhere.
    fn cannot_have_made(&self, timeline: crate::events::Timeline) -> bool {
        let own = u32::from(self.view.diverged());
        self.view.lineage.is_some_and(|mine| mine.timeline.0 + own < timeline.0)
    }

    /// A PostgreSQL that was just started connects to its upstream a moment later than it answers: the operator may
    /// have rebuilt it, and detached it would not tell that any more.
    fn may_attach_yet(&self) -> bool {
        let patience = UNATTACHED_HEARTBEATS * self.settings().heartbeat_interval.0;
        self.follower.unattached_since.is_some_and(|since| self.now().nanos_since(since) < patience)
    }

    /// Winners are missing and were asked for, or one is about to be announced; whoever knows may be heard later, or never.
    fn waits_in_doubt(&self) -> bool {
        let patience = (DOUBT_HEARTBEATS * self.settings().heartbeat_interval.0).max(DOUBT_MIN.0);
        self.view.in_doubt()
            && self.follower.doubt_since.is_none_or(|since| self.now().nanos_since(since) < patience)
    }

    /// M4: nothing that this log knows of keeps it from streaming, and yet it has not streamed for as long as following
    /// may take. A freeze may have been forgotten with the end of a log, have taken effect after the order to follow, or
    /// been the last deed of the process before; or its own upstream is gone (a cascade). Who may have promised more
    /// than its log holds stays as it is until it is registered anew, and below no term that it knows to be frozen for.
    fn is_detached(&self) -> bool {
        let l = &self.view;
        let patience = self.settings().follow_timeout.0;
        l.verdict == Verdict::Reachable
            && l.registered()
            && l.paused.is_none()
            && l.term_frozen <= l.announced_term()
            && self.follower.unattached_since.is_some_and(|since| self.now().nanos_since(since) >= patience)
    }

    /// While this member stands or promotes, it does not attach to an older primary.
    fn election_in_the_way(&self) -> bool {
        !matches!(self.candidate.phase, Phase::Idle | Phase::Asking { .. } | Phase::Planned { .. })
            || self.view.verdict.is_down()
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
