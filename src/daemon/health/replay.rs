//! Measures from the heartbeats how fast each standby replays a large backlog, and reports a backlog that would make a failover
//! slow. A standby must replay all WAL that it has received before it accepts writes.

use pgfo_api::status::{FailoverTime, HealthFault, Member, REPLAY_BACKLOG_LARGE, bytes, seconds};
use pgfo_core::{BootNanos, MemberView, Nanos};
use pgfo_events::{Lsn, MemberId, PostgresState};
use pgfo_system::runbook::Heading;
use std::collections::{BTreeMap, VecDeque};

/// A speed is not estimated from a shorter observation.
const OBSERVED_MIN: Nanos = Nanos::from_millis(2_500);
/// The speed is the average over this time.
const OBSERVED_MAX: Nanos = Nanos::from_millis(15_000);
/// A replay that takes longer than this makes a failover slow.
const SLOW_MS: u64 = 10_000;

/// The recent replay positions of the standbys that have a large backlog. Any other standby waits for WAL part of the time, so its
/// progress says nothing about its speed.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplaySpeeds(BTreeMap<MemberId, VecDeque<(BootNanos, Lsn)>>);

/// How long a standby needs for its backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Estimate {
    Millis(u64),
    NotMeasuredYet,
    NoProgress,
}

/// Returns the WAL that a standby has received and not replayed.
pub(crate) fn backlog(postgres: &PostgresState) -> Option<u64> {
    let replayed = postgres.replayed.filter(|_| postgres.in_recovery == Some(true))?;
    Some(postgres.received.map_or(0, |received| received.bytes_since(replayed)))
}

impl ReplaySpeeds {
    pub(crate) fn hear(&mut self, member: MemberId, postgres: Option<&PostgresState>, now: BootNanos) {
        let behind = postgres.filter(|it| backlog(it).is_some_and(|bytes| bytes > REPLAY_BACKLOG_LARGE));
        let Some(replayed) = behind.and_then(|it| it.replayed) else {
            self.0.remove(&member);
            return;
        };
        let samples = self.0.entry(member).or_default();
        samples.retain(|(at, earlier)| now.nanos_since(*at) <= OBSERVED_MAX.0 && *earlier <= replayed);
        samples.push_back((now, replayed));
    }

    fn estimate(&self, member: MemberId, backlog: u64) -> Estimate {
        if backlog <= REPLAY_BACKLOG_LARGE {
            return Estimate::Millis(0);
        }
        let ends = self.0.get(&member).and_then(|samples| samples.front().zip(samples.back()));
        let span =
            ends.map(|(first, last)| (Nanos(last.0.nanos_since(first.0)), last.1.bytes_since(first.1)));
        match span.filter(|(observed, _)| *observed >= OBSERVED_MIN) {
            None => Estimate::NotMeasuredYet,
            Some((_, 0)) => Estimate::NoProgress,
            Some((observed, replayed)) => {
                Estimate::Millis(backlog.saturating_mul(observed.as_millis()) / replayed)
            }
        }
    }

    /// Returns how long writes would stop if the primary's host failed now: its lease runs out, and the successor replays.
    pub(crate) fn failover_time(&self, view: &MemberView, id: MemberId, successor: &Member) -> FailoverTime {
        let replay_backlog_bytes = successor.replay_backlog_bytes.unwrap_or(0);
        let expected_ms = match self.estimate(id, replay_backlog_bytes) {
            Estimate::Millis(replay) => Some(view.settings.lease_duration.as_millis().saturating_add(replay)),
            Estimate::NotMeasuredYet | Estimate::NoProgress => None,
        };
        FailoverTime { successor: successor.name.clone(), replay_backlog_bytes, expected_ms }
    }

    /// Returns the finding about a standby whose promotion would be slow. It is a fault only for the predicted successor.
    pub(crate) fn finding(&self, id: MemberId, standby: &Member, is_successor: bool) -> Option<HealthFault> {
        let (name, backlog) = (&standby.name, standby.replay_backlog_bytes?);
        let speed = match self.estimate(id, backlog) {
            Estimate::Millis(ms) if ms > SLOW_MS => format!("which takes about {}", seconds(ms)),
            Estimate::NoProgress => "and its replay makes no progress".to_owned(),
            Estimate::Millis(_) | Estimate::NotMeasuredYet => return None,
        };
        let effect = if is_successor { "a failover now" } else { "a failover to it" };
        let what = format!(
            "{name} has {} of WAL to replay, {speed}, so {effect} would be slow; check its disk, and whether a query \
             or a pause holds up its replay",
            bytes(backlog)
        );
        Some(HealthFault::new(Heading::ReplayBacklog, what).about(name))
    }
}
