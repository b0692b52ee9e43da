//! Keeps the WAL that a rewind needs while the rejoin stops PostgreSQL. The shutdown makes a restartpoint, which removes the segments
//! before it, but the rewind may have to begin at an earlier one (R7). No other server need have that WAL any more.

use super::archive::{PART, add_segment};
use super::error::{RejoinError, at};
use super::plan::Inspection;
use super::{Job, copy, saved};
use crate::wal::end::wal_sizes;
use pgfo_events::Lsn;
use pgfo_system::os::{entries, if_there};
use std::path::Path;

/// Has a second name for each segment. PostgreSQL ignores this directory.
const LINKS: &str = "pg_wal/pgfo.held";

/// Runs `stop`, and restores the needed segments that it has removed. Also returns whether that has succeeded, because the rejoin can
/// often fetch them instead.
pub fn keeping_wal<T>(
    job: &Job,
    inspection: Option<&Inspection>,
    stop: impl FnOnce() -> T,
) -> (T, Result<(), RejoinError>) {
    let data = &job.data_dir;
    let linked = inspection.and_then(|it| it.needs_wal_from).map_or(Ok(()), |from| link(data, from));
    let stopped = stop();
    let (restored, links) = (restore(data), data.join(LINKS));
    let removed = copy::remove(&links).map_err(at("could not remove", &links));
    (stopped, linked.map_err(at("could not link the WAL in", data)).and(restored).and(removed))
}

fn link(data: &Path, from: Lsn) -> std::io::Result<()> {
    let (wal, links) = (data.join("pg_wal"), data.join(LINKS));
    let Some((segment_bytes, _)) = wal_sizes(&wal)? else { return Ok(()) };
    copy::make_dir(&links)?;
    for (name, _, number) in saved::wal_files(&wal, segment_bytes)? {
        if number >= from.0 / segment_bytes {
            if_there(copy::link(&wal.join(&name), &links.join(&name)))?;
        }
    }
    Ok(())
}

/// A removed segment may have been recycled under a later name, so it is copied and verified.
fn restore(data: &Path) -> Result<(), RejoinError> {
    let (links, part) = (data.join(LINKS), data.join(PART));
    for link in entries(&links).map_err(at("could not read", &links))? {
        let name = link.file_name().unwrap_or_default().to_string_lossy();
        if !data.join("pg_wal").join(&*name).exists() {
            copy::file(&link, &part).map_err(at("could not copy", &link))?;
            if !add_segment(data, &name)? {
                copy::remove_file(&part).map_err(at("could not remove", &part))?;
            }
        }
    }
    Ok(())
}
