//! Turns the evidence into a candidate's next step (E5, E7, Q3).

use super::evidence::{Evidence, Step, WalCopy, YIELDS_MAX};
use super::history::Relation;
use crate::{Plant, planted};
use pgfo_events::{MemberId, NoElection, Position};

/// Returns the next step of the candidate `me`, whose history ends at `own`.
pub fn choose(evidence: &Evidence<'_>, me: MemberId, own: Position) -> Step {
    let attempt = &evidence.attempt;
    // The position of a WAL store can change both the proof and the order of the members.
    if attempt.awaits_store && !attempt.has_waited {
        return Step::Wait;
    }
    let candidate = Candidate { evidence, copy: evidence.copy(me), own, is_proven: evidence.proves(own) };
    if let Some(step) = candidate.yield_to_preferred().or_else(|| candidate.fetch()) {
        return step;
    }
    if attempt.awaits_position && !attempt.has_waited && !candidate.is_proven {
        return Step::Wait;
    }
    if let Some(step) = candidate.yield_to_needed() {
        return step;
    }
    match (evidence.history.state, attempt.required, attempt.lagging) {
        (_, Some((from, until)), _) => Step::Fetch { from, until },
        (_, _, Some(why)) => Step::GiveUp(NoElection::NotElectable(why)),
        (Some(state), ..) if !candidate.is_proven => {
            Step::GiveUp(NoElection::MayLackCommits { needed: evidence.uncovered(state, own) })
        }
        _ => Step::RequestVotes { skips_timeline: evidence.skips_timeline(me, own) },
    }
}

/// Returns the next step after the only other member in the evidence has refused its vote, because it has more WAL.
pub fn after_refusal(evidence: &Evidence<'_>, me: MemberId) -> Step {
    match evidence.copy(me).position.map(|own| choose(evidence, me, own)) {
        Some(step @ (Step::Fetch { .. } | Step::Yield { .. })) => step,
        _ => yield_to_best(evidence, me, |_, _| true).unwrap_or(Step::Wait),
    }
}

struct Candidate<'a> {
    evidence: &'a Evidence<'a>,
    copy: WalCopy,
    own: Position,
    is_proven: bool,
}

impl Candidate<'_> {
    /// E5: lets a preferred member try first, unless its history has forked from the one that counts. A candidate does not yield
    /// forever, because too few voters may be able to reach that member.
    fn yield_to_preferred(&self) -> Option<Step> {
        let attempt = &self.evidence.attempt;
        if attempt.is_named || attempt.is_successor || attempt.was_yielded_to || attempt.yields >= YIELDS_MAX
        {
            return None;
        }
        yield_to_best(self.evidence, self.copy.member, |rival, at| {
            self.can_catch_up(at) && self.evidence.advantage(rival, &self.copy).is_some()
        })
    }

    /// Returns whether a history can be continued up to the furthest copy that counts.
    fn can_catch_up(&self, from: Position) -> bool {
        let history = &self.evidence.history;
        let ends = self.evidence.copies.iter().filter_map(|copy| copy.position.or(copy.bound));
        let furthest = ends.filter(|end| !history.is_superseded(end.lineage)).max().unwrap_or(from);
        !matches!(history.relation(from, furthest), Relation::Forked | Relation::Unknown)
            || planted(Plant::TimelineIgnored)
    }

    /// E7: fetches from the member that is furthest ahead. The state's primary comes last, because its additional WAL is usually
    /// unconfirmed, and its host is the most likely one to be slow.
    fn fetch(&self) -> Option<Step> {
        let primary = self.evidence.history.state.map(|state| state.primary);
        let sources =
            self.evidence.copies.iter().filter(|copy| !copy.is_tried && copy.member != self.copy.member);
        let offers = sources.filter_map(|copy| {
            // E18: a damaged copy is also of use to a candidate that has replayed the damaged record.
            let end = copy.position.filter(|intact| *intact >= self.own).or(copy.bound)?;
            // A proven candidate fetches only to spare the source a rewind or a rebuild.
            let is_sound = Some(copy.member) != primary
                && !copy.merit.is_hard_to_reach
                && !planted(Plant::PrimaryNeverBehind);
            let is_worthwhile = !self.is_proven || is_sound || end.lineage > self.own.lineage;
            (is_worthwhile && self.evidence.continues(copy, end, self.own)).then_some((copy.member, end))
        });
        // WAL past the fork of a later timeline would keep the candidate from fetching that timeline.
        let (from, end) = offers.max_by_key(|(member, end)| (end.lineage, Some(*member) != primary, *end))?;
        Some(Step::Fetch { from, until: end.lsn })
    }

    /// Yields to a member that has, or may be able to get, WAL which the candidate needs and could not fetch.
    fn yield_to_needed(&self) -> Option<Step> {
        let Evidence { attempt, history, .. } = self.evidence;
        yield_to_best(self.evidence, self.copy.member, |rival, at| match history.state {
            _ if planted(Plant::TimelineIgnored) => at.lsn > self.own.lsn,
            _ if self.is_proven => {
                at.lineage > self.own.lineage && !self.evidence.skips_timeline(self.copy.member, self.own)
            }
            _ if !self.can_catch_up(self.own) && self.can_catch_up(at) && attempt.yields < YIELDS_MAX => true,
            // E18: a damaged copy may be able to repair itself from the candidate's.
            Some(_) => {
                !history.covers(self.own, at) || rival.bound > Some(self.own) && attempt.yields < YIELDS_MAX
            }
            // Asynchronous replication gives up the WAL of a winner that failed to serve, within the limits of E14.
            None if rival.merit.failed_in > self.copy.merit.failed_in && attempt.required.is_none() => {
                at.lineage > self.own.lineage
            }
            None => !history.covers(self.own, at),
        })
    }
}

fn yield_to_best(
    evidence: &Evidence<'_>,
    me: MemberId,
    qualifies: impl Fn(&WalCopy, Position) -> bool,
) -> Option<Step> {
    let may_win =
        |rival: &WalCopy, at: Position| rival.is_electable && !evidence.history.is_superseded(at.lineage);
    let rivals = evidence.placed(me).filter(|(rival, at)| may_win(rival, *at) && qualifies(rival, *at));
    let (rival, position) = rivals.min_by_key(|(rival, _)| evidence.rank(rival))?;
    Some(Step::Yield { to: rival.member, position })
}
