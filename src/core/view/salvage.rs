//! E20: before a promotion that may lose commits, the standby copies the WAL of every source within reach.

use super::MemberView;
use crate::{BootNanos, Departure, Nanos, Origin, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Decision, Event, Lineage, Lsn, MemberId, Observation, SalvageOrder, SalvageReport, Term};
use serde::{Deserialize, Serialize};

/// An operator who has asked for the promotion waits this many times longer than a failover does.
const OPERATOR_PATIENCE: u64 = 10;

/// The state of the search for WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Salvage {
    /// The term of the last order, and when the search last advanced.
    ordered: Option<(Term, BootNanos)>,
    has_ended: bool,
    /// Whether the copied WAL has reached the timeline of the newest winner.
    is_on_newest: bool,
    /// Where that WAL has left this timeline again.
    fork: Option<Lsn>,
}

impl MemberView {
    /// Returns whether the winner of this term may lack an acknowledged commit that it should look for.
    pub(crate) fn may_lose_commits(&self, term: Term) -> bool {
        let is_handed_over = self.successor() == Some(self.me())
            && self.announced_wal_end().is_some_and(|end| self.claimed_in(term) >= Some(end));
        let is_complete = match self.binding_sync_state() {
            Some(_) => self.proven_in(term).is_some() || self.has_all_commits_as_primary(),
            None => is_handed_over,
        };
        // O2: the operator has chosen the data of a new history.
        let is_settled = self.adoption.won == Some(term) || self.may_have_promoted_in(term);
        (!is_complete || self.is_taking_over()) && !is_settled
    }

    /// Orders the search unless it runs, and returns whether the caller has to wait for it.
    pub(crate) fn salvage(&self, term: Term, is_requested: bool, out: &mut Vec<Event>) -> bool {
        let (settings, state) = (&self.settings, self.adoption.salvage);
        let is_standby =
            self.answer().is_some_and(|it| it.in_recovery && self.system_id() == Some(it.system_id));
        let timeout = settings.extensions.salvage_timeout.0;
        if timeout == 0 || !is_standby || settings.is_shadow() || planted(Plant::PromotesWithoutSalvage) {
            return false;
        }
        // A report may be lost.
        if state
            .ordered
            .is_some_and(|(of, at)| of == term && self.now.nanos_since(at) < settings.promote_timeout.0)
        {
            return !state.has_ended;
        }
        let patience = if is_requested || self.is_taking_over() { OPERATOR_PATIENCE } else { 1 };
        out.push(Event::Decided(Decision::SalvageOrdered(Box::new(SalvageOrder {
            term,
            members: settings.others().filter(|it| self.may_offer_wal(*it, is_requested)).collect(),
            timeout: Nanos(timeout.saturating_mul(patience).min(settings.promote_timeout.0 / 2)),
            seeks_timelines: self.is_taking_over() && !self.is_abandoning()
                || self.leadership.tenure.is_none(),
            abandons: self.is_abandoning(),
        }))));
        true
    }

    fn may_offer_wal(&self, member: MemberId, is_requested: bool) -> bool {
        let Some(heard) = self.heartbeat(member).filter(|_| !self.has_left(member)) else { return false };
        // M13: the election has compared a running passive standby, and a further request would cross the link.
        let is_compared =
            !is_requested && self.disregards(member) && heard.postgres.is_some_and(|it| it.alive);
        let has_wal = !self.settings.is_witness(member) || heard.extensions.sync.stored.is_some();
        let shares_history = if self.is_abandoning() { !self.is_passive(member) } else { !self.diverged() };
        has_wal && !is_compared && shares_history
    }

    /// Returns the timeline whose WAL this member offers. After a takeover, that may be one which the primary has left (O5).
    pub fn offered_lineage(&self) -> Option<Lineage> {
        if self.is_unidentified() {
            return None;
        }
        let own = match self.origin() {
            Origin::Announced(own) => own,
            Origin::Diverged(Departure {
                difference: Some(_),
                is_unelected: false,
                is_other_data: false,
            }) if self.predates_takeover() => self.lineage()?,
            Origin::Unknown | Origin::OwnPromotions { .. } | Origin::Diverged(_) => return None,
        };
        Some(self.last_position().map_or(own, |it| it.lineage.max(own)))
    }

    /// Returns where a promotion at `switched_at` leaves the announced history, if copied WAL has led onto a later timeline.
    pub(crate) fn salvaged_fork(&self, switched_at: Lsn) -> Option<(Lineage, Lsn)> {
        let Salvage { is_on_newest, fork, .. } = self.adoption.salvage;
        self.announced().filter(|_| is_on_newest).map(|newest| (newest.lineage, fork.unwrap_or(switched_at)))
    }

    pub(super) fn fold_salvage(&mut self, event: &Event) {
        let state = &mut self.adoption.salvage;
        match event {
            Event::Decided(Decision::SalvageOrdered(order)) => {
                (state.ordered, state.has_ended) = (Some((order.term, self.now)), false)
            }
            Event::Observed(Observation::SalvageReported { term, report })
                if state.ordered.is_some_and(|it| it.0 == *term) =>
            {
                (state.ordered, state.has_ended) = (Some((*term, self.now)), *report == SalvageReport::Ended);
                if let SalvageReport::Copied { timeline, fork, .. } = *report
                    && let Some((own, newest)) = self.lineage().zip(self.announced().copied())
                    && own.timeline < timeline
                    && (timeline == newest.lineage.timeline || fork.is_some())
                    && !self.left_history()
                    && !self.is_abandoning()
                {
                    self.data.attached = Some(newest.term);
                    (self.adoption.salvage.is_on_newest, self.adoption.salvage.fork) = (true, fork);
                }
            }
            // Each of these ends a search that is running.
            Event::Observed(Observation::ProcessStarted(_))
            | Event::Decided(
                Decision::FreezePromised { .. }
                | Decision::CatchUpOrdered { .. }
                | Decision::ReplayOrdered { .. },
            ) => {
                state.ordered = None;
            }
            Event::Decided(Decision::AnnouncementAdopted(_) | Decision::FollowOrdered { .. })
                if self.leadership.tenure.is_none() =>
            {
                *state = Salvage::default();
            }
            _ => {}
        }
    }
}
