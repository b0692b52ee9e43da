//! L14: a primary that its guard has suspended is resumed under fresh grants, and killed in any doubt.

use super::candidate::Phase;
use super::{Promoter, decided, guard_said, heard};
use crate::{BootNanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, FenceReason, GuardReport, Message, NoResumption, Observation, Term};

impl Promoter {
    pub(super) fn decide_suspension(&self, observation: &Observation, out: &mut Vec<Event>) {
        let said = guard_said(observation);
        let Some(suspended) = self.view.suspended() else {
            if matches!(said, Some(GuardReport::Resumed { .. })) {
                self.extend(out);
            }
            return;
        };
        let fences = |event: &Event| matches!(event, Event::Decided(Decision::FenceOrdered { .. }));
        if self.orders.fencing || out.iter().any(fences) {
            return;
        }
        let term = suspended.term;
        let until = suspended.since.plus_nanos(self.settings().extensions.suspend_max.0);
        if let Some(why) = self.no_resumption(term, until, observation) {
            out.push(decided(Decision::SuspensionAbandoned { term, why }));
            let term = self.view.leadership.tenure.unwrap_or(term);
            out.push(decided(Decision::FenceOrdered { term, why: FenceReason::LeaseExpired }));
        } else if matches!(said, Some(GuardReport::Suspended { .. }))
            || matches!(observation, Observation::SettingsChanged { .. })
        {
            out.push(decided(Decision::SuspensionKept { term, until }));
        }
    }

    fn no_resumption(&self, term: Term, until: BootNanos, observation: &Observation) -> Option<NoResumption> {
        let view = &self.view;
        let named = match heard(observation) {
            Some((_, Message::FreezeRequested { term, .. })) => *term,
            Some((_, Message::VoteRequested(request))) => request.ask.term,
            Some((_, Message::PrimaryAnnounced(winner))) => winner.term,
            _ => term,
        };
        let is_settled = view.leadership.tenure == Some(term)
            && view.announced_term() == term
            && view.is_writable()
            && view.registered()
            && !view.is_unidentified()
            && !view.primary_status.verdict.is_down()
            && !view.is_pausing()
            && self.departure.pausing.is_none()
            && !self.is_switching_over()
            && self.candidate.phase == Phase::Idle;
        // A timer that fires early must decide nothing (H4).
        let is_timed = !matches!(observation, Observation::DeadlinePassed(_));
        let reasons = [
            (view.term_heard().max(named) > term, NoResumption::LaterTerm),
            (view.health.unguarded_since.is_some(), NoResumption::GuardLost),
            (!is_settled, NoResumption::Unsettled),
            (view.is_denied_resumption(), NoResumption::NotGranted),
            (self.now() >= until || planted(Plant::ExpiryKills), NoResumption::TimeLimit),
        ];
        reasons.into_iter().find_map(|(holds, why)| (holds && is_timed).then_some(why))
    }

    /// Orders the resumption if the grants suffice. All of them were requested during the suspension. They must outlast the former
    /// lease, whose end proves nothing if the host's clock has stood still.
    pub(super) fn resume_if_granted(&self, out: &mut Vec<Event>) {
        let Some(suspended) = self.view.suspended() else { return };
        let until = match planted(Plant::ResumesUnproven) {
            true => self.lease.grants.iter().copied().max().unwrap_or_default(),
            false => self.granted_until(),
        };
        if until > self.now() && self.view.leadership.lease.is_none_or(|lease| until >= lease.until) {
            let (term, since) = (suspended.term, suspended.since);
            out.push(decided(Decision::ResumptionOrdered { term, since, until }));
        }
    }
}
