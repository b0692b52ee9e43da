//! The marks that a campaign reached, and those that it should have. It runs nothing.

use crate::simulator::{Mark, Marks};
use comfy_table::{Table, presets};
use std::collections::BTreeMap;

/// So often a mark would be reached in a campaign that is long enough to ask for it. That it is missed all the
/// same has a chance of e^-25; were it three times rarer than measured, e^-8.
const EXPECTED: u64 = 25;

/// Scenarios of fewer minutes have fewer faults than those the rarities were measured on.
const MINUTES_MIN: u64 = 7;

/// Which marks a campaign has to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// Those that so many seeds can't miss by chance.
    Likely,
    /// All that the swarm reaches.
    All,
    /// None: its scenarios are shorter than those the rarities were measured on.
    None,
}

impl Asked {
    /// Returns what the command line asks for.
    pub(super) fn of(all: bool, minutes: Option<u64>) -> Self {
        match minutes {
            _ if all => Self::All,
            Some(minutes) if minutes < MINUTES_MIN => Self::None,
            _ => Self::Likely,
        }
    }

    fn asks(self, mark: Mark, seeds: u64) -> bool {
        match self {
            Self::Likely => mark.one_in().is_some_and(|one_in| seeds >= EXPECTED * one_in),
            Self::All => mark.one_in().is_some(),
            Self::None => false,
        }
    }
}

/// How many seeds reached which mark, and the first that did.
#[derive(Clone, Debug, Default)]
pub(super) struct Reached {
    seeds: u64,
    counts: BTreeMap<Mark, (u64, u64)>,
}

impl Reached {
    /// Adds a run.
    pub(super) fn add(&mut self, seed: u64, marks: Marks) {
        self.seeds += 1;
        for mark in marks.iter() {
            let (seeds, first) = self.counts.entry(mark).or_insert((0, seed));
            (*seeds, *first) = (*seeds + 1, seed.min(*first));
        }
    }

    fn all(&self) -> impl Iterator<Item = (Mark, u64, Option<u64>)> {
        let count = |mark| self.counts.get(mark).map_or((0, None), |(seeds, first)| (*seeds, Some(*first)));
        Mark::ALL.iter().map(move |mark| (*mark, count(mark).0, count(mark).1))
    }

    /// Returns the marks that were never reached, though the campaign should have.
    pub(super) fn missed(&self, asked: Asked) -> Vec<Mark> {
        let missed = |mark: &Mark| !self.counts.contains_key(mark) && asked.asks(*mark, self.seeds);
        Mark::ALL.iter().copied().filter(missed).collect()
    }

    /// Returns a table for people.
    pub(super) fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING).set_header([
            "mark",
            "rule",
            "seeds",
            "first",
            "what was reached",
        ]);
        for (mark, seeds, first) in self.all() {
            let first = first.map_or("-".to_owned(), |seed| seed.to_string());
            table.add_row([mark.name(), mark.rule(), &seeds.to_string(), &first, mark.says()]);
        }
        table
    }

    /// Returns the counts for machines.
    pub(super) fn json(&self, asked: Asked) -> serde_json::Value {
        let row = |(mark, seeds, first): (Mark, u64, Option<u64>)| {
            serde_json::json!({
                "mark": mark.name(),
                "rule": mark.rule(),
                "says": mark.says(),
                "seeds": seeds,
                "first": first,
                "asked": asked.asks(mark, self.seeds),
            })
        };
        self.all().map(row).collect()
    }
}

/// Returns the lines that tell which marks were missed.
pub(super) fn complaints(missed: &[Mark], seeds: u64) -> Vec<String> {
    let line = |mark: &Mark| {
        let (name, rule, one_in) = (mark.name(), mark.rule(), mark.one_in().unwrap_or_default());
        format!(
            "mark {name} ({rule}) was not reached in {seeds} seeds, but one in {one_in} should: {}",
            mark.says()
        )
    };
    missed.iter().map(line).collect()
}

/// Returns a run's marks by name.
pub(super) fn names(marks: Marks) -> Vec<&'static str> {
    marks.iter().map(Mark::name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Marks {
        let mut marks = Marks::default();
        Mark::ALL.iter().for_each(|m| marks.add(*m));
        marks
    }

    fn after(seeds: u64, marks: Marks) -> Reached {
        let mut reached = Reached::default();
        (0..seeds).rev().for_each(|seed| reached.add(seed, marks));
        reached
    }

    #[test]
    fn a_mark_is_asked_for_once_chance_cannot_explain_its_absence() {
        for (mark, one_in) in Mark::ALL.iter().filter_map(|m| Some((m, m.one_in()?))) {
            let enough = EXPECTED * one_in;
            assert!(after(enough, Marks::default()).missed(Asked::Likely).contains(mark));
            assert!(!after(enough - 1, Marks::default()).missed(Asked::Likely).contains(mark));
        }
        assert_eq!(after(1, Marks::default()).missed(Asked::Likely), []);
        let drawn: Vec<Mark> = Mark::ALL.iter().copied().filter(|m| m.one_in().is_some()).collect();
        assert!(drawn.len() >= 25 && drawn.len() < Mark::ALL.len());
        assert_eq!(after(1, Marks::default()).missed(Asked::All), drawn);
        assert!(!after(1_000_000, Marks::default()).missed(Asked::Likely).contains(&Mark::SignOfLifeRanOut));
        assert_eq!(after(1_000_000, Marks::default()).missed(Asked::None), []);
    }

    #[test]
    fn what_was_reached_is_not_missed_and_its_first_seed_is_told() {
        let reached = after(3, all());
        assert_eq!(reached.missed(Asked::All), []);
        assert!(reached.all().all(|(_, seeds, first)| seeds == 3 && first == Some(0)));
    }

    #[test]
    fn short_scenarios_ask_for_none_unless_told() {
        assert_eq!(Asked::of(false, Some(MINUTES_MIN - 1)), Asked::None);
        assert_eq!(Asked::of(true, Some(MINUTES_MIN - 1)), Asked::All);
        assert_eq!(Asked::of(false, Some(MINUTES_MIN)), Asked::Likely);
        assert_eq!(Asked::of(false, None), Asked::Likely);
    }
}
