//! Owns why nobody took over: the last word of each member that tried, what each member said last of itself, and what
//! an operator can do. It must never tell a reason that no record holds.

use super::clocks::tied;
use super::gathered::{Gathered, Standing};
use super::incident::{Incident, silent_terms};
use super::outage::Outage;
use crate::analysis::span;
use crate::core::Quorum;
use crate::detection::What;
use crate::events::{Decision, Event, MemberId, NoElection, Refusal, Settings, Unelectable};
use crate::runbook::Heading;
use crate::story::{ability, electable};

/// A member that said nothing for so many heartbeats before the logs end may have said otherwise since.
const RECENT_HEARTBEATS: u64 = 3;

const PAUSED: &str = "`pgfo resume`, or start the daemon of the paused primary; once nothing is left of its PostgreSQL, \
                      `pgfo adopt NAME --paused-primary-is-gone` ends the pause";
const DISK: &str = "give the event logs room on their disks again";
const BY_NAME: &str = "`pgfo adopt NAME` makes one the primary all the same";
const STANDBY_DOWN: &str = "start PostgreSQL on a standby, and see that it answers the daemon beside it";

/// Returns it, a sentence for each member.
pub(super) fn why_not(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    outage: Option<&Outage>,
) -> Vec<String> {
    if incident.winner.is_some() {
        return Vec::new();
    }
    let mut said = tries(logs, incident, settings);
    if incident.down.is_empty() && outage.is_none() {
        return said;
    }
    if said.is_empty() {
        said.push("nobody asked for votes within these logs".to_owned());
    }
    said.extend(where_all_stand(logs, settings));
    let (primary, term) = incident.about;
    if silent_terms(logs).contains(&term) {
        let name = settings.name(primary);
        said.push(format!(
            "before `pgfo adopt`: {name} took writes as the primary of term {term}, and may be the only one that has them; \
             whoever else is adopted loses them"
        ));
    }
    said
}

/// What each member said last of itself, and the remedy.
pub(super) fn where_all_stand(logs: &[Gathered], settings: &Settings) -> Vec<String> {
    let last: Vec<_> = settings.ids().map(|m| (m, last_said(logs, m))).collect();
    let told = last.iter().map(|(member, last)| told(settings, *member, *last));
    told.chain(what_to_do(settings, &last)).collect()
}

/// The last word of each member that could not, and when those that refused had seen the primary last.
fn tries(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Vec<String> {
    let mut said: Vec<String> = Vec::new();
    for member in settings.ids() {
        let last = incident.records(logs).rfind(|(_, k)| {
            k.deed.who == member && matches!(k.deed.what, What::Abandoned | What::Withheld(_))
        });
        let Some((at, k)) = last else { continue };
        let mut text = k.text.clone();
        for seer in seers(&k.record.event) {
            text.push_str(&saw_last(logs, incident, settings, seer, at));
        }
        said.push(text);
    }
    said
}

/// `; node3 had its last answer from node1 0.400 s before`, if its log is at hand.
fn saw_last(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    seer: MemberId,
    before: i64,
) -> String {
    let name = settings.name(seer);
    let log = tied(logs, incident.tied).find(|log| log.audit().member() == Some(name));
    let primary = incident.about.0;
    let seen = log.and_then(|log| {
        let answer = log.last_answer(primary, before)?;
        Some(before - log.at(answer.seq))
    });
    seen.map_or(String::new(), |ago| {
        format!("; {name} had its last answer from {} {} before", settings.name(primary), span(ago))
    })
}

fn seers(event: &Event) -> Vec<MemberId> {
    match event {
        Event::Decided(Decision::ElectionAbandoned {
            why: NoElection::TooFewHoldItDown { seers, .. },
            ..
        }) => seers.clone(),
        Event::Decided(Decision::ElectionAbandoned {
            why: NoElection::TooFewVotes { refused, .. }, ..
        }) => refused
            .iter()
            .filter(|(_, why)| matches!(why, Refusal::SeesPrimary(_)))
            .map(|(member, _)| *member)
            .collect(),
        _ => Vec::new(),
    }
}

/// What a member said last of what it can do, in whichever log, and how long before the logs end.
fn last_said(logs: &[Gathered], member: MemberId) -> Option<(i64, &Standing)> {
    let said = logs.iter().filter_map(|log| {
        let standing = log.standings.get(&member)?;
        let end = tied(logs, log.tied).filter_map(Gathered::end).max()?;
        Some((end - log.at(standing.seq), standing))
    });
    said.min_by_key(|(ago, _)| *ago)
}

fn told(settings: &Settings, member: MemberId, last: Option<(i64, &Standing)>) -> String {
    let name = settings.name(member);
    let Some((ago, standing)) = last else { return format!("nothing was heard of {name}") };
    let mut text = ability(settings, member, &standing.able);
    if !matches!(standing.electable, Err(Unelectable::Witness)) {
        text = format!("{text}; it {}", electable(&standing.electable));
    }
    let recent = RECENT_HEARTBEATS * settings.heartbeat_interval.0;
    if ago > i64::try_from(recent).unwrap_or(i64::MAX) {
        text = format!("{text} (last heard {} before these logs end)", span(ago));
    }
    text
}

/// The remedy, where too few can vote, or nobody can be promoted.
fn what_to_do(settings: &Settings, last: &[(MemberId, Option<(i64, &Standing)>)]) -> Option<String> {
    let said = || last.iter().filter_map(|(member, last)| Some((*member, last.as_ref()?.1)));
    let quorum = Quorum::of(settings);
    let (voters, needed) = (quorum.voters, quorum.needed());
    let able = said().filter(|(m, standing)| settings.votes(*m) && standing.able.is_ok()).count();
    if able < needed {
        let remedy = said().find_map(|(_, standing)| of_refusal(standing.able.as_ref().err()?));
        let remedy = remedy.unwrap_or_else(|| "bring back the daemons that are not heard".to_owned());
        return Some(format!("only {able} of {voters} voters can vote, {needed} are needed: {remedy}"));
    }
    if said().any(|(_, standing)| standing.electable.is_ok()) {
        return None;
    }
    let remedy = said().find_map(|(_, standing)| of_unelectable(standing.electable.as_ref().err()?))?;
    Some(format!("nobody can be promoted: {remedy}"))
}

fn of_refusal(why: &Refusal) -> Option<String> {
    let remedy = match why {
        Refusal::NotRegistered | Refusal::NotHeardYet | Refusal::MemberUnheard { .. } => {
            return Some(logs_lost());
        }
        Refusal::Paused => PAUSED,
        Refusal::LogStalled => DISK,
        _ => return None,
    };
    Some(remedy.to_owned())
}

fn of_unelectable(why: &Unelectable) -> Option<String> {
    let remedy = match why {
        Unelectable::NotRegistered | Unelectable::LineageUnknown => return Some(logs_lost()),
        Unelectable::Paused => PAUSED,
        Unelectable::LogStalled => DISK,
        Unelectable::Manual | Unelectable::PriorityZero | Unelectable::Lagging { .. } => BY_NAME,
        Unelectable::PostgresDown | Unelectable::Unsettled | Unelectable::Restarting { .. } => STANDBY_DOWN,
        _ => return None,
    };
    Some(remedy.to_owned())
}

fn logs_lost() -> String {
    let heading = Heading::LogsLost;
    format!(
        "bring back whoever remembers, and its log with it; if those logs are lost for good, see {heading}"
    )
}
