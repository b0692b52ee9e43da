//! The promotion of the local standby (E8). This module must never report a primary that it did not observe to be out of
//! recovery.

use super::archive;
use super::conflict::CONFLICT_GRACE;
use crate::connection::answer::PostmasterStart;
use crate::connection::link::LinkError;
use crate::connection::outcome::{OperationError, Outcome};
use crate::connection::sql;
use crate::format::wal_files::timeline_of_file;
use crate::session::statements::{AWAITED_WORKERS, IN_RECOVERY, PROMOTE, WRITES};
use crate::session::{POLL_INTERVAL, Session, pause, since};
use crate::wal::timelines::local_history;
use pgfo_events::{Lsn, ReplayMeasure, SystemId, Timeline};
use pgfo_replay::Nanos;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// After this long in recovery, and then at growing intervals, a reload wakes the startup process. Otherwise a promotion
/// requested right after the primary's failure can sleep for `wal_retrieve_retry_interval`.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest interval between reloads. A standby with much WAL to replay is not asleep, and every reload reaches all of its
/// sessions and its log.
const WAKE_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// The time that the workers of a standby get to exit by themselves. Most promotions are complete by then.
pub const WORKER_GRACE: Duration = Duration::from_millis(250);
const REPLAYED: &str = "SELECT pg_last_wal_replay_lsn() AS replayed";

/// A promoted standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Promoted {
    /// The timeline that the new primary writes.
    pub timeline: Timeline,
    pub system_id: SystemId,
    /// The position at which that timeline forks from its parent, or `None` if the history file cannot be read.
    pub switch_lsn: Option<Lsn>,
    /// The parent timeline.
    pub parent: Option<Timeline>,
    /// Whether the server was already out of recovery when the promotion was requested.
    pub already: bool,
    /// The time from the call until the server was observed to be out of recovery.
    pub took: Nanos,
    /// Whether the archive did not report in time which timelines exist. It may then hold another server's timeline with the
    /// same ID.
    pub archive_silent: bool,
}

/// The result of a promotion request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promotion {
    /// The server is out of recovery.
    Promoted(Promoted),
    /// The request was refused and had no effect. The server is in recovery, but its postmaster is not the one that the request
    /// named.
    OtherPostmaster { found: PostmasterStart },
}

/// Returns whether a statement was not executed at all, for example because a privilege is missing: PostgreSQL's class 42.
fn was_not_run(error: &LinkError) -> bool {
    error.sqlstate().is_some_and(|state| state.0.starts_with(b"42"))
}

impl Session {
    /// Promotes the local standby, and waits until it is out of recovery. The operation is idempotent. Only the postmaster
    /// `named` is promoted. `None` means whichever postmaster is running.
    pub async fn promote(&mut self, named: Option<PostmasterStart>, deadline: Instant) -> Outcome<Promotion> {
        let started = Instant::now();
        self.open(deadline).await?;
        let mut already = !self.in_recovery(deadline).await?;
        // A smart shutdown admits the promotion over an open session. The new primary would refuse clients, and ignore a fast shutdown.
        if !already && crate::start::data_directory::is_stopping(self.data_dir()) {
            return Err(OperationError::Failed("PostgreSQL is shutting down".to_owned()));
        }
        if let Some(standby) = self.sessionless.clone() {
            if named.is_some_and(|named| named != standby.name()) {
                return Ok(Promotion::OtherPostmaster { found: standby.name() });
            }
            standby.request_promotion(deadline).await?;
        } else if !already {
            let result = self.query_one(PROMOTE, &[&named.map(|start| start.0)], deadline).await;
            let is_not_run = result.as_ref().is_err_and(was_not_run);
            match self.checked(result, PROMOTE) {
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
                Err(why) if is_not_run => return Err(why),
                // The signal is sent before the statement ends, so a cancelled statement may still have promoted the server.
                // The statement also fails if recovery has just ended.
                Err(why) => {
                    already = matches!(self.in_recovery(deadline).await, Ok(false));
                    if !already {
                        return Err(OperationError::Unknown(why.to_string()));
                    }
                }
            }
        }
        // From here on the promotion is under way or complete. A later error does not mean that it failed.
        let mut promoted = self.see_promotion(already, started, deadline).await;
        // E24: a session that has worked so far may need a catalog that a prepared transaction has locked.
        if promoted.is_err() && self.link.is_none() && self.has_stand_in() {
            let again = self.see_promotion(false, started, deadline).await;
            promoted = again.map(|done| Promoted { already, ..done });
        }
        promoted.map(Promotion::Promoted).map_err(|why| OperationError::Unknown(why.to_string()))
    }

    /// Returns the server's timeline and fork if it is no longer a standby. Changes nothing.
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
        mut deadline: Instant,
    ) -> Outcome<Promoted> {
        let archive_silent = !already && self.await_promotion(&mut deadline).await?;
        let took = since(started);
        let row = self.row(WRITES, &[], deadline).await?;
        let file = row.try_get::<_, &str>(0)?;
        let system_id = SystemId(row.try_get::<_, i64>(1)?.cast_unsigned());
        let timeline = timeline_of_file(file);
        let timeline = timeline
            .ok_or_else(|| OperationError::Unknown(format!("WAL file name has no timeline: {file}")))?;
        let fork = read_fork(self.data_dir(), timeline);
        let (parent, switch_lsn) = fork.map_or((None, None), |(parent, lsn)| (Some(parent), Some(lsn)));
        Ok(Promoted { timeline, system_id, switch_lsn, parent, already, took, archive_silent })
    }

    /// E5: the deadline moves while replay advances, because a fence would only make that replay begin again. Returns whether the
    /// archive did not respond.
    async fn await_promotion(&mut self, limit: &mut Instant) -> Outcome<bool> {
        let (ordered, mut deadline) = (Instant::now(), *limit);
        let (timeout, mut replayed) = (deadline.saturating_duration_since(ordered), None);
        let (mut woken, mut archive_silent, mut what) = (ordered, false, "the end of recovery".to_owned());
        let mut interval = WAKE_INTERVAL;
        while self.in_recovery(deadline).await? {
            if woken.elapsed() >= interval {
                interval = (2 * interval).min(WAKE_INTERVAL_MAX);
                self.alter(&[], deadline).await?;
                if ordered.elapsed() >= WORKER_GRACE {
                    match self.end_awaited_workers(deadline).await {
                        Ok(()) => {}
                        Err(OperationError::Failed(why)) => {
                            what = format!("the end of recovery, which may be waiting for a worker: {why}");
                        }
                        Err(unknown) => return Err(unknown),
                    }
                }
                if ordered.elapsed() >= CONFLICT_GRACE {
                    let now = match &self.sessionless {
                        None if !self.is_open() => None,
                        Some(standby) => standby.inspect(false, deadline).await?.and_then(|it| it.replay_lsn),
                        None => sql::lsn(&self.row(REPLAYED, &[], deadline).await?, "replayed")?,
                    };
                    if std::mem::replace(&mut replayed, now).is_some_and(|before| Some(before) < now) {
                        deadline = Instant::now() + timeout;
                        *limit = deadline;
                    }
                    match self.end_conflicts(false, deadline).await {
                        Ok(()) => {}
                        // The promotion request stays in effect, whatever happened to these sessions.
                        Err(OperationError::Failed(why)) => {
                            what = format!("the end of recovery, which is blocked by sessions: {why}");
                        }
                        Err(unknown) => return Err(unknown),
                    }
                }
                if ordered.elapsed() >= archive::PATIENCE {
                    match self.end_question() {
                        Ok(ended) => archive_silent |= ended,
                        Err(e) => {
                            what =
                                format!("the end of recovery, which may be waiting for the WAL archive: {e}")
                        }
                    }
                }
                woken = Instant::now();
            }
            pause(deadline, POLL_INTERVAL, &what).await?;
        }
        Ok(archive_silent)
    }

    /// Terminates the processes whose exit the end of recovery waits for. Some releases of PostgreSQL
    /// only wake the slot synchronization worker, which then keeps waiting for a lost primary.
    pub async fn end_awaited_workers(&mut self, deadline: Instant) -> Outcome<()> {
        self.open(deadline).await?;
        let pids = match &self.sessionless {
            Some(standby) => standby.process("slotsync worker")?.into_iter().collect(),
            None => self.pids(AWAITED_WORKERS, deadline).await?,
        };
        if !pids.is_empty() {
            let at = self.query_state(deadline).await?.replay.unwrap_or_default();
            let count = self.terminate_all(&pids, deadline).await?;
            self.report(at, ReplayMeasure::BlockersTerminated(count));
        }
        Ok(())
    }

    /// Aborts a promotion's lookup in an archive that does not respond, and returns whether there was such a lookup.
    pub fn end_question(&self) -> io::Result<bool> {
        let ended = archive::end_question(self.data_dir())? > 0;
        if ended {
            // The next lookup would hang too.
            archive::end_asking(self.data_dir())?;
        }
        Ok(ended)
    }

    async fn in_recovery(&mut self, deadline: Instant) -> Outcome<bool> {
        // E21: the first session follows a moment after the end of recovery, once the logins that have waited are gone.
        while self.link.is_none()
            && let Err(why) = self.open_unprepared(deadline).await
        {
            if crate::processes::process::Postmaster::open(self.data_dir()).is_err() {
                return Err(why);
            }
            pause(deadline, 10 * POLL_INTERVAL, &format!("a session ({why})")).await?;
        }
        if self.sessionless.is_some() {
            return Ok(true);
        }
        Ok(self.row(IN_RECOVERY, &[], deadline).await?.try_get(0)?)
    }
}

/// Reads from the history file where `timeline` forked from its parent. Through SQL only superusers can read that, but the user
/// that PostgreSQL runs as can read the file.
fn read_fork(data_dir: &Path, timeline: Timeline) -> Option<(Timeline, Lsn)> {
    local_history(data_dir, timeline)?.pop()
}

/// Returns the ancestors of `timeline`, followed by `timeline` itself, or `None` if its history file is not available here.
pub(crate) fn lines_to(data_dir: &Path, timeline: Timeline) -> Option<Vec<Timeline>> {
    let ancestors = local_history(data_dir, timeline)?.into_iter().map(|(line, _)| line);
    Some(ancestors.chain([timeline]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_statement_without_its_privilege_was_not_run() {
        let is_not_run = |code| was_not_run(&LinkError::of_server(code, "no"));
        assert!(is_not_run("42501"));
        assert!(!is_not_run("57014") && !is_not_run("55000"));
    }
}
