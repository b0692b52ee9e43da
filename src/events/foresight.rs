//! What a failover would stumble over, found while all is well. It binds nobody: no role decides by it.
//!
//! Part of the log's format, as [`super::facts`] is.

use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// Bounds what one member tells the others, who all record it.
const FOUND_MAX: usize = 24;
const TEXT_BYTES_MAX: usize = 800;

/// What one member found when it last looked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Foresight {
    /// When its PostgreSQL read its configuration last, microseconds since 1970; 0: not known. Another time tells whom it
    /// refused to try again.
    pub loaded: i64,
    /// The name under which it streams, or would: `synchronous_standby_names` may list it. Empty: not known.
    pub streams_as: String,
    pub found: Vec<Foreseen>,
}

/// One thing that would be in the way.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Foreseen {
    /// Whether it is only good to know: a failover succeeds all the same.
    pub hint: bool,
    /// Which check found it: a short, stable word for machines.
    pub check: String,
    /// What is wrong, in PostgreSQL's own words where it has any.
    pub what: String,
    /// What to do about it.
    pub remedy: String,
}

impl Foresight {
    /// Returns what was found, in order and within bounds; it holds no line breaks.
    pub fn new(loaded: i64, streams_as: &str, mut found: Vec<Foreseen>) -> Self {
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
}

/// Returns a text within bounds, without line breaks.
pub(super) fn bounded(text: &str) -> String {
    bounded_to(&text.split_whitespace().collect::<Vec<_>>().join(" "), TEXT_BYTES_MAX)
}

/// Returns a text that is cut behind so many bytes, without control characters.
pub(super) fn bounded_to(text: &str, bytes_max: usize) -> String {
    let mut line = printable(text.to_owned());
    if line.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|at| line.is_char_boundary(*at)).unwrap_or(0);
        line.truncate(end);
        line.push('…');
    }
    line
}

impl core::fmt::Display for Foreseen {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{}; {}", self.what, self.remedy)
    }
}

/// Replaces what could move a terminal's cursor: some of the text came from outside.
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

    fn one(hint: bool, what: &str) -> Foreseen {
        Foreseen { hint, check: "rights".into(), what: what.into(), remedy: "mend it".into() }
    }

    #[test]
    fn what_is_told_is_short_and_the_gravest_comes_first() {
        let long = "é".repeat(TEXT_BYTES_MAX);
        let told = Foresight::new(0, "", vec![one(true, "b\n\tc"), one(false, &long), one(true, "b c")]);
        assert_eq!(told.found.len(), 2, "told twice: {told:?}");
        assert!(!told.found[0].hint && told.found[0].what.len() <= TEXT_BYTES_MAX + '…'.len_utf8());
        assert_eq!(told.found[1].to_string(), "b c; mend it");
        let many = (0..100).map(|n| one(false, &n.to_string())).collect();
        assert_eq!(Foresight::new(0, "", many).found.len(), FOUND_MAX);
    }
}
