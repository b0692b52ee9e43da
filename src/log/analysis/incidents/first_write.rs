//! Determines when a primary began to accept writes: after the order to promote it, and before the first report of that
//! promotion. The time of a notification must never be mistaken for the time of the event.

use super::clocks::tied;
use super::gathered::Gathered;
use crate::detection::What;
use pgfo_events::Term;

/// When a primary began to accept writes, in common time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Beginning {
    /// The primary accepted no writes before this time; `None` if unknown.
    pub(super) earliest: Option<i64>,
    /// The primary accepted writes by this time.
    pub(super) latest: i64,
}

/// Returns when the winner of a term began to accept writes, according to the logs of the clock group `number`.
pub(super) fn beginning(logs: &[Gathered], number: usize, won: Term) -> Option<Beginning> {
    let first = |is: fn(What) -> bool| {
        let first_of = |log: &Gathered| {
            let meant = log.kept.iter().find(|k| k.action.term == Some(won) && is(k.action.what))?;
            Some(log.at(meant.record.seq))
        };
        tied(logs, number).filter_map(first_of).min()
    };
    let latest =
        first(|what| matches!(what, What::Promoted { done: true } | What::Announced | What::Learned))?;
    // A vote is no bound, because its request may have arrived after the other voters had elected the winner.
    let earliest = first(|what| what == What::PromotionOrdered);
    Some(Beginning { earliest: earliest.filter(|at| *at <= latest), latest })
}
