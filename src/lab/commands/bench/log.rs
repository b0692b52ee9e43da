//! Measures the speed of the event log and of the audit. The input is the records of a real cluster's first minutes, including
//! a failover.

use super::idle::stop;
use super::phases::records;
use super::spread::Spread;
use super::{Bench, HEALTHY_WITHIN_SECS, Measured, word};
use crate::commands::append;
use crate::testbed::Deadline;
use anyhow::Context as _;
use pgfo_core::roles;
use pgfo_events::{Event, Observation, Record};
use pgfo_log::{Durability, EventLog, LogOptions, LogReader};
use pgfo_replay::{Auditor, BootNanos, Seq, WallNanos};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The recording time. It is long enough that a packed block never holds two copies of the same second.
const RECORDED: Duration = Duration::from_secs(60);
/// The number of batches appended one by one for each latency measurement.
const APPENDS: usize = 2_000;
/// The minimum number of records to audit, so that the rate is meaningful.
const AUDITED_MIN: u64 = 1_000_000;
/// The target time for auditing one day's log.
const DAY_SECONDS_MAX: f64 = 5.0;
/// The maximum size of one day's log on disk, in bytes.
const DAY_BYTES_MAX: u64 = 50_000_000;
/// The maximum size of the packed blocks of one day's log, in bytes.
const DAY_PACKED_BYTES_MAX: u64 = 5_000_000;
/// Packing may leave this many extra records unpacked, because it does not split a batch.
const PACKED_UP_TO: u64 = 64;
/// The time between two flushes. An idle member flushes its log every two seconds, and this interval determines how full sled's
/// segments are.
const FLUSH_EVERY_S: f64 = 2.0;
const SECONDS_A_DAY: f64 = 86_400.0;

/// A directory that is removed on drop.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // Leftovers in the temporary directory are harmless.
        let _removed = std::fs::remove_dir_all(&self.0);
    }
}

/// Records the events of a cluster, then measures the event log with those records.
pub(super) fn measure(bench: &Bench, records_a_day: Option<u64>) -> anyhow::Result<Measured> {
    bench.say("log: recording a cluster for one minute, followed by a failover");
    let (idle, with_failover) = record(bench)?;
    let span = idle.last().map_or(0, |l| l.boot.nanos_since(idle[0].boot)) as f64 / 1e9;
    let day_records = records_a_day.unwrap_or((idle.len() as f64 / span * 86_400.0) as u64);
    let scratch = Scratch(std::env::temp_dir().join(format!("pgfo-bench-log-{}", std::process::id())));
    bench.say("log: appending");
    let (append_buffered, append_flushed) = appends(&scratch.0.join("appends"), &with_failover)?;
    bench.say("log: auditing");
    let in_memory = audit_rate(&with_failover)?;
    bench.say(&format!(
        "log: writing one day of {day_records} records, flushed and packed as in a daemon; this takes several minutes"
    ));
    let day = scratch.0.join("day");
    let (day_bytes, day_packed_bytes) = write_day(&day, &idle, day_records)?;
    let begun = Instant::now();
    let mut read = 0u64;
    for record in LogReader::<Event>::open(&day)? {
        record.map_err(|damage| anyhow::anyhow!("the generated one-day log is damaged: {damage}"))?;
        read += 1;
    }
    let reading = begun.elapsed().as_secs_f64() / read as f64;
    let from_disk = 1.0 / (1.0 / in_memory + reading);
    let day_audit_s = day_records as f64 / from_disk;
    let reached =
        day_audit_s < DAY_SECONDS_MAX && day_bytes < DAY_BYTES_MAX && day_packed_bytes < DAY_PACKED_BYTES_MAX;
    let mut text = format!("event log{:>37}{:>10}{:>10}\n", "min ms", "median", "max");
    for (name, s) in [("append, not flushed", append_buffered), ("append, flushed", append_flushed)] {
        text += &format!("{name:<36}{:>10.3}{:>10.3}{:>10.3}\n", s.min_ms, s.median_ms, s.max_ms);
    }
    let millions = |number: f64| number / 1e6;
    text += &format!(
        "audit: {:.2} M records/s from memory, {:.2} M from a packed log\none day of {day_records} \
         records: {:.1} MB on disk (at most {}), {:.2} MB of it packed (at most {}),\naudited in {day_audit_s:.1} s: \
         {}",
        millions(in_memory),
        millions(from_disk),
        millions(day_bytes as f64),
        DAY_BYTES_MAX / 1_000_000,
        millions(day_packed_bytes as f64),
        DAY_PACKED_BYTES_MAX / 1_000_000,
        word(reached)
    );
    let json = json!({
        "recorded": with_failover.len(), "append_buffered": append_buffered, "append_flushed": append_flushed,
        "audit_a_second": in_memory, "audit_from_disk_a_second": from_disk,
        "day_records": day_records, "day_audit_s": day_audit_s, "day_bytes": day_bytes,
        "day_packed_bytes": day_packed_bytes, "day_bytes_max": DAY_BYTES_MAX,
        "day_packed_bytes_max": DAY_PACKED_BYTES_MAX, "reached": reached,
    });
    Ok(Measured { json, text, reached })
}

/// Returns the idle part of the primary's log, and a complete log that ends with the failover.
fn record(bench: &Bench) -> anyhow::Result<(Vec<Record>, Vec<Record>)> {
    let (cluster, primary) = bench.cluster(0)?;
    let begun = pgfo_system::os::boot_now();
    std::thread::sleep(RECORDED);
    let ended = pgfo_system::os::boot_now();
    cluster.node(&primary).kill_postmaster()?;
    let new = cluster.wait_primary(Some(&primary), Deadline::secs(HEALTHY_WITHIN_SECS))?.name().to_owned();
    for node in cluster.nodes() {
        stop(node)?;
    }
    let idle = records(cluster.node(&primary))?;
    let idle = idle.into_iter().filter(|r| r.boot >= begun && r.boot < ended);
    let idle: Vec<Record> = idle.skip_while(|r| r.cause.is_some()).collect();
    anyhow::ensure!(!idle.is_empty(), "nothing was recorded");
    Ok((idle, records(cluster.node(&new))?))
}

/// Splits records into batches. A batch is an observation and the decisions that it caused.
fn batches(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    records.chunk_by(|_, next| next.cause.is_some())
}

/// Returns a copy of `batch`, renumbered from `first` and with its timestamps shifted by `later`.
fn renumbered(batch: &[Record], first: Seq, later: u64) -> Vec<Record> {
    let old = batch.first().map_or(0, |r| r.seq.0);
    let moved = |seq: Seq| Seq(first.0 + seq.0.saturating_sub(old));
    let mut copy = batch.to_vec();
    for record in &mut copy {
        record.seq = moved(record.seq);
        record.cause = record.cause.map(moved);
        record.boot = BootNanos(record.boot.0 + later);
        record.wall = WallNanos(record.wall.0 + i64::try_from(later).unwrap_or(0));
    }
    copy
}

fn appends(dir: &Path, records: &[Record]) -> anyhow::Result<(Spread, Spread)> {
    let log = EventLog::<Event>::open(dir, LogOptions::default())?.log;
    let mut next = Seq(1);
    let mut timed = |durability| -> anyhow::Result<Spread> {
        let mut times = Vec::with_capacity(APPENDS);
        let all: Vec<&[Record]> = batches(records).collect();
        for batch in all.iter().cycle().take(APPENDS) {
            let batch = renumbered(batch, next, 0);
            next = Seq(next.0 + batch.len() as u64);
            let begun = Instant::now();
            append(&log, batch, durability)?.wait()?;
            times.push(begun.elapsed());
        }
        Ok(Spread::of(times))
    };
    let buffered = timed(Durability::Buffered)?;
    let flushed = timed(Durability::Flushed)?;
    log.close()?;
    Ok((buffered, flushed))
}

/// Audits a log repeatedly, each time with roles in their initial state, and returns the rate.
fn audit_rate(records: &[Record]) -> anyhow::Result<f64> {
    let settings = records.iter().find_map(|r| match &r.event {
        Event::Observed(Observation::ProcessStarted(start)) => Some(start.settings.clone()),
        _ => None,
    });
    let settings = settings.context("the event log has no record of the daemon's start")?;
    let mut audited = 0;
    let begun = Instant::now();
    while audited < AUDITED_MIN {
        let mut auditor = Auditor::new(roles(&settings));
        let mut found = Vec::new();
        for batch in batches(records) {
            auditor.check(batch, &mut found);
        }
        anyhow::ensure!(found.is_empty(), "the audit found {} differences", found.len());
        audited += records.len() as u64;
    }
    Ok(audited as f64 / begun.elapsed().as_secs_f64())
}

/// Writes `count` records to a log that flushes and packs as it does in a daemon. Returns the size of the log directory and the
/// size of the packed blocks, in bytes.
fn write_day(dir: &Path, records: &[Record], count: u64) -> anyhow::Result<(u64, u64)> {
    let options = LogOptions::default();
    let log = EventLog::<Event>::open(dir, options)?.log;
    let due = options.pack.keep_records + options.pack.start_records;
    let flush_every = (count as f64 / SECONDS_A_DAY * FLUSH_EVERY_S) as u64;
    let span = records.last().map_or(0, |l| l.boot.nanos_since(records[0].boot));
    let mut next = Seq(1);
    let mut flushed = Seq(1);
    for round in 0u64.. {
        for batch in batches(records) {
            let batch = renumbered(batch, next, round * span);
            next = Seq(next.0 + batch.len() as u64);
            if next.0 - flushed.0 < flush_every {
                drop(append(&log, batch, Durability::Buffered)?);
                continue;
            }
            append(&log, batch, Durability::Flushed)?.wait()?;
            flushed = next;
            // The log packs while it is idle, and a daemon's log is idle most of the time. Wait until all eligible records are
            // packed.
            if log.stats().hot_records >= due {
                while log.stats().hot_records > options.pack.keep_records + PACKED_UP_TO {
                    std::thread::sleep(Duration::from_millis(2));
                }
            }
        }
        if next.0 >= count {
            break;
        }
    }
    let packed = log.stats().packed_bytes;
    log.close()?;
    let part = count as f64 / next.0 as f64;
    Ok(((size_of(dir)? as f64 * part) as u64, (packed as f64 * part) as u64))
}

fn size_of(path: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        let found = entry.metadata()?;
        // Count blocks instead of the length, because a file may be sparse.
        bytes += if found.is_dir() { size_of(&entry.path())? } else { found.blocks() * 512 };
    }
    Ok(bytes)
}
