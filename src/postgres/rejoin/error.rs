//! The errors of a rejoin, classified by what the caller can conclude from them.

use std::fmt::Display;
use std::path::Path;

/// A rejoin did not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejoinError {
    /// A rule forbids the rejoin. Nothing was changed.
    #[error("{0}")]
    Refused(String),
    /// The new primary cannot be queried, or a program made no progress. The same method may succeed in the next run.
    #[error("{0}")]
    Unreachable(String),
    /// The rejoin failed partway. The next run resumes from that point, or starts over.
    #[error("{0}")]
    Failed(String),
}

/// Returns a function that prefixes an error with the failed operation and its path.
pub(super) fn at<E: Display>(doing: &str, path: &Path) -> impl FnOnce(E) -> RejoinError {
    let what = format!("{doing} {}", path.display());
    move |error| RejoinError::Failed(format!("{what}: {error}"))
}
