//! Checks whether a live PostgreSQL instance works as a primary (I4). Only a commit that reaches the disk proves that. For an
//! instance that is shutting down or recovering, the processes in its data directory show the progress. The check never waits
//! for a standby, and never writes to an idle cluster.

use super::probe::Prober;
use crate::UNBOUNDED;
use crate::connection::link::{Link, LinkError};
use crate::processes::process::{Postmaster, ScanError, children, scan, signal_member};
use pgfo_system::proc;
use pgfo_system::program::stall::done_by;
use rustix::process::Signal;
use std::io;
use std::path::Path;
use tokio::time::Instant;

/// Writes a WAL record and takes a transaction ID. Without both, PostgreSQL does not flush at commit
/// (`RecordTransactionCommit`). The statement needs no table, and any role may run it. It does not wait for a missing standby.
pub(crate) const COMMIT: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = local; \
 SELECT pg_current_xact_id()::text, pg_logical_emit_message(true, 'pgfo', ''); COMMIT";
/// Shows whether a transaction has ended since the last check, or is in progress.
const WRITTEN: &str = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text AS next, \
 EXISTS (SELECT FROM pg_stat_activity WHERE backend_xid IS NOT NULL) AS writes";
/// How far WAL is flushed, if a process is waiting for a write of WAL.
const WAITS_FOR_WAL: &str = "SELECT pg_current_wal_flush_lsn()::text WHERE EXISTS (SELECT FROM pg_stat_activity \
 WHERE lower(wait_event) IN ('walwrite', 'walsync', 'walinitwrite', 'walinitsync'))";

/// The ID of the last test transaction. Any later write has a higher ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Proven(u64);

impl Link {
    /// Commits a test transaction, and returns once it is on disk. No timeout may interrupt that.
    pub async fn commit(&self) -> Result<Proven, LinkError> {
        let rows = self.rows(COMMIT, Instant::now() + UNBOUNDED).await?;
        let number = rows.iter().find_map(|row| row.first()?.as_deref()?.parse().ok());
        Ok(Proven(number.unwrap_or_default()))
    }
}

impl Prober {
    /// Returns whether a client has written, or is trying to write, since `proven`. Returns false if that cannot be determined.
    pub async fn has_written_since(&self, proven: Proven, deadline: Instant) -> bool {
        let Some(link) = self.link() else { return false };
        let Ok(rows) = link.within(link.client.query_typed(WRITTEN, &[]), deadline).await else {
            return false;
        };
        rows.first().is_some_and(|row| {
            let next = row.try_get::<_, &str>("next").ok().and_then(|n| n.parse::<u64>().ok());
            row.try_get("writes").unwrap_or(false) || next.is_some_and(|n| n > proven.0 + 1)
        })
    }

    /// Returns how far WAL is flushed if a process is waiting for a write of WAL. The same answer twice suggests a stalled disk.
    pub async fn wal_wait(&self, deadline: Instant) -> Option<String> {
        let link = self.link()?;
        let rows = link.prepared_rows(WAITS_FOR_WAL, deadline).await.ok()?;
        rows.first()?.try_get(0).ok()
    }

    /// Commits over the persistent connection, if there is one. That is the only way in while clients hold all other
    /// connections.
    pub async fn commit_kept(&self) -> Option<Result<Proven, LinkError>> {
        let link = self.link()?;
        let done = link.commit().await;
        if done.is_err() {
            // Ends the failed transaction. The next probe detects a lost connection.
            let _rolled_back =
                link.within(link.client.batch_execute("ROLLBACK"), Instant::now() + UNBOUNDED).await;
        }
        Some(done)
    }
}

/// Returns a measure of the work that the WAL senders of `data_dir` have done so far, or `None` if there are none.
pub fn sending_work(data_dir: &Path) -> Result<Option<u64>, ScanError> {
    let senders: Vec<_> = scan(data_dir)?.into_iter().filter(|p| is_titled(p.pid, &["walsender"])).collect();
    let work = senders.iter().map(|p| done_by(p.pid).unwrap_or(0)).sum();
    Ok((!senders.is_empty()).then_some(work))
}

/// Returns a measure of what recovery has read, written and computed so far. Recovery makes progress while the value grows.
pub fn recovery_work(data_dir: &Path) -> Result<u64, ScanError> {
    let at_it = scan(data_dir)?.into_iter().filter(|p| is_titled(p.pid, &["startup", "checkpointer"]));
    Ok(at_it.map(|p| p.pid).map(|pid| done_by(pid).unwrap_or(0)).sum())
}

/// Signals the children of a postmaster whose title contains `title`, and returns how many there were.
pub(crate) fn signal_children(
    data_dir: &Path,
    postmaster: &Postmaster,
    title: &str,
    signal: Signal,
) -> io::Result<usize> {
    let mut signalled = 0;
    for pid in children(postmaster.pid())?.into_iter().filter(|pid| is_titled(*pid, &[title])) {
        signalled += usize::from(signal_member(data_dir, pid, signal)?);
    }
    Ok(signalled)
}

/// PostgreSQL gives each process a title, regardless of `update_process_title`. A process that has exited has no title.
pub(crate) fn is_titled(pid: i32, titles: &[&str]) -> bool {
    proc::title(pid).is_ok_and(|title| titles.iter().any(|part| title.contains(part)))
}
