//! Fences: when this member stops its PostgreSQL, or has it stopped, and gives up its tenure (L6, L8, L9, E8).

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::core::{BootNanos, MemberView, Nanos, Plant, freeze_overdue, planted, report_overdue};
use crate::events::{Announcement, Decision, Event, FenceReason, Observation, ProbeReport, Term, Verdict};
use crate::prelude::*;

/// After a fence that can't have found the PostgreSQL which answers, no other for this many retries.
const UNSEEN_RETRIES: u64 = 30;

/// How long a primary that was shown after all may ask for its lease, in heartbeats.
const SHOWN_HEARTBEATS: u64 = 3;

/// What was ordered and has not ended yet: a fence, or a freeze.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Orders {
    pub(super) fencing: bool,
    /// After a fence without success, no other before this.
    pub(super) fence_again_at: BootNanos,
    pub(super) freezing: bool,
    /// When the last of them was ordered.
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
                    // I2: whom no fence finds is not looked for all the time.
                    false if l.is_unshown() => l.after(Nanos(UNSEEN_RETRIES * l.settings.retry_interval.0)),
                    false => l.after(l.settings.retry_interval),
                };
            }
            Observation::FreezeCompleted { .. } | Observation::CatchUpCompleted { .. } => {
                self.freezing = false
            }
            // Any report may be lost: what it would have ended has ended without success.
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
            // The actor does one thing after the other: what it begins ends what was under way.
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
        let Some((term, lease)) = self.view.tenure.zip(self.view.lease) else { return };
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

    /// L8: a tenure ends without a fence only if PostgreSQL is known to be a standby and no promotion of
    /// that term can still be under way. "Not known to be writable" is not enough.
    pub(super) fn release_or_fence(&self, term: Term, why: FenceReason, out: &mut Vec<Event>) {
        if self.fence_blocked() {
            return;
        }
        let standby = if planted(Plant::ReleasedThoughWritable) {
            !self.view.is_writable()
        } else {
            // I2: what a stranger is says nothing of what would be fenced.
            self.view.answer().is_some_and(|a| a.in_recovery) && !self.view.is_unshown()
        };
        if standby && self.view.promotion_ordered != Some(term) && !self.lease.repeated {
            out.push(decided(Decision::LeaseReleased { term, last_number: self.number }));
        } else {
            out.push(decided(Decision::FenceOrdered { term, why }));
        }
    }

    /// E8: failure or unknown outcome: fence.
    pub(super) fn fence(&self, term: Term, why: FenceReason, out: &mut Vec<Event>) {
        if !self.fence_blocked() {
            out.push(decided(Decision::FenceOrdered { term, why }));
        }
    }

    /// A fence is under way, or one just ended without success and is tried again a little later.
    pub(super) fn fence_blocked(&self) -> bool {
        self.orders.fencing || self.now() < self.orders.fence_again_at
    }

    /// L9: a PostgreSQL out of recovery without a standing lease of this boot is stopped.
    pub(super) fn look_at_own(&self, out: &mut Vec<Event>) {
        let others_have = || {
            self.settings().others().any(|m| self.view.heartbeat(m).is_some_and(|h| h.announced.is_some()))
        };
        // A log that may have forgotten may have forgotten that (S8).
        let l = &self.view;
        let has_history = l.announced_term().0 > 0 || l.tenure.is_some() || l.forgetful || others_have();
        if !self.view.is_writable() || !has_history || self.fence_blocked() || !self.view.leases() {
            return;
        }
        // One of another cluster, which a mistyped port leads to, is nobody's to fence here.
        if l.is_unshown() && l.answer().map(|a| a.system_id) != l.system_id() {
            return;
        }
        let stands = self.view.lease_stands() || planted(Plant::WritesWithoutLease);
        if self.view.pause_protects() || stands || self.waits_for_guard() || self.leads_unseen() {
            return;
        }
        let term = self.view.tenure.unwrap_or_default();
        out.push(decided(Decision::FenceOrdered { term, why: FenceReason::NoLease }));
    }

    /// I2: the PostgreSQL that led from another directory has ended. Until that is known of all its processes, nobody is
    /// elected beside it.
    pub(super) fn look_for_stranger(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let led = l.primary() == Some(l.me()) && l.verdict != Verdict::ConfirmedDown && !l.pause_protects();
        if led && l.leases() && l.stranger_is_gone() {
            self.fence(l.announced_term(), FenceReason::FoundDown, out);
        }
    }

    /// Whether no PostgreSQL runs here that could accept writes.
    pub(super) fn is_vain(&self) -> bool {
        let l = &self.view;
        l.local.runs == Some(false) || l.answer().is_some_and(|a| a.in_recovery)
    }

    /// M3: within its pause PostgreSQL ended, and is down or was started anew as a standby (L9): there is nothing left that
    /// the pause protects, and nobody else may end it. The end of a fence may not have been heard.
    pub(super) fn end_vain_pause(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let Some(term) = l.tenure.filter(|_| self.is_vain() && !l.hands_off()) else { return };
        if l.pause_protects() && self.candidate.phase == Phase::Idle {
            self.release_or_fence(term, FenceReason::PostmasterGone, out);
        }
    }

    /// M3: the log that held the tenure is lost, the others wait within its pause, and PostgreSQL is down, or hangs and a
    /// quorum holds it down: once nothing is left of it, that is said, and ends the pause.
    pub(super) fn end_forgotten_pause(&self, out: &mut Vec<Event>) {
        let l = &self.view;
        let (me, unsaid) = (l.me(), l.verdict != Verdict::ConfirmedDown);
        let led = |a: &&Announcement| a.primary == me && a.term > l.released && unsaid;
        let Some(winner) = l.announced().filter(led).filter(|_| l.tenure.is_none()) else {
            return;
        };
        let waits = |m| l.heartbeat(m).and_then(|h| h.paused).is_some_and(|p| p.primary == me);
        let why = match l.local.runs {
            Some(false) => FenceReason::FoundDown,
            // One that answers is a standby, or of another system: it hangs not, and protects nothing.
            _ if matches!(l.local.report, Some(ProbeReport::Answered(_))) => return,
            _ if l.verdict == Verdict::Unreachable && l.quorum_holds_down() => {
                FenceReason::HungAndQuorumAgrees
            }
            _ => return,
        };
        if self.settings().others().any(waits) {
            self.fence(winner.term, why, out);
        }
    }

    /// L12: extensions are not flushed, so a restarted daemon may read an older lease than the one its guard holds. Returns the
    /// instant from which the daemon acts on that lease: at once when the guard has answered or is lost, or when this process has
    /// extended the lease, and otherwise one heartbeat after the start.
    pub(super) fn logged_lease_counts_from(&self) -> BootNanos {
        let known = self.lease.guard_present || self.lease.extended || self.view.unguarded_since.is_some();
        match known || planted(Plant::LoggedLeaseCounts) {
            true => BootNanos(0),
            false => self.view.started_at.plus_nanos(self.settings().heartbeat_interval.0),
        }
    }

    /// A restarted daemon first asks the guard which deadline it holds; the guard keeps it meanwhile.
    fn waits_for_guard(&self) -> bool {
        self.view.tenure.is_some()
            && !self.lease.guard_present
            && self.now().nanos_since(self.view.started_at) < self.settings().heartbeat_interval.0
    }

    /// I2: no fence would find the PostgreSQL that leads, or it was shown a moment ago, after such a time: its lease, which was
    /// not asked for, takes a heartbeat or two. Nobody is elected beside it meanwhile.
    pub(super) fn leads_unseen(&self) -> bool {
        let l = &self.view;
        let patience = SHOWN_HEARTBEATS * self.settings().heartbeat_interval.0;
        let shown = l.shown_at.0 > 0 && self.now().nanos_since(l.shown_at) < patience;
        l.tenure == Some(l.announced_term()) && (shown || !l.sees_its_postgres())
    }

    /// A PostgreSQL that does not answer its own daemon, and that a quorum holds down, is stopped at
    /// once instead of at the lease's end.
    pub(super) fn give_in_to_quorum(&self, out: &mut Vec<Event>) {
        // M3: a pause is for the time without a daemon. One that is back, and stays, ends what hangs.
        let away = self.departure.leaving || self.departure.pausing.is_some() || self.view.hands_off();
        let protected = self.view.pause_protects() && away;
        // I1: what starts behind the seal writes nothing, and tells who it is as soon as it answers.
        let local = &self.view.local;
        let starts = self.view.is_unshown() && local.started_since_fence && local.sealed;
        let may = !self.orders.fencing && !protected && !starts;
        let Some(term) = self.view.tenure.filter(|_| may) else { return };
        let own = self.view.announced().is_some_and(|a| a.primary == self.view.me() && a.term == term);
        if own && self.view.verdict == Verdict::Unreachable && self.view.quorum_holds_down() {
            out.push(decided(Decision::FenceOrdered { term, why: FenceReason::HungAndQuorumAgrees }));
        }
    }

    /// A tenure below the newest winner's was to be fenced when this process, or the one before, ended.
    pub(super) fn end_superseded(&self, out: &mut Vec<Event>) {
        let Some(winner) = self.view.announced() else { return };
        let newer = winner.term;
        if let Some(term) = self.view.tenure.filter(|t| *t < newer) {
            self.fence(term, FenceReason::Superseded { term: newer }, out);
        }
    }
}
