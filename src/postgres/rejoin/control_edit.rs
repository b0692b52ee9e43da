//! Changes the two fields of a stopped instance's control file that determine which WAL `pg_rewind` and the recovery read.

use super::saved::CONTROL;
use pgfo_events::{Lsn, Timeline};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The offset of `checkPointCopy.ThisTimeLineID` in `ControlFileData` (since PostgreSQL 11).
const TIMELINE_AT: usize = 48;
/// The offset of `minRecoveryPoint`, which `minRecoveryPointTLI` follows (PostgreSQL 12 to 18).
const MIN_RECOVERY_POINT_AT: usize = 136;
/// `PG_CONTROL_MAX_SAFE_SIZE`: all fields are in one sector, which a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Changes the timeline of the last checkpoint, if it is `from`.
pub(super) fn replace_timeline(data: &Path, from: Timeline, to: Timeline) -> io::Result<()> {
    replace(data, TIMELINE_AT, &from.0.to_ne_bytes(), &to.0.to_ne_bytes())
}

/// Changes the minimum recovery point, if it is `from`.
pub(super) fn replace_min_recovery_point(
    data: &Path,
    from: (Lsn, Timeline),
    to: (Lsn, Timeline),
) -> io::Result<()> {
    let bytes =
        |(lsn, timeline): (Lsn, Timeline)| [&lsn.0.to_ne_bytes()[..], &timeline.0.to_ne_bytes()].concat();
    replace(data, MIN_RECOVERY_POINT_AT, &bytes(from), &bytes(to))
}

fn replace(data: &Path, offset: usize, from: &[u8], to: &[u8]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(data.join(CONTROL))?;
    let mut sector = [0; SECTOR_BYTES];
    file.read_exact_at(&mut sector, 0)?;
    if !sector[offset..].starts_with(from) {
        return Ok(());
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
    file.sync_all()
}
