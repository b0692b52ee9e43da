//! R4: measures the WAL that a rejoin would discard, and asks the daemon to record it. An automatic rejoin also receives the
//! core's verdict, and obeys it.

use super::Job;
use super::checkpoint_list::CheckpointList;
use super::comparison::HistoryRelation;
use super::divergence::compare;
use super::error::{RejoinError, at};
use super::histories::Stretch;
use super::loss::Reading;
use super::own::Own;
use super::primary::Primary;
use super::tools::Tools;
use pgfo_events::Lsn;
use pgfo_events::loss::{DiscardVerdict, Divergence, Limit, UNKNOWN_FORK};
use pgfo_events::rejoin::Method;
use pgfo_story::{lost_transactions, protection};
use pgfo_system::control::{Client, Request};
use std::time::Duration;

/// The daemon responds within this time, even if only to report that it has no verdict.
const ANSWER_MAX: Duration = Duration::from_secs(15);

/// The WAL that only this member has.
pub(super) struct Diverged {
    pub(super) reading: Reading,
    pub(super) found: Divergence,
    pub(super) end: Lsn,
    /// False for WAL that a standby received but did not replay.
    pub(super) replayed: bool,
}

/// Reads the WAL after the fork point. Returns `None` if there is no such WAL, or if the fork point is unknown.
pub(super) fn measure(
    tools: &Tools,
    job: &Job,
    own: &Own,
    relation: &HistoryRelation,
) -> Result<Option<Diverged>, RejoinError> {
    let Some(line) = own.history.last() else { return Ok(None) };
    let (fork, end, stretches, replayed) = match relation {
        HistoryRelation::Past { fork, wal, .. } => {
            (*fork, wal.last().map_or(own.end, |last| last.to), wal.clone(), true)
        }
        HistoryRelation::Behind { loose: Some(fork), .. } => {
            let end = own.last_wal(&job.data_dir)?.written.max(*fork);
            (*fork, end, vec![Stretch { timeline: line.timeline, from: *fork, to: end }], false)
        }
        _ => return Ok(None),
    };
    let (wal, segment_bytes) = (job.data_dir.join("pg_wal"), own.control.segment_bytes);
    let mut reading = Reading::of(tools, &wal, &stretches, segment_bytes)?;
    let forked =
        stretches.first().and_then(|first| own.history.iter().find(|line| line.timeline == first.timeline));
    if let Some(forked) = forked {
        let common = Stretch { timeline: forked.timeline, from: forked.begin, to: fork };
        reading.find_earlier_start(tools, &wal, common, segment_bytes, job.start_margin)?;
    }
    let found = Divergence {
        system_id: own.control.system_id,
        timeline: line.timeline,
        timeline_begin: line.begin,
        fork,
        // WAL that was received and never replayed ends where it stops being readable.
        complete: reading.is_complete() || !replayed,
        ..reading.extent()
    };
    Ok((replayed || found.commit_times.is_some()).then_some(Diverged { reading, found, end, replayed }))
}

/// Records the loss with the daemon, and returns whether `method` must keep a copy of the data.
///
/// # Errors
/// Returns [`RejoinError::Refused`] if an automatic rejoin must wait for the operator.
pub(super) fn needs_copy(job: &Job, method: Method, diverged: &Diverged) -> Result<bool, RejoinError> {
    let found = &diverged.found;
    // A base backup leaves the old data unchanged, but it takes protected commits out of service only with the operator's consent. The
    // commits that a rewind has copied from a lost source are not the member's own.
    let list = || {
        CheckpointList::read(&job.data_dir)
            .map_err(at("could not read the list of checkpoints in", &job.data_dir))
    };
    let is_exempt =
        method == Method::BaseBackup && (job.allowed.rebuild || list()?.begins_across(found.fork));
    let limit = job.allowed.limit.filter(|_| !is_exempt);
    let why = match (record(job, found, limit, &diverged.reading), limit) {
        (Ok(_), None) | (Ok(Some(DiscardVerdict::Allowed)), _) => return Ok(false),
        (Err(why), None) => return Err(why),
        (Ok(Some(DiscardVerdict::Protected(why))), _) => protection(why),
        (Ok(None), _) => "its daemon did not decide whether that is allowed".to_owned(),
        (Err(why), _) => why.to_string(),
    };
    if job.allowed.copy_protected { Ok(true) } else { Err(waits(job, found, &why)) }
}

/// If the data cannot be compared with the primary's, records that fact. The core decides whether it counts as a loss.
pub(super) fn record_if_unknown(job: &Job, own: &Own, relation: &HistoryRelation) -> Result<(), RejoinError> {
    if !matches!(relation, HistoryRelation::Unknown { .. }) {
        return Ok(());
    }
    let found = Divergence { system_id: own.control.system_id, fork: UNKNOWN_FORK, ..Divergence::default() };
    record(job, &found, None, &Reading::default()).map(drop)
}

/// Returns the error that refuses an automatic rejoin, with the operator's two options.
pub(super) fn waits(job: &Job, found: &Divergence, why: &str) -> RejoinError {
    let (member, lost) = (&job.member, lost_transactions(found.count()));
    RejoinError::Refused(format!(
        "{member} is waiting for the operator, because a rewind would discard {lost} and {why}; `pgfo rejoin \
         {member} --rebuild` keeps a copy of the old data, and `pgfo rejoin {member}` discards it"
    ))
}

fn record(
    job: &Job,
    found: &Divergence,
    limit: Option<Limit>,
    reading: &Reading,
) -> Result<Option<DiscardVerdict>, RejoinError> {
    let Some(socket) = &job.daemon else { return Ok(None) };
    let unrecorded = |why: String| {
        RejoinError::Unreachable(format!(
            "the daemon of {} did not record the data loss ({why}); the daemon must be running, and must be the same \
             version as this program",
            job.member
        ))
    };
    let request =
        Request::Divergence { found: *found, limit, gap: limit.and(reading.gap()), start: reading.start };
    let answer = Client::connect_with(socket, ANSWER_MAX).and_then(|mut client| client.call(&request));
    serde_json::from_value(answer.map_err(|why| unrecorded(why.to_string()))?)
        .map_err(|why| unrecorded(why.to_string()))
}

/// Counts the commits that only this member has, and records them with its daemon. This function changes no file.
pub fn count_loss(job: &Job) -> Result<(), RejoinError> {
    let tools = Tools::new(&job.bin_dir)?;
    let primary = Primary::open(&tools, job)?;
    let own = Own::inspect(&tools, job, tools.open(&job.local).ok().as_ref())?;
    if own.control.system_id != primary.system_id()? {
        return Ok(());
    }
    let theirs = primary.history(primary.position()?.0)?;
    let relation = compare(&own, &primary, job, &theirs)?;
    match measure(&tools, job, &own, &relation)? {
        Some(diverged) => record(job, &diverged.found, None, &diverged.reading).map(drop),
        None => record_if_unknown(job, &own, &relation),
    }
}
