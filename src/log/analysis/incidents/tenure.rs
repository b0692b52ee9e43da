//! Determines when the failed primary was last seen to accept writes. The same member may have been elected again while an
//! observer was offline, so a response from a later term must never count for the term that failed.

use super::clocks::tied;
use super::first_write::beginning;
use super::gathered::{Gathered, Glance, Kept};
use super::incident::Incident;
use crate::detection::What;
use pgfo_events::{
    Decision, Event, Lineage, MemberId, Observation, PromotionOutcome, Settings, Term, Timeline,
};

/// The term of the primary that an incident is about.
#[derive(Clone, Copy)]
pub(super) struct Tenure {
    pub(super) primary: MemberId,
    /// The timeline that the primary wrote, if these logs show it.
    pub(super) lineage: Option<Lineage>,
    /// A common time before which the primary did not accept writes in this term, if these logs show one.
    pub(super) began: Option<i64>,
}

impl Tenure {
    pub(super) fn of(logs: &[Gathered], incident: &Incident) -> Self {
        let (primary, term) = incident.about;
        let began = beginning(logs, incident.tied, term).and_then(|begun| begun.earliest);
        Self { primary, lineage: lineage(logs, term), began }
    }

    /// Returns whether the primary can have been on this timeline during the term.
    pub(super) fn is_on(&self, timeline: Option<Timeline>) -> bool {
        self.lineage.zip(timeline).is_none_or(|(own, seen)| own.timeline == seen)
    }

    /// Returns the last probe of one log in which the primary accepted writes in this term, before a common time. The time is
    /// the start of the probe, because the response may be that old.
    pub(super) fn last_probe<'a>(&self, log: &'a Gathered, before: i64) -> Option<(i64, &'a Glance)> {
        let writes = log.probes(self.primary).filter(|(_, g)| g.writes() && self.is_on(g.timeline));
        let mut asked = writes.map(|(at, g)| (at.saturating_sub_unsigned(g.took.0), g));
        asked.rfind(|(at, _)| *at < before)
    }

    /// Returns when the primary last accepted writes before a common time, as far as these logs show it. A heartbeat does not
    /// count, because it may arrive long after it was sent.
    pub(super) fn last_written<'a>(
        &self,
        logs: impl Iterator<Item = &'a Gathered>,
        before: i64,
    ) -> Option<i64> {
        let probed = logs.filter_map(|log| Some(self.last_probe(log, before)?.0)).max();
        probed.max(self.began.filter(|at| *at < before))
    }
}

/// Returns the timeline of a term's primary, from its announcement or else from its promotion.
pub(super) fn lineage(logs: &[Gathered], term: Term) -> Option<Lineage> {
    let resumed = logs.iter().find_map(|log| log.resumed.filter(|it| it.term == term));
    let mut of_term = logs.iter().flat_map(|log| &log.kept).filter(|k| k.action.term == Some(term));
    resumed.map(|it| it.lineage).or_else(|| {
        of_term.find_map(|k| match &k.record.event {
            Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) => {
                Some(a.lineage)
            }
            Event::Observed(Observation::PromotionCompleted {
                outcome: PromotionOutcome::Promoted { timeline, .. },
                ..
            }) => Some(Lineage { opened: term, timeline: *timeline }),
            _ => None,
        })
    })
}

/// Returns when any member was last seen to accept writes in the logs of the clock group `number`.
pub(super) fn last_writing(logs: &[Gathered], number: usize) -> Option<i64> {
    let probed = tied(logs, number).filter_map(|log| {
        let last = log.glances.iter().rfind(|g| g.writes())?;
        Some(log.at(last.seq).saturating_sub_unsigned(last.took.0))
    });
    probed.max()
}

/// Returns until when the logs of all data members extend from the common time `from`. Only a member's own log proves that it
/// was not promoted.
pub(super) fn covered_until(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    from: i64,
) -> Option<i64> {
    let covered = |member: MemberId| {
        let own =
            tied(logs, incident.tied).filter(|log| log.me() == Some(member) && log.begin() <= Some(from));
        own.filter_map(Gathered::end).max()
    };
    settings.ids().filter(|member| !settings.is_witness(*member)).map(covered).min().flatten()
}

/// Returns whether the logs prove that no other member was the primary between the failed primary and the winner.
pub(super) fn is_succeeded_directly(logs: &[Gathered], incident: &Incident, settings: &Settings) -> bool {
    let Some((_, won)) = incident.winner else { return false };
    let ordered = beginning(logs, incident.tied, won).and_then(|begun| begun.earliest);
    let between = || {
        let kept = logs.iter().flat_map(|log| &log.kept);
        kept.filter(|k| k.action.term.is_some_and(|term| incident.about.1 < term && term < won))
    };
    let has_failed = |order: &Kept| {
        between().any(|k| match &k.record.event {
            Event::Observed(Observation::PromotionCompleted { term, outcome, .. }) => {
                let is_undone =
                    matches!(outcome, PromotionOutcome::Failed { .. } | PromotionOutcome::Vetoed { .. });
                is_undone && Some(*term) == order.action.term
            }
            _ => false,
        })
    };
    let is_covered = ordered.is_some() && covered_until(logs, incident, settings, incident.began) >= ordered;
    won.0 == incident.about.1.0 + 1
        || is_covered && between().filter(|k| k.action.what == What::PromotionOrdered).all(has_failed)
}
