//! Estimates the data that may be lost with the former primary. Its last known WAL position gives a lower bound. An upper bound
//! is known only after a member has seen where its WAL ends. One bound must never be presented as the other.

use super::candidates::asked_at;
use super::clocks::tied;
use super::counted::at_fork;
use super::gathered::{Gathered, HeartbeatSummary, Kept, SyncFact};
use super::incident::{Incident, silent_terms};
use super::tenure::{Tenure, is_succeeded_directly, lineage};
use crate::analysis::span;
use crate::detection::What;
use pgfo_events::loss::Count;
use pgfo_events::{Decision, Event, Lsn, MemberId, Observation, PromotionOutcome, Settings, Term};
use pgfo_story::{grouped, lost_transactions};
use serde::Serialize;

/// The data that may be lost.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Loss {
    /// The lower bound in bytes, based on the former primary's last known position; `None` if no position is known.
    pub bytes_min: Option<u64>,
    /// The upper bound in bytes; `None` if these logs do not show where the former primary's WAL ended.
    pub bytes_max: Option<u64>,
    /// The former primary's last known WAL position before another member took over.
    pub heard_at: Option<String>,
    pub heard_by: Option<String>,
    /// When that position was received, in nanoseconds since the first sign of failure.
    pub heard_after_ns: Option<i64>,
    /// How long before the former primary stopped writing that position was received, in nanoseconds, if both times are known.
    pub heard_before_end_ns: Option<i64>,
    /// The bytes of WAL after the fork that the former primary's own daemon last saw, if its log is available.
    pub past_fork_bytes: Option<u64>,
    /// The bytes of WAL after the fork that the former primary found when it tried to follow the new primary.
    pub found_bytes: Option<u64>,
    /// The position at which the new timeline begins.
    pub forked_at: Option<String>,
    /// The position with which the winner was elected, if the new timeline begins before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elected_at: Option<String>,
    /// Whether these logs show only the winner's position at the election, and not where its timeline begins.
    #[serde(skip)]
    pub is_fork_assumed: bool,
    /// Whether the operator has declared the winner's data to be the cluster's, as after a restore. No position is comparable then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub history_replaced: bool,
    /// Whether the former primary is known to have returned as a standby.
    pub came_back: bool,
    /// The committed transactions after the fork, as shown in the headline.
    #[serde(skip)]
    pub count: Option<Count>,
}

/// A WAL position of the former primary that a member received.
#[derive(Clone, Copy, Debug)]
struct Heard {
    at: i64,
    lsn: Lsn,
    by: usize,
}

/// Estimates the data that may be lost. `stopped` is the common time at which the former primary stopped writing.
pub(super) fn loss(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    stopped: Option<i64>,
) -> Option<Loss> {
    let (winner, won) = incident.winner?;
    let (old, tenure) = incident.about;
    if has_replaced_history(logs, won) {
        return Some(Loss { history_replaced: true, ..Loss::default() });
    }
    let marks = || incident.records(logs);
    let of_old = Tenure::of(logs, incident);
    // If the winner continues the timeline of a primary that came in between, its fork says nothing about this primary's WAL.
    let is_direct = |fork: &Fork| fork.opened.is_none_or(|opened| opened <= tenure);
    // A primary that was elected again while it ran has started no timeline.
    let has_continued = winner == old && lineage(logs, won).is_some_and(|line| line.opened <= tenure);
    let fork = fork_of(logs, won).filter(|_| !has_continued);
    let is_fork_assumed = fork.is_some_and(|fork| fork.is_assumed);
    let elected_at = fork.and_then(|fork| fork.missed);
    // E16: an announcement omits the winner's own unannounced timeline. Only the promotion shows where that one was left.
    let promoted = promoted_at(logs, won);
    let is_earlier =
        |fork: Fork| fork.opened.is_some_and(|it| it < tenure) && promoted.is_none_or(|at| fork.at < at);
    let is_omitted = winner == old && fork.is_some_and(is_earlier) && silent_terms(logs).contains(&tenure);
    let (fork, is_direct) = match is_omitted {
        true => (promoted.map(|at| Fork { at, ..Fork::default() }), promoted.is_some()),
        false => (fork.filter(is_direct), fork.as_ref().is_none_or(is_direct)),
    };
    // A winner that continues a timeline from before the former primary's own has none of the WAL that the former primary
    // wrote.
    let created = of_old.lineage.map_or(tenure, |line| line.opened);
    let own_line = fork.zip(fork_of(logs, created)).and_then(|(new, own)| {
        let is_left = new.opened.is_some_and(|opened| opened < created);
        is_left.then_some(own.at.min(new.at))
    });
    let reckoned = marks().find_map(|(_, k)| match k.action.what {
        What::Won { loss_bytes } if k.action.term == Some(won) => loss_bytes,
        _ => None,
    });
    let conceded = marks().filter_map(|(_, k)| match k.action.what {
        What::Voted { loss_bytes, .. } if k.action.term == Some(won) => Some(loss_bytes),
        _ => None,
    });
    let conceded = conceded.max().filter(|bytes| *bytes > 0);
    // In that case the voters computed the loss against the primary that they knew, which is a different one.
    let reckoned = reckoned.max(conceded).filter(|_| own_line.is_none() && is_direct && !is_omitted);
    let reckoned = reckoned.map(|bytes| bytes.saturating_sub(fork.map_or(0, |fork| fork.copied_bytes)));
    let forked = own_line.or(fork.map(|fork| fork.at));
    let end = incident.announced_at(logs).unwrap_or(incident.ended);
    let found = marks().find_map(|(_, k)| match k.action.what {
        What::FollowRefused { past_fork_bytes } if k.action.who == old && is_direct => past_fork_bytes,
        _ => None,
    });
    let heard = last_heard(logs, incident, of_old, end);
    let own = log_of(logs, incident, old);
    let past_fork = forked.and_then(|fork| Some(of_old.last_probe(own?, end)?.1.lsn?.bytes_since(fork)));
    let heard_past = heard.zip(forked).map(|(heard, fork)| heard.lsn.bytes_since(fork));
    let heard_past = heard_past.max(fork.and_then(|fork| Some(fork.missed?.bytes_since(fork.at))));
    // The data of a former primary may have been replaced with a backup.
    let rejoined_without_loss = heard_past.max(past_fork).unwrap_or(0) == 0
        && own_line.is_none()
        && !is_fork_assumed
        && is_direct
        && (winner == old || forked.is_some_and(|fork| ended_by(logs, incident, fork)));
    // The former primary does not know where its WAL ends until it has replayed all of it.
    let exact = found
        .filter(|_| settled(logs, incident).next().is_some())
        .or_else(|| rejoined_without_loss.then_some(0));
    // E20: the winner may have copied all the missing WAL after its election.
    let may_have_copied = is_fork_assumed && own_line.is_none() && settings.extensions.salvage_timeout.0 > 0;
    let missing =
        reckoned.max(heard_past).max(past_fork).map(|bytes| if may_have_copied { 0 } else { bytes });
    let bytes_min = exact.or(missing.max(found));
    let count = forked.and_then(|fork| at_fork(logs, old, fork));
    // A standby may have counted commits that the former primary no longer has.
    let is_refuted = exact == Some(0) && count.and_then(Count::transactions) > Some(0);
    Some(Loss {
        bytes_min,
        bytes_max: exact.filter(|_| !is_refuted && is_succeeded_directly(logs, incident, settings)),
        heard_at: heard.map(|h| h.lsn.to_string()),
        heard_by: heard.and_then(|h| logs[h.by].audit().member().map(str::to_owned)),
        heard_after_ns: heard.map(|h| h.at - incident.began),
        heard_before_end_ns: heard.zip(stopped).map(|(h, stopped)| (stopped - h.at).max(0)),
        past_fork_bytes: past_fork,
        found_bytes: found,
        forked_at: forked.map(|at| at.to_string()),
        elected_at: elected_at.map(|at| at.to_string()),
        is_fork_assumed,
        history_replaced: false,
        came_back: is_back(logs, incident, end),
        count,
    })
}

/// O2: returns whether the winner of a term has begun a new history. A sole survivor does that too, but with the cluster's own data.
pub(super) fn has_replaced_history(logs: &[Gathered], won: Term) -> bool {
    let mut events = logs.iter().flat_map(|log| &log.kept).map(|k| &k.record.event);
    let replaces = |event: &Event| {
        matches!(event, Event::Decided(Decision::PrimaryAnnounced(winner) | Decision::AnnouncementAdopted(winner))
            if winner.term == won && winner.replaces_history())
    };
    events.any(replaces) && !logs.iter().any(|log| log.survivor_terms.contains(&won))
}

/// Where a timeline began.
#[derive(Clone, Copy, Debug, Default)]
struct Fork {
    at: Lsn,
    /// The term in which the parent timeline was created, if known.
    opened: Option<Term>,
    /// Whether `at` is only the position at the election. Replay may have ended before it.
    is_assumed: bool,
    /// The position at the election, if replay ended before it.
    missed: Option<Lsn>,
    /// E20: the WAL that the winner copied between its election and its promotion. The voters counted it as lost.
    copied_bytes: u64,
}

/// Returns where the winner of a term forked from the previous timeline. The source is its announcement, else its promotion,
/// else its vote request.
fn fork_of(logs: &[Gathered], won: Term) -> Option<Fork> {
    let of_term = || logs.iter().flat_map(|log| &log.kept).filter(|k| k.action.term == Some(won));
    let announced = of_term().find_map(|k| match &k.record.event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) => {
            let missed = logs.iter().flat_map(|log| &log.sync).find_map(|note| match &note.fact {
                SyncFact::State(state) => state.floor_missed_by(a),
                SyncFact::Proven(..) | SyncFact::Overridden(_) | SyncFact::Bypassed => None,
            });
            a.fork().map(|(line, at)| Fork { at, opened: Some(line.opened), missed, ..Fork::default() })
        }
        _ => None,
    });
    // Several members may have requested votes in one term.
    let winner = of_term().find_map(|k| match &k.record.event {
        Event::Decided(Decision::AnnouncementAdopted(a)) => Some(a.primary),
        _ => matches!(k.action.what, What::Won { .. } | What::Promoted { .. }).then_some(k.action.who),
    });
    let candidacy = of_term().filter(|k| winner.is_none_or(|it| it == k.action.who)).find_map(|k| {
        let position = asked_at(&k.record.event)?;
        Some(Fork {
            at: position.lsn,
            opened: Some(position.lineage.opened),
            is_assumed: true,
            ..Fork::default()
        })
    });
    let opened = candidacy.and_then(|candidacy| candidacy.opened);
    let promoted = promoted_at(logs, won).map(|at| Fork { at, opened, ..Fork::default() });
    let fork = announced.or(promoted).or(candidacy)?;
    let elected = candidacy.filter(|it| it.opened == fork.opened && it.at > fork.at);
    let copied_bytes = candidacy.map_or(0, |it| fork.at.bytes_since(it.at));
    Some(Fork { missed: fork.missed.or(elected.map(|it| it.at)), copied_bytes, ..fork })
}

/// Returns the position at which PostgreSQL switched timelines for the winner of a term. A record has 0 if that is unknown.
fn promoted_at(logs: &[Gathered], won: Term) -> Option<Lsn> {
    logs.iter().flat_map(|log| &log.kept).find_map(|k| match &k.record.event {
        Event::Observed(Observation::PromotionCompleted {
            term,
            outcome: PromotionOutcome::Promoted { switched_at, .. },
            ..
        }) if *term == won && *switched_at > Lsn(0) => Some(*switched_at),
        _ => None,
    })
}

/// Returns the log of a member, if its clock can be compared with the incident's.
fn log_of<'a>(logs: &'a [Gathered], incident: &Incident, member: MemberId) -> Option<&'a Gathered> {
    tied(logs, incident.tied).find(|log| log.me() == Some(member))
}

/// Returns the former primary's last known WAL position in any available log, from a probe or a heartbeat.
fn last_heard(logs: &[Gathered], incident: &Incident, tenure: Tenure, end: i64) -> Option<Heard> {
    let of = |(by, log): (usize, &Gathered)| {
        let probe = tenure.last_probe(log, end).and_then(|(_, g)| Some((log.at(g.seq), g.lsn?)));
        let is_before = |heartbeat: &&HeartbeatSummary| {
            heartbeat.from == tenure.primary
                && heartbeat.lsn.is_some()
                && tenure.is_on(heartbeat.timeline)
                && log.at(heartbeat.seq) <= end
        };
        let heartbeat = log.heartbeats.iter().rev().find(is_before);
        let heartbeat = heartbeat.and_then(|heartbeat| Some((log.at(heartbeat.seq), heartbeat.lsn?)));
        let newest = probe.into_iter().chain(heartbeat).max_by_key(|(at, lsn)| (*lsn, *at))?;
        Some(Heard { at: newest.0, lsn: newest.1, by })
    };
    let dated = logs.iter().enumerate().filter(|(_, log)| log.tied == incident.tied);
    dated.filter_map(of).max_by_key(|heard| (heard.lsn, heard.at))
}

/// Returns the times at which the former primary was seen as a standby that had replayed all of its WAL, each with the end of
/// its WAL. It may return before another member takes over, because a standby writes no more WAL.
fn settled(logs: &[Gathered], incident: &Incident) -> impl DoubleEndedIterator<Item = (i64, Option<Lsn>)> {
    let (old, began) = (incident.about.0, incident.began);
    let log = log_of(logs, incident, old);
    let seen = log.into_iter().flat_map(move |log| log.probes(old));
    seen.filter(move |(at, g)| began < *at && g.in_recovery && g.waits_for_wal).map(|(at, g)| (at, g.lsn))
}

/// Returns whether the former primary's WAL ends at or before the fork, as seen by its own daemon before it was attached to the
/// new timeline.
fn ended_by(logs: &[Gathered], incident: &Incident, fork: Lsn) -> bool {
    let is_order = |k: &Kept| k.action.who == incident.about.0 && k.action.what == What::FollowOrdered;
    let until = incident.records(logs).find(|(_, k)| is_order(k)).map_or(i64::MAX, |(at, _)| at);
    let last = settled(logs, incident).rfind(|(at, _)| *at <= until);
    last.and_then(|(_, lsn)| lsn).is_some_and(|lsn| lsn <= fork)
}

/// Returns whether the former primary ran as a standby after another member had taken over.
fn is_back(logs: &[Gathered], incident: &Incident, end: i64) -> bool {
    let old = incident.about.0;
    tied(logs, incident.tied).any(|log| {
        log.heartbeats(old).any(|(at, heartbeat)| end < at && heartbeat.standby)
            || log.probes(old).any(|(at, g)| end < at && g.in_recovery)
    })
}

/// Describes a promotion before the position of the election.
pub(super) fn short_fork_words(loss: &Loss, winner: &str) -> Option<String> {
    let (elected, fork) =
        (loss.elected_at.as_ref()?, loss.forked_at.as_deref().unwrap_or("an earlier position"));
    Some(format!(
        "{winner} was elected with WAL up to {elected}, but its timeline begins at {fork}: replay ended early, as it does at a \
         damaged record; the log of PostgreSQL on {winner} has the cause"
    ))
}

/// Describes the lost data.
pub(super) fn loss_words(loss: &Loss, old: &str) -> Vec<String> {
    if loss.history_replaced {
        return vec![format!(
            "the operator replaced the data of {old}, as a restore or a major upgrade does: the cluster has lost every commit that the new \
             data lacks, and these logs cannot compare the two"
        )];
    }
    let mut words = Vec::new();
    let at = loss.forked_at.as_deref().unwrap_or("the fork point");
    if let Some(count) = loss.count {
        let size = loss.bytes_max.map_or_else(String::new, |bytes| format!(", in {} bytes", grouped(bytes)));
        return vec![format!(
            "{}{size}: counted in the WAL that {old} wrote after {at}, where the new timeline begins",
            lost_transactions(count)
        )];
    }
    match (loss.bytes_max, loss.bytes_min) {
        (Some(0), _) => {
            words.push(format!(
                "nothing: the WAL of {old} ends at or before {at}, where the new timeline begins"
            ));
            return words;
        }
        (Some(bytes), _) => {
            words.push(format!(
                "{} bytes of WAL: {old} had this much WAL after {at}, where the new timeline begins, when it tried \
                 to follow the new primary",
                grouped(bytes)
            ));
            return words;
        }
        (None, Some(0)) if loss.is_fork_assumed => {
            return vec![format!(
                "not known: the new primary was elected at {at}, and these logs do not show where its timeline begins"
            )];
        }
        (None, Some(0)) => {
            words.push(format!(
                "not known, possibly nothing: the new primary has all WAL up to the last known position of {old}"
            ));
        }
        (None, Some(bytes)) => {
            words.push(format!(
                "at least {} bytes of WAL, based on the last known position of {old}",
                grouped(bytes)
            ));
        }
        (None, None) => {
            words.push(format!("not known: these logs do not contain the last WAL position of {old}"))
        }
    }
    if let (Some(heard), Some(by), Some(after)) = (&loss.heard_at, &loss.heard_by, loss.heard_after_ns) {
        let when = match loss.heard_before_end_ns {
            Some(before) => format!("{} before the writes stopped", span(before)),
            None if after < 0 => format!("{} before the first sign of failure", span(-after)),
            None => format!("{} after the first sign of failure", span(after)),
        };
        let seen = if *by == old {
            format!("the daemon of {old} last saw its own PostgreSQL")
        } else {
            format!("{by} last saw {old}")
        };
        words.push(format!("{seen} at {heard}, {when}; the new timeline begins at {at}"));
        words.push(if loss.came_back {
            format!(
                "these logs do not show where the WAL of {old} ended when it returned, so they give no upper bound \
                 for the loss, unless replication was synchronous"
            )
        } else {
            format!(
                "any WAL that {old} wrote after that is unknown until it returns, so these logs give no upper bound \
                 for the loss, unless replication was synchronous"
            )
        });
    }
    if let Some(bytes) = loss.found_bytes {
        words.push(format!(
            "when {old} tried to follow the new primary, it had {} bytes of WAL after {at} and had not finished replay",
            grouped(bytes)
        ));
    }
    if let Some(bytes @ 1..) = loss.past_fork_bytes {
        words.push(format!(
            "the former primary's own daemon last saw {} bytes of WAL after {at}",
            grouped(bytes)
        ));
    }
    words
}
