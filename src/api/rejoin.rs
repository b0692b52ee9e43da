//! The timing of the reports that a rejoin sends to the daemon.

use std::time::Duration;

/// A rejoin that sends no report for this long has exited or is unreachable.
pub const SILENCE_MAX: Duration = Duration::from_nanos(pgfo_events::rejoin::SILENCE_MAX.0);
