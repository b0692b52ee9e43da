//! The faults that put a running PostgreSQL instance under pressure: bursts of WAL, a slow replay, and clients that take every
//! connection.

use crate::testbed::{Node, Session, Signal};
use rustix::io::Errno;
use rustix::process::pidfd_send_signal;
use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{Scope, ScopedJoinHandle, sleep};
use std::time::Duration;

/// The role of the clients that take every connection.
const ROLE: &str = "crowd";
pub(super) const CREATE: &str = "CREATE ROLE crowd LOGIN";
/// The workload and the harness log in as the superuser, so that the crowd cannot lock them out. The reserved connections
/// suffice for them and the local daemon.
pub(super) const SETTINGS: &str = "max_connections = 44\nsuperuser_reserved_connections = 16";
/// The crowd has at most this many live sessions. Older ones have ended.
const SESSIONS_MAX: usize = 40;
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);

/// The smallest size that a WAL store can have.
pub(super) const STORE: &str = "size_max = \"64MB\"";
/// Writes more WAL than the store holds, in records that cost almost nothing to replay. It commits nothing, so it never waits.
pub(super) const FILL_STORE: &str =
    "SELECT pg_logical_emit_message(false, 'ballast', repeat('x', 1 << 20)) FROM generate_series(1, 66)";
/// Writes about 10 MB of WAL in small records.
pub(super) const BACKLOG: &str = "BEGIN; CREATE TABLE ballast AS SELECT generate_series(1, 150000); ROLLBACK";

/// A slow replay runs for this time, and then stands still for [`REPLAY_STOPS`].
const REPLAY_RUNS: Duration = Duration::from_millis(4);
const REPLAY_STOPS: Duration = Duration::from_millis(60);

/// A thread that keeps up a fault until this value is dropped or ended.
pub(super) struct Pressure<'s> {
    stop: Sender<()>,
    thread: ScopedJoinHandle<'s, std::io::Result<()>>,
}

impl<'s> Pressure<'s> {
    /// Lets a startup process run for only a small part of the time, as on a slow disk.
    pub(super) fn slow_replay(scope: &'s Scope<'s, '_>, startup: OwnedFd) -> Self {
        Self::start(scope, move |stop| {
            let cycle = || -> Result<bool, Errno> {
                sleep(REPLAY_RUNS);
                pidfd_send_signal(&startup, Signal::STOP)?;
                let goes_on = lasts(stop, REPLAY_STOPS);
                pidfd_send_signal(&startup, Signal::CONT).map(|()| goes_on)
            };
            loop {
                match cycle() {
                    Ok(true) => {}
                    // The process exits at a promotion or a shutdown.
                    Ok(false) | Err(Errno::SRCH) => return Ok(()),
                    Err(errno) => return Err(errno.into()),
                }
            }
        })
    }

    /// Takes every connection that is not reserved, also after a restart. Returns once PostgreSQL has refused one.
    pub(super) fn exhaust_connections(scope: &'s Scope<'s, '_>, node: &'s Node) -> Self {
        let mut sessions: VecDeque<Session> = VecDeque::new();
        let mut fill = move || {
            for session in (0..SESSIONS_MAX).map_while(|_| node.session_as(ROLE).ok()) {
                sessions.push_front(session);
                sessions.truncate(SESSIONS_MAX);
            }
        };
        fill();
        Self::start(scope, move |stop| {
            while lasts(stop, RECONNECT_PAUSE) {
                fill();
            }
            Ok(())
        })
    }

    /// Ends the fault, and returns when it is over.
    pub(super) fn end(self) -> std::io::Result<()> {
        drop(self.stop);
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn start(
        scope: &'s Scope<'s, '_>,
        keep_up: impl FnOnce(&Receiver<()>) -> std::io::Result<()> + Send + 's,
    ) -> Self {
        let (stop, stopped) = channel();
        Self { stop, thread: scope.spawn(move || keep_up(&stopped)) }
    }
}

/// Waits for `time`, and returns whether the fault still lasts.
fn lasts(stop: &Receiver<()>, time: Duration) -> bool {
    stop.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
}
