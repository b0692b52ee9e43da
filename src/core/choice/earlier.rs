//! The choice up to core revision 10, in which the position came before the preferences. It serves only to replay those logs.

use super::evidence::{Evidence, Step, WalCopy, YIELDS_MAX};
use crate::Change;
use core::cmp::Reverse;
use pgfo_events::{MemberId, NoElection, Position, SyncState};

/// Returns the next step of the candidate `me`, whose history ends at `own`.
pub(super) fn choose(evidence: &Evidence<'_>, me: MemberId, own: Position) -> Step {
    let (attempt, history) = (&evidence.attempt, &evidence.history);
    let mine = evidence.copy(me);
    let insists = attempt.is_named || attempt.is_successor || attempt.yields >= YIELDS_MAX;
    let readier = evidence.placed(me).find(|(copy, at)| {
        !insists && copy.is_electable && at.lineage == own.lineage && is_readier(evidence, copy, &mine)
    });
    if let Some((copy, position)) = readier {
        return Step::Yield { to: copy.member, position };
    }
    let matters = |(copy, at): &(&WalCopy, Position)| {
        let is_overridden = at.lineage == own.lineage && attempt.is_named;
        !history.is_superseded(at.lineage) && (!copy.is_electable || key(copy) > key(&mine) && !is_overridden)
    };
    if let Some((copy, position)) =
        evidence.placed(me).filter(matters).max_by_key(|(copy, _)| (copy.is_electable, key(copy)))
    {
        if gives_way(evidence, &mine, copy, position) {
            return Step::Yield { to: copy.member, position };
        }
        let is_left_to_proof =
            !copy.is_electable && history.applies(Change::ProofChoosesWalSources) && history.state.is_some();
        if !attempt.has_fetch_failed && position.lineage == own.lineage && position > own && !is_left_to_proof
        {
            return Step::Fetch { from: copy.member, until: position.lsn };
        }
    }
    match (attempt.required, attempt.lagging, history.state) {
        (Some((from, until)), ..) => Step::Fetch { from, until },
        (_, Some(why), _) => Step::GiveUp(NoElection::NotElectable(why)),
        (.., Some(state)) => prove(evidence, state, me, own),
        (.., None) => Step::RequestVotes { skips_timeline: false },
    }
}

fn prove(evidence: &Evidence<'_>, state: &SyncState, me: MemberId, own: Position) -> Step {
    let (attempt, history) = (&evidence.attempt, &evidence.history);
    let (is_proven, compares_all) = (evidence.proves(own), history.applies(Change::ProofChoosesWalSources));
    let is_other = |copy: &WalCopy| copy.member != state.primary && compares_all;
    let bounds = evidence.copies.iter().filter_map(|copy| Some((copy, copy.bound?)));
    let sources = bounds.chain(evidence.placed(me).filter(|_| compares_all)).filter(|(copy, end)| {
        (!is_proven || is_other(copy)) && !copy.is_tried && evidence.continues(copy, *end, own)
    });
    if let Some((copy, end)) = sources.max_by_key(|(copy, end)| (is_other(copy), *end)) {
        return Step::Fetch { from: copy.member, until: end.lsn };
    }
    if !attempt.has_waited && (attempt.awaits_store || !is_proven && attempt.awaits_position) {
        return Step::Wait;
    }
    if !is_proven {
        return Step::GiveUp(NoElection::MayLackCommits { needed: evidence.uncovered(state, own) });
    }
    Step::RequestVotes { skips_timeline: evidence.skips_timeline(me, own) }
}

/// Returns the next step after the only other member in the evidence has refused its vote, because it has more WAL.
pub(super) fn after_refusal(evidence: &Evidence<'_>, me: MemberId) -> Step {
    match evidence.placed(me).next() {
        Some((copy, position)) if gives_way(evidence, &evidence.copy(me), copy, position) => {
            Step::Yield { to: copy.member, position }
        }
        Some((copy, end)) if copy.is_source && !copy.is_tried => {
            Step::Fetch { from: copy.member, until: end.lsn }
        }
        _ => Step::Wait,
    }
}

fn gives_way(evidence: &Evidence<'_>, mine: &WalCopy, to: &WalCopy, theirs: Position) -> bool {
    let attempt = &evidence.attempt;
    let insists = attempt.yields >= YIELDS_MAX || attempt.is_successor || is_readier(evidence, mine, to);
    let gives_up_nothing =
        |own: Position| theirs.lineage == own.lineage && (theirs <= own || !attempt.has_fetch_failed);
    to.is_electable && !(insists && mine.position.is_some_and(gives_up_nothing))
}

/// Returns whether one member ranks before another.
pub(super) fn precedes(evidence: &Evidence<'_>, one: &WalCopy, other: &WalCopy) -> bool {
    let is_comparable = one.position.map(|at| at.lineage) == other.position.map(|at| at.lineage);
    let is_readier = |one, other| is_comparable && is_readier(evidence, one, other);
    is_readier(one, other) || !is_readier(other, one) && key(one) > key(other)
}

/// Returns whether a member that fetches WAL refuses to be interrupted by a candidate.
pub(super) fn keeps_fetching(evidence: &Evidence<'_>, mine: &WalCopy, candidate: &WalCopy) -> bool {
    key(mine) > key(candidate) || is_readier(evidence, mine, candidate)
}

/// Returns the best of the members, whatever their positions are.
pub(super) fn successor(evidence: &Evidence<'_>) -> Option<MemberId> {
    let readier = |than| evidence.copies.iter().filter(|copy| is_readier(evidence, copy, than)).count();
    evidence.copies.iter().max_by_key(|copy| (Reverse(readier(*copy)), key(copy))).map(|copy| copy.member)
}

fn key(copy: &WalCopy) -> impl Ord + use<> {
    (copy.position, copy.merit.preference, Reverse(copy.member))
}

fn is_readier(evidence: &Evidence<'_>, one: &WalCopy, other: &WalCopy) -> bool {
    let (one, other) = (&one.merit, &other.merit);
    let is_better = if one.is_hard_to_reach == other.is_hard_to_reach {
        one.replays_sooner(other)
    } else {
        other.is_hard_to_reach
    };
    evidence.history.applies(Change::ReadierMemberIsPreferred) && is_better
}
