//! The tenure of a primary: requesting the lease, counting grants, fencing and releasing.

use super::candidate::Phase;
use super::{Promoter, decided, guard_said};
use crate::{BootNanos, MemberView, Nanos, Plant, Quorum, kth_largest, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Deadline, Decision, Event, FenceReason, GuardReport, LeaseAsk, MemberId, Message, Observation,
    PromotionOutcome, Term,
};

/// The share of a promise that its holder relies on. Clocks run within 2 % of each other (L1).
const LEASE_PERCENT: u64 = 98;

/// The lease holder's state: the grants that it received, and the state of its guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct LeaseHolder {
    /// When each member's grant for this member's tenure expires, by this member's clock.
    pub(super) grants: Vec<BootNanos>,
    /// Whether a grant that this process requested has extended the lease (L6, E11).
    pub(super) extended: bool,
    /// The previous process ordered a promotion for this tenure, and that promotion may still happen.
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

    /// L1: returns the instant until which at least `K` grants are valid, including this member's own. The instant is long past
    /// if there never were that many.
    pub(super) fn granted_until(&self, view: &MemberView) -> BootNanos {
        let now = self.granted_by(view, view.quorum(), |m| view.settings.votes(m));
        match view.voters_before() {
            [] => now,
            // M6: otherwise a quorum of one of the two lists could elect a second primary.
            before => {
                now.min(self.granted_by(view, Quorum { voters: before.len() }, |m| before.contains(&m)))
            }
        }
    }

    /// Like [`Self::granted_until`], for one list of voters.
    fn granted_by(
        &self,
        view: &MemberView,
        quorum: Quorum,
        votes: impl Fn(MemberId) -> bool + Clone,
    ) -> BootNanos {
        let me = view.me();
        let grant = |m: MemberId| self.grants.get(usize::from(m.0)).copied();
        let own = grant(me).unwrap_or_default();
        let others = view.settings.others().filter(|m| votes(*m)).filter_map(grant);
        match quorum.blocking() {
            k if !votes(me) => kth_largest(others, k).unwrap_or_default(),
            0 | 1 => own,
            k => kth_largest(others, k - 1).map_or(BootNanos(0), |t| t.min(own)),
        }
    }

    pub(super) fn observe(&mut self, observation: &Observation) {
        if let Some(said) = guard_said(observation) {
            self.guard_present = said != GuardReport::Lost;
            if matches!(said, GuardReport::Suspended { .. }) {
                self.grants.fill(BootNanos(0));
            }
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        match decision {
            Decision::MembersAdopted(listed) => {
                let members = listed.list.members.len().max(self.grants.len());
                self.grants.resize(members, BootNanos(0));
            }
            // L8: the promises that came with the votes no longer count as grants, and neither does this member's own.
            Decision::CandidacyClosed { .. } => self.grants.fill(BootNanos(0)),
            // A deadline taken over from the guard is not a grant to this process.
            Decision::LeaseExtended { .. } => self.extended |= self.granted_until(view) > view.now,
            Decision::LeaseReleased { .. } => {
                self.grants.fill(BootNanos(0));
                self.extended = false;
            }
            _ => {}
        }
    }
}

/// Returns when a grant for this request expires. The time counts from sending the request, not from receiving the grant (L1).
pub(super) fn counts_until(echo: &LeaseAsk) -> BootNanos {
    echo.sent_at.plus_nanos(counted(echo.duration).0)
}

/// Returns the part of a promise that its holder relies on.
pub(super) const fn counted(promise: Nanos) -> Nanos {
    Nanos(promise.0 / 100 * LEASE_PERCENT)
}

impl Promoter {
    pub(super) fn count_grant(&mut self, from: MemberId, echo: &LeaseAsk) {
        let of_tenure =
            self.view.leadership.tenure == Some(echo.term) || self.candidate.is_candidate_in(echo.term);
        // L14: the host's clock may have stood still since an earlier request.
        let is_fresh = self.view.suspended().is_none_or(|suspended| echo.sent_at >= suspended.since);
        if !of_tenure || !is_fresh || !self.is_own_echo(echo) || !self.view.votes(from) {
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
                // M5: the operator who paused the cluster may restart PostgreSQL.
                let hands_off = self.view.hands_off() && !planted(Plant::OperatorFenced);
                if let Some(term) = self.view.leadership.tenure.filter(|_| !hands_off) {
                    if planted(Plant::ConfirmedWithoutScan) {
                        out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
                    } else if !self.orders.fencing {
                        let why = match self.view.local.report {
                            _ if self.is_switching_over() => FenceReason::SwitchedOver,
                            Some(_) => FenceReason::PostmasterGone,
                            None => FenceReason::FoundDown,
                        };
                        out.push(decided(Decision::FenceOrdered { term, why }));
                    }
                }
            }
            Observation::ProbeCompleted { target, .. } if *target == self.view.me() => {
                self.check_own_postgres(out);
                self.check_unidentified_primary(out);
                self.end_vain_pause(out);
                self.end_forgotten_pause(out);
            }
            // I4: its daemon confirms that it is alive, which keeps the other members from replacing it.
            Observation::ServiceSeen { .. } if self.view.fails_to_serve() => {
                self.fence(self.view.announced_term(), FenceReason::NotServing, out);
            }
            Observation::SessionChecked(Some(_)) => self.restart_if_due(out),
            Observation::QuorumCommit(_) if self.view.stalls_replication() => {
                self.fence(self.view.announced_term(), FenceReason::ReplicationStalled, out);
            }
            Observation::FenceCompleted(outcome) => {
                if let (true, Some(term)) = (self.view.is_complete(outcome), self.view.leadership.tenure) {
                    out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
                }
            }
            Observation::DeadlinePassed(Deadline::LeaseEnds) => self.expire(out),
            Observation::DeadlinePassed(Deadline::PromotionEnds) => {
                if let Phase::Promoting { term, ends_at, ordered, .. } = &self.candidate.phase
                    && self.now() >= *ends_at
                    && (*ordered || !self.view.is_writable())
                {
                    // E18: only a restart can help a replay that hangs.
                    if self.view.unreplayed_claim(*term).is_some() {
                        self.fence(*term, FenceReason::PromotionFailed, out)
                    } else {
                        self.release_or_fence(*term, FenceReason::PromotionUnknown, out)
                    }
                }
            }
            Observation::PromotionCompleted { term, outcome, .. }
                if self.view.leadership.tenure == Some(*term) =>
            {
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
                    // Order the promotion again: PostgreSQL then reports the promotion that it has already completed.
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
                // M2: a change of the roster has overtaken the request. The next heartbeat may come too late for the lease.
                Message::LeaseRefused(echo, _) if self.is_overtaken(echo) => self.renew(out),
                Message::Heartbeat(_) | Message::PreVoteAnswered(_) => self.give_in_to_quorum(out),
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
                // M3: the guard did not get the order to disarm in time, and fenced during the pause. The other members
                // wait for the pause to end, and it no longer protects anything.
                if self.view.leadership.tenure == Some(term) && self.view.pause_protects() {
                    self.release_or_fence(term, FenceReason::GuardDecided, out);
                }
            }
            // L6: the guard acts on its own. This decision records the fence and its reason before the postmaster's exit is
            // observed.
            Some(GuardReport::FenceBegun { lease_over }) => {
                if let Some(term) = self.view.leadership.tenure.filter(|_| !self.orders.fencing) {
                    let why = if lease_over { FenceReason::LeaseExpired } else { FenceReason::GuardDecided };
                    out.push(decided(Decision::FenceOrdered { term, why }));
                }
            }
            _ => {}
        }
    }

    /// E8: returns whether PostgreSQL was promoted and no other member could take over. The report of the promotion may have
    /// been lost, or `promote_command` may have failed in a later step. A fence would then leave a cluster in which no member
    /// can become the primary.
    fn is_alone_and_promoted(&self) -> bool {
        let view = &self.view;
        let promoted = view.is_writable() && view.lease_is_valid() && !self.orders.fencing;
        promoted && !self.settings().others().any(|m| view.heartbeat(m).is_some_and(|h| h.electable.is_ok()))
    }

    pub(super) fn answer_tenure(&self, decision: &Decision, out: &mut Vec<Event>) {
        self.answer_leaving(decision, out);
        match decision {
            Decision::LeaseGranted { .. } => self.extend(out),
            // Send the request after the heartbeat, because a voter must have received a heartbeat before it grants (M1).
            Decision::HeartbeatSent(_) => self.renew(out),
            Decision::VerdictChanged { .. } => self.give_in_to_quorum(out),
            Decision::RosterAccepted { to, .. } | Decision::MembersAccepted { to, .. }
                if *to == self.view.me() =>
            {
                self.commit_roster(out);
            }
            Decision::AnnouncementAdopted(winner) => {
                let superseded = self.view.leadership.tenure.is_some_and(|t| t < winner.term);
                if superseded && winner.primary != self.view.me() && !self.orders.fencing {
                    let term = self.view.leadership.tenure.unwrap_or_default();
                    let why = FenceReason::Superseded { term: winner.term };
                    out.push(decided(Decision::FenceOrdered { term, why }));
                }
            }
            _ => {}
        }
    }

    fn is_overtaken(&self, echo: &LeaseAsk) -> bool {
        let is_last = self.is_own_echo(echo) && echo.number == self.number;
        is_last && echo.roster_number < self.view.membership.roster.number
    }

    /// L1: the primary requests a renewal with every heartbeat.
    fn renew(&self, out: &mut Vec<Event>) {
        let current = self.view.leadership.tenure.filter(|t| *t >= self.view.announced_term());
        // I2: a member must not be the primary with an instance that it could not fence.
        let may = self.view.leases() && !self.orders.fencing && !self.view.is_unidentified();
        let is_useful = self.view.suspended().is_none() || self.view.can_resume();
        if let Some(term) = current.filter(|_| may && is_useful) {
            // L5: after the announcement, only voters that know the announcement continue to grant.
            let announced = self.view.reportable_winner().is_some_and(|a| a.term == term);
            let ask = self.ask(term);
            out.push(decided(if announced {
                Decision::RenewalRequested(ask)
            } else {
                Decision::LeaseRequested(ask)
            }));
        }
    }

    /// Returns whether the guard was ordered to disarm and must stay disarmed.
    fn stands_down(&self) -> bool {
        self.departure.leaving || self.view.hands_off() && !planted(Plant::OperatorsPauseEnds)
    }

    pub(super) fn extend(&self, out: &mut Vec<Event>) {
        // L6: an extension would arm the guard, which was ordered to disarm.
        let stood_down = self.stands_down() && !self.departure.is_flushing();
        let may = !self.orders.fencing && !stood_down && !self.view.is_unidentified();
        let Some(term) = self.view.leadership.tenure.filter(|_| may) else { return };
        if self.view.suspended().is_some() {
            return self.resume_if_granted(out);
        }
        let until = self.granted_until();
        let held = self.view.leadership.lease.map_or(BootNanos(0), |l| l.until);
        if until > self.now() && (until > held || !self.lease.extended) {
            out.push(decided(Decision::LeaseExtended { term, until: until.max(held) }));
        }
    }

    /// A guard that outlived the previous daemon holds the deadline that was granted to that daemon (L6).
    fn take_over_guard(&self, armed: Option<(Term, BootNanos)>, out: &mut Vec<Event>) {
        if self.stands_down() || self.view.is_unidentified() {
            return;
        }
        // A deadline in the past was left by a guard that was not running in the meantime.
        let ahead = armed.filter(|(_, until)| *until > self.now());
        let Some((term, until)) = ahead else { return self.rearm_guard(out) };
        let held = self.view.leadership.lease.map_or(BootNanos(0), |l| l.until);
        if self.view.leadership.tenure == Some(term) && until > held && !self.orders.fencing {
            out.push(decided(Decision::LeaseExtended { term, until }));
        }
    }

    /// L6: a replacement guard has no deadline, so it would not fence if the grants stopped. It is given the end of the current
    /// lease, and nothing later.
    pub(super) fn rearm_guard(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let held = view.leadership.lease.filter(|_| view.leases() && view.lease_is_valid());
        // A daemon that has just returned during a pause waits for its own grants. A lease that is about to end would fence
        // the primary that the pause protects.
        let may =
            !self.orders.fencing && !self.stands_down() && (self.lease.extended || !view.pause_protects());
        if let Some(lease) = held.filter(|_| may) {
            out.push(decided(Decision::LeaseExtended { term: lease.term, until: lease.until }));
        }
    }

    /// L8: this log shows that the tenure is over, but the daemon died before it notified the guard. The guard would keep
    /// sealing, or at its deadline would stop an instance that is a standby by now.
    fn release_again(&self, term: Term, out: &mut Vec<Event>) {
        if self.view.leadership.tenure.is_none() && term.0 > 0 && term <= self.view.voting.released {
            out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
        }
    }

    pub(super) fn tenure_deadlines(&self, out: &mut Vec<(Deadline, BootNanos)>) {
        if let Some((_, lease)) = self.view.leadership.tenure.zip(self.view.leadership.lease)
            && !self.orders.fencing
            && !self.view.pause_protects()
            && self.view.leases()
            && !self.leads_unseen()
            && self.view.suspended().is_none()
        {
            let not_before = self.orders.fence_again_at.max(self.logged_lease_counts_from());
            out.push((Deadline::LeaseEnds, lease.until.max(not_before)));
        }
        if let Some(p) = self.departure.pausing.as_ref().filter(|p| p.is_answer_due()) {
            out.push((Deadline::PauseEnds, p.ends_at));
        }
        if let Phase::Promoting { ends_at, ordered, .. } = &self.candidate.phase {
            // A primary that is already running only waits for its guard, and its lease bounds that wait.
            if !self.orders.fencing && (*ordered || !self.view.is_writable()) {
                out.push((Deadline::PromotionEnds, (*ends_at).max(self.orders.fence_again_at)));
            }
        }
    }
}
