//! Owns what is said of logs without an incident. Where they begin only after somebody had taken over, it must say so: whoever
//! asks after that failover looks into the wrong log.

use super::gathered::{Gathered, Kept, heartbeats};
use crate::analysis::time;
use crate::detection::What;
use crate::events::{Announcement, Decision, Event, LogFound, Observation};
use pgfo_replay::WallNanos;
use std::path::PathBuf;

/// What a member learns within so many heartbeats from the beginning of its log was so before.
const FIRST_HEARTBEATS: u64 = 5;

/// Returns it as a sentence.
pub fn no_incident(logs: &[Gathered]) -> String {
    let none = "no incident: nobody held a primary down within these logs";
    let begun = logs.iter().filter_map(|log| Some((log.begin()?, log))).min_by_key(|(at, _)| *at);
    let told = begun.and_then(|(at, log)| {
        // One that forked off no line was the first of all.
        let known = known_at_first(log, at).filter(|a| a.forked.is_some())?;
        let settings = log.settings()?;
        let (winner, me) = (settings.name(known.primary), settings.name(settings.me));
        let earlier = match log_before(log) {
            Some(path) => format!("an earlier log of {me}, {},", path.display()),
            None => format!("an earlier log of {me}, if it was kept,"),
        };
        let (begins, term) = (time(WallNanos(at)), known.term);
        Some(format!(
            "{none}, which begin at {begins}, after {winner} had become the primary of term {term}; {earlier} tells of \
             that, or another member's"
        ))
    });
    told.unwrap_or_else(|| none.to_owned())
}

/// The newest primary that a member knew of as its log began, or heard of at once.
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

/// Returns where the log is that a member had before, if that is known: where its daemon put it, or beside this one.
fn log_before(log: &Gathered) -> Option<PathBuf> {
    let started = log.kept.iter().find(|k| k.deed.what == What::Started);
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
