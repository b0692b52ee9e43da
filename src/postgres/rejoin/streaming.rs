//! Waits for a standby to stream from its new primary. A rejoin is complete only at that point.

use super::Job;
use super::error::RejoinError;
use super::primary::Primary;
use super::tools::Tools;
use pgfo_system::wait::{Expired, Wait};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const STATE_QUERY: &str = "SELECT coalesce(w.status, 'stopped'), w.received_tli, coalesce(pg_last_wal_replay_lsn() >= $, false), \
    pg_last_wal_replay_lsn() FROM (VALUES (1)) AS v LEFT JOIN pg_stat_wal_receiver w ON true";

/// Waits until the local standby streams the primary's timeline and has replayed up to the start of that timeline. Returns the
/// timeline, or the last observed state after a timeout. Fails if the primary is lost, because the next run has to plan again.
pub fn await_streaming(job: &Job, until: Instant) -> Result<Result<u32, String>, RejoinError> {
    let tools = Tools::new(&job.bin_dir)?;
    let mut primary = Primary::open(&tools, job)?;
    let (timeline, _) = primary.position()?;
    let begin = primary.history(timeline)?.last().map_or(pgfo_events::Lsn(0), |line| line.begin);
    let sql = STATE_QUERY.replace('$', &format!("'{begin}'::pg_lsn"));
    loop {
        let seen = match tools.open(&job.local).and_then(|link| tools.rows(&link, &sql)) {
            Ok(rows) => {
                let row: Vec<String> = rows.into_iter().flatten().map(Option::unwrap_or_default).collect();
                if row.first().is_some_and(|status| status == "streaming")
                    && row.get(1) == Some(&timeline.to_string())
                    && row.get(2).is_some_and(|reached| reached == "t")
                {
                    return Ok(Ok(timeline.0));
                }
                let at = row.get(3).map_or("", String::as_str);
                format!(
                    "the status of its WAL receiver is \"{}\"; WAL was replayed up to {at}",
                    row.first().map_or("", String::as_str)
                )
            }
            Err(why) => why,
        };
        if let Err(Expired) = Wait::until(until, POLL_INTERVAL).pause() {
            return Ok(Err(seen));
        }
        if primary.position().is_err() {
            primary = Primary::open(&tools, job).map_err(|why| RejoinError::Unreachable(why.to_string()))?;
            if primary.position()?.0 != timeline {
                let why = format!(
                    "{} has begun a new timeline in the meantime: run `pgfo rejoin` again",
                    job.primary
                );
                return Err(RejoinError::Failed(why));
            }
        }
    }
}
