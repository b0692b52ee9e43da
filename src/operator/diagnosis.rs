//! Finds what keeps a cluster from having a primary, or a member from following it, and the remedy for each (V8).

use crate::adoptable::{adoptable, known_end_of};
use crate::members::{
    ability, active_locations, current, electable, is_apart, is_in_recovery, is_promotable, is_standby,
    is_unidentified, most_wal, obstacle, streams, unidentified_primary, working_primary,
};
use crate::{Action, Adoption, Facts, Remedy, awaited};
use alloc::collections::BTreeSet;
use pgfo_core::MemberView;
use pgfo_core::instances::{divergence_of, has_diverged, postgres_of};
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, Timeline, Unelectable};

/// Something that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// This member reaches no quorum.
    OutOfTouch,
    /// No log knows a primary. The remedy has a command unless the members will adopt a running primary by themselves.
    NeverAdopted,
    /// O4, O5: the votes have moved, but no primary is elected.
    TakeoverUnfinished,
    /// Q3: an acknowledged commit may be only on these members.
    MemberNeeded(Vec<MemberId>),
    /// E19: this many elections in a row have failed.
    ElectionsRepeat(u32),
    /// E17: too few logs are registered for any election.
    LogsLost,
    /// I2: this primary was last heard as unidentified.
    UnidentifiedPrimary(MemberId),
    /// Only this many voters can vote.
    TooFewVoters(usize),
    /// E14: the best standby lacks much WAL of the former primary.
    FormerPrimaryAwaited { primary: MemberId, standby: MemberId, bytes: u64, is_restarting: bool },
    /// E3: no electable standby has followed the last primary to its timeline.
    NewestTimelineAwaited { primary: MemberId, timeline: Timeline },
    /// No standby can be promoted automatically.
    NoCandidate,
    /// M8: the operator has paused the cluster.
    PlannedPause,
    /// M3: the daemon of this primary has paused the cluster, and stopped.
    PausedByStop(MemberId),
    /// O2, O3: the member's data is not on the cluster's history.
    OtherData(MemberId),
    /// R3: the standby cannot follow the primary.
    Diverged(MemberId),
}

impl Problem {
    /// Returns whether the members try to elect a primary, and fail.
    pub const fn prevents_election(&self) -> bool {
        matches!(
            self,
            Self::MemberNeeded(_)
                | Self::ElectionsRepeat(_)
                | Self::LogsLost
                | Self::UnidentifiedPrimary(_)
                | Self::TooFewVoters(_)
                | Self::FormerPrimaryAwaited { .. }
                | Self::NewestTimelineAwaited { .. }
                | Self::NoCandidate
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    pub problem: Problem,
    pub remedy: Remedy,
}

/// Returns the problems of the cluster, followed by those of single members.
pub fn diagnose(view: &MemberView, facts: &Facts) -> Vec<Diagnosis> {
    let mut problems = Vec::new();
    if is_apart(view) {
        problems.push(Problem::OutOfTouch);
    } else if view.is_taking_over() {
        problems.push(Problem::TakeoverUnfinished);
    }
    // An unidentified primary is not adopted, and has a fault of its own.
    if view.announced().is_none() && !view.settings.ids().any(|member| is_unidentified(view, member)) {
        problems.push(Problem::NeverAdopted);
    }
    let obstacles = if may_elect(view, facts) { election_obstacles(view, facts) } else { Vec::new() };
    // A known obstacle explains the repetition, and has a better remedy.
    if obstacles.is_empty() && !is_apart(view) {
        problems.extend(view.repeated_elections().map(Problem::ElectionsRepeat));
    }
    problems.extend(obstacles);
    problems.extend(view.pauses.paused.map(|pause| {
        if view.holds_planned_pause() { Problem::PlannedPause } else { Problem::PausedByStop(pause.primary) }
    }));
    problems.extend(current(view).filter_map(|member| of_member(view, facts, member)));
    problems.into_iter().map(|problem| Diagnosis { remedy: remedy(view, facts, &problem), problem }).collect()
}

/// Returns the winner of an election whose PostgreSQL is still in recovery.
pub fn being_promoted(view: &MemberView) -> Option<MemberId> {
    // A paused primary keeps its tenure when it restarts as a standby, and nothing promotes it.
    let paused = view.pauses.paused.and(view.primary());
    view.settings.ids().find(|member| {
        Some(*member) != paused
            && obstacle(view, *member) == Some(Unelectable::Primary)
            && is_in_recovery(view, *member)
    })
}

/// Returns whether the cluster needs an election, and none has succeeded or is fetching WAL.
pub fn may_elect(view: &MemberView, facts: &Facts) -> bool {
    view.announced().is_some()
        && working_primary(view, facts).is_none()
        && being_promoted(view).is_none()
        && !facts.is_fetching
        && !is_apart(view)
        && view.pauses.paused.is_none()
}

fn election_obstacles(view: &MemberView, facts: &Facts) -> Vec<Problem> {
    if view.lacks_registered_logs() {
        return [Problem::LogsLost].into();
    }
    if let Some(primary) = unidentified_primary(view) {
        return [Problem::UnidentifiedPrimary(primary)].into();
    }
    awaited(view, facts).map(Problem::MemberNeeded).into_iter().chain(no_winner(view, facts)).collect()
}

fn no_winner(view: &MemberView, facts: &Facts) -> Option<Problem> {
    let able =
        view.settings.ids().filter(|m| view.settings.votes(*m) && ability(view, *m) == Some(Ok(()))).count();
    if able < view.quorum().needed() {
        return Some(Problem::TooFewVoters(able));
    }
    let mut candidates = view.settings.ids().filter(|member| is_promotable(view, facts, *member)).peekable();
    // In manual mode, no election would choose a former primary that runs again, so the operator has to.
    let is_manual = view.primary().is_some_and(|it| obstacle(view, it) == Some(Unelectable::Manual));
    if let Some((standby, own_end)) = most_wal(view, facts) {
        let restarting = view.restarting_far_ahead(own_end);
        if restarting.is_none() && is_manual && candidates.peek().is_none() {
            return Some(Problem::NoCandidate);
        }
        if let Some((primary, end)) = restarting.or_else(|| view.standby_far_ahead(own_end)) {
            let (bytes, is_restarting) = (end.bytes_since(own_end), restarting.is_some());
            return Some(Problem::FormerPrimaryAwaited { primary, standby, bytes, is_restarting });
        }
    }
    if candidates.peek().is_none() {
        return Some(Problem::NoCandidate);
    }
    let (primary, newest) = view.announced().map(|winner| (winner.primary, winner.lineage))?;
    let timeline = newest.timeline;
    // E3: an earlier winner may have used the same timeline ID.
    let is_behind = |member| {
        postgres_of(view, member).and_then(|it| it.timeline).is_some_and(|own| own < timeline)
            || known_end_of(view, member).is_some_and(|end| end.lineage < newest)
    };
    (view.binding_sync_state().is_none() && candidates.all(is_behind))
        .then_some(Problem::NewestTimelineAwaited { primary, timeline })
}

fn of_member(view: &MemberView, facts: &Facts, member: MemberId) -> Option<Problem> {
    if matches!(obstacle(view, member), Some(Unelectable::DataChanged | Unelectable::FormerData)) {
        return Some(Problem::OtherData(member));
    }
    let streams = streams(view, facts, member);
    // The usual advice to rejoin would discard the newer data of a standby that is ahead.
    if !is_in_recovery(view, member)
        || is_unidentified(view, member)
        || !streams && facts.ahead.contains(&member)
    {
        return None;
    }
    // R3: a WAL receiver proves nothing about the data that it is applied to.
    let is_foreign = member == view.me() && view.origin().is_foreign();
    let has_diverged =
        if streams { has_diverged(view, member) } else { divergence_of(view, member).is_some() };
    (is_foreign || has_diverged).then_some(Problem::Diverged(member))
}

fn remedy(view: &MemberView, facts: &Facts, problem: &Problem) -> Remedy {
    let run = |action| Remedy::run(view, facts, action);
    let adopt = || Remedy::adopt(view, facts, adoptable(view, facts));
    let unreachable = || current(view).filter(|member| electable(view, *member).is_none());
    match problem {
        Problem::OutOfTouch => {
            without_the_others(view, facts).map(run).unwrap_or_default().or_bring_back(unreachable())
        }
        Problem::TooFewVoters(_) => Remedy::default().or_bring_back(unreachable()),
        Problem::NeverAdopted if needs_first_primary(view, facts) => adopt(),
        Problem::NeverAdopted => Remedy::default().or_bring_back(unreachable()),
        Problem::TakeoverUnfinished if view.is_abandoning() => {
            run(Action::Abandon(view.passive_locations().to_vec()))
        }
        // A lost member may have returned with more WAL, which the takeover would discard.
        Problem::TakeoverUnfinished => {
            match adoptable(view, facts).filter(|best| view.is_passive(best.adoption.member)) {
                Some(returned) => Remedy::adopt(view, facts, Some(returned)),
                None => run(Action::TakeOver(active_locations(view))),
            }
        }
        Problem::MemberNeeded(needed) => adopt().or_bring_back(needed.iter().copied()),
        Problem::ElectionsRepeat(_) => Remedy::default(),
        Problem::LogsLost => adopt(),
        Problem::FormerPrimaryAwaited { standby, .. } => run(Action::Adopt(Adoption::of(*standby))),
        Problem::NewestTimelineAwaited { primary, .. } => adopt().or_bring_back([*primary]),
        Problem::NoCandidate => {
            // If the promotion of every standby would fail, an adoption does not help.
            let mut standbys = current(view).filter(|member| is_standby(view, *member)).peekable();
            let is_futile =
                standbys.peek().is_some() && standbys.all(|member| facts.unpromotable.contains(&member));
            if is_futile { Remedy::default() } else { adopt() }
        }
        Problem::PlannedPause if view.awaits_voters() => Remedy::default().or_bring_back(unreachable()),
        // Q3: during a pause, only the primary is known to have every commit, so no election would follow a resumption.
        Problem::PlannedPause
            if working_primary(view, facts).is_none() && view.sync_members_needed().is_some() =>
        {
            adopt().or_bring_back(view.primary())
        }
        Problem::PlannedPause => run(Action::Resume { is_primary_gone: false }),
        Problem::PausedByStop(primary) if working_primary(view, facts).is_some() => {
            Remedy::default().or_bring_back([*primary])
        }
        Problem::PausedByStop(primary) | Problem::UnidentifiedPrimary(primary) => {
            adopt().or_bring_back([*primary])
        }
        Problem::OtherData(member) => run(Action::Rejoin { member: *member, rebuild: true }),
        Problem::Diverged(member) => match view.settings.location(*member) {
            Some(own) if view.is_passive(*member) && view.takeover_term().0 > 0 => {
                run(Action::RejoinLocation(own.to_owned()))
            }
            _ => run(Action::Rejoin { member: *member, rebuild: false }),
        },
    }
}

/// O1, O4: returns the command with which the reachable members continue if the others are lost permanently.
fn without_the_others(view: &MemberView, facts: &Facts) -> Option<Action> {
    if view.has_left(view.me()) || view.awaits_voters() && view.hands_off() {
        return None;
    }
    let with_data =
        current(view).find(|member| view.reaches(*member) && !view.settings.is_witness(*member))?;
    let locations = |is_reached: bool| -> BTreeSet<&str> {
        let members = current(view).filter(|member| electable(view, *member).is_some() == is_reached);
        members.filter_map(|member| view.settings.location(member)).collect()
    };
    let mut reached = locations(true);
    reached.retain(|it| {
        !view.is_passive(view.me()) || view.passive_locations().iter().any(|passive| passive == it)
    });
    // O4: the takeover needs a majority of the members that vote afterwards.
    let is_inside =
        |member: &MemberId| view.settings.location(*member).is_some_and(|it| reached.contains(it));
    let voters =
        current(view).filter(is_inside).filter(|it| view.settings.votes(*it) || view.is_passive(*it));
    let has_majority = voters.clone().filter(|it| view.reaches(*it)).count() > voters.count() / 2;
    if has_majority && !locations(false).is_subset(&reached) {
        return Some(Action::TakeOver(reached.into_iter().map(str::to_owned).collect()));
    }
    let member = adoptable(view, facts).map_or(with_data, |best| best.adoption.member);
    // Only the survivor itself can show that it has every commit.
    let accepts_data_loss = if member == view.me() {
        view.risk_of_forced_adoption(true).is_some()
    } else {
        view.is_quorum_mode()
    };
    Some(Action::Adopt(Adoption { are_others_gone: true, accepts_data_loss, ..Adoption::of(member) }))
}

/// E10: returns whether the members will not adopt a first primary by themselves.
fn needs_first_primary(view: &MemberView, facts: &Facts) -> bool {
    let is_standby = |member| postgres_of(view, member).is_some_and(|it| it.in_recovery == Some(true));
    let has_only_standbys =
        view.settings.ids().filter(|member| !view.settings.is_witness(*member)).all(is_standby);
    let has_lost_records = adoptable(view, facts).is_some_and(|best| best.adoption.replaces_history);
    !view.settings.is_shadow() && (has_only_standbys || has_lost_records)
}
