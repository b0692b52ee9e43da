//! The seeds that a campaign runs.

use std::time::Duration;

/// The seeds to run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Seeds {
    /// From the first seed up to, but excluding, the second.
    Range(u64, u64),
    /// From the given seed until the time is up.
    For(u64, Duration),
}
