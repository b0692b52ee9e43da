//! The adoption that `pgfo status` advises if no member takes over automatically. The simulator follows the same advice (V8).

use super::MemberView;
use crate::instances::postgres_of;
use crate::{Plant, planted};

use pgfo_events::{Lineage, Lsn, MemberId, Position, Refusal, SyncObstacle, SyncRule, Timeline, Unelectable};

/// The arguments of `pgfo adopt` that keep the most commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoptable {
    pub member: MemberId,
    /// Whether the command needs `--accept-data-loss`.
    pub may_lose_commits: bool,
    /// Whether the command needs `--paused-primary-is-gone`.
    pub ends_pause: bool,
    /// Whether the command needs `--replace-history`, because no event log knows the history of the member's data.
    pub replaces_history: bool,
    /// Whether the choice depends on a timeline that no event log explains, so that the operator has to compare the data.
    pub is_unverified: bool,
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

/// A member that could be adopted. The first field in which two members differ decides between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Choice {
    kept: Kept,
    is_writable: bool,
    /// Whether only the configuration keeps the member from being elected.
    is_sound: bool,
    end: (Timeline, Lsn),
    /// E18: WAL that was only received may be damaged.
    replayed: Option<Lsn>,
    member: MemberId,
}

impl MemberView {
    /// Returns the adoption to advise, or `None` if no PostgreSQL instance is known to run. `is_unproven` says that elections fail
    /// for lack of a proof (Q3).
    pub fn adoptable(&self, is_unproven: bool) -> Option<Adoptable> {
        // This member may have missed the pause, or another voter its end.
        let is_paused = |member| self.heartbeat(member).is_some_and(|it| it.paused.is_some());
        let ends_pause = self.pauses.paused.is_some() || self.settings.others().any(is_paused);
        let lacks_logs = self.has_too_many_new_logs();
        if let Some(member) = self.intact_winner().filter(|_| !ends_pause && !lacks_logs) {
            return Some(Adoptable {
                member,
                may_lose_commits: false,
                ends_pause,
                replaces_history: false,
                is_unverified: false,
            });
        }
        let choices =
            || self.settings.ids().filter(|it| !self.has_left(*it)).filter_map(|it| self.choice_of(it));
        let Choice { kept, is_sound, end: (timeline, lsn), member, .. } = choices().max()?;
        let is_forgotten = matches!(kept, Kept::Forgotten(..));
        // A member without a vote reports a damaged log only as its obstacle.
        let has_forgotten =
            self.before_rosters() && self.obstacle_of(member) == Some(Unelectable::NotRegistered);
        let replaces_history = if self.announced().is_some() {
            is_forgotten
        } else {
            has_forgotten || self.has_forgotten_rosters()
        };
        // E3: data that is placed only by its timeline ID may go further than its primary's because it is another timeline.
        let may_be_twin = timeline > Timeline(1) && self.known_end_of(member).is_none();
        let has_no_proof = is_unproven
            || self.lacks_positions()
            || ends_pause
            || lacks_logs
            || replaces_history
            || !is_sound;
        Some(Adoptable {
            member,
            may_lose_commits: self.is_quorum_mode_on(member) && has_no_proof,
            ends_pause,
            replaces_history,
            is_unverified: choices().any(|other| {
                is_forgotten && other.end != (timeline, lsn)
                    || other.kept == Kept::Foreign && other.end.1 > lsn
                    || may_be_twin
                        && Some(other.member) == self.primary()
                        && other.end.0 == timeline
                        && other.end.1 < lsn
            }),
        })
    }

    fn choice_of(&self, member: MemberId) -> Option<Choice> {
        let postgres = postgres_of(self, member).filter(|it| it.alive)?;
        let end = (
            postgres.timeline.unwrap_or(Timeline(0)),
            postgres.received.max(postgres.replayed).unwrap_or_default(),
        );
        let obstacle = self.obstacle_of(member);
        let kept = match obstacle {
            _ if planted(Plant::AdvisesForeignData) => Kept::Foreign,
            Some(Unelectable::FormerData | Unelectable::DataChanged | Unelectable::OtherSystem) => {
                Kept::Foreign
            }
            _ => self.kept_by(member, end),
        };
        let is_sound = matches!(obstacle, None | Some(Unelectable::Manual | Unelectable::PriorityZero))
            && !planted(Plant::AdvisesForeignData);
        Some(Choice {
            kept,
            is_writable: postgres.in_recovery == Some(false),
            is_sound,
            end,
            replayed: postgres.replayed,
            member,
        })
    }

    fn kept_by(&self, member: MemberId, (timeline, lsn): (Timeline, Lsn)) -> Kept {
        let known = self.known_end_of(member);
        // L5: a quorum of registered logs knows every primary that has served.
        let may_be_later = self.announced().is_none_or(|newest| {
            let has_copy = |it| self.known_end_of(it).is_some_and(|end| end.lineage == newest.lineage);
            // An unfinished promotion may have moved the only copy of the last primary's commits to another timeline.
            let was_only_copy = member == newest.primary && !self.settings.ids().any(has_copy);
            // The new log may have been registered for that promotion.
            let has_forgotten = self.has_new_log(member)
                || was_only_copy && self.obstacle_of(member) == Some(Unelectable::LineageUnknown);
            timeline > newest.lineage.timeline
                && has_forgotten
                && (was_only_copy || self.has_too_many_new_logs())
        });
        match known.or_else(|| self.presumed_end(timeline, lsn)) {
            Some(end) if end.lineage == Lineage::UNKNOWN => Kept::Foreign,
            _ if may_be_later => Kept::Forgotten(timeline, lsn),
            Some(end) => self.history().shared_with_newest(end).map_or(Kept::Unrelated(end), Kept::Until),
            None => Kept::Foreign,
        }
    }

    /// Places data whose log does not know its history, such as that of a primary with a new log, by its timeline ID (E3).
    fn presumed_end(&self, timeline: Timeline, lsn: Lsn) -> Option<Position> {
        let winner = self.winners.history.iter().rev().find(|it| it.lineage.timeline == timeline)?;
        let end = Position { lineage: winner.lineage, lsn };
        // A copy that goes further than the intact original is another timeline with the same ID.
        let is_intact = !self.has_new_log(winner.primary)
            && self
                .sync_standing_of(winner.primary)
                .is_some_and(|it| it.obstacle != Some(SyncObstacle::MayHaveGoneBack));
        let original = self.known_end_of(winner.primary).filter(|it| is_intact && it.lineage == end.lineage);
        let is_first = self.winners.history.first().is_some_and(|first| first.lineage == end.lineage);
        (is_first || original.is_none_or(|original| end <= original)).then_some(end)
    }

    fn has_too_many_new_logs(&self) -> bool {
        !self.is_quorum(|member| !self.has_new_log(member))
    }

    /// M1: returns whether a member's log was not registered when it last reported, however long ago.
    fn has_new_log(&self, member: MemberId) -> bool {
        if member == self.me() {
            return !self.registered();
        }
        let last =
            self.peer(member).and_then(|peer| peer.heartbeat.as_ref()).filter(|_| !self.before_rosters());
        let registered = self.membership.roster.incarnations.get(usize::from(member.0)).copied().flatten();
        last.is_some_and(|it| registered != Some(it.incarnation) || it.able == Err(Refusal::NotRegistered))
    }

    fn known_end_of(&self, member: MemberId) -> Option<Position> {
        if member == self.me() { self.known_end() } else { self.heartbeat(member)?.extensions.known_end }
    }

    /// Returns whether this member or `member` expects quorum commit. Without a synchronous state, each goes by its own configuration.
    pub fn is_quorum_mode_on(&self, member: MemberId) -> bool {
        let is_configured = self.sync_standing_of(member).is_some_and(|it| it.policy.is_quorum());
        self.is_quorum_mode() || self.quorum_commit.state.is_none() && is_configured
    }

    /// Q3, Q5: returns whether too few members have a position that a proof could use.
    fn lacks_positions(&self) -> bool {
        let counts = |member| {
            self.sync_standing_of(member).is_some_and(|it| {
                !matches!(it.obstacle, Some(SyncObstacle::MayHaveGoneBack | SyncObstacle::Diverged))
            })
        };
        self.binding_sync_state().is_some_and(|state| !state.is_satisfied(state.floor, counts))
    }

    fn obstacle_of(&self, member: MemberId) -> Option<Unelectable> {
        if member == self.me() { self.electable().err() } else { self.heartbeat(member)?.electable.err() }
    }

    /// Q2: returns the winner of an unfinished promotion, which has every acknowledged commit.
    fn intact_winner(&self) -> Option<MemberId> {
        let winner = self.binding_sync_state().filter(|it| it.rule == SyncRule::Blocked)?.primary;
        // A member reports only one obstacle, so any other one may hide that its data has gone back.
        self.sync_standing_of(winner)?.obstacle.is_none().then_some(winner)
    }
}
