//! Selects one incident from the logs of a cluster.

use super::incident::Incident;
use super::page::Page;
use crate::analysis::Moment;

/// The maximum time between two members' first signs of one incident. A primary that stops responding is suspected at the next
/// heartbeat.
const APART_NANOS: i64 = 10_000_000_000;

/// The criteria that select an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// Select the incident at this time, or the last one before it.
    pub at: Option<Moment>,
    /// Select the incident with an election in this term, whether or not it was won.
    pub term: Option<u64>,
}

impl Choice {
    /// Returns the index of the selected incident. The default is the latest incident with a write outage or a takeover. If
    /// there is none, it is the latest serious incident.
    pub fn pick(self, incidents: &[Incident]) -> Option<usize> {
        if let Some(term) = self.term {
            let won = |i: &Incident| i.winner.is_some_and(|(_, t)| t.0 == term);
            let candidacy =
                |i: &Incident| i.candidacy_term.is_some_and(|t| t.0 >= term) && i.about.1.0 < term;
            return incidents.iter().rposition(won).or_else(|| incidents.iter().rposition(candidacy));
        }
        match self.at {
            Some(at) => {
                let before = incidents.iter().rposition(|i| i.began <= at.last.0);
                let is_within = before.is_some_and(|n| at.first.0 <= incidents[n].ended);
                // A report from several logs begins with the earliest sign of failure in any of them.
                let soon = incidents.iter().position(|i| (1..=APART_NANOS).contains(&(i.began - at.last.0)));
                soon.filter(|_| !is_within).or(before)
            }
            None => {
                let last = |is: fn(&Incident) -> bool| incidents.iter().rposition(is);
                last(|i| i.interrupted).or_else(|| last(|i| i.grave)).or_else(|| last(|_| true))
            }
        }
    }

    /// Returns whether the report of [`no_primary`](super::no_primary) is selected. That report takes precedence over all
    /// incidents, because it describes the end of the logs.
    pub fn means(self, orphaned: &Page) -> bool {
        match self {
            Self { term: Some(_), .. } => false,
            Self { at: Some(at), .. } => orphaned.began_ns <= at.last.0,
            Self { .. } => true,
        }
    }
}
