//! Splits logs into incidents. The records of all logs are sorted by common time, and then split like the records of a single
//! log. This module does not evaluate the incidents.

use super::first_sign::{BEFORE_NANOS, first_sign};
use super::gathered::{Gathered, Kept};
use super::incident::{Incident, Mark, kept};
use super::outage::ongoing;
use crate::analysis::{Audit, Senders, Sent};
use crate::detection::{Detector, What, is_drawn_on};
use pgfo_events::{MemberId, Term};

/// Returns all incidents in the logs, ordered by their start.
pub fn incidents(logs: &[Gathered]) -> Vec<Incident> {
    let mut detector = Detector::default();
    let mut marks: Vec<Vec<Mark>> = Vec::new();
    // A lost connection alone is not an incident, but it can be the first sign of an incident that follows.
    let mut before: Vec<Mark> = Vec::new();
    for mark in in_order(logs) {
        let Kept { record, action, known: Some(known), .. } = kept(logs, mark) else { continue };
        match detector.see(mark.at, &record.event, action, *known) {
            Some(number) if number == marks.len() => {
                let about = detector.cases[&number].about;
                let signs = before.drain(..).filter(|lost| is_first(logs, about, *lost, mark.at));
                marks.push(signs.chain([mark]).collect());
            }
            Some(number) => marks[number].push(mark),
            None if matches!(action.what, What::Lost(_)) => before.push(mark),
            None => {}
        }
    }
    let found = detector.cases.into_values().zip(marks);
    let mut all: Vec<Incident> = found.map(|(case, marks)| Incident::new(logs, case, marks)).collect();
    for incident in &mut all {
        incident.began = first_sign(logs, incident).unwrap_or(incident.began);
        let settings = logs.iter().find_map(Gathered::settings);
        incident.interrupted = incident.winner.is_some()
            || !incident.down.is_empty()
            || settings.is_some_and(|s| ongoing(logs, incident, s).is_some());
    }
    all.sort_by_key(|incident| incident.began);
    all
}

/// Returns all relevant records in order of common time. A received message is skipped if the record that sent it is available.
fn in_order(logs: &[Gathered]) -> Vec<Mark> {
    let audits: Vec<&Audit> = logs.iter().map(Gathered::audit).collect();
    let senders = Senders::of(&audits);
    let mut marks: Vec<Mark> = Vec::new();
    for (log, gathered) in logs.iter().enumerate() {
        let counts = |(at, k): &(usize, &Kept)| match k.action.heard {
            true => !matches!(senders.find_at(log, k.record.seq), Sent::Here(_)),
            false => is_drawn_on(&k.record, &k.action, gathered.kept.get(at + 1).map(|next| &next.record)),
        };
        let counting = gathered.kept.iter().enumerate().filter(counts);
        marks.extend(counting.map(|(kept, k)| Mark { at: gathered.happened(k), log, kept }));
    }
    // The sort is stable, so the records of one log keep their order.
    marks.sort_by_key(|m| m.at);
    marks
}

/// Returns whether a lost connection belongs to the failure of a primary that becomes visible at `shown`.
fn is_first(logs: &[Gathered], about: (MemberId, Term), lost: Mark, shown: i64) -> bool {
    let k = kept(logs, lost);
    let of_primary = k.action.what == What::Lost(about.0) || k.action.who == about.0;
    of_primary && k.known == Some(about) && shown - lost.at <= BEFORE_NANOS
}
