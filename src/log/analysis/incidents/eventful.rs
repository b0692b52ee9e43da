//! Gathers the parts of logs that the reports of their incidents need. A member may have noticed nothing of an incident, and its
//! records of that time must still be read, because they show what it saw instead.

use super::collect::combine;
use super::gathered::Gathered;
use super::split::incidents;
use crate::analysis::sets;
use crate::retention::QuietPeriod;
use pgfo_replay::Seq;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// All logs are read for this long before and after each record of an incident. Quiet periods keep a greater distance from the
/// eventful records of their own log, so most logs are read only once.
const AROUND_NANOS: i64 = 60_000_000_000;

/// Like [`gather`](super::gather), but skips the quiet periods that no incident touches.
///
/// # Errors
/// Returns a usage error if a log does not exist, or if the logs do not belong together.
pub fn gather_eventful(paths: &[PathBuf]) -> Result<Vec<Gathered>, String> {
    let read = |path: &PathBuf, needed: &[RangeInclusive<i64>]| {
        let is_unwanted = |period: &QuietPeriod| {
            needed.iter().all(|walls| period.ended.0 < *walls.start() || *walls.end() < period.began.0)
        };
        Gathered::read_without(path, is_unwanted).map_err(|error| error.to_string())
    };
    let logs: Result<_, _> = sets::paths(paths)?.iter().map(|path| read(path, &[])).collect();
    let mut logs = combine(logs?)?;
    if logs.len() == 1 || logs.iter().all(|log| log.audit().skipped.is_empty()) {
        return Ok(logs);
    }
    let mut times: Vec<i64> = incidents(&logs).iter().flat_map(|it| &it.marks).map(|mark| mark.at).collect();
    times.sort_unstable();
    let mut is_complete = true;
    for log in &mut logs {
        let needed = missed(log, &times);
        if !needed.is_empty() {
            (*log, is_complete) = (read(&log.log.path, &needed)?, false);
        }
    }
    if is_complete { Ok(logs) } else { combine(logs) }
}

/// Returns the ranges of a log's wall clock that surround one of the sorted common `times`, and that were not read completely.
fn missed(log: &Gathered, times: &[i64]) -> Vec<RangeInclusive<i64>> {
    let mut missed = Vec::new();
    for skipped in &log.audit().skipped {
        let before = Seq(skipped.first.0 - 1);
        let Some(wall) = log.wall_of(before) else { continue };
        // No clock is set within a quiet period.
        let (from, to) = (log.at(before), log.at(skipped.last.next()));
        let later = &times[times.partition_point(|at| *at < from.saturating_sub(AROUND_NANOS))..];
        for at in later.iter().take_while(|at| **at <= to.saturating_add(AROUND_NANOS)) {
            let wall = wall.0.saturating_add(at.saturating_sub(from));
            missed.push(wall.saturating_sub(AROUND_NANOS)..=wall.saturating_add(AROUND_NANOS));
        }
    }
    missed
}
