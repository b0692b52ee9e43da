//! Which members confirm commits, and the setting that follows from that and from the policy (Q7). The primary judges a standby by
//! the flush position that PostgreSQL reports, so a standby whose daemon is stopped still counts.

use crate::view::instances::divergence_of;
use crate::{BootNanos, MemberView, Nanos, Plant, Trust, planted};
use alloc::collections::BTreeMap;
use pgfo_events::prelude::*;
use pgfo_events::{Heartbeat, Lsn, MemberId, SyncObstacle, SyncReport, SyncRule, SyncStanding, SyncState};
use serde::{Deserialize, Serialize};

/// A standby has failed once it has confirmed nothing for this fraction of the lease. Commits then resume within the lease.
pub(super) const PATIENCE_DIVISOR: u64 = 5;
/// After a promotion, a reachable standby has at least this long to follow.
const FOLLOW_MIN: Nanos = Nanos::from_millis(3_000);
/// Under the available policy, a standby has failed once its flush lag reaches this many units of Q11, even if it advances.
const LAG_UNITS: u64 = 3;

/// The standbys as the primary's process has seen them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Standbys {
    pub progress: BTreeMap<MemberId, Progress>,
    /// The end of the primary's WAL in the last report.
    pub wal_end: Option<Lsn>,
    /// The members on which work is planned, and until when.
    pub excluded: BTreeMap<MemberId, BootNanos>,
    /// Until this instant, the standbys may still be attaching to this new primary.
    pub follow_until: BootNanos,
    /// This member's configured upstream.
    pub own_upstream: Option<MemberId>,
}

/// The confirmations of one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Progress {
    /// The last confirmed position, or `None` if the member does not stream from this primary.
    pub flushed: Option<Lsn>,
    /// Since when the member has been behind without any progress, or with too little.
    pub stuck_since: Option<BootNanos>,
    /// Whether the member was stuck for too long in the last report, or shares its name with another receiver.
    pub has_failed: bool,
    /// Since when the member has kept up with the primary.
    pub keeps_up_since: Option<BootNanos>,
    /// Whether the member has ever failed while it was connected. It then returns only after a quiet time.
    pub has_stalled: bool,
    /// An earlier end of the primary's WAL that the connected member has not confirmed, and when the WAL ended there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owes: Option<(Lsn, BootNanos)>,
}

impl Standbys {
    pub(super) fn exclude(&mut self, member: MemberId, until: BootNanos) {
        self.excluded.insert(member, until);
    }
}

impl MemberView {
    /// Begins to track the standbys of a primary that was just promoted. A re-elected primary keeps what it knows.
    pub(super) fn expect_standbys(&mut self) {
        let promoted = self.announced().is_some_and(|winner| winner.lineage.opened == winner.term);
        let follow_until = self.after(self.settings.lease_duration.max(FOLLOW_MIN));
        let standbys = &mut self.quorum_commit.standbys;
        if promoted {
            *standbys = Standbys { follow_until, own_upstream: standbys.own_upstream, ..Standbys::default() };
        }
    }

    pub(super) fn track_standbys(&mut self, report: &SyncReport) {
        let (now, patience) = (self.now, self.settings.lease_duration.0 / PATIENCE_DIVISOR);
        let earlier_end =
            self.quorum_commit.standbys.wal_end.replace(report.wal_end).unwrap_or(report.wal_end);
        let limits_lag = !self.quorum_commit.policy().strict;
        let lag_max = LAG_UNITS * self.stall_unit().0;
        let in_blip = self.patience_in_blip();
        for member in self.settings.others() {
            let may_attach =
                now < self.quorum_commit.standbys.follow_until && self.heartbeat(member).is_some();
            let sender = report.senders.iter().find(|sender| sender.member == member);
            let flushed = sender.map(|sender| sender.flushed);
            let progress = self.quorum_commit.standbys.progress.entry(member).or_default();
            // D4: this member's own stall says nothing about the standby.
            let since = progress
                .stuck_since
                .filter(|at| flushed == progress.flushed && *at >= self.health.awake_since);
            progress.stuck_since = (flushed < Some(report.wal_end)).then(|| since.unwrap_or(now));
            let owed =
                progress.owes.filter(|(end, at)| flushed < Some(*end) && *at >= self.health.awake_since);
            let is_behind = limits_lag && flushed.is_some_and(|flushed| flushed < report.wal_end);
            progress.owes = is_behind.then(|| owed.unwrap_or((report.wal_end, now)));
            if let Some((_, at)) = progress.owes.filter(|(_, at)| now.nanos_since(*at) >= lag_max) {
                progress.stuck_since = Some(at);
            }
            // Q10: a disconnected standby may come back with other data, so a blip does not keep it listed.
            let patience =
                in_blip.filter(|_| sender.is_some() && !progress.has_failed).map_or(patience, |it| it.0);
            let is_stuck = progress.stuck_since.is_some_and(|at| now.nanos_since(at) >= patience);
            progress.has_failed = match sender {
                Some(sender) => is_stuck || sender.is_ambiguous,
                None => is_stuck && !may_attach,
            };
            progress.has_stalled |= progress.has_failed && sender.is_some();
            let keeps_up = flushed >= Some(earlier_end) && !progress.has_failed;
            progress.keeps_up_since = keeps_up.then(|| progress.keeps_up_since.unwrap_or(now));
            progress.flushed = flushed;
        }
    }

    /// Returns why this member cannot confirm commits.
    pub fn sync_obstacle(&self) -> Option<SyncObstacle> {
        let own = &self.quorum_commit;
        let report = own.setting.report.as_ref();
        let reasons = [
            (!self.settings.has_postgres() && !self.settings.keeps_wal(), SyncObstacle::KeepsNoWal),
            // Q10: no other obstacle may hide this one.
            (self.diverged(), SyncObstacle::Diverged),
            (self.settings.extensions.nosync, SyncObstacle::OptedOut),
            (report.is_some_and(|report| !report.fsync), SyncObstacle::FsyncOff),
            (report.is_some_and(|report| report.delayed && report.in_recovery), SyncObstacle::Delayed),
            (self.prefers_cascade(), SyncObstacle::Cascades),
            (own.store.as_ref().is_some_and(|store| store.failure.is_some()), SyncObstacle::StoreFails),
            (self.trust() == Trust::MayHaveGoneBack, SyncObstacle::MayHaveGoneBack),
        ];
        reasons.into_iter().find_map(|(holds, why)| holds.then_some(why))
    }

    /// M11: a standby leaves the synchronous standbys before it moves to its upstream, and only once that upstream can replace it.
    fn prefers_cascade(&self) -> bool {
        let other = |upstream: &MemberId| Some(*upstream) != self.primary() && !self.is_needed_for_commits();
        self.quorum_commit.standbys.own_upstream.filter(other).is_some_and(|upstream| {
            let standby = self.heartbeat(upstream).filter(|h| h.postgres.is_some_and(|p| p.streaming));
            let never_confirms = |obstacle: Option<SyncObstacle>| {
                !self.votes(upstream) || obstacle.is_some_and(|why| why != SyncObstacle::MayHaveGoneBack)
            };
            standby
                .is_some_and(|h| self.is_synchronous(upstream) || never_confirms(h.extensions.sync.obstacle))
        })
    }

    /// Q7: returns whether this standby may confirm commits, and too few other members do so for the policy `strict`. The primary
    /// lists only a standby that streams from it (Q10), so a cascaded standby has to move first.
    pub(crate) fn is_needed_for_commits(&self) -> bool {
        let is_strict = self.sync_state().is_some_and(|state| state.policy.strict);
        let may_confirm = self.votes(self.me()) && !self.settings.extensions.nosync;
        if !is_strict || !may_confirm {
            return false;
        }
        let primary = self.primary().and_then(|primary| self.heartbeat(primary));
        primary.map(|heartbeat| &heartbeat.extensions.sync).is_some_and(|sync| {
            let Some(SyncRule::Any { count, standbys }) = &sync.applied else { return false };
            let others = standbys.iter().filter(|it| **it != self.me() && sync.confirming.contains(it));
            others.count() < usize::from(*count)
        })
    }

    /// Returns whether the newest state names this member as a synchronous standby.
    pub fn is_synchronous(&self, member: MemberId) -> bool {
        self.sync_state().is_some_and(|state| state.rule.standbys().contains(&member))
    }

    /// Returns what this member reports about quorum commit.
    pub fn sync_standing(&self) -> SyncStanding {
        let own = &self.quorum_commit;
        let (version, policy) = (own.flushed, self.settings.extensions.sync_policy);
        if self.sync_state().is_none() {
            return SyncStanding {
                version,
                policy,
                applied: own.applied().cloned(),
                ..SyncStanding::default()
            };
        }
        let report = own.setting.report.as_ref().filter(|report| !report.in_recovery);
        let confirms =
            |(_, progress): &(&MemberId, &Progress)| progress.flushed.is_some() && !progress.has_failed;
        let confirming = own.standbys.progress.iter().filter(|_| report.is_some()).filter(confirms);
        SyncStanding {
            version,
            policy,
            obstacle: self.sync_obstacle(),
            applied: own.applied().cloned(),
            confirming: confirming.map(|(member, _)| *member).collect(),
            waiting: report.map_or(0, |report| report.waiting),
            stored: own.store.as_ref().and_then(|store| store.range).map(|(begin, end)| (begin, end.lsn)),
        }
    }

    /// Returns what a member reports about quorum commit, if it is this member or its heartbeat is recent.
    pub fn sync_standing_of(&self, member: MemberId) -> Option<SyncStanding> {
        match member == self.me() {
            true => Some(self.sync_standing()),
            false => self.heartbeat(member).map(|heartbeat| heartbeat.extensions.sync.clone()),
        }
    }

    /// Returns what a member reported last, however long ago. A member without a synchronous state reports no obstacle.
    fn last_sync_standing(&self, member: MemberId) -> Option<&SyncStanding> {
        let heartbeat = self.peer(member)?.heartbeat.as_ref()?;
        Some(&heartbeat.extensions.sync).filter(|sync| sync.version.number > 0)
    }

    /// Q1: returns whether a member is of a kind that may confirm commits. Only a voter's position is sure to reach a candidate.
    /// A witness counts until it reports that it keeps no WAL, so that its silence never lowers the count of a strict policy.
    pub(super) fn may_be_synchronous(&self, member: MemberId) -> bool {
        let reported = || self.last_sync_standing(member).and_then(|sync| sync.obstacle);
        let obstacle = if member == self.me() { self.sync_obstacle() } else { reported() };
        self.settings.votes(member) && obstacle != Some(SyncObstacle::KeepsNoWal)
    }

    /// Returns whether work is planned on a member, or the member is being removed.
    pub(super) fn is_leaving_sync(&self, member: MemberId) -> bool {
        let excluded = self.quorum_commit.standbys.excluded.get(&member);
        excluded.is_some_and(|until| self.now < *until) || self.is_being_removed(member)
    }

    /// Q10: returns whether a member's data is proven to be on this primary's timeline history. PostgreSQL takes the first position
    /// that a listed receiver reports for a confirmation, even if that position lies on another timeline.
    fn is_on_own_history(&self, member: MemberId) -> bool {
        if planted(Plant::UnprovenStandbyListed) {
            return true;
        }
        // A WAL store drops the WAL past the fork before it connects.
        if self.settings.is_witness(member) {
            return true;
        }
        let (standbys, heartbeat) = (&self.quorum_commit.standbys, self.heartbeat(member));
        let progress = standbys.progress.get(&member).copied().unwrap_or_default();
        // Data can be replaced only while its standby is disconnected.
        let has_stayed = self.listed_rule().is_some_and(|rule| rule.standbys().contains(&member))
            && (progress.flushed.is_some() || !progress.has_failed);
        let streams = |heartbeat: &Heartbeat| {
            let own = self.announced().map(|winner| winner.lineage);
            let timeline =
                heartbeat.postgres.filter(|postgres| postgres.streaming).and_then(|it| it.timeline);
            heartbeat.announced.map(|winner| winner.lineage) == own
                && timeline == own.map(|line| line.timeline)
        };
        let was_compared = self.now < standbys.follow_until && self.was_before_fork(member);
        heartbeat.is_none_or(|heartbeat| heartbeat.extensions.sync.obstacle != Some(SyncObstacle::Diverged))
            && (has_stayed || was_compared || progress.flushed.is_some() && heartbeat.is_some_and(streams))
    }

    /// Returns whether commits should wait for this member. `is_named` says whether they do so now.
    fn should_confirm(&self, member: MemberId, is_named: bool) -> bool {
        let progress = self.quorum_commit.standbys.progress.get(&member).copied().unwrap_or_default();
        if !self.may_be_synchronous(member)
            || self.is_leaving_sync(member)
            || progress.has_failed
            || !self.is_on_own_history(member)
        {
            return false;
        }
        let sync = self.heartbeat(member).map(|heartbeat| &heartbeat.extensions.sync);
        if is_named {
            return matches!(sync.and_then(|sync| sync.obstacle), None | Some(SyncObstacle::MayHaveGoneBack));
        }
        let quiet = if progress.has_stalled { self.settings.lease_duration.0 } else { 0 };
        sync.is_some_and(|sync| sync.version.number > 0 && sync.obstacle.is_none())
            && progress.keeps_up_since.is_some_and(|since| self.now.nanos_since(since) >= quiet)
    }

    /// Returns whether a member is about to stream from this primary, which was just promoted.
    fn is_expected(&self, member: MemberId) -> bool {
        self.heartbeat(member).is_some_and(|heartbeat| {
            let is_standby = heartbeat.postgres.is_some_and(|p| p.alive && p.in_recovery == Some(true));
            self.settings.is_witness(member) || is_standby && divergence_of(self, member).is_none()
        }) && !self.declines_sync(member)
    }

    /// Returns whether a member is not configured to confirm commits, or is a witness that is not known to keep WAL.
    fn declines_sync(&self, member: MemberId) -> bool {
        let Some(sync) = self.last_sync_standing(member) else {
            return self.settings.is_witness(member) && !self.is_synchronous(member);
        };
        matches!(sync.obstacle, Some(SyncObstacle::OptedOut | SyncObstacle::FsyncOff | SyncObstacle::Delayed))
    }

    /// Q7: returns the number of confirmations that the policy does not allow to go below.
    pub fn sync_count_min(&self, state: &SyncState) -> u8 {
        self.sync_count_min_of(self.me(), state)
    }

    pub(super) fn sync_count_min_of(&self, primary: MemberId, state: &SyncState) -> u8 {
        let possible =
            self.settings.ids().filter(|it| *it != primary && self.may_be_synchronous(*it)).count();
        let possible = u8::try_from(possible).unwrap_or(u8::MAX);
        if state.policy.strict { state.reached.min(state.policy.standbys).min(possible) } else { 0 }
    }

    /// Returns the setting that the primary has, or is about to have.
    pub(super) fn listed_rule(&self) -> Option<&SyncRule> {
        let setting = &self.quorum_commit.setting;
        setting.ordered.as_ref().or(setting.report.as_ref().map(|report| &report.setting))
    }

    /// Returns the members that the primary's setting names, or is about to name.
    fn named_standbys(&self, state: &SyncState) -> Vec<MemberId> {
        match self.listed_rule() {
            Some(SyncRule::Any { standbys, .. }) => standbys.clone(),
            _ if state.rule.count() > 0 => state.rule.standbys().to_vec(),
            Some(SyncRule::Blocked) if state.rule == SyncRule::Blocked || state.policy.strict => {
                let is_near =
                    |member| state.policy.strict || !self.quorum_commit.evidence.lagging.contains(&member);
                self.settings
                    .others()
                    .filter(|member| self.is_expected(*member) && is_near(*member))
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the members that commits should wait for.
    pub fn confirming_standbys(&self, state: &SyncState) -> Vec<MemberId> {
        let named = self.named_standbys(state);
        let able =
            self.settings.others().filter(|member| self.should_confirm(*member, named.contains(member)));
        let mut confirming: Vec<MemberId> = able.collect();
        // Q7: a member in maintenance confirms only if commits would otherwise wait.
        let stays = |member: &MemberId| !self.settings.is_in_maintenance(*member);
        if confirming.iter().copied().filter(stays).count() >= usize::from(self.sync_count_min(state)) {
            confirming.retain(stays);
        }
        self.spread(state, confirming, &named)
    }

    /// Q7: returns the setting that this primary should have.
    pub fn wanted_sync_rule(&self, state: &SyncState) -> SyncRule {
        if !state.policy.is_quorum() {
            return SyncRule::Unmanaged;
        }
        if let Some(kept) = self.rule_kept_for_stall(state) {
            return kept.clone();
        }
        let mut standbys = self.confirming_standbys(state);
        let count_min =
            self.sync_count_min(state).max(u8::from(standbys.is_empty() && self.awaits_takeover(state)));
        // A name that is added makes an election need one more position, so the present names are preferred.
        // A member that declines is the last resort, because commits could otherwise never have the copies that the policy requires.
        let (named, all) = (self.named_standbys(state), self.settings.others().collect::<Vec<_>>());
        let willing =
            |members: &[MemberId]| members.iter().copied().filter(|m| !self.declines_sync(*m)).collect();
        let is_willing =
            |member: &&MemberId| self.may_be_synchronous(**member) && !self.declines_sync(**member);
        let needs_unwilling = all.iter().filter(is_willing).count() < usize::from(count_min)
            || all.iter().filter(is_willing).all(|member| self.is_second_choice(*member, self.me()));
        for spare in [willing(&named), willing(&all), if needs_unwilling { all } else { Vec::new() }] {
            if standbys.len() < usize::from(count_min) {
                let missing: Vec<MemberId> = spare
                    .into_iter()
                    .filter(|m| !self.is_second_choice(*m, self.me()))
                    .filter(|m| {
                        self.may_be_synchronous(*m) && self.is_on_own_history(*m) && !standbys.contains(m)
                    })
                    .collect();
                standbys.extend(missing);
            }
        }
        let count = u8::try_from(standbys.len()).unwrap_or(u8::MAX).min(state.policy.standbys);
        let confirming = u8::try_from(self.confirming_standbys(state).len()).unwrap_or(u8::MAX);
        SyncRule::any(count.min(confirming).max(count_min), standbys)
    }
}
