//! The only reasons for which a cluster may need an operator after its faults have ended.

use super::{Electorate, may_be_promoted};
use crate::fault::Fault;
use crate::node::Node;
use crate::postgres::{BranchId, Postgres};
use crate::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Decision, Event, Lsn, MemberId, Message, Observation, Unelectable};

/// The time that an election may take once a pause has ended.
const TAKEOVER: Nanos = Nanos::from_millis(30_000);

/// A reason for which a cluster has not healed by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Excuse {
    Unchecked,
    NeverAdopted,
    MajorityAway,
    LogsLost,
    Paused,
    NotPromotable,
    PrimaryAway,
    PrimaryImpaired,
    PrimaryUnidentified,
    RejoinIsManual,
    StandbyImpaired,
    WinnerAway,
    LossBeyondLimit,
    LeftBehind,
}

impl Excuse {
    /// Returns how many of 1,000 seeds may end with this reason. That is about twice as many as do, so that a bug cannot hide in an
    /// excuse.
    pub const fn share_max(self) -> u64 {
        match self {
            Self::Unchecked => 0,
            Self::LogsLost => 50,
            Self::LeftBehind => 25,
            Self::NotPromotable | Self::PrimaryAway | Self::PrimaryImpaired => 15,
            Self::StandbyImpaired => 10,
            Self::MajorityAway
            | Self::NeverAdopted
            | Self::Paused
            | Self::PrimaryUnidentified
            | Self::RejoinIsManual
            | Self::WinnerAway
            | Self::LossBeyondLimit => 3,
        }
    }

    /// Returns the name under which a campaign counts the reason, and a clause that states it.
    pub const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Unchecked => ("unchecked", "the scenario disables the liveness check"),
            Self::NeverAdopted => ("never-adopted", "no event log knows a first primary"),
            Self::MajorityAway => ("majority-away", "too many voters stay down"),
            Self::LogsLost => ("logs-lost", "too many voters have lost their event logs"),
            Self::Paused => ("paused", "the paused primary cannot end its pause in time"),
            Self::NotPromotable => {
                ("not-promotable", "the configuration forbids the promotion of every complete member")
            }
            Self::PrimaryAway => {
                ("primary-away", "the last winner stays down, and no other member is known to be complete")
            }
            Self::PrimaryImpaired => (
                "primary-impaired",
                "the last winner has lost data or its event log, and no other member is known to be complete",
            ),
            Self::PrimaryUnidentified => (
                "primary-unidentified",
                "the last winner stays down, and was unidentified when it was last heard",
            ),
            Self::RejoinIsManual => {
                ("rejoin-is-manual", "a diverged standby is not configured to rejoin automatically")
            }
            Self::StandbyImpaired => (
                "standby-impaired",
                "a standby's data or event log was lost, or the operator overruled its history",
            ),
            Self::WinnerAway => (
                "winner-away",
                "a standby is on the unconfirmed timeline of a winner that stays down or has lost its event log",
            ),
            Self::LossBeyondLimit => (
                "loss-beyond-limit",
                "a rejoin would discard more acknowledged commits than its limit allows",
            ),
            Self::LeftBehind => ("left-behind", "a standby has commits that a takeover has left behind"),
        }
    }
}

/// Returns why the cluster may lack a primary or a standby, if it lacks one.
pub(crate) fn excuse(world: &World) -> Option<Excuse> {
    match world.writers()[..] {
        [primary] => stranded(world, primary).find_map(|node| excuse_of_standby(world, node, primary)),
        _ => excuse_without_primary(world),
    }
}

/// Returns why no primary has to be elected.
pub(crate) fn excuse_without_primary(world: &World) -> Option<Excuse> {
    if !world.scenario.live {
        return Some(Excuse::Unchecked);
    }
    let electorate = Electorate::of(world)?;
    if !electorate.is_majority(|node| node.powered) {
        return Some(Excuse::MajorityAway);
    }
    if !electorate.is_majority(|node| node.powered && !electorate.is_unregistered(node)) {
        return Some(Excuse::LogsLost);
    }
    let Some(holder) = electorate.winner.and(electorate.holder()) else {
        // E10: the members adopt a running primary by themselves.
        let is_due = world.writers().len() == 1 && world.nodes.iter().all(|it| electorate.is_reliable(it));
        return (!is_due).then_some(Excuse::NeverAdopted);
    };
    if outlasts_its_pause(world, holder) {
        return Some(Excuse::Paused);
    }
    if was_lost_unidentified(world, holder) {
        return Some(Excuse::PrimaryUnidentified);
    }
    let complete = || world.nodes.iter().filter(|node| electorate.complete_at(node).is_some());
    if complete().any(|node| may_be_promoted(node) && !electorate.lags(node)) {
        None
    } else if complete().next().is_some() {
        Some(Excuse::NotPromotable)
    } else if electorate.is_present(holder) {
        let past = world.past.of(holder.id);
        (past.is_impaired || past.is_overruled || electorate.awaits_copy(holder))
            .then_some(Excuse::PrimaryImpaired)
    } else {
        Some(Excuse::PrimaryAway)
    }
}

/// I2: a primary that no guard can stop may be isolated instead of lost.
pub(crate) fn was_lost_unidentified(world: &World, primary: &Node) -> bool {
    let last_report = |node: &Node| {
        node.log.records.iter().rev().find_map(|record| match &record.event {
            Event::Observed(Observation::MessageReceived {
                from,
                message: Message::Heartbeat(heard),
                ..
            }) if *from == primary.id => Some(heard.electable),
            _ => None,
        })
    };
    !primary.powered
        && world
            .nodes
            .iter()
            .filter(|node| node.powered)
            .any(|node| last_report(node) == Some(Err(Unelectable::PostgresNotShown)))
}

/// M3, M8: only its primary ends a pause. After a reboot, a primary whose wall clock was set back does so late.
fn outlasts_its_pause(world: &World, primary: &Node) -> bool {
    let logs = || world.nodes.iter().filter_map(Node::view);
    if !primary.powered {
        return logs().any(|log| log.pauses.paused.is_some());
    }
    let is_set_back =
        world.scenario.faults.iter().any(
            |timed| matches!(timed.fault, Fault::WallStep { member, by_s: ..0 } if member == primary.id),
        );
    let now = primary.boot(world.now());
    let mut recent = primary.log.records.iter().rev().take_while(|it| now.nanos_since(it.boot) < TAKEOVER.0);
    is_set_back
        && (logs().any(|log| log.pauses.planned_pause.is_some())
            || recent.any(|record| matches!(record.event, Event::Decided(Decision::PauseOver(_)))))
}

/// Returns the data members that have power, but do not stream from the primary.
pub(crate) fn stranded(world: &World, primary: MemberId) -> impl Iterator<Item = &Node> {
    let has_left = move |id| world.node(primary).view().is_some_and(|log| log.has_left(id));
    let members =
        world.nodes.iter().filter(move |it| it.powered && it.postgres.is_some() && !has_left(it.id));
    members.filter(move |node| !world.streams_from(node.id, primary))
}

/// Returns why a standby does not have to stream from the primary.
pub(crate) fn excuse_of_standby(world: &World, node: &Node, primary: MemberId) -> Option<Excuse> {
    if let Some(excuse @ (Excuse::Unchecked | Excuse::NeverAdopted | Excuse::LogsLost | Excuse::Paused)) =
        excuse_without_primary(world)
    {
        return Some(excuse);
    }
    if world.scenario.rebuild_ms.is_some() && (world.scenario.rejoins || world.can_spare(node.id, primary)) {
        return None;
    }
    let past = world.past.of(node.id);
    if past.is_impaired || past.is_overruled {
        return Some(Excuse::StandbyImpaired);
    }
    let (own, theirs) = node.postgres.as_ref().zip(world.node(primary).postgres.as_ref())?;
    // E3: only a rejoin confirms a timeline that did not come directly from its winner.
    if past.knows_its_data()
        && world.histories.shared(own.branch, theirs.branch).is_some_and(|fork| own.lsn <= fork)
    {
        return None;
    }
    let Some(settings) = world.scenario.rejoin_settings().filter(|_| node.settings.automatic) else {
        return Some(Excuse::RejoinIsManual);
    };
    // R4: only the log of its winner can tell an unconfirmed timeline from a restore.
    let is_mute =
        |(it, at)| it != node.id && (!world.node(it).powered || world.past.of(it).log_lost_at >= Some(at));
    let was_unseen = !past.knows_its_data() || world.past.lineage_of(own.branch).is_none();
    if was_unseen && world.past.opener_of(own.branch).is_some_and(is_mute) {
        return Some(Excuse::WinnerAway);
    }
    let fork = world.fork_between(own.branch, own.lsn, theirs.branch);
    if is_left_behind(world, own, fork, primary) {
        return Some(Excuse::LeftBehind);
    }
    let is_beyond = own.lsn.bytes_since(fork) > settings.limit.bytes;
    (is_beyond && has_acknowledged_after(world, own, fork)).then_some(Excuse::LossBeyondLimit)
}

/// Returns the branches that an instance's WAL consists of, each with its end.
fn branches(world: &World, own: &Postgres) -> impl Iterator<Item = (BranchId, Lsn)> {
    std::iter::successors(Some((own.branch, own.lsn)), |(branch, _)| world.histories.get(*branch).parent)
}

/// O5: only the operator discards what was written before a takeover or its abandonment, because either side may be the one to keep.
fn is_left_behind(world: &World, own: &Postgres, fork: Lsn, primary: MemberId) -> bool {
    let Some(term) = world.node(primary).kept.as_ref().map(|list| list.extensions.takeover) else {
        return false;
    };
    let is_earlier = |branch| world.past.was_opened_before(branch, term);
    let is_continued = |branch| world.past.was_announced_after(branch, term);
    let diverged = || branches(world, own).filter(|(_, end)| *end > fork).map(|(branch, _)| branch);
    diverged().any(is_earlier) && !diverged().any(is_continued)
}

fn has_acknowledged_after(world: &World, own: &Postgres, fork: Lsn) -> bool {
    !world.tracks_commits
        || branches(world, own)
            .any(|(branch, end)| world.past.acknowledged_on(branch).is_some_and(|at| at.min(end) > fork))
}
