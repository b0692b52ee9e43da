//! `[wal_store]`: the WAL that a witness keeps for quorum commit. This module reads and validates its keys.

use super::finding::{ConfigFault, Findings};
use super::reader::Section;
use super::units::ByteCount;
use super::values;
use std::path::{Path, PathBuf};

/// Four segments of the default size.
const SIZE_MIN: ByteCount = ByteCount(64 << 20);

/// `[wal_store]`. The witness logs in with each data member's `conninfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalStore {
    /// `directory`: the directory for the WAL. Default: `<log.directory>/wal`.
    pub directory: PathBuf,
    /// `size_max`: the most WAL that is kept for a data member that lacks it. Default: 1 GB. Minimum: 64 MB.
    pub size_max: ByteCount,
}

pub(super) fn read(mut section: Section<'_, '_>, log_directory: &Path) -> Option<WalStore> {
    section.is_written().then(|| WalStore {
        directory: section.or("directory", values::path, log_directory.join("wal")),
        size_max: section.or("size_max", values::size, ByteCount(1 << 30)),
    })
}

pub(super) fn validate(store: &WalStore, findings: &mut Findings<'_>) {
    const KEY: &str = "wal_store.size_max";
    if findings.are_sound(&[KEY]) && store.size_max.0 < SIZE_MIN.0 {
        let problem = format!("{} is too small for a WAL store", store.size_max);
        findings.error(KEY, ConfigFault::new(problem, format!("write at least \"{SIZE_MIN}\"")));
    }
}
