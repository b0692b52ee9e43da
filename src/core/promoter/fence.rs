//! Fencing: when this member has its PostgreSQL instance stopped and gives up its tenure (L6, L8, L9, E8).

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::core::{BootNanos, MemberView, Nanos, Plant, freeze_overdue, planted, report_overdue};
use crate::events::{Announcement, Decision, Event, FenceReason, Observation, ProbeReport, Term, Verdict};
use crate::prelude::*;

/// After a fence that cannot have found the answering PostgreSQL instance, the next fence waits this many retry intervals.
const UNSEEN_RETRIES: u64 = 30;

/// The time, in heartbeats, that a primary has to obtain its lease after its previously unidentified instance was identified.
const SHOWN_HEARTBEATS: u64 = 3;

/// The fence or freeze that was ordered and has not completed yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Orders {
    pub(super) fencing: bool,
    /// The earliest time for the next fence after an unsuccessful one.
    pub(super) fence_again_at: BootNanos,
    pub(super) freezing: bool,
    /// When the last fence or freeze was ordered.
    pub(super) ordered_at: Option<BootNanos>,
}

impl Orders {
    pub(super) fn observe(&mut self, l: &MemberView, observation: &Observation) {
        match observation {
            Observation::FenceCompleted(outcome) => {
                self.fencing = false;
                self.freezing = false;
                self.fence_again_at = match l.is_complete(outcome) {
                    true => BootNanos(0),
                    // I2: do not scan constantly for an instance that no fence can find.
                    false if l.is_unshown() => l.after(Nanos(UNSEEN_RETRIES * l.settings.retry_interval.0)),
                    false => l.after(l.settings.retry_interval),
                };
            }
            Observation::FreezeCompleted { .. } | Observation::CatchUpCompleted { .. } => {
                self.freezing = false
            }
            // Any report may be lost. An operation whose report is overdue counts as failed.
            Observation::HeartbeatDue { .. } => {
                self.freezing &= !freeze_overdue(l, self.ordered_at);
                if report_overdue(l, self.ordered_at) {
                    self.ordered_at = None;
                    self.freezing = false;
                    if core::mem::take(&mut self.fencing) {
                        self.fence_again_at = l.after(l.settings.retry_interval);
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, l: &MemberView, decision: &Decision) {
        match decision {
            Decision::FenceOrdered { .. } => {
                self.fencing = true;
                self.ordered_at = Some(l.now);
            }
            Decision::FreezePromised { .. } => {
                self.freezing = true;
                self.ordered_at = Some(l.now);
            }
            // The actor performs one operation at a time, so starting an operation ends the previous one.
            Decision::PromotionOrdered { .. }
            | Decision::PromotionOrderedOf { .. }
            | Decision::CatchUpOrdered { .. }
            | Decision::FollowOrdered { .. } => self.freezing = false,
            _ => {}
        }
    }
}

impl Promoter {
    pub(super) fn expire(&self, out: &mut Vec<Event>) {
        let Some((term, lease)) = self.view.leadership.tenure.zip(self.view.leadership.lease) else { return };
        if self.now() < lease.until && !planted(Plant::DeadlineActsEarly) || self.fence_blocked() {
            return;
        }
        if self.view.pause_protects() || !self.view.leases() || planted(Plant::WritesWithoutLease) {
            return;
        }
        if self.leads_unseen() || self.now() < self.logged_lease_counts_from() {
            return;
        }
        out.push(decided(Decision::LeaseExpired { term, at: lease.until }));
        self.release_or_fence(term, FenceReason::LeaseExpired, out);
    }

    /// L8: a tenure ends without a fence only if PostgreSQL is known to be a standby and no promotion for that term can still
    /// be in progress. "Not known to be writable" is not enough.
    pub(super) fn release_or_fence(&self, term: Term, why: FenceReason, out: &mut Vec<Event>) {
        if self.fence_blocked() {
            return;
        }
        let standby = if planted(Plant::ReleasedThoughWritable) {
            !self.view.is_writable()
        } else {
            // I2: the state of an unidentified instance proves nothing about the instance that would be fenced.
            self.view.answer().is_some_and(|a| a.in_recovery) && !self.view.is_unshown()
        };
        if standby && self.view.leadership.promotion_ordered != Some(term) && !self.lease.repeated {
            out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
        } else {
            out.push(decided(Decision::FenceOrdered { term, why }));
        }
    }

    /// E8: fences after a failure or an unknown outcome.
    pub(super) fn fence(&self, term: Term, why: FenceReason, out: &mut Vec<Event>) {
        if !self.fence_blocked() {
            out.push(decided(Decision::FenceOrdered { term, why }));
        }
    }

    /// Returns whether a fence is in progress, or has just failed and will be retried shortly.
    pub(super) fn fence_blocked(&self) -> bool {
        self.orders.fencing || self.now() < self.orders.fence_again_at
    }

    /// L9: stops a PostgreSQL instance that is out of recovery without a valid lease from this boot.
    pub(super) fn look_at_own(&self, out: &mut Vec<Event>) {
        let others_have = || {
            self.settings().others().any(|m| self.view.heartbeat(m).is_some_and(|h| h.announced.is_some()))
        };
        // A log that was lost or rolled back may have forgotten that there is a history (S8).
        let l = &self.view;
        let has_history = l.announced_term().0 > 0
            || l.leadership.tenure.is_some()
            || l.membership.forgetful
            || others_have();
        if !self.view.is_writable() || !has_history || self.fence_blocked() || !self.view.leases() {
            return;
        }
        // An instance of another cluster, reached through a mistyped port, must not be fenced from here.
        if l.is_unshown() && l.answer().map(|a| a.system_id) != l.system_id() {
            return;
        }
        let stands = self.view.lease_stands() || planted(Plant::WritesWithoutLease);
        if self.view.pause_protects() || stands || self.waits_for_guard() || self.leads_unseen() {
            return;
        }
        let term = self.view.leadership.tenure.unwrap_or_default();
        out.push(decided(Decision::FenceOrdered { term, why: FenceReason::NoLease }));
    }

    /// I2: the unidentified primary that ran in another directory has stopped. No other member is elected until all of its
    /// processes are known to be gone.
    pub(super) fn look_for_stranger(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let led = l.primary() == Some(l.me())
            && l.primary_status.verdict != Verdict::ConfirmedDown
            && !l.pause_protects();
        if led && l.leases() && l.stranger_is_gone() {
            self.fence(l.announced_term(), FenceReason::FoundDown, out);
        }
    }

    /// Returns whether no local PostgreSQL instance could accept writes.
    pub(super) fn is_vain(&self) -> bool {
        let l = &self.view;
        l.local.runs == Some(false) || l.answer().is_some_and(|a| a.in_recovery)
    }

    /// M3: PostgreSQL stopped during this member's pause, and is down or was restarted as a standby (L9). The pause no longer
    /// protects anything, and no other member may end it. The report of a completed fence may have been lost.
    pub(super) fn end_vain_pause(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let Some(term) = l.leadership.tenure.filter(|_| self.is_vain() && !l.hands_off()) else { return };
        if l.pause_protects() && self.candidate.phase == Phase::Idle {
            self.release_or_fence(term, FenceReason::PostmasterGone, out);
        }
    }

    /// M3: the log that held the tenure is lost, and the other members still wait in its pause. PostgreSQL is down, or hangs
    /// and a quorum considers it down. The fence lets this member report that no process is left, which ends the pause.
    pub(super) fn end_forgotten_pause(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let (me, unsaid) = (l.me(), l.primary_status.verdict != Verdict::ConfirmedDown);
        let led = |a: &&Announcement| a.primary == me && a.term > l.voting.released && unsaid;
        let Some(winner) = l.announced().filter(led).filter(|_| l.leadership.tenure.is_none()) else {
            return;
        };
        let waits = |m| l.heartbeat(m).and_then(|h| h.paused).is_some_and(|p| p.primary == me);
        let why = match l.local.runs {
            Some(false) => FenceReason::FoundDown,
            // An instance that answers is a standby or belongs to another system. It does not hang, and the pause protects
            // nothing of it.
            _ if matches!(l.local.report, Some(ProbeReport::Answered(_))) => return,
            _ if l.primary_status.verdict == Verdict::Unreachable && l.quorum_holds_down() => {
                FenceReason::HungAndQuorumAgrees
            }
            _ => return,
        };
        if self.settings().others().any(waits) {
            self.fence(winner.term, why, out);
        }
    }

    /// L12: extensions are not flushed, so a restarted daemon may read an older lease than the one its guard holds. Returns the
    /// instant from which the daemon acts on the logged lease. That is immediately if the guard has answered or is lost, or if
    /// this process has extended the lease. Otherwise it is one heartbeat after the start.
    pub(super) fn logged_lease_counts_from(&self) -> BootNanos {
        let known =
            self.lease.guard_present || self.lease.extended || self.view.health.unguarded_since.is_some();
        match known || planted(Plant::LoggedLeaseCounts) {
            true => BootNanos(0),
            false => self.view.started_at.plus_nanos(self.settings().heartbeat_interval.0),
        }
    }

    /// A restarted daemon first asks the guard for its deadline. The guard enforces that deadline in the meantime.
    fn waits_for_guard(&self) -> bool {
        self.view.leadership.tenure.is_some()
            && !self.lease.guard_present
            && self.now().nanos_since(self.view.started_at) < self.settings().heartbeat_interval.0
    }

    /// I2: returns whether no fence could find the running primary, or whether such a primary was identified only a moment ago.
    /// It requested no lease while it was unidentified, and needs a heartbeat or two to get one. No other member is elected in
    /// the meantime.
    pub(super) fn leads_unseen(&self) -> bool {
        let l = &self.view;
        let patience = SHOWN_HEARTBEATS * self.settings().heartbeat_interval.0;
        let shown = l.instance.shown_at.0 > 0 && self.now().nanos_since(l.instance.shown_at) < patience;
        l.leadership.tenure == Some(l.announced_term()) && (shown || !l.sees_its_postgres())
    }

    /// Stops PostgreSQL immediately, instead of at the end of the lease, if it does not answer its own daemon and a quorum
    /// considers it down.
    pub(super) fn give_in_to_quorum(&self, out: &mut Vec<Event>) {
        // M3: a pause covers the time without a daemon. A daemon that is back and keeps running fences an instance that hangs.
        let away = self.departure.leaving || self.departure.pausing.is_some() || self.view.hands_off();
        let protected = self.view.pause_protects() && away;
        // I1: an instance that starts sealed writes nothing, and is identified as soon as it answers.
        let local = &self.view.local;
        let starts = self.view.is_unshown() && local.started_since_fence && local.sealed;
        let may = !self.orders.fencing && !protected && !starts;
        let Some(term) = self.view.leadership.tenure.filter(|_| may) else { return };
        let own = self.view.announced().is_some_and(|a| a.primary == self.view.me() && a.term == term);
        if own && self.view.primary_status.verdict == Verdict::Unreachable && self.view.quorum_holds_down() {
            out.push(decided(Decision::FenceOrdered { term, why: FenceReason::HungAndQuorumAgrees }));
        }
    }

    /// Fences a tenure older than the newest winner's. Its fence was still due when this process or the previous one ended.
    pub(super) fn end_superseded(&self, out: &mut Vec<Event>) {
        let Some(winner) = self.view.announced() else { return };
        let newer = winner.term;
        if let Some(term) = self.view.leadership.tenure.filter(|t| *t < newer) {
            self.fence(term, FenceReason::Superseded { term: newer }, out);
        }
    }
}
