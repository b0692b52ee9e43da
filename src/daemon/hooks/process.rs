//! Runs the process of one hook. All waiting happens on a thread of its own, because starting a program blocks while its disk hangs.

use pgfo_core::Nanos;
use pgfo_events::HookEnd;
use pgfo_system::blocking::blocking;
use pgfo_system::proc;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, WaitOptions, kill_process_group, waitpid};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, PipeReader, Read as _, Seek as _, Write as _};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How much of the end of the output is kept.
const TAIL_BYTES: usize = 8 * 1024;
/// The capacity of a pipe. One read of this size empties it.
const PIPE_BYTES: usize = 64 * 1024;
/// The interval between two checks of a running command. It also limits how fast endless output is read.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A killed process exits at once, unless it is in uninterruptible sleep.
const EXIT_WAIT: Duration = Duration::from_secs(1);
/// The only variables that a hook inherits. Others may hold a password or lead to the service manager.
const INHERITED: [&str; 9] =
    ["PGFO_CONFIG", "PATH", "HOME", "USER", "LOGNAME", "LANG", "LC_ALL", "TZ", "TMPDIR"];

/// Everything that a hook's process receives.
pub(super) struct Invocation {
    pub(super) words: Vec<String>,
    pub(super) environment: Vec<(String, String)>,
    pub(super) input: String,
}

/// The result of a run.
#[derive(Debug)]
pub(super) struct Ran {
    pub(super) end: HookEnd,
    pub(super) took: Nanos,
    pub(super) output: String,
}

/// The leader of a hook's process group. The start time tells it apart from a later process with the same ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leader {
    pid: i32,
    started: u64,
}

impl Leader {
    fn of(pid: i32) -> Option<Self> {
        Some(Self { pid, started: proc::stat(pid).ok()??.starttime })
    }

    /// Kills the group of a hook that the previous daemon left running. This function blocks.
    pub(super) fn kill(self) {
        if let Some(pid) = Pid::from_raw(self.pid).filter(|_| Self::of(self.pid) == Some(self)) {
            let _already_gone = kill_process_group(pid, Signal::KILL);
            // A daemon that restarted in place is still the parent.
            let _not_a_child = waitpid(Some(pid), WaitOptions::empty());
        }
    }
}

#[derive(Default)]
struct Group {
    /// The leader, until it is reaped. Until then, its ID cannot be reused.
    pid: Option<Pid>,
    is_killed: bool,
    tail: Vec<u8>,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Group>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Group> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn kill(&self) {
        let mut group = self.lock();
        group.is_killed = true;
        let _already_gone = group.pid.map(|pid| kill_process_group(pid, Signal::KILL));
    }
}

/// Kills the command if the daemon stops while it runs.
struct KillOnDrop(Shared);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

/// Runs a command until it exits, `timeout` passes or `cancelled` completes. `started` receives its process. The processes that a
/// command leaves in the background are not awaited, and are killed only together with the command.
pub(super) async fn run(
    invocation: Invocation,
    timeout: Duration,
    started: impl FnOnce(Leader),
    cancelled: impl Future<Output = ()>,
) -> Ran {
    let (begun, group) = (Instant::now(), KillOnDrop(Shared::default()));
    let (shared, (announce, leader)) = (group.0.clone(), oneshot::channel());
    let mut running = std::pin::pin!(blocking(move || supervise(&invocation, &shared, announce)));
    let cancelled = async {
        let announced = async { leader.await.map(started) };
        let (_not_started, ()) = tokio::join!(announced, cancelled);
    };
    let end = tokio::select! {
        biased;
        status = &mut running => match status {
            Ok(status) => status.code().map_or(HookEnd::Signalled(status.signal().unwrap_or(0)), HookEnd::Exited),
            Err(why) => HookEnd::NotStarted(why.to_string()),
        },
        end = async {
            let timed_out = tokio::time::timeout(timeout, cancelled).await.is_err();
            if timed_out { HookEnd::TimedOut } else { HookEnd::Signalled(Signal::KILL.as_raw()) }
        } => {
            group.0.kill();
            let _uninterruptible = tokio::time::timeout(EXIT_WAIT, running).await;
            end
        }
    };
    let output = String::from_utf8_lossy(&group.0.lock().tail).into_owned();
    Ran { end, took: Nanos(begun.elapsed().as_nanos().try_into().unwrap_or(u64::MAX)), output }
}

fn supervise(
    invocation: &Invocation,
    shared: &Shared,
    announce: oneshot::Sender<Leader>,
) -> io::Result<ExitStatus> {
    let (mut child, mut output) = spawn(invocation)?;
    let pid = Pid::from_child(&child);
    shared.lock().pid = Some(pid);
    // The deadline may have passed while the program was being loaded.
    if shared.lock().is_killed {
        shared.kill();
    }
    // A hook must not inherit the daemon's protection, or the kernel would kill PostgreSQL when a hook uses up the memory.
    let _already_gone = std::fs::write(format!("/proc/{}/oom_score_adj", child.id()), "0");
    let _unawaited = Leader::of(pid.as_raw_nonzero().get()).map(|leader| announce.send(leader));
    let mut buffer = vec![0; PIPE_BYTES];
    loop {
        let mut group = shared.lock();
        let status = child.try_wait().transpose();
        if status.is_some() {
            group.pid = None;
        }
        let read = read_ready(&mut output, &mut buffer);
        group.tail.extend_from_slice(&buffer[..read]);
        let excess = group.tail.len().saturating_sub(TAIL_BYTES);
        group.tail.drain(..excess);
        if let Some(status) = status {
            return status;
        }
        drop(group);
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn spawn(invocation: &Invocation) -> io::Result<(Child, PipeReader)> {
    // The input is a file in memory, so it does not matter whether the command reads it.
    let mut input = File::from(memfd_create("event", MemfdFlags::CLOEXEC)?);
    input.write_all(invocation.input.as_bytes())?;
    input.rewind()?;
    let (output, writer) = io::pipe()?;
    let (program, arguments) = invocation.words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear();
    command.envs(INHERITED.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    command.envs(invocation.environment.iter().cloned());
    // A fence kills every process whose working directory is the data directory.
    command.current_dir("/").process_group(0).stdin(input).stdout(writer.try_clone()?).stderr(writer);
    Ok((command.spawn()?, output))
}

/// Reads what is in the pipe now, and returns its length.
fn read_ready(pipe: &mut PipeReader, buffer: &mut [u8]) -> usize {
    let ready = poll(&mut [PollFd::new(pipe, PollFlags::IN)], Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
    // An interrupted call is repeated at the next check.
    if ready == Ok(1) { pipe.read(buffer).unwrap_or(0) } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    const LONG: Duration = Duration::from_secs(60);

    fn script(line: &str) -> Invocation {
        Invocation {
            words: ["/bin/sh", "-c", line].map(str::to_owned).to_vec(),
            environment: vec![("PGFO_EVENT".to_owned(), "$(exit 1); *".to_owned())],
            input: "x".repeat(2 * PIPE_BYTES),
        }
    }

    async fn await_exit(pid: &str) {
        let runs = || proc::live_stat(pid).unwrap().is_some();
        let exited = async {
            while runs() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(LONG, exited).await.expect("a process outlived its group");
    }

    #[tokio::test]
    async fn a_hook_gets_its_event_and_nothing_else() {
        let line = "wc -c; pwd; echo \"$PGFO_EVENT\" \"${CARGO_MANIFEST_DIR-none}\" >&2; exit 3";
        let ran = run(script(line), LONG, drop, pending()).await;
        assert_eq!((ran.end, ran.output.as_str()), (HookEnd::Exited(3), "131072\n/\n$(exit 1); * none\n"));
        let missing = Invocation { words: vec!["/no/such/hook".to_owned()], ..script("") };
        assert!(matches!(run(missing, LONG, drop, pending()).await.end, HookEnd::NotStarted(_)));
    }

    #[tokio::test]
    async fn unread_input_and_a_background_process_do_not_delay_the_result() {
        let ran = run(script("sleep 100 & echo $!"), LONG, drop, pending()).await;
        assert_eq!(ran.end, HookEnd::Exited(0));
        let background = Pid::from_raw(ran.output.trim().parse().unwrap()).unwrap();
        rustix::process::kill_process(background, Signal::KILL).unwrap();
    }

    #[tokio::test]
    async fn endless_output_ends_at_the_deadline() {
        let ran = run(script("yes"), Duration::from_secs(2), drop, pending()).await;
        assert_eq!((ran.end, ran.output.len()), (HookEnd::TimedOut, TAIL_BYTES));
    }

    #[tokio::test]
    async fn a_cancelled_hook_is_killed_with_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let line = format!("trap '' TERM; sleep 100 & echo $!; touch {}; wait", file.display());
        let cancelled = async {
            while !file.exists() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let ran = run(script(&line), LONG, drop, cancelled).await;
        assert_eq!(ran.end, HookEnd::Signalled(9));
        await_exit(ran.output.trim()).await;
    }
}
