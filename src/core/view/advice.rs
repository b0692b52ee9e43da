//! The adoption that `pgfo status` advises if no member takes over automatically. The simulator follows the same advice (V8).

use super::MemberView;
use crate::instances::postgres_of;
use crate::{Plant, planted};
use pgfo_events::prelude::*;
use pgfo_events::{MemberId, SyncObstacle, SyncRule, Unelectable};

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
}

impl MemberView {
    /// Returns the adoption to advise, or `None` if no PostgreSQL instance is known to run. `is_unproven` says that elections fail
    /// for lack of a proof (Q3).
    pub fn adoptable(&self, is_unproven: bool) -> Option<Adoptable> {
        // This member may have missed the pause, or another voter its end.
        let is_paused = |member| self.heartbeat(member).is_some_and(|it| it.paused.is_some());
        let ends_pause = self.pauses.paused.is_some() || self.settings.others().any(is_paused);
        let lacks_logs = self.lacks_registered_logs();
        if let Some(member) = self.intact_winner().filter(|_| !ends_pause && !lacks_logs) {
            return Some(Adoptable { member, may_lose_commits: false, ends_pause, replaces_history: false });
        }
        let placed = self.settings.ids().filter(|it| !self.has_left(*it)).filter_map(|member| {
            let postgres = postgres_of(self, member).filter(|it| it.alive)?;
            let obstacle = self.obstacle_of(member);
            let has_diverged = obstacle == Some(Unelectable::Diverged)
                || self
                    .sync_standing_of(member)
                    .is_some_and(|it| it.obstacle == Some(SyncObstacle::Diverged));
            // A primary that has lost its log, and a rewound standby that has not streamed yet, report a winner's timeline as diverged.
            let is_announced =
                self.winners.history.iter().any(|it| Some(it.lineage.timeline) == postgres.timeline);
            // A timeline from a restore or a manual promotion has a high ID, but lacks the cluster's later commits.
            let is_foreign = has_diverged && !is_announced
                || matches!(
                    obstacle,
                    Some(Unelectable::FormerData | Unelectable::DataChanged | Unelectable::OtherSystem)
                );
            let is_sound = matches!(obstacle, None | Some(Unelectable::Manual | Unelectable::PriorityZero));
            let end = postgres.received.max(postgres.replayed);
            Some((
                !is_foreign || planted(Plant::AdvisesForeignData),
                postgres.timeline,
                end,
                postgres.in_recovery == Some(false),
                is_sound,
                member,
            ))
        });
        let placed: Vec<_> = placed.collect();
        let &(_, timeline, end, _, is_sound, member) = placed.iter().max()?;
        // Once the logs are registered, an asynchronous failover would pass over a member that does not know its history.
        let is_passed_over = !is_sound
            && !self.is_quorum_mode_on(member)
            && placed.iter().any(|&(_, on, until, _, is_sound, _)| is_sound && on == timeline && until < end);
        let replaces_history = match self.announced() {
            Some(winner) => lacks_logs && (is_passed_over || timeline > Some(winner.lineage.timeline)),
            None => self.has_forgotten_rosters(),
        };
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
        })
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
