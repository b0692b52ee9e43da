//! Compares a member's data with the new primary's history: whether the data diverged, and by how much.

use super::Job;
use super::error::RejoinError;
use super::histories::{self, History, Stretch};
use super::own::Own;
use super::primary::Primary;
use super::timeline_identity;
use pgfo_events::Lsn;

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
    // The control file of a stopped standby does not show the commits that it has received and not replayed.
    let past = |from| {
        let received = if own.replayed.is_none() && own.control.was_standby() {
            own.last_wal(&job.data_dir)?.flushed
        } else {
            own.end
        };
        Ok::<_, RejoinError>(histories::past(&own.history, from, own.end.max(received)))
    };
    let is_same = |line, until| timeline_identity::is_same(primary, &job.data_dir, own, line, until);
    match is_same(fork.line, until)? {
        Some(true) => {}
        Some(false) => {
            // Consecutive promotions may all have collided.
            let mut from = fork.line.begin;
            for line in own.history[..fork.index].iter().rev() {
                if line.begin < from && is_same(*line, from)? != Some(false) {
                    break;
                }
                from = line.begin;
            }
            return Ok(HistoryRelation::Past { fork: from, wal: past(from)?, same_timeline_id: true });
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
        return Ok(HistoryRelation::Past { fork: at, wal: past(at)?, same_timeline_id: false });
    }
    Ok(HistoryRelation::Behind {
        at: own.end,
        loose: (own.last_wal(&job.data_dir)?.written > at).then_some(at),
    })
}
