//! Explains why one member was elected rather than another, using the order of E5. This module only reports the comparison and
//! never decides again: the winner is a fact in the log.

use super::gathered::{Gathered, Kept};
use super::incident::Incident;
use crate::detection::What;
use pgfo_core::MemberView;
use pgfo_core::choice::Criterion;
use pgfo_events::{Decision, Event, MemberId, Message, Observation, Placement, Position, Settings};
use pgfo_story::{electable, grouped, lineage};
use serde::Serialize;
use std::cmp::Ordering;

/// A data member, with the values that were compared.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Candidate {
    pub member: String,
    /// The member's WAL position: the frozen position if one was observed.
    pub position: Option<String>,
    /// Whether the position was observed after the freeze.
    pub frozen: bool,
    pub priority: u32,
    /// The rank that the member computed for itself, from 0, if it planned to run for election and could be promoted.
    pub rank: Option<u8>,
    pub won: bool,
    pub why: String,
}

/// Returns every data member that was compared, the winner first.
pub(super) fn candidates(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Vec<Candidate> {
    let decided = incident.winner.or_else(|| incident.promoting(logs));
    let winner = decided.map(|(member, _)| member);
    let Some((plan, placements)) = placements(logs, incident, winner) else { return Vec::new() };
    let term = decided.map(|(_, term)| term).or(incident.candidacy_term);
    let frozen = |member: MemberId| {
        let own = incident.records(logs).rev().map(|(_, k)| k);
        let mut own = own.filter(|k| k.action.who == member && k.action.term == term);
        own.find_map(|k| match k.action.what {
            What::Frozen(position) => position,
            _ => asked_at(&k.record.event),
        })
    };
    let best = winner.and_then(|w| placements.iter().find(|p| p.member == w)).cloned();
    let best_at = best.as_ref().and_then(|b| frozen(b.member).or(b.position));
    let mut rows: Vec<Candidate> = placements
        .iter()
        .map(|p| {
            let frozen_at = frozen(p.member);
            let position = frozen_at.or(p.position);
            let won = Some(p.member) == winner;
            let why = match &best {
                _ if won && p.member == incident.about.0 => "remained the primary".to_owned(),
                _ if won && incident.winner.is_none() => "was elected".to_owned(),
                _ if won => "took over".to_owned(),
                _ if p.electable.is_err() => electable(&p.electable),
                Some(best) => by_preference(plan, p.member, best.member, position.cmp(&best_at), settings)
                    .unwrap_or_else(|| compare(p, position, best, best_at, settings)),
                None => "no member took over".to_owned(),
            };
            Candidate {
                member: settings.name(p.member).to_owned(),
                position: position.map(|at| format!("{} on {}", at.lsn, lineage(&at.lineage))),
                frozen: frozen_at.is_some(),
                priority: p.preference().priority,
                rank: rank(logs, incident, p.member).filter(|_| won || p.electable.is_ok()),
                won,
                why,
            }
        })
        .collect();
    rows.sort_by_key(|r| !r.won);
    rows
}

/// Returns how the members of a planned election ranked, pair by pair.
pub(super) fn advantages(view: &MemberView, event: &Event) -> Vec<((MemberId, MemberId), Criterion)> {
    // Up to core revision 10, the position came first. Today's order would give a reason that the members never had.
    if view.revision.predates(11) {
        return Vec::new();
    }
    let Event::Decided(Decision::ElectionPlanned { placements, .. }) = event else {
        return Vec::new();
    };
    let evidence = view.forecast(placements.iter().map(|placed| {
        let mut copy = view.contender(placed.member, placed.position);
        copy.merit.preference = placed.preference();
        copy
    }));
    let pairs = placements.iter().flat_map(|one| placements.iter().map(|other| (one.member, other.member)));
    pairs
        .filter_map(|(one, other)| {
            Some(((one, other), evidence.advantage(&evidence.copy(one), &evidence.copy(other))?))
        })
        .collect()
}

/// Returns the reason if a preference decided that the positions do not show. `wal` compares the member's position with the winner's.
fn by_preference(
    plan: &Kept,
    member: MemberId,
    winner: MemberId,
    wal: Ordering,
    settings: &Settings,
) -> Option<String> {
    let name = settings.name(winner);
    let reason = |pair, loser: &str, better: &str| {
        Some(match plan.advantages.get(&pair)? {
            Criterion::SoundData => format!("{loser} had data that differed from the primary's"),
            Criterion::CheckedData => {
                format!("{loser} had data that awaited a comparison with the primary's")
            }
            Criterion::Serves => format!("{loser} had failed to serve clients as the primary"),
            Criterion::Stays => format!("{loser} was in maintenance"),
            Criterion::Reachable => format!("clients or other members could not reach {loser}"),
            Criterion::Location if wal.is_ne() => format!("{better} is in a more preferred location"),
            Criterion::LogicalSlots => format!("{better} had usable copies of more failover slots"),
            Criterion::Replay => format!("{better} had less WAL to replay"),
            Criterion::Priority if wal.is_gt() => format!("{better} has the higher priority"),
            Criterion::Location
            | Criterion::Priority
            | Criterion::NeededWal
            | Criterion::OtherWal
            | Criterion::Name => return None,
        })
    };
    // A preferred member that is behind has to fetch WAL first, which can fail.
    let overruled =
        || Some(format!("{}, but {name} was elected: see the votes", reason((member, winner), name, "it")?));
    reason((winner, member), "it", name).or_else(overruled)
}

/// Compares the frozen positions, which are more recent than those of the plan.
fn compare(
    p: &Placement,
    position: Option<Position>,
    best: &Placement,
    best_at: Option<Position>,
    settings: &Settings,
) -> String {
    let name = settings.name(best.member);
    let (own_preference, best_preference) = (p.preference(), best.preference());
    match (position, best_at) {
        (None, _) => "it has no WAL position".to_owned(),
        (Some(own), Some(at)) => match own.cmp(&at) {
            Ordering::Less if own.lineage == at.lineage => {
                format!("it is {} bytes behind {name}", grouped(at.lsn.bytes_since(own.lsn)))
            }
            Ordering::Less => format!("its timeline is older than {name}'s"),
            Ordering::Greater => {
                format!("it was ahead of {name}, but {name} was elected: see the votes")
            }
            Ordering::Equal if own_preference.location_rank < best_preference.location_rank => {
                format!("equal position, less preferred location than {name}")
            }
            Ordering::Equal if own_preference.location_rank > best_preference.location_rank => {
                format!("equal position and a more preferred location, but {name} was elected: see the votes")
            }
            Ordering::Equal if own_preference < best_preference => {
                format!("equal position, lower priority than {name}")
            }
            Ordering::Equal if own_preference > best_preference => {
                format!("equal position and higher priority, but {name} was elected: see the votes")
            }
            Ordering::Equal if p.member > best.member => {
                format!("equal position and priority; {name} comes first by name")
            }
            Ordering::Equal => format!("equal position and priority, but {name} was elected: see the votes"),
        },
        (Some(_), None) => format!("these logs do not contain the position of {name}"),
    }
}

/// Returns a candidate's WAL position at the time it requested votes.
pub(super) fn asked_at(event: &Event) -> Option<Position> {
    match event {
        Event::Decided(Decision::VoteRequested(ask)) => ask.position,
        Event::Observed(Observation::MessageReceived { message: Message::VoteRequested(ask), .. }) => {
            ask.position
        }
        _ => None,
    }
}

fn placements<'a>(
    logs: &'a [Gathered],
    incident: &'a Incident,
    by: Option<MemberId>,
) -> Option<(&'a Kept, &'a [Placement])> {
    let of = |by: Option<MemberId>| {
        incident.records(logs).rev().find_map(|(_, k)| match &k.record.event {
            Event::Decided(Decision::ElectionPlanned { placements, .. })
                if by.is_none_or(|by| k.action.who == by) =>
            {
                Some((k, placements.as_slice()))
            }
            _ => None,
        })
    };
    of(by).or_else(|| of(None))
}

fn rank(logs: &[Gathered], incident: &Incident, member: MemberId) -> Option<u8> {
    incident.records(logs).rev().find_map(|(_, k)| match &k.record.event {
        Event::Decided(Decision::ElectionPlanned { rank, .. } | Decision::CandidacyWithheld { rank, .. })
            if k.action.who == member =>
        {
            Some(*rank)
        }
        _ => None,
    })
}
