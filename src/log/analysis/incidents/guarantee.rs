//! Explains what quorum commit meant for an incident: why no acknowledged commit was lost, or why one may have been, and for which
//! members the election waited. It calls an election lossless only if a record says so, the new timeline contains the
//! position of the proof, and the former primary's findings show no way around quorum commit.

use super::gathered::{Gathered, SyncFact, SyncNote};
use super::incident::Incident;
use super::loss::Loss;
use super::readiness::escapes;
use crate::analysis::escapes::Escape;
use crate::analysis::span;
use crate::detection::Outcome;
use pgfo_events::loss::Count;
use pgfo_events::{
    Decision, Event, MemberId, Message, NoElection, Observation, Record, Settings, SyncDecision,
    SyncObservation, SyncProof, SyncRule, SyncState, Term,
};
use pgfo_story::{grouped, listed, lost_transactions, sync_proof, sync_state};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A shorter wait is part of an ordinary election, and does not explain the outage.
const WAIT_MIN_NANOS: i64 = 1_000_000_000;

const EXCEPTIONS: &str = "the records cannot show commits whose own session lowered synchronous_commit, rows that were only \
                          read on a standby, or commits that the restore of a backup removed";

/// What quorum commit meant for one incident.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Guarantee {
    /// Whether the records show that the winner has every acknowledged commit.
    pub lossless: bool,
    /// Whether they show that it has every commit that the synchronous standbys had confirmed.
    pub proven: bool,
    /// Why a proven election is not lossless.
    pub escapes: BTreeSet<Escape>,
    /// Whether the operator accepted the loss of acknowledged commits.
    pub overridden: bool,
    /// Why nothing was lost, or what may have been lost. Empty if no member was elected.
    pub words: Vec<String>,
    /// The members from which the winner fetched WAL before its promotion.
    pub fetched_from: Vec<String>,
    /// The former primary's WAL after the fork, as far as it is known, if it had no acknowledged commit.
    pub unacknowledged_bytes: Option<u64>,
    pub unacknowledged_transactions: Option<u64>,
    pub wait: Option<Wait>,
}

/// The time in which no standby could prove that it had every acknowledged commit.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Wait {
    /// The members that may have had the only copy of a commit.
    pub needed: Vec<String>,
    pub took_ns: i64,
    pub words: String,
}

/// Returns what a record of the member `me` says about quorum commit.
pub(super) fn in_record(record: &Record, me: MemberId) -> Option<SyncNote> {
    let fact = match &record.event {
        Event::Decided(Decision::QuorumCommit(decision)) => match decision {
            SyncDecision::Proposed { state, .. } | SyncDecision::Adopted(state) => {
                SyncFact::State(Arc::clone(state))
            }
            SyncDecision::Proven(proof) => SyncFact::Proven(me, Arc::clone(proof)),
            _ => return None,
        },
        Event::Observed(Observation::QuorumCommit(SyncObservation::Checked {
            outcome: Ok(report), ..
        })) if !report.in_recovery && report.setting == SyncRule::Unmanaged => SyncFact::Bypassed,
        Event::Decided(Decision::VoteRequested(ask))
        | Event::Observed(Observation::MessageReceived { message: Message::VoteRequested(ask), .. })
            if ask.extensions.accepts_data_loss =>
        {
            SyncFact::Overridden(ask.ask.term)
        }
        _ => return None,
    };
    Some(SyncNote { seq: record.seq, fact })
}

/// The records of quorum commit that concern one change of the primary.
struct Evidence<'a> {
    /// The newest state before the election.
    before: Option<&'a SyncState>,
    /// The winner's proof, if its log is available.
    proof: Option<&'a SyncProof>,
    /// Whether a later state says that this election lost nothing.
    is_attested: bool,
    is_overridden: bool,
}

impl<'a> Evidence<'a> {
    /// `tenure` is the term of the failed primary. Returns `None` if replication was asynchronous.
    fn of(
        facts: impl Iterator<Item = &'a SyncFact> + Clone,
        tenure: Term,
        winner: Option<(MemberId, Term)>,
    ) -> Option<Self> {
        let states = facts.clone().map(|fact| match fact {
            SyncFact::State(state) => Some(&**state),
            SyncFact::Proven(_, proof) => Some(&*proof.state),
            SyncFact::Overridden(_) | SyncFact::Bypassed => None,
        });
        let won = winner.map(|(_, term)| term);
        let is_earlier =
            |state: &&SyncState| won.map_or(state.version.term <= tenure, |won| state.version.term < won);
        let before = states.clone().flatten().filter(is_earlier).max_by_key(|state| state.version);
        let attests = |state: &SyncState| {
            state.policy.is_quorum()
                && won.is_some_and(|won| state.lossless_since < won && won <= state.version.term)
        };
        let evidence = Self {
            before: before.filter(|state| state.policy.is_quorum()),
            proof: facts.clone().find_map(|fact| match fact {
                SyncFact::Proven(by, proof) if winner == Some((*by, proof.term)) => Some(&**proof),
                _ => None,
            }),
            is_attested: states.flatten().any(attests),
            is_overridden: facts
                .into_iter()
                .any(|it| matches!(it, SyncFact::Overridden(term) if Some(*term) == won)),
        };
        (evidence.before.is_some() || evidence.is_attested).then_some(evidence)
    }

    const fn is_proven(&self) -> bool {
        self.proof.is_some() || self.is_attested
    }

    /// `kind` says which commits the proof covers.
    fn words(&self, settings: &Settings, old: MemberId, winner: MemberId, kind: &str) -> String {
        let (old_name, name) = (settings.name(old), settings.name(winner));
        let state = self.before.map(|state| sync_state(settings, state));
        let state = state
            .map_or_else(String::new, |state| format!("; according to the last synchronous state, {state}"));
        match (self.proof, self.before) {
            (Some(proof), _) => {
                format!("no {kind} commit was lost: {}", sync_proof(settings, winner, proof))
            }
            (None, Some(before)) if self.is_attested && before.primary == winner => {
                format!(
                    "no {kind} commit was lost: {name} was the primary that acknowledged them, and kept its data"
                )
            }
            _ if self.is_attested => format!(
                "no {kind} commit was lost: {name} verified before its promotion that it had all of them{state}; the \
                 event log of {name} has the positions"
            ),
            _ if self.is_overridden => format!(
                "acknowledged commits may be lost: the operator promoted {name} with `pgfo adopt --accept-data-loss`{state}"
            ),
            (None, Some(before)) if before.primary != old && before.primary != winner => format!(
                "acknowledged commits may be lost: {old_name} had recorded no synchronous state, and the one of {} \
                 says nothing about its commits",
                settings.name(before.primary)
            ),
            _ => format!("these logs do not show that {name} has every acknowledged commit{state}"),
        }
    }
}

fn evidence<'a>(logs: &'a [Gathered], incident: &Incident) -> Option<Evidence<'a>> {
    let facts = logs.iter().flat_map(|log| &log.sync).map(|note| &note.fact);
    Evidence::of(facts, incident.about.1, incident.winner)
}

/// Returns whether quorum commit was on during an incident.
pub(super) fn is_under_quorum_commit(logs: &[Gathered], incident: &Incident) -> bool {
    evidence(logs, incident).is_some()
}

/// Returns `None` if replication was asynchronous. If the election lost nothing, `loss` is corrected to say so.
pub(super) fn guarantee(
    logs: &[Gathered],
    incident: &Incident,
    settings: &Settings,
    mut loss: Option<&mut Loss>,
) -> Option<Guarantee> {
    let (old, mut evidence) = (incident.about.0, evidence(logs, incident)?);
    // A primary that waited for no standby acknowledged all of its WAL, so no proof covers WAL that it no longer has.
    let was_alone =
        evidence.before.is_some_and(|state| state.primary == old && state.rule == SyncRule::ALONE);
    let is_reelected = incident.winner.is_some_and(|(winner, _)| winner == old);
    if was_alone && is_reelected && loss.as_ref().is_some_and(|loss| loss.bytes_min > Some(0)) {
        (evidence.proof, evidence.is_attested) = (None, false);
    }
    let is_short = loss.as_ref().is_some_and(|loss| loss.elected_at.is_some());
    let is_replaced = loss.as_ref().is_some_and(|loss| loss.history_replaced);
    if is_short || is_replaced || loss.as_ref().is_some_and(|loss| loss.is_fork_assumed) {
        (evidence.proof, evidence.is_attested) = (None, false);
    }
    let proven = evidence.is_proven();
    let mut escapes = if proven { escapes(logs, incident, settings) } else { BTreeSet::new() };
    let is_bypassed =
        logs.iter().any(|log| log.me() == Some(old) && is_bypassed(&log.sync, incident.about.1));
    escapes.extend((proven && is_bypassed && !is_reelected).then_some(Escape::Bypassed));
    let (lossless, overridden) = (proven && escapes.is_empty(), evidence.is_overridden && !proven);
    let mut found = Guarantee {
        lossless,
        proven,
        escapes,
        overridden,
        wait: wait(logs, incident, settings, overridden),
        ..Guarantee::default()
    };
    let (Some((winner, _)), false) = (incident.winner, is_replaced) else { return Some(found) };
    found.words.push(match is_short && !overridden {
        true => format!(
            "acknowledged commits may be lost: {} did not replay all of its WAL",
            settings.name(winner)
        ),
        false => evidence.words(settings, old, winner, if lossless { "acknowledged" } else { "confirmed" }),
    });
    let escaped = |escape: &Escape| {
        format!(
            "commits that no standby had confirmed may have been acknowledged: {}",
            escape.words(settings.name(old))
        )
    };
    found.words.extend(found.escapes.iter().map(escaped));
    for (_, kept) in incident.records(logs).filter(|(_, kept)| kept.action.who == winner) {
        let Event::Decided(Decision::CatchUpOrdered { from, until, .. }) = &kept.record.event else {
            continue;
        };
        let source = settings.name(*from).to_owned();
        let reached = evidence.proof.is_some_and(|proof| proof.own.lsn >= *until);
        if reached && !found.fetched_from.contains(&source) {
            let store = if settings.is_witness(*from) { "the WAL store of " } else { "" };
            let name = settings.name(winner);
            found.words.push(format!(
                "before its promotion, {name} fetched the WAL up to {until} from {store}{source}"
            ));
            found.fetched_from.push(source);
        }
    }
    // A commit with `synchronous_commit = off` can be missing from the former primary's own WAL.
    let is_unbounded = found.escapes.contains(&Escape::Lowered) && incident.outcome() != Outcome::Switchover;
    if let Some(loss) = loss.as_deref_mut().filter(|_| is_unbounded) {
        loss.bytes_max = None;
        loss.count = loss.count.and_then(Count::transactions).filter(|count| *count > 0).map(Count::AtLeast);
    }
    if let Some(loss) = loss.filter(|_| lossless) {
        found.unacknowledged_bytes = loss.bytes_min;
        found.unacknowledged_transactions = loss.count.and_then(Count::transactions);
        found.words.extend(unacknowledged(loss, settings.name(old)));
        found.words.push(EXCEPTIONS.to_owned());
        (loss.bytes_min, loss.bytes_max, loss.count) = (Some(0), Some(0), Some(Count::Exactly(0)));
    }
    Some(found)
}

/// Q6: returns whether the primary of `tenure` saw a foreign setting after its last state that required a standby. The election may not
/// have known of that.
fn is_bypassed(notes: &[SyncNote], tenure: Term) -> bool {
    let (mut requires_standby, mut is_bypassed) = (false, false);
    for note in notes {
        match &note.fact {
            SyncFact::State(state) if state.version.term > tenure => break,
            SyncFact::State(state) if state.version.term == tenure && state.rule.count() > 0 => {
                (requires_standby, is_bypassed) = (true, false);
            }
            SyncFact::Bypassed => is_bypassed = requires_standby,
            _ => {}
        }
    }
    is_bypassed
}

/// Describes the WAL that only the former primary had.
fn unacknowledged(loss: &Loss, old: &str) -> Option<String> {
    let at = loss.forked_at.as_deref().unwrap_or("the fork point");
    let amount = match (loss.count, loss.bytes_max, loss.bytes_min) {
        (Some(count), ..) if count.transactions().is_some_and(|count| count > 0) => lost_transactions(count),
        (_, Some(bytes @ 1..), _) => format!("{} bytes of WAL", grouped(bytes)),
        (_, None, Some(bytes @ 1..)) => format!("at least {} bytes of WAL", grouped(bytes)),
        _ => return None,
    };
    Some(format!(
        "{old} had {amount} after {at}, where the new timeline begins; too few standbys had confirmed that WAL, so no \
         commit in it was acknowledged, and a rejoin discards it"
    ))
}

fn wait(logs: &[Gathered], incident: &Incident, settings: &Settings, is_overridden: bool) -> Option<Wait> {
    let end = incident.announced_at(logs);
    let mut refusals = incident.records(logs).filter_map(|(at, kept)| match &kept.record.event {
        Event::Decided(Decision::ElectionAbandoned {
            why: NoElection::MayLackCommits { needed }, ..
        }) if end.is_none_or(|end| at <= end) => Some((at, needed)),
        _ => None,
    });
    let (began, first) = refusals.next()?;
    let needed: Vec<String> = refusals
        .next_back()
        .map_or(first, |(_, last)| last)
        .iter()
        .map(|m| settings.name(*m).to_owned())
        .collect();
    let of_logs = || logs.iter().filter(|log| log.tied == incident.tied).filter_map(Gathered::end).max();
    let took_ns = end.or_else(of_logs).unwrap_or(incident.ended) - began;
    let why = match needed.is_empty() {
        true => "the reachable standbys lacked WAL that the last primary had at its promotion".to_owned(),
        false => format!("an acknowledged commit could have been only on {}", listed(&needed)),
    };
    let outcome = match end {
        None => "; bring that data back, or run `pgfo adopt NAME --accept-data-loss`",
        Some(_) if is_overridden => "; the operator ended the wait",
        Some(_) => "",
    };
    let words = format!("no standby could be elected for {}, because {why}{outcome}", span(took_ns));
    (end.is_none() || took_ns >= WAIT_MIN_NANOS).then_some(Wait { needed, took_ns, words })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::{Lineage, Lsn, Position, SyncPolicy, SyncVersion};

    const A: MemberId = MemberId(0);
    const B: MemberId = MemberId(1);

    fn state(term: u64, primary: MemberId, standbys: u8, lossless_since: u64) -> Arc<SyncState> {
        Arc::new(SyncState {
            version: SyncVersion { term: Term(term), number: term },
            primary,
            policy: SyncPolicy { standbys, ..SyncPolicy::default() },
            rule: if standbys > 0 { SyncRule::ALONE } else { SyncRule::Unmanaged },
            floor: None,
            reached: 0,
            lossless_since: Term(lossless_since),
        })
    }

    #[test]
    fn a_foreign_setting_counts_only_while_the_tenure_still_required_a_standby() {
        let requiring = |term| {
            let rule = SyncRule::Any { count: 1, standbys: vec![B] };
            SyncFact::State(Arc::new(SyncState { rule, ..(*state(term, A, 1, 0)).clone() }))
        };
        let in_term_2 = |facts: &[SyncFact]| {
            let notes = facts.iter().map(|fact| SyncNote { seq: Default::default(), fact: fact.clone() });
            is_bypassed(&Vec::from_iter(notes), Term(2))
        };
        assert!(in_term_2(&[requiring(2), SyncFact::Bypassed, requiring(3)]));
        assert!(!in_term_2(&[SyncFact::Bypassed, requiring(2)]), "the mode was being switched on");
        assert!(!in_term_2(&[requiring(2), SyncFact::Bypassed, requiring(2)]), "the voters knew");
        assert!(!in_term_2(&[requiring(2), requiring(3), SyncFact::Bypassed]), "a later tenure");
    }

    /// Returns whether the election of `B` in term 3 counts as lossless, or `None` if it counts as asynchronous.
    fn lossless(facts: &[SyncFact]) -> Option<bool> {
        Evidence::of(facts.iter(), Term(2), Some((B, Term(3)))).map(|evidence| evidence.is_proven())
    }

    #[test]
    fn an_election_is_lossless_only_if_its_winner_proved_or_recorded_that() {
        let before = || SyncFact::State(state(2, A, 1, 1));
        let proof = |by, term| {
            let own = Position { lineage: Lineage::UNKNOWN, lsn: Lsn(9) };
            let proof = SyncProof { term: Term(term), state: state(2, A, 1, 1), own, positions: Vec::new() };
            SyncFact::Proven(by, Arc::new(proof))
        };
        assert_eq!(lossless(&[before()]), Some(false));
        assert_eq!(lossless(&[proof(B, 3)]), Some(true));
        assert_eq!(lossless(&[proof(A, 3), proof(B, 4)]), Some(false));
        assert_eq!(lossless(&[before(), SyncFact::State(state(3, B, 1, 1))]), Some(true));
        assert_eq!(lossless(&[before(), SyncFact::State(state(3, B, 1, 3))]), Some(false));
    }

    #[test]
    fn quorum_commit_before_or_after_an_asynchronous_time_says_nothing_about_it() {
        assert_eq!(lossless(&[]), None);
        assert_eq!(lossless(&[SyncFact::State(state(3, B, 1, 3))]), None);
        assert_eq!(lossless(&[SyncFact::State(state(1, A, 1, 1)), SyncFact::State(state(2, A, 0, 2))]), None);
    }
}
