//! Owns how long messages take between members, as their logs show it, and when a member stood still. It must never take
//! a host that got no time for a slow network.

use super::clocks::messages;
use super::gathered::Gathered;
use crate::core::Nanos;
use crate::events::MemberId;
use std::collections::BTreeSet;

/// A running member records something with each heartbeat; one that is later than this by so much stood still.
const LATE_NANOS: i64 = 500_000_000;

/// A time in which a member recorded nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Still {
    /// Common time of its last record before.
    pub from: i64,
    /// Common time of its first record behind.
    pub to: i64,
    /// Whether its daemon was started anew, instead of going on.
    pub is_restart: bool,
}

impl Still {
    /// Returns whether something from `from` to `to` may have waited for this member.
    pub const fn touches(&self, from: i64, to: i64) -> bool {
        from <= self.to && self.from < to
    }
}

/// Returns when this member stood still, in order.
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

/// Returns what 95 of 100 messages took at most while both ends ran; `None` without a message between these logs.
pub fn usual_delay(logs: &[Gathered]) -> Option<Nanos> {
    let stills: Vec<Vec<Still>> = logs.iter().map(stills).collect();
    let mut took: Vec<(MemberId, MemberId, u64)> = Vec::new();
    for message in messages(logs) {
        let ((from, sent), (to, received)) = (message.sent, message.received);
        let (sent, received) = (logs[from].at(sent), logs[to].at(received));
        let Some((sender, receiver)) = logs[from].me().zip(logs[to].me()) else { continue };
        let waited = |log: usize| {
            // The first that did not end before it was sent.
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
    // One way alone can't tell a delay from a clock that is ahead.
    let links: BTreeSet<(MemberId, MemberId)> = took.iter().map(|(from, to, _)| (*from, *to)).collect();
    let both_ways = took.iter().filter(|(from, to, _)| links.contains(&(*to, *from)));
    let mut took: Vec<u64> = both_ways.map(|(.., nanos)| *nanos).collect();
    took.sort_unstable();
    let last = took.len().checked_sub(1)?;
    took.get(last * 95 / 100).copied().map(Nanos)
}
