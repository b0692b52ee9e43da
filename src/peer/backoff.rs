//! The delays between connection attempts. They are short at first, bounded, and randomized so that members do not retry in
//! step.

use std::time::{Duration, Instant};

/// The longest first delay. A restarted peer is found again within this time.
pub(crate) const PAUSE_FIRST_MAX: Duration = Duration::from_millis(100);

/// The longest delay.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The longest delay while the peer has been unreachable for less than `BLIP_MAX`. Such an attempt costs one packet.
const PAUSE_IN_BLIP_MAX: Duration = Duration::from_millis(200);
const BLIP_MAX: Duration = Duration::from_secs(60);

/// The upper bound of the next delay. Each delay is drawn from the upper half of that range.
#[derive(Debug)]
pub(crate) struct Backoff {
    ceiling: Duration,
    since: Instant,
}

impl Backoff {
    pub(crate) fn new() -> Self {
        Self { ceiling: PAUSE_FIRST_MAX, since: Instant::now() }
    }

    pub(crate) fn reset(&mut self) {
        *self = Self::new();
    }

    /// Returns the delay after a session or a refusal, and increases the next one.
    pub(crate) fn pause(&mut self) -> Duration {
        let pause = draw(self.ceiling);
        self.ceiling = (self.ceiling * 2).min(PAUSE_MAX);
        pause
    }

    /// Returns the delay after an attempt that did not reach the peer. The time since the attempt `began` counts toward the
    /// delay, so that the connection requests to a silent network follow each other without a gap.
    pub(crate) fn pause_unreachable(&self, began: Instant) -> Duration {
        let ceiling = if began < self.since + BLIP_MAX { PAUSE_IN_BLIP_MAX } else { PAUSE_MAX };
        draw(ceiling).saturating_sub(began.elapsed())
    }
}

fn draw(ceiling: Duration) -> Duration {
    rand::random_range(ceiling / 2..=ceiling)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_peer_is_tried_often_only_at_first() {
        let (backoff, now) = (Backoff::new(), Instant::now());
        assert!(backoff.pause_unreachable(now) <= PAUSE_IN_BLIP_MAX);
        assert!(backoff.pause_unreachable(now + BLIP_MAX) >= PAUSE_MAX / 2);
        assert_eq!(backoff.pause_unreachable(now - PAUSE_MAX), Duration::ZERO);
    }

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
