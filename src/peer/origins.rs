//! Stores where each member was last seen, so that a restarted daemon does not mistake a clone for the original (I5).

use crate::config::PeerMember;
use crate::hub::HubShared;
use pgfo_core::admission::Origin;
use pgfo_system::os;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The delay before a failed write is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The content of the file. An entry is keyed by name and address, so it no longer applies once the member's address is changed.
type Stored = BTreeMap<String, Origin>;

fn key(member: &PeerMember) -> String {
    format!("{}@{}", member.name, member.address)
}

/// Reads `file` into `shared`. If the file is unreadable, the link starts without it and reports the error.
pub(crate) fn load(file: &Path, shared: &HubShared) {
    match read(file) {
        Ok(stored) => {
            let directory = shared.directory();
            for (peer, member) in shared.peers().iter_mut().zip(&directory.members) {
                peer.origin = stored.get(&key(member)).copied();
            }
        }
        Err(error) => {
            shared.set_origins_error(Some(format!("{} could not be read: {error}", file.display())))
        }
    }
}

fn read(file: &Path) -> io::Result<Stored> {
    match os::if_there(pgfo_system::limited::read(file))? {
        Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
        None => Ok(Stored::new()),
    }
}

/// Writes `file` after each change, until the task is dropped. No connection waits for the disk.
pub(crate) async fn keep(file: PathBuf, shared: Arc<HubShared>) {
    loop {
        shared.origins_changed.notified().await;
        while let Err(error) = write(file.clone(), snapshot(&shared)).await {
            shared.set_origins_error(Some(format!("{} could not be written: {error}", file.display())));
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        shared.set_origins_error(None);
    }
}

fn snapshot(shared: &HubShared) -> Stored {
    let (directory, peers) = (shared.directory(), shared.peers());
    peers
        .iter()
        .zip(&directory.members)
        .filter_map(|(peer, member)| Some((key(member), peer.origin?)))
        .collect()
}

async fn write(file: PathBuf, stored: Stored) -> io::Result<()> {
    let bytes = serde_json::to_vec_pretty(&stored)?;
    tokio::task::spawn_blocking(move || os::write_whole(&file, &bytes, 0o600)).await?
}
