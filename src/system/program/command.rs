//! Runs the commands that the operator configured, with limits on time and output. This module must never wait for a process
//! that a command left in the background. When it kills a command, it must kill all of the command's processes.

use super::REAP;
use super::stall::Stall;
use crate::raw_text::os_string;
use pgfo_replay::Nanos;
use rustix::process::{Pid, Signal, kill_process_group};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::{Instant, sleep_until, timeout};

/// This many bytes from the end of a command's output are kept, because errors are printed last.
pub const OUTPUT_TAIL_BYTES: usize = 4096;
/// Output that a finished command left in the pipe arrives immediately, but a background child may keep the pipe open forever.
const DRAIN: Duration = Duration::from_millis(50);
/// The same for output that the caller needs. The WAL streamer of a killed `pg_basebackup` keeps the pipe open.
const DRAIN_WATCHED: Duration = Duration::from_secs(60);

/// How a command ended. It is displayed as the predicate of a sentence whose subject is the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum CommandEnd {
    #[display("exited with exit code {_0}")]
    Exited(i32),
    #[display("was killed by signal {_0}")]
    Signalled(i32),
    /// The command was killed at the deadline, or because it made no progress. Its effects are unknown.
    #[display("timed out")]
    TimedOut,
    /// The command could not be started, so it had no effect. Holds the operating system's error number.
    #[display("could not be started (system error {_0})")]
    NotStarted(i32),
}

/// The result of running a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandReport {
    pub end: CommandEnd,
    /// The end of the command's standard output and standard error, interleaved as they arrived, at most [`OUTPUT_TAIL_BYTES`].
    pub output_tail: String,
    /// The command's run time.
    pub took: Nanos,
}

/// Runs `line` with `sh -c` until `deadline`, in its own process group and with `env` added to this process's environment. The
/// working directory is `/`, because a process in the data directory would count as a PostgreSQL process.
pub async fn run_command(line: &str, env: &[(&str, &str)], deadline: Instant) -> CommandReport {
    run(line, env, |_| sleep_until(deadline), &mut Reader::None).await
}

/// Like [`run_command`], for a program whose output the caller reads. `output` receives all standard output and `said` all
/// standard error, in chunks. Both streams are read to their end, so the program must leave nothing running in the background.
/// The program may run for as long as it makes progress.
pub async fn run_watched(
    line: &str,
    env: &[(&str, &str)],
    stall: Stall<'_>,
    output: &mut dyn FnMut(&[u8]),
    said: &mut dyn FnMut(&[u8]),
) -> CommandReport {
    run(line, env, |group| stall.occurs(group), &mut Reader::Both { output, said }).await
}

/// The consumer of a command's output, in addition to the report.
enum Reader<'r> {
    None,
    Both { output: &'r mut dyn FnMut(&[u8]), said: &'r mut dyn FnMut(&[u8]) },
}

impl Reader<'_> {
    fn take(&mut self, read: &Read, tail: &mut Tail) {
        let (Read::Output(bytes) | Read::Said(bytes)) = read;
        tail.push(bytes);
        match (self, read) {
            (Self::None, _) => {}
            (Self::Both { output, .. }, Read::Output(bytes)) => output(bytes),
            (Self::Both { said, .. }, Read::Said(bytes)) => said(bytes),
        }
    }

    /// Returns how long to wait for the remaining output.
    const fn patience(&self) -> Duration {
        match self {
            Self::None => DRAIN,
            Self::Both { .. } => DRAIN_WATCHED,
        }
    }
}

/// `expiry` receives the command's process group, and completes when the command has to be killed.
async fn run<F: Future<Output = ()>>(
    line: &str,
    env: &[(&str, &str)],
    expiry: impl FnOnce(i32) -> F,
    reader: &mut Reader<'_>,
) -> CommandReport {
    let started = Instant::now();
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(os_string(line)).current_dir("/");
    command.envs(env.iter().map(|(name, value)| (os_string(name), os_string(value))));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.process_group(0).kill_on_drop(true);
    let (end, tail) = match command.spawn() {
        Ok(child) => wait(child, expiry, reader).await,
        Err(e) => (CommandEnd::NotStarted(e.raw_os_error().unwrap_or(0)), Tail::default()),
    };
    let output_tail = String::from_utf8_lossy(&tail.0).into_owned();
    let took = Nanos(u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX));
    CommandReport { end, output_tail, took }
}

/// A command's process group, which is killed when nothing waits for the command any more. That includes a caller that is
/// cancelled, for example by a fence. Otherwise the processes that the shell started would keep running.
struct Group(Option<Pid>);

impl Group {
    fn of(child: &Child) -> Self {
        Self(child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw))
    }

    /// Called when the command has ended by itself. Processes that it left in the background are not killed.
    const fn let_go(&mut self) {
        self.0 = None;
    }

    fn kill(&mut self) {
        // An error means that the group is already gone. The group ID cannot have been reused, because the shell has not been
        // reaped yet.
        let _gone = self.0.take().map(|g| kill_process_group(g, Signal::KILL));
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.kill();
    }
}

async fn wait<F: Future<Output = ()>>(
    mut child: Child,
    expiry: impl FnOnce(i32) -> F,
    reader: &mut Reader<'_>,
) -> (CommandEnd, Tail) {
    let mut group = Group::of(&child);
    let (mut out, mut err) = (child.stdout.take(), child.stderr.take());
    let mut tail = Tail::default();
    let exit = async {
        loop {
            tokio::select! {
                biased;
                read = read_either(&mut out, &mut err) => reader.take(&read, &mut tail),
                status = child.wait() => return status,
            }
        }
    };
    // A command that prints without pause uses up the task's budget, so the timer must not depend on that budget.
    let expiry = tokio::task::unconstrained(expiry(Pid::as_raw(group.0)));
    let status = tokio::select! {
        biased;
        status = exit => Some(status),
        () = expiry => None,
    };
    let end = match status {
        Some(Ok(status)) => {
            group.let_go();
            ended(status)
        }
        // The exit status is unavailable, so the command's effects are unknown, as after a timeout.
        Some(Err(_)) | None => {
            group.kill();
            let _reaped = timeout(REAP, child.wait()).await;
            CommandEnd::TimedOut
        }
    };
    let patience = reader.patience();
    let rest = async {
        while out.is_some() || err.is_some() {
            let read = read_either(&mut out, &mut err).await;
            reader.take(&read, &mut tail);
        }
    };
    let _background_child_holds_the_pipe = timeout(patience, rest).await;
    (end, tail)
}

fn ended(status: ExitStatus) -> CommandEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => CommandEnd::Exited(code),
        (None, signal) => CommandEnd::Signalled(signal.unwrap_or(0)),
    }
}

#[derive(Default)]
struct Tail(Vec<u8>);

impl Tail {
    fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        let excess = self.0.len().saturating_sub(OUTPUT_TAIL_BYTES);
        self.0.drain(..excess);
    }
}

/// A chunk of standard output or standard error.
enum Read {
    Output(Vec<u8>),
    Said(Vec<u8>),
}

async fn read_either(out: &mut Option<ChildStdout>, err: &mut Option<ChildStderr>) -> Read {
    tokio::select! {
        biased;
        bytes = read_from(out) => Read::Output(bytes),
        bytes = read_from(err) => Read::Said(bytes),
    }
}

/// Reads once from `pipe`, and drops the pipe at end of file. Without a pipe, this function waits forever.
async fn read_from<R: AsyncRead + Unpin>(pipe: &mut Option<R>) -> Vec<u8> {
    let Some(open) = pipe else { return std::future::pending().await };
    let mut buffer = vec![0; OUTPUT_TAIL_BYTES];
    let read = open.read(&mut buffer).await.unwrap_or(0);
    if read == 0 {
        *pipe = None;
    }
    buffer.truncate(read);
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn soon(millis: u64) -> Instant {
        Instant::now() + Duration::from_millis(millis)
    }

    #[tokio::test]
    async fn exit_code_output_and_environment_are_reported() {
        let report =
            run_command("echo $GREETING; echo bad >&2; exit 3", &[("GREETING", "hi")], soon(10_000)).await;
        assert_eq!(report.end, CommandEnd::Exited(3));
        assert!(report.output_tail.contains("hi") && report.output_tail.contains("bad"));
        let report = run_command("kill -9 $$", &[], soon(10_000)).await;
        assert_eq!(report.end, CommandEnd::Signalled(9));
    }

    #[tokio::test]
    async fn only_the_end_of_much_output_is_kept() {
        let report = run_command("seq 1 100000", &[], soon(20_000)).await;
        assert_eq!(report.end, CommandEnd::Exited(0));
        assert_eq!(report.output_tail.len(), OUTPUT_TAIL_BYTES);
        assert!(report.output_tail.ends_with("99999\n100000\n"));
    }

    #[tokio::test]
    async fn a_background_child_is_not_waited_for() {
        let report = run_command("sleep 30 & echo started $!", &[], soon(10_000)).await;
        assert_eq!(report.end, CommandEnd::Exited(0));
        assert!(report.took < Nanos::from_millis(9_000));
        let pid = report.output_tail.trim().rsplit(' ').next().unwrap().parse().unwrap();
        rustix::process::kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }

    #[tokio::test]
    async fn the_whole_group_is_killed_at_the_deadline() {
        let report = run_command("sleep 60 & echo $!; wait", &[], soon(300)).await;
        assert_eq!(report.end, CommandEnd::TimedOut);
        await_end_of(report.output_tail.trim().parse().unwrap());
    }

    #[tokio::test]
    async fn the_whole_group_is_killed_when_its_caller_is_given_up() {
        let dir = tempfile::tempdir().unwrap();
        let reported = dir.path().join("pid");
        let line = format!("sleep 60 & echo $! >{0}.new; mv {0}.new {0}; wait", reported.display());
        let reported_pid = async {
            loop {
                match std::fs::read_to_string(&reported) {
                    Ok(text) => break text.trim().parse().unwrap(),
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        };
        let pid = tokio::select! {
            report = run_command(&line, &[], soon(60_000)) => panic!("the command ended by itself: {report:?}"),
            pid = reported_pid => pid,
        };
        await_end_of(pid);
    }

    #[tokio::test]
    async fn a_watched_program_is_killed_only_when_it_makes_no_progress() {
        let stall = Stall { max: Duration::from_secs(2), work: &crate::program::stall::group_work };
        let line = "(for i in $(seq 30); do echo >/dev/null; sleep 0.1; done); echo $$; sleep 600";
        let report = run_watched(line, &[], stall, &mut |_| {}, &mut |_| {}).await;
        assert_eq!(report.end, CommandEnd::TimedOut);
        await_end_of(report.output_tail.trim().parse().unwrap());
    }

    fn await_end_of(pid: i32) {
        let ended = || crate::proc::live_stat(pid).unwrap().is_none();
        let end = std::time::Instant::now() + Duration::from_secs(10);
        while !ended() {
            assert!(std::time::Instant::now() < end, "process {pid} outlived its group's kill");
            std::thread::yield_now();
        }
    }
}
