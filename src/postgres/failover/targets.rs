//! Recovery targets that a restore left behind. A primary ignores them. When the same data is started as a standby, replay
//! stops at the target, and a promotion loses all later WAL. This module must never remove a target from a recovery that is
//! still heading for it.

use crate::connection::outcome::Outcome;
use crate::connection::sql;
use crate::format::values::RECOVERY_TARGETS;
use crate::session::statements::RECOVERY_TARGET;
use crate::session::{Session, alter_reset, alter_set};
use tokio::time::Instant;

/// The timeline that this recovery is pinned to, which prevents it from following a new primary, and whether the server
/// streams.
const FIXED: &str = "\
SELECT CASE WHEN pg_is_in_recovery() AND current_setting('recovery_target_timeline') <> 'latest' \
 THEN 'recovery_target_timeline = ' || quote_literal(current_setting('recovery_target_timeline')) END AS fixed, \
 EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming') AS streams";
const TIMELINE: &str = "recovery_target_timeline";

/// The targets that the next start would read. The last line for each name takes effect.
const IN_FILES: &str = "\
SELECT f.name, f.automatic, f.setting, f.place FROM (SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting, \
 sourcefile LIKE '%/postgresql.auto.conf' AS automatic, sourcefile || ' line ' || sourceline AS place \
 FROM pg_file_settings WHERE lower(name) IN ('recovery_target', 'recovery_target_lsn', 'recovery_target_name', \
 'recovery_target_time', 'recovery_target_xid', 'recovery_target_timeline') \
 ORDER BY lower(name), seqno DESC) f WHERE f.setting <> '' \
 AND NOT (f.name = 'recovery_target_timeline' AND f.setting = 'latest')";

impl Session {
    /// Returns the recovery target at which the local standby stops replay, as `name = 'value'`. Returns `None` for a standby
    /// without a target, and for a primary.
    pub async fn recovery_target(&mut self, deadline: Instant) -> Outcome<Option<String>> {
        self.target_in_effect(deadline).await.map(|(_, target)| target)
    }

    async fn target_in_effect(&mut self, deadline: Instant) -> Outcome<(bool, Option<String>)> {
        self.open(deadline).await?;
        if let Some(standby) = &self.sessionless {
            let [names @ .., _timeline] = RECOVERY_TARGETS;
            let mut targets = names.into_iter().zip(standby.values(names, deadline).await?);
            return Ok((
                true,
                targets.find(|it| !it.1.is_empty()).map(|(name, value)| format!("{name} = '{value}'")),
            ));
        }
        let row = self.row(RECOVERY_TARGET, &[], deadline).await?;
        let in_recovery = row.try_get("in_recovery")?;
        let target = sql::optional_text(&row, "target")?;
        Ok((in_recovery, target.filter(|_| in_recovery)))
    }

    /// Returns the setting that keeps the local standby on its timeline, as `name = 'value'`. A restore leaves this setting
    /// behind, and PostgreSQL reads it only at startup.
    pub async fn fixed_timeline(&mut self, deadline: Instant) -> Outcome<Option<String>> {
        self.timeline_in_effect(deadline).await.map(|(fixed, _)| fixed)
    }

    async fn timeline_in_effect(&mut self, deadline: Instant) -> Outcome<(Option<String>, bool)> {
        self.open(deadline).await?;
        if let Some(standby) = &self.sessionless {
            let [timeline] = standby.values([TIMELINE], deadline).await?;
            let streams = standby.answer(deadline).await?.receiver.is_some_and(|it| it.streams());
            return Ok(((timeline != "latest").then(|| format!("{TIMELINE} = '{timeline}'")), streams));
        }
        let row = self.row(FIXED, &[], deadline).await?;
        let fixed = row.try_get("fixed")?;
        Ok((fixed, row.try_get("streams")?))
    }

    /// Removes the recovery targets from the configuration of a primary, or of a standby that `follows` a primary from now on,
    /// so that its next start reads none. Returns the removed targets and their locations. For any other recovery, only a
    /// pinned timeline is removed, and only if the standby streams.
    pub async fn clear_recovery_targets(&mut self, follows: bool, deadline: Instant) -> Outcome<Vec<String>> {
        let mut cleared = Vec::new();
        let (in_recovery, _) = self.target_in_effect(deadline).await?;
        let only_timeline = in_recovery && !follows;
        if only_timeline && !self.timeline_in_effect(deadline).await?.1 {
            return Ok(cleared);
        }
        // A line that ALTER SYSTEM removes may have hidden a line in another file, which ALTER SYSTEM can only override.
        for _ in 0..2 {
            let mut changes = Vec::new();
            for row in self.rows(IN_FILES, deadline).await? {
                let text = |column| sql::text(&row, column);
                let (name, setting, place) =
                    (row.try_get::<_, &str>("name")?, text("setting")?, text("place")?);
                let automatic: bool = row.try_get("automatic")?;
                if only_timeline && name != TIMELINE {
                    continue;
                }
                let none = if name == TIMELINE { "latest" } else { "" };
                changes.push(if automatic { alter_reset(name) } else { alter_set(name, none) });
                cleared.push(format!("{name} = '{setting}' ({place})"));
            }
            if changes.is_empty() {
                break;
            }
            self.alter(&changes, deadline).await?;
        }
        Ok(cleared)
    }
}
