//! Queries what a switchover would interrupt, wait for or leave behind on the primary. This module changes nothing.

use crate::connection::link::Connector;
use crate::connection::outcome::Outcome;
use crate::connection::sql::lsn;
use crate::readiness::is_copied_by_extension;
use crate::replication::receivers::{BEHIND_BYTES_MAX, Receiver};
use crate::session::Session;
use pgfo_events::Lsn;
use pgfo_system::wait::Wait;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long a burst of WAL may keep a receiver behind.
const BURST_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const FACTS: &str = concat!(
    "\
SELECT pg_current_wal_flush_lsn() AS written, \
 (SELECT count(*) FROM pg_prepared_xacts) AS prepared, \
 a.open, a.oldest, \
 ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_type = 'logical' AND active \
  AND pg_wal_lsn_diff(pg_current_wal_lsn(), confirmed_flush_lsn) > $1::bigint ORDER BY 1) AS unconfirmed, \
 (SELECT count(*) FROM pg_ls_archive_statusdir() s WHERE s.name LIKE '%.ready') AS unarchived, \
 ARRAY(SELECT s.slot_name::text FROM pg_replication_slots s, to_jsonb(s) AS j WHERE s.slot_type = 'logical' \
  AND NOT s.temporary AND (j ->> 'failover' = 'true' OR ",
    is_copied_by_extension!(),
    ") ORDER BY 1) AS failover, \
 ARRAY(SELECT s.slot_name::text FROM pg_replication_slots s, to_jsonb(s) AS j WHERE s.slot_type = 'logical' \
  AND NOT s.temporary AND j ->> 'failover' IS DISTINCT FROM 'true' AND NOT ",
    is_copied_by_extension!(),
    " ORDER BY 1) AS logical \
FROM (SELECT count(*) AS open, extract(epoch FROM max(clock_timestamp() - xact_start))::float8 AS oldest \
  FROM pg_stat_activity WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid() \
  AND application_name <> 'pgfo') a"
);

/// The state of a primary before a switchover.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Primary {
    /// The end of the flushed WAL.
    pub written: Lsn,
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
    /// The active logical slots whose consumers have not confirmed more than [`BEHIND_BYTES_MAX`].
    pub unconfirmed_slots: Vec<String>,
    /// The receiver of this primary's WAL that is furthest behind.
    pub most_behind: Option<Receiver>,
}

/// Queries the primary that `connector` points at, over a new connection. The receivers in `ignored` may lag.
pub async fn before_switchover(
    connector: Connector,
    ignored: &[String],
    deadline: Instant,
) -> Outcome<Primary> {
    let mut session = Session::new(connector, Path::new(""));
    session.open_unprepared(deadline).await?;
    let mut wait = Wait::within(BURST_MAX, POLL_INTERVAL);
    let mut most_behind = session.most_behind(ignored, deadline).await?;
    while most_behind.as_ref().is_some_and(|r| r.behind_bytes > BEHIND_BYTES_MAX)
        && wait.pause_async().await.is_ok()
    {
        most_behind = session.most_behind(ignored, deadline).await?;
    }
    let row = session.row(FACTS, &[&BEHIND_BYTES_MAX.cast_signed()], deadline).await?;
    let count = |column| row.try_get::<_, i64>(column).map(i64::unsigned_abs);
    Ok(Primary {
        written: lsn(&row, "written")?.unwrap_or_default(),
        prepared: count("prepared")?,
        open: count("open")?,
        oldest_s: row.try_get("oldest")?,
        unarchived: count("unarchived")?,
        failover_slots: row.try_get("failover")?,
        other_logical_slots: row.try_get("logical")?,
        unconfirmed_slots: row.try_get("unconfirmed")?,
        most_behind,
    })
}
