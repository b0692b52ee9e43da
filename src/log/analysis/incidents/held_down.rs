//! Determines when the primary was known to be down, and why no member ran for election afterwards. The verdict of a member
//! that was offline must never be mistaken for the first verdict.

use super::clocks::tied;
use super::gathered::Gathered;
use super::incident::Incident;
use crate::detection::What;
use pgfo_core::Quorum;
use pgfo_events::{Decision, Event, MemberId, Settings};
use pgfo_story::unelectable;
use std::collections::BTreeSet;

/// Returns the time at which a quorum first reported the primary as down, as far as these logs show it.
pub(super) fn quorum_held_down(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Option<i64> {
    let needed = Quorum::of(settings).needed();
    let mut down: BTreeSet<MemberId> = BTreeSet::new();
    let (mut first, mut last) = (None, None);
    // A voter whose log does not cover the incident may have reported the primary as down long before the last voter of the
    // quorum in these logs.
    let reports = |voter: MemberId| {
        let mut own = tied(logs, incident.tied).filter(|log| log.me() == Some(voter));
        own.any(|log| log.begin().is_some_and(|begin| begin <= incident.began))
    };
    let all_reported = settings.ids().filter(|member| settings.votes(*member)).all(reports);
    for (at, k) in incident.records(logs).filter(|(at, _)| incident.began <= *at) {
        match k.action.what {
            What::HeldDown(_) if settings.votes(k.action.who) => {
                down.insert(k.action.who);
                first = first.or(Some(at));
                last = Some(at);
            }
            What::SeenAgain => {
                down.remove(&k.action.who);
            }
            _ => {}
        }
        if all_reported && down.len() >= needed {
            return Some(at);
        }
        // The candidate started the pre-vote after reaching its own verdict, and the other voters had reached theirs by then.
        if holders(&k.record.event).len() >= needed {
            return if all_reported { last } else { first }.or(Some(at));
        }
    }
    None
}

/// Returns the members that reported the primary as down, according to the candidate's record. Their own logs may not be
/// available.
const fn holders(event: &Event) -> &[MemberId] {
    match event {
        Event::Decided(
            Decision::ElectionPlanned { holders, .. } | Decision::CandidacyWithheld { holders, .. },
        ) => holders.as_slice(),
        _ => &[],
    }
}

/// Returns which members could not run for election by a common time, and why. Returns `None` if a member could run, or if no
/// member recorded a reason.
pub(super) fn ineligible_members(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    until: i64,
) -> Option<String> {
    let last_word = |member: MemberId| {
        let before = incident.records(logs).rev().filter(|(at, _)| (incident.began..until).contains(at));
        let mut own = before.filter(|(_, k)| k.action.who == member).map(|(_, k)| k.action.what);
        own.find(|what| {
            matches!(what, What::Withheld(_) | What::Planned | What::Abandoned | What::RanForElection(_))
        })
    };
    let mut who: Vec<String> = Vec::new();
    for member in settings.ids() {
        match last_word(member) {
            None => {}
            Some(What::Withheld(why)) => {
                who.push(format!("{} ({})", settings.name(member), unelectable(&why)));
            }
            Some(_) => return None,
        }
    }
    (!who.is_empty()).then(|| format!("could not run for election: {}", who.join(", ")))
}
