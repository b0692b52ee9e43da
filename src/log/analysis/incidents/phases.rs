//! Computes the duration of each phase of a failover from the marks of an incident. It must never guess: a phase is omitted
//! unless the logs contain both its start and its end.

use super::gathered::Gathered;
use super::held_down::{ineligible_members, quorum_held_down};
use super::incident::{Incident, Mark, kept};
use super::late_log::{back_too_late, notified_too_late};
use crate::detection::{MemberAction, What};
use pgfo_events::{Decision, Event, MemberId, NoElection, Settings};
use serde::Serialize;

/// A shorter gap between two phases only reflects the granularity of the records.
const GAP_NANOS: i64 = 100_000_000;

/// Candidacies that are closer together than this belong to one series of attempts. The value is longer than any delay between
/// two attempts.
const PAUSE_NANOS: i64 = 5_000_000_000;

/// An action, and the mark that records it.
type MarkedAction = (Mark, MemberAction);

/// One phase.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Phase {
    pub name: &'static str,
    /// The start of the phase, in nanoseconds since the first sign of failure.
    pub begins_ns: i64,
    /// The duration of the phase, in nanoseconds.
    pub took_ns: i64,
    pub what: String,
}

impl Phase {
    /// Returns the name for the text output. `name` is the value in the JSON output, which does not change.
    pub fn label(&self) -> &'static str {
        match self.name {
            "earlier tries" => "failed elections",
            "freeze" => "stop replication",
            "arming" => "arm the guard",
            "others follow" => "standbys follow",
            "not told" => "not recorded",
            name => name,
        }
    }
}

/// Returns the phases in the order in which they begin.
pub(super) fn phases(logs: &[Gathered], incident: &Incident, settings: &Settings) -> Vec<Phase> {
    if back_too_late(logs, incident).is_some() {
        return Vec::new();
    }
    let sign = incident.began;
    let decided = incident.winner.or_else(|| incident.promoting(logs));
    let candidate = decided.map(|(member, _)| member);
    // Signs before the first sign of failure were retracted, and belong to no phase.
    let since = incident.marks.iter().filter(|m| sign <= m.at);
    let actions: Vec<MarkedAction> = since.map(|m| (*m, kept(logs, *m).action)).collect();
    let first = |by: Option<MemberId>, is: &dyn Fn(&What) -> bool| at(actions.iter(), by, is);
    let last = |by: Option<MemberId>, is: &dyn Fn(&What) -> bool| at(actions.iter().rev(), by, is);
    let old = Some(incident.about.0);
    // The former primary's actions after its return belong to the section "Afterwards".
    let taken = incident.announced_at(logs);
    let held_down = |by: Option<MemberId>| first(by, &|w| matches!(w, What::HeldDown(_)));
    let agreed =
        quorum_held_down(logs, incident, settings).filter(|at| taken.is_none_or(|taken| *at <= taken));
    let by_winner = candidate.and_then(|winner| held_down(Some(winner)));
    let down = agreed.into_iter().chain(by_winner).min().or_else(|| held_down(None));
    // Its guard may have waited for the lease to expire after enough members reported the primary as down.
    let expired = first(old, &|w| *w == What::Expired).filter(|at| taken.is_none_or(|taken| *at <= taken));
    // A primary that was offline notices the expiry only when it returns. No voter renews the lease once a quorum reports the
    // primary as down.
    let lease = i64::try_from(settings.lease_duration.0).unwrap_or(i64::MAX);
    let expired = expired.filter(|at| agreed.is_none_or(|agreed| at - agreed <= lease));
    let fence =
        first(old, &|w| matches!(w, What::Fence(_))).filter(|at| taken.is_none_or(|taken| *at <= taken));
    let over = first(old, &|w| matches!(w, What::Released | What::Confirmed))
        .or_else(|| first(old, &|w| matches!(w, What::FenceEnded { complete: true })));
    let candidacy = decided.and_then(|(member, term)| {
        let of_term = actions.iter().filter(|(_, action)| action.term == Some(term));
        at(of_term, Some(member), &|w| matches!(w, What::RanForElection(_)))
    });
    let before = |until: Option<i64>, is: &dyn Fn(&What) -> bool| {
        let until = until?;
        at(actions.iter().rev().filter(|(m, _)| m.at <= until), candidate, is)
    };
    let planned = before(candidacy, &|w| *w == What::Planned);
    let asked = before(planned.or(candidacy), &|w| *w == What::Asked);
    let votes = last(candidate, &|w| *w == What::AskedForVotes);
    let won = last(candidate, &|w| matches!(w, What::Won { .. }));
    let replayed =
        at(actions.iter().filter(|(m, _)| won <= Some(m.at)), candidate, &|w| *w == What::ReplayOrdered);
    let ordered = replayed.or_else(|| last(candidate, &|w| *w == What::PromotionOrdered));
    let promoted = last(candidate, &|w| matches!(w, What::Promoted { done: true }));
    // The former primary, like any member that was offline, learns of the winner and follows it when it returns. The failover
    // does not wait for those members. The winner itself only learns announcements that it lost with its log.
    let late = notified_too_late(logs, incident);
    let last_other = |is: &dyn Fn(&What) -> bool| {
        let is_other = |(m, action): &&MarkedAction| {
            ![old, candidate].contains(&Some(action.who)) && !late.contains(&m.log)
        };
        at(actions.iter().rev().filter(is_other), None, is)
    };
    // If the winner's records are missing, the first member that learned of it is the only evidence of the announcement.
    let learned = last_other(&|w| *w == What::Learned).filter(|at| promoted.is_some() || taken < Some(*at));
    let followed = last_other(&|w| matches!(w, What::Followed { streams: true }));
    let fetched = asked.zip(candidate).and_then(|(until, winner)| fetch_began(&actions, winner, until));
    let tried = fetched.or(asked).map_or_else(Vec::new, |until| tries(&actions, incident, until));
    let tried = tried.into_iter().map(|(from, to)| {
        let what = "elections that were abandoned, got too few votes, or ended in a failed promotion";
        ("earlier tries", Some(from), Some(to), what)
    });
    let spans = [
        (
            "detection",
            Some(sign),
            down,
            "from the first sign of failure until the primary was reported as down",
        ),
        (
            "lease",
            down.filter(|_| asked.is_none_or(|asked| Some(asked) >= expired)),
            expired,
            "until the former primary's lease expired; no election can start earlier",
        ),
        ("fence", fence, over, "until no process was left and the lease was released"),
        ("fetch WAL", fetched, asked, "until the candidate had fetched and replayed the WAL that it lacked"),
        (
            "pre-vote",
            asked,
            planned,
            "from asking the other members for their verdicts until an election was scheduled",
        ),
        (
            "waiting",
            planned,
            candidacy,
            "for the leases granted to the former primary to expire, and for higher-ranked candidates",
        ),
        ("freeze", candidacy, votes, "until the WAL receivers had stopped"),
        ("vote", votes, won, "until a quorum had voted"),
        ("arming", won, ordered, "until the guard was armed for the new term"),
        ("promotion", ordered, promoted, "until PostgreSQL had replayed its WAL and left recovery"),
        (
            "announcement",
            taken.or(promoted),
            learned,
            "until all reachable members, except the former primary, knew the new primary",
        ),
        (
            "others follow",
            taken.or(promoted),
            followed,
            "until all reachable standbys, except the former primary, streamed from the new primary",
        ),
    ];
    let mut phases: Vec<Phase> = tried
        .chain(spans)
        .filter_map(|(name, from, to, what)| {
            let (from, to) = (from?, to?);
            let what = what.to_owned();
            (to >= from).then_some(Phase { name, begins_ns: from - sign, took_ns: to - from, what })
        })
        .collect();
    phases.sort_by_key(|p| p.begins_ns);
    let is_announced = won.is_some() || incident.winner.is_none();
    let undecided = |until_ns: i64| {
        let why = ineligible_members(logs, incident, settings, sign + until_ns)
            .or_else(|| last_refusal(logs, incident, sign + until_ns));
        let any = "too few voters reported the primary as down, it still accepted writes, or no member could run for election";
        ("undecided", why.unwrap_or_else(|| any.to_owned()))
    };
    let gap = |until_ns: i64| {
        if is_announced {
            undecided(until_ns)
        } else {
            ("not told", why_not_in_logs(settings, logs, candidate))
        }
    };
    fill(&mut phases, taken.map(|taken| taken - sign), gap);
    phases
}

/// Returns the time of the first matching action by the member `by`, or by any member.
fn at<'a>(
    mut actions: impl Iterator<Item = &'a MarkedAction>,
    by: Option<MemberId>,
    is: &dyn Fn(&What) -> bool,
) -> Option<i64> {
    let found = actions.find(|(_, action)| by.is_none_or(|by| action.who == by) && is(&action.what));
    found.map(|(mark, _)| mark.at)
}

/// Returns the start of the candidacies that the winner ended only to fetch WAL, if they were its last ones before `until`.
fn fetch_began(actions: &[MarkedAction], winner: MemberId, until: i64) -> Option<i64> {
    let own = || actions.iter().filter(|(mark, action)| mark.at < until && action.who == winner);
    let has_fetched = |term| own().any(|(_, action)| action.term == term && action.what == What::CaughtUp);
    let candidacies = own().rev().filter(|(_, action)| matches!(action.what, What::RanForElection(_)));
    candidacies.take_while(|(_, action)| has_fetched(action.term)).last().map(|(mark, _)| mark.at)
}

/// Returns the periods before the common time `until` in which failed elections in lower terms were in progress.
fn tries(actions: &[MarkedAction], incident: &Incident, until: i64) -> Vec<(i64, i64)> {
    let Some((_, won)) = incident.winner else { return Vec::new() };
    let mut tries: Vec<(i64, i64)> = Vec::new();
    for (mark, action) in actions.iter().take_while(|(m, _)| m.at < until) {
        let is_lower = action.term > Some(incident.about.1) && action.term < Some(won);
        match tries.last_mut() {
            _ if !is_lower || !action.what.is_of_election() => {}
            Some((_, to)) if mark.at - *to < PAUSE_NANOS => *to = mark.at,
            _ if matches!(action.what, What::RanForElection(_)) => tries.push((mark.at, mark.at)),
            _ => {}
        }
    }
    if let Some((_, to)) = tries.last_mut().filter(|(_, to)| until - *to < PAUSE_NANOS) {
        *to = until;
    }
    tries
}

/// Returns the text of the last election before the common time `until` that was abandoned because too few members could vote.
fn last_refusal(logs: &[Gathered], incident: &Incident, until: i64) -> Option<String> {
    let mut before = incident.records(logs).rev().filter(|(at, _)| (incident.began..until).contains(at));
    before.find_map(|(_, k)| match &k.record.event {
        Event::Decided(Decision::ElectionAbandoned { why: NoElection::TooFewCanVote { .. }, .. }) => {
            Some(k.text.clone())
        }
        _ => None,
    })
}

/// Returns why the election and the promotion are not in these logs.
fn why_not_in_logs(settings: &Settings, logs: &[Gathered], candidate: Option<MemberId>) -> String {
    let name = candidate.map_or("the winner", |member| settings.name(member));
    let why = if logs.iter().any(|log| log.me() == candidate) {
        "has lost the records of that period"
    } else {
        "is not available"
    };
    format!("election and promotion: the event log of {name} {why}")
}

/// Adds an entry for each gap that no phase covers, up to the takeover if there was one. `actions` describes a gap, given its end.
fn fill(phases: &mut Vec<Phase>, taken_ns: Option<i64>, actions: impl Fn(i64) -> (&'static str, String)) {
    let mut filled: Vec<Phase> = Vec::new();
    let mut until = 0;
    let gap = |until: i64, to: i64| {
        let took_ns = to - until;
        (took_ns >= GAP_NANOS).then(|| {
            let (name, what) = actions(to);
            Phase { name, begins_ns: until, took_ns, what }
        })
    };
    for phase in phases.drain(..) {
        filled.extend(gap(until, phase.begins_ns.min(taken_ns.unwrap_or(i64::MAX))));
        until = until.max(phase.begins_ns + phase.took_ns);
        filled.push(phase);
    }
    filled.extend(taken_ns.and_then(|taken| gap(until, taken)));
    filled.sort_by_key(|p| p.begins_ns);
    *phases = filled;
}
