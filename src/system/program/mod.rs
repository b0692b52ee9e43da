//! Runs other programs, each with a [`Limit`]. A program that exceeds its limit is killed, and the error then has the kind
//! `TimedOut`: the program's effects are unknown. [`command`] does the same for the command lines of a shell.

pub mod command;
pub mod stall;

use crate::wait::Wait;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open};
use stall::Stall;
use std::io::{self, ErrorKind, PipeReader, Read as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

/// More output than this is an error. `pg_restore` prints several lines for each object of a schema.
const OUTPUT_BYTES_MAX: usize = 256 << 20;
/// The interval between checks for a program's exit where no pidfd reports it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A killed process ends immediately, unless it is in uninterruptible sleep.
const REAP: Duration = Duration::from_millis(200);

/// How long a program may run.
#[derive(Clone, Copy)]
pub enum Limit<'w> {
    Within(Duration),
    Progress(Stall<'w>),
    /// The program is a command of pgfo, which bounds each of its own steps.
    Delegated,
}

impl Limit<'_> {
    /// For a program that normally ends at once. The limit allows for an overloaded host.
    pub const BRIEF: Self = Self::Within(Duration::from_secs(120));
    /// For a program whose run time grows with the database, or that waits for the local server.
    pub const DATABASE: Self =
        Self::Progress(Stall { max: Duration::from_secs(1_800), work: &stall::database_work });
}

/// Runs a program in the caller's process group, so that it can use the terminal and receives Ctrl-C. Processes that it leaves
/// in the background are neither awaited nor killed.
pub trait Run {
    /// Runs the program with the standard streams that the command sets, or else with the caller's.
    fn run_attached(&mut self, limit: Limit<'_>) -> io::Result<ExitStatus>;

    /// Runs the program, and collects its output.
    fn run_with_input(&mut self, input: impl Into<Stdio>, limit: Limit<'_>) -> io::Result<Output>;

    /// Like [`Self::run_with_input`], with empty input.
    fn run(&mut self, limit: Limit<'_>) -> io::Result<Output> {
        self.run_with_input(Stdio::null(), limit)
    }

    /// Returns the standard output without its final newlines. If the program fails, the error has its message.
    fn run_for_text(&mut self, limit: Limit<'_>) -> io::Result<String> {
        let Output { status, stdout, stderr } = self.run(limit)?;
        if !status.success() {
            return Err(io::Error::other(format!("{status}: {}", String::from_utf8_lossy(&stderr).trim())));
        }
        Ok(String::from_utf8_lossy(&stdout).trim_end_matches('\n').to_owned())
    }
}

impl Run for Command {
    fn run_attached(&mut self, limit: Limit<'_>) -> io::Result<ExitStatus> {
        finish(self.spawn()?, limit).map(|output| output.status)
    }

    fn run_with_input(&mut self, input: impl Into<Stdio>, limit: Limit<'_>) -> io::Result<Output> {
        finish(self.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?, limit)
    }
}

/// Like [`Run::run`], for a program that starts no others. Cancelling the call kills the program.
pub async fn run_async(command: &mut tokio::process::Command, within: Duration) -> io::Result<Output> {
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    tokio::time::timeout(within, child.wait_with_output()).await.map_err(|_| timed_out())?
}

/// Returns `None` if a program has failed. A timeout remains an error, because it is no answer.
pub fn if_successful<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(why) if why.kind() == ErrorKind::TimedOut => Err(why),
        ended => Ok(ended.ok()),
    }
}

/// Returns a file in memory to pass as input. Unlike a pipe, it cannot block the writer.
pub fn input(bytes: &[u8]) -> io::Result<std::fs::File> {
    let file = std::fs::File::from(rustix::fs::memfd_create("pgfo-input", rustix::fs::MemfdFlags::CLOEXEC)?);
    std::os::unix::fs::FileExt::write_all_at(&file, bytes, 0)?;
    Ok(file)
}

fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "the program timed out and was killed, so its outcome is unknown")
}

fn finish(mut child: Child, limit: Limit<'_>) -> io::Result<Output> {
    let mut streams = [Stream::of(child.stdout.take()), Stream::of(child.stderr.take())];
    let status = watch(&mut child, &mut streams, limit).inspect_err(|_| kill(&mut child))?;
    let [stdout, stderr] = streams.map(|stream| stream.bytes);
    Ok(Output { status, stdout, stderr })
}

fn watch(child: &mut Child, streams: &mut [Stream; 2], limit: Limit<'_>) -> io::Result<ExitStatus> {
    let pidfd = pidfd_open(Pid::from_child(child), PidfdFlags::empty()).ok();
    let mut wait = match limit {
        Limit::Within(limit) => Some(Wait::within(limit, limit)),
        Limit::Progress(stall) => Some(stall.wait()),
        Limit::Delegated => None,
    };
    let mut due = None;
    loop {
        // In this order, everything that the program wrote before its exit is read.
        let status = child.try_wait()?;
        streams.iter_mut().try_for_each(Stream::read_available)?;
        if let Some(status) = status {
            return Ok(status);
        }
        if let Some(wait) = &mut wait
            && due.is_none_or(|due| Instant::now() >= due)
        {
            if let (Limit::Progress(stall), Some(_)) = (limit, due) {
                wait.note_work((stall.work)(child.id().cast_signed()).ok());
            }
            due = Some(wait.next_check().map_err(|_| timed_out())?);
        }
        let left = due.map(|due| due.saturating_duration_since(Instant::now()));
        let left = if pidfd.is_some() { left } else { Some(POLL_INTERVAL) };
        let pipes = streams.iter().filter_map(|stream| Some(stream.pipe.as_ref()?.as_fd()));
        let sources = pipes.chain(pidfd.as_ref().map(OwnedFd::as_fd));
        let mut sources: Vec<_> = sources.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        match poll(&mut sources, left.and_then(|left| Timespec::try_from(left).ok()).as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(why) => return Err(why.into()),
        }
    }
}

/// Kills a program and its descendants as far as that is possible. The caller reports an unknown outcome in any case.
fn kill(child: &mut Child) {
    // The PID of a child that has been reaped may belong to another process.
    if matches!(child.try_wait(), Ok(None)) {
        let family = stall::family(child.id().cast_signed(), &crate::proc::processes().unwrap_or_default());
        for pid in family.into_iter().filter_map(Pid::from_raw) {
            let _gone = kill_process(pid, Signal::KILL);
        }
        let _uninterruptible = Wait::within(REAP, POLL_INTERVAL).poll(|| child.try_wait().transpose());
    }
}

/// A program's standard output or standard error.
struct Stream {
    pipe: Option<PipeReader>,
    bytes: Vec<u8>,
}

impl Stream {
    fn of(pipe: Option<impl Into<OwnedFd>>) -> Self {
        Self { pipe: pipe.map(|pipe| PipeReader::from(pipe.into())), bytes: Vec::new() }
    }

    /// Reads what is in the pipe now, and drops the pipe at end of file.
    fn read_available(&mut self) -> io::Result<()> {
        let Some(pipe) = &self.pipe else { return Ok(()) };
        let is_ready = || poll(&mut [PollFd::new(pipe, PollFlags::IN)], Some(&Timespec::default()));
        if rustix::io::retry_on_intr(is_ready)? > 0 {
            let available = rustix::io::ioctl_fionread(pipe)?;
            if pipe.take(available).read_to_end(&mut self.bytes)? == 0 {
                self.pipe = None;
            }
        }
        if self.bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::FileTooLarge, "the program printed too much output"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(line: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]);
        shell
    }

    fn is_running(pid: &str) -> bool {
        crate::proc::live_stat(pid.trim()).unwrap().is_some()
    }

    #[test]
    fn input_and_both_outputs_may_exceed_a_pipe() {
        let bytes = vec![b'x'; 1 << 20];
        let output =
            shell("tee /dev/stderr; exit 3").run_with_input(input(&bytes).unwrap(), Limit::BRIEF).unwrap();
        assert_eq!(output.status.code(), Some(3));
        assert!(output.stdout == bytes && output.stderr == bytes);
    }

    #[test]
    fn a_daemon_that_holds_the_pipes_is_neither_awaited_nor_killed() {
        let pid = shell("sleep 60 & echo $!").run_for_text(Limit::Delegated).unwrap();
        assert!(is_running(&pid));
        kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
    }

    #[tokio::test]
    async fn a_timeout_is_not_taken_for_a_failure() {
        assert_eq!(if_successful(shell("exit 1").run_for_text(Limit::BRIEF)).unwrap(), None);
        let late = shell("exec sleep 60 >&- 2>&-").run_for_text(Limit::Within(REAP));
        assert_eq!(if_successful(late).unwrap_err().kind(), ErrorKind::TimedOut);
        let late = run_async(&mut shell("exec sleep 60").into(), REAP).await;
        assert_eq!(late.unwrap_err().kind(), ErrorKind::TimedOut);
    }

    #[test]
    fn a_program_and_its_descendants_are_killed_once_the_progress_ends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (pid, checks) = (|| std::fs::read_to_string(&file).unwrap(), std::cell::Cell::new(0));
        let work = |_| Ok(if pid().is_empty() { checks.replace(checks.get() + 1) } else { 0 });
        let ended = shell("sleep 1; (sleep 600 & echo $! >$0; wait); true")
            .arg(file.path())
            .run_attached(Limit::Progress(Stall { max: REAP, work: &work }));
        assert_eq!(ended.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(!pid().is_empty());
        Wait::within(Duration::from_secs(30), POLL_INTERVAL)
            .poll(|| (!is_running(&pid())).then_some(()))
            .unwrap();
    }
}
