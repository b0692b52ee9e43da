//! Determines when a primary began to accept writes. Only its own daemon sees that moment. Without that daemon's log, the other
//! logs give an earliest and a latest time. The time of a notification must never be mistaken for the time of the event.

use super::clocks::tied;
use super::gathered::{Gathered, Kept, heartbeats};
use crate::detection::What;
use pgfo_events::{Event, Observation, Term};
use pgfo_replay::Seq;

/// Records that are closer together than this count as simultaneous.
const AT_ONCE_NANOS: i64 = 20_000_000;

/// When a primary began to accept writes, in common time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beginning {
    /// The primary accepted no writes before this time; `None` if unknown.
    pub(super) earliest: Option<i64>,
    /// The primary accepted writes by this time.
    pub(super) latest: i64,
}

/// Returns when the winner of a term began to accept writes, according to the logs of the clock group `number`.
pub(super) fn beginning<'a>(logs: &'a [Gathered], number: usize, won: Term) -> Option<Beginning> {
    let find = |is: fn(&Kept) -> bool| {
        let first_of = |log: &'a Gathered| {
            let meant = log.kept.iter().find(|k| k.action.term == Some(won) && is(k))?;
            Some((log.at(meant.record.seq), log, meant.record.seq))
        };
        tied(logs, number).filter_map(first_of).min_by_key(|(at, ..)| *at)
    };
    if let Some((at, log, seq)) = find(is_report) {
        return Some(Beginning { earliest: Some(silent_since(log, seq).unwrap_or(at)), latest: at });
    }
    let first = |is| find(is).map(|(at, ..)| at);
    let latest =
        first(|k| matches!(k.action.what, What::Promoted { done: true } | What::Announced | What::Learned))?;
    // The promotion followed the order to promote, and that order followed the first vote.
    let earliest = first(|k| k.action.what == What::PromotionOrdered)
        .or_else(|| first(|k| matches!(k.action.what, What::Voted { .. })));
    Some(Beginning { earliest: earliest.filter(|at| *at <= latest), latest })
}

/// Returns whether the record is the local daemon's observation that the promotion completed.
fn is_report(kept: &Kept) -> bool {
    kept.action.what == What::Promoted { done: true }
        && matches!(kept.record.event, Event::Observed(Observation::PromotionCompleted { .. }))
}

/// Returns the start of the gap in a log before a record and the records simultaneous with it, if the gap is long enough to
/// suggest a stalled daemon. A stalled daemon observes the events of the gap late and all at once.
fn silent_since(log: &Gathered, seq: Seq) -> Option<i64> {
    let longest = heartbeats(log.settings()?, 1) / 2;
    let times: Vec<i64> = log.times().take_while(|(at, _)| *at <= seq).map(|(_, time)| time).collect();
    let silence = times.windows(2).rfind(|two| two[1] - two[0] > AT_ONCE_NANOS)?;
    (silence[1] - silence[0] > longest).then_some(silence[0])
}
