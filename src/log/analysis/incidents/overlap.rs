//! Detects a split brain: two PostgreSQL instances that accepted writes at the same time, regardless of what their daemons
//! believed. The writes of one instance are then lost. The check uses only probe responses, and must never mistake a wrong
//! clock or a late response for two primaries.

use super::clocks::{tied, tied_most};
use super::gathered::{Gathered, Glance, heartbeats};
use crate::analysis::{span, time};
use pgfo_events::{Announcement, Decision, Event, Lsn, MemberId, Settings};
use pgfo_replay::WallNanos;
use serde::Serialize;

/// Clocks that were aligned by messages may still differ by this much.
const CLOCKS_DIFFER_NANOS: i64 = 50_000_000;
/// An instance that was not seen to accept writes for this many heartbeats may have been stopped in the meantime.
const UNSEEN_HEARTBEATS: u64 = 3;

/// Two members that accepted writes at the same time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Both {
    pub members: [String; 2],
    /// The latest time at which the overlap began, in RFC 3339 and UTC.
    pub since: String,
    /// The minimum length of the overlap, in nanoseconds.
    pub at_least_ns: i64,
    pub words: String,
}

/// A period in which consecutive probe responses showed a member accepting writes.
struct Reign {
    who: MemberId,
    from: (i64, Option<Lsn>),
    to: (i64, Option<Lsn>),
}

/// Returns all overlaps, in order.
pub fn both_wrote(logs: &[Gathered]) -> Vec<Both> {
    let Some(settings) = logs.iter().find_map(Gathered::settings) else { return Vec::new() };
    let all: Vec<usize> = (0..logs.len()).collect();
    let tied = tied_most(logs, &all);
    let reigns: Vec<Reign> = settings.ids().flat_map(|who| reigns(logs, tied, settings, who)).collect();
    let mut found: Vec<(i64, Both)> = Vec::new();
    for (at, one) in reigns.iter().enumerate() {
        for other in reigns[at + 1..].iter().filter(|other| other.who != one.who) {
            let (since, until) = (one.from.0.max(other.from.0), one.to.0.min(other.to.0));
            if until - since > CLOCKS_DIFFER_NANOS {
                found.push((since, both(logs, settings, (one, other), since, until)));
            }
        }
    }
    found.sort_by_key(|(since, _)| *since);
    found.into_iter().map(|(_, both)| both).collect()
}

fn reigns(logs: &[Gathered], number: usize, settings: &Settings, who: MemberId) -> Vec<Reign> {
    let answers = tied(logs, number).flat_map(|log| {
        let meant = log.glances.iter().filter(move |g| g.target == who && g.answered);
        // The response describes some moment between the request and the response.
        let ends = move |g: &Glance| log.at(g.seq);
        meant.map(move |g| (ends(g).saturating_sub_unsigned(g.took.0), ends(g), g))
    });
    let mut answers: Vec<(i64, i64, &Glance)> = answers.collect();
    answers.sort_by_key(|(asked, ..)| *asked);
    let longest = heartbeats(settings, UNSEEN_HEARTBEATS);
    let mut reigns: Vec<Reign> = Vec::new();
    let mut goes_on = false;
    for (asked, answered, glance) in answers {
        if glance.in_recovery {
            goes_on = false;
            continue;
        }
        match reigns.last_mut().filter(|reign| goes_on && asked - reign.to.0 <= longest) {
            Some(reign) => reign.to = (asked, reign.to.1.max(glance.lsn)),
            None => reigns.push(Reign { who, from: (answered, glance.lsn), to: (asked, glance.lsn) }),
        }
        goes_on = true;
    }
    reigns
}

/// Returns the latest announcement that names `who` as the primary. The other members follow a primary because of its
/// announcement.
fn announced(logs: &[Gathered], who: MemberId) -> Option<Announcement> {
    let actions = logs.iter().flat_map(|log| &log.kept).filter_map(|k| match &k.record.event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) => Some(*a),
        _ => None,
    });
    actions.filter(|a| a.primary == who).max_by_key(|a| a.term)
}

fn both(
    logs: &[Gathered],
    settings: &Settings,
    (one, other): (&Reign, &Reign),
    since: i64,
    until: i64,
) -> Both {
    let at = |lsn: Option<Lsn>| lsn.map_or("an unknown position".to_owned(), |lsn| lsn.to_string());
    let (earlier, later) = if one.from.0 <= other.from.0 { (one, other) } else { (other, one) };
    let term = |reign: &Reign| announced(logs, reign.who).map(|a| a.term);
    // The cluster continues with the latest winner.
    let (stray, leads) = if term(earlier) > term(later) { (later, earlier) } else { (earlier, later) };
    let (stray_name, leads_name) = (settings.name(stray.who), settings.name(leads.who));
    let fork = announced(logs, leads.who).and_then(|a| a.fork()).map(|(_, lsn)| lsn);
    let end = logs.iter().filter_map(Gathered::end).max().unwrap_or(until);
    let goes_on = end - until <= heartbeats(settings, UNSEEN_HEARTBEATS);
    let since_text = time(WallNanos(since));
    let words = format!(
        "{} and {} accepted writes at the same time (split brain), starting no later than {since_text}, for at least \
         {}{}. The other members follow {leads_name}, which continued from {}. The writes that {stray_name} accepted \
         after that position will be lost when it rejoins. The last known positions are {} on {stray_name} and {} on \
         {leads_name}{}",
        settings.name(earlier.who),
        settings.name(later.who),
        span(until - since),
        if goes_on { ", and were still doing so at the end of these logs" } else { "" },
        at(fork.or(leads.from.1)),
        at(stray.to.1),
        at(leads.to.1),
        if goes_on {
            format!(
                ". Stop PostgreSQL on {stray_name}, and keep its data until you have compared the two instances"
            )
        } else {
            String::new()
        },
    );
    Both {
        members: [earlier, later].map(|reign| settings.name(reign.who).to_owned()),
        since: since_text,
        at_least_ns: until - since,
        words,
    }
}
