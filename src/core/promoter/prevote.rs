//! The pre-vote queries all members, calculates when enough promises will have expired, and ranks the candidates (E1, E5). It
//! opens no term.

use super::candidate::{Answers, Phase};
use super::{Promoter, decided};
use crate::choice::{Criterion, WalCopy};
use crate::{BootNanos, Change, Nanos, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, MemberId, NoElection, Placement, PlacementExtensions, Position, PreVoteResponse,
    Preference, Refusal, Term, Unelectable, Verdict,
};

/// A member whose data differs waits for a sound one for this many leases, but at least `SOUND_WAIT_MIN` (E22).
const SOUND_WAIT_LEASES: u64 = 2;
/// This is enough for a restart of PostgreSQL with a short crash recovery.
const SOUND_WAIT_MIN: Nanos = Nanos::from_millis(10_000);

impl Promoter {
    /// E1: if the verdict is that the primary is down, queries all members. The term does not change.
    pub(super) fn open(&self, out: &mut Vec<Event>) {
        if self.candidate.phase != Phase::Idle
            || self.now() < self.candidate.retry_at
            || !self.view.primary_status.verdict.is_down()
        {
            return;
        }
        if self.view.leadership.tenure.is_some()
            || self.orders.fencing
            || self.view.ability().is_err() && !self.asks_anyway()
        {
            return;
        }
        match self.eligibility() {
            Ok(()) | Err(Unelectable::Manual) => {
                let number = self.number + 1;
                let about = self.view.announced_term();
                out.push(decided(Decision::PreVoteAsked { number, about }));
            }
            Err(why) if self.candidate.tries.withheld != Some(why) => {
                let holders = self.view.holders_of_down();
                out.push(decided(Decision::CandidacyWithheld { why, holders, rank: 0 }));
            }
            Err(_) => {}
        }
    }

    /// L8: the lease that this member was waiting out has been released, and the other members have received the release too.
    /// Repeats the pre-vote immediately.
    pub(super) fn replan(&self, out: &mut Vec<Event>) {
        match &self.candidate.phase {
            Phase::Planned { at, .. } if self.now() < *at => {
                let about = self.view.announced_term();
                out.push(decided(Decision::PreVoteAsked { number: self.number + 1, about }));
            }
            Phase::Asking { .. } => self.plan_when_answered(out),
            _ => self.open(out),
        }
    }

    /// The silence after a restart is temporary, and the pre-vote shows which other members can vote in the meantime. A
    /// non-voter may still run for election.
    pub(super) fn asks_anyway(&self) -> bool {
        matches!(self.view.ability(), Err(Refusal::SilentAfterRestart { .. } | Refusal::NoVoter))
    }

    /// Returns whether this member may run for election (E5), with the exceptions for a member that the operator named (E10).
    pub(super) fn eligibility(&self) -> Result<(), Unelectable> {
        let is_superseded = self.view.lineage().is_some_and(|own| self.view.history().is_superseded(own));
        match self.view.electable() {
            // Q13: it cannot be proven, and each of its attempts would delay the member that can.
            Ok(()) if is_superseded && !self.candidate.tries.accepts_data_loss => Err(Unelectable::Diverged),
            Err(Unelectable::Manual | Unelectable::PriorityZero | Unelectable::Passive)
                if self.is_named() =>
            {
                Ok(())
            }
            Err(Unelectable::Lagging { .. }) if self.candidate.tries.named || self.is_successor() => Ok(()),
            // E7: it runs for election only to fetch what it lacks.
            Err(Unelectable::Lagging { .. }) if self.view.source_within_lag_max().is_some() => Ok(()),
            other => other,
        }
    }

    /// S9: returns a condition that may arise during a candidacy and forbids continuing it.
    pub(super) fn forbidden(&self) -> Option<Unelectable> {
        let view = &self.view;
        let unnamed = !self.is_named();
        let reasons = [
            (!view.registered(), Unelectable::NotRegistered),
            (unnamed && view.needs_naming() == Some(Unelectable::Passive), Unelectable::Passive),
            (unnamed && view.settings.priority == 0, Unelectable::PriorityZero),
            (view.pauses.paused.is_some() && !planted(Plant::VotesWhilePaused), Unelectable::Paused),
            (view.health.log_stalled, Unelectable::LogStalled),
            (view.health.quarantined, Unelectable::Quarantined),
            (unnamed && !view.settings.automatic, Unelectable::Manual),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }

    pub(super) fn plan_when_answered(&self, out: &mut Vec<Event>) {
        let Phase::Asking { ends_at, answers, .. } = &self.candidate.phase else { return };
        let waits_for_any = self
            .settings()
            .others()
            .filter(|m| !self.view.disregards(*m))
            .any(|m| self.view.peer(m).is_some_and(|p| p.connected) && !answers.contains_key(&m));
        if !waits_for_any || self.now() >= *ends_at {
            self.plan(answers, out);
        }
    }

    pub(super) fn is_pre_vote_timer_early(&self) -> bool {
        let is_early = matches!(self.candidate.phase, Phase::Asking { ends_at, .. } if self.now() < ends_at);
        is_early && self.view.applies(Change::PreVoteOutlastsEarlyTimer)
    }

    pub(super) fn plan(&self, answers: &Answers, out: &mut Vec<Event>) {
        let about = self.view.announced_term();
        let needed_u8 = self.view.quorum().needed_u8();
        let mut holders = Vec::new();
        let mut seers = Vec::new();
        let mut silent = Vec::new();
        let mut unable = Vec::new();
        let mut free_from = Vec::new();
        for member in self.settings().ids().filter(|m| self.view.votes(*m)) {
            match self.pre_vote_response_of(member, answers) {
                Some((t, verdict, free, ability))
                    if t == about && (verdict.is_down() || planted(Plant::VotesWhileSeeing)) =>
                {
                    holders.push(member);
                    match ability {
                        Ok(()) | Err(Refusal::SilentAfterRestart { .. }) => free_from.push((free, member)),
                        Err(why) => unable.push((member, why)),
                    }
                }
                Some(_) => seers.push(member),
                None => silent.push(member),
            }
        }
        if !self.view.is_quorum(|m| holders.contains(&m)) {
            let why = NoElection::TooFewHoldItDown { holders, seers, silent, needed: needed_u8 };
            return self.abandon(None, why, out);
        }
        // Find the earliest instant at which a quorum of the members that consider the primary down is free to vote. Before
        // that instant, a lease may be valid.
        free_from.sort_unstable();
        let is_free =
            |at| self.view.is_quorum(|m| free_from.iter().any(|(free, by)| *by == m && *free <= at));
        let Some(free_at) = free_from.iter().map(|(free, _)| *free).find(|at| is_free(*at)) else {
            return self.abandon(None, NoElection::TooFewCanVote { unable, needed: needed_u8 }, out);
        };
        let placements = self.placements(answers);
        let rank = self.rank(&placements);
        if let Err(why) = self.eligibility() {
            out.push(decided(Decision::CandidacyWithheld { why, holders, rank }));
            return;
        }
        if let Some(member) = self.view.primary_in_same_outage().filter(|_| !self.is_named()) {
            return self.abandon(None, NoElection::NotAllBack { member }, out);
        }
        if let Some(member) = self.view.returning_primary().filter(|_| !self.is_named()) {
            return self.abandon(None, NoElection::FaultFollowsPrimary { member }, out);
        }
        // The last probe may be a heartbeat old, so the first attempt continues to the freeze, which finds the exact position.
        let exact = self
            .view
            .frozen_position(Term(0))
            .map(|own| self.view.rough_position().map_or(own, |p| p.max(own)));
        if let Some(why) = exact.and_then(|own| self.old_primary_restarts(own)) {
            return self.abandon(None, why, out);
        }
        if let Some(needed) = self.view.sync_members_needed() {
            return self.abandon(None, NoElection::MayLackCommits { needed }, out);
        }
        if let Some((primary, None)) =
            self.view.wal_of_passive_primary().filter(|it| !self.view.reaches(it.0))
        {
            return self.abandon(None, NoElection::MayLackCommits { needed: vec![primary] }, out);
        }
        if let Some(member) = self.not_back(answers) {
            return self.abandon(None, NoElection::NotAllBack { member }, out);
        }
        if let Some((member, position)) = self.starting(&placements, answers) {
            return self.abandon(None, NoElection::BetterStarts { member, position }, out);
        }
        if let Some(member) = self.awaited_sound_member(answers) {
            return self.abandon(None, NoElection::SoundMemberAwaited { member }, out);
        }
        // G4: the successor of a switchover does not wait for members that rank before it. Nor does an unannounced winner, which
        // has no position to be ranked by (Q3).
        let first = self.candidate.tries.preferred
            || self.is_successor()
            || self.view.keeps_role()
            || self.view.unannounced_promotion().is_some();
        let ranked = if first { 0 } else { u64::from(rank) * self.settings().rank_delay.0 };
        let delay = ranked.max(self.successor_head_start().0);
        // A candidate must freeze itself, which it may not do while its own promise is valid.
        let own_free =
            self.pre_vote_response_of(self.view.me(), answers).map_or(free_at, |(_, _, free, _)| free);
        let free_at = free_at.max(own_free);
        let at = free_at.max(self.now()).plus_nanos(delay);
        out.push(decided(Decision::ElectionPlanned { at, rank, holders, placements, free_at }));
    }

    /// E14: returns the reason to wait, if the old primary is restarting and has far more WAL than `own`.
    pub(super) fn old_primary_restarts(&self, own: Position) -> Option<NoElection> {
        let (member, end) = self.view.restarting_far_ahead(own.lsn)?;
        Some(NoElection::OldPrimaryRestarts { member, lacking_bytes: end.bytes_since(own.lsn) })
    }

    /// Returns a voter's pre-vote response: the term that it refers to, its verdict, when it will be free to vote, and its
    /// ability to vote.
    pub(super) fn pre_vote_response_of(
        &self,
        member: MemberId,
        answers: &Answers,
    ) -> Option<(Term, Verdict, BootNanos, Result<(), Refusal>)> {
        let me = self.view.me();
        if member == me {
            let promised = self.view.valid_promise().filter(|p| p.holder != me).map(|p| p.until);
            let free = promised.unwrap_or_default().max(self.view.voting.silent_until);
            return Some((
                self.view.announced_term(),
                self.view.primary_status.verdict,
                free,
                self.view.ability(),
            ));
        }
        let (heard_at, t) = answers.get(&member)?;
        // A promise to a primary whose tenure is over ends as soon as the release reaches the voter.
        let released = self.view.voting.released >= self.view.announced_term();
        let over = |holder| holder == me || (released && Some(holder) == self.view.primary());
        let promised = t.promise.filter(|(holder, _)| !over(*holder)).map_or(Nanos(0), |(_, left)| left);
        let silence = match t.able {
            Err(Refusal::SilentAfterRestart { left }) => left,
            _ => Nanos(0),
        };
        // The other clock may run 2 % slower (`docs/protocol.md`, "Failure model").
        let wait = promised.0.max(silence.0);
        Some((t.about, t.verdict, heard_at.plus_nanos(wait + wait / 50), t.able))
    }

    pub(super) fn placements(&self, answers: &Answers) -> Vec<Placement> {
        let place = |member| {
            let (position, preference, electable) = if member == self.view.me() {
                (self.view.rough_position(), self.view.preference(), self.eligibility())
            } else {
                let (_, t) = answers.get(&member)?;
                let is_superseded =
                    t.position.is_some_and(|at| self.view.history().is_superseded(at.lineage));
                let electable = if is_superseded { Err(Unelectable::Diverged) } else { t.electable };
                (t.position, self.view.peer_preference(member, t.priority), electable)
            };
            let Preference { priority, location_rank } = preference;
            let data_verdict = self.view.data_verdict(member);
            let extensions =
                PlacementExtensions { location_rank, data_verdict, ..PlacementExtensions::default() };
            Some(Placement { member, position, priority, electable, extensions })
        };
        self.settings().ids().filter(|m| !self.settings().is_witness(*m)).filter_map(place).collect()
    }

    /// E5: returns a standby that has more WAL, and is not electable only because it has just started. An election without it
    /// would lose that WAL permanently, and the standby would have to be rewound. The wait is at most one lease, which is what
    /// a lost host costs anyway.
    fn starting(&self, placements: &[Placement], answers: &Answers) -> Option<(MemberId, Position)> {
        if self.candidate.tries.named
            || self.waited() >= self.settings().lease_duration.0
            || planted(Plant::StartingLeftBehind)
        {
            return None;
        }
        let own = placements.iter().find(|p| p.member == self.view.me())?.position;
        // Its PostgreSQL may be up before its silence after the restart is over (L4), so it cannot run for election yet.
        let silent =
            |(_, t): &(BootNanos, PreVoteResponse)| matches!(t.able, Err(Refusal::SilentAfterRestart { .. }));
        let starts = |p: &&Placement| {
            let just_started = match p.electable {
                Ok(()) => answers.get(&p.member).is_some_and(silent),
                Err(why) => matches!(why, Unelectable::PostgresDown | Unelectable::Unsettled),
            };
            // Q3: the proof shows whether the former primary's further WAL has an acknowledged commit.
            let view = &self.view;
            let is_judged_by_proof = view.binding_sync_state().is_some() && view.primary() == Some(p.member);
            just_started && p.position > own && !is_judged_by_proof
        };
        placements.iter().find(starts).and_then(|p| Some((p.member, p.position?)))
    }

    /// E22: returns a member with sound data that is electable, or may be in a moment, if the local data differs. The wait does
    /// not depend on the yields, which a candidate skips or uses up within seconds.
    fn awaited_sound_member(&self, answers: &Answers) -> Option<MemberId> {
        use Unelectable::{Lagging, LineageUnknown, PostgresDown, Primary, Unsettled};
        let view = &self.view;
        let wait_max = SOUND_WAIT_MIN.0.max(SOUND_WAIT_LEASES * self.settings().lease_duration.0);
        if !view.data_differs(view.me()) || self.is_named() || self.waited() >= wait_max {
            return None;
        }
        let (evidence, own) = (view.forecast([]), view.contender(view.me(), None));
        self.settings().others().find(|member| {
            let theirs = view.contender(*member, None);
            let electable = answers.get(member).map(|(_, it)| it.electable);
            let heard = || view.heartbeat(*member).map(|it| it.electable).filter(Result::is_ok);
            let is_awaited = match electable.or_else(heard) {
                Some(Ok(()) | Err(Lagging { .. })) => {
                    evidence.advantage(&theirs, &own) == Some(Criterion::SoundData)
                }
                // Even a member that has failed to serve is of use once it runs, as a source of WAL.
                Some(Err(Primary | PostgresDown | LineageUnknown | Unsettled)) => !view.data_differs(*member),
                _ => false,
            };
            // The temporary reasons hide these.
            is_awaited
                && theirs.merit.preference.priority > 0
                && !view.is_passive(*member)
                && !view.is_being_removed(*member)
        })
    }

    /// Returns for how many nanoseconds this member has waited for a better one in this outage.
    fn waited(&self) -> u64 {
        self.candidate.tries.waited_since.map_or(0, |since| self.now().nanos_since(since))
    }

    /// E5: returns how many electable members rank before this one.
    pub(super) fn rank(&self, placements: &[Placement]) -> u8 {
        let view = &self.view;
        let evidence = view.forecast(placements.iter().map(|placed| {
            let is_electable = placed.electable.is_ok() && !view.is_being_removed(placed.member);
            let mut copy = WalCopy { is_electable, ..view.contender(placed.member, placed.position) };
            copy.merit.preference = placed.preference();
            copy
        }));
        u8::try_from(evidence.rank(&evidence.copy(view.me()))).unwrap_or(u8::MAX)
    }
}
