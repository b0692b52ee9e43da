//! Changes the fields of a stopped instance's control file that determine which WAL `pg_rewind` and the recovery read.

use super::saved::CONTROL;
use crate::Version;
use crate::format::version::refuse_unknown;
use pgfo_events::{Lsn, SystemId, Timeline};
use pgfo_system::control_file::TIMELINE_AT;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// `PG_CONTROL_MAX_SAFE_SIZE`: all fields are in one sector, which a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Changes the timeline of the last checkpoint, if it is `from`.
pub(super) fn replace_timeline(data: &Path, from: Timeline, to: Timeline) -> io::Result<()> {
    refuse_unknown(data)?;
    replace(data, TIMELINE_AT, &from.0.to_ne_bytes(), &to.0.to_ne_bytes()).map(drop)
}

/// Changes the system identifier, which is the first field. The existing WAL has the former one, and must be reset.
pub(super) fn replace_system_id(data: &Path, from: SystemId, to: SystemId) -> io::Result<()> {
    if replace(data, 0, &from.0.to_ne_bytes(), &to.0.to_ne_bytes())? {
        return Ok(());
    }
    Err(io::Error::other("pg_control does not have the expected system identifier"))
}

/// Changes the minimum recovery point, which `pg_controldata` has shown as `from`.
pub(super) fn replace_min_recovery_point(
    data: &Path,
    from: (Lsn, Timeline),
    to: (Lsn, Timeline),
) -> io::Result<()> {
    let bytes =
        |(lsn, timeline): (Lsn, Timeline)| [&lsn.0.to_ne_bytes()[..], &timeline.0.to_ne_bytes()].concat();
    match replace(data, Version::of_data(data)?.min_recovery_point_at, &bytes(from), &bytes(to))? {
        true => Ok(()),
        false => Err(io::Error::other("pg_control does not have the expected minimum recovery point")),
    }
}

/// Returns whether the field has the new value.
fn replace(data: &Path, offset: usize, from: &[u8], to: &[u8]) -> io::Result<bool> {
    let file = File::options().read(true).write(true).open(data.join(CONTROL))?;
    let mut sector = [0; SECTOR_BYTES];
    file.read_exact_at(&mut sector, 0)?;
    if !sector[offset..].starts_with(from) {
        return Ok(sector[offset..].starts_with(to));
    }
    // The checksum follows the last field, whose position depends on the version.
    let checksum = |fields: &[u8]| crc32c::crc32c(fields).to_ne_bytes();
    let end = (offset + to.len()..SECTOR_BYTES)
        .step_by(4)
        .find(|end| sector[*end..].starts_with(&checksum(&sector[..*end])))
        .ok_or_else(|| io::Error::other("pg_control has an incorrect checksum"))?;
    sector[offset..][..to.len()].copy_from_slice(to);
    let sum = checksum(&sector[..end]);
    sector[end..end + sum.len()].copy_from_slice(&sum);
    file.write_all_at(&sector, 0)?;
    file.sync_all().map(|()| true)
}
