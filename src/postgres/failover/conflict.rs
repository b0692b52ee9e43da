//! E23: finds out whether a standby's replay waits for another process, and removes that obstacle if the standby is needed. The test
//! is that replay neither advances nor works, so it does not depend on knowing the cause.

use crate::connection::answer::StartupWait;
use crate::connection::outcome::{OperationError, Outcome};
use crate::processes::process;
use crate::session::blocked::{Blocked, Measures};
use crate::session::statements::{ALL_SESSIONS, IN_THE_WAY};
use crate::session::{Session, StandbyState};
use pgfo_events::{Lsn, ReplayMeasure};
use pgfo_system::proc;
use rustix::process::Signal;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

/// The time allowed for replaying the last WAL. Sessions that still block replay after this time are terminated, because the
/// cluster accepts no writes meanwhile.
pub const CONFLICT_GRACE: Duration = Duration::from_secs(1);
/// All sessions are terminated if replay is still blocked this long after the first measure.
const ALL_SESSIONS_AFTER: Duration = Duration::from_secs(1);
/// PostgreSQL is restarted if replay is still blocked this long after that.
const RESTART_AFTER: Duration = Duration::from_secs(4);
/// A startup process that uses a clock tick of 10 ms in this time is working. One that polls uses far less.
const TICK_WITHIN: Duration = Duration::from_millis(200);

/// The sessions that are in the way, and the limit that PostgreSQL puts on their conflict, in milliseconds. A query's text may contain
/// a secret.
const BLOCKERS: &str = "\
SELECT format('PID %s (user %s, database %s, application \"%s\", client %s)', pid, usename, datname, application_name, \
 coalesce(host(client_addr), 'local')) FROM pg_stat_activity WHERE pid = $1::bigint";
const DELAY: &str = "SELECT setting::bigint FROM pg_settings, pg_stat_activity WHERE name = 'max_standby_streaming_delay' \
 AND backend_type = 'startup' AND (wait_event_type = 'Lock' OR wait_event ~ '^(Buffer(Pin|Cleanup)|RecoveryConflict)')";
const BLOCKERS_NAMED_MAX: usize = 3;

/// What an operator needs to know about a blocked replay.
#[derive(Clone, Debug)]
pub struct Blockade {
    pub lasted: Duration,
    /// After this time, PostgreSQL cancels the sessions by itself.
    pub limit: Option<Duration>,
    /// The first sessions that may be in the way, each with its PID.
    pub sessions: Vec<(i32, String)>,
}

impl Session {
    /// Has the measures of this session reported.
    #[must_use]
    pub fn reporting_to(mut self, measures: Measures) -> Self {
        self.measures = Some(measures);
        self
    }

    pub(super) fn report(&self, at: Lsn, measure: ReplayMeasure) {
        // The receiver ends only with the daemon.
        let _sent = self.measures.as_ref().map(|measures| measures.send((at, measure)));
    }

    /// Observes replay once. `blocked` then says since when it has been waiting for another process, if it is.
    async fn observe_replay(&mut self, deadline: Instant) -> Outcome<StandbyState> {
        self.open(deadline).await?;
        let state = self.query_state(deadline).await?;
        let unseen = |why| OperationError::Failed(format!("could not inspect the startup process: {why}"));
        let now = blocked(&state).map_err(unseen)?;
        let is_unchanged = |before: &Blocked| {
            let ticks_allowed = 1 + before.since.elapsed().div_duration_f32(TICK_WITHIN) as u64;
            now.is_some_and(|now| {
                now.place == before.place && now.cpu_ticks <= before.cpu_ticks + ticks_allowed
            })
        };
        let before = self.blocked.filter(is_unchanged);
        self.blocked = now.map(|now| Blocked { is_runnable: now.is_runnable, ..before.unwrap_or(now) });
        Ok(state)
    }

    async fn blockers(&mut self, deadline: Instant) -> Outcome<Vec<i32>> {
        match &self.sessionless {
            Some(_) => Ok(Vec::new()),
            None => self.pids(IN_THE_WAY, deadline).await,
        }
    }

    /// Describes what blocks replay, if it has been blocked since an earlier call. Changes nothing.
    pub async fn blockade(&mut self, deadline: Instant) -> Outcome<Option<Blockade>> {
        self.observe_replay(deadline).await?;
        let Some(blocked) = self.blocked.filter(|_| self.sessionless.is_none()) else { return Ok(None) };
        let mut sessions = Vec::new();
        for pid in self.blockers(deadline).await?.into_iter().take(BLOCKERS_NAMED_MAX) {
            sessions.push((
                pid,
                crate::connection::sql::text(&self.row(BLOCKERS, &[&i64::from(pid)], deadline).await?, 0)?,
            ));
        }
        let delay =
            self.rows(DELAY, deadline).await?.first().map(|row| row.try_get::<_, i64>(0)).transpose()?;
        let limit = delay.and_then(|millis| u64::try_from(millis).ok()).map(Duration::from_millis);
        Ok(Some(Blockade { lasted: blocked.since.elapsed(), limit, sessions }))
    }

    /// Takes the next measure against whatever blocks the replay of a standby that is needed. The caller repeats this until replay
    /// has advanced. A restart would cancel a promotion that has been requested, so it needs `may_restart`.
    pub async fn end_conflicts(&mut self, may_restart: bool, deadline: Instant) -> Outcome<()> {
        let state = self.observe_replay(deadline).await?;
        let Some(blocked) = self.blocked else { return Ok(()) };
        let (measure, since) = match blocked.measure {
            Some((ReplayMeasure::BlockersTerminated(_), since)) if since.elapsed() >= ALL_SESSIONS_AFTER => {
                let pids = match &self.sessionless {
                    Some(standby) => standby.sessions()?,
                    None => self.pids(ALL_SESSIONS, deadline).await?,
                };
                (ReplayMeasure::AllTerminated(self.terminate_all(&pids, deadline).await?), Instant::now())
            }
            Some((ReplayMeasure::AllTerminated(_), since))
                if may_restart && since.elapsed() >= RESTART_AFTER && !blocked.is_runnable =>
            {
                self.report(blocked.place.1, ReplayMeasure::Restarted);
                return Err(self.restart_in_place(&state, "replay does not advance:"));
            }
            // The sessions that were signalled may need a moment to end.
            Some((ReplayMeasure::BlockersTerminated(1..) | ReplayMeasure::AllTerminated(_), _)) => {
                return Ok(());
            }
            before => {
                let pids = self.blockers(deadline).await?;
                let since = before.filter(|_| pids.is_empty()).map_or_else(Instant::now, |(_, since)| since);
                (ReplayMeasure::BlockersTerminated(self.terminate_all(&pids, deadline).await?), since)
            }
        };
        self.blocked = Some(Blocked { measure: Some((measure, since)), ..blocked });
        if let ReplayMeasure::BlockersTerminated(1..) | ReplayMeasure::AllTerminated(1..) = measure {
            self.report(blocked.place.1, measure);
        }
        Ok(())
    }

    pub(crate) async fn pids(&mut self, query: &'static str, deadline: Instant) -> Outcome<Vec<i32>> {
        self.rows(query, deadline).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
    }

    pub(super) async fn terminate_all(&mut self, pids: &[i32], deadline: Instant) -> Outcome<u32> {
        for pid in pids {
            self.terminate(*pid, deadline).await?;
        }
        Ok(u32::try_from(pids.len()).unwrap_or(u32::MAX))
    }

    /// Terminates a process of the local PostgreSQL in the same way as `pg_terminate_backend`, which works only for backends
    /// and needs privileges.
    pub(crate) async fn terminate(&mut self, pid: i32, deadline: Instant) -> Outcome<()> {
        // The server runs on this host, so try a signal first. A stopped process handles it only once it continues.
        let send = |signal| process::signal_member(self.data_dir(), pid, signal);
        if send(Signal::TERM).and_then(|_| send(Signal::CONT)).is_ok() {
            return Ok(());
        }
        self.row("SELECT pg_terminate_backend($1::bigint::int)", &[&i64::from(pid)], deadline).await.map(drop)
    }

    /// Makes the postmaster end all of its processes and begin recovery again, which it does when this session's backend dies.
    /// `why` begins the returned error.
    pub(super) fn restart_in_place(&mut self, state: &StandbyState, why: &str) -> OperationError {
        let ended = process::signal_member(self.data_dir(), state.own_pid, Signal::QUIT);
        self.close();
        self.blocked = None;
        OperationError::Unknown(match ended {
            Ok(true) => format!("{why} PostgreSQL restarts in place"),
            Ok(false) => format!(
                "{why} PostgreSQL could not be restarted in place: the backend of pgfo's session is not on this host"
            ),
            Err(e) => format!("{why} PostgreSQL could not be restarted in place: {e}"),
        })
    }
}

/// Returns a blockade that begins now, unless the startup process waits for WAL, for the operator, for a disk or for a command.
fn blocked(state: &StandbyState) -> io::Result<Option<Blocked>> {
    let may_wait = matches!(state.startup_wait, StartupWait::Busy | StartupWait::Other) && !state.awaits_disk;
    let Some(place) = state.startup_pid.zip(state.replay).filter(|_| may_wait) else { return Ok(None) };
    let is_alone = process::children(place.0)?.is_empty();
    let stat = proc::stat(place.0)?.filter(|stat| is_alone && stat.state != 'D');
    Ok(stat.map(|stat| Blocked {
        place,
        since: Instant::now(),
        cpu_ticks: proc::cpu_ticks(&stat),
        is_runnable: stat.state == 'R',
        measure: None,
    }))
}
