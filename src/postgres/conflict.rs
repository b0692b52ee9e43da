//! Sessions on a standby that block replay, and therefore a promotion. `max_standby_streaming_delay` can let a long query block
//! replay indefinitely while the cluster accepts no writes. This module must never terminate a session that blocks nothing.

use super::outcome::Outcome;
use super::process;
use super::session::Session;
use rustix::process::Signal;
use std::time::Duration;
use tokio::time::Instant;

/// The time allowed for replaying the last WAL. Sessions that still block replay after this time are terminated, because the
/// cluster accepts no writes meanwhile.
pub const CONFLICT_GRACE: Duration = Duration::from_secs(1);
/// Finds the sessions that the startup process waits for: those that hold a lock on the same relation, or whose open
/// transaction holds a snapshot, a pinned page or a temporary file. PostgreSQL identifies the holder of a lock. For the other
/// conflicts it reports only that one exists.
pub(super) const IN_THE_WAY: &str = "\
SELECT b.pid FROM pg_stat_activity s JOIN pg_stat_activity b \
 ON b.backend_type = 'client backend' AND b.pid <> pg_backend_pid() \
WHERE s.backend_type = 'startup' AND CASE \
 WHEN s.wait_event_type = 'Lock' THEN EXISTS (SELECT FROM pg_locks w JOIN pg_locks h \
  ON h.locktype = w.locktype AND h.database = w.database AND h.relation = w.relation \
  WHERE w.pid = s.pid AND NOT w.granted AND h.pid = b.pid AND h.granted) \
 WHEN s.wait_event_type = 'BufferPin' OR s.wait_event = 'RecoveryConflictSnapshot' THEN b.backend_xmin IS NOT NULL \
 ELSE s.wait_event = 'RecoveryConflictTablespace' AND b.xact_start IS NOT NULL END";

impl Session {
    /// Terminates the sessions that currently block replay on a standby that is to be promoted, and returns their PIDs.
    pub async fn end_conflicts(&mut self, deadline: Instant) -> Outcome<Vec<i32>> {
        self.open(deadline).await?;
        let rows = self.rows(IN_THE_WAY, deadline).await?;
        let pids = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<i32>, _>>()?;
        for pid in &pids {
            self.terminate(*pid, deadline).await?;
        }
        Ok(pids)
    }

    /// Terminates a process of the local PostgreSQL in the same way as `pg_terminate_backend`, which works only for backends
    /// and needs privileges.
    pub(super) async fn terminate(&mut self, pid: i32, deadline: Instant) -> Outcome<()> {
        // The server runs on this host, so try a signal first.
        if process::signal_member(self.data_dir(), pid, Signal::TERM).is_ok() {
            return Ok(());
        }
        self.row("SELECT pg_terminate_backend($1)", &[&pid], deadline).await.map(drop)
    }
}
