//! Whether a timeline that both sides have by number and beginning is one and the same. Two promotions may have chosen one number,
//! even at one position: then `pg_rewind` says that no rewind is required, and two histories go on as one. Their first records bear
//! the time of the promotion, so the WAL itself tells.

use super::error::{RejoinError, at};
use super::histories::{Line, file_name};
use super::primary::Primary;
use super::saved::wal_files;
use crate::events::Lsn;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// So much of a segment is compared: many records.
const COMPARED_BYTES: u64 = 16 * 1024;
/// So many segments are looked for that both sides still have.
const TRIES_MAX: usize = 64;

/// Returns whether a line holds the same on both sides up to `until`; `None` if no WAL is left that both have.
pub(super) fn is_same(
    primary: &Primary<'_>,
    data_dir: &Path,
    line: Line,
    until: Lsn,
    segment_bytes: u64,
) -> Result<Option<bool>, RejoinError> {
    // The first line is the system identifier's own.
    if line.begin == Lsn(0) {
        return Ok(Some(true));
    }
    let wal = data_dir.join("pg_wal");
    let own = wal_files(&wal, segment_bytes).map_err(at("reading", &wal))?;
    let numbers =
        own.iter().filter(|(_, timeline, _)| *timeline == line.timeline).map(|(.., number)| *number);
    for number in numbers.take(TRIES_MAX) {
        let begin = Lsn(line.begin.0.max(number * segment_bytes));
        let bytes = COMPARED_BYTES
            .min(until.bytes_since(begin))
            .min(Lsn((number + 1) * segment_bytes).bytes_since(begin));
        if bytes == 0 {
            continue;
        }
        let file = file_name(line.timeline, begin, segment_bytes);
        let offset = begin.0 % segment_bytes;
        let Some(theirs) = primary.read_wal(&file, offset, bytes)? else { continue };
        let mut ours = vec![0; usize::try_from(bytes).unwrap_or_default()];
        let path = wal.join(&file);
        File::open(&path).and_then(|f| f.read_exact_at(&mut ours, offset)).map_err(at("reading", &path))?;
        return Ok(Some(ours == theirs));
    }
    Ok(None)
}
