//! The part of the logs that is evaluated for one incident: from shortly before its first symptom until the next incident
//! begins. Another incident must never influence the result.

use pgfo_events::Term;
use pgfo_log::analysis::incidents::{Gathered, Incident};

/// The part of the logs that covers one incident, on the common time scale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// The changed configuration applies from this time on. It is early enough that all leases are granted under that
    /// configuration.
    pub(super) from: i64,
    /// The time of the first symptom. From this time on, members are silent, slow or removed.
    pub(super) began: i64,
    /// After this time, the logs cover another incident.
    pub(super) until: i64,
    /// The term of the affected primary.
    pub(super) term: Term,
}

impl Window {
    /// Returns the window of the incident with index `at`.
    pub(super) fn of(logs: &[Gathered], all: &[Incident], at: usize) -> Self {
        let incident = &all[at];
        let others = || all.iter().enumerate().filter(|(other, _)| *other != at).map(|(_, i)| i);
        // The aftermath of a takeover, such as the return of the old primary, may last for days.
        let over = |i: &Incident| i.taken_over_at(logs).unwrap_or(i.ended);
        let began = incident.began;
        let lead = logs.iter().find_map(Gathered::settings).map_or(0, |settings| {
            i64::try_from(settings.lease_duration.0 + settings.heartbeat_interval.0).unwrap_or(i64::MAX)
        });
        let before = others().map(over).filter(|over| *over < began).max().unwrap_or(i64::MIN);
        let until = others().map(|i| i.began).filter(|next| *next > over(incident)).min().unwrap_or(i64::MAX);
        Self { from: began.saturating_sub(lead).max(before), began, until, term: incident.about.1 }
    }

    /// Returns whether a log overlaps this window.
    pub(super) fn touches(&self, log: &Gathered) -> bool {
        log.begin().zip(log.end()).is_some_and(|(begin, end)| begin < self.until && self.from <= end)
    }
}
