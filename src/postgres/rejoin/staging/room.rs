//! Checks that a member's disks can hold new data in addition to the former data.

use super::{Phase, Staging};
use crate::rejoin::copy::free_bytes;
use crate::rejoin::error::{RejoinError, at};
use crate::rejoin::saved::files;
use pgfo_story::grouped;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The space for the WAL of a recovery, in addition to a tenth of the data.
const RESERVE_BYTES: u64 = 256 << 20;

/// Returns which disk lacks room for new data of this size. Without a size, the new data counts as large as the former.
pub fn lack_of_room(data_dir: &Path, bytes: Option<u64>) -> Result<Option<String>, RejoinError> {
    // The data of an earlier attempt is deleted first, and has had room.
    if !data_dir.exists() || Staging::phase_in(data_dir)?.is_some_and(|(_, phase)| phase == Phase::Complete) {
        return Ok(None);
    }
    let mut sizes = BTreeMap::from([(data_dir.to_owned(), 0)]);
    for (name, size) in files(data_dir).map_err(at("could not list the files in", data_dir))? {
        let name = Path::new(&name);
        let tablespace: PathBuf =
            name.iter().take(if name.starts_with("pg_tblspc") { 2 } else { 0 }).collect();
        let place =
            if tablespace.as_os_str().is_empty() { data_dir.to_owned() } else { data_dir.join(tablespace) };
        *sizes.entry(place).or_default() += if name.starts_with("pg_wal") { 0 } else { size };
    }
    let in_tablespaces: u64 =
        sizes.iter().filter(|(place, _)| *place != data_dir).map(|(_, size)| size).sum();
    sizes.extend(bytes.map(|bytes| (data_dir.to_owned(), bytes.saturating_sub(in_tablespaces))));
    let mut disks = BTreeMap::<u64, (PathBuf, u64)>::new();
    for (place, size) in sizes {
        let device = place.metadata().map_err(at("could not examine", &place))?.dev();
        disks.entry(device).or_insert((place, RESERVE_BYTES)).1 += size + size / 10;
    }
    for (place, needed) in disks.into_values() {
        let free = free_bytes(&place).map_err(at("could not check the free space in", &place))?;
        if free < needed {
            let (place, free, needed) = (place.display(), grouped(free >> 20), grouped(needed >> 20));
            return Ok(Some(format!(
                "the disk of {place} has {free} MB free, and needs {needed} MB to keep the former data"
            )));
        }
    }
    Ok(None)
}
