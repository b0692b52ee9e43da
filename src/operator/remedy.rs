//! What the status tells the operator to do. A command is advised only after [`check`] has accepted it (V8).

use crate::adoptable::Adoptable;
use crate::members::working_primary;
use crate::{Action, Adoption, Answers, Checked, Facts, Refusal, check, provable};
use pgfo_core::{MemberView, Plant, planted};
use pgfo_events::MemberId;
use pgfo_events::prelude::*;

/// The remedy for a problem. An empty one means to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remedy {
    /// The members whose return would solve the problem without any loss.
    pub bring_back: Vec<MemberId>,
    /// The command for the case that they cannot return.
    pub advice: Option<Advice>,
}

/// A command and the member on which to run it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    pub on: MemberId,
    pub action: Action,
    pub can_discard_commits: bool,
    /// Whether the choice depends on a timeline that no event log explains, so that the operator has to compare the data.
    pub is_unverified: bool,
    /// The refusal that has to be resolved first.
    pub obstacle: Option<Refusal>,
}

impl Remedy {
    /// Returns the command that would be accepted now.
    pub fn command(&self) -> Option<&Advice> {
        self.advice.as_ref().filter(|advice| advice.obstacle.is_none())
    }

    /// Returns the advice to run a command, with the options and the host that it needs.
    pub fn run(view: &MemberView, facts: &Facts, action: Action) -> Self {
        Self::of(advise(view, facts, action))
    }

    pub(crate) fn adopt(view: &MemberView, facts: &Facts, best: Option<Adoptable>) -> Self {
        let Some(best) = best else { return Self::default() };
        let advice = advise(view, facts, Action::Adopt(best.adoption));
        if planted(Plant::AdviceIsUnchecked) {
            return Self::of(Advice {
                action: Action::Adopt(Adoption::of(best.adoption.member)),
                obstacle: None,
                ..advice
            });
        }
        Self::of(Advice { is_unverified: best.is_unverified, ..advice })
    }

    pub(crate) fn or_bring_back(mut self, members: impl IntoIterator<Item = MemberId>) -> Self {
        self.bring_back.extend(members);
        self
    }

    fn of(advice: Advice) -> Self {
        Self {
            bring_back: advice.obstacle.and_then(Refusal::needs).into_iter().collect(),
            advice: Some(advice),
        }
    }
}

/// Adds the options that the command asks for, until it is accepted or no option helps.
fn advise(view: &MemberView, facts: &Facts, mut action: Action) -> Advice {
    let obstacle = loop {
        let Some(refusal) = predict(view, facts, &action) else { break None };
        match refusal.lifted(&action).filter(|lifted| *lifted != action) {
            Some(lifted) => action = lifted,
            None => break Some(refusal),
        }
    };
    let can_discard_commits = match &action {
        // Without quorum commit, no election proves that its winner has every commit.
        Action::Adopt(asked) => {
            asked.accepts_data_loss || asked.is_forced() || view.binding_sync_state().is_none()
        }
        Action::Resume { is_primary_gone } => {
            *is_primary_gone || working_primary(view, facts).is_none() && view.binding_sync_state().is_none()
        }
        Action::SwitchOver(_) | Action::Remove(_) => false,
        Action::Rejoin { .. } | Action::TakeOver(_) | Action::Abandon(_) | Action::RejoinLocation(_) => true,
    };
    Advice { on: host(view, &action), action, can_discard_commits, is_unverified: false, obstacle }
}

/// Returns the refusal that this member can foresee. The command itself waits for the end of a transient one.
fn predict(view: &MemberView, facts: &Facts, action: &Action) -> Option<Refusal> {
    let is_provable = match action {
        Action::Adopt(asked) if asked.member == view.me() => provable(view, facts.unproven.as_ref()).is_ok(),
        _ => true,
    };
    let answers = Answers { is_provable: Some(is_provable), instances: Some(Ok(())), member_list: None };
    match check(view, facts, &answers, action) {
        Ok(Checked::Adopt(next)) => predict(view, facts, &Action::Adopt(next)),
        Ok(_) | Err(Refusal::NotLocal(_)) => None,
        Err(refusal) => Some(refusal).filter(|refusal| !refusal.is_transient()),
    }
}

/// Returns this member, unless the command needs another one. The others drop a command of a witness that can discard data.
fn host(view: &MemberView, action: &Action) -> MemberId {
    let me = view.me();
    let has_data = |member: MemberId| !view.settings.is_witness(member) && !view.has_left(member);
    let data_member = |is_wanted: &dyn Fn(MemberId) -> bool| {
        let mut members = [me].into_iter().chain(view.settings.ids());
        members.find(|member| has_data(*member) && view.reaches(*member) && is_wanted(*member)).unwrap_or(me)
    };
    match action {
        Action::Adopt(asked) if asked.is_forced() || !has_data(me) => asked.member,
        Action::Rejoin { member, .. } if !has_data(me) => *member,
        Action::Adopt(_) | Action::Rejoin { .. } | Action::Resume { .. } => me,
        Action::TakeOver(locations) => {
            data_member(&|member| locations.iter().any(|it| view.settings.location(member) == Some(it)))
        }
        Action::Abandon(_) => data_member(&|member| !view.is_passive(member)),
        Action::RejoinLocation(_) | Action::SwitchOver(_) | Action::Remove(_) => data_member(&|_| true),
    }
}
