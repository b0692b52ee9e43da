//! Determines which planned operation was in effect when an incident began: a pause or a restart. A pause that began later must
//! never be reported as having prevented a failover.

use super::clocks::tied;
use super::gathered::Gathered;
use super::incident::Incident;
use crate::analysis::span;
use crate::detection::What;
use pgfo_events::MemberId;
use pgfo_replay::Seq;
use pgfo_story::planned;
use serde::Serialize;

/// A clean shutdown that takes longer than this is not attributed to the restart.
const RESTART_NANOS: i64 = 60_000_000_000;

/// The operator's pause during which the primary went down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pause {
    pub by: String,
    pub reason: String,
    /// The end of the pause, in nanoseconds since the first sign of failure; `None` if it did not end within these logs.
    pub ended_ns: Option<i64>,
    pub words: String,
    /// Whether `pgfo restore` or `pgfo follow` has stopped the primary in this pause.
    #[serde(skip)]
    pub is_hold: bool,
}

pub(super) fn pause(logs: &[Gathered], incident: &Incident) -> Option<Pause> {
    let of_log = |log: &'_ Gathered| {
        let (before, after) =
            log.pauses.split_at(log.pauses.partition_point(|p| log.at(p.seq) <= incident.began));
        let held = before.last()?.planned.clone().filter(|held| held.pause.primary == incident.about.0)?;
        let ended = after.iter().find(|p| p.planned.is_none()).map(|p| log.at(p.seq) - incident.began);
        Some((held, ended))
    };
    let held = tied(logs, incident.tied).filter_map(of_log);
    let (held, ended_ns) = held.min_by_key(|(_, ended)| ended.unwrap_or(i64::MAX))?;
    let end = match (ended_ns, incident.winner) {
        (Some(after), _) => format!("the pause ended {} after the first sign of failure", span(after)),
        (None, Some(_)) => "the pause ended with the election".to_owned(),
        (None, None) if held.is_hold() => {
            "the cluster is still held at the end of these logs; `pgfo status` shows how to go on".to_owned()
        }
        (None, None) => {
            "the pause is still in effect at the end of these logs; end it with `pgfo resume`".to_owned()
        }
    };
    let words =
        format!("the cluster was paused {}, so there was no automatic failover; {end}", planned(&held));
    Some(Pause { by: held.by.clone(), reason: held.why.clone(), ended_ns, words, is_hold: held.is_hold() })
}

/// Returns whether the primary's PostgreSQL was stopped by `pgfo restart`.
pub(super) fn is_restart(logs: &[Gathered], incident: &Incident) -> bool {
    let mut own = tied(logs, incident.tied).filter(|log| log.me() == Some(incident.about.0));
    let is_pending = |log: &Gathered, seq: Seq| {
        let mut later =
            log.kept.iter().filter(|k| k.record.seq > seq && log.at(k.record.seq) < incident.began);
        let has_started = later.any(|k| matches!(k.action.what, What::PostmasterSeen { .. }));
        !has_started && (0..=RESTART_NANOS).contains(&(incident.began - log.at(seq)))
    };
    own.any(|log| log.restarts.iter().any(|seq| is_pending(log, *seq)))
}

/// Returns when the switchover was ordered and its target, if the incident is a switchover.
pub fn switchover_ordered(logs: &[Gathered], incident: &Incident) -> Option<(i64, MemberId)> {
    let (old, term) = incident.about;
    let reported = tied(logs, incident.tied).filter_map(|log| {
        let of_it = log.kept.iter().filter(|k| k.action.who == old && k.action.term == Some(term));
        let last = of_it.rev().find(|k| matches!(k.action.what, What::SwitchesOver(_) | What::GoesOn))?;
        Some((log.happened(last), last.action.what))
    });
    match reported.max_by_key(|(at, _)| *at)? {
        (at, What::SwitchesOver(to)) => Some((at, to)),
        _ => None,
    }
}
