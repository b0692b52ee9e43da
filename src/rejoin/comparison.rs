//! Compares a member's data with the new primary's history: whether the data diverged, and by how much.

use super::Job;
use super::controldata::ControlData;
use super::error::{RejoinError, at};
use super::histories::{self, History, Stretch};
use super::primary::Primary;
use super::tools::Tools;
use super::{divergence, timeline_identity};
use crate::events::{Lsn, Timeline};
use crate::postgres::{Link, end_of_wal, newer_timeline_in_wal};
use std::path::Path;

const RUNNING: &str = "SELECT pg_is_in_recovery(), \
    greatest(c.timeline_id, m.min_recovery_end_timeline, w.received_tli), \
    greatest(pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn()), coalesce(w.status, '') = 'streaming', \
    (SELECT string_agg(coalesce(nullif(application_name, ''), usename), ', ') FROM pg_stat_replication), \
    pg_last_wal_replay_lsn() \
    FROM pg_control_checkpoint() c CROSS JOIN pg_control_recovery() m LEFT JOIN pg_stat_wal_receiver w ON true";

/// The state of this member's data.
#[derive(Debug)]
pub(super) struct Own {
    pub(super) control: ControlData,
    pub(super) history: History,
    /// The end of the WAL that the member has replayed.
    pub(super) end: Lsn,
    /// The replay position, if PostgreSQL is running.
    pub(super) replayed: Option<Lsn>,
    /// Whether the member is receiving WAL.
    pub(super) streams: bool,
    /// The standbys that stream from this member.
    pub(super) standbys: Option<String>,
}

impl Own {
    /// Returns whether the current timeline has no checkpoint yet. A primary that crashed in that state counts as consistent at
    /// its promotion point, so its files may contain changes beyond the position in its control file.
    pub(super) fn lacks_first_checkpoint(&self) -> bool {
        self.history.last().is_some_and(|line| line.timeline > self.control.timeline)
    }

    /// Examines the member's data. `link` is a connection to PostgreSQL if it is running.
    pub(super) fn inspect(tools: &Tools, job: &Job, link: Option<&Link>) -> Result<Self, RejoinError> {
        let control = ControlData::read(tools, &job.data_dir)?;
        let (mut timeline, mut end) = (control.timeline.max(control.replayed_timeline), control.replayed);
        let (mut streams, mut standbys, mut replayed) = (false, None, None);
        if let Some(link) = link {
            let rows = tools.rows(link, RUNNING);
            let rows =
                rows.map_err(|why| RejoinError::Failed(format!("could not query {}: {why}", job.member)))?;
            let mut row = rows.into_iter().next().unwrap_or_default().into_iter();
            let mut next = || row.next().flatten();
            if next().as_deref() == Some("f") {
                let why = "its PostgreSQL instance accepts writes; switch over first, or wait until pgfo has stopped it";
                return Err(RejoinError::Refused(format!("{} is not a former primary: {why}", job.member)));
            }
            timeline = next().and_then(|text| text.parse().ok()).map_or(timeline, Timeline);
            end = next().and_then(|text| text.parse().ok()).unwrap_or(end);
            streams = next().as_deref() == Some("t");
            standbys = next();
            replayed = next().and_then(|text| text.parse().ok());
        } else if !control.was_standby() {
            // A primary replays all of its WAL, even after a crash.
            let found = end_of_wal(&job.data_dir, control.checkpoint).map_err(at_wal(job))?;
            end = found.unwrap_or(control.checkpoint);
        } else {
            end = end.max(control.checkpoint);
        }
        // E13: the control file does not show a timeline that was just restored from the archive.
        let timeline =
            newer_timeline_in_wal(&job.data_dir, timeline).map_err(at_wal(job))?.unwrap_or(timeline);
        Ok(Self { control, history: history_in(&job.data_dir, timeline)?, end, replayed, streams, standbys })
    }
}

/// Returns the history of a timeline, read from `pg_wal` in a data directory.
pub(super) fn history_in(data: &Path, timeline: Timeline) -> Result<History, RejoinError> {
    let file = data.join(format!("pg_wal/{:08X}.history", timeline.0));
    // The first timeline has no history file.
    let text = if timeline.0 == 1 { Ok(String::new()) } else { std::fs::read_to_string(&file) };
    Ok(histories::read(&text.map_err(at("could not read", &file))?, timeline))
}

fn at_wal(job: &Job) -> impl FnOnce(std::io::Error) -> RejoinError {
    at("could not read the WAL in", &job.data_dir)
}

/// How the member's data relates to the primary's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HistoryRelation {
    /// All WAL that the member has replayed is also in the primary's history.
    Behind {
        at: Lsn,
        /// The fork point, if the member received WAL after it that would be replayed at the next start.
        loose: Option<Lsn>,
    },
    /// After `fork`, the member has additional or different WAL compared with the primary.
    Past { fork: Lsn, wal: Vec<Stretch>, same_timeline_id: bool },
    /// The information needed for a comparison no longer exists.
    Unknown { why: String },
}

/// Compares the member's data with the primary's history.
pub(super) fn compare(
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
) -> Result<HistoryRelation, RejoinError> {
    let relation = by_timelines(own, primary, job, theirs)?;
    Ok(divergence::overrules(&relation, own, primary, job, theirs)?
        .map_or(relation, |why| HistoryRelation::Unknown { why }))
}

/// Compares the timeline histories, and the first WAL of the last common timeline.
pub(super) fn by_timelines(
    own: &Own,
    primary: &Primary<'_>,
    job: &Job,
    theirs: &History,
) -> Result<HistoryRelation, RejoinError> {
    let Some(fork) = histories::fork(&own.history, theirs) else {
        return Ok(HistoryRelation::Unknown {
            why: "its timeline history has nothing in common with the primary's".to_owned(),
        });
    };
    let until = fork.at.map_or(own.end, |at| at.min(own.end));
    let past = |from| histories::past(&own.history, fork.index, from, own.end);
    match timeline_identity::is_same(primary, &job.data_dir, fork.line, until, own.control.segment_bytes)? {
        Some(true) => {}
        Some(false) => {
            let from = fork.line.begin;
            return Ok(HistoryRelation::Past { fork: from, wal: past(from), same_timeline_id: true });
        }
        // A timeline that has just begun contains no WAL yet.
        None if until <= fork.line.begin => {}
        None => {
            let line = fork.line.timeline;
            let why = format!(
                "the two servers no longer have any WAL of timeline {line} in common, so pgfo cannot verify that it \
                 is the same timeline"
            );
            return Ok(HistoryRelation::Unknown { why });
        }
    }
    let Some(at) = fork.at else { return Ok(HistoryRelation::Behind { at: own.end, loose: None }) };
    if own.end > at {
        return Ok(HistoryRelation::Past { fork: at, wal: past(at), same_timeline_id: false });
    }
    let written = end_of_wal(&job.data_dir, own.control.checkpoint).map_err(at_wal(job))?;
    Ok(HistoryRelation::Behind { at: own.end, loose: written.filter(|written| *written > at).map(|_| at) })
}
