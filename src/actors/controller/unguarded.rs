//! Tracks whether a guard is present. Without one, nothing stops PostgreSQL at the end of its lease if the daemon also dies.
//! The operator must learn of this while it can still be fixed.

use pgfo_postgres::guard::GuardClient;
use std::time::Duration;
use tokio::time::Instant;

/// A guard that is being restarted is back within this time.
const BACK_MAX: Duration = Duration::from_secs(1);

/// The guard, as this daemon last saw it.
#[derive(Clone, Debug, Default)]
pub enum GuardSeen {
    /// The daemon has not searched for a guard yet, or no guard is expected.
    #[default]
    NotYet,
    Connected(GuardClient),
    /// The connection has closed, and no other guard has been found since.
    Gone {
        since: Instant,
    },
}

impl GuardSeen {
    /// Returns the problem with the guard, if any. A guard that is just being restarted is not a problem.
    pub fn trouble(&self) -> Option<&'static str> {
        match self {
            Self::Gone { since } if since.elapsed() >= BACK_MAX => Some("its guard is not running"),
            Self::Connected(guard) if guard.is_silent() => Some("its guard is running but not responding"),
            Self::NotYet | Self::Connected(_) | Self::Gone { .. } => None,
        }
    }
}
