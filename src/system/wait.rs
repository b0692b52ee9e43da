//! Bounds a wait for something that can only be polled. The caller checks first and then pauses, so the last check follows the
//! last pause.

use std::io;
use std::time::{Duration, Instant};

/// A wait has reached its limit. That proves neither success nor failure, because the awaited event may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the wait timed out, so the outcome is unknown")]
#[must_use]
pub struct Expired;

impl From<Expired> for io::Error {
    fn from(expired: Expired) -> Self {
        Self::new(io::ErrorKind::TimedOut, expired)
    }
}

/// The limit of a wait, and the interval between its checks.
#[derive(Debug)]
#[must_use]
pub struct Wait {
    bound: Bound,
    interval: Duration,
}

#[derive(Debug)]
enum Bound {
    Deadline(Instant),
    /// `idle` is the sum of the pauses since `work` changed. No clock is read, so that a frozen host causes no timeout.
    Progress {
        idle_max: Duration,
        idle: Duration,
        work: Option<u64>,
    },
}

impl Wait {
    pub fn until(deadline: impl Into<Instant>, interval: Duration) -> Self {
        Self { bound: Bound::Deadline(deadline.into()), interval }
    }

    pub fn within(limit: Duration, interval: Duration) -> Self {
        Self::until(Instant::now() + limit, interval)
    }

    /// Returns a wait that expires once [`Self::note_work`] has seen no change for `idle_max`.
    pub const fn while_progressing(idle_max: Duration, interval: Duration) -> Self {
        Self { bound: Bound::Progress { idle_max, idle: Duration::ZERO, work: None }, interval }
    }

    /// Takes a value that changes with any progress. Work that could not be measured may have changed. A deadline does not move.
    pub fn note_work(&mut self, now: Option<u64>) {
        if let Bound::Progress { idle, work, .. } = &mut self.bound
            && (now.is_none() || now != *work)
        {
            (*idle, *work) = (Duration::ZERO, now);
        }
    }

    /// Returns when the next check is due.
    pub(crate) fn next_check(&mut self) -> Result<Instant, Expired> {
        let now = Instant::now();
        match &mut self.bound {
            Bound::Deadline(deadline) if now < *deadline => Ok((now + self.interval).min(*deadline)),
            Bound::Progress { idle_max, idle, .. } if *idle < *idle_max => {
                *idle += self.interval;
                Ok(now + self.interval)
            }
            _ => Err(Expired),
        }
    }

    /// Blocks the thread until the next check is due.
    pub fn pause(&mut self) -> Result<(), Expired> {
        std::thread::sleep(self.next_check()?.saturating_duration_since(Instant::now()));
        Ok(())
    }

    pub async fn pause_async(&mut self) -> Result<(), Expired> {
        tokio::time::sleep_until(self.next_check()?.into()).await;
        Ok(())
    }

    /// Blocks the thread until `check` returns a value.
    pub fn poll<T>(mut self, mut check: impl FnMut() -> Option<T>) -> Result<T, Expired> {
        loop {
            match check() {
                Some(found) => return Ok(found),
                None => self.pause()?,
            }
        }
    }

    pub async fn poll_async<T>(mut self, mut check: impl AsyncFnMut() -> Option<T>) -> Result<T, Expired> {
        loop {
            match check().await {
                Some(found) => return Ok(found),
                None => self.pause_async().await?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn a_wait_checks_at_least_once_and_does_not_pause_beyond_its_deadline() {
        let day = Duration::from_secs(86_400);
        assert_eq!(Wait::within(Duration::ZERO, day).poll(|| Some(7)), Ok(7));
        assert_eq!(Wait::within(5 * TICK, day).poll(|| None::<()>), Err(Expired));
        assert_eq!(Wait::within(5 * TICK, day).poll_async(async || None::<()>).await, Err(Expired));
    }

    #[test]
    fn only_work_that_is_known_to_be_unchanged_ends_a_wait_for_progress() {
        let mut wait = Wait::while_progressing(2 * TICK, TICK);
        for work in [Some(1), Some(1), Some(2), None, None, None, Some(2), Some(2)] {
            wait.note_work(work);
            assert_eq!(wait.pause(), Ok(()));
        }
        wait.note_work(Some(2));
        assert_eq!(wait.pause(), Err(Expired));
    }
}
