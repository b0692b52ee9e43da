//! The freeze of the local standby (E2): the WAL receiver has stopped and stays stopped, and that is *observed*. This module
//! must never report a position that could still advance because more WAL is received.

use super::archive;
use crate::connection::answer::StartupWait;
use crate::connection::outcome::{OperationError, Outcome};
use crate::processes::process;
use crate::session::{POLL_INTERVAL, Session, StandbyState, alter_set, pause, since};
use crate::wal::timelines::newer_timeline_in_wal;
use pgfo_events::{Lsn, SystemId, Timeline};
use pgfo_replay::Nanos;
use pgfo_system::proc;
use pgfo_system::restore_command::runs_frozen;
use rustix::process::Signal;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the startup process gets to stop the WAL receiver before pgfo terminates the receiver. While replay is paused, the
/// startup process never stops it.
const RECEIVER_GRACE: Duration = Duration::from_millis(10);
/// The interval between two checks that find no WAL receiver, used when the state of the startup process proves nothing.
const RECEIVER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The retry interval of a frozen standby. A promotion waits for the current interval to end.
pub const RETRY_INTERVAL: &str = "100ms";

/// If `primary_conninfo` cannot be cleared because it is on PostgreSQL's command line, the standby is frozen with a replication
/// slot name that no upstream has. Every upstream then refuses to send WAL.
pub const NO_SLOT: &str = "pgfo_frozen";

/// The evidence that the WAL receiver stays stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreezeProof {
    /// The startup process is waiting to retry, so it has no WAL receiver. It reads the empty setting before it could start
    /// one.
    StartupWaits,
    /// Checks over 100 ms found no WAL receiver and no running `restore_command`. The startup process is busy, paused or not
    /// visible.
    TwoChecks,
}

/// A frozen standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frozen {
    /// The end of the WAL that was received and flushed. The value is empty, or the start of a segment, if no WAL receiver has
    /// run (E4).
    pub receive: Option<Lsn>,
    /// The end of the WAL replayed so far. Replay may continue up to the received position.
    pub replay: Option<Lsn>,
    /// The timeline of the last restart point.
    pub checkpoint_timeline: Timeline,
    /// The timeline of the minimum recovery point.
    pub recovery_end_timeline: Option<Timeline>,
    /// The highest timeline that was seen on this standby: in a WAL receiver before it stopped, or in the control file. A
    /// receiver may switch timelines before the control file shows it (E3).
    pub timeline: Timeline,
    /// The wait event of the startup process at the last check.
    pub startup_wait: StartupWait,
    /// The evidence that the standby stays frozen.
    pub proof: FreezeProof,
    /// Whether the WAL receiver had to be terminated.
    pub receiver_terminated: bool,
    /// The time from the call to the proof.
    pub took: Nanos,
}

impl Session {
    /// Returns the system identifier of the instance that this session is connected to.
    pub async fn system_id(&mut self, deadline: Instant) -> Outcome<SystemId> {
        if let Some(standby) = &self.sessionless {
            return Ok(standby.answer(deadline).await?.system_id);
        }
        let row = self.row("SELECT system_identifier FROM pg_control_system()", &[], deadline).await?;
        Ok(SystemId(row.try_get::<_, i64>(0)?.cast_unsigned()))
    }

    /// Stops the WAL receiver so that it stays stopped, and observes the result. The operation is idempotent. Read the old
    /// settings first with [`Session::read_upstream_settings`], because the freeze overwrites what may be their only copy.
    pub async fn freeze(&mut self, deadline: Instant) -> Outcome<Frozen> {
        let started = Instant::now();
        self.open(deadline).await?;
        let before = self.query_state(deadline).await?;
        if !before.in_recovery {
            return Err(OperationError::Failed(
                "PostgreSQL is not in recovery: there is no WAL receiver to stop".to_owned(),
            ));
        }
        let mut changes = Vec::new();
        let restore_command = match archive::hides_other(&before.restore_command) {
            true => archive::frozen(
                &self.command_of_files(deadline).await?.unwrap_or(before.restore_command.clone()),
            ),
            false => archive::frozen(&before.restore_command),
        };
        if before.restore_command != restore_command {
            changes.push(alter_set("restore_command", &restore_command));
        }
        if !before.primary_conninfo.is_empty() || self.sessionless.is_some() {
            changes.push(alter_set("primary_conninfo", ""));
        }
        if before.retry_interval != RETRY_INTERVAL {
            changes.push(alter_set("wal_retrieve_retry_interval", RETRY_INTERVAL));
        }
        self.alter_urgently(&changes, deadline).await?;
        let first = self.await_load(before.load_time, deadline).await?;
        let state = self.query_after_startup_signal(&first, deadline).await?;
        let received = before.seen_tli().max(first.seen_tli());
        self.await_no_receiver(state, received, started, deadline).await
    }

    /// Returns a state that was read after the startup process was signalled to reload the configuration. The postmaster
    /// signals this session before it signals the startup process.
    async fn query_after_startup_signal(
        &mut self,
        loaded: &StandbyState,
        deadline: Instant,
    ) -> Outcome<StandbyState> {
        let signal = |startup| process::signal_member(self.data_dir(), startup, Signal::HUP);
        if matches!(loaded.startup_pid.map(signal), Some(Ok(true))) {
            return self.query_state(deadline).await;
        }
        // This process cannot signal the startup process, so a full reload is needed. The postmaster handles reloads one at a
        // time. When this session sees the second reload, the startup process has therefore received the first signal.
        self.alter(&[], deadline).await?;
        self.await_load(loaded.load_time, deadline).await
    }

    /// Waits until this session has reloaded the configuration since `load_time`, and that configuration names no upstream that
    /// would send WAL.
    async fn await_load(&mut self, load_time: i64, deadline: Instant) -> Outcome<StandbyState> {
        let (mut asked, mut requested) = (false, Instant::now());
        loop {
            let state = self.query_state(deadline).await?;
            let cut_off = state.primary_conninfo.is_empty() || state.slot == NO_SLOT;
            if cut_off && archive::is_untied(&state.restore_command) && state.load_time != load_time {
                return Ok(state);
            }
            if !cut_off && !asked && state.load_time != load_time {
                asked = true;
                if self.upstream_is_fixed(deadline).await? {
                    self.alter(&[alter_set("primary_slot_name", NO_SLOT)], deadline).await?;
                }
            }
            if state.load_time == load_time {
                self.unblock_overdue_reload(&mut requested, deadline).await?;
            }
            pause(deadline, POLL_INTERVAL, "the empty primary_conninfo to take effect").await?;
        }
    }

    async fn await_no_receiver(
        &mut self,
        mut state: StandbyState,
        received: Timeline,
        started: Instant,
        deadline: Instant,
    ) -> Outcome<Frozen> {
        let untied_at = Instant::now();
        let patience = deadline.saturating_duration_since(untied_at) / 2;
        // The operator's command that is running, and when it was first seen.
        let mut restoring: Option<(i32, Instant)> = None;
        let mut receiver_terminated = false;
        let mut timeline = received;
        let mut quiet_since: Option<Instant> = None;
        loop {
            if !state.in_recovery {
                return Err(OperationError::Failed(
                    "recovery ended while the WAL receiver was being stopped".to_owned(),
                ));
            }
            timeline = timeline.max(state.seen_tli());
            // A command that started earlier may still restore WAL. A startup process that is waiting to retry runs no
            // command.
            let waits = state.startup_wait == StartupWait::RetrieveRetryInterval;
            let command = if waits { None } else { operators_command(&state)? };
            restoring = command.map(|pid| match restoring {
                Some((before, since)) if before == pid => (pid, since),
                _ => (pid, Instant::now()),
            });
            let restores = restoring.is_some();
            if restoring.is_some_and(|(_, since)| since.elapsed() >= patience) {
                // If a signal terminated the command itself, PostgreSQL would shut down and stay down.
                return Err(
                    self.restart_in_place(&state, "restore_command hangs: is the WAL archive reachable?")
                );
            }
            let quiet = quiet_since.filter(|_| state.receiver_pid.is_none() && !restores);
            let proof = match (state.receiver_pid, state.startup_wait) {
                (None, StartupWait::RetrieveRetryInterval) => Some(FreezeProof::StartupWaits),
                (None, _) => {
                    quiet.filter(|q| q.elapsed() >= RECEIVER_CHECK_INTERVAL).map(|_| FreezeProof::TwoChecks)
                }
                (Some(_), _) => None,
            };
            if let Some(proof) = proof {
                // E13: a timeline that came from the archive or from a WAL store (Q9) is visible only in `pg_wal`.
                if !state.restore_command.is_empty() || state.replay > state.receive {
                    let unreadable =
                        |e: io::Error| OperationError::Unknown(format!("could not read pg_wal: {e}"));
                    let (dir, known) = (self.data_dir().to_path_buf(), timeline);
                    let read = tokio::task::spawn_blocking(move || newer_timeline_in_wal(&dir, known));
                    let read = timeout_at(deadline, read)
                        .await
                        .map_err(|_| unreadable(io::ErrorKind::TimedOut.into()))?;
                    timeline = read
                        .map_err(io::Error::other)
                        .and_then(|read| read)
                        .map_err(unreadable)?
                        .unwrap_or(timeline);
                }
                return Ok(Frozen {
                    receive: state.receive,
                    replay: state.replay,
                    checkpoint_timeline: state.checkpoint_timeline,
                    recovery_end_timeline: state.recovery_end_timeline,
                    timeline,
                    startup_wait: state.startup_wait,
                    proof,
                    receiver_terminated,
                    took: since(started),
                });
            }
            let is_quiet = state.receiver_pid.is_none() && !restores;
            quiet_since = is_quiet.then(|| quiet.unwrap_or_else(Instant::now));
            if let Some(pid) = state.receiver_pid.filter(|_| untied_at.elapsed() >= RECEIVER_GRACE) {
                self.terminate(pid, deadline).await?;
                receiver_terminated = true;
            }
            let what = if restores { "restore_command to end" } else { "the WAL receiver to stop" };
            pause(deadline, POLL_INTERVAL, what).await?;
            state = self.query_state(deadline).await?;
        }
    }
}

/// Returns the child process in which the startup process runs the operator's `restore_command`. The startup process has no
/// other children, except for the command that a freeze sets, which restores no WAL and runs repeatedly. Returns `None` if the
/// startup process is not visible.
fn operators_command(state: &StandbyState) -> Outcome<Option<i32>> {
    let Some(startup) = state.startup_pid else { return Ok(None) };
    let unseen =
        |e: io::Error| OperationError::Unknown(format!("could not check for a running restore_command: {e}"));
    for child in process::children(startup).map_err(unseen)? {
        if !runs_frozen(&proc::title(child).map_err(unseen)?) {
            return Ok(Some(child));
        }
    }
    Ok(None)
}
