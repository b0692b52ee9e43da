//! Q12: the members that have more WAL than this one according to their heartbeats, and what an adoption without a proof may lose.

use crate::{Change, MemberView, Plant, planted};
use pgfo_events::{Heartbeat, Lineage, Lsn, MemberId, Position, SyncObstacle, Timeline, Unelectable};

/// Why a forced adoption may lose an acknowledged commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossRisk {
    /// The local data was restored, upgraded or replaced.
    OtherData,
    /// The event log does not say where the acknowledged commits are.
    NoState,
    /// This member recorded the newest state, but its data may have gone back since.
    GoneBack,
    /// Another member recorded the newest state.
    NotPrimary,
    /// The members that are declared gone are a quorum, and may have elected another primary.
    OthersMayHaveElected,
}

impl MemberView {
    /// Returns whether the cluster uses quorum commit. After the loss of all event logs, only the configuration shows that.
    pub fn is_quorum_mode(&self) -> bool {
        self.sync_state().is_some()
            || self.quorum_commit.state.is_none() && self.settings.extensions.sync_policy.is_quorum()
    }

    /// Returns whether this member or `member` expects quorum commit. Without a synchronous state, each goes by its own configuration.
    pub fn is_quorum_mode_on(&self, member: MemberId) -> bool {
        let is_configured = self.sync_standing_of(member).is_some_and(|it| it.policy.is_quorum());
        self.is_quorum_mode() || self.quorum_commit.state.is_none() && is_configured
    }

    /// Returns why a forced adoption of this member may lose an acknowledged commit. `removes` says that it asks no other member.
    pub fn risk_of_forced_adoption(&self, removes: bool) -> Option<LossRisk> {
        let is_other_data =
            matches!(self.electable(), Err(Unelectable::DataChanged | Unelectable::FormerData));
        match self.binding_sync_state() {
            _ if !self.is_quorum_mode() => None,
            _ if is_other_data => Some(LossRisk::OtherData),
            None => Some(LossRisk::NoState),
            Some(state) if state.primary != self.me() => Some(LossRisk::NotPrimary),
            Some(_) if !self.has_all_commits_as_primary() => Some(LossRisk::GoneBack),
            Some(_) => (removes && self.is_quorum(|member| member != self.me()))
                .then_some(LossRisk::OthersMayHaveElected),
        }
    }

    /// Returns the end of the local standby's WAL.
    pub(super) fn standby_lsn(&self) -> Option<Lsn> {
        let probed = self.answer().filter(|answer| answer.in_recovery)?.lsn();
        probed.max(self.frozen_at().and_then(|frozen| frozen.lsn)).map(|end| self.intact_until(end))
    }

    /// Returns whether a member's standby is on the newest winner's timeline, and the local data can continue on that timeline.
    pub(crate) fn offers_newest_timeline(&self, member: MemberId) -> bool {
        let newest =
            self.announced().map(|winner| winner.lineage).filter(|line| self.lineage() != Some(*line));
        let offered = self.heartbeat(member).and_then(|heartbeat| self.standby_wal(heartbeat));
        let is_twin =
            self.applies(Change::TwinOfNewestTimelineIsNoSource) && self.is_on_twin_of(newest, member);
        self.past_fork_bytes() == Some(0)
            && !is_twin
            && newest.zip(offered).is_some_and(|(line, (timeline, _))| line.timeline == timeline)
    }

    /// Returns the timeline and the end of a member's WAL, if its standby runs with data of the cluster's history.
    fn standby_wal(&self, heartbeat: &Heartbeat) -> Option<(Timeline, Lsn)> {
        use Unelectable::{DataChanged, Diverged, FormerData, LineageUnknown, PostgresNotShown};
        let is_foreign = heartbeat.extensions.sync.obstacle == Some(SyncObstacle::Diverged)
            || matches!(
                heartbeat.electable,
                Err(DataChanged | Diverged | FormerData | LineageUnknown | PostgresNotShown)
            );
        let postgres =
            heartbeat.postgres.filter(|p| p.in_recovery == Some(true) && p.system_id == self.system_id())?;
        // E16: without quorum commit, only the timeline reveals a member that is electable after its own promotion.
        if self.sync_state().is_none() && postgres.timeline? > heartbeat.announced?.lineage.timeline {
            return None;
        }
        // E3: a heartbeat has only the timeline ID, which two winners may have used.
        let mut lineages =
            self.winners.history.iter().map(|w| w.lineage).filter(|l| Some(l.timeline) == postgres.timeline);
        let is_ambiguous = lineages.next().is_some_and(|first| lineages.any(|line| line != first));
        postgres
            .timeline
            .zip(postgres.received.max(postgres.replayed))
            .filter(|_| !is_foreign && !is_ambiguous)
    }

    /// Q3: returns where a member's WAL ends according to its heartbeat, if that WAL may be on this timeline.
    pub(crate) fn heard_position(&self, member: MemberId, lineage: Lineage) -> Option<Position> {
        let heartbeat = self.heartbeat(member)?;
        // E3: a member that was added again reports its unregistered log instead of its divergence. A log that was rolled back
        // may be wrong about the timeline, so its WAL still counts. A WAL store knows its timeline without the log.
        let is_added = self.membership.roster.incarnations.get(usize::from(member.0)) == Some(&None);
        let is_store = self.settings.is_witness(member) && self.applies(Change::FormerPrimaryHeedsCopies);
        if (is_added || is_store) && heartbeat.extensions.known_end.is_some_and(|end| end.lineage != lineage)
        {
            return None;
        }
        let (timeline, lsn) = match heartbeat.extensions.sync.stored {
            Some((_, end)) => (heartbeat.announced?.lineage.timeline, end),
            None => self.standby_wal(heartbeat)?,
        };
        (timeline == lineage.timeline).then_some(Position { lineage, lsn })
    }

    /// Returns the timeline of a standby whose log is new and does not know its timeline history. Replay rejects fetched WAL that
    /// does not continue the standby's.
    fn presumed_timeline(&self) -> Option<Timeline> {
        let is_unknown = self.lineage().is_none() && !self.left_history() && !self.is_unidentified();
        let (answer, winner) = self.answer().zip(self.announced()).filter(|_| is_unknown)?;
        (answer.system_id == winner.system_id).then(|| answer.timeline.unwrap_or(winner.lineage.timeline))
    }

    /// Returns the reachable members whose WAL continues the local standby's, each with the end of that WAL.
    pub fn members_ahead(&self) -> impl Iterator<Item = (MemberId, Lsn)> {
        let known = self.rough_position().filter(|_| self.past_fork_bytes() == Some(0));
        let own =
            known.map(|it| it.lineage.timeline).or_else(|| self.presumed_timeline()).zip(self.standby_lsn());
        self.settings.others().filter(|member| !self.has_left(*member)).filter_map(move |member| {
            let ((own_timeline, own_end), heartbeat) = own.zip(self.heartbeat(member))?;
            let end = match heartbeat.extensions.sync.stored {
                Some((_, end)) => end,
                None => {
                    let (timeline, end) = self.standby_wal(heartbeat)?;
                    (timeline == own_timeline || self.offers_newest_timeline(member)).then_some(end)?
                }
            };
            (end > own_end).then_some((member, end))
        })
    }

    /// E3: returns whether a standby's reason not to be electable may hide that no log explains its timeline. Its WAL is left to the
    /// search before the promotion (E20), which verifies each record.
    fn may_be_unexplained(&self, member: MemberId) -> bool {
        self.heartbeat(member).is_some_and(|it| {
            it.extensions.sync.obstacle == Some(SyncObstacle::MayHaveGoneBack)
                && matches!(it.electable, Err(Unelectable::NotRegistered | Unelectable::AdoptionUnderWay))
                && it.postgres.is_some_and(|postgres| postgres.timeline > Some(Timeline(1)))
        })
    }

    /// E3: returns whether a member knows that its timeline is another one than `line`, although it has the same ID.
    fn is_on_twin_of(&self, line: Option<Lineage>, member: MemberId) -> bool {
        if planted(Plant::AdoptionFetchesTwin) {
            return false;
        }
        let theirs = self.heartbeat(member).and_then(|it| Some(it.extensions.known_end?.lineage));
        theirs.zip(line).is_some_and(|(theirs, line)| theirs != line && theirs.timeline == line.timeline)
    }

    /// Returns the member from which an adoption fetches next. A member is tried again only if the local WAL has grown since.
    pub(crate) fn next_wal_source(&self) -> Option<(MemberId, Lsn)> {
        let (tried, own) = (&self.quorum_commit.evidence.tried, self.standby_lsn()?);
        let is_fresh =
            |(member, _): &(MemberId, Lsn)| !tried.iter().any(|(by, at)| by == member && *at >= own);
        // WAL past the fork of the newest timeline would keep this member from fetching that timeline.
        let is_newest = |member| self.settings.is_witness(member) || self.offers_newest_timeline(member);
        self.members_ahead()
            .filter(is_fresh)
            .filter(|(member, _)| !self.may_be_unexplained(*member))
            .filter(|(member, _)| !self.is_on_twin_of(self.lineage(), *member))
            .max_by_key(|(member, end)| (is_newest(*member), *end))
    }
}
