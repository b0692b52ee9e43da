//! The daemon's side of `pgfo adopt`: answers the queries of `pgfo_operator::check`, and describes the plan of an accepted adoption.

use super::adoption_loss::missing_wal;
use super::goal::{self, Goal, Prepared};
use super::membership::in_force;
use super::{adoption_loss, forced_adoption};
use crate::calls::Calls;
use crate::certificate::Peers;
use crate::health::facts::other_list;
use crate::health::readiness::of_findings;
use crate::member_list::unknown;
use crate::refusals::refusal;
use pgfo_api::adoption::{Answer, Plan};
use pgfo_api::requests::{Primary, Receipt};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::postgres_of;
use pgfo_events::{MemberId, OperatorRequest, Term};
use pgfo_operator::members::has_other_data;
use pgfo_operator::{Action, Answers, Checked, Facts, Query, Refusal, check};
use pgfo_system::control::{Adoption, ControlError};
use std::sync::Arc;

/// Prepares an ordinary or a forced adoption.
pub(super) async fn adopt(
    asked: &Adoption,
    view: &MemberView,
    config: &Config,
    peers: &Peers,
    calls: &Calls,
) -> Result<Prepared, ControlError> {
    let member = config.membership.id_of(&asked.name).ok_or_else(|| unknown(&asked.name, config))?;
    require_no_rival(asked, member, view)?;
    if asked.is_forced() && member == view.me() {
        if forced_adoption::adopted(asked, view, config)?.is_some() {
            return Ok(already_primary(asked, view));
        }
        if !forced_adoption::members_apply(view, config) {
            return Ok(under_way(asked, None, Vec::new()));
        }
    }
    let action = Action::Adopt(pgfo_operator::Adoption {
        member,
        is_primary_gone: asked.confirmed,
        are_others_gone: asked.others_gone,
        replaces_history: asked.replace_history,
        accepts_data_loss: asked.accepts_data_loss,
        accepts_difference: asked.accepts_difference,
    });
    let facts = Facts { other_list: other_list(view, config, peers), ..of_findings(view) };
    let (mut answers, mut unprovable, mut own_instance) = (Answers::default(), None, None);
    let requests = loop {
        match check(view, &facts, &answers, &action) {
            Ok(Checked::Need(Query::Provable(member))) => {
                unprovable = adoption_loss::ask_for_proof(member, calls).await;
                answers.is_provable = Some(unprovable.is_none());
            }
            Ok(Checked::Need(Query::Instances)) => {
                let answer = forced_adoption::query_members(view, config).await?;
                answers.instances = Some(answer.map(|own| own_instance = Some(own)));
            }
            Ok(Checked::Need(Query::MemberList)) => {
                answers.member_list =
                    Some(Arc::new(view.list_request(in_force(view, config), config.membership_digest())));
            }
            Ok(Checked::Request(requests)) => break requests,
            Ok(_) => return Ok(already_primary(asked, view)),
            // The named member's own words have the reason.
            Err(why @ Refusal::Unprovable(_)) => {
                return Err(unprovable.unwrap_or_else(|| refusal(view, config, why)));
            }
            Err(why) => return Err(refusal(view, config, why)),
        }
    };
    let plan = if asked.is_forced() {
        own_instance.map(|own| forced_adoption::plan(view, answers.member_list.is_some(), &own))
    } else {
        plan(view, member, matches!(requests[..], [OperatorRequest::AdoptWithLoss { .. }]))
    };
    Ok(under_way(asked, plan, requests))
}

/// O6: ends a waiting command whose requests the core refuses from now on.
fn require_no_rival(asked: &Adoption, member: MemberId, view: &MemberView) -> Result<(), ControlError> {
    if !asked.waives_rule() {
        return Ok(());
    }
    let Some(rival) = asked.given_in.and_then(|term| view.rival_since(Term(term), member)) else {
        return Ok(());
    };
    let (rival, term) = (view.settings.name(rival), view.announced_term());
    Err(ControlError::new(
        "primary-replaced",
        format!(
            "{rival} is the primary of term {term}, which this member did not know when you gave the command"
        ),
        format!("check `pgfo status`, and repeat the command only if its options also apply to {rival}"),
    ))
}

/// Returns the plan of an ordinary adoption. While the member's position is unknown, a repetition of the request reports it.
fn plan(view: &MemberView, member: MemberId, overrides: bool) -> Option<Plan> {
    let (missing_bytes, warning) = missing_wal(view, member).unzip();
    // Q3: a proven election fetches the missing WAL, unless that WAL has no acknowledged commit.
    let warning = warning.filter(|_| overrides || view.binding_sync_state().is_none());
    let loss = adoption_loss::override_warning(view, member).filter(|_| overrides);
    let waits = adoption_loss::strict_warning(view, adoption_loss::followers(view, member));
    let may_lose_commits = loss.is_some();
    let warnings = [loss, warning, waits].into_iter().flatten().collect();
    let is_known = postgres_of(view, member).is_some_and(|postgres| postgres.in_recovery.is_some());
    // The warning of a loss cannot wait.
    (is_known || may_lose_commits).then(|| Plan {
        missing_bytes,
        may_lose_commits,
        warnings,
        ..Plan::default()
    })
}

fn already_primary(asked: &Adoption, view: &MemberView) -> Prepared {
    let term = Some(view.announced_term().0);
    Prepared::only(Receipt::Adoption(Answer {
        asked: asked.name.clone(),
        primary: true,
        term,
        ..Answer::default()
    }))
}

/// Returns an adoption that is not complete yet. A dry run makes none of its requests.
pub(super) fn under_way(asked: &Adoption, plan: Option<Plan>, requests: Vec<OperatorRequest>) -> Prepared {
    let answer = Answer { asked: asked.name.clone(), plan, given_in: asked.given_in, ..Answer::default() };
    let receipt = Receipt::Adoption(answer);
    match asked.dry_run {
        true => Prepared::only(receipt),
        false => Prepared { receipt, requests, goal: Some(Goal::Adoption(asked.clone())) },
    }
}

/// Returns the named member once it is the primary.
pub(super) fn adopted(asked: &Adoption, view: &MemberView) -> Option<Primary> {
    let has_own_data = view.primary().is_some_and(|primary| !has_other_data(view, primary));
    goal::primary(view).filter(|primary| primary.primary == asked.name && has_own_data)
}
