//! Records what the clients appended and read, and checks that against the lists that the cluster has in the end. This module is
//! pure and never queries a database.

use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// The number of consecutive values that are appended to the same list.
const LIST_LENGTH: u64 = 32;

/// The values of each list, by the list's key.
pub(super) type Lists = BTreeMap<u64, Vec<u64>>;

/// Returns the key of the list to which `value` is appended.
pub(super) const fn key_of(value: u64) -> u64 {
    value / LIST_LENGTH
}

/// What a client knows about its append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The statement or its retry succeeded, with or without a warning.
    Acknowledged,
    /// The server was read-only, so the value was not written.
    Refused,
    /// There was an error or no response, so the value may or may not have been written.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Append {
    member: usize,
    sent: Instant,
    outcome: Outcome,
}

/// One list, as a client read it on a writable primary.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) key: u64,
    pub(super) values: Vec<u64>,
}

/// An acknowledgement that a client received.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub(super) member: usize,
    pub(super) at: Instant,
    /// Whether `synchronous_standby_names` was empty.
    pub(super) has_one_copy: bool,
}

/// All appends and reads of a run. The value of an append is its index.
#[derive(Debug, Default)]
pub(super) struct History {
    appends: Vec<Append>,
    reads: Vec<Read>,
    /// The acknowledgements, in the order of their times.
    commits: Vec<Commit>,
}

/// The violations in a history. Each set holds values.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Findings {
    /// Acknowledged, but missing in the end.
    pub(super) lost: BTreeSet<u64>,
    /// Read on a writable primary, but missing in the end.
    pub(super) disappeared: BTreeSet<u64>,
    /// In a list although no client appended them to it, or in a list twice.
    pub(super) never_written: BTreeSet<u64>,
    /// Read at another place in their list than they have in the end.
    pub(super) reordered: BTreeSet<u64>,
}

impl History {
    /// Records that an append is about to be sent, and returns its value.
    pub(super) fn begin(&mut self, member: usize, sent: Instant) -> u64 {
        self.appends.push(Append { member, sent, outcome: Outcome::Unknown });
        self.next_value() - 1
    }

    pub(super) fn end(&mut self, value: u64, outcome: Outcome) {
        self.appends[value as usize].outcome = outcome;
    }

    pub(super) fn commit(&mut self, commit: Commit) {
        self.commits.push(commit);
    }

    pub(super) fn commits(&self) -> &[Commit] {
        &self.commits
    }

    pub(super) fn read(&mut self, read: Read) {
        self.reads.push(read);
    }

    pub(super) fn next_value(&self) -> u64 {
        self.appends.len() as u64
    }

    pub(super) fn reads(&self) -> usize {
        self.reads.len()
    }

    pub(super) fn count(&self, outcome: Outcome) -> usize {
        self.appends.iter().filter(|append| append.outcome == outcome).count()
    }

    /// Returns the members that acknowledged the appends sent since `since`, latest first.
    pub(super) fn acknowledging(&self, since: Instant) -> impl Iterator<Item = usize> {
        let recent = self.appends.iter().rev().take_while(move |append| append.sent >= since);
        recent.filter(|append| append.outcome == Outcome::Acknowledged).map(|append| append.member)
    }

    /// Returns the acknowledged values from `first` on.
    pub(super) fn acknowledged(&self, first: u64) -> Vec<u64> {
        let is_acknowledged = |value: &u64| self.appends[*value as usize].outcome == Outcome::Acknowledged;
        (first..self.next_value()).filter(is_acknowledged).collect()
    }

    /// Checks the history against the lists that the primary has after the last append.
    pub(super) fn check(&self, last: &Lists) -> Findings {
        let mut findings = Findings { lost: missing(&self.acknowledged(0), last), ..Findings::default() };
        let seen = self.reads.iter().map(|read| (&read.key, &read.values));
        for (key, values) in seen.chain(last) {
            for (at, value) in values.iter().enumerate() {
                let append = self.appends.get(*value as usize).filter(|_| key_of(*value) == *key);
                if append.is_none_or(|a| a.outcome == Outcome::Refused) || values[..at].contains(value) {
                    findings.never_written.insert(*value);
                }
            }
        }
        for read in &self.reads {
            let list = last.get(&read.key).map_or(&[][..], Vec::as_slice);
            let (kept, gone): (Vec<u64>, Vec<u64>) =
                read.values.iter().partition(|value| list.contains(value));
            findings
                .reordered
                .extend(kept.iter().zip(list).find(|(read, last)| read != last).map(|pair| pair.0));
            findings
                .disappeared
                .extend(gone.into_iter().filter(|value| !findings.never_written.contains(value)));
        }
        findings
    }
}

/// Returns those of `values` that are not in their lists.
pub(super) fn missing(values: &[u64], lists: &Lists) -> BTreeSet<u64> {
    let is_there = |value: &u64| lists.get(&key_of(*value)).is_some_and(|list| list.contains(value));
    values.iter().copied().filter(|value| !is_there(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Acknowledged, Refused, Unknown};
    use super::*;
    use std::time::Duration;

    /// Checks appends of 0, 1, 2 and so on.
    fn check(outcomes: &[Outcome], reads: &[&[u64]], last: &[u64]) -> Findings {
        let mut history = History::default();
        for outcome in outcomes {
            let value = history.begin(0, Instant::now());
            history.end(value, *outcome);
        }
        for values in reads {
            history.read(Read { key: 0, values: values.to_vec() });
        }
        history.check(&Lists::from([(0, last.to_vec())]))
    }

    #[test]
    fn only_an_acknowledged_value_must_survive() {
        let all = [Acknowledged, Unknown, Unknown, Refused, Acknowledged];
        assert_eq!(check(&all, &[&[0]], &[0, 4]), Findings::default());
        assert_eq!(check(&all, &[&[0, 2]], &[0, 2, 1, 4]), Findings::default());
        assert_eq!(check(&all, &[], &[0, 1, 2]), Findings { lost: [4].into(), ..Findings::default() });
    }

    #[test]
    fn a_missing_list_is_a_loss() {
        assert_eq!(
            missing(&[0, LIST_LENGTH], &Lists::from([(0, vec![0, LIST_LENGTH])])),
            [LIST_LENGTH].into()
        );
    }

    #[test]
    fn a_value_that_was_read_must_survive() {
        let disappeared = Findings { disappeared: [1].into(), ..Findings::default() };
        assert_eq!(check(&[Acknowledged, Unknown], &[&[0, 1]], &[0]), disappeared);
        let both = Findings { lost: [1].into(), ..disappeared };
        assert_eq!(check(&[Acknowledged; 2], &[&[0, 1]], &[0]), both);
    }

    #[test]
    fn values_from_nowhere_are_found() {
        let found = |reads, last| check(&[Acknowledged, Refused], reads, last).never_written;
        assert_eq!(found(&[], &[0, 1]), [1].into(), "refused");
        assert_eq!(found(&[], &[0, 0]), [0].into(), "twice");
        assert_eq!(found(&[&[0, 7]], &[0]), [7].into(), "never sent");
        let other_list = check(&[Unknown; 40], &[], &[LIST_LENGTH]);
        assert_eq!(other_list.never_written, [LIST_LENGTH].into());
    }

    #[test]
    fn a_read_is_a_beginning_of_its_list() {
        let found = |read, last| check(&[Acknowledged; 3], &[read], last).reordered;
        assert_eq!(found(&[1, 0], &[0, 1, 2]), [1].into());
        assert_eq!(found(&[0, 2], &[0, 1, 2]), [2].into());
        assert_eq!(found(&[1, 0], &[1, 0, 2]), [].into());
    }

    #[test]
    fn the_latest_acknowledgement_names_the_primary() {
        let (start, mut history) = (Instant::now(), History::default());
        let at = |second| start + Duration::from_secs(second);
        for (member, second, outcome) in [(0, 1, Acknowledged), (1, 2, Acknowledged), (2, 3, Unknown)] {
            let value = history.begin(member, at(second));
            history.end(value, outcome);
        }
        assert_eq!(history.acknowledging(start).collect::<Vec<_>>(), [1, 0]);
        assert_eq!(history.acknowledging(at(3)).next(), None);
    }
}
