//! Predicts the election that would follow if the primary's host failed now. The simulator compares that with the outcome (V9).

use crate::members::{
    ability, current, electable, is_apart, is_promotable, lag_bytes, obstacle, working_primary,
};
use crate::{Facts, Purpose, successors, would_await};
use alloc::vec;
use pgfo_core::{MemberView, Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, Refusal, Unelectable};

/// What prevents an automatic failover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    OutOfTouch,
    NoPrimary,
    Shadow,
    Paused,
    /// The standbys are in manual mode.
    Manual,
    /// No standby can be promoted, and at least one only because of `failover.lag_max`.
    LagMax,
    NoStandby,
    /// This standby would be elected and promoted, so the election would not move on, but it could not serve clients.
    Unserving(MemberId),
    /// An acknowledged commit may be only on these members.
    MemberNeeded(Vec<MemberId>),
    /// Only this many voters could vote.
    NoQuorum(usize),
}

/// What work in progress will restore when it ends. The default is no work.
#[derive(Clone, Debug, Default)]
pub struct PlannedWork {
    pub ends_pause: bool,
    /// The members whose PostgreSQL will run again.
    pub instances: Vec<MemberId>,
    /// The members whose daemon will run again.
    pub daemons: Vec<MemberId>,
    /// The members that will vote again.
    pub voters: Vec<MemberId>,
}

/// Returns the standby that would take over after the planned work.
pub fn forecast(view: &MemberView, facts: &Facts, work: &PlannedWork) -> Result<MemberId, Blocker> {
    if is_apart(view) {
        return Err(Blocker::OutOfTouch);
    }
    let primary = working_primary(view, facts).ok_or(Blocker::NoPrimary)?;
    if view.settings.is_shadow() {
        return Err(Blocker::Shadow);
    }
    if view.pause_known().is_some() && !work.ends_pause {
        return Err(Blocker::Paused);
    }
    let is_candidate = |member: &MemberId| {
        (is_promotable(view, facts, *member) || can_catch_up(view, facts, *member))
            && !view.is_being_removed(*member)
    };
    let successor =
        match successors(view, facts, Purpose::Failover, standbys(view).filter(is_candidate)).first() {
            Some(first) if facts.unserving.contains(first) => return Err(Blocker::Unserving(*first)),
            Some(first) => *first,
            None => standbys(view)
                .find(|member| returns(view, facts, work, *member))
                .ok_or_else(|| no_candidate(view))?,
        };
    let survives = |member: MemberId| {
        let can_vote = match ability(view, member) {
            Some(Ok(())) => !facts.unfreezable.contains(&member),
            Some(Err(Refusal::Paused)) => work.ends_pause,
            _ => false,
        };
        member != primary && (can_vote || work.daemons.contains(&member) || work.voters.contains(&member))
    };
    if !view.is_quorum(survives) && !planted(Plant::ForecastIgnoresQuorum) {
        return Err(Blocker::NoQuorum(
            view.settings.ids().filter(|m| view.settings.votes(*m) && survives(*m)).count(),
        ));
    }
    let needed = would_await(view, facts, |_| false).or_else(|| Some(vec![view.passive_primary()?]));
    needed.map_or(Ok(successor), |needed| Err(Blocker::MemberNeeded(needed)))
}

/// Returns the members that have data, except for the primary.
fn standbys(view: &MemberView) -> impl Iterator<Item = MemberId> {
    current(view).filter(|member| !view.settings.is_witness(*member) && view.primary() != Some(*member))
}

/// Returns whether a standby can take over after the planned work.
fn returns(view: &MemberView, facts: &Facts, work: &PlannedWork, member: MemberId) -> bool {
    let is_paused = work.ends_pause && obstacle(view, member) == Some(Unelectable::Paused);
    let is_away = work.instances.contains(&member)
        && (electable(view, member).is_some() || work.daemons.contains(&member));
    (is_paused || is_away) && may_run(view, facts, member)
}

/// Returns whether a standby's configuration lets it take over. A temporary reason in its heartbeat hides these reasons.
fn may_run(view: &MemberView, facts: &Facts, member: MemberId) -> bool {
    let has_priority = electable(view, member).is_none() || view.merit(member).preference.priority > 0;
    view.settings.automatic
        && has_priority
        && !view.is_passive(member)
        && !facts.unpromotable.contains(&member)
}

/// E7: a standby beyond `failover.lag_max` first fetches the WAL of a standby that is not elected automatically.
fn can_catch_up(view: &MemberView, facts: &Facts, member: MemberId) -> bool {
    let is_source = |other| {
        let stands_back = match obstacle(view, other) {
            Some(why) => {
                matches!(why, Unelectable::PriorityZero | Unelectable::Passive | Unelectable::Manual)
            }
            None => view.data_differs(other) && !view.data_differs(member),
        };
        stands_back
            && lag_bytes(view, facts, other)
                .zip(view.settings.lag_bytes_max)
                .is_some_and(|(lag, limit)| lag <= limit)
    };
    matches!(obstacle(view, member), Some(Unelectable::Lagging { .. }))
        && may_run(view, facts, member)
        && standbys(view).any(is_source)
}

fn no_candidate(view: &MemberView) -> Blocker {
    let reasons = || standbys(view).filter_map(|member| obstacle(view, member));
    if reasons()
        .any(|why| why == Unelectable::Manual || why == Unelectable::Paused && !view.settings.automatic)
    {
        Blocker::Manual
    } else if reasons().any(|why| matches!(why, Unelectable::Lagging { .. })) {
        Blocker::LagMax
    } else {
        Blocker::NoStandby
    }
}
