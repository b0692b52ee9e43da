//! Merges the summaries from the incident files and from the tail of the event log. An incident is usually found several times,
//! with more detail each time, and must count only once.

use pgfo_api::incidents::{IncidentHistory, IncidentOutcome, IncidentSummary, IncidentTotals, Summarized};
use pgfo_api::status::LossSeen;
use pgfo_log::retention::IncidentName;
use std::collections::{BTreeMap, BTreeSet};

/// How many incidents the history shows.
const RECENT_MAX: usize = 25;
/// How many incidents are remembered. This is more than the files and the tail can return again.
const REMEMBERED_MAX: usize = 256;
/// How far the start of one incident may differ between its file and the tail.
const APART_MS: u64 = 2_000;

/// The result of one reading.
#[derive(Default)]
pub(super) struct Found {
    /// The files that belong in the history, whether or not they were read before.
    pub(super) listed: BTreeSet<IncidentName>,
    /// The number of older files.
    pub(super) skipped: usize,
    pub(super) files: Vec<(IncidentName, Summarized)>,
    pub(super) tail: Option<Summarized>,
}

#[derive(Default)]
pub(super) struct Book {
    /// The oldest incident comes first.
    entries: Vec<Entry>,
    /// The number of incidents before the first entry; `None` before the first reading.
    forgotten: Option<usize>,
    /// The files that were read, each with the reason if that failed.
    files: BTreeMap<IncidentName, Option<String>>,
    tail_problem: Option<String>,
    totals: IncidentTotals,
}

#[derive(Default)]
struct Entry {
    summary: IncidentSummary,
    has_file: bool,
    /// What the totals already include.
    is_counted: bool,
    counted_phases: BTreeMap<String, u64>,
    counted_loss: u64,
}

impl Book {
    pub(super) fn files_read(&self) -> BTreeSet<IncidentName> {
        self.files.keys().cloned().collect()
    }

    /// Enters a reading. `losses` are those in the status, which may be counted long after the incident's file was written.
    pub(super) fn enter(&mut self, found: Found, losses: &[LossSeen]) {
        self.files.retain(|name, _| found.listed.contains(name));
        for (name, summarized) in found.files {
            self.files.insert(name.clone(), summarized.as_ref().err().cloned());
            // A file begins before its incident, so it may also contain the end of the previous one.
            let mut all = summarized.unwrap_or_default();
            let own = all.iter().rposition(|summary| summary.new_term == Some(name.term.0));
            if let Some(at) = own.or(all.len().checked_sub(1)) {
                self.merge(all.swap_remove(at)).has_file = true;
            }
        }
        if let Some(tail) = found.tail {
            self.tail_problem = tail.as_ref().err().cloned();
            if let Ok(tail) = tail {
                self.entries.retain(|entry| {
                    entry.has_file || entry.is_counted || tail.iter().any(|new| is_same(&entry.summary, new))
                });
                for summary in tail {
                    self.merge(summary);
                }
            }
        }
        // Terms keep their order when the clock is set back.
        self.entries.sort_by_key(|entry| (entry.summary.old_term, entry.summary.began_ms));
        for entry in &mut self.entries {
            let of_term = losses.iter().filter(|loss| Some(loss.term) == entry.summary.new_term);
            let counted = of_term.filter_map(|loss| loss.transactions).max();
            entry.summary.lost_transactions = entry.summary.lost_transactions.max(counted);
            entry.add_to(&mut self.totals);
        }
        let excess = self.entries.drain(..self.entries.len().saturating_sub(REMEMBERED_MAX)).count();
        *self.forgotten.get_or_insert(found.skipped) += excess;
    }

    fn merge(&mut self, mut summary: IncidentSummary) -> &mut Entry {
        let at =
            self.entries.iter().position(|entry| is_same(&entry.summary, &summary)).unwrap_or_else(|| {
                self.entries.push(Entry::default());
                self.entries.len() - 1
            });
        let entry = &mut self.entries[at];
        // The file of an unresolved incident may be read after the tail has shown the takeover.
        if summary.new_term.is_some() || entry.summary.new_term.is_none() {
            summary.lost_transactions = summary.lost_transactions.max(entry.summary.lost_transactions);
            summary.lost_bytes_max = summary.lost_bytes_max.or(entry.summary.lost_bytes_max);
            entry.summary = summary;
        }
        entry
    }

    /// Returns the history. `problem` is why the last reading failed.
    pub(super) fn history(&self, problem: Option<String>) -> IncidentHistory {
        let numbered = self.entries.iter().enumerate().rev().map(|(at, entry)| IncidentSummary {
            number: (self.forgotten.unwrap_or(0) + at + 1) as u64,
            ..entry.summary.clone()
        });
        let unreadable = || self.tail_problem.iter().chain(self.files.values().flatten()).next().cloned();
        IncidentHistory {
            recent: numbered.take(RECENT_MAX).collect(),
            totals: self.totals.clone(),
            problem: problem.or_else(unreadable),
        }
    }
}

impl Entry {
    /// Adds what is new about this incident to the totals.
    fn add_to(&mut self, totals: &mut IncidentTotals) {
        let lost = self.summary.lost_transactions.unwrap_or(0).saturating_sub(self.counted_loss);
        totals.lost_transactions += lost;
        self.counted_loss += lost;
        let count = match self.summary.outcome {
            IncidentOutcome::Failover => &mut totals.failovers,
            IncidentOutcome::Switchover => &mut totals.switchovers,
            IncidentOutcome::Reelected => &mut totals.reelections,
            IncidentOutcome::Refused | IncidentOutcome::Unresolved => return,
        };
        *count += u64::from(!std::mem::replace(&mut self.is_counted, true));
        if self.summary.outcome != IncidentOutcome::Failover {
            return;
        }
        for (name, took_ns) in self.summary.time_by_phase() {
            let total = totals.phases.entry(name.to_owned()).or_default();
            total.count += u64::from(!self.counted_phases.contains_key(name));
            let counted = self.counted_phases.entry(name.to_owned()).or_default();
            total.took_ns += took_ns.saturating_sub(*counted);
            *counted = took_ns.max(*counted);
        }
    }
}

fn is_same(one: &IncidentSummary, other: &IncidentSummary) -> bool {
    match one.new_term.zip(other.new_term) {
        Some((one, other)) => one == other,
        None => one.old_term == other.old_term && one.began_ms.abs_diff(other.began_ms) <= APART_MS,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_api::incidents::{PhaseSummary, PhaseTotal};

    fn failover(vote_ns: u64) -> IncidentSummary {
        IncidentSummary {
            outcome: IncidentOutcome::Failover,
            old_term: 1,
            new_term: Some(2),
            phases: vec![PhaseSummary { name: "vote".to_owned(), label: String::new(), took_ns: vote_ns }],
            ..IncidentSummary::default()
        }
    }

    fn tail(summaries: Vec<IncidentSummary>) -> Found {
        Found { tail: Some(Ok(summaries)), ..Found::default() }
    }

    fn file(summarized: Summarized) -> Found {
        let name = IncidentName::parse("incident-20260131T120005Z-t2-failover.pgfo").unwrap();
        Found { listed: [name.clone()].into(), files: vec![(name, summarized)], ..tail(Vec::new()) }
    }

    #[test]
    fn an_incident_counts_once_and_no_total_decreases() {
        let mut book = Book::default();
        book.enter(tail(vec![IncidentSummary { old_term: 1, ..IncidentSummary::default() }]), &[]);
        assert_eq!((book.history(None).recent.len(), book.totals.failovers), (1, 0));
        book.enter(tail(vec![failover(5)]), &[]);
        book.enter(tail(vec![IncidentSummary { lost_transactions: Some(3), ..failover(7) }]), &[]);
        book.enter(file(Ok(vec![failover(6)])), &[]);
        book.enter(tail(Vec::new()), &[]);
        let IncidentHistory { recent, totals, problem } = book.history(None);
        assert_eq!(recent, [IncidentSummary { number: 1, lost_transactions: Some(3), ..failover(6) }]);
        assert_eq!((totals.failovers, totals.lost_transactions, problem), (1, 3, None));
        assert_eq!(totals.phases["vote"], PhaseTotal { count: 1, took_ns: 7 });
    }

    #[test]
    fn an_unreadable_file_is_reported_until_it_is_removed() {
        let mut book = Book::default();
        book.enter(file(Err("damaged".to_owned())), &[]);
        assert_eq!(book.history(None).problem.as_deref(), Some("damaged"));
        book.enter(tail(Vec::new()), &[]);
        assert_eq!(book.history(None).problem, None);
    }
}
