//! Queries when a PostgreSQL instance started, and which settings are waiting for a restart. This module changes nothing.

use super::link::Connector;
use super::outcome::Outcome;
use super::session::Session;
use std::path::Path;
use tokio::time::Instant;
use tokio_postgres::types::PgLsn;

const FACTS: &str = "\
SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, pg_is_in_recovery(), \
 EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'), \
 (SELECT coalesce(string_agg(name, ', ' ORDER BY name), '') FROM pg_settings WHERE pending_restart)";

/// One run of a PostgreSQL instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The start time, in microseconds since 1970.
    pub started: i64,
    pub in_recovery: bool,
    pub streams: bool,
    /// The names of the changed settings that take effect at the next start.
    pub pending: String,
}

/// Queries the server that `connector` points at, over a new connection.
pub async fn current_run(connector: Connector, deadline: Instant) -> Outcome<Run> {
    let mut session = Session::new(connector, Path::new(""));
    session.open(deadline).await?;
    let row = session.row(FACTS, &[], deadline).await?;
    Ok(Run {
        started: row.try_get(0)?,
        in_recovery: row.try_get(1)?,
        streams: row.try_get(2)?,
        pending: row.try_get(3)?,
    })
}

/// Returns how far the server has flushed its WAL if it is a primary, and how far it has replayed otherwise.
pub async fn wal_position(connector: Connector, deadline: Instant) -> Outcome<u64> {
    const POSITION: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END";
    let mut session = Session::new(connector, Path::new(""));
    session.open(deadline).await?;
    Ok(session.row(POSITION, &[], deadline).await?.try_get::<_, PgLsn>(0)?.into())
}
