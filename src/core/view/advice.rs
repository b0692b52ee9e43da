//! The adoption that `pgfo status` advises if no member takes over automatically. The simulator follows the same advice (V8).

use super::MemberView;
use crate::instances::postgres_of;
use pgfo_events::{MemberId, SyncRule};

/// The arguments of `pgfo adopt` that keep the most commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Adoptable {
    pub member: MemberId,
    /// Whether the command needs `--accept-data-loss`.
    pub may_lose_commits: bool,
    /// Whether the command needs `--paused-primary-is-gone`.
    pub ends_pause: bool,
}

impl MemberView {
    /// Returns the adoption to advise, or `None` if no PostgreSQL instance is known to run.
    pub fn adoptable(&self) -> Option<Adoptable> {
        let ends_pause = self.pauses.paused.is_some();
        if let Some(member) = self.intact_winner().filter(|_| !ends_pause && !self.lacks_registered_logs()) {
            return Some(Adoptable { member, may_lose_commits: false, ends_pause });
        }
        let placed = self.settings.ids().filter(|it| !self.has_left(*it)).filter_map(|member| {
            let postgres = postgres_of(self, member).filter(|it| it.alive)?;
            Some((postgres.timeline, postgres.received.max(postgres.replayed), member))
        });
        let (.., member) = placed.max()?;
        Some(Adoptable { member, may_lose_commits: self.is_quorum_mode(), ends_pause })
    }

    /// Q2: returns the winner of an unfinished promotion, which has every acknowledged commit.
    fn intact_winner(&self) -> Option<MemberId> {
        let winner = self.binding_sync_state().filter(|it| it.rule == SyncRule::Blocked)?.primary;
        // A member reports only one obstacle, so any other one may hide that its data has gone back.
        self.sync_standing_of(winner)?.obstacle.is_none().then_some(winner)
    }
}
