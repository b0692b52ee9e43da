//! Waits for a new standby for as long as it catches up. PostgreSQL streams only after it has replayed all WAL that was written
//! during the copy, which can take hours.

use pgfo_api::status::StatusReport;
use pgfo_config::Config;
use pgfo_host::exit::Refusal;
use pgfo_operations::client::await_status;
use pgfo_postgres::recovering_segment;
use pgfo_system::wait::{Expired, Wait};
use std::time::Duration;

const STALL_MAX: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The best figures so far. Replay alone is no progress, because a standby that cannot stream may follow the archive forever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Reached {
    /// The segment in recovery, while the standby grants no session.
    segment: Option<u64>,
    lag_bytes: Option<u64>,
}

impl Reached {
    fn with(self, segment: Option<u64>, lag_bytes: Option<u64>) -> Self {
        Self {
            segment: self.segment.max(segment),
            lag_bytes: self.lag_bytes.into_iter().chain(lag_bytes).min(),
        }
    }
}

/// Polls the daemon until `is_done` accepts its status, or until the local standby has not caught up any further for [`STALL_MAX`].
pub(super) fn await_report(
    config: &Config,
    mut is_done: impl FnMut(&StatusReport) -> Result<(), String>,
) -> Result<(), Refusal> {
    // A hung daemon makes each attempt long, so the limit is a deadline that progress renews.
    let (mut wait, mut reached) = (Wait::within(STALL_MAX, POLL_INTERVAL), Reached::default());
    loop {
        let before = reached;
        let attempt = await_status(config, Duration::ZERO, |report| {
            let own = report.members.iter().find(|member| member.name == config.node.name);
            if let Some((own, postgres)) = own.zip(config.postgres.as_ref()) {
                // Progress that cannot be observed does not renew the deadline.
                let observe = || recovering_segment(&postgres.data_directory).ok().flatten();
                reached = reached.with(own.replay_lsn.is_none().then(observe).flatten(), own.lag_bytes);
            }
            is_done(report)
        });
        let Err(pending) = attempt else { return Ok(()) };
        if reached != before {
            wait = Wait::within(STALL_MAX, POLL_INTERVAL);
        }
        wait.pause().map_err(|Expired| pending)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_segment_or_the_smallest_lag_so_far_is_progress() {
        let reached = Reached::default().with(Some(7), None).with(None, Some(500));
        for (segment, lag_bytes) in [(None, None), (Some(6), None), (Some(7), None), (None, Some(900))] {
            assert_eq!(reached.with(segment, lag_bytes), reached);
        }
        assert_ne!(reached.with(Some(8), None), reached);
        assert_ne!(reached.with(None, Some(499)), reached);
    }
}
