//! Describes the state of the former primary after another member took over, as far as the available logs show it.

use super::clocks::tied;
use super::gathered::{Gathered, HeartbeatSummary, Kept};
use super::incident::{Incident, Mark, kept};
use crate::analysis::span;
use crate::detection::What;
use pgfo_events::{Event, MemberId, Observation, Settings};

/// Returns the description, or `None` if no other member took over.
pub(super) fn became(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<String> {
    let (winner, _) = incident.winner?;
    let old = incident.about.0;
    // If its clock cannot be compared, the records in its own log cannot be placed before or after the takeover.
    let is_undated = logs.iter().any(|log| log.me() == Some(old) && log.tied != incident.tied);
    if winner == old || is_undated {
        return None;
    }
    let name = settings.name(old);
    let taken = incident.announced_at(logs).unwrap_or(incident.ended);
    let own = || incident.records(logs).filter(|(_, k)| k.action.who == old);
    let last = last_state(logs, incident, old, taken).map(|m| (m.at, kept(logs, m)));
    let sealed = own().find(|(_, k)| k.action.what == What::FenceEnded { complete: true });
    let stopped = sealed.or_else(|| own().find(|(_, k)| k.action.what == What::Confirmed));
    let at = |at: i64| format!("+{}", span(at - incident.began));
    let of_postgres = match (last, stopped) {
        _ if writes_on(logs, incident, old, taken) => {
            "was still accepting writes at the end of these logs: stop it, and keep its data until you have compared \
             it with the new primary's"
                .to_owned()
        }
        (Some((when, k)), _) => match k.action.what {
            What::Followed { .. } => format!("has followed the new primary since {}", at(when)),
            What::FollowRefused { .. } => {
                "remains read-only: it has WAL after the fork point and needs a rewind or a new base backup"
                    .to_owned()
            }
            What::PostmasterSeen { sealed: true } => {
                match streams_since(tied(logs, incident.tied), old, winner, when) {
                    Some(since) => format!("is running again and has followed the new primary since {}", at(since)),
                    None => format!("has been running again, read-only, since {}", at(when)),
                }
            }
            What::FenceEnded { complete: true } => format!("was sealed and stopped at {}", at(when)),
            _ => format!("was ordered to be fenced at {}, but these logs do not show that it stopped", at(when)),
        },
        (None, stopped) => match (heard_back(logs, incident, taken), stopped) {
            (Some((when, true)), _) => {
                format!("is running again and has followed the new primary since {}", at(when))
            }
            (Some((when, false)), _) => format!("has been running again, read-only, since {}", at(when)),
            (None, Some((when, _))) => {
                format!("was sealed and stopped at {}; it did not restart before the end of these logs", at(when))
            }
            (None, None) => match own().rfind(|(_, k)| matches!(k.record.event, Event::Observed(Observation::GuardReported(_)))) {
                Some((when, k)) if k.action.what == What::Expired => format!("has been suspended since {}", at(when)),
                _ => "is in an unknown state: these logs do not show that it stopped or restarted".to_owned(),
            },
        },
    };
    Some(format!(
        "PostgreSQL on {name}, the former primary, {of_postgres}; {}",
        daemon(logs, incident, settings, taken)
    ))
}

/// Returns whether the former primary's last probe response, after another member had taken over, was that of a primary.
fn writes_on(logs: &[Gathered], incident: &Incident, old: MemberId, taken: i64) -> bool {
    let answers = tied(logs, incident.tied).flat_map(|log| log.probes(old)).filter(|(_, g)| g.answered);
    let last = answers.max_by_key(|(at, _)| *at).filter(|(at, g)| *at > taken && g.writes());
    let ended = |at: i64| {
        let mut later = incident.records(logs).filter(|(when, _)| *when >= at);
        later.any(|(_, k)| k.action.who == old && k.action.what == What::FenceEnded { complete: true })
    };
    last.is_some_and(|(at, _)| !ended(at))
}

/// Returns the last mark that shows the state of the former primary's PostgreSQL. A daemon that starts also finds an instance
/// that was running all the time, which does not count as a restart of PostgreSQL.
fn last_state(logs: &[Gathered], incident: &Incident, old: MemberId, taken: i64) -> Option<Mark> {
    let is_relevant = |m: &&Mark| {
        m.at >= taken && kept(logs, **m).action.who == old && shows_state(&kept(logs, **m).action.what)
    };
    incident.marks.iter().filter(is_relevant).fold(None, |state: Option<Mark>, mark| {
        state.filter(|state| ran_on(logs, *state, *mark)).or(Some(*mark))
    })
}

/// Returns since when the former primary's heartbeats show a standby, and whether it follows the new primary. Nothing more is
/// known without its own log.
fn heard_back(logs: &[Gathered], incident: &Incident, taken: i64) -> Option<(i64, bool)> {
    let (_, won) = incident.winner?;
    let heartbeat = tied(logs, incident.tied).flat_map(|log| log.heartbeats(incident.about.0));
    let mut heartbeat: Vec<(i64, &HeartbeatSummary)> = heartbeat.filter(|(at, _)| taken <= *at).collect();
    heartbeat.sort_by_key(|(at, _)| *at);
    // Only the state at the end of the logs counts.
    heartbeat.last().filter(|(_, last)| last.standby)?;
    let follows = heartbeat.iter().find(|(_, heartbeat)| heartbeat.streams && heartbeat.knows >= won);
    let back = heartbeat.iter().find(|(_, heartbeat)| heartbeat.standby)?;
    Some((follows.unwrap_or(back).0, follows.is_some()))
}

/// Returns when the WAL receiver of `member` was first seen to stream from `from`, after the common time `after`.
fn streams_since<'a>(
    mut logs: impl Iterator<Item = &'a Gathered>,
    member: MemberId,
    from: MemberId,
    after: i64,
) -> Option<i64> {
    let log = logs.find(|log| log.me() == Some(member))?;
    let streams = log.streamed.iter().filter(|seen| seen.peer == from);
    streams.map(|seen| log.at(seen.seq)).find(|at| *at >= after)
}

/// Returns whether the postmaster at the mark `found` is the same process as at the mark `before`, as far as the member's own
/// log shows it.
fn ran_on(logs: &[Gathered], before: Mark, found: Mark) -> bool {
    let is_found = matches!(kept(logs, found).action.what, What::PostmasterSeen { .. });
    let was_up =
        matches!(kept(logs, before).action.what, What::Followed { .. } | What::PostmasterSeen { .. });
    if !is_found || !was_up || before.log != found.log {
        return false;
    }
    let log = &logs[found.log];
    let ended = |k: &Kept| matches!(&k.record.event, Event::Observed(Observation::PostmasterGone { .. }));
    let pid = |k: &Kept| match &k.record.event {
        Event::Observed(Observation::PostmasterSeen { pid, .. }) => Some(*pid),
        _ => None,
    };
    let pid_before = log.kept[..=before.kept].iter().rev().find_map(pid);
    let (first, last) = (kept(logs, before).record.seq, kept(logs, found).record.seq);
    let is_booted =
        log.stretches.iter().any(|s| s.set_by_nanos.is_none() && first < s.from && s.from <= last);
    !is_booted
        && pid_before == pid(&log.kept[found.kept])
        && log.kept.get(before.kept..found.kept).is_some_and(|between| !between.iter().any(ended))
}

/// Returns whether the action shows the state of the former primary's PostgreSQL.
const fn shows_state(what: &What) -> bool {
    matches!(
        what,
        What::Followed { streams: true }
            | What::FollowRefused { .. }
            | What::PostmasterSeen { .. }
            | What::FenceEnded { .. }
            | What::Fence(_)
    )
}

/// Describes when the former primary's daemon was last known to be running.
fn daemon(logs: &[Gathered], incident: &Incident, settings: &Settings, taken: i64) -> String {
    let old = incident.about.0;
    let end = tied(logs, incident.tied).filter_map(Gathered::end).max().unwrap_or(incident.ended);
    let own = tied(logs, incident.tied).filter(|log| log.me() == Some(old)).filter_map(Gathered::end);
    let heard = tied(logs, incident.tied).filter_map(|log| log.heartbeats(old).last().map(|(at, _)| at));
    match own.chain(heard).max() {
        None => "these logs contain no heartbeat from its daemon".to_owned(),
        Some(last) if end - last <= 2 * i64::try_from(settings.heartbeat_interval.0).unwrap_or(i64::MAX) => {
            let started = incident
                .records(logs)
                .rfind(|(at, k)| *at > taken && k.action.who == old && k.action.what == What::Started);
            let again = started.map_or(String::new(), |(at, _)| {
                format!("was restarted at +{} and ", span(at - incident.began))
            });
            format!("its daemon {again}was running at the end of these logs")
        }
        Some(last) => format!(
            "its daemon was last seen at {}{}, and not again before the end of these logs, {} later",
            if last < incident.began { "" } else { "+" },
            span(last - incident.began),
            span(end - last)
        ),
    }
}
