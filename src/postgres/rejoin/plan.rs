//! Plans a rejoin: the method, the reason, the amount to copy and the estimated time, or the reason for a refusal. Planning
//! changes nothing.

use super::archive::{Archive, PROBE};
use super::checkpoint_list::RewindStart;
use super::comparison::HistoryRelation;
use super::controldata::{ControlData, FRESH};
use super::divergence::compare;
use super::error::{RejoinError, at};
use super::histories::{History, parse_name, timeline_of_segment};
use super::names::{self, Names};
use super::own::Own;
use super::prerequisites::{self, Work};
use super::primary::Primary;
use super::room::data_in;
use super::source::Source;
use super::tools::Tools;
use super::{Allowed, Job, coverage, discard, redundant};
use crate::rejoin::tablespaces::foreign_entry;
use crate::sessionless::waiting_logins;
use pgfo_events::rejoin::{Loss, Method, Plan};
use pgfo_events::{Lsn, Timeline};
use std::collections::BTreeSet;
use std::path::Path;

const ORDERED: &str = "the operator requested a rebuild";
const REMEDY: &str = "`pgfo rejoin --rebuild` takes a new base backup, and keeps the old data next to it";

/// The plan, with the table names that only a running PostgreSQL instance can provide.
#[derive(Clone, Debug)]
pub struct Inspection {
    pub plan: Plan,
    pub(super) names: Names,
    /// The position from which a rewind may need the member's own WAL.
    pub(super) needs_wal_from: Option<Lsn>,
}

/// The results of the comparison, for the steps that follow.
pub(super) struct Comparison {
    pub(super) own: Own,
    pub(super) relation: HistoryRelation,
    pub(super) theirs: History,
    pub(super) method: Method,
    pub(super) why: String,
    /// The archive that must supply the WAL that the primary no longer has.
    pub(super) archive: Option<Archive>,
}

/// Plans the rejoin.
///
/// # Errors
/// Returns [`RejoinError::Refused`] with the reason if the rejoin is not allowed.
pub fn inspect(job: &Job) -> Result<Inspection, RejoinError> {
    let tools = Tools::new(&job.bin_dir)?;
    let primary = Primary::open(&tools, job)?;
    let unexamined = |method, why| {
        let plan = plan(&tools, job, &primary, method, why, None, 0)?;
        Ok(Inspection { plan, names: Names::new(), needs_wal_from: None })
    };
    if let Some((method, why)) = without_inspection(&tools, job, &primary)? {
        return unexamined(method, why);
    }
    // If PostgreSQL is not running or accepts no connections, its files are examined instead.
    let is_locked =
        waiting_logins(&job.data_dir, job.local.conninfo()).is_ok_and(|logins| !logins.is_empty());
    let link = if is_locked { None } else { tools.open(&job.local).ok() };
    let found =
        match Own::inspect(&tools, job, link.as_ref()).and_then(|own| find(&tools, job, &primary, own)) {
            Err(RejoinError::Failed(why)) if job.allowed.always_rebuild => {
                return unexamined(
                    Method::BaseBackup,
                    format!("{ORDERED}, and the old data could not be examined: {why}"),
                );
            }
            found => found?,
        };
    if let Some(standbys) = &found.own.standbys
        && found.method != Method::Nothing
    {
        let why = format!(
            "{standbys} streams from {}, and would follow it onto a different timeline history",
            job.member
        );
        return Err(RejoinError::Refused(format!("{why}: point that standby at {} first", job.primary)));
    }
    let mut names = Names::new();
    let (mut loss, mut changed) = (None, 0);
    let diverged = match discard::measure(&tools, job, &found.own, &found.relation) {
        // The run tries again, and reports the failure.
        Err(_) if job.allowed.always_rebuild => None,
        measured => measured?,
    };
    if let Some(diverged) = diverged {
        discard::needs_copy(job, found.method, &diverged)?;
        let discard::Diverged { reading, found: divergence, end, .. } = diverged;
        changed = reading.changed_bytes();
        if link.is_some() {
            names::learn(&tools, &job.local, reading.tables.keys(), &mut names);
        }
        primary.learn_names(job, reading.common(), &mut names);
        loss = Some(reading.named(divergence.fork, end, &names));
    }
    let needs_wal_from = match found.relation {
        HistoryRelation::Past { fork, .. } | HistoryRelation::Behind { loose: Some(fork), .. }
            if found.method != Method::BaseBackup =>
        {
            Some(match coverage::rewind_start(&job.data_dir, &job.member, &found.own, fork)? {
                Ok(RewindStart::At(completed)) => completed.redo,
                Ok(RewindStart::LastCheckpoint) | Err(_) => found.own.control.redo,
            })
        }
        _ => None,
    };
    let plan = plan(&tools, job, &primary, found.method, found.why, loss, changed)?;
    Ok(Inspection { plan, names, needs_wal_from })
}

/// Returns the method and the reason for data that is missing, or that cannot be compared before its first start.
pub(super) fn without_inspection(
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
        let why = "its data was rewound or copied, and has not been started since";
        return Ok(Some((Method::Follow, why.to_owned())));
    }
    let there = data_in(&job.data_dir).map_err(at("could not read", &job.data_dir))?;
    // A link alone only says where the WAL of the new copy belongs.
    if there.iter().any(|name| name != "pg_wal" || !job.data_dir.join(name).is_symlink()) {
        return Ok(None);
    }
    let why = format!("there is no data in {}", job.data_dir.display());
    // The data may be on a file system that is not mounted.
    allowed(Method::BaseBackup, &why, job, Allowed { limit: None, ..job.allowed })?;
    Ok(Some((Method::BaseBackup, why)))
}

/// Returns the position at which recovery begins, for data that was rewound or copied and has not been started since.
pub(super) fn begins_at(data: &Path) -> Option<Lsn> {
    let label = pgfo_system::limited::read_to_string(data.join(FRESH)).ok()?;
    label.strip_prefix("START WAL LOCATION: ")?.split(' ').next()?.parse().ok()
}

/// Returns the reason why rewound or copied data cannot follow the primary, if it needs WAL that is no longer available.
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
    let own = super::saved::wal_files(&wal, segment).map_err(at("could not read", &wal))?;
    let mut last = begin.0 / segment;
    while own.iter().any(|(.., number)| *number == last + 1) {
        last += 1;
    }
    // A rewind also copies segments that its source had only preallocated, so the file names prove nothing.
    let from = if control.replayed > begin { control.replayed } else { Lsn(last * segment) };
    wal_gone(tools, job, primary, from, segment)
}

/// Returns a reason if neither the primary nor the archive has the WAL starting at `from`.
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
    let probe = job.state_dir.join(PROBE);
    let archive = found.filter(|archive| archive.fetch(tools, file, &probe));
    let _probed = std::fs::remove_file(&probe);
    Ok(archive)
}

fn file_gone(job: &Job, file: &str) -> String {
    format!("the WAL file {file} is no longer available from {} or from an archive", job.primary)
}

/// Checks that the data has the primary's system identifier. Only the operator's `--rebuild` may replace the data of another
/// cluster.
pub(super) fn same_system(
    job: &Job,
    primary: &Primary<'_>,
    control: &ControlData,
) -> Result<(), RejoinError> {
    if control.system_id == primary.system_id()? {
        return Ok(());
    }
    let why = "its data belongs to another cluster: the system identifiers differ";
    Err(match job.allowed.always_rebuild {
        true => RejoinError::Failed(why.to_owned()),
        false => {
            RejoinError::Refused(format!("{} cannot follow {}: {why}; {REMEDY}", job.member, job.primary))
        }
    })
}

/// Completes the plan with the amount to copy and the estimated time. Refuses the plan if there is not enough space.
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
    // Check before PostgreSQL is stopped. Each step checks again once its exact needs are known.
    let needs =
        prerequisites::check(tools, job, primary, &Work { method, data: &job.data_dir, rewind_bytes: 0 })?;
    Source::open(tools, job, primary)?.check(method)?;
    let copy_bytes = needs.copied_whole + if method == Method::Rewind { changed } else { 0 };
    let speed = if copy_bytes == 0 { None } else { prerequisites::copy_speed(job, primary, method)? };
    let copy_s = speed.map(|speed| copy_bytes.div_ceil(speed));
    let (primary, timeline) = (job.primary.clone(), timeline.0);
    Ok(Plan { method, why, primary, timeline, loss, copy_bytes, copy_s })
}

/// Compares the member with the primary, and chooses the method.
pub(super) fn find(
    tools: &Tools,
    job: &Job,
    primary: &Primary<'_>,
    own: Own,
) -> Result<Comparison, RejoinError> {
    same_system(job, primary, &own.control)?;
    let (timeline, now) = primary.position()?;
    let theirs = primary.history(timeline)?;
    let relation = compare(&own, primary, job, &theirs)?;
    let common = match &relation {
        HistoryRelation::Behind { at, .. } => Some(*at),
        HistoryRelation::Past { fork, .. } => Some(*fork),
        HistoryRelation::Unknown { .. } => None,
    };
    let mut archive = None;
    let gap = match common {
        Some(from) if !own.streams || !matches!(relation, HistoryRelation::Behind { .. }) => {
            let gap = missing(primary, &theirs, from, now, own.control.segment_bytes)?;
            if let Some(file) = &gap {
                archive = archive_with(tools, job, file)?;
            }
            gap.filter(|_| archive.is_none())
        }
        _ => None,
    };
    let gone = gap.map(|file| file_gone(job, &file));
    let past = |fork: &Lsn| {
        format!("it has {} bytes of WAL after the fork point at {fork}", own.end.bytes_since(*fork))
    };
    let (method, why) = match (&relation, gone) {
        _ if job.allowed.always_rebuild => (Method::BaseBackup, ORDERED.to_owned()),
        (HistoryRelation::Behind { .. }, None) if own.streams && own.history == theirs => {
            (Method::Nothing, format!("it is already streaming timeline {timeline}"))
        }
        (HistoryRelation::Behind { at, .. }, None) => {
            (Method::Follow, format!("all of its WAL, up to {at}, is in the primary's history"))
        }
        (HistoryRelation::Past { fork, .. }, None) => {
            match coverage::obstacle(tools, job, primary, &own, *fork)? {
                Some(why) => (Method::BaseBackup, format!("{}, and {why}", past(fork))),
                None => match endangered_entry(job, &job.data_dir)? {
                    None => (Method::Rewind, past(fork)),
                    Some(why) => (Method::BaseBackup, why),
                },
            }
        }
        (HistoryRelation::Unknown { why }, _) => (Method::BaseBackup, why.clone()),
        (_, Some(gone)) => (Method::BaseBackup, gone),
    };
    // R4: without a fork point there is no verdict about the commits that only this member has.
    let limit = job.allowed.limit.filter(|_| common.is_some());
    allowed(method, &why, job, Allowed { limit, ..job.allowed })?;
    if method == Method::BaseBackup {
        redundant::require_room_for_another(job)?;
    }
    Ok(Comparison { own, relation, theirs, method, why, archive })
}

/// Returns why the data in `data` must not be rewound, if that would delete a file that is not its own.
pub(super) fn endangered_entry(job: &Job, data: &Path) -> Result<Option<String>, RejoinError> {
    let entry =
        foreign_entry(data, job.replaced_major).map_err(at("could not read the tablespaces of", data))?;
    Ok(entry.map(|it| {
        format!("pg_rewind would delete {}, which is in the directory of a tablespace: move it elsewhere, unless another instance uses it", it.display())
    }))
}

pub(super) fn allowed(method: Method, why: &str, job: &Job, allowed: Allowed) -> Result<(), RejoinError> {
    if method != Method::BaseBackup || allowed.may_rebuild() {
        return Ok(());
    }
    Err(RejoinError::Refused(format!("{} cannot be rewound: {why}; {REMEDY}", job.member)))
}

/// Returns the first WAL file, starting at `from`, that the primary does not have.
pub(super) fn missing(
    primary: &Primary<'_>,
    history: &History,
    from: Lsn,
    now: Lsn,
    segment_bytes: u64,
) -> Result<Option<String>, RejoinError> {
    let there: BTreeSet<(Timeline, u64)> =
        primary.wal_files()?.iter().filter_map(|(name, _)| parse_name(name, segment_bytes)).collect();
    // A position at the end of a segment does not need the next segment yet.
    for number in from.0 / segment_bytes..=now.0.saturating_sub(1) / segment_bytes {
        let line = timeline_of_segment(history, number, segment_bytes);
        if !there.contains(&(line, number)) {
            return Ok(Some(super::histories::file_name(line, Lsn(number * segment_bytes), segment_bytes)));
        }
    }
    Ok(None)
}
