//! The file in the data directory that shows that pgfo manages the settings of quorum commit. Base backups copy it together with
//! `postgresql.auto.conf`.
//!
//! The first line has the operator's values, and never changes. The second line has the value that pgfo wrote last. It changes
//! during a failover, so it is not flushed: if it is lost, pgfo writes the setting again.

use crate::included::QUORUM_COMMIT;
use pgfo_system::os::{if_there, write_whole_for};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;

/// The settings that pgfo manages in quorum mode.
pub const MANAGED_SETTINGS: [&str; 2] = [super::STANDBY_NAMES, super::RESTART_AFTER_CRASH];

/// What pgfo restores when quorum commit ends, and what it has set in the meantime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SyncMarker {
    /// The values that the managed settings had in `postgresql.auto.conf`.
    pub original: BTreeMap<String, String>,
    /// The `application_name` of the member that created the file, by that member's name, if the two differed.
    pub streamed_as: BTreeMap<String, String>,
    /// The value of `synchronous_standby_names` that pgfo wrote last.
    #[serde(skip)]
    pub written: Option<String>,
}

impl SyncMarker {
    pub const FILE: &str = "pgfo.quorum_commit";

    /// Reads the file. Returns `None` if pgfo does not manage the settings.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        Ok(if_there(pgfo_system::limited::read(data_dir.join(Self::FILE)))?.map(|bytes| Self::parse(&bytes)))
    }

    /// Returns whether pgfo manages the settings of this data directory.
    pub fn exists(data_dir: &Path) -> bool {
        data_dir.join(Self::FILE).exists()
    }

    /// Parses the contents of the file. A damaged line counts as empty, because it must not keep a new primary from accepting
    /// commits.
    pub fn parse(bytes: &[u8]) -> Self {
        let mut lines = bytes.split(|byte| *byte == b'\n');
        let marker: Self =
            lines.next().and_then(|line| serde_json::from_slice(line).ok()).unwrap_or_default();
        Self { written: lines.next().and_then(|line| serde_json::from_slice(line).ok()), ..marker }
    }

    /// Creates the file if necessary, and records [`Self::written`] in it.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(Self::FILE);
        let written = format!("\n{}\n", serde_json::to_string(&self.written)?);
        let Some(file) = if_there(OpenOptions::new().read(true).write(true).open(&path))? else {
            // Backup tools may read the data directory through its group.
            let dir = fs::metadata(data_dir)?;
            let owner = rustix::process::geteuid().is_root().then(|| (dir.uid(), dir.gid()));
            let text = serde_json::to_string(self)? + &written;
            return write_whole_for(owner, &path, text.as_bytes(), dir.mode() & 0o640);
        };
        let first_line = BufReader::new(&file).split(b'\n').next().transpose()?.unwrap_or_default();
        file.write_all_at(written.as_bytes(), first_line.len() as u64)?;
        file.set_len((first_line.len() + written.len()) as u64)
    }

    pub fn remove(data_dir: &Path) -> io::Result<()> {
        Self::remove_settings(data_dir)?;
        if_there(fs::remove_file(data_dir.join(Self::FILE))).map(drop)
    }

    /// Removes the included file with pgfo's values, and returns whether it existed.
    pub(super) fn remove_settings(data_dir: &Path) -> io::Result<bool> {
        Ok(if_there(fs::remove_file(data_dir.join(QUORUM_COMMIT)))?.is_some())
    }

    /// Returns the operator's entry for each managed setting in `postgresql.auto.conf`. `None` stands for no entry.
    pub fn originals(&self) -> [(&'static str, Option<&str>); 2] {
        MANAGED_SETTINGS.map(|name| (name, self.original.get(name).map(String::as_str)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_values_outlast_every_change() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(SyncMarker::load(dir.path()).unwrap(), None);
        let sample =
            r#"{"original":{"synchronous_standby_names":"FIRST 1 (\"a b\")"},"streamed_as":{"node2":"a b"}}"#;
        fs::write(dir.path().join(SyncMarker::FILE), format!("{sample}\n\"ANY 1 (node\0\0")).unwrap();
        let mut marker = SyncMarker::load(dir.path()).unwrap().unwrap();
        assert_eq!((marker.originals()[0].1, &marker.written), (Some("FIRST 1 (\"a b\")"), &None));
        for value in ["ANY 1 (node2, \"node-3\")", ""] {
            marker.written = Some(value.to_owned());
            marker.save(dir.path()).unwrap();
            assert_eq!(SyncMarker::load(dir.path()).unwrap().as_ref(), Some(&marker));
        }
        SyncMarker::remove(dir.path()).unwrap();
        marker.save(dir.path()).unwrap();
        assert_eq!(
            fs::read_to_string(dir.path().join(SyncMarker::FILE)).unwrap(),
            format!("{sample}\n\"\"\n")
        );
    }
}
