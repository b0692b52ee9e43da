//! Collects the findings that the members' readiness checks had reported before an incident.

use super::clocks::tied;
use super::gathered::Gathered;
use super::incident::Incident;
use crate::analysis::escapes::Escape;
use pgfo_events::{MemberId, Readiness, Settings};
use pgfo_system::finding::Check;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the findings that each member had last reported when the incident began. Hints are omitted, except for the
/// logical slots that a failover loses.
pub(super) fn foretold(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Vec<String> {
    let mut last: BTreeMap<MemberId, (i64, &Readiness)> = BTreeMap::new();
    for log in logs {
        for one in &log.foretold {
            let at = log.at(one.seq);
            let is_later = last.get(&one.who).is_none_or(|(before, _)| *before <= at);
            if at <= incident.began && is_later {
                last.insert(one.who, (at, &one.found));
            }
        }
    }
    let graves = |(who, (_, found)): (&MemberId, &(i64, &Readiness))| {
        let name = settings.name(*who).to_owned();
        let graves = found.found.iter().filter(|one| !one.hint || one.check == Check::LogicalSlot.name());
        graves.map(|one| format!("{name}: {one}")).collect::<Vec<_>>()
    };
    last.iter().flat_map(graves).collect()
}

/// Returns the escapes from quorum commit that the former primary's reports leave open. Its last complete report before the incident
/// counts, and so does each later one until another member took over.
pub(super) fn escapes(logs: &[Gathered], incident: &Incident, settings: &Settings) -> BTreeSet<Escape> {
    let end = incident.announced_at(logs).unwrap_or(incident.ended);
    let reports = || {
        let all = tied(logs, incident.tied)
            .flat_map(|log| log.foretold.iter().map(move |one| (log.at(one.seq), one)));
        all.filter(|(at, one)| one.who == incident.about.0 && *at <= end)
    };
    let complete = reports().filter(|(at, one)| *at <= incident.began && one.found.is_complete());
    let since = complete.map(|(at, _)| at).max().unwrap_or(i64::MAX);
    let counted = reports().filter(|(at, _)| *at >= since);
    Escape::all(settings.fencing, counted.map(|(_, one)| (&*one.found, one.checks_guard)))
}
