//! Infers two facts that no record states: that a member was promoted although the report was lost, and that a guard stopped
//! PostgreSQL because the lease expired. Neither fact may be inferred from a single record.

use super::actions::{MemberAction, What};
use pgfo_core::Nanos;
use pgfo_events::{
    BootId, Decision, Event, Fencing, MemberId, Message, Observation, ProbeReport, PromotionOutcome, Record,
    Settings, Term,
};
use pgfo_replay::BootNanos;

/// This member's lease, as of its last extension.
#[derive(Clone, Copy, Debug)]
struct Lease {
    term: Term,
    until: BootNanos,
    extended: BootNanos,
}

/// Watches one log, record by record.
#[derive(Debug, Default)]
pub(super) struct Unsaid {
    boot_id: Option<BootId>,
    /// The term of a promotion that was ordered on this member and whose outcome is unknown.
    ordered: Option<Term>,
    /// The member that last received this member's vote or lease grant.
    elected: Option<(MemberId, Term)>,
    lease: Option<Lease>,
}

impl Unsaid {
    /// Returns the action that a record implies together with earlier records, and a text if the record's standard line does
    /// not describe that action.
    pub(super) fn see(
        &mut self,
        record: &Record,
        settings: &Settings,
    ) -> Option<(MemberAction, Option<String>)> {
        match &record.event {
            Event::Decided(decision) => self.decided(decision, record.boot),
            Event::Observed(Observation::ProcessStarted(start)) => {
                // Leases use the boot-time clock, which restarts after a reboot.
                let boot_id = Some(start.process.boot_id);
                self.lease = self.lease.filter(|_| self.boot_id == boot_id);
                self.boot_id = boot_id;
            }
            Event::Observed(Observation::PromotionCompleted { outcome, .. }) => {
                let is_known = !matches!(outcome, PromotionOutcome::Unknown { .. });
                self.ordered = self.ordered.filter(|_| !is_known);
            }
            Event::Observed(Observation::ProbeCompleted { target, report, .. }) => {
                let writes = matches!(report, ProbeReport::Answered(answer) if !answer.in_recovery);
                let term = self.ordered.take_if(|_| writes && *target == settings.me)?;
                return Some((promoted(settings.me, term, false), None));
            }
            Event::Observed(Observation::MessageReceived {
                from, message: Message::Heartbeat(h), ..
            }) => {
                let writes = h.postgres.is_some_and(|p| p.in_recovery == Some(false));
                let announced = h.announced.map_or(Term(0), |a| a.term);
                let was_primary = h.announced.is_some_and(|a| a.primary == *from);
                let (who, term) = self.elected.take_if(|(who, term)| {
                    writes && !was_primary && who == from && announced < *term && h.term_seen == *term
                })?;
                return Some((promoted(who, term, true), None));
            }
            Event::Observed(Observation::PostmasterGone { sealed: true }) => {
                return self.ended_by_lease(record.boot, settings);
            }
            Event::Observed(_) => {}
        }
        None
    }

    fn decided(&mut self, decision: &Decision, now: BootNanos) {
        match decision {
            Decision::PromotionOrdered { term } | Decision::PromotionOrderedOf { term, .. } => {
                self.ordered = Some(*term);
            }
            Decision::PrimaryAnnounced(_) => self.ordered = None,
            Decision::VoteGranted { candidate, ask, .. } => self.elected = Some((*candidate, ask.term)),
            Decision::LeaseGranted { to, ask, .. } => self.elected = Some((*to, ask.term)),
            Decision::LeaseExtended { term, until } => {
                self.lease = Some(Lease { term: *term, until: *until, extended: now });
            }
            Decision::FenceOrdered { .. } | Decision::LeaseReleased { .. } => self.lease = None,
            _ => {}
        }
    }

    /// Detects a fence by the guard. Without a fence order, only the guard seals a primary, and it does so when the lease
    /// expires.
    fn ended_by_lease(
        &mut self,
        now: BootNanos,
        settings: &Settings,
    ) -> Option<(MemberAction, Option<String>)> {
        let fences_at = |lease: &Lease| lease.until.0.saturating_sub(settings.fence_reserve.0);
        let is_over = |lease: &mut Lease| settings.fencing != Fencing::Off && fences_at(lease) <= now.0;
        let Lease { term, extended, .. } = self.lease.take_if(is_over)?;
        let (me, since) = (settings.name(settings.me), Nanos(now.nanos_since(extended)));
        let text = format!(
            "PostgreSQL on {me} was sealed and stopped by its own guard: the lease of term {term} expired because no \
             quorum had renewed it for {since}"
        );
        Some((
            MemberAction { who: settings.me, what: What::Expired, heard: false, term: Some(term) },
            Some(text),
        ))
    }
}

const fn promoted(who: MemberId, term: Term, heard: bool) -> MemberAction {
    MemberAction { who, what: What::Promoted { done: true }, heard, term: Some(term) }
}
