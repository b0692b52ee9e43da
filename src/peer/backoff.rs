//! The delays between connection attempts. They are short at first, bounded, and randomized so that members do not retry in
//! step.

use std::time::Duration;

/// The longest first delay. A restarted peer is found again within this time.
pub(crate) const PAUSE_FIRST_MAX: Duration = Duration::from_millis(100);

/// The longest delay. A recovered network is detected within this time.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The upper bound of the next delay. Each delay is drawn from the upper half of that range.
#[derive(Debug)]
pub(crate) struct Backoff {
    ceiling: Duration,
}

impl Backoff {
    pub(crate) const fn new() -> Self {
        Self { ceiling: PAUSE_FIRST_MAX }
    }

    pub(crate) const fn reset(&mut self) {
        self.ceiling = PAUSE_FIRST_MAX;
    }

    /// Returns a delay and increases the next one.
    pub(crate) fn pause(&mut self) -> Duration {
        let ceiling_us = u64::try_from(self.ceiling.as_micros()).unwrap_or(u64::MAX);
        self.ceiling = (self.ceiling * 2).min(PAUSE_MAX);
        Duration::from_micros(rand::random_range(ceiling_us / 2..=ceiling_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_start_short_and_stay_bounded() {
        let mut backoff = Backoff::new();
        let first = backoff.pause();
        assert!(first >= PAUSE_FIRST_MAX / 2 && first <= PAUSE_FIRST_MAX);
        for _ in 0..20 {
            assert!(backoff.pause() <= PAUSE_MAX);
        }
        assert!(backoff.pause() >= PAUSE_MAX / 2);
        backoff.reset();
        assert!(backoff.pause() <= PAUSE_FIRST_MAX);
    }
}
