//! Tracks conditions that may be transient, and reports them only if they persist. A single restart or slow response is not a
//! finding.

use pgfo_system::finding::{Check, Finding};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A condition is persistent once it has been seen at least twice, over this much time.
const LASTS: Duration = Duration::from_secs(15);

/// For each check, the time since which its condition has been seen without interruption.
#[derive(Debug, Default)]
pub(super) struct Passing(BTreeMap<Check, (Instant, Finding)>);

impl Passing {
    /// Whether no condition is being tracked.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records all conditions seen `now`, and returns the persistent ones.
    pub(super) fn lasting(&mut self, seen: Vec<Finding>, now: Instant) -> Vec<Finding> {
        self.lasting_for(LASTS, seen, now)
    }

    /// Records all conditions seen `now`, and returns those that have been seen over `span`.
    pub(super) fn lasting_for(&mut self, span: Duration, seen: Vec<Finding>, now: Instant) -> Vec<Finding> {
        self.0.retain(|check, _| seen.iter().any(|one| one.check == *check));
        for one in seen {
            let (_, known) = self.0.entry(one.check).or_insert_with(|| (now, one.clone()));
            // Numbers change all the time. Reporting the finding again for each change would be noise.
            if without_numbers(&known.what) != without_numbers(&one.what) {
                *known = one;
            }
        }
        let lasts = self.0.values().filter(|(since, _)| now.duration_since(*since) >= span);
        lasts.map(|(_, one)| one.clone()).collect()
    }
}

fn without_numbers(text: &str) -> String {
    text.chars().filter(|c| !c.is_ascii_digit()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_passes_is_never_reported() {
        let seen = |what: &str| vec![Finding::new(Check::Unseen, what, "wait")];
        let (mut passing, start) = (Passing::default(), Instant::now());
        assert!(passing.lasting(seen("full"), start).is_empty());
        let later = start + LASTS;
        assert_eq!(passing.lasting(seen("full"), later), seen("full"));
        assert_eq!(passing.lasting(seen("full9"), later), seen("full"), "only a number changed");
        assert_eq!(
            passing.lasting(seen("shut"), later),
            seen("shut"),
            "the text is updated, and the condition is still persistent"
        );
        assert!(passing.lasting(Vec::new(), later).is_empty() && passing.is_empty());
        assert!(passing.lasting(seen("full"), later + LASTS).is_empty(), "the timer restarts");
    }
}
