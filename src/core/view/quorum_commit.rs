//! The part of the view that holds quorum commit (Q1 to Q9): the newest synchronous state, its acceptances, and the orders for
//! the local PostgreSQL instance. All of it stays at its default in a cluster that has never used quorum commit.

mod evidence;
mod forks;
mod projection;
mod sources;
mod spread;
mod stall;
mod standbys;
mod stored;

use super::MemberView;
use crate::{BootNanos, Quorum};
use alloc::sync::Arc;
use evidence::Evidence;
use pgfo_events::prelude::*;
use pgfo_events::{
    Decision, Event, Lsn, MemberId, Message, Observation, Record, SyncDecision, SyncMessage, SyncObservation,
    SyncOrder, SyncPolicy, SyncReport, SyncRule, SyncState, SyncVersion, Term, WalStoreReport,
};
use pgfo_replay::Seq;
use serde::{Deserialize, Serialize};
pub use sources::LossRisk;
use standbys::Standbys;
pub(super) use stored::StoredQuorumCommit;

/// An order whose report has not arrived after this many freeze timeouts counts as failed.
const ORDER_TIMEOUTS: u64 = 2;
/// A WAL store remembers this many of the terms in which it was listed.
const LISTED_TERMS_MAX: usize = 16;

/// The state of quorum commit on this member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct QuorumCommit {
    /// The newest synchronous state that this member knows, whether or not it is in force.
    pub state: Option<Arc<SyncState>>,
    /// The record from which this member knows that state.
    pub learned_at: Seq,
    /// The newest state that is known to be flushed.
    pub flushed: SyncVersion,
    /// The voters that have accepted the state since this process started, if this member recorded it.
    pub accepted_by: Vec<MemberId>,
    pub setting: Setting,
    pub standbys: Standbys,
    pub evidence: Evidence,
    /// The last report of this witness's WAL store.
    pub store: Option<Arc<WalStoreReport>>,
    /// The term of the winner from which this process has ordered the WAL store to receive.
    pub receives_from: Option<Term>,
    /// The terms whose winners were promoted before the position of their proof. The next winner's state replaces that floor.
    pub short_forks: Vec<Term>,
    /// The last terms whose newest known state lists this member's WAL store (Q9).
    pub listed_in: Vec<Term>,
}

/// What this process has ordered for `synchronous_standby_names`, and what it has seen of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Setting {
    /// The number of the last order.
    pub orders: u64,
    /// The order that has not ended, and when it was given.
    pub pending: Option<(SyncOrder, BootNanos)>,
    /// The value of the last change that was ordered.
    pub ordered: Option<SyncRule>,
    /// Why that change could not be verified.
    pub failure: Option<String>,
    /// The value that is in effect, and the end of the WAL after that was verified (Q4).
    pub applied: Option<(SyncRule, Lsn)>,
    pub report: Option<Arc<SyncReport>>,
    /// The start time of the postmaster in the last report of any process.
    pub postmaster: i64,
    /// Whether the primary may have acknowledged or shown commits that the synchronous state does not account for (Q6).
    pub is_in_doubt: bool,
}

impl QuorumCommit {
    pub fn version(&self) -> SyncVersion {
        self.state.as_ref().map(|state| state.version).unwrap_or_default()
    }

    /// Returns the policy in force.
    pub fn policy(&self) -> SyncPolicy {
        self.state.as_ref().map(|state| state.policy).unwrap_or_default()
    }

    fn note_listing(&mut self, term: Term, is_listed: bool) {
        self.listed_in.retain(|listed| *listed != term);
        if is_listed {
            self.listed_in.insert(0, term);
            self.listed_in.truncate(LISTED_TERMS_MAX);
        }
    }

    /// Returns the setting that is verified to be in effect.
    pub fn applied(&self) -> Option<&SyncRule> {
        self.setting.applied.as_ref().map(|(rule, _)| rule)
    }
}

impl MemberView {
    /// Returns the newest synchronous state, if quorum commit is on.
    pub fn sync_state(&self) -> Option<&Arc<SyncState>> {
        self.quorum_commit.state.as_ref().filter(|state| state.policy.is_quorum())
    }

    /// Q3: returns the state that a candidate has to satisfy. A state says nothing about the commits of a later primary. If that
    /// primary has recorded a state, every quorum has a voter that knows it and refuses. Otherwise it runs asynchronously.
    pub fn binding_sync_state(&self) -> Option<&Arc<SyncState>> {
        let state = self.sync_state()?;
        let mut later = self.winners.history.iter().filter(|winner| winner.term > state.version.term);
        later.all(|winner| winner.primary == state.primary).then_some(state)
    }

    /// Q2: returns whether a blocking set has accepted the newest state, which this member recorded. During a change of voters,
    /// that takes a blocking set of each list.
    pub fn sync_state_is_in_force(&self) -> bool {
        self.is_blocking(|member| self.quorum_commit.accepted_by.contains(&member))
    }

    /// Returns whether every quorum has one of these members.
    pub fn is_blocking(&self, of: impl Fn(MemberId) -> bool) -> bool {
        let blocks = |voters: &[MemberId]| {
            voters.iter().filter(|m| of(**m)).count() >= Quorum { voters: voters.len() }.blocking()
        };
        let voters: Vec<MemberId> = self.settings.ids().filter(|m| self.settings.votes(*m)).collect();
        blocks(&voters) && blocks(self.voters_before())
    }

    /// Q6: returns whether a pause has been requested or is in effect. The operator may then restart the primary in place.
    pub fn is_pausing(&self) -> bool {
        self.pauses.paused.is_some() || self.pauses.planned_pause.is_some()
    }

    /// Folds a record that the rest of the view has folded already.
    pub(super) fn fold_quorum_commit(&mut self, record: &Record) {
        match &record.event {
            Event::Decided(Decision::QuorumCommit(decision)) => self.conclude_sync(decision, record.seq),
            // The store and the upstream are known before the first state.
            Event::Observed(Observation::QuorumCommit(SyncObservation::WalStoreChanged(report))) => {
                self.quorum_commit.store = Some(Arc::clone(report));
            }
            Event::Observed(Observation::StandbyConfigured(standby)) => {
                let upstream = standby.upstreams.get(usize::from(self.me().0));
                self.quorum_commit.standbys.own_upstream = upstream.copied().flatten();
            }
            _ => {}
        }
        if self.quorum_commit.state.is_none() {
            // O4: an asynchronous takeover also tries each source of WAL only while that brings progress.
            if let Event::Decided(Decision::CatchUpOrdered { from, .. }) = record.event
                && self.is_taking_over()
            {
                let own = self.standby_lsn();
                self.quorum_commit.evidence.tried.extend(own.map(|own| (from, own)));
            }
            return;
        }
        match &record.event {
            Event::Observed(observation) => self.observe_sync(observation),
            Event::Decided(Decision::PrimaryAnnounced(_)) => self.expect_standbys(),
            // Q4: commits from the time of the pause count only once the standbys have flushed them too.
            Event::Decided(Decision::PauseEnded(pause)) if pause.primary == self.me() => {
                self.quorum_commit.setting.applied = None;
            }
            Event::Decided(Decision::FreezePromised { .. }) => {
                self.quorum_commit.receives_from = None;
            }
            Event::Decided(_) => {}
        }
        self.fold_evidence(&record.event);
        // R5: a short fork must be known before its loss could be closed.
        self.note_short_fork();
        self.close_unacknowledged_losses();
    }

    fn conclude_sync(&mut self, decision: &SyncDecision, seq: Seq) {
        let (me, now, is_store) = (self.me(), self.now, self.settings.keeps_wal());
        let own = &mut self.quorum_commit;
        match decision {
            SyncDecision::Proposed { state, .. } | SyncDecision::Adopted(state) => {
                if state.version > own.version() {
                    own.setting.is_in_doubt &= !state.rule.covers(&SyncRule::ALONE);
                    (own.state, own.learned_at) = (Some(Arc::clone(state)), seq);
                    own.accepted_by.clear();
                    own.note_listing(state.version.term, is_store && state.rule.standbys().contains(&me));
                }
            }
            SyncDecision::Accepted { to, version } if *to == me => self.count_acceptance(me, *version),
            SyncDecision::Ordered(order) => {
                let setting = &mut own.setting;
                (setting.orders, setting.pending) = (order.number, Some((order.clone(), now)));
                if order.change.is_some() {
                    (setting.applied, setting.failure) = (None, None);
                    setting.ordered.clone_from(&order.change);
                }
            }
            SyncDecision::Excluded { member, lasts } => {
                own.standbys.exclude(*member, now.plus_nanos(lasts.0))
            }
            SyncDecision::ReceivingOrdered(winner) => own.receives_from = Some(winner.term),
            SyncDecision::DiscardOrdered => (own.receives_from, own.store) = (None, None),
            SyncDecision::Accepted { .. }
            | SyncDecision::Shared { .. }
            | SyncDecision::PositionReported { .. }
            | SyncDecision::Proven(_) => {}
        }
    }

    fn observe_sync(&mut self, observation: &Observation) {
        let own = &mut self.quorum_commit;
        match observation {
            Observation::ProcessStarted(_) => {
                let Setting { postmaster, is_in_doubt, .. } = own.setting;
                own.setting = Setting { postmaster, is_in_doubt, ..Setting::default() };
                own.standbys = Standbys::default();
                own.accepted_by.clear();
                (own.flushed, own.store, own.receives_from) = (own.version(), None, None);
            }
            Observation::HeartbeatDue { flushed } => {
                if own.learned_at <= *flushed {
                    own.flushed = own.version();
                }
                let patience = ORDER_TIMEOUTS * self.settings.freeze_timeout.0;
                if let Some((order, _)) =
                    own.setting.pending.take_if(|(_, at)| self.now.nanos_since(*at) >= patience)
                {
                    self.end_sync_order(&order, Err("the change did not complete in time"));
                }
            }
            Observation::PostmasterSeen { .. } | Observation::PostmasterGone { .. } => {
                let setting = &mut own.setting;
                (setting.applied, setting.report, setting.ordered, setting.failure) =
                    (None, None, None, None);
                setting.pending = None;
            }
            Observation::QuorumCommit(SyncObservation::Checked { number, outcome }) => {
                if let Some((order, _)) = own.setting.pending.take_if(|(order, _)| order.number == *number) {
                    self.end_sync_order(&order, outcome.as_ref().map_err(String::as_str));
                }
            }
            Observation::MessageReceived {
                from,
                message: Message::QuorumCommit(SyncMessage::Accepted(version)),
                ..
            } => self.count_acceptance(*from, *version),
            _ => {}
        }
    }

    fn count_acceptance(&mut self, by: MemberId, version: SyncVersion) {
        let own = &mut self.quorum_commit;
        if let Err(at) = own.accepted_by.binary_search(&by)
            && version == own.version()
        {
            own.accepted_by.insert(at, by);
        }
    }

    fn end_sync_order(&mut self, order: &SyncOrder, outcome: Result<&Arc<SyncReport>, &str>) {
        if let Ok(report) = outcome {
            self.see_sync_report(report);
        }
        let Some(change) = &order.change else { return };
        let setting = &mut self.quorum_commit.setting;
        match outcome {
            Ok(report) if report.verified && report.setting == *change => {
                setting.applied = Some((change.clone(), report.wal_end));
            }
            Ok(_) => setting.failure = Some("PostgreSQL was not seen to use the new value".to_owned()),
            Err(why) => setting.failure = Some(why.to_owned()),
        }
    }

    fn see_sync_report(&mut self, report: &Arc<SyncReport>) {
        let me = self.me();
        let QuorumCommit { state, setting, .. } = &mut self.quorum_commit;
        let restarted = setting.postmaster != report.postmaster_started;
        let is_ambiguous =
            |member: &MemberId| report.senders.iter().any(|s| s.member == *member && s.is_ambiguous);
        let unreliable = restarted || report.setting.standbys().iter().any(is_ambiguous);
        // Q6, Q8: a primary that was restarted in place shows commits that no standby has confirmed.
        let contradicts = |state: &Arc<SyncState>| {
            state.primary == me
                && !state.rule.covers(&SyncRule::ALONE)
                && (unreliable || !state.rule.covers(&report.setting))
        };
        setting.is_in_doubt |= !report.in_recovery && state.as_ref().is_some_and(contradicts);
        setting.applied.take_if(|(applied, _)| unreliable || *applied != report.setting);
        (setting.postmaster, setting.report) = (report.postmaster_started, Some(Arc::clone(report)));
        if !report.in_recovery {
            self.track_standbys(report);
            self.see_flushed(report);
        }
    }
}
