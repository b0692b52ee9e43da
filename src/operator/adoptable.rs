//! The adoption that keeps the most commits, if no member takes over automatically (V8).

use crate::members::{current, obstacle, rival_system};
use crate::{Adoption, Facts, Purpose, awaited, successors};
use pgfo_core::instances::postgres_of;
use pgfo_core::{MemberView, Plant, planted};
use pgfo_events::{Lineage, Lsn, MemberId, Position, Refusal, SyncObstacle, SyncRule, Timeline, Unelectable};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Adoptable {
    pub(crate) adoption: Adoption,
    /// Whether the choice depends on a timeline that no event log explains, so that the operator has to compare the data.
    pub(crate) is_unverified: bool,
}

/// What an adoption of some data would keep, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kept {
    /// The data comes from a restore, a manual promotion or a replaced history.
    Foreign,
    /// The announcements do not connect this position with the last primary's history.
    Unrelated(Position),
    /// The data has the last primary's history up to this position.
    Until(Position),
    /// The logs that could explain this timeline are lost, and it may have the newest commits.
    Forgotten(Timeline, Lsn),
}

/// The data of a member that could be adopted. The first field in which two members differ decides between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    kept: Kept,
    is_writable: bool,
    /// Whether only the configuration keeps the member from being elected.
    is_sound: bool,
    end: (Timeline, Lsn),
    /// E18: WAL that was only received may be damaged.
    replayed: Option<Lsn>,
}

/// Returns the adoption to advise, or `None` if no PostgreSQL instance is known to run.
pub(crate) fn adoptable(view: &MemberView, facts: &Facts) -> Option<Adoptable> {
    // This member may have missed the pause, or another voter its end.
    let is_paused = |member| view.heartbeat(member).is_some_and(|it| it.paused.is_some());
    let ends_pause = view.pauses.paused.is_some() || view.settings.others().any(is_paused);
    let lacks_logs = has_too_many_new_logs(view) || view.lacks_registered_logs();
    if !ends_pause
        && !lacks_logs
        && let Some(member) = intact_winner(view)
    {
        return Some(Adoptable { adoption: Adoption::of(member), is_unverified: false });
    }
    let choices = || current(view).filter_map(|member| Some((member, choice_of(view, member)?)));
    let best = choices().map(|(_, choice)| choice).max()?;
    // E22: if the best data differs, a standby on the same timeline fetches its WAL instead.
    let differs = choices().all(|(member, choice)| choice != best || view.data_differs(member));
    let can_fetch = |choice: &Choice| {
        matches!((choice.kept, best.kept), (Kept::Until(own), Kept::Until(end)) if own.lineage == end.lineage)
            && choice.is_sound
            && best.is_sound
            && !best.is_writable
            && !lacks_logs
    };
    let equals = choices()
        .filter(|(member, choice)| {
            *choice == best || differs && !view.data_differs(*member) && can_fetch(choice)
        })
        .map(|(member, _)| member);
    let member = successors(view, facts, Purpose::Switchover, equals)
        .into_iter()
        .min_by_key(|it| view.is_passive(*it))?;
    let (timeline, lsn) = best.end;
    let is_forgotten = matches!(best.kept, Kept::Forgotten(..));
    // A member without a vote reports a damaged log only as its obstacle.
    let has_forgotten = view.before_rosters() && obstacle(view, member) == Some(Unelectable::NotRegistered);
    let replaces_history =
        if view.announced().is_some() { is_forgotten } else { has_forgotten || view.has_forgotten_rosters() };
    // E3: data that is placed only by its timeline ID may go further than its primary's because it is another timeline.
    let may_be_twin = timeline > Timeline(1) && known_end_of(view, member).is_none();
    let has_no_proof = awaited(view, facts).is_some()
        || lacks_positions(view)
        || ends_pause
        || lacks_logs
        || replaces_history
        || !best.is_sound;
    Some(Adoptable {
        adoption: Adoption {
            is_primary_gone: ends_pause && !replaces_history,
            replaces_history,
            accepts_data_loss: view.is_quorum_mode_on(member) && has_no_proof,
            ..Adoption::of(member)
        },
        is_unverified: choices().any(|(rival, other)| {
            is_forgotten && other.end != best.end
                || other.kept == Kept::Foreign && other.end.1 > lsn
                || rival_system(view, rival).is_some()
                || may_be_twin
                    && Some(rival) == view.primary()
                    && other.end.0 == timeline
                    && other.end.1 < lsn
        }),
    })
}

fn choice_of(view: &MemberView, member: MemberId) -> Option<Choice> {
    let postgres = postgres_of(view, member).filter(|it| it.alive)?;
    let end = (
        postgres.timeline.unwrap_or(Timeline(0)),
        postgres.received.max(postgres.replayed).unwrap_or_default(),
    );
    let why = obstacle(view, member);
    let kept = match why {
        _ if planted(Plant::AdvisesForeignData) => Kept::Foreign,
        Some(Unelectable::FormerData | Unelectable::DataChanged | Unelectable::OtherSystem) => Kept::Foreign,
        _ if rival_system(view, member).is_some() => Kept::Foreign,
        _ => kept_by(view, member, end),
    };
    let is_sound = matches!(why, None | Some(Unelectable::Manual | Unelectable::PriorityZero))
        && !planted(Plant::AdvisesForeignData);
    Some(Choice {
        kept,
        is_writable: postgres.in_recovery == Some(false),
        is_sound,
        end,
        replayed: postgres.replayed,
    })
}

fn kept_by(view: &MemberView, member: MemberId, (timeline, lsn): (Timeline, Lsn)) -> Kept {
    let known = known_end_of(view, member);
    // L5: a quorum of registered logs knows every primary that has served.
    let may_be_later = view.announced().is_none_or(|newest| {
        let has_copy = |it| known_end_of(view, it).is_some_and(|end| end.lineage == newest.lineage);
        // An unfinished promotion may have moved the only copy of the last primary's commits to another timeline.
        let was_only_copy = member == newest.primary && !view.settings.ids().any(has_copy);
        // The new log may have been registered for that promotion.
        let has_forgotten = has_new_log(view, member)
            || was_only_copy && obstacle(view, member) == Some(Unelectable::LineageUnknown);
        timeline > newest.lineage.timeline && has_forgotten && (was_only_copy || has_too_many_new_logs(view))
    });
    match known.or_else(|| presumed_end(view, timeline, lsn)) {
        Some(end) if end.lineage == Lineage::UNKNOWN => Kept::Foreign,
        _ if may_be_later => Kept::Forgotten(timeline, lsn),
        Some(end) => view.history().shared_with_newest(end).map_or(Kept::Unrelated(end), Kept::Until),
        None => Kept::Foreign,
    }
}

/// Places data whose log does not know its history, such as that of a primary with a new log, by its timeline ID (E3).
fn presumed_end(view: &MemberView, timeline: Timeline, lsn: Lsn) -> Option<Position> {
    let winner = view.winners.history.iter().rev().find(|it| it.lineage.timeline == timeline)?;
    let end = Position { lineage: winner.lineage, lsn };
    // A copy that goes further than the intact original is another timeline with the same ID.
    let is_intact = !has_new_log(view, winner.primary)
        && view
            .sync_standing_of(winner.primary)
            .is_some_and(|it| it.obstacle != Some(SyncObstacle::MayHaveGoneBack));
    let original = known_end_of(view, winner.primary).filter(|it| is_intact && it.lineage == end.lineage);
    // A first primary that was promoted may have reused the ID of a timeline that the lost logs knew.
    let is_first = view
        .winners
        .history
        .first()
        .is_some_and(|first| first.lineage == end.lineage && first.forked.is_none());
    (is_first || original.is_none_or(|original| end <= original)).then_some(end)
}

fn has_too_many_new_logs(view: &MemberView) -> bool {
    !view.is_quorum(|member| !has_new_log(view, member))
}

/// M1: returns whether a member's log was not registered when it last reported, however long ago.
fn has_new_log(view: &MemberView, member: MemberId) -> bool {
    if member == view.me() {
        return !view.registered();
    }
    let last = view.peer(member).and_then(|peer| peer.heartbeat.as_ref()).filter(|_| !view.before_rosters());
    let registered = view.membership.roster.incarnations.get(usize::from(member.0)).copied().flatten();
    last.is_some_and(|it| registered != Some(it.incarnation) || it.able == Err(Refusal::NotRegistered))
}

pub(crate) fn known_end_of(view: &MemberView, member: MemberId) -> Option<Position> {
    if member == view.me() { view.known_end() } else { view.heartbeat(member)?.extensions.known_end }
}

/// Q3, Q5: returns whether too few members have a position that a proof could use.
fn lacks_positions(view: &MemberView) -> bool {
    let counts = |member| {
        view.sync_standing_of(member).is_some_and(|it| {
            !matches!(it.obstacle, Some(SyncObstacle::MayHaveGoneBack | SyncObstacle::Diverged))
        })
    };
    view.binding_sync_state().is_some_and(|state| !state.is_satisfied(state.floor, counts))
}

/// Q2: returns the winner of an unfinished promotion, which has every acknowledged commit.
fn intact_winner(view: &MemberView) -> Option<MemberId> {
    let winner = view.binding_sync_state().filter(|it| it.rule == SyncRule::Blocked)?.primary;
    // A member reports only one obstacle, so any other one may hide that its data has gone back.
    view.sync_standing_of(winner)?.obstacle.is_none().then_some(winner)
}
