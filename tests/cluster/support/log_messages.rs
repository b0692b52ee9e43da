//! The log messages in which the daemon gives its reasons. Tests use this module so that they do not depend on the wording.

use super::within;
use pgfo_lab::testbed::{Cluster, LogMark, Node};
use serde_json::Value;

/// A reason that an operator must be able to find in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reason {
    /// The member has priority 0 and is never promoted.
    PriorityZero,
    /// The member's PostgreSQL belongs to another cluster.
    OtherSystem,
    /// The member would have run for election, but the mode is manual.
    Manual,
    /// Too few voters report the primary as down.
    TooFewHoldItDown,
    /// The member's PostgreSQL died or ran without a lease, and was stopped and sealed.
    Fenced,
    /// The primary was unreachable, and its lease expired.
    LeaseExpired,
    /// The member has WAL past the point at which the new primary forked.
    PastTheFork,
}

impl Reason {
    /// Returns the fragments that must all appear in one log line.
    fn words(self) -> &'static [&'static str] {
        match self {
            Self::PriorityZero => &["priority is 0"],
            Self::OtherSystem => &["belongs to another cluster"],
            Self::Manual => &["would have run for election", "but mode is manual"],
            Self::TooFewHoldItDown => &["did not run for election: only", "are needed"],
            Self::Fenced => &["fences its PostgreSQL (seals and stops it)"],
            // The guard fences before the daemon would. The daemon then finds PostgreSQL already stopped.
            Self::LeaseExpired => &["the guard is fencing PostgreSQL", "the lease expired"],
            Self::PastTheFork => &["cannot follow the primary"],
        }
    }
}

/// Waits until the daemon of `node` gives `reason` in its log after `mark`; returns the line.
pub(crate) fn wait_said(
    cluster: &Cluster,
    node: &Node,
    mark: LogMark,
    reason: Reason,
    seconds: u64,
) -> Value {
    let what = format!("the reason {reason:?}");
    cluster.wait_log(node, mark, &what, within(seconds), |line| says(line, reason)).unwrap()
}

/// Returns true if the daemon of `node` ever gave `reason` in its log.
pub(crate) fn has_said(node: &Node, reason: Reason) -> bool {
    let log = std::fs::read_to_string(node.daemon_log()).unwrap_or_default();
    log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()).any(|line| says(&line, reason))
}

/// Returns true if a line of the log gives `reason`.
fn says(line: &Value, reason: Reason) -> bool {
    let text = line.to_string();
    reason.words().iter().all(|word| text.contains(word))
}
