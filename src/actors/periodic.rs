//! Aligns the daemon's periodic checks with its heartbeat. Most of an idle daemon's CPU time is the cost of waking up, so the
//! checks share the heartbeat's wake-up instead of causing their own.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

thread_local! {
    /// The instant of a recent heartbeat and the heartbeat interval. All actors run on one thread.
    static HEARTBEAT: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Records that a heartbeat was due at `due`, and that the following ones are `interval` apart.
pub(super) fn note_heartbeat(due: Instant, interval: Duration) {
    HEARTBEAT.set(Some((due, interval)));
}

/// Sleeps for about `period`: until the nearest heartbeat, unless heartbeats are further apart than that.
pub async fn sleep_about(period: Duration) {
    sleep_until(aligned(Instant::now(), period, HEARTBEAT.get())).await;
}

fn aligned(now: Instant, period: Duration, heartbeat: Option<(Instant, Duration)>) -> Instant {
    let Some((beat, interval)) = heartbeat.filter(|(_, interval)| !interval.is_zero() && *interval <= period)
    else {
        return now + period;
    };
    let beats = ((now + period + interval / 2) - beat).as_nanos() / interval.as_nanos();
    u32::try_from(beats).map_or(now + period, |beats| beat + interval * beats)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_ends_at_the_nearest_heartbeat() {
        let (beat, ms) = (Instant::now(), Duration::from_millis);
        let end =
            |now, period, interval| aligned(beat + ms(now), ms(period), Some((beat, ms(interval)))) - beat;
        assert_eq!(end(3, 1_000, 1_000), ms(1_000));
        assert_eq!(end(700, 1_000, 1_000), ms(2_000));
        assert_eq!(end(30, 5_000, 200), ms(5_000));
        assert_eq!(end(30, 1_000, 3_000), ms(1_030), "slow heartbeats do not delay a check");
        assert_eq!(aligned(beat, ms(1_000), None), beat + ms(1_000));
    }
}
