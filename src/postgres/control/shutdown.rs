//! Watches a fast shutdown, and forces one that hangs. The checkpoint may take as long as it makes progress. No client can
//! extend a phase: only processes that ran when the shutdown began count as busy, and a slow receiver of WAL gets a fixed time.

use super::stop_progress::{Pace, Stopping};
use crate::probing::service::{is_titled, signal_children};
use crate::processes::process::{Postmaster, children, signal_member};
use pgfo_system::proc::{cpu_ticks, live_stat};
use pgfo_system::wait::{Expired, Wait};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The time allowed once all is written, sent and archived. PostgreSQL would wait for each connection that has not sent its
/// startup message.
const LEFT_MAX: Duration = Duration::from_millis(500);
/// How long processes may take to exit after SIGQUIT or SIGKILL.
const EXIT_MAX: Duration = Duration::from_secs(1);
/// The delay before the first progress check. Most shutdowns finish earlier.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(300);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A check reads every process, so with thousands of sessions the interval is this multiple of its duration.
const CHECK_COST_FACTOR: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Keepalive messages do not count as progress.
const WORK_LEAST: u64 = 64 * 1024;
/// A checkpointer that polls for the WAL senders uses less CPU time than this between two checks.
const TICKS_LEAST: u64 = 2;
/// The line of `postmaster.pid` that has the postmaster's status.
const STATUS_LINE: usize = 7;

/// How long each phase of a fast shutdown may take.
#[derive(Clone, Copy, Debug)]
pub struct ShutdownLimits {
    /// Without any progress.
    idle: Duration,
    /// In addition to that during the checkpoint, because a slow `fsync` shows no progress.
    quiet: Duration,
    /// For sessions that compute or wait for the disk while they end, for example to remove temporary files.
    sessions: Duration,
    /// For a checkpointer that computes or waits for the disk without visible progress.
    sync: Duration,
    /// For the WAL senders after the checkpoint, however much they send.
    sending: Duration,
    /// For the archiver, which continues after the next start.
    archiving: Duration,
    /// Without a successful progress check. A failed check is not evidence, but the outage must end.
    unseen: Duration,
}

impl ShutdownLimits {
    /// The receivers of WAL resume after the restart. An immediate shutdown would only add crash recovery to a wait for the disk.
    pub const RESTART: Self = Self {
        idle: Duration::from_secs(2),
        quiet: Duration::ZERO,
        sessions: Duration::from_secs(30),
        sync: Duration::from_secs(60),
        sending: Duration::from_secs(5),
        archiving: LEFT_MAX,
        unseen: Duration::from_secs(60),
    };
    /// A standby may take over, and the instance may stay down, so the standbys and the archive get more time.
    pub const STOP: Self = Self {
        idle: Duration::from_secs(3),
        sending: Duration::from_secs(30),
        archiving: Duration::from_secs(10),
        ..Self::RESTART
    };
    /// The successor is ready, so nothing that hangs is waited for.
    pub const SWITCHOVER: Self = Self {
        sessions: Duration::ZERO,
        sync: Duration::ZERO,
        archiving: LEFT_MAX,
        unseen: Duration::from_secs(10),
        ..Self::STOP
    };

    /// Allows for a disk on which the checkpoint just before the shutdown has shown no progress for this long.
    #[must_use]
    pub fn after_checkpoint(self, pause: Duration) -> Self {
        Self { quiet: 2 * pause, ..self }
    }
}

/// What one check found besides the phase.
#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    sessions: usize,
    are_sessions_busy: bool,
    is_checkpointer_busy: bool,
    has_archiver: bool,
}

/// Applies the limits to the results of the checks.
struct Patience {
    limits: ShutdownLimits,
    begun: Instant,
    pace: Pace,
    busy_at: Instant,
    sessions: usize,
    /// The phase without its measure of work, and when it began.
    phase: Option<(std::mem::Discriminant<Stopping>, Instant)>,
}

impl Patience {
    fn new(limits: ShutdownLimits, begun: Instant, now: Instant) -> Self {
        Self { limits, begun, pace: Pace::begin(now, WORK_LEAST), busy_at: now, sessions: 0, phase: None }
    }

    /// Returns the limit that the shutdown has exceeded, as a clause.
    fn exceeded(&mut self, seen: Stopping, activity: Activity, now: Instant) -> Option<String> {
        let (limits, kind) = (self.limits, std::mem::discriminant(&seen));
        self.phase.take_if(|(known, _)| *known != kind);
        let in_phase = now - self.phase.get_or_insert((kind, now)).1;
        let idle = self.pace.idle(seen, now);
        if activity.sessions < std::mem::replace(&mut self.sessions, activity.sessions)
            || activity.are_sessions_busy && now - self.begun < limits.sessions
            || activity.is_checkpointer_busy && idle < limits.sync
        {
            self.busy_at = now;
        }
        let over = |taken, limit, what: &str| (taken >= limit).then(|| format!("{what} {limit:.1?}"));
        let stalled = |idle, limit| over(idle, limit, "the shutdown made no progress for");
        match seen {
            Stopping::Writes(_) => stalled(idle.min(now - self.busy_at), limits.idle + limits.quiet),
            Stopping::Sends(_) => stalled(idle, limits.idle)
                .or_else(|| over(in_phase, limits.sending, "the WAL senders did not finish within")),
            Stopping::Archives if activity.has_archiver => {
                over(in_phase, limits.archiving, "the archiver did not finish within")
            }
            Stopping::Archives => over(in_phase, LEFT_MAX, "the last processes did not exit within"),
        }
    }
}

/// A fast shutdown that has been requested.
pub struct Shutdown<'s> {
    data_dir: &'s Path,
    postmaster: &'s Postmaster,
    limits: ShutdownLimits,
    begun: Instant,
    /// The postmaster's children when the shutdown began. It forks another one for each connection that it rejects.
    processes: BTreeSet<i32>,
    checkpointer_ticks: Option<u64>,
}

impl<'s> Shutdown<'s> {
    /// Requests a fast shutdown.
    pub fn request(
        data_dir: &'s Path,
        postmaster: &'s Postmaster,
        limits: ShutdownLimits,
    ) -> io::Result<Self> {
        postmaster.signal(Signal::INT)?;
        let (begun, processes) = (Instant::now(), children(postmaster.pid())?.into_iter().collect());
        Ok(Self { data_dir, postmaster, limits, begun, processes, checkpointer_ticks: None })
    }

    /// Waits until another program has requested a shutdown, and makes it a fast one.
    pub async fn take_over(
        data_dir: &'s Path,
        postmaster: &'s Postmaster,
        limits: ShutdownLimits,
    ) -> io::Result<Self> {
        let is_stopping = || {
            let text =
                pgfo_system::os::if_there(pgfo_system::limited::read(data_dir.join("postmaster.pid")))?;
            let status = text.as_deref().and_then(|text| text.split(|byte| *byte == b'\n').nth(STATUS_LINE));
            io::Result::Ok(status.is_some_and(|status| status.starts_with(b"stopping")))
        };
        while !postmaster.has_died()? && !is_stopping()? {
            sleep(CHECK_INTERVAL).await;
        }
        Self::request(data_dir, postmaster, limits)
    }

    /// Terminates these WAL senders. One whose socket is full needs a second signal, because it cannot send its last message.
    pub async fn terminate(&self, senders: &[i32]) -> io::Result<()> {
        let (mut left, until) = (senders.to_vec(), Instant::now() + EXIT_MAX);
        loop {
            left.retain(|pid| self.processes.contains(pid) && is_titled(*pid, &["walsender"]));
            if left.is_empty() || Instant::now() >= until {
                return Ok(());
            }
            left.iter().try_for_each(|pid| signal_member(self.data_dir, *pid, Signal::TERM).map(drop))?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the postmaster has exited, or returns the limit that the shutdown has exceeded.
    pub async fn overdue(&mut self) -> io::Result<Option<String>> {
        let mut seen_at = Instant::now();
        let (mut patience, mut delay) = (Patience::new(self.limits, self.begun, seen_at), FIRST_CHECK_DELAY);
        while !self.exits_within(delay).await? {
            let began = Instant::now();
            let checked = timeout(self.limits.unseen, Stopping::inspect(self.data_dir)).await;
            let checked = checked.unwrap_or_else(|_| Err("the data directory does not respond".to_owned()));
            let exceeded =
                match checked.and_then(|seen| Ok((seen, self.activity().map_err(|e| e.to_string())?))) {
                    Ok((seen, activity)) => {
                        seen_at = Instant::now();
                        patience.exceeded(seen, activity, seen_at)
                    }
                    Err(why) => (seen_at.elapsed() >= self.limits.unseen)
                        .then(|| format!("could not determine the progress of the shutdown: {why}")),
                };
            if exceeded.is_some() && !self.postmaster.has_died()? {
                return Ok(exceeded);
            }
            delay = (CHECK_COST_FACTOR * began.elapsed()).clamp(CHECK_INTERVAL, self.limits.idle / 2);
        }
        Ok(None)
    }

    /// Ends the shutdown within its limits. Each step is taken only if the one before hangs, and is passed to `warn`. The first two
    /// keep the shutdown clean, and with it the unlogged tables. Returns the reason for an immediate shutdown.
    pub async fn complete(mut self, mut warn: impl FnMut(String)) -> io::Result<Option<String>> {
        let (data_dir, postmaster) = (self.data_dir, self.postmaster);
        let Some(mut why) = self.overdue().await? else { return Ok(None) };
        // A WAL sender waits until its client has confirmed everything. The client resumes from its slot after the next start.
        if signal_children(data_dir, postmaster, "walsender", Signal::TERM)? > 0 {
            warn(format!("{why}: terminating the WAL senders"));
            let Some(still) = self.overdue().await? else { return Ok(None) };
            why = still;
        }
        warn(format!("{why}: requesting an immediate shutdown"));
        postmaster.signal(Signal::QUIT)?;
        if !self.exits_within(EXIT_MAX).await? {
            warn("the immediate shutdown hangs: killing the remaining processes".to_owned());
            signal_children(data_dir, postmaster, "", Signal::KILL)?;
            if !self.exits_within(EXIT_MAX).await? {
                postmaster.signal(Signal::KILL)?;
            }
        }
        Ok(Some(why))
    }

    fn activity(&mut self) -> io::Result<Activity> {
        let mut activity = Activity::default();
        for pid in children(self.postmaster.pid())?.into_iter().filter(|pid| self.processes.contains(pid)) {
            let Some(stat) = live_stat(pid)? else { continue };
            if is_titled(pid, &["checkpointer"]) {
                let ticks = cpu_ticks(&stat);
                let before = self.checkpointer_ticks.replace(ticks);
                let computes = before.is_some_and(|before| ticks >= before + TICKS_LEAST);
                activity.is_checkpointer_busy |= computes || stat.state == 'D';
            } else if is_titled(pid, &["archiver"]) {
                activity.has_archiver = true;
            } else if !is_titled(pid, &["walsender", "logger", "stats collector", "io worker"]) {
                // The logger and the statistics collector stay to the end, and rejected connections keep them busy.
                activity.are_sessions_busy |= matches!(stat.state, 'R' | 'D');
                activity.sessions += 1;
            }
        }
        Ok(activity)
    }

    async fn exits_within(&self, limit: Duration) -> io::Result<bool> {
        let mut wait = Wait::within(limit, POLL_INTERVAL);
        while !self.postmaster.has_died()? {
            if let Err(Expired) = wait.pause_async().await {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second in which a restart exceeds a limit, with one check per second.
    fn forced_after(activity: Activity, seen: impl Fn(u64) -> Stopping) -> Option<u64> {
        let begun = Instant::now();
        let mut patience = Patience::new(ShutdownLimits::RESTART, begun, begun);
        (0..1_000)
            .find(|at| patience.exceeded(seen(*at), activity, begun + Duration::from_secs(*at)).is_some())
    }

    #[test]
    fn no_activity_extends_a_phase_beyond_its_limit() {
        let quiet = Activity::default();
        let sessions = Activity { are_sessions_busy: true, ..quiet };
        let checkpointer = Activity { is_checkpointer_busy: true, ..quiet };
        assert_eq!(forced_after(quiet, |_| Stopping::Writes(0)), Some(2));
        assert_eq!(forced_after(sessions, |_| Stopping::Writes(0)), Some(31));
        assert_eq!(forced_after(checkpointer, |_| Stopping::Writes(0)), Some(61));
        assert_eq!(forced_after(quiet, |at| Stopping::Writes(at << 20)), None);
        assert_eq!(forced_after(sessions, |_| Stopping::Sends(0)), Some(2));
        assert_eq!(forced_after(quiet, |at| Stopping::Sends(at << 20)), Some(5));
        assert_eq!(forced_after(sessions, |_| Stopping::Archives), Some(1));
    }

    #[test]
    fn a_switchover_waits_for_ending_sessions_and_for_a_disk_that_was_slow_before() {
        let forced_after = |limits, sessions: fn(u64) -> usize| {
            let begun = Instant::now();
            let mut patience = Patience::new(limits, begun, begun);
            (0..1_000).find(|at| {
                let activity = Activity { sessions: sessions(*at), ..Activity::default() };
                patience.exceeded(Stopping::Writes(0), activity, begun + Duration::from_secs(*at)).is_some()
            })
        };
        let limits = ShutdownLimits::SWITCHOVER;
        assert_eq!(forced_after(limits, |_| 2_000), Some(3));
        assert_eq!(forced_after(limits, |at| 2_000_usize.saturating_sub(100 * at as usize)), Some(23));
        assert_eq!(forced_after(limits.after_checkpoint(Duration::from_secs(4)), |_| 0), Some(11));
    }
}
