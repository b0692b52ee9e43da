//! Keeps the requests that have no outcome yet in the run directory. If the daemon is restarted during a command, its next
//! process awaits the outcome.

use super::goal::{Delivery, Goal};
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::{BootId, RequestId};
use pgfo_system::control::Command;
use pgfo_system::os::{boot_now, if_there};
use serde::{Deserialize, Serialize};
use slog::{Logger, warn};
use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

const FILE_NAME: &str = "requests.json";

/// A request that has no outcome yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pending {
    pub(super) id: RequestId,
    pub(super) command: Command,
    pub(super) goal: Goal,
    pub(super) delivery: Delivery,
    pub(super) timeout: Nanos,
    /// The boot of the host to which `until` refers.
    pub(super) boot: BootId,
    /// The outcome is unknown if there is none at this time.
    pub(super) until: BootNanos,
}

/// The file of pending requests. If it cannot be read or written, their outcomes are unknown after a restart.
pub(super) struct PendingFile {
    path: PathBuf,
    requests: RefCell<Vec<Pending>>,
    logger: Logger,
}

impl PendingFile {
    /// Opens the file, and returns the requests that an earlier process left during this boot and that have not timed out.
    pub(super) fn open(run_directory: &Path, boot: BootId, logger: Logger) -> (Self, Vec<Pending>) {
        let path = run_directory.join(FILE_NAME);
        let mut left = read(&path).unwrap_or_else(|why| {
            warn!(logger, "could not read the pending requests; their outcomes are unknown"; "why" => %why);
            Vec::new()
        });
        left.retain(|request| request.boot == boot && boot_now() < request.until);
        (Self { path, requests: RefCell::new(left.clone()), logger }, left)
    }

    pub(super) fn store(&self, request: &Pending) {
        self.replace(request.id, Some(request.clone()));
    }

    pub(super) fn remove(&self, id: RequestId) {
        self.replace(id, None);
    }

    /// The run directory is in memory, so the write neither blocks nor needs a flush.
    fn replace(&self, id: RequestId, by: Option<Pending>) {
        let mut requests = self.requests.borrow_mut();
        requests.retain(|request| request.id != id);
        requests.extend(by);
        let written = match requests.is_empty() {
            true => if_there(std::fs::remove_file(&self.path)).map(drop),
            false => serde_json::to_vec(&*requests)
                .map_err(io::Error::from)
                .and_then(|text| std::fs::write(&self.path, text)),
        };
        if let Err(why) = written {
            warn!(self.logger, "could not store the pending requests; a restart makes their outcomes unknown"; "why" => %why);
        }
    }
}

fn read(path: &Path) -> io::Result<Vec<Pending>> {
    if_there(pgfo_system::limited::read(path))?
        .map_or(Ok(Vec::new()), |text| Ok(serde_json::from_slice(&text)?))
}
