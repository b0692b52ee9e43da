//! Accepts or refuses a command. The caller answers each [`Query`], and asks again.

use crate::adoptable::adoptable;
use crate::member_change::may_remove;
use crate::members::{
    active_locations, current, has_other_data, is_apart, is_diverged, is_unidentified, rival_system,
    unidentified_primary, wal_end,
};
use crate::{Action, Adoption, Facts, Gap, NoRejoin, Purpose, Refusal, successors, survivors, switchover};
use alloc::sync::Arc;
use alloc::vec;
use pgfo_core::instances::{is_primary, postgres_of};
use pgfo_core::{MemberView, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, MemberList, NoAdoption, OperatorRequest, Verdict};

/// What an accepted command does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    /// Nothing is left to do.
    Done,
    /// The core is to receive these requests, in order. The list is empty if it is already at work.
    Request(Vec<OperatorRequest>),
    /// These members are to rejoin.
    Rejoin(Vec<MemberId>),
    /// The primary is to switch over to this member.
    SwitchOver(MemberId),
    /// The member list is to be committed without this member.
    Remove(MemberId),
    /// The command continues as this adoption.
    Adopt(Adoption),
    Need(Query),
}

/// A question that only I/O can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// The result of [`crate::provable`] on this member. If it does not respond, the core still refuses a loss.
    Provable(MemberId),
    /// Whether each PostgreSQL instance is a primary. One may run on a host whose daemon is down.
    Instances,
    /// The request for the member list in force.
    MemberList,
}

/// The answers so far.
#[derive(Clone, Debug, Default)]
pub struct Answers {
    pub is_provable: Option<bool>,
    pub instances: Option<Result<(), NoAdoption>>,
    pub member_list: Option<Arc<MemberList>>,
}

pub fn check(
    view: &MemberView,
    facts: &Facts,
    answers: &Answers,
    action: &Action,
) -> Result<Checked, Refusal> {
    match action {
        Action::Adopt(asked) if asked.is_forced() => force(view, answers, asked),
        Action::Adopt(asked) => adopt(view, facts, answers, asked),
        Action::Resume { is_primary_gone } => resume(view, *is_primary_gone),
        Action::Rejoin { member, rebuild } => {
            may_rejoin(view, *member, *rebuild).map(|()| Checked::Rejoin(vec![*member]))
        }
        Action::SwitchOver(named) => switchover::successor(view, facts, *named).map(Checked::SwitchOver),
        Action::Remove(member) => {
            may_remove(view, *member).map(|()| Checked::Remove(*member)).map_err(Refusal::NoChange)
        }
        Action::TakeOver(locations) => take_over(view, facts, Purpose::Takeover, locations),
        Action::Abandon(_) => take_over(view, facts, Purpose::Abandonment, &active_locations(view)),
        Action::RejoinLocation(location) => {
            let is_due = |member: &MemberId| {
                view.settings.location(*member) == Some(location) && is_diverged(view, *member)
            };
            let members: Vec<MemberId> = current(view).filter(is_due).collect();
            members.iter().try_for_each(|member| may_rejoin(view, *member, false))?;
            Ok(Checked::Rejoin(members))
        }
    }
}

/// E10: the named member runs for election in the next term.
fn adopt(view: &MemberView, facts: &Facts, answers: &Answers, asked: &Adoption) -> Result<Checked, Refusal> {
    let Adoption { member, is_primary_gone: confirmed, accepts_data_loss, .. } = *asked;
    if has_other_data(view, member) {
        return Err(Refusal::OtherData(member));
    }
    match view.primary().filter(|primary| is_primary(view, *primary)) {
        Some(primary) if primary == member => return Ok(Checked::Done),
        Some(primary) if view.primary_status.verdict == Verdict::Reachable => {
            return Err(Refusal::PrimaryLives { primary, named: member });
        }
        _ => {}
    }
    match view.pauses.paused {
        Some(_) if confirmed => {}
        Some(_) if view.holds_planned_pause() => return Err(Refusal::PlannedPause),
        Some(pause) => return Err(Refusal::PausedByStop(pause.primary)),
        None => {}
    }
    require_identified(view, asked)?;
    if view.before_rosters() {
        may_be_first(view, facts, member)?;
    }
    // E17: new logs can vote only after a registration, which needs every member.
    if !view.before_rosters()
        && !is_apart(view)
        && !view.hears_registered_quorum()
        && let Some(unreachable) = current(view).find(|other| !view.reaches(*other))
    {
        return Err(Refusal::Forced(NoAdoption::LogsUnregistered { unreachable }));
    }
    if let Err(pgfo_events::Refusal::PostgresUnknown { member }) = view.no_unled_writer_but(member) {
        return Err(Refusal::PostgresUnknown(member));
    }
    if is_unidentified(view, member) {
        return Err(Refusal::Unidentified(member));
    }
    require_sound(view, asked)?;
    if !accepts_data_loss && let Some(refusal) = lags_without_logs(view, facts, member) {
        return Err(refusal);
    }
    let registers = view.lacks_registered_logs() || !view.before_rosters() && !view.has_joined(member);
    let is_quorum_mode = view.sync_state().is_some() || view.is_quorum_mode_on(member) && registers;
    if is_quorum_mode && (!accepts_data_loss || planted(Plant::RefusesAdvisedAdoption)) {
        match answers.is_provable {
            None => return Ok(Checked::Need(Query::Provable(member))),
            Some(false) => return Err(Refusal::Unprovable(member)),
            Some(true) => {}
        }
    }
    let request = if accepts_data_loss && (is_quorum_mode || view.is_taking_over()) {
        OperatorRequest::AdoptWithLoss { member, confirmed }
    } else if confirmed {
        OperatorRequest::AdoptConfirmed { member }
    } else {
        OperatorRequest::Adopt { member }
    };
    Ok(Checked::Request(vec![request]))
}

/// G8: refuses a member whose data differs. An operator who replaces the history has chosen that data, and a takeover has chosen a
/// sound member if it could.
fn require_sound(view: &MemberView, asked: &Adoption) -> Result<(), Refusal> {
    let is_accepted = asked.accepts_difference
        || asked.replaces_history
        || asked.accepts_data_loss && view.is_taking_over();
    if view.data_differs(asked.member) && !is_accepted {
        Err(Refusal::DataDiffers(asked.member))
    } else {
        Ok(())
    }
}

/// E10, M6: the first primary needs every member's word that there was no earlier one, and the same member list everywhere.
fn may_be_first(view: &MemberView, facts: &Facts, named: MemberId) -> Result<(), Refusal> {
    match view.no_member_remembers() {
        Err(pgfo_events::Refusal::MemberUnreachable { member }) => Err(Refusal::MayRemember(member)),
        Err(pgfo_events::Refusal::HistoryExists) if named == view.me() => Err(Refusal::HistoryExists),
        _ => facts.other_list.map_or(Ok(()), |other| Err(Refusal::MembersDiffer(other))),
    }
}

fn lags_without_logs(view: &MemberView, facts: &Facts, named: MemberId) -> Option<Refusal> {
    if view.announced().is_some() {
        return None;
    }
    let standby = |member| postgres_of(view, member).filter(|postgres| postgres.in_recovery == Some(true));
    if let Some(other) = rival_system(view, named) {
        return Some(Refusal::SystemsDiffer { named, other });
    }
    let best = adoptable(view, facts)?.adoption.member;
    let (own, other) = standby(named).zip(standby(best)).filter(|(a, b)| a.system_id == b.system_id)?;
    let (own_end, other_end) = wal_end(view, named).zip(wal_end(view, best))?;
    let gap = match own.timeline.zip(other.timeline) {
        Some((own, other)) if own < other => Gap::Timeline(own, other),
        _ if own_end < other_end => Gap::Wal(own_end, other_end),
        _ => return None,
    };
    Some(Refusal::Behind { named, best, gap })
}

/// O1, O2: this member becomes the primary without the others, or with data of another history.
fn force(view: &MemberView, answers: &Answers, asked: &Adoption) -> Result<Checked, Refusal> {
    let Adoption { member, replaces_history: replace_history, .. } = *asked;
    if member != view.me() {
        return Err(Refusal::NotLocal(member));
    }
    if view.adoption.sole_survivor || view.leadership.tenure > Some(view.announced_term()) {
        return Ok(Checked::Request(Vec::new()));
    }
    // A sole member is a quorum by itself, so no other member has to be removed.
    let removes = asked.are_others_gone && current(view).any(|other| other != member);
    if removes {
        view.may_continue_alone(replace_history).map_err(Refusal::Forced)?;
    } else if !replace_history && has_other_data(view, member) {
        return Err(Refusal::Forced(NoAdoption::DataChanged));
    } else {
        view.may_replace_history().map_err(Refusal::Forced)?;
    }
    require_sound(view, asked)?;
    let silent_pause = view.pause_known().filter(|pause| !removes && !view.reaches(pause.primary));
    if !asked.is_primary_gone
        && let Some(pause) = silent_pause
    {
        return Err(Refusal::PausedPrimaryUnreachable(pause.primary));
    }
    if !removes {
        require_identified(view, asked)?;
    }
    let Some(instances) = answers.instances else { return Ok(Checked::Need(Query::Instances)) };
    instances.map_err(Refusal::Forced)?;
    if !asked.accepts_data_loss
        && let Some(risk) = view.risk_of_forced_adoption(removes)
    {
        return Err(Refusal::MayLoseCommits(risk));
    }
    let list = match &answers.member_list {
        _ if !removes => None,
        None => return Ok(Checked::Need(Query::MemberList)),
        Some(list) => Some(Arc::clone(list)),
    };
    let mut requests = vec![match list {
        list if asked.accepts_data_loss => OperatorRequest::ForceWithLoss { list, replace_history },
        Some(list) => OperatorRequest::OthersAreGone { list, replace_history },
        None => OperatorRequest::ReplaceHistory,
    }];
    // Resume only after the request above, which keeps the other members from running for election when the pause ends.
    requests.extend(silent_pause.map(|_| OperatorRequest::Resume { confirmed: true }));
    Ok(Checked::Request(requests))
}

/// I2: no lease ends the writes of an unidentified primary.
fn require_identified(view: &MemberView, asked: &Adoption) -> Result<(), Refusal> {
    match unidentified_primary(view) {
        Some(primary) if primary != asked.member && !asked.is_primary_gone => {
            Err(Refusal::UnidentifiedPrimary(primary))
        }
        _ => Ok(()),
    }
}

fn resume(view: &MemberView, is_primary_gone: bool) -> Result<Checked, Refusal> {
    let Some(pause) = view.pause_known() else { return Ok(Checked::Done) };
    let is_reachable = view.reaches(pause.primary);
    if !is_reachable && !is_primary_gone {
        return Err(Refusal::ResumeUnconfirmed(pause.primary));
    }
    if view.awaits_voters() && !view.is_blocking(|member| view.reaches(member)) {
        return Err(Refusal::VotersMissing);
    }
    if has_other_data(view, pause.primary) {
        return Err(Refusal::OtherData(pause.primary));
    }
    Ok(Checked::Request(vec![OperatorRequest::Resume { confirmed: !is_reachable }]))
}

fn may_rejoin(view: &MemberView, member: MemberId, rebuild: bool) -> Result<(), Refusal> {
    let why = match view.primary().filter(|primary| is_primary(view, *primary)) {
        _ if view.has_left(member) => NoRejoin::Removed,
        _ if view.settings.is_witness(member) => NoRejoin::Witness,
        None => NoRejoin::NoPrimary,
        Some(primary) if primary == member => NoRejoin::IsPrimary,
        Some(_) if !view.reaches(member) => NoRejoin::Unreachable,
        // R8: a rebuild keeps the old data.
        Some(primary) if !rebuild && view.primary_differs() => {
            return Err(Refusal::PrimaryDiffers { primary, member });
        }
        Some(_) => return Ok(()),
    };
    Err(Refusal::NoRejoin(member, why))
}

/// O4, O5: returns the adoption with which a takeover or its abandonment ends, once the core has moved the votes.
fn take_over(
    view: &MemberView,
    facts: &Facts,
    purpose: Purpose,
    locations: &[String],
) -> Result<Checked, Refusal> {
    let best =
        *successors(view, facts, purpose, survivors(view, locations)).first().ok_or(Refusal::NoSurvivor)?;
    let is_primary_gone = view.pauses.paused.is_some();
    let accepts_difference = view.data_differs(best);
    Ok(Checked::Adopt(Adoption {
        is_primary_gone,
        accepts_data_loss: true,
        accepts_difference,
        ..Adoption::of(best)
    }))
}
