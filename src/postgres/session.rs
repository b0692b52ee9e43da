//! The single long-lived session that controls the local PostgreSQL. The session must never decide whether to act, and never
//! repeats an action on its own: an action that timed out is reported as unknown. While the standby grants no session,
//! the operations of a failover use its files and processes instead (E21).

pub(crate) mod blocked;
pub(crate) mod statements;

use super::sessionless::Sessionless;
use crate::connection::answer::{Answer, ProbeOutcome, ReceiverStatus, StartupWait, WalReceiver};
use crate::connection::link::{Connector, Link, LinkError};
use crate::connection::outcome::{OperationError, Outcome};
use crate::connection::sql;
use crate::format::auto_conf::write_raw_bytes;
use crate::format::setting_change::SettingChange;
use crate::session::blocked::{Blocked, Measures};
use crate::session::statements::{
    NAMING, PROMOTION, RECOVERY_TARGET, SLOT_NAME, UPSTREAM_IS_FIXED, UPSTREAM_NAMES, UPSTREAM_SETTINGS,
    WHILE_PAUSED,
};
use pgfo_events::{Lsn, Timeline};
use pgfo_replay::Nanos;
use pgfo_system::raw_text;
use pgfo_system::wait::{Expired, Wait};
use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

/// How often a fast operation checks whether it has taken effect. The interval is short compared with the milliseconds that the
/// operation takes, and long compared with the quarter of a millisecond that a check costs.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A session that runs through a WAL sender tries again after this time to get an ordinary connection.
const RELAYED_MAX: Duration = Duration::from_secs(60);

/// How long a new session waits for the removal of the limits that were held for the start.
const RELEASE_MAX: Duration = Duration::from_millis(100);

const NO_SESSION: &str = "the standby grants no session";

const RELOAD: &str = "SELECT pg_reload_conf()";

/// The state that the control operations poll, in one round trip. The settings are the backend's own view. The WAL receiver is
/// taken from the process list, because `pg_stat_wal_receiver` hides a receiver that is starting.
const STATE_QUERY: &str = "\
SELECT pg_is_in_recovery() AS in_recovery, \
 (extract(epoch FROM pg_conf_load_time()) * 1000000)::bigint AS load_time, \
 current_setting('primary_conninfo') AS primary_conninfo, current_setting('restore_command') AS restore_command, \
 current_setting('wal_retrieve_retry_interval') AS retry_interval, current_setting('primary_slot_name') AS slot, \
 pg_last_wal_receive_lsn() AS receive_lsn, pg_last_wal_replay_lsn() AS replay_lsn, \
 c.timeline_id AS checkpoint_tli, m.min_recovery_end_timeline AS recovery_end_tli, \
 coalesce(w.pid, v.pid) AS receiver_pid, w.status AS receiver_status, w.received_tli, w.sender_host, \
 w.sender_port, w.latest_end_lsn AS sender_lsn, \
 (w.last_msg_send_time <> w.last_msg_receipt_time OR v.wait_event = 'WalReceiverMain') AS receiver_heard, \
 a.pid AS startup_pid, a.wait_event AS startup_wait, pg_backend_pid() AS own_pid, \
 coalesce(a.wait_event_type = 'IO' OR a.wait_event ~ '^(Checkpoint|RegisterSync)', false) AS awaits_disk \
FROM pg_control_checkpoint() c CROSS JOIN pg_control_recovery() m LEFT JOIN pg_stat_wal_receiver w ON true \
 LEFT JOIN pg_stat_activity a ON a.backend_type = 'startup' \
 LEFT JOIN pg_stat_activity v ON v.backend_type = 'walreceiver' LIMIT 1";

/// A snapshot of a standby's state.
#[derive(Debug)]
pub(super) struct StandbyState {
    pub(super) in_recovery: bool,
    /// When this session last loaded the configuration. The value changes with every reload.
    pub(super) load_time: i64,
    pub(super) primary_conninfo: String,
    pub(super) restore_command: String,
    pub(super) retry_interval: String,
    pub(super) slot: String,
    pub(super) receive: Option<Lsn>,
    pub(super) replay: Option<Lsn>,
    pub(super) checkpoint_timeline: Timeline,
    pub(super) recovery_end_timeline: Option<Timeline>,
    pub(super) receiver_pid: Option<i32>,
    pub(super) receiver: Option<WalReceiver>,
    pub(super) startup_wait: StartupWait,
    /// Whether the startup process waits for a disk, itself or through the checkpointer.
    pub(super) awaits_disk: bool,
    /// The startup process, if this role may see it.
    pub(super) startup_pid: Option<i32>,
    /// The backend that serves this session, or the checkpointer if there is none.
    pub(super) own_pid: i32,
}

impl StandbyState {
    fn decode(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            in_recovery: row.try_get("in_recovery")?,
            load_time: row.try_get("load_time")?,
            primary_conninfo: sql::text(row, "primary_conninfo")?,
            retry_interval: row.try_get("retry_interval")?,
            slot: row.try_get("slot")?,
            restore_command: sql::text(row, "restore_command")?,
            receive: sql::lsn(row, "receive_lsn")?,
            replay: sql::lsn(row, "replay_lsn")?,
            checkpoint_timeline: sql::timeline(row, "checkpoint_tli")?.unwrap_or_default(),
            recovery_end_timeline: sql::timeline(row, "recovery_end_tli")?,
            receiver_pid: row.try_get("receiver_pid")?,
            receiver: sql::receiver(row)?,
            startup_wait: sql::startup_wait(row)?,
            awaits_disk: row.try_get("awaits_disk")?,
            startup_pid: row.try_get("startup_pid")?,
            own_pid: row.try_get("own_pid")?,
        })
    }

    /// Returns the highest timeline in this snapshot.
    pub(super) fn seen_tli(&self) -> Timeline {
        let received = self.receiver.as_ref().and_then(|r| r.received_tli);
        self.checkpoint_timeline.max(received.max(self.recovery_end_timeline).unwrap_or_default())
    }

    /// Returns the timeline that the WAL receiver requests, whether or not its sender accepts the request.
    pub(super) fn wanted_tli(&self) -> Option<Timeline> {
        let receiver = self.receiver.as_ref().filter(|r| r.status == ReceiverStatus::Streaming)?;
        receiver.received_tli
    }
}

/// The open connection to the local PostgreSQL, and its data directory.
#[derive(Debug)]
pub struct Session {
    connector: Connector,
    data_dir: PathBuf,
    pub(super) link: Option<Link>,
    /// Replaces the connection during the current operation.
    pub(super) sessionless: Option<Arc<Sessionless>>,
    /// Counts the reloads without a connection, in place of their time.
    pub(super) reloads: i64,
    /// Whether an operation fails rather than set a rejected configuration line aside.
    pub keeps_rejected_lines: bool,
    /// The last observation of a replay that was blocked.
    pub(super) blocked: Option<Blocked>,
    pub(super) measures: Option<Measures>,
}

impl Session {
    /// Returns a session, not yet open, for the PostgreSQL instance whose data directory on this host is `data_dir`.
    pub fn new(connector: Connector, data_dir: &Path) -> Self {
        Self {
            connector,
            data_dir: data_dir.to_path_buf(),
            link: None,
            sessionless: None,
            reloads: 0,
            keeps_rejected_lines: false,
            blocked: None,
            measures: None,
        }
    }

    /// Returns another session for the same instance, not yet open.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.connector.clone(), &self.data_dir)
    }

    pub(super) fn has_stand_in(&self) -> bool {
        self.connector.stand_in().is_some()
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Makes sure that the session is open, so that the next operation needs no new connection.
    pub async fn ensure_open(&mut self, deadline: Instant) -> Result<(), LinkError> {
        if self.turns_sessionless() {
            return Err(LinkError::unasked(NO_SESSION));
        }
        if !self.is_open() {
            self.connect(deadline).await?;
            self.warm_up(deadline).await?;
        }
        Ok(())
    }

    /// Makes sure that the session is open, without preparing the statements of a failover.
    pub(super) async fn open_unprepared(&mut self, deadline: Instant) -> Outcome<()> {
        match self.turns_sessionless() || self.is_open() {
            true => Ok(()),
            false => self.connect(deadline).await.map_err(|e| OperationError::before_sending(&e)),
        }
    }

    /// Adopts the prober's finding, and returns whether the standby grants no session.
    pub(super) fn turns_sessionless(&mut self) -> bool {
        self.sessionless = Sessionless::of(&self.data_dir);
        self.link.take_if(|_| self.sessionless.is_some());
        self.sessionless.is_some()
    }

    pub(super) fn is_open(&self) -> bool {
        let is_due = |link: &Link| link.is_relayed() && link.opened.elapsed() >= RELAYED_MAX;
        self.link.as_ref().is_some_and(|link| !link.is_closed() && !is_due(link))
    }

    async fn connect(&mut self, deadline: Instant) -> Result<(), LinkError> {
        self.close();
        self.link = Some(self.connector.open_needed(None, deadline).await?);
        // M14. The readiness checks report a file that cannot be written and a disk that hangs, and a higher limit does no harm.
        if let Some(data_dir) = Some(self.data_dir.clone()).filter(|dir| dir.is_absolute()) {
            let releasing = spawn_blocking(move || crate::start::limits::release_limits(&data_dir));
            let _released = timeout_at(deadline.min(Instant::now() + RELEASE_MAX), releasing).await;
        }
        Ok(())
    }

    /// Prepares the statements that a failover will need, and runs the read-only ones. A backend's first run of a query fills
    /// its caches, which costs milliseconds that a failover should not have to spend.
    async fn warm_up(&mut self, deadline: Instant) -> Result<(), LinkError> {
        for query in PROMOTION {
            self.link()?.prepare(query, deadline).await?;
        }
        for query in [
            STATE_QUERY,
            sql::PROBE,
            UPSTREAM_SETTINGS,
            RECOVERY_TARGET,
            WHILE_PAUSED,
            SLOT_NAME,
            NAMING,
            UPSTREAM_IS_FIXED,
        ] {
            let warmed = self.link()?.prepared_rows(query, deadline).await;
            // A server error is reported later, by the operation that needs the query.
            if let Some(error) = warmed.err().filter(|e| !e.by_server) {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Closes the session. The next operation opens it again.
    pub fn close(&mut self) {
        self.link = None;
    }

    /// Returns whether the session is open and answers. A session that is silent is closed.
    pub async fn responds(&mut self, deadline: Instant) -> bool {
        self.is_open() && (self.execute("", deadline).await.is_ok() || self.is_open())
    }

    /// Returns a future that completes when the current connection has ended, or immediately if no connection is open.
    pub fn ended(&self) -> impl Future<Output = ()> + 'static + use<> {
        let end = self.link.as_ref().map(Link::end);
        async move {
            if let Some(mut end) = end {
                // The channel's sender is dropped with the connection, which also counts as the end.
                let _ended = end.wait_for(Option::is_some).await;
            }
        }
    }

    /// Runs the probe query on the local PostgreSQL over this session. A new connection would fail if clients hold all
    /// connection slots.
    pub async fn ask(&mut self, deadline: Instant) -> Outcome<Answer> {
        self.open(deadline).await?;
        if let Some(standby) = &self.sessionless {
            return standby.answer(deadline).await;
        }
        let row = match self.row(sql::PROBE, &[], deadline).await {
            // Recovery ended between two functions of the query.
            Err(OperationError::Failed(_)) => self.row(sql::PROBE, &[], deadline).await?,
            other => other?,
        };
        Ok(sql::answer(&row)?)
    }

    pub(super) async fn open(&mut self, deadline: Instant) -> Outcome<()> {
        match self.ensure_open(deadline).await {
            Err(why) if self.sessionless.is_none() => Err(OperationError::before_sending(&why)),
            _ => Ok(()),
        }
    }

    pub(super) async fn query_state(&mut self, deadline: Instant) -> Outcome<StandbyState> {
        let Some(standby) = &self.sessionless else {
            return Ok(StandbyState::decode(&self.row(STATE_QUERY, &[], deadline).await?)?);
        };
        let [primary_conninfo, restore_command, retry_interval, slot] =
            standby.values(UPSTREAM_NAMES, deadline).await?;
        let answer = standby.answer(deadline).await?;
        Ok(StandbyState {
            in_recovery: true,
            load_time: self.reloads,
            primary_conninfo,
            restore_command,
            retry_interval,
            slot,
            receive: answer.receive_lsn,
            replay: answer.replay_lsn,
            checkpoint_timeline: answer.checkpoint_timeline,
            recovery_end_timeline: answer.recovery_end_timeline,
            receiver_pid: answer.receiver.as_ref().map(|it| it.pid),
            receiver: answer.receiver,
            startup_wait: answer.startup_wait,
            awaits_disk: false,
            startup_pid: Some(answer.backend_pid),
            own_pid: standby.process("checkpointer")?.unwrap_or_default(),
        })
    }

    /// Makes the changes one by one, and then reloads. That takes one round trip, unless a value is not UTF-8.
    pub(super) async fn alter(&mut self, changes: &[SettingChange], deadline: Instant) -> Outcome<()> {
        if let Some(standby) = &self.sessionless {
            standby.alter(changes, deadline).await?;
            while !standby.has_reloaded() {
                pause(deadline, POLL_INTERVAL, "the postmaster to reload its configuration").await?;
            }
            self.reloads += 1;
            return Ok(());
        }
        let statements: Vec<String> = changes.iter().map(SettingChange::statement).collect();
        let statements: Vec<&str> = statements.iter().map(String::as_str).collect();
        if !statements.iter().any(|statement| raw_text::has_raw_bytes(statement)) {
            return self.pipeline(&[&statements[..], &[RELOAD]].concat(), deadline).await;
        }
        // Some statements may have taken effect although another one failed.
        let (altered, data_dir) = (self.pipeline(&statements, deadline).await, self.data_dir.clone());
        let written = timeout_at(deadline, spawn_blocking(move || write_raw_bytes(&data_dir))).await;
        written
            .unwrap_or_else(|_| Ok(Err(io::ErrorKind::TimedOut.into())))
            .unwrap_or_else(|why| Err(why.into()))
            .map_err(|why| {
                OperationError::Unknown(format!(
                    "could not write a value that is not UTF-8 to postgresql.auto.conf: {why}"
                ))
            })?;
        altered.and(self.pipeline(&[RELOAD], deadline).await)
    }

    async fn pipeline(&mut self, statements: &[&str], deadline: Instant) -> Outcome<()> {
        let link = self.link.as_ref().ok_or_else(|| OperationError::Failed("no open session".to_owned()))?;
        // Each statement is sent when it is first polled, and the server runs them in this order, so there is no waiting in
        // between. They cannot be joined, because the server refuses ALTER SYSTEM in the implicit transaction of a
        // multi-statement query.
        let all = statements.iter().map(|s| Box::pin(link.client.simple_query(s))).collect();
        let together = async { answers(all).await.into_iter().collect::<Result<Vec<_>, _>>() };
        let result = link.within(together, deadline).await.map(drop);
        self.checked(result, "a change of settings")
    }

    /// Runs statements whose results are not needed.
    pub(super) async fn execute(&mut self, statements: &str, deadline: Instant) -> Outcome<()> {
        let link = self.link.as_ref().ok_or_else(|| OperationError::Failed("no open session".to_owned()))?;
        let result = link.within(link.client.batch_execute(statements), deadline).await;
        self.checked(result, statements)
    }

    /// Runs a prepared query that returns one row.
    pub(super) async fn row(
        &mut self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
        deadline: Instant,
    ) -> Outcome<Row> {
        let result = self.query_one(query, parameters, deadline).await;
        self.checked(result, query)
    }

    /// Like [`Self::row`], for a caller that needs the SQLSTATE. It must pass the result to [`Self::checked`].
    pub(super) async fn query_one(
        &mut self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
        deadline: Instant,
    ) -> Result<Row, LinkError> {
        let link = self.link()?;
        link.within(link.client.query_one(&link.prepare(query, deadline).await?, parameters), deadline).await
    }

    pub(super) async fn rows(&mut self, query: &'static str, deadline: Instant) -> Outcome<Vec<Row>> {
        let result = async { self.link()?.prepared_rows(query, deadline).await }.await;
        self.checked(result, query)
    }

    /// Keeps the session only as long as the server answers on it.
    pub(super) fn checked<T>(&mut self, result: Result<T, LinkError>, what: &str) -> Outcome<T> {
        result.map_err(|e| {
            if !e.by_server {
                self.close();
            }
            after_sending(&e, what)
        })
    }

    fn link(&self) -> Result<&Link, LinkError> {
        self.link.as_ref().ok_or_else(|| match self.sessionless {
            Some(_) => LinkError::unasked(NO_SESSION),
            None => LinkError::timed_out(super::Step::Query),
        })
    }
}

/// Sends all requests, one after the other, before it waits for their answers.
async fn answers<T: Future>(mut requests: Vec<Pin<Box<T>>>) -> Vec<T::Output> {
    let mut answers: Vec<Option<T::Output>> = requests.iter().map(|_| None).collect();
    poll_fn(|cx| {
        for (request, answer) in requests.iter_mut().zip(&mut answers).filter(|(_, answer)| answer.is_none())
        {
            if let Poll::Ready(value) = request.as_mut().poll(cx) {
                *answer = Some(value);
            }
        }
        if answers.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    answers.into_iter().flatten().collect()
}

/// Waits until the next poll.
pub(super) async fn pause(deadline: Instant, interval: Duration, what: &str) -> Outcome<()> {
    let paused = Wait::until(deadline, interval).pause_async().await;
    paused.map_err(|Expired| OperationError::Unknown(format!("timed out waiting for {what}")))
}

pub(super) fn since(started: Instant) -> Nanos {
    Nanos(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX))
}

/// A request that the server refused had no effect. After any other error, the request may have taken effect.
pub(super) fn after_sending(error: &LinkError, what: &str) -> OperationError {
    // The first words identify the query well enough. A whole query can fill a page.
    let what: String = what.chars().take(48).collect();
    // An error that ends the session says nothing about the request that was in progress.
    let ended = matches!(error.outcome, ProbeOutcome::ShuttingDown | ProbeOutcome::Closed);
    match error.by_server && !ended {
        true => OperationError::Failed(format!("\"{what}\" was refused: {error}")),
        false => OperationError::Unknown(format!("\"{what}\" got no response: {error}")),
    }
}

pub(super) fn alter_set(name: &str, value: &str) -> SettingChange {
    SettingChange { name: name.to_owned(), value: Some(value.to_owned()) }
}

pub(super) fn alter_reset(name: &str) -> SettingChange {
    SettingChange { name: name.to_owned(), value: None }
}
