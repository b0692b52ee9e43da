//! Tracks whether a session misses its keepalives. That distinguishes a session that ends in an outage from one that a member closes.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

/// The time between two additional keepalives during a silence. It equals TCP's shortest retransmission timeout.
const CHECKS_APART: Duration = Duration::from_millis(200);

/// The gaps between the frames that one session receives. The session writes this state, and the hub reads it.
#[derive(Clone)]
pub(crate) struct Silence {
    /// A longer gap is a silence.
    gap_max: Duration,
    times: Arc<Mutex<Times>>,
    check: Arc<Notify>,
}

struct Times {
    last_frame: Instant,
    silence_ended: Option<Instant>,
}

impl Silence {
    /// The other side sends a frame at least once per `keepalive`, which may arrive slightly late.
    pub(crate) fn new(keepalive: Duration) -> Self {
        let times = Times { last_frame: Instant::now(), silence_ended: None };
        Self {
            gap_max: keepalive + keepalive / 10,
            times: Arc::new(Mutex::new(times)),
            check: Arc::default(),
        }
    }

    pub(crate) fn note_frame(&self) {
        let (mut times, now) = (self.times(), Instant::now());
        if now.duration_since(times.last_frame) > self.gap_max {
            times.silence_ended = Some(now);
        }
        times.last_frame = now;
    }

    /// Runs while the session waits for a frame, and requests keepalives once that frame is overdue. A kernel that has given the
    /// connection up does not announce that, but answers a keepalive with a reset.
    pub(crate) async fn request_checks(&self) -> Infallible {
        sleep(self.gap_max).await;
        loop {
            self.check.notify_one();
            sleep(CHECKS_APART).await;
        }
    }

    pub(crate) async fn check_requested(&self) {
        self.check.notified().await;
    }

    pub(crate) fn is_ongoing(&self) -> bool {
        self.times().last_frame.elapsed() > self.gap_max
    }

    /// Returns whether a silence is ongoing or has just ended. When the network returns, a connection that the other side has
    /// closed meanwhile may still deliver its last frames.
    pub(crate) fn is_recent(&self) -> bool {
        self.is_ongoing() || self.times().silence_ended.is_some_and(|at| at.elapsed() < self.gap_max)
    }

    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
