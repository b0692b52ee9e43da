//! The first process of a container inherits every orphaned process there and has to reap it. An unreaped process keeps its
//! PID, and PostgreSQL does not restart while its `postmaster.pid` names that PID.
//!
//! A daemon, guard or supervisor that is the first process therefore runs its actual work in a child. The first process only reaps orphans
//! and forwards signals. The child remains the parent of its own children.

use anyhow::Context as _;
use pgfo_host::exit::Exit;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use std::io::{ErrorKind, Read as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// The signals that are forwarded to the child.
const PASSED_ON: [(i32, Signal); 3] = [(SIGTERM, Signal::TERM), (SIGINT, Signal::INT), (SIGHUP, Signal::HUP)];

/// If this process is the first process of a container, runs the same command in a child and returns its exit code. Otherwise
/// returns `None`, and the caller runs the command itself.
pub fn run_as_first_process() -> anyhow::Result<Option<u8>> {
    if !rustix::process::getpid().is_init() {
        return Ok(None);
    }
    let mut arguments = std::env::args_os();
    let mut command =
        Command::new(std::env::current_exe().context("could not determine the path of this program")?);
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    serve(command).map(Some)
}

/// Runs a command, reaps every process that exits, and returns the command's exit code.
fn serve(mut command: Command) -> anyhow::Result<u8> {
    let caught = |signal| -> anyhow::Result<UnixStream> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        signal_hook::low_level::pipe::register(signal, writer)?;
        Ok(reader)
    };
    // Register the handlers before starting the child, so that no signal is lost during its start.
    let ended = caught(SIGCHLD).context("could not install the SIGCHLD handler")?;
    let mut reported = Vec::new();
    for (number, signal) in PASSED_ON {
        reported.push((caught(number).context("could not install a signal handler")?, signal));
    }
    // The child gets its own process group, so that Ctrl-C in a terminal reaches it only once, through this process.
    let child = command.process_group(0).spawn().context("could not start the child process")?;
    let child = i32::try_from(child.id())
        .ok()
        .and_then(Pid::from_raw)
        .context("the child process has an invalid PID")?;
    loop {
        // An inherited child may have exited before the handler was installed.
        if let Some(status) = reap(child)? {
            let code =
                status.exit_status().or_else(|| status.terminating_signal().map(|signal| 128 + signal));
            return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::Internal.code()));
        }
        let mut fds: Vec<PollFd<'_>> = [&ended]
            .into_iter()
            .chain(reported.iter().map(|(reader, _)| reader))
            .map(|reader| PollFd::new(reader, PollFlags::IN))
            .collect();
        rustix::io::retry_on_intr(|| poll(&mut fds, None)).context("could not wait for a signal")?;
        drop(fds);
        for (reader, signal) in &reported {
            if drained(reader)? {
                // A child that has just exited is reaped in the next round.
                let _gone = kill_process(child, *signal);
            }
        }
        drained(&ended)?;
    }
}

/// Drains a signal's pipe, and returns whether the signal arrived.
fn drained(mut reader: &UnixStream) -> anyhow::Result<bool> {
    let mut bytes = [0; 64];
    let mut came = false;
    loop {
        match reader.read(&mut bytes) {
            Ok(0) => return Ok(came),
            Ok(_) => came = true,
            Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(came),
            Err(e) if e.kind() == ErrorKind::Interrupted => {}
            Err(e) => return Err(e).context("could not read the signal pipe"),
        }
    }
}

/// Reaps every child that has exited. Returns the status of `child` if it is one of them.
fn reap(child: Pid) -> anyhow::Result<Option<WaitStatus>> {
    loop {
        match rustix::io::retry_on_intr(|| wait(WaitOptions::NOHANG)) {
            Ok(Some((pid, status))) if pid == child => return Ok(Some(status)),
            Ok(Some(_)) => {}
            Ok(None) | Err(rustix::io::Errno::CHILD) => return Ok(None),
            Err(e) => return Err(e).context("could not reap a child process"),
        }
    }
}
