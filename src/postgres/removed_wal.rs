//! Finds out whether a primary has removed the WAL that a standby needs next. PostgreSQL reports that only in its log.

use super::link::{Connector, LinkError};
use pgfo_events::Lsn;
use tokio::time::Instant;

const POSITIONS: &str = "SELECT r, greatest(r, pg_last_wal_receive_lsn()) FROM pg_last_wal_replay_lsn() r WHERE pg_is_in_recovery()";

/// Returns the standby's replay position if the primary has the next segment on no timeline. Only a standby that has replayed all
/// of its own WAL needs that segment from the primary.
pub async fn removed_wal(
    standby: &Connector,
    primary: &Connector,
    deadline: Instant,
) -> Result<Option<Lsn>, LinkError> {
    let rows = standby.open(None, deadline).await?.rows(POSITIONS, deadline).await?;
    let mut positions = rows.iter().flatten().flatten().filter_map(|text| text.parse::<Lsn>().ok());
    let (Some(replayed), Some(end)) = (positions.next(), positions.next()) else { return Ok(None) };
    // Before PostgreSQL 17, pg_walfile_name() assigns the first byte of a segment to the previous one.
    let sql = format!(
        "SELECT WHERE '{end}' < pg_current_wal_flush_lsn() AND NOT EXISTS (SELECT FROM pg_ls_waldir() \
         WHERE substr(name, 9) = substr(pg_walfile_name('{end}'::pg_lsn + 1), 9))"
    );
    let is_removed = !primary.open(None, deadline).await?.rows(&sql, deadline).await?.is_empty();
    Ok(is_removed.then_some(replayed))
}
