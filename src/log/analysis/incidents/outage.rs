//! Determines the length of the write outage: from the former primary's last write to the next acknowledged commit, or to the
//! end of the logs. A bound that the logs do not prove must be left out.

use super::acknowledgements::resumption;
use super::cause::Why;
use super::clocks::tied;
use super::first_write::beginning;
use super::gathered::{Gathered, Kept, heartbeats};
use super::guarantee::is_under_quorum_commit;
use super::incident::{Incident, Mark, silent_terms};
use super::tenure::{Tenure, covered_until, is_succeeded_directly, last_writing};
use crate::analysis::{span, time};
use crate::detection::What;
use pgfo_events::{Event, GuardReport, Observation, Settings};
use pgfo_replay::WallNanos;
use serde::Serialize;

/// Two members noticed the same exit at once if their records are at most this far apart.
const AT_ONCE_NANOS: i64 = 40_000_000;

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
    /// The latest time at which commits were acknowledged again, in nanoseconds since the first sign of failure. `None`
    /// if these logs do not show that.
    pub ended_ns: Option<i64>,
    /// The lower bound of the length, in nanoseconds; `None` if unknown.
    pub at_least_ns: Option<i64>,
    /// The upper bound of the length, in nanoseconds; `None` if unknown.
    pub at_most_ns: Option<i64>,
    /// The outage for clients that could still reach a partitioned former primary. That primary accepted their writes until it
    /// was fenced.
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

/// Returns the outage of an incident that has a winner or is still in progress. `why` is the cause of the incident.
pub(super) fn outage(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    why: Option<Why>,
) -> Option<Outage> {
    let mut outage = match incident.winner {
        Some(_) => ended(logs, incident, settings, why),
        None => ongoing(logs, incident, settings),
    }?;
    // PostgreSQL responded to the probes while no commit succeeded.
    if why == Some(Why::CouldNotCommit) {
        (outage.seen_writing_ns, outage.at_most_ns) = (None, None);
    }
    Some(outage)
}

fn ended(logs: &[Gathered], incident: &Incident, settings: &Settings, why: Option<Why>) -> Option<Outage> {
    let (old, (winner, won)) = (incident.about.0, incident.winner?);
    let (tenure, begins) = (Tenure::of(logs, incident), beginning(logs, incident.tied, won)?);
    // A primary that resumes after a stall may respond for a moment until its fence takes effect.
    let is_fence = |k: &Kept| k.action.who == old && matches!(k.action.what, What::Fence(_) | What::Expired);
    let resumed = incident.records_since_resumption(logs).find(|(_, k)| is_fence(k));
    // An unannounced promotion may show only after its fence began, which then belongs to the previous incident.
    let records =
        tied(logs, incident.tied).flat_map(|log| log.kept.iter().map(|k| (log.at(k.record.seq), k)));
    let is_silent = silent_terms(logs).contains(&incident.about.1);
    let revoked =
        records.filter(|(at, k)| is_silent && is_fence(k) && tenure.began.is_some_and(|began| began < *at));
    // A re-elected primary may have been seen to accept writes again before its announcement arrived.
    let candidacy = incident.records(logs).find(|(_, k)| winner == old && k.action.term == Some(won));
    let until = revoked.chain(resumed).chain(candidacy).map(|(at, _)| at).fold(begins.latest, i64::min);
    // A partitioned former primary counts as serving only while other members could reach it.
    let is_apart = winner != old && why.is_some_and(Why::is_cut_off);
    let writing = tenure
        .last_written(tied(logs, incident.tied).filter(|log| !is_apart || log.me() != Some(old)), until);
    let own = tenure.last_written(tied(logs, incident.tied).filter(|log| log.me() == Some(old)), until);
    let stopped = stopped(logs, incident, writing.max(own), begins.latest);
    let watched =
        stopped.filter(|_| why.is_some_and(Why::is_sudden)).and_then(|at| watched_until(logs, incident, at));
    let commits_wait = is_under_quorum_commit(logs, incident);
    let (earliest, latest) = match commits_wait {
        true => resumption(logs, incident.tied, won, begins),
        false => (begins.earliest, Some(begins.latest)),
    };
    let at_least_ns = stopped
        .filter(|_| is_succeeded_directly(logs, incident, settings))
        .zip(earliest)
        .map(|(at, earliest)| (earliest - at).max(0));
    // With quorum commit, an isolated primary acknowledges no commit, so its own clients cannot write either.
    let within_reach = own.filter(|_| is_apart && !commits_wait).map(|wrote| WithinReach {
        of: settings.name(old).to_owned(),
        at_least_ns: at_least_ns.unwrap_or(0),
        at_most_ns: begins.latest - wrote,
    });
    Some(Outage {
        seen_writing_ns: writing.map(|at| at - incident.began),
        stopped_ns: stopped.map(|at| at - incident.began),
        ended_ns: latest.map(|at| at - incident.began),
        at_least_ns,
        at_most_ns: writing.max(watched).zip(latest).map(|(at, latest)| latest - at),
        within_reach: within_reach.map(|near| match writes_on(logs, incident, tenure, begins.latest) {
            true => WithinReach { at_least_ns: 0, at_most_ns: 0, ..near },
            false => near,
        }),
    })
}

/// Returns whether the former primary still accepted writes at the common time `at`, alongside the new primary.
fn writes_on(logs: &[Gathered], incident: &Incident, tenure: Tenure, at: i64) -> bool {
    tenure.last_written(tied(logs, incident.tied), i64::MAX) > Some(at)
}

/// Returns the outage of an incident without a winner, if no member was seen to accept writes again.
pub(super) fn ongoing(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<Outage> {
    let end = tied(logs, incident.tied).filter_map(Gathered::end).max()?;
    let writing = last_writing(logs, incident.tied).max(Tenure::of(logs, incident).began);
    let stopped = stopped(logs, incident, writing, end);
    let is_silent = writing.is_none_or(|seen| end - seen > heartbeats(settings, SILENT_HEARTBEATS));
    if stopped.is_none() && (incident.down.is_empty() || !is_silent) {
        return None;
    }
    Some(Outage {
        seen_writing_ns: writing.map(|at| at - incident.began),
        stopped_ns: stopped.map(|at| at - incident.began),
        ended_ns: None,
        at_least_ns: stopped
            .and_then(|at| Some(covered_until(logs, incident, settings, at)? - at))
            .filter(|length| *length >= 0),
        at_most_ns: writing.map(|at| end - at),
        within_reach: None,
    })
}

/// Returns until when the postmaster certainly ran, if its own daemon recorded its exit at the common time `exited`. That daemon
/// may have been stalled, so another member must have noticed the exit at the same time.
fn watched_until(logs: &[Gathered], incident: &Incident, exited: i64) -> Option<i64> {
    let old = incident.about.0;
    let is_own = |m: &&Mark| m.at == exited && logs[m.log].me() == Some(old);
    let log = &logs[incident.marks.iter().find(is_own)?.log];
    let served = Tenure::of(logs, incident).last_probe(log, exited)?.0;
    let has_restarted =
        log.audit().processes.iter().any(|(seq, _)| (served..=exited).contains(&log.at(*seq)));
    let has_faltered = log.probes(old).any(|(at, g)| (served..exited).contains(&at) && !g.writes());
    if has_restarted || has_faltered {
        return None;
    }
    let others = tied(logs, incident.tied).filter(|other| other.me() != Some(old));
    let signs = others.flat_map(|other| {
        other.kept.iter().filter(|k| k.action.what == What::Sign).map(|k| other.at(k.record.seq))
    });
    let noticed = signs.filter(|at| served <= *at).min()?;
    ((noticed - exited).abs() <= AT_ONCE_NANOS).then_some(noticed.min(exited))
}

/// Returns the first event that stopped the former primary after it was last seen to accept writes. The primary had survived
/// all earlier events.
fn stopped(logs: &[Gathered], incident: &Incident, writing: Option<i64>, before: i64) -> Option<i64> {
    let stopped = incident.records_since_resumption(logs).find(|(at, k)| {
        k.action.who == incident.about.0
            && *at <= before
            && writing.is_none_or(|seen| seen <= *at)
            && stops(&k.action.what, &k.record.event)
    });
    stopped.map(|(at, _)| at)
}

/// Returns whether a primary accepts no writes after this event. It may still accept writes while its fence is in progress.
const fn stops(what: &What, event: &Event) -> bool {
    matches!(what, What::FenceEnded { complete: true } | What::Confirmed | What::Released)
        || matches!(
            event,
            Event::Observed(
                Observation::PostmasterGone { .. }
                    | Observation::GuardReported(GuardReport::Suspended { .. })
            )
        )
}

impl Outage {
    /// Returns the length as a phrase such as `1.204 s to 1.911 s`, or `None` if neither bound is known.
    pub fn length(&self) -> Option<String> {
        bounds_words(self.at_least_ns, self.at_most_ns)
    }

    /// Returns until when the former primary certainly accepted writes, in nanoseconds since the first sign of failure.
    pub fn served_until_ns(&self) -> Option<i64> {
        self.ended_ns.zip(self.at_most_ns).map(|(ended, most)| ended - most).or(self.seen_writing_ns)
    }

    /// Returns what the length does not say. `began` is the common time of the first sign of failure.
    pub(super) fn details(&self, began: i64) -> Option<String> {
        match (self.ended_ns, &self.within_reach) {
            (None, _) => self.ongoing_words(began),
            (_, None) => self
                .length()
                .is_none()
                .then(|| "these logs do not show how long writes were unavailable".to_owned()),
            (_, Some(WithinReach { of, at_most_ns: 0, .. })) => {
                Some(format!("clients that could still reach the isolated {of} kept writing to it"))
            }
            (_, Some(WithinReach { of, at_least_ns, at_most_ns })) => Some(format!(
                "for clients that could still reach the isolated {of}, the outage lasted {}",
                bounds_words(Some(*at_least_ns), Some(*at_most_ns))?
            )),
        }
    }

    fn ongoing_words(&self, began: i64) -> Option<String> {
        let (at, length) = self.seen_writing_ns.zip(self.at_most_ns)?;
        let unseen = since_words("no member has been seen to accept writes", began + at, length);
        Some(match self.at_least_ns.filter(|least| *least > 0) {
            Some(least) => format!("{unseen}, and writes have been unavailable for {} at least", span(least)),
            None => unseen,
        })
    }
}

fn bounds_words(at_least: Option<i64>, at_most: Option<i64>) -> Option<String> {
    Some(match (at_least.filter(|least| *least > 0).map(span), at_most.map(span)) {
        (Some(least), Some(most)) if least == most => least,
        (Some(least), Some(most)) => format!("{least} to {most}"),
        (Some(least), None) => format!("{least} at least"),
        (None, Some(most)) => format!("{most} at most"),
        (None, None) => return None,
    })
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
