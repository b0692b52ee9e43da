//! Turns the reason why this member's last step of a failover failed into a finding, so that every member's status can begin with it.

use pgfo_core::MemberView;
use pgfo_events::{Decision, Event, FreezeOutcome, Observation, PromotionOutcome, ReplayOutcome, Verdict};
use pgfo_system::finding::{Check, Finding, Findings};

const FREEZE: &str = "last freeze";
const PROMOTION: &str = "last promotion";

pub(crate) fn see(event: &Event, view: &MemberView, findings: &Findings) {
    let report = |step, what: Option<String>| {
        let finding = what.map(|what| {
            Finding::new(
                Check::LastAttempt,
                what,
                "the election is repeated, and succeeds once that is corrected",
            )
        });
        findings.set(step, finding.filter(|_| view.primary_status.verdict.is_down()).into_iter().collect());
    };
    match event {
        // An instance that is still starting has no fault of its own.
        Event::Observed(Observation::FreezeCompleted {
            outcome: FreezeOutcome::NotObserved { why }, ..
        }) if view.answer().is_some() => {
            report(
                FREEZE,
                Some(format!("the last election could not stop this member's WAL receiver: {why}")),
            );
        }
        Event::Observed(Observation::FreezeCompleted { .. }) => report(FREEZE, None),
        Event::Observed(Observation::ReplayCompleted { outcome: ReplayOutcome::Stopped { at }, .. }) => {
            report(
                PROMOTION,
                Some(format!("the last promotion of this member failed, because its replay stops at {at}")),
            );
        }
        Event::Observed(Observation::PromotionCompleted {
            outcome:
                PromotionOutcome::Failed { why }
                | PromotionOutcome::Vetoed { why }
                | PromotionOutcome::Unknown { why },
            ..
        }) => report(PROMOTION, Some(format!("the last promotion of this member did not complete: {why}"))),
        Event::Decided(
            Decision::PrimaryAnnounced(_) | Decision::VerdictChanged { to: Verdict::Reachable, .. },
        ) => {
            report(FREEZE, None);
            report(PROMOTION, None);
        }
        _ => {}
    }
}
