//! Fencing: when this member has its PostgreSQL instance stopped and gives up its tenure (L6, L8, L9, E8).

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::{BootNanos, MemberView, Nanos, Plant, freeze_overdue, planted, report_overdue};
use pgfo_events::prelude::*;
use pgfo_events::{Announcement, Decision, Event, FenceReason, Observation, ProbeReport, Term, Verdict};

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
    pub(super) fn observe(&mut self, view: &MemberView, observation: &Observation) {
        match observation {
            Observation::FenceCompleted(outcome) => {
                self.fencing = false;
                self.freezing = false;
                self.fence_again_at = match view.is_complete(outcome) {
                    true => BootNanos(0),
                    // I2: do not scan constantly for an instance that no fence can find.
                    false if view.is_unidentified() => {
                        view.after(Nanos(UNSEEN_RETRIES * view.settings.retry_interval.0))
                    }
                    false => view.after(view.settings.retry_interval),
                };
            }
            Observation::FreezeCompleted { .. } | Observation::CatchUpCompleted { .. } => {
                self.freezing = false
            }
            // Any report may be lost. An operation whose report is overdue counts as failed.
            Observation::HeartbeatDue { .. } => {
                self.freezing &= !freeze_overdue(view, self.ordered_at);
                if report_overdue(view, self.ordered_at) {
                    self.ordered_at = None;
                    self.freezing = false;
                    if core::mem::take(&mut self.fencing) {
                        self.fence_again_at = view.after(view.settings.retry_interval);
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn apply(&mut self, view: &MemberView, decision: &Decision) {
        match decision {
            Decision::FenceOrdered { .. } => {
                self.fencing = true;
                self.ordered_at = Some(view.now);
            }
            Decision::FreezePromised { .. } => {
                self.freezing = true;
                // The elections of another member must not postpone the repetition of a fence whose report was lost.
                if !self.fencing {
                    self.ordered_at = Some(view.now);
                }
            }
            // The actor performs one operation at a time, so starting an operation ends the previous one.
            Decision::PromotionOrdered { .. }
            | Decision::PromotionOrderedOf { .. }
            | Decision::CatchUpOrdered { .. }
            | Decision::ReplayOrdered { .. }
            | Decision::SalvageOrdered(_)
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
        if self.leads_unseen()
            || self.view.suspended().is_some()
            || self.now() < self.logged_lease_counts_from()
        {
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
            self.view.answer().is_some_and(|a| a.in_recovery) && !self.view.is_unidentified()
        };
        if standby && !self.view.may_have_promoted_in(term) && !self.lease.repeated {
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
    pub(super) fn check_own_postgres(&self, out: &mut Vec<Event>) {
        let others_have = || {
            self.settings().others().any(|m| self.view.heartbeat(m).is_some_and(|h| h.announced.is_some()))
        };
        // A log that was lost or rolled back may have forgotten that there is a history (S8).
        let view = &self.view;
        let has_history = view.announced_term().0 > 0
            || view.leadership.tenure.is_some()
            || view.membership.forgetful
            || others_have();
        if !self.view.is_writable() || !has_history || self.fence_blocked() || !self.view.leases() {
            return;
        }
        // An instance of another cluster, reached through a mistyped port, must not be fenced from here.
        if view.is_unidentified() && view.answer().map(|a| a.system_id) != view.system_id() {
            return;
        }
        let is_valid =
            view.lease_is_valid() || view.suspended().is_some() || planted(Plant::WritesWithoutLease);
        if self.view.pause_protects() || is_valid || self.waits_for_guard() || self.leads_unseen() {
            return;
        }
        let term = self.view.leadership.tenure.unwrap_or_default();
        out.push(decided(Decision::FenceOrdered { term, why: FenceReason::NoLease }));
    }

    /// I2: the unidentified primary that ran in another directory has stopped. No other member is elected until all of its
    /// processes are known to be gone.
    pub(super) fn check_unidentified_primary(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let led = view.primary() == Some(view.me())
            && view.primary_status.verdict != Verdict::ConfirmedDown
            && !view.pause_protects();
        if led && view.leases() && view.unidentified_is_gone() {
            self.fence(view.announced_term(), FenceReason::FoundDown, out);
        }
    }

    /// Returns whether no local PostgreSQL instance could accept writes.
    pub(super) fn is_vain(&self) -> bool {
        let view = &self.view;
        view.local.runs == Some(false) || view.answer().is_some_and(|a| a.in_recovery)
    }

    /// M3: PostgreSQL stopped during this member's pause, and is down or was restarted as a standby (L9). The pause no longer
    /// protects anything, and no other member may end it. The report of a completed fence may have been lost.
    pub(super) fn end_vain_pause(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let Some(term) = view.leadership.tenure.filter(|_| self.is_vain() && !view.hands_off()) else {
            return;
        };
        if view.pause_protects() && self.candidate.phase == Phase::Idle {
            self.release_or_fence(term, FenceReason::PostmasterGone, out);
        }
    }

    /// M3: the log that held the tenure is lost, and the other members still wait in its pause. PostgreSQL is down, or hangs
    /// and a quorum considers it down. The fence lets this member report that no process is left, which ends the pause.
    pub(super) fn end_forgotten_pause(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let (me, unsaid) = (view.me(), view.primary_status.verdict != Verdict::ConfirmedDown);
        let led = |a: &&Announcement| a.primary == me && a.term > view.voting.released && unsaid;
        let Some(winner) = view.announced().filter(led).filter(|_| view.leadership.tenure.is_none()) else {
            return;
        };
        let waits = |m| view.heartbeat(m).and_then(|h| h.paused).is_some_and(|p| p.primary == me);
        let why = match view.local.runs {
            Some(false) => FenceReason::FoundDown,
            // An instance that answers is a standby or belongs to another system. It does not hang, and the pause protects
            // nothing of it.
            _ if matches!(view.local.report, Some(ProbeReport::Answered(_))) => return,
            _ if view.primary_status.verdict == Verdict::Unreachable && view.quorum_holds_down() => {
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
        let view = &self.view;
        let patience = SHOWN_HEARTBEATS * self.settings().heartbeat_interval.0;
        let shown = view.instance.shown_at.0 > 0 && self.now().nanos_since(view.instance.shown_at) < patience;
        view.leadership.tenure == Some(view.announced_term()) && (shown || !view.sees_its_postgres())
    }

    /// Stops PostgreSQL immediately, instead of at the end of the lease, if it does not answer its own daemon and a quorum
    /// considers it down.
    pub(super) fn give_in_to_quorum(&self, out: &mut Vec<Event>) {
        // M3: a pause covers the time without a daemon. A daemon that is back and keeps running fences an instance that hangs.
        let away = self.departure.leaving || self.departure.pausing.is_some() || self.view.hands_off();
        let protected = self.view.pause_protects() && away;
        // I1: an instance that starts sealed writes nothing, and is identified as soon as it answers.
        let local = &self.view.local;
        let starts = self.view.is_unidentified() && local.started_since_fence && local.sealed;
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
