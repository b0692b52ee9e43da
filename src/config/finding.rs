//! Findings: the errors and warnings about a configuration, each with a remedy.
//!
//! This module defines the location of a finding (file, line, column, key) and its format. A finding must never contain a
//! secret, so values from connection strings are never included.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Maximum number of errors shown for one file. Further errors are only counted, because a longer list would not be read.
pub const ERRORS_SHOWN_MAX: usize = 50;

/// A position in a file. Line and column both start at 1, and the column is counted in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LineColumn {
    /// Line number, starting at 1.
    pub line: usize,
    /// Column in characters, starting at 1.
    pub column: usize,
}

/// One finding: its location, the key, the problem and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The path of the configuration file, as the operator specified it.
    pub file: PathBuf,
    /// The position in the file, or `None` if the finding concerns the whole file or the environment.
    pub at: Option<LineColumn>,
    /// Dotted path of the key, such as `lease.duration` or `member.node1.address`; may be empty.
    pub key: String,
    /// The problem, without a final period.
    pub problem: String,
    /// The remedy, as an imperative.
    pub remedy: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some(at) = self.at {
            write!(f, ":{}:{}", at.line, at.column)?;
        }
        if !self.key.is_empty() {
            write!(f, ": {}", self.key)?;
        }
        write!(f, ": {}; {}", self.problem, self.remedy)
    }
}

/// One reason why a configuration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub Finding);

/// A setting that works, but that the operator should know about. Warnings are shown at startup and by `pgfo daemon --check`.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub struct Warning(pub Finding);

/// All errors of one configuration, in file order. The list is never empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub(super) Vec<ConfigError>);

impl From<Finding> for ConfigErrors {
    fn from(only: Finding) -> Self {
        Self(vec![ConfigError(only)])
    }
}

impl ConfigErrors {
    /// Returns the errors in file order.
    pub fn errors(&self) -> &[ConfigError] {
        &self.0
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().take(ERRORS_SHOWN_MAX).enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            error.fmt(f)?;
        }
        match self.0.len().saturating_sub(ERRORS_SHOWN_MAX) {
            0 => Ok(()),
            more if self.0.len() >= ERRORS_MAX => write!(f, "\nand at least {more} more errors"),
            more => write!(f, "\nand {more} more errors"),
        }
    }
}

/// A problem that a value parser reports. The reader adds the position and the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFault {
    /// The problem, without a final period.
    pub problem: String,
    /// The remedy, as an imperative.
    pub remedy: String,
}

impl ConfigFault {
    pub(super) fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { problem: problem.into(), remedy: remedy.into() }
    }
}

/// Quotes a value for a message. The value is withheld if it could be a misplaced connection string.
pub(super) fn quote(value: &str) -> String {
    if value.contains(['@', '=']) { "the value".to_owned() } else { format!("{value:?}") }
}

/// A byte range of the source text.
pub(super) type Span = Range<usize>;

/// The position of a key, and whether its value is valid.
struct KeyPlace {
    span: Span,
    sound: bool,
}

/// The text of one file, the positions of its keys, and the findings so far.
pub(super) struct Findings<'a> {
    file: &'a Path,
    text: &'a str,
    places: BTreeMap<String, KeyPlace>,
    errors: Vec<ConfigError>,
    warnings: Vec<Warning>,
}

/// How many errors are collected. Finding the line of each takes time in proportion to the file.
pub(super) const ERRORS_MAX: usize = 4 * ERRORS_SHOWN_MAX;

impl<'a> Findings<'a> {
    pub(super) fn new(file: &'a Path, text: &'a str) -> Self {
        Self { file, text, places: BTreeMap::new(), errors: Vec::new(), warnings: Vec::new() }
    }

    /// Records the position of a key. For a key that is not set, the caller passes the position of its section.
    pub(super) fn place(&mut self, key: &str, span: Span, sound: bool) {
        self.places.insert(key.to_owned(), KeyPlace { span, sound });
    }

    /// Returns whether none of these keys has an error, so that further checks can rely on their values.
    pub(super) fn are_sound<K: AsRef<str>>(&self, keys: &[K]) -> bool {
        keys.iter().all(|key| self.places.get(key.as_ref()).is_none_or(|place| place.sound))
    }

    pub(super) fn line_of(&self, key: &str) -> usize {
        locate(self.text, self.span_of(key).start).line
    }

    /// Reports an error at the position of `key`, and marks the key as invalid.
    pub(super) fn error(&mut self, key: &str, fault: ConfigFault) {
        let span = self.span_of(key);
        self.place(key, span.clone(), false);
        self.error_at(&span, key, fault);
    }

    /// Reports an error about the missing `key` at the position of `neighbour`.
    pub(super) fn error_near(&mut self, neighbour: &str, key: &str, fault: ConfigFault) {
        let span = self.span_of(neighbour);
        self.error_at(&span, key, fault);
    }

    /// Reports an error at a position in the text.
    pub(super) fn error_at(&mut self, span: &Span, key: &str, fault: ConfigFault) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(ConfigError(self.finding(span, key.to_owned(), fault)));
        }
    }

    /// Reports a warning at the position of `key`.
    pub(super) fn warn(&mut self, key: &str, fault: ConfigFault) {
        let finding = self.finding(&self.span_of(key), key.to_owned(), fault);
        self.warnings.push(Warning(finding));
    }

    fn span_of(&self, key: &str) -> Span {
        self.places.get(key).map_or(0..0, |place| place.span.clone())
    }

    fn finding(&self, span: &Span, key: String, fault: ConfigFault) -> Finding {
        let at = Some(locate(self.text, span.start));
        Finding { file: self.file.to_path_buf(), at, key, problem: fault.problem, remedy: fault.remedy }
    }

    /// Returns the errors if there are any, and the warnings otherwise. Both are in file order.
    pub(super) fn finish(mut self) -> Result<Vec<Warning>, ConfigErrors> {
        if !self.errors.is_empty() {
            return Err(self.into_errors());
        }
        self.warnings.sort_by_key(|warning| warning.0.at);
        Ok(self.warnings)
    }

    /// Returns the errors in file order.
    pub(super) fn into_errors(mut self) -> ConfigErrors {
        self.errors.sort_by_key(|error| error.0.at);
        ConfigErrors(self.errors)
    }
}

/// Returns the line and column of byte `offset`. An offset past the end is treated as the end.
pub(super) fn locate(text: &str, offset: usize) -> LineColumn {
    let before = &text[..text.floor_char_boundary(offset)];
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    LineColumn { line: before.matches('\n').count() + 1, column: before[line_start..].chars().count() + 1 }
}
