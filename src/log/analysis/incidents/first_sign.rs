//! Determines when an incident began: at the first sign of failure that was not retracted. A pre-vote request or response must
//! never count as that sign, nor must a suspicion that a successful probe cleared.

use super::gathered::{Gathered, Glance};
use super::incident::{Incident, Mark, kept};
use crate::detection::What;
use pgfo_events::{Decision, Event, ProbeReport};

/// A connection that was lost at most this long before the first sign belongs to the incident.
pub(super) const BEFORE_NANOS: i64 = 3_000_000_000;

/// Returns the common time of the first sign of failure, or `None` if the incident contains only requests and responses.
pub(super) fn first_sign(logs: &[Gathered], incident: &Incident) -> Option<i64> {
    let until = incident.announced_at(logs).unwrap_or(i64::MAX);
    let marks: Vec<Mark> = incident.marks.iter().copied().filter(|m| m.at <= until).collect();
    let signs = || marks.iter().enumerate().filter(|(_, m)| kept(logs, **m).action.what.is_sign());
    let unretracted = signs().find(|(at, m)| !is_taken_back(logs, **m, &marks[at + 1..], until));
    // If every sign was retracted, the incident is about those retracted signs.
    let (_, first) = unretracted.or_else(|| signs().next())?;
    let lost = marks.iter().find(|m| {
        let action = kept(logs, **m).action;
        let of_primary = action.what == What::Lost(incident.about.0)
            || (action.who == incident.about.0 && matches!(action.what, What::Lost(_)));
        of_primary && (0..=BEFORE_NANOS).contains(&(first.at - m.at)) && !is_restored(logs, **m, first.at)
    });
    Some(lost.unwrap_or(first).at)
}

/// Returns whether the member that recorded the sign saw the primary accept writes again afterwards, before `until`.
fn is_taken_back(logs: &[Gathered], mark: Mark, later: &[Mark], until: i64) -> bool {
    let action = kept(logs, mark).action;
    action.what.is_doubt()
        && later.iter().any(|m| {
            let then = kept(logs, *m);
            then.action.who == action.who && then.action.what == What::SeenAgain && answers(logs, *m, until)
        })
}

/// Returns whether a primary that became reachable again responded as a primary then or later. An instance that only shows a
/// sign of life may still be starting, and accepts no writes.
fn answers(logs: &[Gathered], seen_again: Mark, until: i64) -> bool {
    let (log, seen) = (&logs[seen_again.log], kept(logs, seen_again));
    let Event::Decided(Decision::VerdictChanged { primary, evidence, .. }) = &seen.record.event else {
        return false;
    };
    let answers = |g: &Glance| g.target == *primary && g.writes();
    let mut later = log.glances.iter().filter(|g| g.seq > seen.record.seq && answers(g));
    matches!(evidence, Some(ProbeReport::Answered(_))) || later.next().is_some_and(|g| log.at(g.seq) <= until)
}

/// Returns whether a lost connection was restored before `until`.
fn is_restored(logs: &[Gathered], mark: Mark, until: i64) -> bool {
    let (log, lost) = (&logs[mark.log], kept(logs, mark));
    let What::Lost(peer) = lost.action.what else { return false };
    let mut met = log.met.iter().filter(|met| met.peer == peer && met.seq > lost.record.seq);
    met.next().is_some_and(|met| log.at(met.seq) <= until)
}
