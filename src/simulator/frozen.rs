//! Tracks the suspension of a host, a daemon or a PostgreSQL instance, which may be suspended again before it resumes. This
//! module does not know the events that wait for the suspension to end.

use super::time::SimNanos;

/// The end of a suspension.
#[derive(Clone, Copy, Debug, Default)]
pub struct Frozen {
    pub until: SimNanos,
    /// The time until which new events are held back. Events wait from the end of one suspension to the end of the next, which
    /// preserves their order.
    next: SimNanos,
}

impl Frozen {
    /// Extends the suspension to `until`, unless it already lasts longer.
    pub fn extend(&mut self, now: SimNanos, until: SimNanos) {
        if now >= self.next {
            self.next = if now < self.until { self.until } else { until };
        }
        self.until = self.until.max(until);
    }

    /// Returns the time until which an event that arrives now is first held back. The time is in the past if the process is
    /// running.
    pub fn holds_until(&self, now: SimNanos) -> SimNanos {
        if now < self.next { self.next } else { self.until }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_waits_stays_in_order_however_often_it_is_stopped() {
        let mut f = Frozen::default();
        f.extend(SimNanos(1), SimNanos(10));
        assert_eq!(f.holds_until(SimNanos(2)), SimNanos(10));
        // After a second suspension, new events join the waiting ones and move with them to the second end.
        f.extend(SimNanos(3), SimNanos(20));
        assert_eq!((f.holds_until(SimNanos(4)), f.until), (SimNanos(10), SimNanos(20)));
        assert_eq!(f.holds_until(SimNanos(10)), SimNanos(20));
        f.extend(SimNanos(12), SimNanos(30));
        assert_eq!(f.holds_until(SimNanos(13)), SimNanos(20));
        assert_eq!(f.holds_until(SimNanos(20)), SimNanos(30));
        assert!(f.holds_until(SimNanos(30)) <= SimNanos(30));
        // A shorter suspension within a longer one.
        let mut f = Frozen::default();
        f.extend(SimNanos(1), SimNanos(10));
        f.extend(SimNanos(2), SimNanos(5));
        assert_eq!((f.holds_until(SimNanos(3)), f.until), (SimNanos(10), SimNanos(10)));
    }
}
