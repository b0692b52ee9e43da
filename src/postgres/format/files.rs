//! Access to the configuration files of a host, and PostgreSQL's rules for including other files.

use pgfo_system::limited;
use pgfo_system::os::if_there;
use pgfo_system::raw_text;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file that `ALTER SYSTEM` and backup restore tools write. PostgreSQL reads it last, so it overrides every other file.
pub const AUTO_CONF: &str = "postgresql.auto.conf";
/// Where Debian and Ubuntu keep the configuration, as `VERSION/CLUSTER/postgresql.conf`.
pub const DEBIAN_CLUSTERS: &str = "/etc/postgresql";
/// PostgreSQL's limit for nested includes.
pub const DEPTH_MAX: usize = 10;

/// The files of the host whose configuration is read. An error names the file.
pub trait Files {
    /// Returns the contents of a file, or `None` if it does not exist.
    fn read(&self, file: &Path) -> io::Result<Option<Vec<u8>>>;
    /// Returns the names of the files in a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Returns when a file last changed, in seconds since 1970, if that can be determined.
    fn changed_at(&self, file: &Path) -> Option<f64>;

    /// Returns the files that `include_dir` reads, in its order.
    fn included(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = self.list(dir)?;
        names.retain(|name| name.strip_suffix(".conf").is_some() && !name.starts_with('.'));
        names.sort();
        Ok(names.iter().map(|name| dir.join(raw_text::os_string(name))).collect())
    }
}

/// The files of this host.
#[derive(Debug)]
pub struct LocalFiles;

impl Files for LocalFiles {
    fn read(&self, file: &Path) -> io::Result<Option<Vec<u8>>> {
        if_there(limited::read(file)).map_err(|why| unreadable(file, why))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let entries = dir.read_dir().and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let files = entries.map_err(|why| unreadable(dir, why))?.into_iter().filter(|it| !it.path().is_dir());
        Ok(files.map(|file| raw_text::decode(file.file_name().as_encoded_bytes())).collect())
    }

    fn changed_at(&self, file: &Path) -> Option<f64> {
        let meta = std::fs::metadata(file).ok()?;
        Some(Duration::new(meta.ctime().try_into().ok()?, meta.ctime_nsec().try_into().ok()?).as_secs_f64())
    }
}

/// Returns the error for a file or a directory that could not be read.
pub fn unreadable(path: &Path, why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("could not read {}: {why}", path.display()))
}
