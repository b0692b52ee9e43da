//! Owns what may be lost with the old primary. How far it had written when it was last heard is a lower
//! bound; an upper one is known only once somebody saw where its WAL ended. It must never make one of the
//! other.

use super::candidates::asked_at;
use super::clocks::tied;
use super::counted::at_fork;
use super::gathered::{Gathered, Kept, Told};
use super::incident::Incident;
use crate::analysis::span;
use crate::detection::What;
use crate::events::loss::Count;
use crate::events::{Decision, Event, Lsn, MemberId, Observation, PromotionOutcome, Term};
use crate::story::{grouped, lost_transactions};
use serde::Serialize;

/// What may be lost.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Loss {
    /// Bytes at least: of what the old primary was heard to have written; `None`: it was never heard.
    pub bytes_min: Option<u64>,
    /// Bytes at most; `None`: these logs do not tell where the old primary's WAL ended.
    pub bytes_max: Option<u64>,
    /// Where the old primary's WAL ended as it was last heard of before another took over.
    pub heard_at: Option<String>,
    pub heard_by: Option<String>,
    /// When, since the first sign, nanoseconds.
    pub heard_after_ns: Option<i64>,
    /// How long before it stopped to write that was, if both are known, nanoseconds.
    pub heard_before_end_ns: Option<i64>,
    /// Bytes of WAL past the fork that the old primary's own daemon saw last, if its log is at hand.
    pub past_fork_bytes: Option<u64>,
    /// Bytes past the fork that the old primary found when it was to follow.
    pub found_bytes: Option<u64>,
    /// Where the new timeline forked off.
    pub forked_at: Option<String>,
    /// Whether the old primary was seen or heard to be back, as a standby.
    pub came_back: bool,
    /// The committed transactions past the fork, as the headline has them.
    #[serde(skip)]
    pub count: Option<Count>,
}

/// Where the old primary's WAL ended, as somebody heard.
#[derive(Clone, Copy, Debug)]
struct Heard {
    at: i64,
    lsn: Lsn,
    by: usize,
}

/// Reckons what may be lost; `stopped` is the common time at which the old primary stopped to write.
pub(super) fn loss(logs: &[Gathered], incident: &Incident, stopped: Option<i64>) -> Option<Loss> {
    let (winner, won) = incident.winner?;
    let (old, tenure) = incident.about;
    let marks = || incident.records(logs);
    let fork = fork_of(logs, won);
    // A winner that follows on a line from before the old primary's own has nothing of what that one wrote.
    let own_line = fork.zip(fork_of(logs, tenure)).and_then(|(new, own)| {
        let is_left = new.opened.is_some_and(|opened| opened < tenure);
        is_left.then_some(own.at.min(new.at))
    });
    let reckoned = marks().find_map(|(_, k)| match k.deed.what {
        What::Won { loss_bytes } if k.deed.term == Some(won) => loss_bytes,
        _ => None,
    });
    let conceded = marks().filter_map(|(_, k)| match k.deed.what {
        What::Voted { loss_bytes, .. } if k.deed.term == Some(won) => Some(loss_bytes),
        _ => None,
    });
    let conceded = conceded.max().filter(|bytes| *bytes > 0);
    // Those who voted reckoned with the primary that they knew of, which is then another.
    let reckoned = reckoned.max(conceded).filter(|_| own_line.is_none());
    let forked = own_line.or(fork.map(|fork| fork.at));
    let end = incident.told_at(logs).unwrap_or(incident.ended);
    let found = marks().find_map(|(_, k)| match k.deed.what {
        What::FollowRefused { past_fork_bytes } if k.deed.who == old => past_fork_bytes,
        _ => None,
    });
    let heard = last_heard(logs, incident, end);
    let own = log_of(logs, incident, old);
    let past_fork = forked.and_then(|fork| Some(own?.last_answer(old, end)?.lsn?.bytes_since(fork)));
    let heard_past = heard.zip(forked).map(|(heard, fork)| heard.lsn.bytes_since(fork));
    let came_back_whole =
        own_line.is_none() && (winner == old || forked.is_some_and(|fork| ended_by(logs, incident, fork)));
    // Before it has replayed all that it has, it can't tell where its WAL ends.
    let exact =
        found.filter(|_| settled(logs, incident).next().is_some()).or_else(|| came_back_whole.then_some(0));
    let bytes_min = exact.or(reckoned.max(heard_past).max(past_fork).max(found));
    Some(Loss {
        bytes_min,
        bytes_max: exact,
        heard_at: heard.map(|h| h.lsn.to_string()),
        heard_by: heard.and_then(|h| logs[h.by].audit().member().map(str::to_owned)),
        heard_after_ns: heard.map(|h| h.at - incident.began),
        heard_before_end_ns: heard.zip(stopped).map(|(h, stopped)| (stopped - h.at).max(0)),
        past_fork_bytes: past_fork,
        found_bytes: found,
        forked_at: forked.map(|at| at.to_string()),
        came_back: is_back(logs, incident, end),
        count: forked.and_then(|fork| at_fork(logs, old, fork)),
    })
}

/// Where a timeline began.
#[derive(Clone, Copy, Debug)]
struct Fork {
    at: Lsn,
    /// The term in which the line that it left was opened, if that is told.
    opened: Option<Term>,
}

/// Where the winner of a term left the line of history before it: as announced, as promoted, or as it stood for votes.
fn fork_of(logs: &[Gathered], won: Term) -> Option<Fork> {
    let events = || {
        let kept = logs.iter().flat_map(|log| &log.kept);
        kept.filter(|k| k.deed.term == Some(won)).map(|k| &k.record.event)
    };
    let announced = events().find_map(|event| match event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) => {
            a.fork().map(|(line, at)| Fork { at, opened: Some(line.opened) })
        }
        _ => None,
    });
    let stood = events().find_map(|event| {
        let position = asked_at(event)?;
        Some(Fork { at: position.lsn, opened: Some(position.lineage.opened) })
    });
    let promoted = events().find_map(|event| match event {
        Event::Observed(Observation::PromotionCompleted {
            outcome: PromotionOutcome::Promoted { switched_at, .. },
            ..
        }) => Some(Fork { at: *switched_at, opened: stood.and_then(|stood| stood.opened) }),
        _ => None,
    });
    announced.or(promoted).or(stood)
}

/// The log of a member, if it can be said when its records were.
fn log_of<'a>(logs: &'a [Gathered], incident: &Incident, member: MemberId) -> Option<&'a Gathered> {
    tied(logs, incident.tied).find(|log| log.me() == Some(member))
}

/// The last that any log at hand heard of where a primary's WAL ended, by a probe or a heartbeat.
fn last_heard(logs: &[Gathered], incident: &Incident, end: i64) -> Option<Heard> {
    let old = incident.about.0;
    let of = |(by, log): (usize, &Gathered)| {
        let probe = log.last_answer(old, end).and_then(|g| Some((log.at(g.seq), g.lsn?)));
        let is_before = |told: &&Told| told.from == old && told.lsn.is_some() && log.at(told.seq) <= end;
        let told = log.told.iter().rev().find(is_before);
        let told = told.and_then(|told| Some((log.at(told.seq), told.lsn?)));
        let newest = probe.into_iter().chain(told).max_by_key(|(at, lsn)| (*lsn, *at))?;
        Some(Heard { at: newest.0, lsn: newest.1, by })
    };
    let dated = logs.iter().enumerate().filter(|(_, log)| log.tied == incident.tied);
    dated.filter_map(of).max_by_key(|heard| (heard.lsn, heard.at))
}

/// Returns when the old primary was back, as a standby that had replayed all that it has, and where its WAL ended then. It
/// may be back before another takes over: as a standby it writes nothing any more.
fn settled(logs: &[Gathered], incident: &Incident) -> impl DoubleEndedIterator<Item = (i64, Option<Lsn>)> {
    let (old, began) = (incident.about.0, incident.began);
    let log = log_of(logs, incident, old);
    let seen = log.into_iter().flat_map(move |log| log.probes(old));
    seen.filter(move |(at, g)| began < *at && g.in_recovery && g.waits_for_wal).map(|(at, g)| (at, g.lsn))
}

/// Whether all that the old primary has ends at the fork or before: seen by its own daemon before it was attached to the
/// new timeline.
fn ended_by(logs: &[Gathered], incident: &Incident, fork: Lsn) -> bool {
    let is_order = |k: &Kept| k.deed.who == incident.about.0 && k.deed.what == What::FollowOrdered;
    let until = incident.records(logs).find(|(_, k)| is_order(k)).map_or(i64::MAX, |(at, _)| at);
    let last = settled(logs, incident).rfind(|(at, _)| *at <= until);
    last.and_then(|(_, lsn)| lsn).is_some_and(|lsn| lsn <= fork)
}

/// Whether the old primary ran as a standby after another had taken over.
fn is_back(logs: &[Gathered], incident: &Incident, end: i64) -> bool {
    let old = incident.about.0;
    tied(logs, incident.tied).any(|log| {
        log.heartbeats(old).any(|(at, told)| end < at && told.standby)
            || log.probes(old).any(|(at, g)| end < at && g.in_recovery)
    })
}

/// What was lost, in words.
pub fn loss_words(loss: &Loss, old: &str) -> Vec<String> {
    let mut words = Vec::new();
    let at = loss.forked_at.as_deref().unwrap_or("the fork");
    if let Some(count) = loss.count {
        let size = loss.bytes_max.map_or_else(String::new, |bytes| format!(", in {} bytes", grouped(bytes)));
        return vec![format!(
            "{}{size}: counted in the WAL that {old} wrote past {at}, where the new timeline begins",
            lost_transactions(count)
        )];
    }
    match (loss.bytes_max, loss.bytes_min) {
        (Some(0), _) => {
            words.push(format!(
                "nothing: the WAL of {old} was seen not to go past {at}, where the new timeline begins"
            ));
            return words;
        }
        (Some(bytes), _) => {
            words.push(format!(
                "{} bytes of WAL: so far past {at}, where the new timeline begins, {old} was when it was to follow",
                grouped(bytes)
            ));
            return words;
        }
        (None, Some(0)) => {
            words.push(format!(
                "not known, at least 0 bytes: the new primary has all that {old} was last heard to have written"
            ));
        }
        (None, Some(bytes)) => {
            words.push(format!("at least {} bytes of what {old} was heard to have written", grouped(bytes)));
        }
        (None, None) => {
            words.push(format!("not known: how much {old} had written last is not in these logs"))
        }
    }
    if let (Some(heard), Some(by), Some(after)) = (&loss.heard_at, &loss.heard_by, loss.heard_after_ns) {
        let when = match loss.heard_before_end_ns {
            Some(before) => format!("{} before it stopped", span(before)),
            None if after < 0 => format!("{} before the first sign", span(-after)),
            None => format!("{} after the first sign", span(after)),
        };
        words.push(format!(
            "{old} was last heard at {heard} by {by}, {when}; the new timeline begins at {at}"
        ));
        words.push(if loss.came_back {
            format!(
                "where the WAL of {old} ended as it came back is not in these logs: no upper bound follows from them, unless \
                 replication was synchronous"
            )
        } else {
            format!(
                "what {old} wrote after that is not known until it comes back, unless replication was synchronous: no upper \
                 bound follows from these logs"
            )
        });
    }
    if let Some(bytes) = loss.found_bytes {
        words.push(format!(
            "when it was to follow, {old} held {} bytes past {at}, and had not replayed all yet",
            grouped(bytes)
        ));
    }
    if let Some(bytes @ 1..) = loss.past_fork_bytes {
        words.push(format!("its own daemon had last seen {} bytes past {at}", grouped(bytes)));
    }
    words
}
