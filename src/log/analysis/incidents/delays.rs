//! Measures the message delay between members from their logs, and finds the periods in which a member was stalled. A host that
//! got no CPU time must never be mistaken for a slow network.

use super::clocks::messages;
use super::gathered::Gathered;
use pgfo_core::Nanos;
use pgfo_events::MemberId;
use std::collections::BTreeSet;

/// A running member records something at every heartbeat. A member whose next record is late by more than this was stalled.
const LATE_NANOS: i64 = 500_000_000;

/// A period in which a member recorded nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Still {
    /// The common time of the last record before the period.
    pub from: i64,
    /// The common time of the first record after the period.
    pub to: i64,
    /// True if the daemon was restarted, false if the same process continued.
    pub is_restart: bool,
}

impl Still {
    /// Returns whether this period may have delayed something that lasted from `from` to `to`.
    pub const fn touches(&self, from: i64, to: i64) -> bool {
        from <= self.to && self.from < to
    }
}

/// Returns the periods in which this member was stalled, in order. The whole log must have been read.
pub fn stills(log: &Gathered) -> Vec<Still> {
    let heartbeat = log.settings().map_or(0, |s| s.heartbeat_interval.0);
    let longest = i64::try_from(heartbeat).unwrap_or(i64::MAX).saturating_add(LATE_NANOS);
    let mut before: Option<i64> = None;
    let mut stills = Vec::new();
    for (seq, to) in log.times() {
        if let Some(from) = before.filter(|from| to - from > longest) {
            let is_restart = log.audit().processes.iter().any(|(begins, _)| *begins == seq);
            stills.push(Still { from, to, is_restart });
        }
        before = Some(to);
    }
    stills
}

/// Returns the 95th percentile of the message delay while both members were running, or `None` if these logs exchanged no
/// message.
pub fn usual_delay(logs: &[Gathered]) -> Option<Nanos> {
    let stills: Vec<Vec<Still>> = logs.iter().map(stills).collect();
    let mut took: Vec<(MemberId, MemberId, u64)> = Vec::new();
    for message in messages(logs) {
        let ((from, sent), (to, received)) = (message.sent, message.received);
        let (sent, received) = (logs[from].at(sent), logs[to].at(received));
        let Some((sender, receiver)) = logs[from].me().zip(logs[to].me()) else { continue };
        let waited = |log: usize| {
            // Find the first stall that did not end before the message was sent.
            let next = stills[log].partition_point(|still| still.to < sent);
            stills[log].get(next).is_some_and(|still| still.touches(sent, received))
        };
        if let Ok(nanos) = u64::try_from(received - sent)
            && !waited(from)
            && !waited(to)
        {
            took.push((sender, receiver, nanos));
        }
    }
    // Messages in only one direction cannot distinguish a delay from a clock that is ahead.
    let links: BTreeSet<(MemberId, MemberId)> = took.iter().map(|(from, to, _)| (*from, *to)).collect();
    let both_ways = took.iter().filter(|(from, to, _)| links.contains(&(*to, *from)));
    let mut took: Vec<u64> = both_ways.map(|(.., nanos)| *nanos).collect();
    took.sort_unstable();
    let last = took.len().checked_sub(1)?;
    took.get(last * 95 / 100).copied().map(Nanos)
}
