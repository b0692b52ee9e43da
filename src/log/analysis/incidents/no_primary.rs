//! The report about a cluster that has no primary and in which no member knows of a former primary, for example because every
//! log was lost and no member was elected since. This report must never appear if a member knows of a primary, because an
//! incident covers that case.

use super::clocks::clock_words;
use super::clocks::{tied, tied_most};
use super::gathered::{Gathered, heartbeats};
use super::headline::Kind;
use super::outage::{Outage, since_words};
use super::page::Page;
use super::tenure::last_writing;
use super::why_not::last_member_states;

/// A missing primary is reported only after this many heartbeats, because a cluster that is starting has no primary yet.
const STARTING_HEARTBEATS: u64 = 10;

/// Returns the report, or `None` if a member accepts writes at the end of the logs or knows of a primary.
pub fn no_primary(logs: &[Gathered], number: usize) -> Option<Page> {
    let settings = logs.iter().find_map(Gathered::settings)?;
    if logs.iter().any(|log| log.known.is_some()) {
        return None;
    }
    let all: Vec<usize> = (0..logs.len()).collect();
    let group = tied_most(logs, &all);
    let tied = tied(logs, group);
    let end = tied.clone().filter_map(Gathered::end).max()?;
    let writing = last_writing(logs, group);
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
    let words = since_words("no member has been seen to accept writes", since, end - since);
    Some(Page {
        headline: "no primary: the cluster has no primary at the end of these logs".to_owned(),
        details: vec!["no member knows of a former primary".to_owned(), words],
        why_not: last_member_states(logs, settings),
        write_outage: Some(outage),
        clocks: clock_words(logs, since, end, &[]),
        ..Page::blank(logs, settings, Kind::NoPrimary, since, number)
    })
}
