//! The message for logs without an incident. If the logs begin only after a takeover, the message must say so, because an
//! operator who is looking for that failover has the wrong log.

use super::gathered::{Gathered, Kept, heartbeats};
use crate::analysis::time;
use crate::detection::What;
use pgfo_events::{Announcement, Decision, Event, LogFound, Observation};
use pgfo_replay::WallNanos;
use std::path::PathBuf;

/// A primary that a member learns of within this many heartbeats from the start of its log was elected before the log began.
const FIRST_HEARTBEATS: u64 = 5;

/// Returns the message for logs without an incident.
pub fn no_incident(logs: &[Gathered]) -> String {
    let none = "no incident: no member reported a primary as down in these logs";
    let begun = logs.iter().filter_map(|log| Some((log.begin()?, log))).min_by_key(|(at, _)| *at);
    let reported = begun.and_then(|(at, log)| {
        // A primary without a parent timeline was the cluster's first primary.
        let known = known_at_first(log, at).filter(|a| a.forked.is_some())?;
        let settings = log.settings()?;
        let (winner, me) = (settings.name(known.primary), settings.name(settings.me));
        let earlier = match log_before(log) {
            Some(path) => format!("an earlier event log of {me}, {},", path.display()),
            None => format!("an earlier event log of {me}, if it was kept,"),
        };
        let (begins, term) = (time(WallNanos(at)), known.term);
        Some(format!(
            "{none}, which begin at {begins}, after {winner} had become the primary of term {term}; that takeover is \
             recorded in {earlier} or in another member's log"
        ))
    });
    reported.unwrap_or_else(|| none.to_owned())
}

/// Returns the latest primary that a member knew when its log began, or learned of immediately afterwards.
fn known_at_first(log: &Gathered, begin: i64) -> Option<Announcement> {
    let recent = heartbeats(log.settings()?, FIRST_HEARTBEATS);
    let learned = |k: &Kept| match &k.record.event {
        Event::Decided(Decision::AnnouncementAdopted(a)) => Some(*a),
        _ => None,
    };
    let at_once = |k: &&Kept| log.at(k.record.seq) - begin <= recent;
    let learned = log.kept.iter().take_while(at_once).filter_map(learned);
    log.resumed.into_iter().chain(learned).max_by_key(|a| a.term)
}

/// Returns the path of the member's previous log, if known: the path that the daemon moved it to, or a path next to this log.
fn log_before(log: &Gathered) -> Option<PathBuf> {
    let started = log.kept.iter().find(|k| k.action.what == What::Started);
    if let Some(Event::Observed(Observation::ProcessStarted(start))) = started.map(|k| &k.record.event)
        && let LogFound::PutAside { path, .. } = &start.log
    {
        return Some(PathBuf::from(path));
    }
    let path = &log.log.path;
    let name = path.file_name()?.to_string_lossy();
    let beside = (1..).map(|at: u32| path.with_file_name(format!("{name}.before-{at}")));
    beside.take_while(|path| path.exists()).last()
}
