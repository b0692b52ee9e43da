//! Which incident is meant, of one cluster's logs.

use super::incident::Incident;
use super::page::Page;
use crate::analysis::Moment;

/// Members see the first sign of one incident at most so far apart: a silent primary is suspected by the next heartbeat.
const APART_NANOS: i64 = 10_000_000_000;

/// Which incident is meant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// At this time, or the last before.
    pub at: Option<Moment>,
    /// In which this term was won or stood for.
    pub term: Option<u64>,
}

impl Choice {
    /// Returns the place of the incident that is meant; by default the latest in which nobody could write, or another took
    /// over, and where there is none the latest grave one.
    pub fn pick(self, incidents: &[Incident]) -> Option<usize> {
        if let Some(term) = self.term {
            let won = |i: &Incident| i.winner.is_some_and(|(_, t)| t.0 == term);
            let stood = |i: &Incident| i.stood.is_some_and(|t| t.0 >= term) && i.about.1.0 < term;
            return incidents.iter().rposition(won).or_else(|| incidents.iter().rposition(stood));
        }
        match self.at {
            Some(at) => {
                let before = incidents.iter().rposition(|i| i.began <= at.last.0);
                let is_within = before.is_some_and(|n| at.first.0 <= incidents[n].ended);
                // A page of several logs begins with the first sign that any of them has.
                let soon = incidents.iter().position(|i| (1..=APART_NANOS).contains(&(i.began - at.last.0)));
                soon.filter(|_| !is_within).or(before)
            }
            None => {
                let last = |is: fn(&Incident) -> bool| incidents.iter().rposition(is);
                last(|i| i.interrupted).or_else(|| last(|i| i.grave)).or_else(|| last(|_| true))
            }
        }
    }

    /// Returns whether the page of [`no_primary`](super::no_primary) is meant, before any incident: it is about the end of the logs.
    pub fn means(self, orphaned: &Page) -> bool {
        match self {
            Self { term: Some(_), .. } => false,
            Self { at: Some(at), .. } => orphaned.began_ns <= at.last.0,
            Self { .. } => true,
        }
    }
}
