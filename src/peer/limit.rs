//! Limits how often refusals are reported, so that an unknown client cannot fill the event log.

use crate::event::RefusedReason;
use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The same refusal of the same host is reported once in this interval. A misconfigured member retries every second, and so
/// remains visible.
const SAME_WINDOW: Duration = Duration::from_secs(60);

/// The number of reported refusals that are remembered. A host that causes more distinct refusals is limited by the token
/// bucket below.
const REMEMBERED_MAX: usize = 64;

/// The number of different refusals that may be reported in a burst. After that, one per second is reported.
const BURST_MAX: u32 = 10;

const REFILL_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct RefusalLimiter {
    logged: VecDeque<(IpAddr, RefusedReason, Instant)>,
    tokens: u32,
    refilled: Instant,
    suppressed: u64,
}

impl RefusalLimiter {
    pub(crate) const fn new(now: Instant) -> Self {
        Self { logged: VecDeque::new(), tokens: BURST_MAX, refilled: now, suppressed: 0 }
    }

    /// If this refusal may be reported, returns how many were suppressed before it. Otherwise returns `None`.
    pub(crate) fn admit(&mut self, now: Instant, remote: IpAddr, reason: &RefusedReason) -> Option<u64> {
        self.refill(now);
        while self.logged.front().is_some_and(|(_, _, at)| now.duration_since(*at) >= SAME_WINDOW) {
            self.logged.pop_front();
        }
        let repeated = self.logged.iter().any(|(ip, reported, _)| *ip == remote && reported == reason);
        if repeated || self.tokens == 0 {
            self.suppressed += 1;
            return None;
        }
        self.tokens -= 1;
        if self.logged.len() == REMEMBERED_MAX {
            self.logged.pop_front();
        }
        self.logged.push_back((remote, reason.clone(), now));
        Some(std::mem::take(&mut self.suppressed))
    }

    fn refill(&mut self, now: Instant) {
        let periods = now.duration_since(self.refilled).as_secs() / REFILL_EVERY.as_secs();
        if periods > 0 {
            let earned = u32::try_from(periods).unwrap_or(u32::MAX);
            self.tokens = self.tokens.saturating_add(earned).min(BURST_MAX);
            self.refilled = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::FrameError;

    #[test]
    fn repeats_and_floods_are_counted_not_reported() {
        let begin = Instant::now();
        let mut limiter = RefusalLimiter::new(begin);
        let ip = IpAddr::from([127, 0, 0, 1]);
        assert_eq!(limiter.admit(begin, ip, &RefusedReason::Overload), Some(0));
        assert_eq!(limiter.admit(begin, ip, &RefusedReason::Overload), None);
        let garbage = |bytes: u64| {
            RefusedReason::Handshake(FrameError::Oversized { bytes: 70_000 + bytes, bytes_max: 4096 })
        };
        // The first refusal that is reported includes the suppressed repeat in its count.
        let reported = (0..100).filter(|n| limiter.admit(begin, ip, &garbage(*n)).is_some()).count();
        assert_eq!(reported, 9);
        let later = begin + SAME_WINDOW;
        assert_eq!(limiter.admit(later, ip, &RefusedReason::Overload), Some(91));
    }
}
