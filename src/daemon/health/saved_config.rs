//! Notices that the configuration file was saved with an error, so that the daemon would not start again.

use crate::config::Config;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

/// The minimum interval between checks of a valid file.
const INTERVAL: Duration = Duration::from_secs(15);
/// An error counts once the file has stayed the same for this long. Until then, it may still be being written.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// How long one call waits for the result. The file may be on a hung disk.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The modification time of the file, or `None` if the file is missing.
type Modified = Option<SystemTime>;

/// What is known about the configuration file.
pub(crate) struct SavedConfig {
    path: PathBuf,
    /// The latest version that is known to be valid. It is not parsed again.
    valid: Modified,
    /// The current version if it is invalid, and when it was first seen.
    invalid: Option<(Modified, Instant)>,
    reported: Option<String>,
    checked_at: Instant,
    /// The check in progress. A hung disk blocks only one thread.
    running: Option<JoinHandle<(Modified, Option<String>)>>,
}

impl SavedConfig {
    /// Starts with the file that the daemon has just loaded.
    pub(crate) fn loaded(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            valid: modified(path),
            invalid: None,
            reported: None,
            checked_at: Instant::now(),
            running: None,
        }
    }

    /// Returns the errors in the file, if it has any.
    pub(super) async fn errors(&mut self) -> Option<String> {
        if self.invalid.is_none() && self.checked_at.elapsed() < INTERVAL {
            return None;
        }
        self.checked_at = Instant::now();
        let (path, valid) = (self.path.clone(), self.valid);
        let mut task = self.running.take().unwrap_or_else(|| spawn_blocking(move || examine(&path, valid)));
        let ended = timeout(WAIT_MAX, &mut task).await;
        match ended {
            Ok(Ok((version, errors))) => self.record(version, errors, Instant::now()),
            Ok(Err(why)) => self.record(None, Some(why.to_string()), Instant::now()),
            Err(_) => self.running = Some(task),
        }
        self.reported.clone()
    }

    fn record(&mut self, version: Modified, errors: Option<String>, now: Instant) {
        if errors.is_none() {
            self.valid = version;
            self.invalid = None;
            self.reported = None;
            return;
        }
        let since = self.invalid.filter(|(seen, _)| *seen == version).map_or(now, |(_, since)| since);
        self.invalid = Some((version, since));
        if now.duration_since(since) >= SETTLED_AFTER {
            self.reported = errors;
        }
    }
}

fn modified(path: &Path) -> Modified {
    path.metadata().and_then(|meta| meta.modified()).ok()
}

/// Returns the version of the file, and its errors unless it is the version `valid`.
fn examine(path: &Path, valid: Modified) -> (Modified, Option<String>) {
    let version = modified(path);
    if version == valid {
        return (version, None);
    }
    (version, Config::load(path).err().map(|errors| errors.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_reported_once_the_changed_file_has_settled() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pgfo.toml");
        std::fs::write(&path, "[cluster").unwrap();
        let mut saved = SavedConfig::loaded(&path);
        assert_eq!(examine(&path, saved.valid).1, None, "an unchanged file is not parsed");
        let earlier = Some(SystemTime::UNIX_EPOCH);
        let (version, errors) = examine(&path, earlier);
        assert!(errors.is_some());

        let start = Instant::now();
        saved.record(earlier, errors.clone(), start);
        saved.record(version, errors.clone(), start + SETTLED_AFTER);
        assert_eq!(saved.reported, None, "the file is still being written");
        saved.record(version, errors.clone(), start + SETTLED_AFTER * 2);
        assert_eq!(saved.reported, errors);
        saved.record(earlier, None, start + SETTLED_AFTER * 2);
        assert_eq!(saved.reported, None);
    }
}
