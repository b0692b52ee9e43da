//! Forced adoptions: the operator makes this member the only one (O1), or declares its data to be the cluster's (O2). Both end in
//! an election of the kind [`CandidacyKind::NewHistory`]. Data that changed without one is fenced (O3). A takeover (O4) only moves the
//! votes to the surviving locations, which then elect a primary that continues the history.

use super::candidate::Phase;
use super::roster::commit;
use super::{Promoter, decided, heard};
use crate::{Adoption, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, CandidacyKind, Decision, Event, FenceReason, Lineage, MemberId, MemberList, Message,
    NoAdoption, Observation, RequestAnswer, RequestRefusal, Roster, Term,
};

impl Promoter {
    /// Q12: takes the next step of fetching the WAL that an adoption would otherwise give up. Returns whether the adoption has to
    /// wait. Its origin repeats the request.
    pub(super) fn fetch_before_loss(&self, out: &mut Vec<Event>) -> bool {
        if planted(Plant::AdoptsWithoutFetching) {
            return false;
        }
        let view = &self.view;
        let has_sources = view.sync_state().is_some() || view.is_taking_over();
        if !has_sources || !view.primary_status.verdict.is_down() {
            return false;
        }
        let is_busy = self.orders.freezing || matches!(self.candidate.phase, Phase::CatchingUp { .. });
        let Some((from, until)) = view.next_wal_source() else { return is_busy && view.is_taking_over() };
        if is_busy {
            return true;
        }
        let freeze = view.voting.freeze.as_ref();
        let term = freeze.map(|freeze| freeze.term).unwrap_or_default().max(view.announced_term());
        out.push(decided(match freeze.and_then(|freeze| freeze.outcome.as_ref()) {
            None => Decision::FreezePromised { term, candidate: view.me(), nonce: view.process.nonce },
            Some(outcome) if outcome.frozen().is_some() => Decision::CatchUpOrdered { term, from, until },
            Some(_) => return false,
        }));
        true
    }

    /// Also runs on a removed member, which is otherwise inactive.
    pub(super) fn decide_forced_adoption(&self, event: &Event, out: &mut Vec<Event>) {
        match event {
            Event::Observed(Observation::ProbeCompleted { target, .. }) if *target == self.view.me() => {
                self.fence_abandoned(out);
                self.fence_other_data(out);
                self.run_as_survivor(out);
            }
            Event::Observed(observation) => {
                if let Some((_, Message::VoteRequested(ask))) = heard(observation)
                    && ask.kind == CandidacyKind::NewHistory
                {
                    self.give_way_to_new_history(ask.ask.term, out);
                }
            }
            Event::Decided(Decision::VerdictChanged { .. }) => self.run_as_survivor(out),
            Event::Decided(Decision::PauseOver(_)) => self.fence_other_data(out),
            Event::Decided(Decision::MembersAdopted(_)) => self.fence_abandoned(out),
            Event::Decided(_) => {}
        }
    }

    /// O1: removes all other members without their agreement. `list` names the members in force.
    pub(super) fn continue_alone(
        &self,
        list: &MemberList,
        replace_history: bool,
        accepts_loss: bool,
        out: &mut Vec<Event>,
    ) -> RequestAnswer {
        let view = &self.view;
        if view.adoption.sole_survivor {
            return Ok(());
        }
        self.check_forced(view.may_continue_alone(replace_history), true, accepts_loss, out)?;
        // E20: a removed member no longer sends its WAL.
        if !replace_history && (self.fetch_before_loss(out) || view.salvage(view.announced_term(), true, out))
        {
            return Err(RequestRefusal::Busy);
        }
        let me = view.me();
        let (number, above) = self.numbers_of_survivors();
        let mut list = MemberList { edition: number, voters_before: Vec::new(), ..list.clone() };
        for (id, member) in (0..=u8::MAX).map(MemberId).zip(&mut list.members) {
            (member.removed, member.votes) = (id != me, id == me);
            member.upstream = None;
            // No other member could take over after a crash.
            member.priority.take_if(|priority| id == me && *priority == 0);
        }
        list.extensions.passive.clear();
        let mut roster = Roster { number, ..view.membership.roster.clone() };
        roster.incarnations.resize(list.members.len(), None);
        roster.vote_floor.resize(list.members.len(), Term(0));
        if let Some(own) = roster.incarnations.get_mut(usize::from(me.0)) {
            *own = Some(view.process.incarnation);
        }
        let removed = view.settings.others().filter(|m| !view.has_left(*m)).collect();
        let missing_bytes = view.behind_bytes();
        out.push(decided(Decision::OthersDeclaredGone { removed, above, missing_bytes }));
        commit(roster, Some(list), out);
        Ok(())
    }

    /// O4: puts a list in force without the agreement of the voters.
    pub(super) fn take_over(&self, list: &MemberList, out: &mut Vec<Event>) -> RequestAnswer {
        self.check_forced(self.view.may_take_over(list), true, true, out)?;
        let (number, above) = self.numbers_of_survivors();
        // Two members that do this at once must not give different lists the same number.
        let number = number.saturating_add(u32::from(self.view.me().0));
        let mut list = MemberList { edition: number, voters_before: Vec::new(), ..list.clone() };
        list.extensions.takeover = above;
        commit(Roster { number, ..self.view.membership.roster.clone() }, Some(list), out);
        Ok(())
    }

    /// O5: stops the primary of a takeover that the operator has abandoned.
    fn fence_abandoned(&self, out: &mut Vec<Event>) {
        let (view, term) = (&self.view, self.view.takeover_term());
        if let Some(tenure) = view.leadership.tenure.filter(|it| *it < term && view.is_abandoning())
            && !out.iter().any(is_fence)
        {
            self.release_or_fence(tenure, FenceReason::Superseded { term }, out);
        }
    }

    /// Returns a roster number and a term that the lost members cannot have reached.
    fn numbers_of_survivors(&self) -> (u32, Term) {
        let step = u64::from(Adoption::STEP);
        let number = (self.highest_roster() / Adoption::STEP + 1).saturating_mul(Adoption::STEP);
        // A new log does not know the terms of an earlier survivor, but the members file has that survivor's roster number.
        (number, Term((self.next_term().0 / step + 1).saturating_mul(step).max(u64::from(number))))
    }

    /// O2: runs for election with whatever data this member has.
    pub(super) fn replace_history(&self, accepts_loss: bool, out: &mut Vec<Event>) -> RequestAnswer {
        self.check_forced(self.view.may_replace_history(), false, accepts_loss, out)?;
        if self.view.logs_need_registering() {
            // Without the request for votes below, the registration would let any member win.
            if self.view.is_overruled() || !self.may_run_for_new_history(out) {
                return Err(RequestRefusal::Busy);
            }
            self.register_all_logs(out);
        }
        // New logs refuse this first request, but it keeps their members from running for election themselves.
        self.run_for_new_history(out);
        Ok(())
    }

    /// Refuses a forced adoption that is not `allowed`, or that may lose a commit without the operator's consent (Q12).
    fn check_forced(
        &self,
        allowed: Result<(), NoAdoption>,
        removes: bool,
        accepts_loss: bool,
        out: &mut Vec<Event>,
    ) -> RequestAnswer {
        let view = &self.view;
        let is_risky = !accepts_loss && view.risk_of_forced_adoption(removes).is_some();
        let Some(why) = allowed.err().or(is_risky.then_some(NoAdoption::MayLoseCommits)) else {
            return Ok(());
        };
        out.push(decided(Decision::ForcedAdoptionRefused { why }));
        Err(RequestRefusal::ForcedAdoption(why))
    }

    /// Registers the present log of every member. All of them must be reachable, and none may run a primary. Each new log waits
    /// until the promises that it may have lost have expired (M1).
    pub(super) fn register_all_logs(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        let vote_floor = vec![view.term_heard(); view.settings.members.len()];
        let kept = view.membership.kept.as_deref();
        let number = self.highest_roster().max(kept.map_or(0, |list| list.edition)).saturating_add(1);
        let list = kept.or(view.membership.listed.as_ref().map(|listed| &listed.list)).cloned();
        commit(Roster { number, vote_floor, ..self.first_roster() }, list, out);
    }

    /// Returns the highest roster number that this member knows of, and at least that of the first roster.
    fn highest_roster(&self) -> u32 {
        let view = &self.view;
        let of_peers = view.peers.iter().filter_map(|peer| Some(peer.heartbeat.as_ref()?.roster_number));
        let agreed = view.membership.roster_agreed.as_ref().map(|roster| roster.number);
        of_peers.chain(agreed).fold(view.next_edition(), u32::max)
    }

    /// The survivor runs for election without a further request, because the daemon or
    /// the command may be interrupted after the list of members has changed.
    fn run_as_survivor(&self, out: &mut Vec<Event>) {
        if self.view.survivor_may_run() {
            self.run_for_new_history(out);
        }
    }

    fn may_run_for_new_history(&self, out: &[Event]) -> bool {
        // These phases have opened no term. The last two last until the promises expire, when another member may win first.
        let is_free =
            matches!(self.candidate.phase, Phase::Idle | Phase::Asking { .. } | Phase::Planned { .. });
        is_free && !self.orders.fencing && !out.iter().any(is_fence) && !self.is_switching_over()
    }

    fn run_for_new_history(&self, out: &mut Vec<Event>) {
        if self.may_run_for_new_history(out) {
            self.open_candidacy(self.next_term(), CandidacyKind::NewHistory, out);
        }
    }

    /// O2, M3: only a paused primary can end its pause. It does so for another member's data once it cannot write any more.
    fn give_way_to_new_history(&self, term: Term, out: &mut Vec<Event>) {
        let paused = self.view.pause_protects() && self.is_vain();
        if let Some(tenure) = self.view.leadership.tenure.filter(|tenure| paused && *tenure < term) {
            self.release_or_fence(tenure, FenceReason::Superseded { term }, out);
        }
    }

    /// O1, O3: stops a writable PostgreSQL on a former member, and changed data once the operator's pause no longer covers it.
    fn fence_other_data(&self, out: &mut Vec<Event>) {
        let view = &self.view;
        if !view.is_writable() || !view.leases() || view.is_unidentified() || out.iter().any(is_fence) {
            return;
        }
        let replaced = view.winners.history.iter().any(Announcement::replaces_history);
        let former_member =
            self.is_inactive() && replaced && (view.has_former_data() || view.lineage().is_none());
        let leads = view.leadership.tenure == Some(view.announced_term()) && !view.adoption.sole_survivor;
        if former_member || leads && view.adoption.changed.is_some() && !view.hands_off() {
            self.fence(view.leadership.tenure.unwrap_or_default(), FenceReason::DataNotElected, out);
        }
    }

    /// Returns the decision to announce this member. A new history has no parent, whatever its timeline number is.
    pub(super) fn announcement(&self, mut winner: Announcement) -> Event {
        if self.view.adoption.won == Some(winner.term) {
            winner.lineage = Lineage { opened: winner.term, ..winner.lineage };
            winner.forked = Some(Announcement::NO_PARENT);
        }
        decided(Decision::PrimaryAnnounced(winner))
    }
}

fn is_fence(event: &Event) -> bool {
    matches!(event, Event::Decided(Decision::FenceOrdered { .. }))
}
