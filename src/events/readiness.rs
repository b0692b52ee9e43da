//! The findings of the readiness checks: problems that would affect a failover, found while the cluster is healthy. They are
//! advisory, and no role bases a decision on them.
//!
//! These types are part of the log's format, like those in [`super::facts`].

use crate::prelude::*;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// Limits the number of findings that a member sends, because all other members record them.
const FOUND_MAX: usize = 24;
const TEXT_BYTES_MAX: usize = 800;

/// The result of one member's last readiness checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Readiness {
    /// When the member's PostgreSQL last loaded its configuration, in microseconds since 1970; 0 if unknown. A change prompts
    /// the members whose connections it rejected to try again.
    pub loaded: i64,
    /// The name that the member uses or would use for streaming, which `synchronous_standby_names` may list. Empty if unknown.
    pub streams_as: String,
    pub found: Vec<ReadinessFinding>,
}

/// One finding of a readiness check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display)]
#[display("{what}; {remedy}")]
pub struct ReadinessFinding {
    /// Whether the finding is only informational, so that a failover would still succeed.
    pub hint: bool,
    /// The check that produced the finding, as a short, stable, machine-readable name.
    pub check: String,
    /// The problem, with PostgreSQL's own error message if there is one.
    pub what: String,
    /// How to fix the problem.
    pub remedy: String,
}

impl Readiness {
    /// Returns the findings sorted, limited in number and length, and without line breaks.
    pub fn new(loaded: i64, streams_as: &str, mut found: Vec<ReadinessFinding>) -> Self {
        for one in &mut found {
            for text in [&mut one.check, &mut one.what, &mut one.remedy] {
                *text = bounded(text);
            }
        }
        found.sort();
        found.dedup();
        found.truncate(FOUND_MAX);
        Self { loaded, streams_as: bounded(streams_as), found }
    }

    /// Returns whether PostgreSQL was queried, and no finding can have been left out.
    pub const fn is_complete(&self) -> bool {
        self.loaded != 0 && self.found.len() < FOUND_MAX
    }
}

/// Returns a text that is limited in length and has no line breaks.
pub(super) fn bounded(text: &str) -> String {
    bounded_to(&text.split_whitespace().collect::<Vec<_>>().join(" "), TEXT_BYTES_MAX)
}

/// Returns a text that is truncated after `bytes_max` bytes and has no control characters.
pub(super) fn bounded_to(text: &str, bytes_max: usize) -> String {
    let mut line = printable(text.to_owned());
    if line.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|at| line.is_char_boundary(*at)).unwrap_or(0);
        line.truncate(end);
        line.push('…');
    }
    line
}

/// Replaces control characters, which could move a terminal's cursor. Some of the text comes from external sources.
pub fn printable(text: String) -> String {
    if text.chars().any(char::is_control) {
        text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(hint: bool, what: &str) -> ReadinessFinding {
        ReadinessFinding { hint, check: "rights".into(), what: what.into(), remedy: "fix it".into() }
    }

    #[test]
    fn what_is_reported_is_short_and_the_gravest_comes_first() {
        let long = "é".repeat(TEXT_BYTES_MAX);
        let reported = Readiness::new(0, "", vec![one(true, "b\n\tc"), one(false, &long), one(true, "b c")]);
        assert_eq!(reported.found.len(), 2, "duplicate finding: {reported:?}");
        assert!(!reported.found[0].hint && reported.found[0].what.len() <= TEXT_BYTES_MAX + '…'.len_utf8());
        assert_eq!(reported.found[1].to_string(), "b c; fix it");
        let many = (0..100).map(|n| one(false, &n.to_string())).collect();
        assert_eq!(Readiness::new(0, "", many).found.len(), FOUND_MAX);
    }
}
