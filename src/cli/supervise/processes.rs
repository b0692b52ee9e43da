//! The supervisor's child processes: the daemon, and one step of the start at a time. Once a stop has begun, none is started.

use super::note::note;
use crate::home::Home;
use anyhow::Context as _;
use pgfo_host::exit::{Exit, Refusal};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The shortest time between two starts of the daemon. A daemon that ran for longer is started again at once, within its lease.
const DAEMON_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Processes {
    state: Mutex<State>,
    daemon_wanted: Condvar,
}

#[derive(Default)]
struct State {
    is_stopping: bool,
    wants_daemon: bool,
    daemon: Option<Arc<OwnedFd>>,
    step: Option<Arc<OwnedFd>>,
}

impl Processes {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(
        &self,
        command: &mut Command,
        slot: fn(&mut State) -> &mut Option<Arc<OwnedFd>>,
    ) -> anyhow::Result<ExitStatus> {
        let mut state = self.state();
        anyhow::ensure!(!state.is_stopping, "the supervisor is stopping");
        let (mut child, pidfd) = spawn(command)?;
        *slot(&mut state) = Some(Arc::new(pidfd));
        drop(state);
        child.wait().context("could not wait for a child process")
    }

    /// Runs a step of the start to its end.
    pub(super) fn step(&self, command: &mut Command) -> anyhow::Result<ExitStatus> {
        self.run(command, |state| &mut state.step)
    }

    pub(super) fn start_daemon(&self) {
        self.state().wants_daemon = true;
        self.daemon_wanted.notify_all();
    }

    /// Runs the daemon from [`Self::start_daemon`] until the stop. The daemon starts the guard and the HTTP server.
    pub(super) fn keep_daemon(&self, home: &Home) -> Result<(), Refusal> {
        drop(self.daemon_wanted.wait_while(self.state(), |state| !state.wants_daemon));
        for attempt in 0_u64.. {
            let begun = Instant::now();
            let status = self.run(&mut home.pgfo(&["daemon"])?, |state| &mut state.daemon);
            if self.is_stopping() {
                break;
            }
            match status {
                Ok(status) if attempt == 0 && status.code() == Some(Exit::Usage.code().into()) => {
                    return Err("the daemon could not start, for the reason above".to_owned().into());
                }
                Ok(status) => note(format!("the daemon has ended ({status}): starting it again")),
                Err(why) => note(format!("could not start the daemon: {why:#}")),
            }
            std::thread::sleep(DAEMON_INTERVAL.saturating_sub(begun.elapsed()));
        }
        Ok(())
    }

    pub(super) fn signal_daemon(&self, signal: Signal) {
        self.state().daemon.iter().for_each(|daemon| send(daemon, signal));
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state().is_stopping
    }

    /// Ends the current step, and starts no further process.
    pub(super) fn begin_stop(&self) {
        let mut state = self.state();
        state.is_stopping = true;
        state.step.iter().for_each(|step| send(step, Signal::TERM));
    }

    /// Asks the daemon to stop, and returns whether it did so in time.
    pub(super) fn stop_daemon(&self, until: Instant) -> bool {
        self.signal_daemon(Signal::TERM);
        let daemon = self.state().daemon.clone();
        daemon.is_none_or(|daemon| has_ended_by(&daemon, until))
    }
}

/// A child gets its own process group, so that Ctrl-C in a terminal reaches only the supervisor.
fn spawn(command: &mut Command) -> anyhow::Result<(Child, OwnedFd)> {
    let child = command.process_group(0).stdin(Stdio::null()).spawn();
    let child = child.with_context(|| format!("could not run {}", command.get_program().display()))?;
    let pidfd = pidfd_open(Pid::from_child(&child), PidfdFlags::empty())
        .context("could not watch a child process")?;
    Ok((child, pidfd))
}

/// Sends a signal to a process that may have exited.
pub(super) fn send(pidfd: impl AsFd, signal: Signal) {
    let _gone = pidfd_send_signal(pidfd, signal);
}

/// Waits for the end of a process, and returns whether it came in time.
#[must_use]
pub(super) fn has_ended_by(pidfd: impl AsFd, until: Instant) -> bool {
    let waiting = || {
        let left = Timespec::try_from(until.saturating_duration_since(Instant::now())).unwrap_or_default();
        poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&left))
    };
    rustix::io::retry_on_intr(waiting).is_ok_and(|ready| ready > 0)
}

/// Runs a command, kills it at `until`, and returns whether it succeeded.
pub(super) fn succeeds_by(command: &mut Command, until: Instant) -> anyhow::Result<bool> {
    let (mut child, pidfd) = spawn(command)?;
    if !has_ended_by(&pidfd, until) {
        send(&pidfd, Signal::KILL);
    }
    Ok(child.wait().context("could not wait for a child process")?.success())
}
