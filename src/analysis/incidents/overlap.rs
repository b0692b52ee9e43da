//! Owns whether two PostgreSQLs took writes at the same time, whatever their daemons believed: what one of them took then is
//! lost. It goes by answers only, and must never take a clock that is off, or an answer that came late, for two primaries.

use super::clocks::{tied, tied_most};
use super::gathered::{Gathered, Glance, heartbeats};
use crate::analysis::{span, time};
use crate::events::{Announcement, Decision, Event, Lsn, MemberId, Settings};
use pgfo_replay::WallNanos;
use serde::Serialize;

/// Clocks that messages tie together may still differ by so much.
const CLOCKS_DIFFER_NANOS: i64 = 50_000_000;
/// One that was not seen to write for so many heartbeats may have been stopped meanwhile.
const UNSEEN_HEARTBEATS: u64 = 3;

/// Two that took writes at the same time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Both {
    pub members: [String; 2],
    /// Since when, at the latest: RFC 3339, UTC.
    pub since: String,
    /// For how long, at least, nanoseconds.
    pub at_least_ns: i64,
    pub words: String,
}

/// A time in which a member was seen to take writes, from one answer to the next.
struct Reign {
    who: MemberId,
    from: (i64, Option<Lsn>),
    to: (i64, Option<Lsn>),
}

/// Returns all that overlap, in order.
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
        // It was so at some time between question and answer.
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

/// The newest announcement of a member, whom the others follow by it.
fn announced(logs: &[Gathered], who: MemberId) -> Option<Announcement> {
    let told = logs.iter().flat_map(|log| &log.kept).filter_map(|k| match &k.record.event {
        Event::Decided(Decision::PrimaryAnnounced(a) | Decision::AnnouncementAdopted(a)) => Some(*a),
        _ => None,
    });
    told.filter(|a| a.primary == who).max_by_key(|a| a.term)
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
    // The cluster goes on with the newest winner.
    let (stray, leads) = if term(earlier) > term(later) { (later, earlier) } else { (earlier, later) };
    let (stray_name, leads_name) = (settings.name(stray.who), settings.name(leads.who));
    let fork = announced(logs, leads.who).and_then(|a| a.fork()).map(|(_, lsn)| lsn);
    let end = logs.iter().filter_map(Gathered::end).max().unwrap_or(until);
    let goes_on = end - until <= heartbeats(settings, UNSEEN_HEARTBEATS);
    let since_text = time(WallNanos(since));
    let words = format!(
        "{} and {} took writes at the same time, since {since_text} at the latest, for {} at least{}. The others follow \
         {leads_name}, which went on from {}: what {stray_name} took after that is lost once it follows, too. In the end \
         {stray_name} was at {}, {leads_name} at {}{}",
        settings.name(earlier.who),
        settings.name(later.who),
        span(until - since),
        if goes_on { ", and still did when these logs end" } else { "" },
        at(fork.or(leads.from.1)),
        at(stray.to.1),
        at(leads.to.1),
        if goes_on {
            format!(". Stop PostgreSQL on {stray_name}, and keep its data until you have compared them")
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
