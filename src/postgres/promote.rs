//! The promotion of the local standby (E8). It must never report a primary that it did not see out of recovery.

use super::answer::PostmasterStart;
use super::archive;
use super::conflict::{CONFLICT_GRACE, IN_THE_WAY};
use super::outcome::{OperationError, Outcome};
use super::session::{LOOK_INTERVAL, Session, pause, since};
use super::sql;
use crate::core::Nanos;
use crate::events::{Lsn, SystemId, Timeline};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// After this long in recovery, and ever more rarely, the startup process is woken by a reload: a request right
/// after the primary's death can otherwise sleep for `wal_retrieve_retry_interval`.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);
/// Who has much to replay is not asleep, and every reload goes to each of its sessions, and into its log.
const WAKE_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// How an error ends whose statement was not run at all, for want of a privilege for instance: PostgreSQL's class 42.
const NOT_RUN: &str = "(SQLSTATE 42";
const IN_RECOVERY: &str = "SELECT pg_is_in_recovery()";
/// The backend that signals its postmaster says which one that is: in between, another can't take its place.
/// Not `pg_promote(true)`: it would look only every 100 ms.
const PROMOTE: &str = "SELECT p.started, CASE WHEN $1::bigint IS NULL OR $1::bigint = p.started \
 THEN pg_promote(false) END \
 FROM (SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint AS started) p";
const WRITES: &str =
    "SELECT pg_walfile_name(pg_current_wal_insert_lsn()), system_identifier FROM pg_control_system()";
/// What a promotion runs; a session prepares it ahead.
pub(super) const STATEMENTS: [&str; 4] = [IN_RECOVERY, PROMOTE, WRITES, IN_THE_WAY];
/// A timeline history grows by a line per promotion; this is a million of them.
const HISTORY_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// A promoted standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promoted {
    /// The timeline that it writes.
    pub timeline: Timeline,
    pub system_id: SystemId,
    /// Where that timeline leaves its parent; `None` if the history file can't be read.
    pub switch_lsn: Option<Lsn>,
    /// The timeline that it left.
    pub parent: Option<Timeline>,
    /// Whether it was no standby any more when it was asked.
    pub already: bool,
    /// From the call until it was seen out of recovery.
    pub took: Nanos,
    /// How many sessions were ended that replay waited for.
    pub ended_sessions: usize,
    /// Whether the archive did not say in time which timelines exist: it may hold another's under the same number.
    pub archive_silent: bool,
}

/// What was done for a promotion to get on.
#[derive(Default)]
struct Helped {
    ended: BTreeSet<i32>,
    archive_silent: bool,
}

/// What became of the order to promote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// It is out of recovery.
    Promoted(Promoted),
    /// Refused, and nothing was done: it is in recovery, but run by another postmaster than the one that was named.
    OtherPostmaster { found: PostmasterStart },
}

impl Session {
    /// Promotes the local standby, and waits until it is out of recovery. Promoting twice is the same as once.
    /// Only the postmaster that is `named` is promoted; `None`: whichever runs.
    pub async fn promote(&mut self, named: Option<PostmasterStart>, deadline: Instant) -> Outcome<Promotion> {
        let started = Instant::now();
        self.open(deadline).await?;
        let mut already = !self.in_recovery(deadline).await?;
        if !already {
            match self.row(PROMOTE, &[&named.map(|start| start.0)], deadline).await {
                Ok(row) => match row.try_get::<_, Option<bool>>(1)? {
                    Some(true) => {}
                    Some(false) => {
                        return Err(OperationError::Failed(
                            "pg_promote() could not signal the postmaster".to_owned(),
                        ));
                    }
                    None => {
                        let found = PostmasterStart(row.try_get(0)?);
                        return Ok(Promotion::OtherPostmaster { found });
                    }
                },
                Err(OperationError::Failed(why)) if why.contains(NOT_RUN) => {
                    return Err(OperationError::Failed(why));
                }
                // The signal is sent before the statement ends: cancelled, it has promoted all the same. And it is refused
                // where recovery has just ended.
                Err(why) => {
                    already = matches!(self.in_recovery(deadline).await, Ok(false));
                    if !already {
                        return Err(OperationError::Unknown(why.to_string()));
                    }
                }
            }
        }
        // From here on it happens, or has: whatever is refused now says nothing against that.
        let promoted = self.see_promotion(already, started, deadline).await;
        promoted.map(Promotion::Promoted).map_err(|why| OperationError::Unknown(why.to_string()))
    }

    /// Returns what it writes if it is no standby any more. Changes nothing.
    pub async fn promoted(&mut self, deadline: Instant) -> Outcome<Option<Promoted>> {
        self.open(deadline).await?;
        if self.in_recovery(deadline).await? {
            return Ok(None);
        }
        self.see_promotion(true, Instant::now(), deadline).await.map(Some)
    }

    async fn see_promotion(
        &mut self,
        already: bool,
        started: Instant,
        deadline: Instant,
    ) -> Outcome<Promoted> {
        let helped = if already { Helped::default() } else { self.await_promotion(deadline).await? };
        let took = since(started);
        let row = self.row(WRITES, &[], deadline).await?;
        let file = row.try_get::<_, &str>(0)?;
        let system_id = SystemId(row.try_get::<_, i64>(1)?.cast_unsigned());
        let timeline = sql::timeline_of_file(file);
        let timeline =
            timeline.ok_or_else(|| OperationError::Unknown(format!("WAL file without timeline: {file}")))?;
        let fork = read_fork(self.data_dir(), timeline);
        let (parent, switch_lsn) = fork.map_or((None, None), |(parent, lsn)| (Some(parent), Some(lsn)));
        let (ended_sessions, archive_silent) = (helped.ended.len(), helped.archive_silent);
        Ok(Promoted {
            timeline,
            system_id,
            switch_lsn,
            parent,
            already,
            took,
            ended_sessions,
            archive_silent,
        })
    }

    async fn await_promotion(&mut self, deadline: Instant) -> Outcome<Helped> {
        let ordered = Instant::now();
        let (mut woken, mut helped, mut what) =
            (ordered, Helped::default(), "the end of recovery".to_owned());
        let mut interval = WAKE_INTERVAL;
        while self.in_recovery(deadline).await? {
            if woken.elapsed() >= interval {
                interval = (2 * interval).min(WAKE_INTERVAL_MAX);
                self.alter(&[], deadline).await?;
                if ordered.elapsed() >= CONFLICT_GRACE {
                    match self.end_conflicts(deadline).await {
                        Ok(pids) => helped.ended.extend(pids),
                        // The order to promote stands, whatever became of them.
                        Err(OperationError::Failed(why)) => {
                            what = format!("the end of recovery, which waits for sessions: {why}");
                        }
                        Err(unknown) => return Err(unknown),
                    }
                }
                if ordered.elapsed() >= archive::PATIENCE {
                    match self.end_question() {
                        Ok(ended) => helped.archive_silent |= ended,
                        Err(e) => what = format!("the end of recovery, which may wait for the archive: {e}"),
                    }
                }
                woken = Instant::now();
            }
            pause(deadline, LOOK_INTERVAL, &what).await?;
        }
        Ok(helped)
    }

    /// Ends a promotion's question to an archive that does not answer; returns whether there was one.
    pub fn end_question(&self) -> io::Result<bool> {
        let ended = archive::end_question(self.data_dir())? > 0;
        if ended {
            // The next question would hang as well.
            archive::end_asking(self.data_dir())?;
        }
        Ok(ended)
    }

    async fn in_recovery(&mut self, deadline: Instant) -> Outcome<bool> {
        Ok(self.row(IN_RECOVERY, &[], deadline).await?.try_get(0)?)
    }
}

/// Reads where `timeline` left its parent, from its history file: SQL tells it to superusers only, the file
/// system to the user that PostgreSQL runs as.
fn read_fork(data_dir: &Path, timeline: Timeline) -> Option<(Timeline, Lsn)> {
    parse_history(&read_history(data_dir, timeline)?).pop()
}

/// Returns the timelines that lead to `timeline`, itself the last; `None` if its history is not here.
pub(super) fn lines_to(data_dir: &Path, timeline: Timeline) -> Option<Vec<Timeline>> {
    let history = if timeline.0 == 1 { String::new() } else { read_history(data_dir, timeline)? };
    let mut lines: Vec<_> = parse_history(&history).into_iter().map(|(line, _)| line).collect();
    lines.push(timeline);
    Some(lines)
}

pub(super) fn read_history(data_dir: &Path, timeline: Timeline) -> Option<String> {
    let path = data_dir.join("pg_wal").join(format!("{:08X}.history", timeline.0));
    let small = std::fs::metadata(&path).is_ok_and(|m| m.len() <= HISTORY_BYTES_MAX);
    small.then(|| std::fs::read_to_string(&path).ok()).flatten()
}

/// Returns parents and switch points from a history file's entries, `parent<tab>lsn<tab>reason`, the last one last.
pub fn parse_history(history: &str) -> Vec<(Timeline, Lsn)> {
    let entry = |line: &str| -> Option<(Timeline, Lsn)> {
        let mut fields = line.split_whitespace();
        Some((Timeline(fields.next()?.parse().ok()?), fields.next()?.parse().ok()?))
    };
    history.lines().filter_map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_without_its_privilege_was_not_run() {
        let said = |code| super::super::link::LinkError::of_server(code, "no").to_string();
        assert!(said("42501").contains(NOT_RUN));
        assert!(!said("57014").contains(NOT_RUN) && !said("55000").contains(NOT_RUN));
    }

    #[test]
    fn the_fork_is_the_last_entry_of_the_history() {
        let text =
            "1\t0/3000148\tno recovery target specified\n\n2\t16/B374D848\tno recovery target specified\n";
        assert_eq!(parse_history(text).last(), Some(&(Timeline(2), Lsn(0x16_B374_D848))));
        assert_eq!(parse_history("# nothing\n"), []);
    }
}
