//! Checks whether a standby delays replay on purpose. This module changes nothing.

use crate::connection::outcome::Outcome;
use crate::session::Session;

use tokio::time::Instant;

/// The delay in milliseconds, which is the setting's unit. Zero on a release that does not have the setting.
const DELAY: &str =
    "SELECT coalesce(max(setting::bigint), 0) FROM pg_settings WHERE name = 'recovery_min_apply_delay'";

impl Session {
    /// Returns the replay delay in milliseconds.
    pub async fn replay_delay(&mut self, deadline: Instant) -> Outcome<i64> {
        self.open_unprepared(deadline).await?;
        if let Some(standby) = &self.sessionless {
            return standby.read(deadline, |files| files.delay()).await;
        }
        Ok(self.row(DELAY, &[], deadline).await?.try_get(0)?)
    }
}
