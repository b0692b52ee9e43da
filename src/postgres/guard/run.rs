//! The guard's event loop. It waits for the deadline, the postmaster, clients and signals, and performs the state machine's
//! actions. It contains no policy; that is in [`super::state`]. It never waits for a disk, a log or a client.

mod fencing;
mod suspension;

use super::clients::Clients;
use super::clocks::Reading;
use super::describe;
use super::disk::{Disk, SealResult, Sight};
use super::facts::{Action, Asker, Input};
use super::fence::{self, Head, SEAL_WAIT_MAX};
use super::inotify::DirWatch;
use super::kept::Kept;
use super::log::{self, Log};
use super::procs::{self, DataDir, Watched};
use super::protocol::{FenceOutcome, GuardState, Notice, ProcessId, Refusal, Reply};
use super::reserve::Reserve;
use super::signals::{self, Signals};
use super::state::{Held, Machine};
use super::stopped::Stopped;
use pgfo_events::Term;
use pgfo_replay::{BootNanos, Nanos};
use pgfo_system::journal::Priority;
use pgfo_system::os::boot_now;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;
use suspension::{VERIFY_INTERVAL, failed};

/// The longest interval between two checks of the clocks and the data directory while something is guarded.
const TICK_GUARDING: Nanos = Nanos::from_millis(200);
/// The same interval while nothing is guarded. inotify reports changes, so this is only a safety net.
const TICK_IDLE: Nanos = Nanos::from_millis(2_000);
/// The interval between two checks of the data directory while the primary runs under its lease. Its postmaster is watched then, and
/// no seal can be lost.
const CHECK_WHILE_ARMED: Nanos = Nanos::from_millis(2_000);
/// Every tick checks the directory once the planned fence is this near, because that fence has no time to wait for the disk. An
/// earlier fence checks the directory itself.
const FENCE_NEAR: Nanos = Nanos::from_millis(1_000);
/// The delay after a failed poll, so that a failing system call does not cause a busy loop.
const POLL_FAILED_PAUSE: Duration = Duration::from_millis(10);
/// Descriptors polled besides the clients: timer, disk, postmaster and its pipe, inotify, listener, signal.
const SOURCES_MAX: usize = 7;

/// The longest wait for the disk before the guard executes a new program. The kernel blocks the exec until every thread has
/// exited.
const RENEW_WAIT_MAX: Duration = Duration::from_millis(100);

/// The reason why no other guard takes over.
const DEADLINE_LOST: &str = "the next guard would not know the deadline";

/// The maximum number of log lines buffered in one pass. Each input produces at most a few.
const LINES_MAX: usize = 64;

/// The sources of requests, and of the events that end the loop.
pub(super) struct Sources {
    /// Accepts clients; none for a guard inside the daemon.
    pub(super) listener: Option<UnixListener>,
    /// SIGTERM and SIGHUP; none for a guard inside the daemon.
    pub(super) signals: Option<Signals>,
    /// The first client of a guard inside the daemon. The loop ends once this client has disconnected and nothing is guarded.
    pub(super) only_client: Option<OwnedFd>,
}

/// The event loop and its state.
pub(super) struct Loop {
    machine: Machine,
    reserve: Reserve,
    dir: DataDir,
    disk: Disk,
    clients: Clients,
    sources: Sources,
    inline: bool,
    timer: OwnedFd,
    watched: Option<Watched>,
    /// The pipes that hang up when the watched postmaster begins to exit.
    death_pipes: Vec<OwnedFd>,
    /// The processes of the suspended primary.
    stopped: Option<Stopped>,
    /// Whether the last watched postmaster has exited.
    postmaster_ended: bool,
    changes: DirWatch,
    clocks: Option<Reading>,
    tick_at: BootNanos,
    /// When a tick last requested a check of the data directory.
    checked_at: BootNanos,
    log: Log,
    /// The log lines of this pass. They are written after everything else is done.
    lines: Vec<(Priority, String)>,
    last_refusal: String,
    /// The last logged reason why the data could not be marked as guarded.
    unmarked: Option<String>,
    /// Where the next guard finds the deadline. This is `None` for a guard inside the daemon, or if the deadline cannot be
    /// stored.
    kept: Option<Kept>,
    /// The sockets that replace a deleted one.
    pub(super) restored: Option<super::restore::Restored>,
    /// Whether this guard exits in favour of a service manager's guard. That is the case if a daemon started it.
    pub(super) makes_room: bool,
    /// Whether the guard is to execute the installed program as soon as the disk responds.
    renews: bool,
    ended: bool,
}

/// The descriptors that are ready.
#[derive(Default)]
struct Ready {
    postmaster: bool,
    death_pipe: bool,
    changes: bool,
    listener: bool,
    signals: bool,
    clients: Vec<usize>,
}

impl Loop {
    pub(super) fn new(dir: DataDir, reserve: Nanos, mut sources: Sources, log: Log) -> io::Result<Self> {
        let mut clients = Clients::default();
        let only_client = sources.only_client.take();
        let inline = only_client.is_some();
        if let Some(socket) = only_client {
            clients.add(socket, None);
        }
        if let Some(listener) = &sources.listener {
            listener.set_nonblocking(true)?;
        }
        Ok(Self {
            machine: Machine::new(reserve),
            reserve: Reserve::new(reserve),
            disk: Disk::start(&dir)?,
            changes: DirWatch::new()?,
            dir,
            clients,
            sources,
            inline,
            timer: timerfd_create(TimerfdClockId::Boottime, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK)?,
            watched: None,
            death_pipes: Vec::new(),
            stopped: None,
            postmaster_ended: false,
            clocks: Reading::take(),
            tick_at: BootNanos(0),
            checked_at: BootNanos(0),
            log,
            lines: Vec::new(),
            last_refusal: String::new(),
            unmarked: None,
            kept: None,
            restored: None,
            makes_room: false,
            renews: false,
            ended: false,
        })
    }

    /// Starts storing the deadline for the next guard, and adopts the deadline that the previous guard held.
    pub(super) fn keep(&mut self, kept: Kept, left: Option<Held>) {
        self.kept = Some(kept);
        if let Some(left) = left {
            self.say(
                Priority::Info,
                format!(
                    "inherited the deadline of term {} from the previous guard; it remains in force",
                    left.term.0
                ),
            );
            self.machine.inherit(left);
            self.keep_deadline();
            self.disk.mark();
        }
    }

    /// Runs until the guard is asked to exit. A panic while something is guarded triggers a fence first, because a missing
    /// deadline counts as expired.
    pub(super) fn run(mut self) {
        while !self.ended {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.pass())) {
                if self.is_guarding() {
                    let head = self.watched.as_ref().map_or(Head::Unknown, Head::Watched);
                    fence::fence(&self.dir, None, head, &mut |within| self.disk.seal(within));
                }
                resume_unwind(panic);
            }
        }
    }

    fn is_guarding(&self) -> bool {
        self.machine.held().is_some() || matches!(self.machine.state(), GuardState::Fenced { .. })
    }

    fn pass(&mut self) {
        let ready = self.wait().unwrap_or_else(|_| {
            std::thread::sleep(POLL_FAILED_PAUSE);
            Ready::default()
        });
        // The deadline takes precedence over any pending input.
        self.step(Input::Instant);
        self.check_clocks();
        self.verify_stopped();
        if ready.death_pipe {
            self.death_pipes.clear();
            self.step(Input::PostmasterExiting);
        }
        if ready.postmaster
            && let Some(ended) = self.watched.take()
        {
            self.postmaster_ended = true;
            self.step(Input::PostmasterEnded(ended.postmaster));
            // Another postmaster may have been started while this one was being watched.
            self.disk.request_check();
        }
        if ready.changes && self.changes.drain() {
            self.disk.request_check();
        }
        if let Some(sight) = self.disk.sight() {
            self.on_data_dir_checked(sight);
        }
        if ready.listener {
            self.accept();
        }
        for index in ready.clients {
            for (asker, request) in self.clients.receive(index, &mut self.reserve.wanted) {
                self.step(Input::Asked(asker, request));
            }
        }
        if let Some(reserve) = self.reserve.apply(&mut self.machine, boot_now()) {
            self.say(Priority::Info, format!("fencing now begins {reserve} before each deadline"));
        }
        if ready.signals {
            self.signalled();
        }
        self.tick();
        self.take_restored_socket();
        // The deadline must be stored before any client receives a confirmation that it is held.
        self.keep_deadline();
        self.clients.flush();
        for (client, why) in self.clients.sweep() {
            if let Some(why) = why {
                self.say(Priority::Info, format!("connection {} closed: {why}", client.0));
            }
            self.step(Input::ClientGone(client));
        }
        self.write_lines();
        self.ended |= self.inline && self.clients.is_empty() && !self.is_guarding();
    }

    fn wait(&mut self) -> io::Result<Ready> {
        let wake = self.machine.wake_at().map_or(self.tick_at, |at| at.min(self.tick_at));
        let wake = self.stopped.as_ref().map_or(wake, |_| wake.min(boot_now().plus_nanos(VERIFY_INTERVAL.0)));
        self.set_timer(if self.clients.has_unread() { BootNanos(1) } else { wake })?;
        let mut fds = Vec::with_capacity(SOURCES_MAX + self.clients.len());
        let add = |fds: &mut Vec<_>, fd| {
            fds.push(PollFd::from_borrowed_fd(fd, PollFlags::IN));
            fds.len() - 1
        };
        add(&mut fds, self.timer.as_fd());
        add(&mut fds, self.disk.wake_fd());
        let changes = add(&mut fds, self.changes.fd());
        let postmaster = self.watched.as_ref().map(|w| add(&mut fds, w.pidfd.as_fd()));
        let listener = self.sources.listener.as_ref().map(|l| add(&mut fds, l.as_fd()));
        let signals = self.sources.signals.as_ref().map(|s| add(&mut fds, s.fd()));
        let first_pipe = fds.len();
        // A hang-up is reported without being asked for.
        fds.extend(self.death_pipes.iter().map(|pipe| PollFd::new(pipe, PollFlags::empty())));
        let first_client = fds.len();
        fds.extend(self.clients.polls().map(|(fd, flags)| PollFd::from_borrowed_fd(fd, flags)));
        rustix::io::retry_on_intr(|| poll(&mut fds, None))?;
        let is_ready = |i: usize| !fds[i].revents().is_empty();
        Ok(Ready {
            postmaster: postmaster.is_some_and(is_ready),
            death_pipe: (first_pipe..first_client).any(is_ready),
            changes: is_ready(changes),
            listener: listener.is_some_and(is_ready),
            signals: signals.is_some_and(is_ready),
            clients: (0..self.clients.len())
                .filter(|i| is_ready(first_client + i) || self.clients.has_unread())
                .collect(),
        })
    }

    fn set_timer(&self, at: BootNanos) -> io::Result<()> {
        let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
        // Zero would disarm the timer. The first nanosecond after boot has long passed.
        let at = at.0.max(1);
        let value = Timespec {
            tv_sec: i64::try_from(at / 1_000_000_000).unwrap_or(i64::MAX),
            tv_nsec: i64::try_from(at % 1_000_000_000).unwrap_or(0),
        };
        let spec = Itimerspec { it_interval: zero, it_value: value };
        // Setting the timer also discards an expiration that was not read.
        timerfd_settime(&self.timer, TimerfdTimerFlags::ABSTIME, &spec)?;
        Ok(())
    }

    fn check_clocks(&mut self) {
        let Some(now) = Reading::take() else { return };
        let stalled = self.clocks.and_then(|last| now.stalled_since(&last));
        self.clocks = Some(now);
        if let Some(stalled) = stalled {
            self.step(Input::HostStalled(stalled));
        }
    }

    fn tick(&mut self) {
        let now = boot_now();
        let tick = if self.is_guarding() { TICK_GUARDING } else { TICK_IDLE };
        if now >= self.tick_at || self.tick_at > now.plus_nanos(tick.0) {
            if now >= self.tick_at {
                if self.renews {
                    self.renew();
                }
                let is_steady = matches!(self.machine.state(), GuardState::Armed { .. })
                    && self.machine.wake_at().is_some_and(|at| at.nanos_since(now) > FENCE_NEAR.0)
                    && self.watched.is_some()
                    && self.stopped.is_none()
                    && self.disk.is_marked();
                if !is_steady || now.nanos_since(self.checked_at) >= CHECK_WHILE_ARMED.0 {
                    self.checked_at = now;
                    self.disk.request_check();
                }
            }
            self.tick_at = now.plus_nanos(tick.0);
        }
    }

    fn on_data_dir_checked(&mut self, sight: Sight) {
        if self.dir.apply_check(sight.real, sight.inode) && self.is_guarding() {
            self.disk.mark();
        }
        self.dir.forget_deserted();
        let unmarked = sight.unmarked.map(|why| why.to_string());
        if unmarked != self.unmarked {
            if let Some(why) = &unmarked {
                self.say(
                    Priority::Warning,
                    format!("cannot mark {} as guarded: {why}", self.dir.path().display()),
                );
            }
            self.unmarked = unmarked;
        }
        self.changes.follow(self.dir.path(), sight.inode);
        // A running postmaster is watched until it exits, even if its data directory is replaced.
        let may_change = !self.dir.was_replaced() || self.watched.as_ref().is_none_or(Watched::has_ended);
        if let Some(pid) = sight.pid.filter(|_| may_change)
            && self.watched.as_ref().is_none_or(|w| w.postmaster.pid != pid)
        {
            self.watch(pid);
        }
        self.watch_death_pipes();
        let postmaster = self.watched.as_ref().map(|w| w.postmaster);
        self.step(Input::DataDirChecked { sealed: sight.sealed.ok(), postmaster });
        let is_replaced = self.stopped.is_some() && self.dir.was_replaced();
        if let Some(why) =
            sight.unsealed.or_else(|| is_replaced.then(|| "the data directory was replaced".to_owned()))
        {
            self.step(failed(why));
        }
    }

    /// Watches the process named in `postmaster.pid`, if it runs in the data directory. Any process that was watched until now
    /// came from a stale file left by a power failure; a fence still finds it by its working directory.
    fn watch(&mut self, pid: ProcessId) {
        match procs::watch(&self.dir, pid) {
            Ok(Some(found)) => {
                self.watched = Some(found);
                self.death_pipes.clear();
                self.postmaster_ended = false;
            }
            Ok(None) => {}
            Err(e) => self.say(Priority::Warning, format!("cannot watch process {pid}: {e}")),
        }
    }

    fn accept(&mut self) {
        let Some(listener) = &self.sources.listener else { return };
        match listener.accept() {
            Ok((socket, _)) => self.clients.add(socket.into(), self.machine.daemon_client()),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) => {
                self.say(Priority::Warning, format!("cannot accept a connection: {e}"));
                std::thread::sleep(POLL_FAILED_PAUSE);
            }
        }
    }

    fn take_restored_socket(&mut self) {
        match self.restored.as_ref().and_then(|restored| restored.try_recv().ok()) {
            Some(Ok(listener)) => {
                self.sources.listener = Some(listener);
                self.say(Priority::Warning, "restored the guard's socket, which had been deleted".to_owned());
            }
            Some(Err(why)) => self.say(Priority::Warning, format!("the guard's files were deleted: {why}")),
            None => {}
        }
    }

    fn signalled(&mut self) {
        let (terminated, renewed) = self.sources.signals.as_ref().map_or((false, false), Signals::take);
        if terminated {
            self.step(Input::TerminationAsked);
        }
        if renewed && !self.ended {
            self.renew();
        }
    }

    fn why_it_stays(&mut self) -> Option<&'static str> {
        if !self.makes_room {
            return Some("it was not started by a daemon");
        }
        if self.kept.is_none() && self.machine.held().is_some() {
            return Some(DEADLINE_LOST);
        }
        // The kernel would block the guard's exit, and with it the release of the locks, until the disk responds.
        (!self.disk.answers(self.seal_wait().min(RENEW_WAIT_MAX))).then_some("the disk is not responding")
    }

    /// Executes the installed program. Returns only if this program keeps running.
    fn renew(&mut self) {
        self.keep_deadline();
        // The next program would kill the suspended primary.
        if self.stopped.is_some() {
            self.renews = true;
            return;
        }
        let waited = std::mem::take(&mut self.renews);
        let not_now = match self.machine.state() {
            GuardState::Fenced { outcome, .. }
                if !outcome.as_ref().is_some_and(FenceOutcome::is_complete) =>
            {
                Some("a fence is in progress")
            }
            _ if self.kept.is_none() && self.machine.held().is_some() => Some(DEADLINE_LOST),
            _ => None,
        };
        if let Some(why) = not_now {
            return self.say(Priority::Warning, format!("not switching to the installed executable: {why}"));
        }
        if !self.disk.is_idle(self.seal_wait().min(RENEW_WAIT_MAX)) {
            self.renews = true;
            if !waited {
                self.say(
                    Priority::Info,
                    "switching to the installed executable as soon as the disk responds".to_owned(),
                );
            }
            return;
        }
        let why = signals::renew(self.sources.listener.as_ref());
        self.say(Priority::Error, format!(
            "could not switch to the installed executable: {why}. The current guard keeps running, but logs nothing more"
        ));
        self.write_lines();
        // The standard library's exec has reset SIGPIPE for the new program, so writing to a closed log would kill this
        // process.
        self.log = log::silent();
    }

    fn write_lines(&mut self) {
        for (priority, line) in self.lines.drain(..) {
            (self.log)(priority, &line);
        }
    }

    fn keep_deadline(&mut self) {
        let held = self.machine.held();
        if let Some(kept) = &mut self.kept
            && let Err(why) = kept.keep(held)
        {
            self.kept = None;
            self.say(Priority::Warning, format!("cannot save the deadline for the next guard: {why}"));
        }
    }

    /// Feeds an input to the state machine and performs all resulting actions.
    fn step(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        let mut actions = Vec::new();
        while let Some(input) = inputs.pop_front() {
            self.machine.step(boot_now(), input, &mut actions);
            for action in actions.drain(..) {
                if let Some(fact) = self.perform(action) {
                    inputs.push_back(fact);
                }
            }
        }
    }

    fn perform(&mut self, action: Action) -> Option<Input> {
        match action {
            Action::Fence { why: _, by } => return Some(Input::FenceEnded(self.fence(by))),
            Action::KillOrphans => self.kill_orphans(),
            Action::Reply(asker, reply) => {
                if let Reply::Refused(refusal) = &reply {
                    let line = format!("refused: {}", describe::refusal(refusal));
                    // A client that repeats the request gets the refusal each time, but it is logged only once.
                    if line != self.last_refusal {
                        self.say(Priority::Warning, line.clone());
                        self.last_refusal = line;
                    }
                }
                self.clients.reply(asker, reply);
            }
            Action::Notify(notice) => self.notify(&notice),
            Action::NotifyOne(client, notice) => self.clients.notify(Some(client), &notice),
            Action::Subscribe(client) => self.clients.subscribe(client),
            Action::CheckRelease(asker, term) => return Some(self.check_release(asker, term)),
            Action::CheckDataDir => self.disk.request_check(),
            Action::Mark => self.disk.mark(),
            Action::Log(line) => self.say(Priority::Info, line),
            Action::Warn(line) => self.say(Priority::Warning, line),
            Action::MakeRoom(asker) => {
                let reply = match self.why_it_stays() {
                    None => {
                        self.ended = true;
                        self.say(
                            Priority::Info,
                            "exiting so that the service manager's guard can take over".to_owned(),
                        );
                        Reply::Ok
                    }
                    Some(why) => Reply::Refused(Refusal::Stays { why: why.to_owned() }),
                };
                return self.perform(Action::Reply(asker, reply));
            }
            Action::Stop(by) => return Some(self.stop_processes(by).unwrap_or_else(failed)),
            Action::Unseal { by, deadline } => return Some(self.unseal(by, deadline).unwrap_or_else(failed)),
            Action::Continue { by, deadline } => {
                return Some(self.continue_processes(by, deadline).unwrap_or_else(failed));
            }
            Action::Exit => self.ended = true,
        }
        None
    }

    /// Returns how long to wait for a seal outside a fence. That wait must not delay the deadline.
    fn seal_wait(&self) -> Duration {
        let left = self.machine.wake_at().map_or(u64::MAX, |at| at.nanos_since(boot_now()));
        Duration::from_nanos(left.min(SEAL_WAIT_MAX.0))
    }

    /// An existing seal is flushed once more. A missing seal is not created here, because the release of an older term may
    /// arrive while PostgreSQL is the primary of a later term.
    fn check_release(&mut self, asker: Asker, term: Term) -> Input {
        let sealed = self.disk.is_sealed(self.seal_wait())
            && matches!(self.disk.seal(self.seal_wait()), SealResult::Sealed(_));
        let left = (0..super::procs::EMPTY_SCANS_MIN)
            .map(|_| procs::scan(&self.dir).left())
            .max()
            .unwrap_or(u32::MAX);
        Input::ReleaseChecked { asker, term, sealed, left }
    }

    fn notify(&mut self, notice: &Notice) {
        self.clients.notify(None, notice);
        let (priority, line) = describe::notice(notice);
        self.say(priority, line);
    }

    fn say(&mut self, priority: Priority, line: String) {
        if self.lines.len() < LINES_MAX {
            self.lines.push((priority, line));
        }
    }
}
