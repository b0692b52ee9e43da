//! Finds how many committed transactions an incident lost, as a member counted them in its WAL.

use super::gathered::{Counted, Gathered};
use super::incident::Incident;
use crate::detection::What;
use pgfo_events::loss::Count;
use pgfo_events::rejoin::{News, Outcome, Plan, RejoinReport};
use pgfo_events::{Event, Lsn, MemberId, Message, Observation, Record};

/// Returns the counts that a record of the member `me` holds.
pub(super) fn in_record(record: &Record, me: MemberId) -> Vec<Counted> {
    let seq = record.seq;
    let reported = |member: MemberId, report: &RejoinReport| {
        let (News::Plan(Plan { loss: Some(loss), .. }) | News::Result(Outcome { loss: Some(loss), .. })) =
            &report.news
        else {
            return None;
        };
        let count = match loss.missing {
            Some(_) => Count::AtLeast(loss.transactions),
            None => Count::Exactly(loss.transactions),
        };
        Some(Counted { seq, member, fork: loss.from.parse().ok()?, count })
    };
    let Event::Observed(observation) = &record.event else { return Vec::new() };
    match observation {
        Observation::DivergenceMeasured { found, .. } => {
            vec![Counted { seq, member: me, fork: found.fork, count: found.count() }]
        }
        Observation::RejoinReported(report) => reported(me, report).into_iter().collect(),
        Observation::MessageReceived { from, message: Message::RejoinReported(report), .. } => {
            reported(*from, report).into_iter().collect()
        }
        Observation::MessageReceived { message: Message::Losses(losses), .. } => {
            let counted = losses.iter().filter(|loss| loss.count != Count::Uncounted);
            counted
                .map(|loss| Counted { seq, member: loss.member, fork: loss.fork, count: loss.count })
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the best count of the commits that `old` had past `fork`. A standby's count at the same fork is a lower bound.
pub(super) fn at_fork(logs: &[Gathered], old: MemberId, fork: Lsn) -> Option<Count> {
    let counts = logs.iter().flat_map(|log| &log.counted).filter(|counted| counted.fork == fork);
    let own = counts.clone().filter(|counted| counted.member == old).map(|counted| counted.count);
    own.max_by_key(|count| count.quality()).or_else(|| {
        counts
            .filter_map(|counted| counted.count.transactions())
            .max()
            .filter(|most| *most > 0)
            .map(Count::AtLeast)
    })
}

/// Returns the count for an incident without a failover, such as a manual promotion: the first divergence that was found afterwards
/// on a member which the incident fenced.
pub(super) fn of_fenced(logs: &[Gathered], incident: &Incident) -> Option<Count> {
    let fenced = |member: MemberId| {
        let stops = |what: What| matches!(what, What::Fence(_) | What::FollowRefused { .. });
        member != incident.about.0
            && incident.records(logs).any(|(_, k)| k.action.who == member && stops(k.action.what))
    };
    let dated =
        logs.iter().flat_map(|log| log.counted.iter().map(move |counted| (log.at(counted.seq), counted)));
    let known_before = |new: &Counted| {
        dated.clone().any(|(at, old)| at < incident.began && (old.member, old.fork) == (new.member, new.fork))
    };
    let later = dated.clone().filter(|(_, counted)| fenced(counted.member) && !known_before(counted));
    let (_, first) = later.min_by_key(|(at, _)| *at)?;
    at_fork(logs, first.member, first.fork)
}
