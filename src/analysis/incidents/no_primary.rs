//! Owns the page about a cluster in which nobody is a primary, and nobody knows who was: every log was lost, say, and
//! nobody was elected since. It must never speak where a member knows of a primary: an incident tells of that one.

use super::clocks::clock_words;
use super::clocks::{tied, tied_most};
use super::gathered::{Gathered, heartbeats};
use super::outage::{Outage, last_writing, since_words};
use super::page::{Kind, Page};
use super::why_not::where_all_stand;

/// Nobody is missed who was not seen for less than so many heartbeats: a cluster that starts has no primary yet.
const STARTING_HEARTBEATS: u64 = 10;

/// Returns it; `None` where somebody took writes as the logs end, or some member knows of a primary.
pub fn no_primary(logs: &[Gathered], number: usize) -> Option<Page> {
    let settings = logs.iter().find_map(Gathered::settings)?;
    if logs.iter().any(|log| log.known.is_some()) {
        return None;
    }
    let all: Vec<usize> = (0..logs.len()).collect();
    let tied = tied(logs, tied_most(logs, &all));
    let end = tied.clone().filter_map(Gathered::end).max()?;
    let writing = last_writing(tied.clone(), None, end);
    let since = writing.or_else(|| tied.filter_map(Gathered::begin).min())?;
    if end - since < heartbeats(settings, STARTING_HEARTBEATS) {
        return None;
    }
    let outage = Outage {
        seen_writing_ns: writing.map(|_| 0),
        stopped_ns: None,
        ended_ns: None,
        at_least_ns: None,
        at_most_ns: writing.map(|at| end - at),
        within_reach: None,
    };
    let words = since_words("nobody was seen to take writes", since, end - since);
    Some(Page {
        headline: format!(
            "no primary: at the end of these logs nobody is one, and no member knows who was; {words}"
        ),
        why_not: where_all_stand(logs, settings),
        write_outage: Some(outage),
        clocks: clock_words(logs, since, end, &[]),
        ..Page::blank(logs, settings, Kind::NoPrimary, since, number)
    })
}
