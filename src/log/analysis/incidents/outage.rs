//! Determines the length of the write outage: from the former primary's last write to the new primary's first write, or to the
//! end of the logs. If only the last probe response is known and not the actual end, the result must say so.

use super::cause::{Why, cause};
use super::clocks::tied;
use super::first_write::beginning;
use super::gathered::{Gathered, Glance, Kept, heartbeats};
use super::incident::Incident;
use crate::analysis::{span, time};
use crate::detection::What;
use pgfo_events::{Event, MemberId, Observation, Settings};
use pgfo_replay::WallNanos;
use serde::Serialize;
use std::ops::Range;

/// A daemon probes its PostgreSQL at every heartbeat. It was on time if its last probe is at most this many tenths of a
/// heartbeat interval old.
const PROMPT_TENTHS: u64 = 13;

/// A standby may notice the loss of its upstream server this much earlier than the upstream server's own daemon.
const AT_ONCE_NANOS: i64 = 100_000_000;

/// A primary that was not seen to accept writes for this many heartbeats before the end of the logs counts as not accepting
/// writes.
const SILENT_HEARTBEATS: u64 = 3;

/// A period without a primary that accepts writes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Outage {
    /// When the former primary was last seen to accept writes, in nanoseconds since the first sign of failure.
    pub seen_writing_ns: Option<i64>,
    /// When the former primary had certainly stopped accepting writes, in nanoseconds since the first sign of failure.
    pub stopped_ns: Option<i64>,
    /// The latest time at which the new primary began to accept writes, in nanoseconds since the first sign of failure. `None`
    /// if no member did before the end of these logs.
    pub ended_ns: Option<i64>,
    /// The lower bound of the length, in nanoseconds; `None` if unknown.
    pub at_least_ns: Option<i64>,
    /// The upper bound of the length, in nanoseconds; `None` if unknown.
    pub at_most_ns: Option<i64>,
    /// The outage for clients that could still reach a partitioned former primary. That primary accepted their writes until it
    /// was fenced, and those writes are lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within_reach: Option<WithinReach>,
}

/// The write outage for clients on the former primary's side of a network partition.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct WithinReach {
    /// The former primary.
    pub of: String,
    /// The lower bound of the length, in nanoseconds.
    pub at_least_ns: i64,
    /// The upper bound of the length, in nanoseconds.
    pub at_most_ns: i64,
}

/// The time at which the former primary stopped accepting writes.
#[derive(Clone, Copy)]
struct End {
    at: i64,
    /// Whether the time comes from another member's log. In that case the primary may have stopped earlier.
    heard: bool,
}

/// Returns the outage of an incident that has a winner or is still in progress.
pub(super) fn outage(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Outage> {
    let Some(winner) = incident.winner else { return ongoing(logs, incident, settings) };
    let begins = beginning(logs, incident.tied, winner.1)?;
    let old = incident.about.0;
    // A re-elected primary may have been seen to accept writes again before its announcement arrived.
    let candidacy =
        || incident.records(logs).find(|(_, k)| k.action.term == Some(winner.1)).map(|(at, _)| at);
    let until = if winner.0 == old { candidacy().unwrap_or(begins.latest) } else { begins.latest };
    // The writes that a partitioned former primary accepted are lost, so it counts as serving only while other members could
    // reach it.
    let why = cause(logs, incident, settings).map(|cause| cause.kind);
    let is_apart = winner.0 != old && why.is_some_and(Why::is_cut_off);
    let seers = tied(logs, incident.tied).filter(|log| !is_apart || log.me() != Some(old));
    let writing = last_written((logs, incident), seers, Some(old), until);
    let stopped = match is_apart {
        true => lost_by_others(logs, incident, writing),
        false => stopped(logs, incident, writing, begins.latest),
    };
    let is_witnessed = !why.is_some_and(Why::is_gradual) && is_witnessed(logs, incident, settings, stopped);
    let stopped = stopped.map(|end| end.at);
    let at_least_ns = stopped.zip(begins.earliest).map(|(at, earliest)| (earliest - at).max(0));
    let own = || tied(logs, incident.tied).filter(|log| log.me() == Some(old));
    let within_reach = || {
        let wrote = last_written((logs, incident), own(), Some(old), until)?;
        let of = settings.name(old).to_owned();
        let Some(End { at: fenced, .. }) = self::stopped(logs, incident, Some(wrote), begins.latest) else {
            // The former primary kept accepting writes alongside the new primary.
            return Some(WithinReach { of, at_least_ns: 0, at_most_ns: 0 });
        };
        // Its daemon probes it at every heartbeat, and the guard stops an instance that is still serving.
        let is_prompt = fenced - wrote <= heartbeats(settings, PROMPT_TENTHS) / 10;
        let at_least_ns = (begins.earliest.unwrap_or(fenced) - fenced).max(0);
        let at_most_ns = (begins.latest - if is_prompt { fenced } else { wrote }).max(at_least_ns);
        Some(WithinReach { of, at_least_ns, at_most_ns })
    };
    Some(Outage {
        seen_writing_ns: writing.map(|at| at - incident.began),
        stopped_ns: stopped.map(|at| at - incident.began),
        ended_ns: Some(begins.latest - incident.began),
        at_least_ns,
        at_most_ns: if is_witnessed { stopped } else { writing }.map(|at| (begins.latest - at).max(0)),
        within_reach: is_apart.then(within_reach).flatten(),
    })
}

/// Returns the outage of an incident without a winner, if no member was seen to accept writes again.
fn ongoing(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Outage> {
    let end = tied(logs, incident.tied).filter_map(Gathered::end).max()?;
    let writing = last_written((logs, incident), tied(logs, incident.tied), None, end);
    let stopped = stopped(logs, incident, writing, end);
    let is_exact = is_witnessed(logs, incident, settings, stopped);
    let stopped = stopped.map(|end| end.at);
    let is_silent = writing.is_none_or(|seen| end - seen > heartbeats(settings, SILENT_HEARTBEATS));
    if stopped.is_none() && (incident.down.is_empty() || !is_silent) {
        return None;
    }
    Some(Outage {
        seen_writing_ns: writing.map(|at| at - incident.began),
        stopped_ns: stopped.map(|at| at - incident.began),
        ended_ns: None,
        at_least_ns: stopped.map(|at| end - at),
        at_most_ns: if is_exact { stopped } else { writing }.map(|at| end - at),
        within_reach: None,
    })
}

/// Returns whether the former primary accepted writes right up to its observed end. That holds if its own daemon was running
/// and not stalled, and therefore saw the end immediately.
fn is_witnessed(logs: &[Gathered], incident: &Incident, settings: &Settings, stopped: Option<End>) -> bool {
    let Some(End { at, heard: false }) = stopped else { return false };
    let old = incident.about.0;
    let own = tied(logs, incident.tied).filter(|log| log.me() == Some(old));
    let Some(checked) = last_written((logs, incident), own.clone(), Some(old), at) else { return false };
    let mut starts = own.flat_map(|log| {
        let starts = log.kept.iter().filter(|k| k.action.what == What::Started);
        starts.map(|k| log.at(k.record.seq))
    });
    // A daemon that was stalled for less than a heartbeat may have missed no probe, but other members then noticed the failure
    // first.
    let is_earlier = |(seen, k): (i64, &Kept)| {
        k.action.who != old && k.action.what == What::Sign && checked <= seen && seen < at - AT_ONCE_NANOS
    };
    at - checked <= heartbeats(settings, PROMPT_TENTHS) / 10
        && !starts.any(|start| checked <= start && start <= at)
        && !incident.records(logs).any(is_earlier)
}

/// Returns when the member `who`, or any member, last accepted writes before a common time, as far as these logs show it. A
/// primary accepted writes at the start of its term, regardless of what was seen in an earlier term.
fn last_written<'a>(
    (all, incident): (&[Gathered], &Incident),
    logs: impl Iterator<Item = &'a Gathered> + Clone,
    who: Option<MemberId>,
    before: i64,
) -> Option<i64> {
    let begun = beginning(all, incident.tied, incident.about.1).and_then(|begun| begun.earliest);
    let begun = begun.filter(|at| *at < before);
    last_within(logs, who, begun.unwrap_or(i64::MIN)..before).or(begun)
}

/// Returns when the member `who`, or any member, was last seen to accept writes before a common time.
pub(super) fn last_writing<'a>(
    logs: impl Iterator<Item = &'a Gathered> + Clone,
    who: Option<MemberId>,
    before: i64,
) -> Option<i64> {
    last_within(logs, who, i64::MIN..before)
}

fn last_within<'a>(
    logs: impl Iterator<Item = &'a Gathered> + Clone,
    who: Option<MemberId>,
    when: Range<i64>,
) -> Option<i64> {
    let is_meant = |member: MemberId| who.is_none_or(|who| who == member);
    let seen = logs.clone().filter_map(|log| {
        // The response may be as old as the duration of the probe.
        let at = |g: &Glance| log.at(g.seq).saturating_sub_unsigned(g.took.0);
        let mut answers = log.glances.iter().rev().map(|g| (at(g), g));
        answers.find(|(at, g)| is_meant(g.target) && g.writes() && when.contains(at))
    });
    // A heartbeat may arrive long after it was sent, so it counts only if no member has a probe response.
    let heard = || {
        let heartbeat = logs.clone().flat_map(|log| log.heartbeats.iter().map(|t| (log.at(t.seq), t)));
        heartbeat
            .filter(|(at, t)| is_meant(t.from) && t.lsn.is_some() && when.contains(at))
            .map(|(at, _)| at)
            .max()
    };
    seen.map(|(at, _)| at).max().or_else(heard)
}

/// Returns the first event that stopped the former primary after it was last seen to accept writes. The primary had survived
/// all earlier events.
fn stopped(logs: &[Gathered], incident: &Incident, writing: Option<i64>, before: i64) -> Option<End> {
    let stopped = incident.records(logs).find(|(at, k)| {
        k.action.who == incident.about.0
            && *at <= before
            && writing.is_none_or(|seen| seen <= *at)
            && stops(&k.action.what, &k.record.event)
    });
    stopped.map(|(at, k)| End { at, heard: k.action.heard })
}

/// Returns when other members first lost contact with the former primary after they last saw it.
fn lost_by_others(logs: &[Gathered], incident: &Incident, seen: Option<i64>) -> Option<End> {
    let lost = incident.records(logs).find(|(at, k)| {
        seen.is_none_or(|seen| seen <= *at) && k.action.who != incident.about.0 && k.action.what.is_doubt()
    });
    lost.map(|(at, _)| End { at, heard: true })
}

/// Returns whether a primary accepts no writes after this event. It may still accept writes while its fence is in progress.
const fn stops(what: &What, event: &Event) -> bool {
    matches!(
        what,
        What::FenceEnded { complete: true }
            | What::Expired
            | What::Confirmed
            | What::Released
            | What::PostmasterSeen { sealed: true }
    ) || matches!(event, Event::Observed(Observation::PostmasterGone { .. }))
}

/// Returns a clause such as `writes were unavailable for 2.717 s`.
pub(super) fn outage_words(outage: &Outage, began: i64) -> Option<String> {
    if outage.ended_ns.is_none() {
        return ongoing_words(outage, began);
    }
    let length = bounds_words(outage.at_least_ns, outage.at_most_ns)?;
    Some(match &outage.within_reach {
        None => format!("writes were unavailable for {length}"),
        Some(near) if near.at_most_ns == 0 => format!(
            "writes were unavailable for {length}; clients that could still reach the isolated {} kept writing to \
             it, and those writes are lost",
            near.of
        ),
        Some(near) => format!(
            "writes were unavailable for {length}; for clients that could still reach the isolated {}, the outage \
             lasted {}, and their writes to it during the isolation are lost",
            near.of,
            bounds_words(Some(near.at_least_ns), Some(near.at_most_ns))?
        ),
    })
}

/// Returns a phrase such as `1.204 s at least and 1.911 s at most`.
fn bounds_words(at_least: Option<i64>, at_most: Option<i64>) -> Option<String> {
    Some(match (at_least, at_most) {
        (Some(least), Some(most)) if least == most => span(least),
        (Some(least), Some(most)) => format!("{} at least and {} at most", span(least), span(most)),
        (Some(least), None) => format!("{} at least", span(least)),
        (None, Some(most)) => format!("{} at most", span(most)),
        (None, None) => return None,
    })
}

/// Returns a clause such as `writes have been unavailable since 22:13:47.003 (32.660 s until the end of these logs)`.
fn ongoing_words(outage: &Outage, began: i64) -> Option<String> {
    let is_exact = outage.at_least_ns == outage.at_most_ns;
    let (since, length, how) = match (outage.stopped_ns, outage.seen_writing_ns) {
        (Some(at), None) => (at, outage.at_least_ns?, "writes have been unavailable at least"),
        (Some(at), Some(_)) if is_exact => (at, outage.at_least_ns?, "writes have been unavailable"),
        (_, Some(at)) => (at, outage.at_most_ns?, "no member has been seen to accept writes"),
        (None, None) => return None,
    };
    Some(since_words(how, began + since, length))
}

/// Returns a clause that states that `what` has been true since a common time.
pub(super) fn since_words(what: &str, since: i64, length: i64) -> String {
    format!("{what} since {} ({} until the end of these logs)", clock(since), span(length))
}

/// Returns a time of day such as `22:13:47.003`.
fn clock(at: i64) -> String {
    let time = time(WallNanos(at));
    let of_day = time.split_once('T').map_or(time.as_str(), |(_, of_day)| of_day);
    of_day.trim_end_matches('Z').to_owned()
}
