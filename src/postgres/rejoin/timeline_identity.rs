//! Checks whether a timeline with the same ID and start position on both servers is really the same timeline. Two promotions
//! may choose the same ID, even at the same position. `pg_rewind` then reports that no rewind is required, and two different
//! histories are treated as one. The first records of a timeline contain the time of the promotion, so comparing the WAL
//! reveals the difference.

use super::error::{RejoinError, at};
use super::histories::{Line, Stretch, file_name, parse_name, timeline_of_segment};
use super::own::Own;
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
    own: &Own,
    line: Line,
    until: Lsn,
) -> Result<Option<bool>, RejoinError> {
    // The first timeline is identified by the system identifier.
    if line.begin == Lsn(0) {
        return Ok(Some(true));
    }
    let (wal, segment_bytes) = (data_dir.join("pg_wal"), own.control.segment_bytes);
    let mut files = segments_of(&wal, line.timeline, segment_bytes).map_err(at("could not read", &wal))?;
    // The first file of the next timeline begins with the last WAL of this one.
    let last = until.0 / segment_bytes;
    let next =
        wal.join(file_name(timeline_of_segment(&own.history, last, segment_bytes), until, segment_bytes));
    files.truncate(TRIES_MAX);
    files.extend((own.end > until && next.exists()).then_some((last, next)));
    for (number, path) in files {
        let from = Lsn(line.begin.0.max(number * segment_bytes));
        let to = until.min(Lsn((number + 1) * segment_bytes));
        let stretch = Stretch { timeline: line.timeline, from, to };
        if let Some(is_same) = begins_alike(primary, &path, stretch, segment_bytes)? {
            return Ok(Some(is_same));
        }
    }
    Ok(None)
}

/// Returns whether a range of WAL begins with the same bytes in the segment at `path` as on the primary. Returns `None` if the range
/// is empty, or if the primary lacks the segment.
pub(super) fn begins_alike(
    primary: &Primary<'_>,
    path: &Path,
    Stretch { timeline, from, to }: Stretch,
    segment_bytes: u64,
) -> Result<Option<bool>, RejoinError> {
    let offset = from.0 % segment_bytes;
    let bytes = COMPARED_BYTES.min(to.bytes_since(from)).min(segment_bytes - offset);
    if bytes == 0 {
        return Ok(None);
    }
    let read = |timeline| primary.read_segment(&file_name(timeline, from, segment_bytes), offset, bytes);
    let mut theirs = read(timeline)?;
    if theirs.is_none() {
        // A member that has fetched this WAL, or was rewound, has it only in the first file of a later timeline.
        let history = primary.history(primary.position()?.0)?;
        if history.windows(2).any(|pair| pair[0].timeline == timeline && from.0 + bytes <= pair[1].begin.0) {
            theirs = read(timeline_of_segment(&history, from.0 / segment_bytes, segment_bytes))?;
        }
    }
    let Some(theirs) = theirs else { return Ok(None) };
    let mut ours = vec![0; usize::try_from(bytes).unwrap_or_default()];
    File::open(path).and_then(|f| f.read_exact_at(&mut ours, offset)).map_err(at("could not read", path))?;
    Ok(Some(ours == theirs))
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
