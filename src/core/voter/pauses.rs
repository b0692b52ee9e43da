//! Pauses: no votes while a primary's daemon is away, and nothing that outlasts its reason (M3).

use super::Voter;
use crate::core::{Plant, planted};
use crate::events::{Decision, Event, MemberId, PauseId, PlannedPause, Term, Verdict};
use crate::prelude::*;
use alloc::sync::Arc;

impl Voter {
    /// M3: only where a lease of that term could be granted as well: who voted for another must not
    /// let the guard stand down.
    pub(super) fn agree_to_pause(&self, from: MemberId, pause: PauseId, out: &mut Vec<Event>) {
        let l = &self.view;
        let from_primary =
            pause.primary == from && l.primary() == Some(from) && l.announced_term() == pause.term;
        // A primary without a vote counts for nothing in the quorum, but its own pause must outlive its daemon.
        let mine = from == l.me();
        let able = (mine || l.votes(l.me())) && l.registered() && !l.log_stalled;
        let voted_on = l.voted.is_some_and(|v| v.ask.term > pause.term && v.candidate != from);
        let promised_on = l.standing_promise().is_some_and(|p| p.holder != from);
        // One that comes late comes after what would have ended it.
        let down = l.verdict == Verdict::ConfirmedDown && l.paused != Some(pause);
        // So does one that was asked for before the pause that it holds: what ends it would end that one, too.
        let older = l.paused.is_some_and(|p| p > pause) && !planted(Plant::OlderPauseAgreed);
        let over = down || older || pause.term <= l.released || l.resumed.is_some_and(|r| r >= pause);
        if from_primary && able && !voted_on && !promised_on && !over {
            out.push(Event::Decided(Decision::PauseAgreed(pause)));
        }
    }

    /// M3: kept also by who was not paused itself: it can tell who missed it.
    pub(super) fn hear_resumed(&self, upto: PauseId, out: &mut Vec<Event>) {
        if self.view.resumed < Some(upto) {
            out.push(Event::Decided(Decision::PauseEnded(upto)));
        } else {
            self.end_pause(upto, out);
        }
    }

    /// M5: told before the pause itself is asked for, and again where it is prolonged.
    pub(super) fn note_planned(&self, from: MemberId, planned: &Arc<PlannedPause>, out: &mut Vec<Event>) {
        let l = &self.view;
        let pause = planned.pause;
        let stands = pause.primary == from && pause.term >= l.announced_term() && l.resumed < Some(pause);
        if stands && l.planned_pause.as_ref() != Some(planned) {
            out.push(Event::Decided(Decision::PausePlanned(Arc::clone(planned))));
        }
    }

    /// M3: the operator's word ends it, and others are told.
    pub(super) fn vouch_pause_over(&self, out: &mut Vec<Event>) {
        if let Some(pause) = self.view.pause_known().filter(|p| p.primary != self.view.me()) {
            out.push(Event::Decided(Decision::PauseVouchedOver(pause)));
        }
    }

    /// M3: its primary, if it hears this, lives, and ends the pause itself.
    pub(super) fn hear_pause_vouched_over(&self, pause: PauseId, out: &mut Vec<Event>) {
        if pause.primary != self.view.me() {
            self.hear_resumed(pause, out);
        }
    }

    fn end_pause(&self, upto: PauseId, out: &mut Vec<Event>) {
        if self.view.paused.is_some_and(|p| p <= upto) {
            out.push(Event::Decided(Decision::PauseEnded(upto)));
        }
    }

    /// M3: who knows that the pause is over had it from its primary, or saw what ends it, and passes it on: the
    /// primary may have lost its log since, or its tenure. Its own heartbeat is no answer: it overtakes the flush,
    /// and a crash would leave the primary paused alone.
    pub(super) fn hear_of_pauses(&self, from: MemberId, over: Option<PauseId>, out: &mut Vec<Event>) {
        if let (Some(over), Some(paused)) = (over, self.view.paused)
            && over.primary == paused.primary
            && over.primary != from
        {
            self.end_pause(over, out);
        }
    }

    /// M3: the primary's own flushed answer, or its being confirmed down. A pause is agreed to with the announced primary only.
    pub(super) fn end_held_pause(&self, out: &mut Vec<Event>) {
        out.extend(self.view.paused.map(|p| Event::Decided(Decision::PauseEnded(p))));
    }

    /// M3: without leases no guard is armed that would tell that this primary's daemon is back, and stays.
    pub(super) fn end_pause_without_leases(&self, out: &mut Vec<Event>) {
        let back = !self.view.leases() && !self.stopping && !self.view.holds_planned_pause();
        let own = self.view.paused.is_some_and(|p| p.primary == self.view.me());
        if back && own && self.view.tenure.is_some() {
            self.end_held_pause(out);
        }
    }

    /// M3: who released a tenure, flushed, has nothing left of it that a pause could protect.
    pub(super) fn end_pause_of_released(&self, primary: MemberId, term: Term, out: &mut Vec<Event>) {
        if self.view.paused.is_some_and(|p| p.primary == primary && p.term <= term) {
            self.end_held_pause(out);
        }
    }

    /// M3: somebody waits for this primary within a pause that it does not hold: it refused it, forgot it, or it
    /// came late. It answers, flushed, once nothing of that tenure runs unguarded.
    pub(super) fn answer_pause(&self, heard: Option<PauseId>, out: &mut Vec<Event>) {
        let l = &self.view;
        let unknown = |p: &PauseId| p.primary == l.me() && l.paused != Some(*p) && l.resumed < Some(*p);
        let Some(pause) = heard.filter(|p| unknown(p) && !self.stopping) else { return };
        let over = match l.tenure {
            Some(term) if term == pause.term => self.guard_armed,
            _ => pause.term <= l.released || l.answer().is_some_and(|a| a.in_recovery),
        };
        if over {
            out.push(Event::Decided(Decision::PauseEnded(pause)));
        }
    }
}
