//! Simulates an operator who does what `pgfo status` says after a cluster has not healed by itself (V8). The advice and the checks
//! of the commands are the daemon's own. This module only answers their queries from the simulated world.

use super::stranded;
use crate::SimNanos;
use crate::fact::Fact;
use crate::fault::{Fault, TimedFault};
use crate::membership::member_request;
use crate::node::Node;
use crate::postgres::Process;
use crate::world::World;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{MemberId, NoAdoption, OperatorRequest};
use pgfo_operator::{
    Action, Adoption, Advice, Answers, Blocker, Checked, Facts, PlannedWork, Problem, Query, Refusal,
    Unproven, check, diagnose, forecast, provable,
};
use std::sync::Arc;

/// `pgfo adopt` repeats its request for this long.
const ADOPT_TIMEOUT: Nanos = Nanos::from_millis(60_000);

/// The adoption that the operator's command is waiting for, and the end of that wait.
pub(crate) type Running = Option<(Advice, SimNanos)>;

impl World {
    /// Takes the step that the status advises now. Returns false if the cluster needs no further step.
    pub(crate) fn follow_advice(&mut self, running: &mut Running) -> bool {
        let Some(view) = self.consulted() else { return true };
        let mut diagnoses = diagnose(view, &self.facts(view));
        let is_healed = match self.writers()[..] {
            [primary] if view.primary() == Some(primary) => {
                *running = None;
                // The runbook sends the operator to the status of a standby that does not stream.
                if diagnoses.is_empty()
                    && let Some(own) = stranded(self, primary).find_map(Node::view)
                {
                    diagnoses = diagnose(own, &self.facts(own));
                }
                !view.holds_planned_pause() && stranded(self, primary).next().is_none()
            }
            _ => false,
        };
        if is_healed {
            return false;
        }
        // No simulated member is lost permanently, so the condition of this advice never holds.
        diagnoses
            .iter_mut()
            .filter(|it| it.problem == Problem::OutOfTouch)
            .for_each(|it| it.remedy.advice = None);
        self.log_line(|_| format!("-- the status says: {diagnoses:?}"));
        running.take_if(|(_, until)| self.now() >= *until);
        if let Some((advice, _)) = running {
            // The daemon ends a command that it would refuse now.
            if self.run_command(advice).is_err() {
                *running = None;
            }
            return true;
        }
        let remedies = || diagnoses.iter().map(|diagnosis| &diagnosis.remedy);
        // A member that the status asks for may already be starting.
        let is_starting =
            |node: &Node| node.powered && node.postgres.as_ref().is_some_and(|p| p.process != Process::Up);
        let mut awaited =
            diagnoses.iter().filter(|it| matches!(it.problem, Problem::NewestTimelineAwaited { .. }));
        if awaited.any(|awaits| awaits.remedy.bring_back.iter().any(|member| is_starting(self.node(*member))))
        {
            return true;
        }
        // The lost host returns only if the status offers no way without it.
        let needed = remedies().take_while(|it| it.command().is_none()).flat_map(|it| &it.bring_back);
        if let Some(lost) = needed.copied().find(|member| self.scenario.stays_down == Some(*member)) {
            self.scenario.stays_down = None;
            self.begin_by_hand(Fault::KillHost { member: lost, for_ms: 0 });
            self.boot_host(lost);
        } else if remedies().any(|it| {
            matches!(it.advice.as_ref().and_then(|it| it.obstacle), Some(Refusal::MembersDiffer(_)))
        }) {
            self.copy_member_list();
        } else {
            for advice in remedies().filter_map(|it| it.command()) {
                self.past.was_warned |= advice.is_unverified;
                if let Err(why) = self.run_command(advice) {
                    self.fact(Fact::AdviceRefused(why));
                }
                if !matches!(advice.action, Action::Rejoin { .. } | Action::RejoinLocation(_)) {
                    let repeats = !matches!(advice.action, Action::Resume { .. } | Action::SwitchOver(_));
                    *running = repeats.then(|| (advice.clone(), self.now().plus(ADOPT_TIMEOUT)));
                    break;
                }
            }
        }
        true
    }

    /// Returns the primary, and the forecast for the loss of its host.
    pub(crate) fn forecast(&self) -> Option<(MemberId, Result<MemberId, Blocker>)> {
        let (view, [primary]) = (self.consulted()?, self.writers().try_into().ok()?);
        // M9: a voter may not vote for a member whose removal it has accepted. Every status reports that change as a fault.
        if self.nodes.iter().filter_map(Node::view).any(|it| it.pending_list().is_some()) {
            return None;
        }
        Some((primary, forecast(view, &self.facts(view), &PlannedWork::default())))
    }

    pub(crate) fn lose_host(&mut self, member: MemberId, until: SimNanos) {
        self.begin_by_hand(Fault::KillHost { member, for_ms: until.since(self.now()).as_millis() });
        self.kill_host(member, until.plus(ADOPT_TIMEOUT));
    }

    /// Returns the view of the member whose status the operator reads. It may be any member.
    fn consulted(&self) -> Option<&MemberView> {
        let views = self.nodes.iter().filter_map(Node::view).filter(|view| !view.has_left(view.me()));
        views.cycle().nth(usize::from(self.scenario.seed.to_le_bytes()[0]))
    }

    fn facts(&self, view: &MemberView) -> Facts {
        let unproven = |member| {
            let mut unproven = None;
            self.node(member).log.records.iter().for_each(|record| Unproven::see(&mut unproven, record));
            unproven
        };
        let own_list = &self.node(view.me()).kept;
        let other_list =
            self.nodes.iter().find(|node| node.powered && node.kept != *own_list).map(|node| node.id);
        if !view.primary_status.verdict.is_down() {
            return Facts { other_list, ..Facts::default() };
        }
        let lasting = |member| {
            unproven(member).filter(|it| self.node(member).view().is_some_and(|own| it.has_lasted(own)))
        };
        let needed_by_other =
            view.settings.others().filter(|it| view.reaches(*it)).find_map(lasting).map(|it| it.needed);
        Facts { other_list, unproven: unproven(view.me()), needed_by_other, ..Facts::default() }
    }

    /// Runs a command as the daemon of its host would. A transient refusal counts as a success, because the command waits.
    fn run_command(&mut self, advice: &Advice) -> Result<(), Refusal> {
        let (mut action, mut answers) = (advice.action.clone(), Answers::default());
        loop {
            let Some(view) = self.node(advice.on).view() else { return Ok(()) };
            match check(view, &self.facts(view), &answers, &action) {
                Ok(Checked::Need(query)) => self.answer(view, query, &mut answers),
                Ok(Checked::Adopt(next)) => action = Action::Adopt(next),
                Ok(Checked::Done) => return Ok(()),
                Ok(Checked::Rejoin(members)) => {
                    (self.scenario.rejoins, self.scenario.rebuild_ms) = (true, Some(0));
                    members.into_iter().for_each(|member| self.plan_rebuild(member));
                    return Ok(());
                }
                Ok(Checked::SwitchOver(to)) => {
                    self.asked(advice.on, OperatorRequest::SwitchOver { to: Some(to), drain: Nanos(0) });
                    return Ok(());
                }
                Ok(Checked::Remove(member)) => {
                    let list = member_request(view, member, view.settings.is_witness(member), true);
                    self.asked(advice.on, OperatorRequest::ChangeMembers(Arc::new(list)));
                    return Ok(());
                }
                Ok(Checked::Request(requests)) => {
                    self.log_line(|_| format!("-- the operator runs {action:?} on m{}", advice.on.0));
                    if let Action::Adopt(adoption) = action {
                        self.begin_by_hand(fault_of(advice.on, adoption, requests.first()));
                    }
                    requests.into_iter().for_each(|request| self.asked(advice.on, request));
                    return Ok(());
                }
                Err(why) if why.is_transient() => return Ok(()),
                Err(why) => return Err(why),
            }
        }
    }

    fn answer(&self, view: &MemberView, query: Query, answers: &mut Answers) {
        match query {
            Query::Provable(member) => {
                let is_provable = |own: &MemberView| provable(own, self.facts(own).unproven.as_ref()).is_ok();
                answers.is_provable = Some(self.node(member).view().is_none_or(is_provable));
            }
            Query::Instances => {
                let writer =
                    self.writers().into_iter().find(|member| *member != view.me() && !view.has_left(*member));
                answers.instances =
                    Some(writer.map_or(Ok(()), |member| Err(NoAdoption::PrimaryLives { member })));
            }
            Query::MemberList => {
                answers.member_list =
                    Some(Arc::new(crate::voters_request(view, |member| view.settings.votes(member))));
            }
        }
    }

    /// Tells the invariants of a fault that is not part of the scenario.
    fn begin_by_hand(&mut self, fault: Fault) {
        self.fact(Fact::FaultBegan(TimedFault { at_ms: self.now().0 / 1_000_000, fault }));
    }

    /// M6: copies the newest member list to the other hosts and restarts their daemons, as the status says.
    fn copy_member_list(&mut self) {
        let lists = self.nodes.iter().filter_map(|node| node.kept.clone());
        let newest = lists.max_by_key(|list| (list.edition, list.voters_before.is_empty()));
        for id in self.scenario.ids() {
            if self.node(id).powered && self.node(id).kept != newest {
                self.crash_daemon(id);
                self.node_mut(id).kept.clone_from(&newest);
                self.daemon_returns(id, self.now().plus(Nanos::from_millis(100)));
            }
        }
    }
}

/// Returns the fault by which the invariants know an adoption.
const fn fault_of(at: MemberId, adoption: Adoption, request: Option<&OperatorRequest>) -> Fault {
    let member = adoption.member;
    match request {
        _ if adoption.replaces_history => Fault::ReplaceHistory { member },
        Some(OperatorRequest::AdoptWithLoss { .. }) => Fault::AdoptWithLoss { at, member },
        Some(OperatorRequest::AdoptConfirmed { .. }) => Fault::AdoptVouched { at, member },
        _ => Fault::Adopt { at, member },
    }
}
