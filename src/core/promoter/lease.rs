//! The tenure of a primary: asking for the lease, counting grants, fencing and releasing.

use super::candidate::Phase;
use super::{Promoter, decided, guard_said};
use crate::core::{BootNanos, MemberView, Plant, Quorum, kth_largest, planted};
use crate::events::{
    Deadline, Decision, Event, FenceReason, GuardReport, LeaseAsk, MemberId, Message, Observation,
    PromotionOutcome, Term,
};
use crate::prelude::*;

/// The share of a promise that its holder counts on: clocks run within 2 % of each other (L1).
const LEASE_PERCENT: u64 = 98;

/// The lease holder: who granted what, and what its guard knows of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseHolder {
    /// Until when each member's grant of the own tenure counts, by the own clock.
    pub(super) grants: Vec<BootNanos>,
    /// Whether a grant that this process asked for has extended the lease (L6, E11).
    pub(super) extended: bool,
    /// A promotion of the own tenure was ordered by the process before: it may still happen.
    pub(super) repeated: bool,
    /// Whether the guard was reached.
    pub(super) guard_present: bool,
}

impl LeaseHolder {
    fn count(&mut self, from: MemberId, until: BootNanos) {
        if let Some(grant) = self.grants.get_mut(usize::from(from.0)) {
            *grant = (*grant).max(until);
        }
    }

    /// L2: the instant until which at least `K` grants, the own one included, stand; long ago, if they never did.
    pub(super) fn granted_until(&self, l: &MemberView) -> BootNanos {
        let now = self.granted_by(l, l.quorum(), |m| l.settings.votes(m));
        match l.voters_before() {
            [] => now,
            // M6: else a quorum of one of the lists could elect somebody beside it.
            before => now.min(self.granted_by(l, Quorum { voters: before.len() }, |m| before.contains(&m))),
        }
    }

    /// As [`Self::granted_until`], by one list of voters.
    fn granted_by(
        &self,
        l: &MemberView,
        quorum: Quorum,
        votes: impl Fn(MemberId) -> bool + Clone,
    ) -> BootNanos {
        let me = l.me();
        let grant = |m: MemberId| self.grants.get(usize::from(m.0)).copied();
        let own = grant(me).unwrap_or_default();
        let others = l.settings.others().filter(|m| votes(*m)).filter_map(grant);
        match quorum.blocking() {
            k if !votes(me) => kth_largest(others, k).unwrap_or_default(),
            0 | 1 => own,
            k => kth_largest(others, k - 1).map_or(BootNanos(0), |t| t.min(own)),
        }
    }

    pub(super) fn observe(&mut self, observation: &Observation) {
        if let Some(said) = guard_said(observation) {
            self.guard_present = said != GuardReport::Lost;
        }
    }

    pub(super) fn apply(&mut self, l: &MemberView, decision: &Decision) {
        match decision {
            Decision::MembersAdopted(listed) => {
                let members = listed.list.members.len().max(self.grants.len());
                self.grants.resize(members, BootNanos(0));
            }
            // L8: the votes' promises are no grants any more, nor is the own one.
            Decision::CandidacyClosed { .. } => self.grants.fill(BootNanos(0)),
            // A deadline taken over from the guard is no grant of this process.
            Decision::LeaseExtended { .. } => self.extended |= self.granted_until(l) > l.now,
            Decision::LeaseReleased { .. } => {
                self.grants.fill(BootNanos(0));
                self.extended = false;
            }
            _ => {}
        }
    }
}

/// Until when a grant that echoes this request counts: from sending, not from receipt (L1).
pub(super) fn counts_until(echo: &LeaseAsk) -> BootNanos {
    echo.sent_at.plus_nanos(echo.duration.0 / 100 * LEASE_PERCENT)
}

impl Promoter {
    pub(super) fn count_grant(&mut self, from: MemberId, echo: &LeaseAsk) {
        let of_tenure = self.view.tenure == Some(echo.term) || self.candidate.stands_in(echo.term);
        if !of_tenure || !self.is_own_echo(echo) || !self.view.votes(from) {
            return;
        }
        let mut until = counts_until(echo);
        if planted(Plant::LeaseFromReceipt) {
            until = self.now().plus_nanos(until.nanos_since(echo.sent_at));
        }
        self.lease.count(from, until);
    }

    pub(super) fn granted_until(&self) -> BootNanos {
        self.lease.granted_until(&self.view)
    }

    pub(super) fn decide_tenure(&self, observation: &Observation, out: &mut Vec<Event>) {
        match observation {
            Observation::HeartbeatDue { .. } => self.end_superseded(out),
            Observation::PostmasterGone { .. } => {
                // M5: who paused the cluster may restart it.
                let hands_off = self.view.hands_off() && !planted(Plant::OperatorFenced);
                if let Some(term) = self.view.tenure.filter(|_| !hands_off) {
                    if planted(Plant::ConfirmedWithoutScan) {
                        out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
                    } else if !self.orders.fencing {
                        let why = match self.view.local.report {
                            _ if self.gives_over() => FenceReason::SwitchedOver,
                            Some(_) => FenceReason::PostmasterGone,
                            None => FenceReason::FoundDown,
                        };
                        out.push(decided(Decision::FenceOrdered { term, why }));
                    }
                }
            }
            Observation::ProbeCompleted { target, .. } if *target == self.view.me() => {
                self.look_at_own(out);
                self.look_for_stranger(out);
                self.end_vain_pause(out);
                self.end_forgotten_pause(out);
            }
            // I4: its daemon vouches for its life, which keeps the others from replacing it.
            Observation::ServiceSeen { .. } if self.view.fails_to_serve() => {
                self.fence(self.view.announced_term(), FenceReason::NotServing, out);
            }
            Observation::FenceCompleted(outcome) => {
                if let (true, Some(term)) = (self.view.is_complete(outcome), self.view.tenure) {
                    out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
                }
            }
            Observation::DeadlinePassed(Deadline::LeaseEnds) => self.expire(out),
            Observation::DeadlinePassed(Deadline::PromotionEnds) => {
                if let Phase::Promoting { term, ends_at, ordered, .. } = &self.candidate.phase
                    && self.now() >= *ends_at
                    && (*ordered || !self.view.is_writable())
                {
                    self.release_or_fence(*term, FenceReason::PromotionUnknown, out);
                }
            }
            Observation::PromotionCompleted { term, outcome, .. } if self.view.tenure == Some(*term) => {
                match outcome {
                    PromotionOutcome::Promoted { .. } => {}
                    PromotionOutcome::Unknown { .. } if planted(Plant::UnknownIsFailure) => {
                        self.release_or_fence(*term, FenceReason::PromotionFailed, out);
                    }
                    PromotionOutcome::Vetoed { .. } | PromotionOutcome::Refused { .. } => {
                        self.release_or_fence(*term, FenceReason::PromotionFailed, out);
                    }
                    PromotionOutcome::Failed { .. } => {
                        self.fence(*term, FenceReason::PromotionFailed, out);
                    }
                    // PostgreSQL is asked again: it tells of the promotion that it is out of.
                    PromotionOutcome::Unknown { .. } if self.is_alone_and_promoted() => {
                        self.order_promotion(*term, out);
                    }
                    PromotionOutcome::Unknown { .. } => {
                        self.fence(*term, FenceReason::PromotionUnknown, out);
                    }
                }
            }
            Observation::MessageReceived { message, .. } => match message {
                Message::LeaseGranted(_) => self.extend(out),
                Message::Heartbeat(_) | Message::Testified(_) => self.give_in_to_quorum(out),
                _ => {}
            },
            _ => {}
        }
        self.decide_leaving(observation, out);
        match guard_said(observation) {
            Some(GuardReport::Present { armed }) => {
                self.take_over_guard(armed, out);
                if let Some((term, _)) = armed {
                    self.release_again(term, out);
                }
            }
            Some(GuardReport::Fenced { term }) => {
                self.release_again(term, out);
                // M3: a guard that was not told in time to stand down fenced within the pause, whose end the
                // others wait for: nothing is left that it protects.
                if self.view.tenure == Some(term) && self.view.pause_protects() {
                    self.release_or_fence(term, FenceReason::GuardDecided, out);
                }
            }
            // L6: the guard acts by itself. What is decided here makes it known, with its reason, before the
            // postmaster's end is seen.
            Some(GuardReport::FenceBegun { lease_over }) => {
                if let Some(term) = self.view.tenure.filter(|_| !self.orders.fencing) {
                    let why = if lease_over { FenceReason::LeaseExpired } else { FenceReason::GuardDecided };
                    out.push(decided(Decision::FenceOrdered { term, why }));
                }
            }
            _ => {}
        }
    }

    /// E8: it was promoted, though that was not told, or `promote_command` failed over a later step. Where nobody else could
    /// take over, a fence would leave a cluster that nobody can lead any more.
    fn is_alone_and_promoted(&self) -> bool {
        let l = &self.view;
        let promoted = l.is_writable() && l.lease_stands() && !self.orders.fencing;
        promoted && !self.settings().others().any(|m| l.heartbeat(m).is_some_and(|h| h.electable.is_ok()))
    }

    pub(super) fn answer_tenure(&self, decision: &Decision, out: &mut Vec<Event>) {
        self.answer_leaving(decision, out);
        match decision {
            Decision::LeaseGranted { .. } => self.extend(out),
            // Behind the heartbeat, which whoever grants must have heard first (M1).
            Decision::HeartbeatSent(_) => self.renew(out),
            Decision::VerdictChanged { .. } => self.give_in_to_quorum(out),
            Decision::RosterAccepted { to, .. } | Decision::MembersAccepted { to, .. }
                if *to == self.view.me() =>
            {
                self.commit_roster(out);
            }
            Decision::AnnouncementAdopted(winner) => {
                let superseded = self.view.tenure.is_some_and(|t| t < winner.term);
                if superseded && winner.primary != self.view.me() && !self.orders.fencing {
                    let term = self.view.tenure.unwrap_or_default();
                    let why = FenceReason::Superseded { term: winner.term };
                    out.push(decided(Decision::FenceOrdered { term, why }));
                }
            }
            _ => {}
        }
    }

    /// L1: the primary asks with every heartbeat.
    fn renew(&self, out: &mut Vec<Event>) {
        let current = self.view.tenure.filter(|t| *t >= self.view.announced_term());
        // I2: what it could not fence it must not lead with.
        let may = self.view.leases() && !self.orders.fencing && !self.view.is_unshown();
        if let Some(term) = current.filter(|_| may) {
            // L5: once announced, only who knows that grants on.
            let announced = self.view.told().is_some_and(|a| a.term == term);
            let ask = self.ask(term);
            out.push(decided(if announced {
                Decision::RenewalRequested(ask)
            } else {
                Decision::LeaseRequested(ask)
            }));
        }
    }

    /// Whether the guard was told to stand down, and is to stay so.
    fn stands_down(&self) -> bool {
        self.departure.leaving || self.view.hands_off() && !planted(Plant::OperatorsPauseEnds)
    }

    pub(super) fn extend(&self, out: &mut Vec<Event>) {
        // L6: an extension arms the guard, which was told to stand down.
        let stood_down = self.stands_down() && !self.departure.is_flushing();
        let may = !self.orders.fencing && !stood_down && !self.view.is_unshown();
        let Some(term) = self.view.tenure.filter(|_| may) else { return };
        let until = self.granted_until();
        let held = self.view.lease.map_or(BootNanos(0), |l| l.until);
        if until > self.now() && (until > held || !self.lease.extended) {
            out.push(decided(Decision::LeaseExtended { term, until: until.max(held) }));
        }
    }

    /// A guard that outlived the last daemon holds the deadline that was granted to it (L6).
    fn take_over_guard(&self, armed: Option<(Term, BootNanos)>, out: &mut Vec<Event>) {
        if self.stands_down() || self.view.is_unshown() {
            return;
        }
        // One that has passed was left by a guard that was gone meanwhile.
        let ahead = armed.filter(|(_, until)| *until > self.now());
        let Some((term, until)) = ahead else { return self.arm_anew(out) };
        let held = self.view.lease.map_or(BootNanos(0), |l| l.until);
        if self.view.tenure == Some(term) && until > held && !self.orders.fencing {
            out.push(decided(Decision::LeaseExtended { term, until }));
        }
    }

    /// L6: a guard that took another's place holds no deadline; without one it would not fence if no grant came any
    /// more. What it is told is the lease that stands, no longer one.
    pub(super) fn arm_anew(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let held = l.lease.filter(|_| l.leases() && l.lease_stands());
        // Who is just back within a pause waits for grants of its own: a lease that is about to end would fence
        // what the pause protects.
        let may = !self.orders.fencing && !self.stands_down() && (self.lease.extended || !l.pause_protects());
        if let Some(lease) = held.filter(|_| may) {
            out.push(decided(Decision::LeaseExtended { term: lease.term, until: lease.until }));
        }
    }

    /// L8: this log knows that the tenure is over, but the daemon died before the guard was told, and
    /// the guard would go on sealing or, at its deadline, stop what is a standby by now.
    fn release_again(&self, term: Term, out: &mut Vec<Event>) {
        if self.view.tenure.is_none() && term.0 > 0 && term <= self.view.released {
            out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
        }
    }

    pub(super) fn tenure_deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        if let Some((_, lease)) = self.view.tenure.zip(self.view.lease)
            && !self.orders.fencing
            && !self.view.pause_protects()
            && self.view.leases()
            && !self.leads_unseen()
        {
            let not_before = self.orders.fence_again_at.max(self.logged_lease_counts_from());
            out.push((Deadline::LeaseEnds, lease.until.max(not_before)));
        }
        if let Some(p) = self.departure.pausing.as_ref().filter(|p| p.is_answer_due()) {
            out.push((Deadline::PauseEnds, p.ends_at));
        }
        if let Phase::Promoting { ends_at, ordered, .. } = &self.candidate.phase {
            // A primary that runs already only waits for its guard: its lease bounds that.
            if !self.orders.fencing && (*ordered || !self.view.is_writable()) {
                out.push((Deadline::PromotionEnds, (*ends_at).max(self.orders.fence_again_at)));
            }
        }
    }
}
