//! What a rejoin would do, why, how much it would copy and for how long; or why not. It only looks.

use super::archive::Archive;
use super::controldata::ControlData;
use super::error::{RejoinError, at};
use super::gone_past::{Own, Stands, compare};
use super::histories::{History, parse_name};
use super::names::{self, Names};
use super::prerequisites::{self, Work};
use super::primary::Primary;
use super::room::data_in;
use super::tools::Tools;
use super::{Allowed, Job, discard};
use crate::events::rejoin::{Loss, Method, Plan};
use crate::events::{Lsn, Timeline};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

/// So much of the primary's WAL is fetched to see how fast it comes.
const SAMPLE_BYTES: u64 = 4 << 20;
/// What data has that was rewound or copied, until it has started.
pub(super) const FRESH: &str = "backup_label";
const ORDERED: &str = "the operator ordered a rebuild";
const REMEDY: &str = "`pgfo rejoin --rebuild` takes a new base backup, and leaves the old data beside it";
const HINTS: &str = "without wal_log_hints = on or data checksums nothing tells which blocks it changed";

/// What would be done, with the names of tables that only a running PostgreSQL could tell.
#[derive(Clone, Debug)]
pub struct Looked {
    pub plan: Plan,
    pub(super) names: Names,
}

/// What was found, for whoever goes on.
pub(super) struct Found {
    pub(super) own: Own,
    pub(super) stands: Stands,
    pub(super) theirs: History,
    pub(super) method: Method,
    pub(super) why: String,
    /// What has to bring the WAL that the primary no longer has.
    pub(super) archive: Option<Archive>,
}

/// Looks what would be done.
///
/// # Errors
/// [`RejoinError::Refused`] if nothing may be done, and why.
pub fn look(job: &Job) -> Result<Looked, RejoinError> {
    let tools = Tools::new(&job.bin_dir)?;
    let primary = Primary::open(&tools, job)?;
    let unexamined = |method, why| {
        Ok(Looked { plan: plan(&tools, job, &primary, method, why, None, 0)?, names: Names::new() })
    };
    if let Some((method, why)) = without_looking(&tools, job, &primary)? {
        return unexamined(method, why);
    }
    // One that does not run, or lets nobody in, is judged by its files.
    let link = tools.open(&job.local).ok();
    let found = match Own::look(&tools, job, link.as_ref()).and_then(|own| find(&tools, job, &primary, own)) {
        Err(RejoinError::Failed(why)) if job.allowed.always_rebuild => {
            return unexamined(
                Method::BaseBackup,
                format!("{ORDERED}, and its data can't be examined: {why}"),
            );
        }
        found => found?,
    };
    if let Some(standbys) = &found.own.standbys
        && found.method != Method::Nothing
    {
        let why = format!("{standbys} streams from {}, and would follow it onto another history", job.member);
        return Err(RejoinError::Refused(format!("{why}: point it at {} first", job.primary)));
    }
    let mut names = Names::new();
    let (mut loss, mut changed) = (None, 0);
    let diverged = match discard::measure(&tools, job, &found.own, &found.stands) {
        // The run tries again, and reports the failure.
        Err(_) if job.allowed.always_rebuild => None,
        measured => measured?,
    };
    if let Some(discard::Diverged { reading, found: divergence, end, .. }) = diverged {
        discard::needs_copy(job, found.method, &divergence)?;
        changed = reading.changed_bytes();
        names::learn(&tools, &job.local, reading.tables.keys(), &mut names);
        primary.learn_names(job, reading.common(), &mut names);
        loss = Some(reading.named(divergence.fork, end, &names));
    }
    let plan = plan(&tools, job, &primary, found.method, found.why, loss, changed)?;
    Ok(Looked { plan, names })
}

/// Returns what is to be done with data that tells nothing yet, or is not there.
pub(super) fn without_looking(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
) -> Result<Option<(Method, String)>, RejoinError> {
    if job.data_dir.join(FRESH).exists() {
        if job.allowed.always_rebuild {
            return Ok(Some((Method::BaseBackup, ORDERED.to_owned())));
        }
        if let Some(why) = never_consistent(tools, job, primary, &job.data_dir)? {
            allowed(Method::BaseBackup, &why, job, job.allowed)?;
            return Ok(Some((Method::BaseBackup, why)));
        }
        let why = "its data was rewound or copied, and has not started since";
        return Ok(Some((Method::Follow, why.to_owned())));
    }
    let there = data_in(&job.data_dir).map_err(at("reading", &job.data_dir))?;
    if !there.is_empty() {
        return Ok(None);
    }
    let why = format!("there is no data in {}", job.data_dir.display());
    allowed(Method::BaseBackup, &why, job, job.allowed)?;
    Ok(Some((Method::BaseBackup, why)))
}

/// Returns where the recovery of data begins that was rewound or copied, and has not started since.
pub(super) fn begins_at(data: &Path) -> Option<Lsn> {
    let label = std::fs::read_to_string(data.join(FRESH)).ok()?;
    label.strip_prefix("START WAL LOCATION: ")?.split(' ').next()?.parse().ok()
}

/// Returns why data that was rewound or copied can't follow the primary, if WAL is gone that it does not have itself.
pub(super) fn never_consistent(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    data: &Path,
) -> Result<Option<String>, RejoinError> {
    let Some(begin) = begins_at(data) else { return Ok(None) };
    let control = ControlData::read(tools, data)?;
    same_system(job, primary, &control)?;
    let (wal, segment) = (data.join("pg_wal"), control.segment_bytes);
    let own = super::saved::wal_files(&wal, segment).map_err(at("reading", &wal))?;
    let mut last = begin.0 / segment;
    while own.iter().any(|(.., number)| *number == last + 1) {
        last += 1;
    }
    // A rewind also copies the segments that its source had only allocated, so their names prove nothing.
    let from = if control.replayed > begin { control.replayed } else { Lsn(last * segment) };
    wal_gone(tools, job, primary, from, segment)
}

/// Returns a reason if neither the primary nor the archive has the WAL from a position on.
pub(super) fn wal_gone(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    from: Lsn,
    segment_bytes: u64,
) -> Result<Option<String>, RejoinError> {
    let (timeline, now) = primary.position()?;
    match missing(primary, &primary.history(timeline)?, from, now, segment_bytes)? {
        Some(file) if archive_with(tools, job, &file)?.is_none() => Ok(Some(file_gone(job, &file))),
        _ => Ok(None),
    }
}

/// Returns the archive, if it has this file.
fn archive_with(tools: &Tools, job: &Job, file: &str) -> Result<Option<Archive>, RejoinError> {
    let found = Archive::find(tools, &job.data_dir, &job.state_dir)?;
    let probe = job.state_dir.join("rejoin.probe");
    let archive = found.filter(|archive| archive.fetch(tools, file, &probe));
    let _probed = std::fs::remove_file(&probe);
    Ok(archive)
}

fn file_gone(job: &Job, file: &str) -> String {
    format!("neither {} nor an archive has the WAL file {file} any more", job.primary)
}

/// Only the operator's `--rebuild` replaces the data of another cluster.
pub(super) fn same_system(
    job: &Job,
    primary: &Primary<'_>,
    control: &ControlData,
) -> Result<(), RejoinError> {
    if control.system_id == primary.system_id()? {
        return Ok(());
    }
    let why = "its data is of another cluster: the system identifiers differ";
    Err(match job.allowed.always_rebuild {
        true => RejoinError::Failed(why.to_owned()),
        false => {
            RejoinError::Refused(format!("{} can't follow {}: {why}; {REMEDY}", job.member, job.primary))
        }
    })
}

/// Adds to what is to be done how much that copies, and for how long; refuses what has no room.
fn plan(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    method: Method,
    why: String,
    loss: Option<Loss>,
    changed: u64,
) -> Result<Plan, RejoinError> {
    let (timeline, _) = primary.position()?;
    let wal_bytes = || Ok::<u64, RejoinError>(primary.wal_files()?.iter().map(|(_, size)| size).sum());
    let copy_bytes = match method {
        Method::Nothing | Method::Follow => 0,
        Method::Rewind => changed + wal_bytes()?,
        Method::BaseBackup => primary.size_bytes()? + wal_bytes()?,
    };
    // Before PostgreSQL is stopped for it. Each step asks again for what it needs, once that is known exactly.
    prerequisites::check(tools, job, primary, &Work { method, data: &job.data_dir, rewind_bytes: 0 })?;
    let copy_s = if copy_bytes == 0 { None } else { speed(primary)?.map(|speed| copy_bytes.div_ceil(speed)) };
    let (primary, timeline) = (job.primary.clone(), timeline.0);
    Ok(Plan { method, why, primary, timeline, loss, copy_bytes, copy_s })
}

/// Returns how many bytes a second come from the primary; `None` if it has nothing to measure by.
fn speed(primary: &Primary<'_>) -> Result<Option<u64>, RejoinError> {
    let Some((file, _)) = primary.wal_files()?.into_iter().find(|(_, size)| *size >= SAMPLE_BYTES) else {
        return Ok(None);
    };
    let begun = Instant::now();
    let sample =
        format!("SELECT encode(pg_read_binary_file('pg_wal/{file}', 0, {SAMPLE_BYTES}, true), 'hex')");
    let came = primary.value(&sample)?;
    let millis = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX).max(1);
    Ok(Some(came.len() as u64 * 1000 / millis).filter(|speed| *speed > 0))
}

/// Compares both sides, and decides how to go about it.
pub(super) fn find(tools: &Tools, job: &Job, primary: &Primary<'_>, own: Own) -> Result<Found, RejoinError> {
    same_system(job, primary, &own.control)?;
    let (timeline, now) = primary.position()?;
    let theirs = primary.history(timeline)?;
    let stands = compare(&own, primary, job, &theirs)?;
    let common = match &stands {
        Stands::Behind { at, .. } => Some(*at),
        Stands::Past { fork, twin: false, .. } => Some(*fork),
        Stands::Past { .. } | Stands::Unknown { .. } => None,
    };
    let mut archive = None;
    let gap = match common {
        Some(from) if !own.streams || !matches!(stands, Stands::Behind { .. }) => {
            let gap = missing(primary, &theirs, from, now, own.control.segment_bytes)?;
            if let Some(file) = &gap {
                archive = archive_with(tools, job, file)?;
            }
            gap.filter(|_| archive.is_none())
        }
        _ => None,
    };
    let gone = gap.map(|file| file_gone(job, &file));
    let past = |fork: &Lsn| format!("it has {} bytes past the fork at {fork}", own.end.bytes_since(*fork));
    let (method, why) = match (&stands, gone) {
        _ if job.allowed.always_rebuild => (Method::BaseBackup, ORDERED.to_owned()),
        (Stands::Behind { .. }, None) if own.streams && own.history == theirs => {
            (Method::Nothing, format!("it streams timeline {timeline}"))
        }
        (Stands::Behind { at, .. }, None) => {
            (Method::Follow, format!("all that it has, up to {at}, is in the primary's history"))
        }
        (Stands::Past { fork, twin: false, .. }, None) if own.control.tells_changes => {
            (Method::Rewind, past(fork))
        }
        (Stands::Past { fork, twin: false, .. }, None) => {
            (Method::BaseBackup, format!("{}, and {HINTS}", past(fork)))
        }
        (Stands::Past { fork, twin: true, .. }, _) => {
            let same =
                "another promotion chose the same timeline number, so that pg_rewind would see no difference";
            (Method::BaseBackup, format!("{}: {same}", past(fork)))
        }
        (Stands::Unknown { why }, _) => (Method::BaseBackup, why.clone()),
        (_, Some(gone)) => (Method::BaseBackup, gone),
    };
    allowed(method, &why, job, job.allowed)?;
    Ok(Found { own, stands, theirs, method, why, archive })
}

pub(super) fn allowed(method: Method, why: &str, job: &Job, allowed: Allowed) -> Result<(), RejoinError> {
    if method != Method::BaseBackup || allowed.rebuild {
        return Ok(());
    }
    Err(RejoinError::Refused(format!("{} can't be rewound: {why}; {REMEDY}", job.member)))
}

/// Returns the first WAL file from a position on that the primary does not have.
pub(super) fn missing(
    primary: &Primary<'_>,
    history: &History,
    from: Lsn,
    now: Lsn,
    segment_bytes: u64,
) -> Result<Option<String>, RejoinError> {
    let there: BTreeSet<(Timeline, u64)> =
        primary.wal_files()?.iter().filter_map(|(name, _)| parse_name(name, segment_bytes)).collect();
    // A position at a segment's end has nothing of the next one yet.
    for number in from.0 / segment_bytes..=now.0.saturating_sub(1) / segment_bytes {
        let end = (number + 1) * segment_bytes;
        // The file of the newest line that had begun by its end has what was before, too.
        let line =
            history.iter().rev().find(|line| line.begin.0 < end).map_or(Timeline(1), |line| line.timeline);
        if !there.contains(&(line, number)) {
            return Ok(Some(super::histories::file_name(line, Lsn(number * segment_bytes), segment_bytes)));
        }
    }
    Ok(None)
}
