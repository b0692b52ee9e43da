//! Pauses: no votes are cast while a primary's daemon is away, and no pause outlasts its reason (M3).

use super::Voter;
use crate::{Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, MemberId, PauseId, PlannedPause, Term, Verdict};

impl Voter {
    /// M3: agrees only if a lease for that term could be granted as well. A member that voted for another candidate must not
    /// let the guard disarm.
    pub(super) fn agree_to_pause(&self, from: MemberId, pause: PauseId, out: &mut Vec<Event>) {
        let view = &self.view;
        let from_primary =
            pause.primary == from && view.primary() == Some(from) && view.announced_term() == pause.term;
        // A primary that is not a voter does not count toward the quorum, but its own pause must outlive its daemon.
        let mine = from == view.me();
        let able = (mine || view.votes(view.me())) && view.registered() && !view.health.log_stalled;
        let voted_on = view.voting.voted.is_some_and(|v| v.ask.term > pause.term && v.candidate != from);
        let promised_on = view.valid_promise().is_some_and(|p| p.holder != from);
        // A delayed request may arrive after the event that would have ended the pause.
        let down = view.primary_status.verdict == Verdict::ConfirmedDown && view.pauses.paused != Some(pause);
        // A request for an older pause than the one that this member holds is late too. The event that ends the older pause
        // would then also end the newer one.
        let older = view.pauses.paused.is_some_and(|p| p > pause) && !planted(Plant::OlderPauseAgreed);
        let over = down
            || older
            || pause.term <= view.voting.released
            || view.pauses.resumed.is_some_and(|r| r >= pause);
        if from_primary && able && !voted_on && !promised_on && !over {
            out.push(Event::Decided(Decision::PauseAgreed(pause)));
        }
    }

    /// M3: a member that was not paused itself also records the end, so that it can inform members that missed it.
    pub(super) fn hear_resumed(&self, upto: PauseId, out: &mut Vec<Event>) {
        if self.view.pauses.resumed < Some(upto) {
            out.push(Event::Decided(Decision::PauseEnded(upto)));
        } else {
            self.end_pause(upto, out);
        }
    }

    /// M5: the primary sends the plan before it requests the pause itself, and again when the pause is extended.
    pub(super) fn note_planned(&self, from: MemberId, planned: &Arc<PlannedPause>, out: &mut Vec<Event>) {
        let view = &self.view;
        let pause = planned.pause;
        let is_valid =
            pause.primary == from && pause.term >= view.announced_term() && view.pauses.resumed < Some(pause);
        if is_valid && view.pauses.planned_pause.as_ref() != Some(planned) {
            out.push(Event::Decided(Decision::PausePlanned(Arc::clone(planned))));
        }
    }

    /// M3: the operator's confirmation ends the pause, and the other members are notified.
    pub(super) fn declare_pause_over(&self, out: &mut Vec<Event>) {
        if let Some(pause) = self.view.pause_known().filter(|p| p.primary != self.view.me()) {
            out.push(Event::Decided(Decision::PauseDeclaredOver(pause)));
        }
    }

    /// M3: if the pause's primary receives this message, it is alive, and ends the pause itself.
    pub(super) fn hear_pause_declared_over(&self, pause: PauseId, out: &mut Vec<Event>) {
        if pause.primary != self.view.me() {
            self.hear_resumed(pause, out);
        }
    }

    fn end_pause(&self, upto: PauseId, out: &mut Vec<Event>) {
        if self.view.pauses.paused.is_some_and(|p| p <= upto) {
            out.push(Event::Decided(Decision::PauseEnded(upto)));
        }
    }

    /// M3: a member that knows the pause is over learned that from its primary or saw the event that ends it. It passes the
    /// fact on, because the primary may have lost its log or its tenure since. The primary's own heartbeat does not count: it
    /// overtakes the flush, and a crash would leave the primary as the only paused member.
    pub(super) fn hear_of_pauses(&self, from: MemberId, over: Option<PauseId>, out: &mut Vec<Event>) {
        if let (Some(over), Some(paused)) = (over, self.view.pauses.paused)
            && over.primary == paused.primary
            && over.primary != from
        {
            self.end_pause(over, out);
        }
        // M5: a member that knows only the plan has missed the one message about its end.
        if let (Some(over), Some(planned), None) =
            (over, &self.view.pauses.planned_pause, self.view.pauses.paused)
            && planned.pause <= over
            && ![from, self.view.me()].contains(&over.primary)
        {
            out.push(Event::Decided(Decision::PauseEnded(over)));
        }
    }

    /// M3: ends the pause on the primary's own flushed answer, or when the primary is confirmed down. A member agrees to a
    /// pause only with the announced primary.
    pub(super) fn end_held_pause(&self, out: &mut Vec<Event>) {
        out.extend(self.view.pauses.paused.map(|p| Event::Decided(Decision::PauseEnded(p))));
    }

    /// M3: without leases, no guard is armed whose report would show that this primary's daemon is back and keeps running.
    pub(super) fn end_pause_without_leases(&self, out: &mut Vec<Event>) {
        let back = !self.view.leases() && !self.stopping && !self.view.holds_planned_pause();
        let own = self.view.pauses.paused.is_some_and(|p| p.primary == self.view.me());
        if back && own && self.view.leadership.tenure.is_some() {
            self.end_held_pause(out);
        }
    }

    /// M3: after a flushed release, nothing of that tenure is left that a pause could protect.
    pub(super) fn end_pause_of_released(&self, primary: MemberId, term: Term, out: &mut Vec<Event>) {
        if self.view.pauses.paused.is_some_and(|p| p.primary == primary && p.term <= term) {
            self.end_held_pause(out);
        }
    }

    /// M3: another member waits for this primary in a pause that the primary does not hold, because the primary refused or
    /// forgot the pause, or the request arrived late. The primary ends the pause, with a flush, once nothing of that tenure
    /// runs unguarded.
    pub(super) fn answer_pause(&self, heard: Option<PauseId>, out: &mut Vec<Event>) {
        let view = &self.view;
        let unknown = |p: &PauseId| {
            p.primary == view.me() && view.pauses.paused != Some(*p) && view.pauses.resumed < Some(*p)
        };
        let Some(pause) = heard.filter(|p| unknown(p) && !self.stopping) else { return };
        let over = match view.leadership.tenure {
            Some(term) if term == pause.term => self.guard_armed,
            _ => pause.term <= view.voting.released || view.answer().is_some_and(|a| a.in_recovery),
        };
        if over {
            out.push(Event::Decided(Decision::PauseEnded(pause)));
        }
    }
}
