//! Queries what a switchover would interrupt, wait for or leave behind on the primary. This module changes nothing.

use super::link::Connector;
use super::outcome::Outcome;
use super::receivers::Receiver;
use super::session::Session;
use std::path::Path;
use tokio::time::Instant;

/// `$1` is the application name of the standby that is to take over.
const FACTS: &str = "\
SELECT r.lag::bigint, r.replay::bigint, r.seconds, \
 (SELECT count(*) FROM pg_prepared_xacts) AS prepared, \
 a.open, a.oldest, \
 (SELECT count(*) FROM pg_ls_archive_statusdir() s WHERE s.name LIKE '%.ready') AS unarchived, \
 ARRAY(SELECT s.slot_name::text FROM pg_replication_slots s, to_jsonb(s) AS j WHERE s.slot_type = 'logical' \
  AND NOT s.temporary AND j ->> 'failover' = 'true' ORDER BY 1) AS failover, \
 ARRAY(SELECT s.slot_name::text FROM pg_replication_slots s, to_jsonb(s) AS j WHERE s.slot_type = 'logical' \
  AND NOT s.temporary AND j ->> 'failover' IS DISTINCT FROM 'true' ORDER BY 1) AS logical \
FROM (SELECT count(*) AS open, extract(epoch FROM max(clock_timestamp() - xact_start))::float8 AS oldest \
  FROM pg_stat_activity WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()) a \
 LEFT JOIN (SELECT pg_wal_lsn_diff(pg_current_wal_lsn(), flush_lsn) AS lag, \
  pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) AS replay, extract(epoch FROM replay_lag)::float8 AS seconds \
  FROM pg_stat_replication WHERE application_name = $1 AND state = 'streaming' ORDER BY flush_lsn DESC LIMIT 1) r ON true";

/// The standby that is to take over, as its primary sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Successor {
    /// The bytes that the standby has not flushed.
    pub behind_bytes: u64,
    /// The bytes that the standby has not replayed.
    pub to_replay_bytes: u64,
    /// The replay lag in seconds, or `None` if no WAL is being written.
    pub replay_lag_s: Option<f64>,
}

/// The state of a primary before a switchover.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Primary {
    /// `None` if no standby streams under that name.
    pub successor: Option<Successor>,
    pub prepared: u64,
    /// The number of open client transactions, and the age of the oldest.
    pub open: u64,
    pub oldest_s: Option<f64>,
    /// WAL files that are not archived yet.
    pub unarchived: u64,
    /// The names of the logical replication slots that standbys may synchronize (PostgreSQL 17), and the names of the other
    /// logical slots.
    pub failover_slots: Vec<String>,
    pub other_logical_slots: Vec<String>,
    /// The receiver of this primary's WAL that is furthest behind.
    pub most_behind: Option<Receiver>,
}

/// Queries the primary that `connector` points at, over a new connection.
pub async fn before_switchover(
    connector: Connector,
    successor_streams_as: &str,
    deadline: Instant,
) -> Outcome<Primary> {
    let mut session = Session::new(connector, Path::new(""));
    session.open(deadline).await?;
    let row = session.row(FACTS, &[&successor_streams_as], deadline).await?;
    let count = |column| row.try_get::<_, i64>(column).map(i64::unsigned_abs);
    let lag: Option<i64> = row.try_get(0)?;
    let replay: Option<i64> = row.try_get(1)?;
    let replay_lag_s: Option<f64> = row.try_get(2)?;
    Ok(Primary {
        successor: lag.zip(replay).map(|(behind, replay)| Successor {
            behind_bytes: u64::try_from(behind).unwrap_or(0),
            to_replay_bytes: u64::try_from(replay).unwrap_or(0),
            replay_lag_s,
        }),
        prepared: count("prepared")?,
        open: count("open")?,
        oldest_s: row.try_get("oldest")?,
        unarchived: count("unarchived")?,
        failover_slots: row.try_get("failover")?,
        other_logical_slots: row.try_get("logical")?,
        most_behind: session.most_behind(deadline).await?,
    })
}
