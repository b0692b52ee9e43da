//! The freeze of the local standby (E2): the WAL receiver is gone and stays gone, and that is *observed*. It
//! must never report a position that could still grow by reception.

use super::answer::StartupWait;
use super::outcome::{OperationError, Outcome};
use super::session::{LOOK_INTERVAL, Look, Session, alter_set, pause, since};
use super::timelines::newer_timeline_in_wal;
use super::{archive, process};
use crate::core::Nanos;
use crate::events::{Lsn, Timeline};
use crate::restore_command::runs_frozen;
use rustix::process::Signal;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// How long the startup process gets to stop the receiver by itself, before it is terminated from here. With
/// replay paused it never does.
const RECEIVER_GRACE: Duration = Duration::from_millis(10);
/// The distance of two looks without a receiver, when the startup process proves nothing.
const LOOKS_APART: Duration = Duration::from_millis(100);
/// Retries of a frozen standby come this often: a promotion waits for the end of one.
pub(super) const RETRY_INTERVAL: &str = "100ms";

/// Where `primary_conninfo` can't be emptied, since PostgreSQL's command line has it, a standby is frozen by a replication slot
/// that no upstream has: each refuses to send it anything.
pub const NO_SLOT: &str = "pgfo_frozen";

/// What proves that the receiver stays gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreezeProof {
    /// The startup process waits to retry, so it has no receiver, and reads the empty setting before it could start one.
    StartupWaits,
    /// Looks over 100 ms found no receiver and no `restore_command`: the startup process is busy, paused or not visible.
    TwoLooks,
}

/// A frozen standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frozen {
    /// The end of what was received and flushed; empty or a segment's start where no receiver has run (E4).
    pub receive: Option<Lsn>,
    /// The end of what is replayed by now; it may go on up to what was received.
    pub replay: Option<Lsn>,
    /// The timeline of the last restart point.
    pub checkpoint_timeline: Timeline,
    /// The timeline of the minimum recovery end point.
    pub recovery_end_timeline: Option<Timeline>,
    /// The highest timeline that was seen here: of a receiver before it ended, or in the control file. A receiver may
    /// have switched before the control file tells (E3).
    pub timeline: Timeline,
    /// What the startup process waited for at the last look.
    pub startup_wait: StartupWait,
    /// What proves that it stays frozen.
    pub proof: FreezeProof,
    /// Whether the receiver had to be terminated.
    pub receiver_terminated: bool,
    /// From the call to the proof.
    pub took: Nanos,
}

impl Session {
    /// Stops the WAL receiver for good and observes it. Freezing twice is the same as once. Read the old settings
    /// first, with [`Session::read_upstream_settings`]: this overwrites what may be their only copy.
    pub async fn freeze(&mut self, deadline: Instant) -> Outcome<Frozen> {
        let started = Instant::now();
        self.open(deadline).await?;
        let before = self.look(deadline).await?;
        if !before.in_recovery {
            return Err(OperationError::Failed(
                "not in recovery: there is no WAL receiver to freeze".to_owned(),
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
        if !before.primary_conninfo.is_empty() {
            changes.push(alter_set("primary_conninfo", ""));
        }
        if before.retry_interval != RETRY_INTERVAL {
            changes.push(alter_set("wal_retrieve_retry_interval", RETRY_INTERVAL));
        }
        self.alter(&changes, deadline).await?;
        let first = self.await_load(before.load_time, deadline).await?;
        let look = self.look_after_startup_heard(&first, deadline).await?;
        let received = before.seen_tli().max(first.seen_tli());
        self.await_no_receiver(look, received, started, deadline).await
    }

    /// Returns a look that was taken after the startup process was signalled to read the configuration: the postmaster signals this
    /// session before it.
    async fn look_after_startup_heard(&mut self, loaded: &Look, deadline: Instant) -> Outcome<Look> {
        let signal = |startup| process::signal_member(self.data_dir(), startup, Signal::HUP);
        if matches!(loaded.startup_pid.map(signal), Some(Ok(true))) {
            return self.look(deadline).await;
        }
        // Out of this process's reach, it takes a reload of all. The postmaster handles one after the other, so that when a second one
        // is seen here, the startup process has had the first signal.
        self.alter(&[], deadline).await?;
        self.await_load(loaded.load_time, deadline).await
    }

    /// Waits until this session has read the configuration again since `load_time`, and finds no upstream in it that would send
    /// anything.
    async fn await_load(&mut self, load_time: i64, deadline: Instant) -> Outcome<Look> {
        let mut asked = false;
        loop {
            let look = self.look(deadline).await?;
            let cut_off = look.primary_conninfo.is_empty() || look.slot == NO_SLOT;
            if cut_off && archive::is_untied(&look.restore_command) && look.load_time != load_time {
                return Ok(look);
            }
            if !cut_off && !asked && look.load_time != load_time {
                asked = true;
                if self.upstream_is_fixed(deadline).await? {
                    self.alter(&[alter_set("primary_slot_name", NO_SLOT)], deadline).await?;
                }
            }
            pause(deadline, LOOK_INTERVAL, "the empty primary_conninfo to take effect").await?;
        }
    }

    async fn await_no_receiver(
        &mut self,
        mut look: Look,
        received: Timeline,
        started: Instant,
        deadline: Instant,
    ) -> Outcome<Frozen> {
        let untied_at = Instant::now();
        let patience = deadline.saturating_duration_since(untied_at) / 2;
        // The operator's command that runs, and since when it was seen.
        let mut restoring: Option<(i32, Instant)> = None;
        let mut receiver_terminated = false;
        let mut timeline = received;
        let mut quiet_since: Option<Instant> = None;
        loop {
            if !look.in_recovery {
                return Err(OperationError::Failed("recovery ended during the freeze".to_owned()));
            }
            timeline = timeline.max(look.seen_tli());
            // One that began before may yet bring WAL. Who waits to retry runs none.
            let waits = look.startup_wait == StartupWait::RetrieveRetryInterval;
            let command = if waits { None } else { operators_command(&look)? };
            restoring = command.map(|pid| match restoring {
                Some((before, since)) if before == pid => (pid, since),
                _ => (pid, Instant::now()),
            });
            let restores = restoring.is_some();
            if restoring.is_some_and(|(_, since)| since.elapsed() >= patience) {
                return Err(self.restart_in_place(&look));
            }
            let quiet = quiet_since.filter(|_| look.receiver_pid.is_none() && !restores);
            let proof = match (look.receiver_pid, look.startup_wait) {
                (None, StartupWait::RetrieveRetryInterval) => Some(FreezeProof::StartupWaits),
                (None, _) => quiet.filter(|q| q.elapsed() >= LOOKS_APART).map(|_| FreezeProof::TwoLooks),
                (Some(_), _) => None,
            };
            if let Some(proof) = proof {
                // E13: a timeline from the archive shows in `pg_wal` alone.
                if !look.restore_command.is_empty() {
                    let unreadable =
                        |e: io::Error| OperationError::Unknown(format!("pg_wal can't be read: {e}"));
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
                    receive: look.receive,
                    replay: look.replay,
                    checkpoint_timeline: look.checkpoint_timeline,
                    recovery_end_timeline: look.recovery_end_timeline,
                    timeline,
                    startup_wait: look.startup_wait,
                    proof,
                    receiver_terminated,
                    took: since(started),
                });
            }
            let is_quiet = look.receiver_pid.is_none() && !restores;
            quiet_since = is_quiet.then(|| quiet.unwrap_or_else(Instant::now));
            if let Some(pid) = look.receiver_pid.filter(|_| untied_at.elapsed() >= RECEIVER_GRACE) {
                self.terminate(pid, deadline).await?;
                receiver_terminated = true;
            }
            let what = if restores { "restore_command to end" } else { "the WAL receiver to stop" };
            pause(deadline, LOOK_INTERVAL, what).await?;
            look = self.look(deadline).await?;
        }
    }

    /// Rids the standby of a `restore_command` that hangs, whatever that is: the end of this session's backend is a crash, upon
    /// which the postmaster ends all others, and recovery begins anew with the new settings. PostgreSQL would stop for good
    /// if the command itself were ended by a signal.
    fn restart_in_place(&mut self, look: &Look) -> OperationError {
        let ended = process::signal_member(self.data_dir(), look.own_pid, Signal::QUIT);
        self.close();
        let hangs = "restore_command hangs: is the WAL archive reachable?";
        OperationError::Unknown(match ended {
            Ok(true) => format!("{hangs} PostgreSQL restarts in place to be rid of it"),
            Ok(false) => format!("{hangs} Its session's backend is not on this host"),
            Err(e) => format!("{hangs} PostgreSQL could not be restarted in place: {e}"),
        })
    }
}

/// Returns the process in which the startup process runs the operator's `restore_command`: it starts no others but those of the
/// command that a freeze leaves, which brings no WAL and is run again and again. A startup process that is not visible says nothing.
fn operators_command(look: &Look) -> Outcome<Option<i32>> {
    let Some(startup) = look.startup_pid else { return Ok(None) };
    let unseen = |e: io::Error| OperationError::Unknown(format!("can't look for restore_command: {e}"));
    for child in process::children(startup).map_err(unseen)? {
        if !runs_frozen(&process::title(child).map_err(unseen)?) {
            return Ok(Some(child));
        }
    }
    Ok(None)
}
