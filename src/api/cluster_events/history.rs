//! Reads past events from the event log. The functions block.

use super::derive::Deriver;
use crate::events::ClusterEvent;
use pgfo_config::Config;
use pgfo_events::{Event, Record};
use pgfo_log::analysis::time;
use pgfo_log::retention::{LEAD_NANOS, open_after};
use pgfo_log::{Damage, EventLog, ReadError};
use pgfo_replay::{Seq, WallNanos};
use std::collections::VecDeque;

/// The events that were found, and the damage that ended the search early.
#[derive(Debug, Default)]
pub struct Found {
    pub events: VecDeque<ClusterEvent>,
    pub damage: Option<Damage>,
}

/// Returns the last `count` events of `records` for which `is_wanted` holds.
pub fn collect(
    records: impl Iterator<Item = Result<Record, Damage>>,
    deriver: &mut Deriver,
    count: usize,
    is_wanted: impl Fn(&ClusterEvent) -> bool,
) -> Found {
    let mut found = Found::default();
    for record in records {
        match record {
            Ok(record) => found.events.extend(deriver.derive(&record).into_iter().filter(&is_wanted)),
            Err(damage) => found.damage = Some(damage),
        }
        while found.events.len() > count {
            found.events.pop_front();
        }
    }
    found
}

/// Returns the first flushed record that was written at `since` or later, assuming that the clock was not set back.
pub fn first_since(log: &EventLog<Event>, since: WallNanos) -> Seq {
    let (mut low, mut high) = (1, log.flushed().0 + 1);
    while low < high {
        let middle = low + (high - low) / 2;
        match log.records(Seq(middle)).next() {
            Some(Ok(record)) if record.wall.0 < since.0 => low = record.seq.0.max(middle) + 1,
            // The caller meets the damage when it reads the records.
            _ => high = middle,
        }
    }
    Seq(low)
}

/// Returns the last `count` events since a time, from the log of a daemon that is not running.
///
/// # Errors
/// Returns an error if there is no log, or if it cannot be copied.
pub fn of_stopped_daemon(config: &Config, count: usize, since: WallNanos) -> Result<Found, ReadError> {
    let unwanted_until = since.0.saturating_sub(LEAD_NANOS);
    let records = open_after(&config.log.directory, |period| period.ended.0 < unwanted_until)?;
    let since = time(since);
    Ok(collect(records, &mut Deriver::new(config.settings()), count, |event| event.time >= since))
}
