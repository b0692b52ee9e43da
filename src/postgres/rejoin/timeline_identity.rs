//! Checks whether a timeline with the same ID and start position on both servers is really the same timeline. Two promotions
//! may choose the same ID, even at the same position. `pg_rewind` then reports that no rewind is required, and two different
//! histories are treated as one. The first records of a timeline contain the time of the promotion, so comparing the WAL
//! reveals the difference.

use super::error::{RejoinError, at};
use super::histories::{Line, file_name, parse_name};
use super::primary::Primary;
use pgfo_events::{Lsn, Timeline};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The number of bytes of a segment that are compared. They cover many records.
const COMPARED_BYTES: u64 = 16 * 1024;
/// Maximum number of segments tried in the search for one that both servers still have.
const TRIES_MAX: usize = 64;

/// Returns whether a timeline has the same contents on both servers up to `until`, or `None` if they no longer have any of its
/// WAL in common.
pub(super) fn is_same(
    primary: &Primary<'_>,
    data_dir: &Path,
    line: Line,
    until: Lsn,
    segment_bytes: u64,
) -> Result<Option<bool>, RejoinError> {
    // The first timeline is identified by the system identifier.
    if line.begin == Lsn(0) {
        return Ok(Some(true));
    }
    let wal = data_dir.join("pg_wal");
    let own = segments_of(&wal, line.timeline, segment_bytes).map_err(at("could not read", &wal))?;
    for (number, path) in own.into_iter().take(TRIES_MAX) {
        let begin = Lsn(line.begin.0.max(number * segment_bytes));
        let bytes = COMPARED_BYTES
            .min(until.bytes_since(begin))
            .min(Lsn((number + 1) * segment_bytes).bytes_since(begin));
        if bytes == 0 {
            continue;
        }
        let file = file_name(line.timeline, begin, segment_bytes);
        let offset = begin.0 % segment_bytes;
        let Some(theirs) = primary.read_segment(&file, offset, bytes)? else { continue };
        let mut ours = vec![0; usize::try_from(bytes).unwrap_or_default()];
        File::open(&path)
            .and_then(|f| f.read_exact_at(&mut ours, offset))
            .map_err(at("could not read", &path))?;
        return Ok(Some(ours == theirs));
    }
    Ok(None)
}

/// Returns the numbers and paths of a timeline's segments in order, including one that a promotion renamed to `.partial`.
fn segments_of(wal: &Path, timeline: Timeline, segment_bytes: u64) -> std::io::Result<Vec<(u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(wal)? {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        let parsed = parse_name(name.strip_suffix(".partial").unwrap_or(&name), segment_bytes);
        found.extend(parsed.filter(|(of, _)| *of == timeline).map(|(_, number)| (number, wal.join(&name))));
    }
    found.sort();
    Ok(found)
}
