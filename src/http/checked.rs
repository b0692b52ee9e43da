//! Notes in the run directory that this member gets health checks, so that the daemon can tell whether a load balancer knows it.

use pgfo_host::http_lock::CHECKED_FILE;
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// The file is written at most this often. The daemon reads it less often.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct LastCheck(Cell<Option<Instant>>);

impl LastCheck {
    pub(super) fn note(&self, run_directory: &Path) {
        if self.0.get().is_none_or(|at| at.elapsed() >= INTERVAL) {
            self.0.set(Some(Instant::now()));
            let file = run_directory.join(CHECKED_FILE);
            // The check must not wait for this. If the write fails, the daemon reports the member as unchecked.
            tokio::task::spawn_blocking(move || std::fs::write(file, "\n"));
        }
    }
}
