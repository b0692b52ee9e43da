//! Reads the end of a former primary's WAL before its member responds to a candidate (E14). The last probe may be a heartbeat
//! old, and a bulk load writes many megabytes in that time.

use super::operations::Tools;
use pgfo_events::{Lsn, Observation};
use pgfo_postgres::{Remains, end_of_wal};
use std::io;
use std::path::Path;
use std::time::Duration;

/// The timeout for the read, which takes only a few pages. The disk may hang, and the candidate is waiting for the response.
const READ_MAX: Duration = Duration::from_millis(100);

impl Tools {
    /// Reports the end of the local WAL if this member is the announced primary. PostgreSQL must not be running. After a fence, it
    /// also reports whether the shutdown was clean (E19).
    pub(super) async fn report_wal_end(&self, is_fenced: bool) {
        if self.winner().is_none_or(|winner| winner.primary != self.config.me) {
            return;
        }
        let dir = self.config.data_dir.clone();
        let read = tokio::time::timeout(READ_MAX, tokio::task::spawn_blocking(move || read(&dir))).await;
        let read = read.map_err(io::Error::from).and_then(|joined| joined.map_err(io::Error::other)?);
        match read {
            Ok(found) => {
                if let Some((_, clean_shutdown)) = found.filter(|_| is_fenced) {
                    self.observer.report(Observation::ShutdownChecked { clean_shutdown }).await;
                }
                self.observer.report(Observation::WalEndRead { end: found.map(|(end, _)| end) }).await;
            }
            Err(why) => {
                slog::info!(
                    self.logger,
                    "could not read the end of the WAL; using the position from the last probe: {}",
                    why
                );
            }
        }
    }
}

/// Returns the end of the WAL and whether the shutdown was clean, or `None` if there is no data.
fn read(data_dir: &Path) -> io::Result<Option<(Lsn, bool)>> {
    let Some(remains) = Remains::inspect(data_dir)? else { return Ok(None) };
    let end = end_of_wal(data_dir, remains.checkpoint())?;
    let end = end.ok_or_else(|| io::Error::other("pg_wal does not contain the last checkpoint"))?;
    Ok(Some((end, remains.was_stopped_cleanly())))
}
