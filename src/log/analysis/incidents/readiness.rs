//! Collects the findings that the members' readiness checks had reported before an incident.

use super::gathered::Gathered;
use super::incident::Incident;
use pgfo_events::{MemberId, Readiness, Settings};
use pgfo_system::finding::Check;
use std::collections::BTreeMap;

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
