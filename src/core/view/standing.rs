//! Whether this member may vote and could be promoted, and how many votes are needed (L3, L4, M1, E5). Every reason against has
//! a name, and no reason hides another.

use super::{FAILED_PROMOTION_PAUSE_NANOS_MAX, FAILED_PROMOTION_RETRIES, MemberView, Promise};
use crate::{Nanos, Origin, Plant, Quorum, planted};
use pgfo_events::prelude::*;
use pgfo_events::{Ability, MemberId, ProcessIdentity, Refusal, Unelectable};

impl MemberView {
    pub fn quorum(&self) -> Quorum {
        let quorum = Quorum::of(&self.settings);
        if planted(Plant::SeatLeftOut) {
            return Quorum { voters: quorum.voters - 1 };
        }
        if planted(Plant::QuorumOfVisible) {
            return Quorum { voters: 1 + self.peers.iter().filter(|p| p.connected).count() };
        }
        quorum
    }

    /// Returns whether this member reaches a quorum of voters, including itself.
    pub fn hears_quorum(&self) -> bool {
        self.is_quorum(|m| self.reaches(m))
    }

    /// Returns the voters that are known to consider the announced primary down, including this member (L3, E1).
    pub fn holders_of_down(&self) -> Vec<MemberId> {
        let term = self.announced_term();
        self.settings
            .ids()
            .filter(|m| self.votes(*m))
            .filter(|m| {
                if *m == self.me() {
                    return self.primary_status.verdict.is_down();
                }
                self.peer(*m).is_some_and(|p| {
                    self.is_recent(p) && p.verdict.is_some_and(|(t, v)| t == term && v.is_down())
                })
            })
            .collect()
    }

    /// Returns whether a quorum is known to consider the announced primary down.
    pub fn quorum_holds_down(&self) -> bool {
        let holders = self.holders_of_down();
        self.is_quorum(|m| holders.contains(&m))
    }

    /// Returns whether no log is registered because there has never been a primary. A member that knows a winner but not its
    /// roster has missed that roster, and then treats no log as registered.
    pub fn before_rosters(&self) -> bool {
        self.membership.roster.number == 0 && self.winners.history.is_empty()
    }

    /// S8, E10: a log without a roster may be new or may have replaced a lost log, and the two cannot be distinguished. So the
    /// member takes part in an adoption only if every member is reachable, could vote, and knows of no history. Then no member
    /// is left that remembers a history, or that a forgotten promise binds. The operator cannot answer for an unreachable
    /// member, because the operator would have to know the contents of that member's log.
    ///
    /// This is called only [before](Self::before_rosters) there are rosters.
    pub fn no_member_remembers(&self) -> Result<(), Refusal> {
        if self.membership.forgetful {
            return Err(Refusal::NotRegistered);
        }
        for member in self.settings.others().filter(|m| !self.has_left(*m)) {
            let Some(h) = self.heartbeat(member) else { return Err(Refusal::MemberUnreachable { member }) };
            if h.announced.is_some() || h.roster_number > 0 {
                return Err(Refusal::HistoryExists);
            }
            if self.settings.votes(member) {
                h.able?;
            }
        }
        Ok(())
    }

    /// Returns whether this member knows of no primary, and its log is not known to have been lost or rolled back.
    pub fn knows_no_primary(&self) -> bool {
        self.announced().is_none() && self.leadership.tenure.is_none() && !self.membership.forgetful
    }

    /// L9: returns whether all members report that there has not been a primary in any term. An empty log may have replaced a
    /// lost one, so it is not trusted by itself.
    pub fn no_member_knows_a_primary(&self) -> bool {
        let neither = |m| self.heartbeat(m).is_some_and(|h| h.announced.is_none());
        self.knows_no_primary() && self.settings.others().filter(|m| !self.has_left(*m)).all(neither)
    }

    /// Returns whether this member's log is the registered one (M1). Before the first winner there is no roster, so every log
    /// counts as registered.
    pub fn registered(&self) -> bool {
        if planted(Plant::ForgetfulVotes) {
            return true;
        }
        !self.membership.forgetful
            && (self.before_rosters()
                || self.membership.roster.incarnations.get(usize::from(self.me().0)).copied().flatten()
                    == Some(self.process.incarnation))
    }

    /// Returns whether a peer's log is the registered one.
    pub fn peer_registered(&self, member: MemberId, process: &ProcessIdentity) -> bool {
        planted(Plant::ForgetfulVotes)
            || self.before_rosters()
            || self.membership.roster.incarnations.get(usize::from(member.0)).copied().flatten()
                == Some(process.incarnation)
    }

    /// Returns the remaining time of the silence after a restart (L4).
    pub fn silence_left(&self) -> Nanos {
        Nanos(self.voting.silent_until.nanos_since(self.now))
    }

    pub fn valid_promise(&self) -> Option<&Promise> {
        self.voting.promise.as_ref().filter(|p| self.now < p.until)
    }

    /// Returns whether this member could vote, apart from its verdict and its promises.
    pub fn ability(&self) -> Ability {
        self.ability_but(|_| false)
    }

    /// Like [`MemberView::ability`], but with some reasons waived. A waived reason does not hide the reasons after it.
    /// An unidentified PostgreSQL instance is one of the reasons (I2).
    pub fn ability_but(&self, waived: impl Fn(&Refusal) -> bool) -> Ability {
        let silent = self.silence_left() > Nanos(0);
        let unidentified = self.unidentified_primary();
        let reasons = [
            (!self.votes(self.me()), Refusal::NoVoter),
            (!self.registered(), Refusal::NotRegistered),
            (self.health.log_stalled, Refusal::LogStalled),
            (self.health.quarantined, Refusal::Quarantined),
            (self.pauses.paused.is_some() && !planted(Plant::VotesWhilePaused), Refusal::Paused),
            (unidentified.is_some(), Refusal::PostgresNotShown { member: unidentified.unwrap_or_default() }),
            (silent, Refusal::SilentAfterRestart { left: self.silence_left() }),
        ];
        let first = reasons.into_iter().find(|(holds, why)| *holds && !waived(why));
        first.map_or(Ok(()), |(_, why)| Err(why))
    }

    /// Returns whether this member could be promoted (E5, I2).
    pub fn electable(&self) -> Result<(), Unelectable> {
        if !self.settings.has_postgres() {
            return Err(Unelectable::Witness);
        }
        if self.is_unidentified() {
            return Err(Unelectable::PostgresNotShown);
        }
        if let Some(why) = self.adoption_obstacle() {
            return Err(why);
        }
        if self.leadership.tenure.is_some() {
            return Err(Unelectable::Primary);
        }
        if !self.registered() {
            return Err(Unelectable::NotRegistered);
        }
        let answer = self.answer().filter(|a| a.in_recovery).ok_or(Unelectable::PostgresDown)?;
        if self.system_id().is_some_and(|id| id != answer.system_id) {
            return Err(Unelectable::OtherSystem);
        }
        if self.lineage().is_none() && !self.origin().is_foreign() {
            return Err(Unelectable::LineageUnknown);
        }
        // Q13: the other members may not know the winner of that timeline, and would yield to this one.
        let is_superseded =
            self.lineage_on(answer.timeline).is_some_and(|own| self.history().is_superseded(own));
        let has_left = match self.origin() {
            Origin::Unknown | Origin::Announced(_) => false,
            Origin::OwnPromotions { .. } => self.unannounced_promotion().is_none(),
            Origin::Diverged(_) => true,
        };
        if is_superseded || self.is_left_behind() || has_left {
            return Err(Unelectable::Diverged);
        }
        if self.promotion_failed_lately() {
            return Err(Unelectable::PromotionFailed);
        }
        if !self.settled() {
            return Err(Unelectable::Unsettled);
        }
        if self.is_being_removed(self.me()) {
            return Err(Unelectable::BeingRemoved);
        }
        if self.is_unguarded() {
            return Err(Unelectable::Unguarded);
        }
        if self.pauses.paused.is_some() && !planted(Plant::VotesWhilePaused) {
            return Err(Unelectable::Paused);
        }
        if self.health.log_stalled {
            return Err(Unelectable::LogStalled);
        }
        if self.health.quarantined {
            return Err(Unelectable::Quarantined);
        }
        // Q3: the WAL that a proven candidate lacks has no acknowledged commit.
        if let Some(behind_bytes) = self.behind_bytes()
            && self.binding_sync_state().is_none()
            && (self.settings.lag_bytes_max.is_some_and(|max| behind_bytes > max) || self.lacks_removed_wal())
        {
            return Err(Unelectable::Lagging { behind_bytes });
        }
        // These two come last because the operator can override them, so neither may hide another reason.
        if let Some(why) = self.needs_naming() {
            return Err(why);
        }
        if !self.settings.automatic {
            return Err(Unelectable::Manual);
        }
        Ok(())
    }

    /// L6: no member is promoted before a guard is armed for it. A guard that is restarted is back within a heartbeat.
    pub fn is_unguarded(&self) -> bool {
        let patience = self.settings.heartbeat_interval.0;
        self.health.unguarded_since.is_some_and(|since| self.now.nanos_since(since) >= patience)
    }

    pub(super) fn pause_after_failed_promotion(&self) -> u64 {
        (FAILED_PROMOTION_RETRIES * self.settings.retry_interval.0).min(FAILED_PROMOTION_PAUSE_NANOS_MAX)
    }

    pub(crate) fn promotion_failed_lately(&self) -> bool {
        let pause = self.pause_after_failed_promotion();
        self.leadership.promotion_failed_at.is_some_and(|at| self.now.nanos_since(at) < pause)
    }
}
