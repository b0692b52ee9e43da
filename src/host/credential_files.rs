//! Reads and writes the files that hold credentials. The daemon owns them, but often not their directory, such as `/etc/pgfo`.

use anyhow::Context as _;
use pgfo_config::places_near_log;
use pgfo_system::limited;
use pgfo_system::os::{if_there, write_whole, write_whole_for};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The name of the file with the members' keys.
pub const KEYS: &str = "keys.json";
/// The name of the file with the state of the last change of the password.
pub const PASSWORD: &str = "password.json";

/// Returns the file in which the administrator of a host accepts a new certificate authority. `config` is the configuration file.
pub fn acceptance_file(config: &Path) -> PathBuf {
    config.with_file_name("accepted-authority")
}

/// Returns the key in that file, if root or the owner of the configuration file has written it.
pub fn accepted_authority(config: &Path) -> Option<pgfo_peer::Fingerprint> {
    let file = acceptance_file(config);
    let owner = fs::symlink_metadata(&file).ok()?.uid();
    let is_trusted = owner == 0 || owner == fs::metadata(config).ok()?.uid();
    limited::read_to_string(file).ok().filter(|_| is_trusted)?.trim().parse().ok()
}

/// Reads a state file, or returns the default value if there is none.
pub fn load<T: DeserializeOwned + Default>(log_dir: &Path, name: &str) -> anyhow::Result<T> {
    for path in places_near_log(log_dir, name).into_iter().rev() {
        let read =
            if_there(limited::read(&path)).with_context(|| format!("could not read {}", path.display()))?;
        if let Some(bytes) = read {
            // The parser's own message could quote a secret.
            return serde_json::from_slice(&bytes)
                .ok()
                .with_context(|| format!("{} is damaged", path.display()));
        }
    }
    Ok(T::default())
}

pub async fn store(log_dir: &Path, name: &str, value: &impl Serialize) -> anyhow::Result<()> {
    let ([beside, within], bytes) = (places_near_log(log_dir, name), serde_json::to_vec_pretty(value)?);
    off_thread(move || {
        let written = match write_whole(&beside, &bytes, 0o600) {
            Ok(()) => if_there(fs::remove_file(&within)).map(drop),
            Err(e) if is_forbidden(&e) => write_whole(&within, &bytes, 0o600),
            Err(e) => Err(e),
        };
        written.with_context(|| format!("could not write {}", beside.display()))
    })
    .await
}

/// Runs file operations on another thread, because a disk may hang.
pub async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

/// Checks that [`replace`] can change the file, and returns its path for display.
pub fn writable(path: &Path) -> anyhow::Result<String> {
    let may_write = |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
    let shown = path.display().to_string();
    anyhow::ensure!(
        may_write(path) || !path.exists() && path.parent().is_some_and(may_write),
        "the daemon may not write {shown}: make the daemon's user the owner of that file"
    );
    Ok(shown)
}

/// Replaces the content of a file, and keeps its owner, its mode and any symbolic link to it. The replacement is atomic if the
/// directory is writable. Otherwise the file is overwritten with a single write.
pub fn replace(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let replaced = || -> io::Result<()> {
        let Some(path) = if_there(pgfo_system::links::real_path(path))? else {
            return write_whole(path, bytes, 0o600);
        };
        let meta = fs::metadata(&path)?;
        match write_whole_for(Some((meta.uid(), meta.gid())), &path, bytes, meta.mode() & 0o7777) {
            Err(e) if is_forbidden(&e) => {
                let mut file = OpenOptions::new().write(true).open(&path)?;
                file.write_all(bytes)?;
                file.set_len(bytes.len() as u64)?;
                file.sync_all()
            }
            other => other,
        }
    };
    replaced().with_context(|| format!("could not write {}", path.display()))
}

fn is_forbidden(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::ResourceBusy
    )
}
