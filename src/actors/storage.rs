//! Measures for how long PostgreSQL's storage has not answered. At most one probe is outstanding, so a hang costs one thread.

use pgfo_postgres::probe_storage;
use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The shortest time between two probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(1_500);
/// A probe that takes longer counts as a hang.
const HUNG_AFTER: Duration = Duration::from_millis(1_500);

/// The last probe, and its start time.
#[derive(Debug, Default)]
pub struct StorageWatch(RefCell<Option<(Instant, JoinHandle<()>)>>);

impl StorageWatch {
    /// Begins a probe if one is due, and returns for how long the storage has hung, if it does.
    pub fn poll(&self, data_dir: &Path) -> Option<Duration> {
        let is_due = |(begun, probe): &(Instant, JoinHandle<()>)| {
            probe.is_finished() && begun.elapsed() >= PROBE_INTERVAL
        };
        if self.0.borrow().as_ref().is_none_or(is_due) {
            let directory = data_dir.to_owned();
            let probe = tokio::task::spawn_blocking(move || probe_storage(&directory));
            self.0.replace(Some((Instant::now(), probe)));
        }
        self.hung_for()
    }

    /// Returns for how long the storage has hung, if it does.
    pub fn hung_for(&self) -> Option<Duration> {
        let last = self.0.borrow();
        let (begun, _) = last.as_ref().filter(|(_, probe)| !probe.is_finished())?;
        Some(begun.elapsed()).filter(|waited| *waited >= HUNG_AFTER)
    }
}
