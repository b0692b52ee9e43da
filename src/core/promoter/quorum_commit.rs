//! Quorum commit on the primary and on the standbys: recording synchronous states, and changing `synchronous_standby_names` in an
//! order that keeps every recorded state true (Q2, Q4, Q6, Q7, Q9). These rules keep no state outside the view. Each call takes
//! at most one step, and the step's own record or report leads to the next one.

use super::candidate::Phase;
use super::{Promoter, decided};
use crate::{Nanos, Plant, planted};
use alloc::sync::Arc;
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, MemberId, Message, Observation, RequestAnswer, RequestRefusal, SyncDecision,
    SyncMessage, SyncObservation, SyncOrder, SyncPolicy, SyncRule, SyncState, SyncVersion, Term,
};

impl Promoter {
    pub(super) fn decide_quorum_commit(&self, event: &Event, out: &mut Vec<Event>) {
        let view = &self.view;
        if view.quorum_commit.state.is_none() && !view.settings.extensions.sync_policy.is_quorum() {
            return;
        }
        let is_due = matches!(event, Event::Observed(Observation::HeartbeatDue { .. }));
        let is_relevant = match event {
            Event::Observed(Observation::ProbeCompleted { target, .. }) => *target == view.me(),
            Event::Observed(Observation::ReplayCompleted { .. }) => true,
            // An order that has failed is not repeated at once.
            Event::Observed(Observation::QuorumCommit(SyncObservation::Checked {
                outcome: Ok(_), ..
            }))
            | Event::Decided(
                Decision::ElectionWon { .. }
                | Decision::PrimaryAnnounced(_)
                | Decision::AnnouncementAdopted(_)
                | Decision::PauseRequested(_)
                | Decision::QuorumCommit(SyncDecision::Adopted(_) | SyncDecision::Excluded { .. }),
            ) => true,
            _ => is_due || self.is_acceptance(event),
        };
        if !is_relevant || self.orders.fencing || view.is_unidentified() || view.health.log_stalled {
            return;
        }
        let step = match view.leadership.tenure {
            _ if view.settings.keeps_wal() => self.step_of_wal_store(),
            _ if view.answer().is_none() => None,
            Some(term) if term > view.announced_term() => self.step_of_winner(term, is_due),
            Some(term) if term == view.announced_term() => self.step_of_primary(term, is_due),
            Some(_) => None,
            None => self.step_of_standby(is_due),
        };
        out.extend(step.map(|step| decided(Decision::QuorumCommit(step))));
        if self.is_acceptance(event) {
            self.promote_if_due(out);
            self.confirm_pause(out);
        }
    }

    fn is_acceptance(&self, event: &Event) -> bool {
        match event {
            Event::Observed(Observation::MessageReceived { message, .. }) => {
                matches!(message, Message::QuorumCommit(SyncMessage::Accepted(_)))
            }
            Event::Decided(Decision::QuorumCommit(SyncDecision::Accepted { to, .. })) => {
                *to == self.view.me()
            }
            _ => false,
        }
    }

    /// Without leases, there is no guard whose response would continue the promotion.
    pub(super) fn promote_if_due(&self, out: &mut Vec<Event>) {
        match self.candidate.phase {
            Phase::Promoting { term, ordered: false, .. } if !self.view.leases() => {
                self.act_on_win(term, out)
            }
            _ => self.go_on_promoting(out),
        }
    }

    /// Q2: returns whether the winner of this term may be promoted or announced.
    pub(super) fn sync_allows_promotion(&self, term: Term) -> bool {
        self.view.sync_state().is_none_or(|state| {
            let is_recorded = state.version.term == term && self.view.sync_state_is_in_force();
            is_recorded || self.continues(state, term) || planted(Plant::PromotesBeforeRecord)
        })
    }

    /// E9: returns whether this winner is the running primary that recorded the state in an earlier term.
    fn continues(&self, state: &SyncState, term: Term) -> bool {
        let view = &self.view;
        let is_running = view.is_writable() && !view.may_have_promoted_in(term);
        is_running && view.primary() == Some(view.me()) && state.primary == view.me()
    }

    /// Q6: returns whether a pause may take effect.
    pub(super) fn sync_allows_pause(&self) -> bool {
        let view = &self.view;
        let is_alone = |state: &Arc<SyncState>| {
            state.primary == view.me() && state.rule == SyncRule::ALONE && view.sync_state_is_in_force()
        };
        view.sync_state().is_none_or(is_alone) || planted(Plant::PauseKeepsSyncState)
    }

    /// Q2: a winner records that nothing is acknowledged after its position. Only a promotion that is announced can then
    /// acknowledge a commit, so a promotion that fails does not make the next election wait for this member.
    fn step_of_winner(&self, term: Term, is_due: bool) -> Option<SyncDecision> {
        let (view, setting) = (&self.view, &self.view.quorum_commit.setting);
        let state = view.sync_state().filter(|state| !self.continues(state, term))?;
        if state.version.term >= term || planted(Plant::PromotesBeforeRecord) {
            return self.repeat_proposal(state, is_due);
        }
        let is_blocked = view.quorum_commit.applied() == Some(&SyncRule::Blocked);
        let may_stay_open = setting.failure.is_some() && view.sync_count_min(state) == 0;
        if !is_blocked && !may_stay_open && !view.is_writable() {
            return self.change_setting(SyncRule::Blocked, is_due);
        }
        // E18: a floor that no member can reach would block every later election.
        if view.unreplayed_claim(term).is_some() {
            return None;
        }
        let floor = view.proven_in(term);
        let is_lossless =
            floor.is_some() || view.has_all_commits_as_primary() && view.binding_sync_state().is_some();
        // E16: an unannounced timeline may have shown commits, so this member stays needed. Its fork remains the floor.
        let earlier_fork = view.fork_before(term);
        let rule = if is_blocked && floor.is_some() && earlier_fork.is_none() {
            SyncRule::Blocked
        } else {
            SyncRule::ALONE
        };
        // O4: the lost voters may have known a newer state.
        let is_current = state.version.term > view.takeover_term();
        let lossless_since = if is_lossless && is_current { view.lossless_since(state) } else { term };
        let floor = floor.or(earlier_fork);
        Some(self.propose(term, SyncState { rule, floor, lossless_since, ..(**state).clone() }))
    }

    fn step_of_primary(&self, term: Term, is_due: bool) -> Option<SyncDecision> {
        let view = &self.view;
        let is_deposed = view.quorum_commit.version().term > term || !view.settings.has_postgres();
        if !view.is_writable() || is_deposed || self.starting.returns() || view.adoption.changed.is_some() {
            return None;
        }
        let policy = self.next_policy();
        let own = view.quorum_commit.state.as_ref().filter(|state| state.primary == view.me());
        let Some(state) = own.filter(|state| state.policy.is_quorum() == policy.is_quorum()) else {
            if !policy.is_quorum() && view.sync_state().is_none() {
                return self.change_setting(SyncRule::Unmanaged, is_due).filter(|_| self.was_managed());
            }
            return Some(self.propose(term, self.first_state(term, policy)));
        };
        if !policy.is_quorum() {
            return self.step_of_asynchronous(term, state, is_due);
        }
        let with_rule = |rule: SyncRule| {
            let reached = state.reached.max(rule.count()).min(policy.standbys);
            Some(self.propose(term, SyncState { policy, rule, reached, ..(**state).clone() }))
        };
        let is_pausing = (view.is_pausing() || self.departure.pausing.is_some() || self.departure.leaving)
            && !planted(Plant::PauseKeepsSyncState);
        if (is_pausing || view.quorum_commit.setting.is_in_doubt) && state.rule != SyncRule::ALONE {
            return with_rule(SyncRule::ALONE);
        }
        if state.version.term != term || state.policy != policy {
            return with_rule(state.rule.clone());
        }
        let wanted = view.wanted_sync_rule(state);
        let is_applied = view.quorum_commit.applied() == Some(&wanted);
        // A new process compares the setting with the state before it changes either of them (Q6).
        if view.quorum_commit.setting.report.is_none() {
            return self.check_setting(true);
        }
        // Q7: the commits under another manager's setting count too.
        if policy.strict
            && state.reached == 0
            && let Some(SyncRule::Any { count, .. }) =
                view.quorum_commit.setting.report.as_ref().map(|it| &it.setting)
            && let reached = policy.standbys.min(*count)
            && wanted.count() < reached
        {
            return Some(self.propose(term, SyncState { reached, ..(**state).clone() }));
        }
        if planted(Plant::SettingBeforeRecord) && !is_applied {
            return self.change_setting(wanted, is_due);
        }
        if !view.sync_state_is_in_force() {
            return self.repeat_proposal(state, is_due);
        }
        if !state.rule.covers(&wanted) {
            return with_rule(state.rule.widened_for(&wanted));
        }
        if !is_applied {
            return self.change_setting(wanted, is_due);
        }
        if state.rule != wanted && !is_pausing && self.standbys_have_earlier_commits() {
            return with_rule(wanted);
        }
        self.check_setting(is_due)
    }

    /// Returns the state with which this primary switches quorum commit on or off, or replaces the state of an earlier primary.
    fn first_state(&self, term: Term, policy: SyncPolicy) -> SyncState {
        SyncState {
            version: SyncVersion::default(),
            primary: self.view.me(),
            policy,
            rule: if policy.is_quorum() { SyncRule::ALONE } else { SyncRule::Unmanaged },
            floor: None,
            reached: self.view.sync_state().map_or(0, |state| state.reached).min(policy.standbys),
            lossless_since: term,
        }
    }

    /// The setting is returned to the operator only once no election can rely on an earlier state.
    fn step_of_asynchronous(&self, term: Term, state: &Arc<SyncState>, is_due: bool) -> Option<SyncDecision> {
        if state.version.term != term {
            return Some(self.propose(term, (**state).clone()));
        }
        match self.view.sync_state_is_in_force() {
            true => self.change_setting(SyncRule::Unmanaged, is_due),
            false => self.repeat_proposal(state, is_due),
        }
    }

    fn was_managed(&self) -> bool {
        self.view.quorum_commit.state.is_some()
    }

    /// Returns the policy that this primary should put in force. A member whose file differs from the others' does not change the
    /// policy by becoming the primary.
    fn next_policy(&self) -> SyncPolicy {
        let view = &self.view;
        let (own, in_force) = (view.settings.extensions.sync_policy, view.quorum_commit.policy());
        let mut members = view.settings.others().filter(|m| !view.has_left(*m) && !view.is_awaited(*m));
        let agrees = |member: MemberId| {
            let reported = view.heartbeat(member).map(|heartbeat| heartbeat.extensions.sync.policy);
            view.settings.is_witness(member) || reported.is_some_and(|policy| policy.agrees_with(own))
        };
        let is_chosen =
            own.edition > in_force.edition || own.edition == in_force.edition && members.clone().all(agrees);
        // An unreachable voter may run a release that votes without regard to the state.
        let supports = |m| !view.votes(m) || view.reaches(m);
        let is_supported = in_force.is_quorum() || members.all(supports);
        if is_chosen && is_supported { own } else { in_force }
    }

    /// Q4: returns whether enough standbys have flushed all WAL that was written before the setting took effect.
    fn standbys_have_earlier_commits(&self) -> bool {
        let own = &self.view.quorum_commit;
        let Some((rule, wal_end)) = &own.setting.applied else { return false };
        let has_them = |member: &&MemberId| {
            own.standbys.progress.get(member).is_some_and(|p| !p.has_failed && p.flushed >= Some(*wal_end))
        };
        rule.standbys().iter().filter(has_them).count() >= usize::from(rule.count())
            || planted(Plant::EarlierCommitsNotAwaited)
    }

    fn step_of_standby(&self, is_due: bool) -> Option<SyncDecision> {
        let view = &self.view;
        if view.is_writable() || !self.was_managed() {
            return None;
        }
        // A removed member gets the operator's setting back, or it would acknowledge nothing after a promotion by hand.
        match view.sync_state().filter(|_| !view.has_left(view.me())) {
            Some(_) => self.change_setting(SyncRule::Blocked, is_due).or_else(|| self.check_setting(is_due)),
            None => self.change_setting(SyncRule::Unmanaged, is_due),
        }
    }

    /// Q9, E2: the WAL store receives from the newest winner, unless this member has frozen for a later term.
    fn step_of_wal_store(&self) -> Option<SyncDecision> {
        let (view, own) = (&self.view, &self.view.quorum_commit);
        if view.sync_state().is_none() || view.has_left(view.me()) {
            let is_used =
                own.receives_from.is_some() || own.store.as_ref().is_some_and(|store| store.range.is_some());
            return (is_used && self.was_managed()).then_some(SyncDecision::DiscardOrdered);
        }
        let winner = view.announced().filter(|winner| own.receives_from != Some(winner.term))?;
        let may_attach = view.registered()
            && !view.keeps_stored_wal()
            && view.voting.freeze.as_ref().is_none_or(|f| f.term <= winner.term);
        may_attach.then_some(SyncDecision::ReceivingOrdered(*winner))
    }

    fn propose(&self, term: Term, state: SyncState) -> SyncDecision {
        let version =
            SyncVersion { term, number: self.view.quorum_commit.version().number.saturating_add(1) };
        let state = Arc::new(SyncState { version, primary: self.view.me(), ..state });
        SyncDecision::Proposed { state, roster_number: self.view.membership.roster.number }
    }

    fn repeat_proposal(&self, state: &Arc<SyncState>, is_due: bool) -> Option<SyncDecision> {
        let roster_number = self.view.membership.roster.number;
        let repeats = is_due && state.primary == self.view.me() && !self.view.sync_state_is_in_force();
        repeats.then(|| SyncDecision::Proposed { state: Arc::clone(state), roster_number })
    }

    /// Orders a change, unless it is in effect or in progress. A change that failed is repeated with the next heartbeat.
    fn change_setting(&self, rule: SyncRule, is_due: bool) -> Option<SyncDecision> {
        let own = &self.view.quorum_commit;
        let is_changing = own.setting.pending.as_ref().is_some_and(|(order, _)| order.change.is_some());
        let has_failed = own.setting.failure.is_some() && own.setting.ordered.as_ref() == Some(&rule);
        let is_needed = own.applied() != Some(&rule) && !is_changing && (is_due || !has_failed);
        is_needed.then(|| self.order(Some(rule)))
    }

    fn check_setting(&self, is_due: bool) -> Option<SyncDecision> {
        (is_due && self.view.quorum_commit.setting.pending.is_none()).then(|| self.order(None))
    }

    fn order(&self, change: Option<SyncRule>) -> SyncDecision {
        let (view, own) = (&self.view, &self.view.quorum_commit);
        let is_silent = |member: &MemberId| view.heartbeat(*member).is_none();
        let writes_wal = own.applied().is_some_and(|rule| rule.standbys().iter().any(is_silent));
        SyncDecision::Ordered(SyncOrder { number: own.setting.orders.saturating_add(1), change, writes_wal })
    }

    /// Q7: takes a member out of the synchronous standbys before planned work, unless commits would wait without it.
    pub(super) fn exclude_from_sync(
        &self,
        member: MemberId,
        lasts: Nanos,
        out: &mut Vec<Event>,
    ) -> RequestAnswer {
        let view = &self.view;
        if view.leadership.tenure != Some(view.announced_term()) {
            return Err(RequestRefusal::NotPrimary);
        }
        let Some(state) = view.sync_state() else { return Ok(()) };
        let confirming = view.confirming_standbys(state);
        let is_needed = confirming.contains(&member)
            && !view.would_acknowledge(view.me(), |other| other != member && confirming.contains(&other));
        if is_needed && lasts > Nanos(0) {
            return Err(RequestRefusal::NeededForCommits { member });
        }
        out.push(decided(Decision::QuorumCommit(SyncDecision::Excluded { member, lasts })));
        Ok(())
    }
}
