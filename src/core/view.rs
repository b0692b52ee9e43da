//! The view is one member's knowledge, folded from its log. Every role keeps its own copy and reads facts from it. The view
//! decides nothing.
//!
//! Each process start clears the volatile parts (connections, heartbeats, the local PostgreSQL instance). It keeps the binding
//! parts (votes, promises, rosters, announcements).

mod adoption;
mod claim;
mod copies;
mod disturbances;
mod earlier_position;
mod elections;
mod folding;
mod former_primary;
mod health;
mod identity;
pub mod instances;
mod leadership;
mod lines;
mod local_data;
mod local_instance;
mod locations;
mod losses;
mod membership;
mod pauses;
mod preference;
mod primary_status;
mod projection;
mod quorum_commit;
pub(super) mod reach;
mod replay;
mod requests;
mod salvage;
mod serving;
mod standing;
mod stored;
mod switchover;
mod takeover;
mod unsent;
mod voting;
mod winners;

use crate::{BootNanos, Change, Nanos, Plant, Revision, planted};
pub use adoption::Adoption;
use alloc::sync::Arc;
use disturbances::Disturbances;
pub use disturbances::RECURRENCE_WINDOW;
use elections::Elections;
pub use former_primary::{RESTART_WAIT, TAKEOVER_GAP_MAX};
pub use health::{Health, RoleFailures};
pub use leadership::{Leadership, Lease};
pub use local_data::LocalData;
pub use local_instance::LocalInstance;
pub use locations::LocationLoss;
pub use membership::Membership;
pub use pauses::Pauses;
use pgfo_events::prelude::*;
use pgfo_events::{
    Announcement, Answer, Capabilities, Fencing, FlushedMark, Heartbeat, MemberId, PauseId, PostgresState,
    ProbeReport, ProcessIdentity, Readiness, Refusal, Settings, Term, Verdict,
};
use pgfo_replay::{Seq, WallNanos};
pub use primary_status::PrimaryStatus;
pub use quorum_commit::{LossRisk, QuorumCommit};
use reach::LocalReach;
use serde::{Deserialize, Serialize};
pub use serving::{NoRestart, Unserved};
pub(crate) use switchover::{BegunSwitchover, RefusedSwitchover, SWITCHOVER_MAX, Stop};
pub use voting::{Freeze, Promise, Vote, Voting};
pub use winners::Winners;

/// A heartbeat older than this many intervals is stale.
const HEARTBEAT_FRESH_INTERVALS: u64 = 3;

/// After a failed or vetoed promotion, this member does not run for election for this many retry intervals, so that the other
/// members go first.
const FAILED_PROMOTION_RETRIES: u64 = 15;
/// The other members may be unable to win, so the pause is an outage.
const FAILED_PROMOTION_PAUSE_NANOS_MAX: u64 = 15_000_000_000;

/// The maximum number of announcements to keep. A standby that missed that many failovers needs a new base backup anyway.
const HISTORY_MAX: usize = 64;

/// The local PostgreSQL, as last seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Local {
    /// Whether a postmaster is running, or `None` if that is not known yet.
    pub runs: Option<bool>,
    /// Whether `standby.signal` was seen or left by a fence.
    pub sealed: bool,
    pub report: Option<ProbeReport>,
    /// The last answer, kept while its postmaster is alive.
    pub answer: Option<Answer>,
    /// The start time of the postmaster under which a WAL receiver was seen (E4).
    pub receiver_ran_in: Option<i64>,
    /// The start time of the last postmaster seen. It is kept after that postmaster exits.
    pub last_started: i64,
    /// Whether a postmaster exited and another was seen since the current fence began. That fence's completion says nothing
    /// about the new postmaster.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub started_since_fence: bool,
    /// The member from which the WAL receiver was last seen streaming (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<MemberId>,
    /// Since when new sessions have failed, and the last failure (I4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_failure: Option<(BootNanos, pgfo_events::SessionFailure)>,
    /// When this process last ordered an automatic restart, and how long the next one has to wait (I4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted: Option<(BootNanos, Nanos)>,
    /// The start time of the postmaster whose tenure a later winner ended before this process had its first answer (L8).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<i64>,
}

/// The last known state of a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub connected: bool,
    /// The peer's process, as identified in its handshake.
    pub process: Option<ProcessIdentity>,
    pub heartbeat: Option<Arc<Heartbeat>>,
    pub heard_at: BootNanos,
    /// The peer's last verdict, and the term that it refers to.
    pub verdict: Option<(Term, Verdict)>,
    /// How far the peer reported its log to be flushed. It is kept across restarts.
    pub flushed: FlushedMark,
    /// The findings of the peer's readiness checks, as reported over the current connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "foreseen")]
    pub readiness: Option<Arc<Readiness>>,
    /// When the current connection was made.
    #[serde(default, skip_serializing_if = "crate::layout::is_default")]
    pub connected_at: BootNanos,
    /// The capabilities of the connected process; `None` without a connection, and in logs that do not record them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Capabilities>,
}

/// One member's knowledge of itself and the cluster, grouped by subject. `stored` defines its layout in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "stored::Stored", into = "stored::Stored")]
pub struct MemberView {
    pub settings: Settings,
    pub process: ProcessIdentity,
    /// The stamp of the last record.
    pub now: BootNanos,
    pub started_at: BootNanos,
    /// How far the log is flushed.
    pub flushed: Seq,
    /// The revision of the decision code that currently writes the log. It decides which [`Change`]s apply.
    pub revision: Revision,
    pub local: Local,
    /// Peers, in membership order; this member's own entry stays empty.
    pub peers: Vec<Peer>,
    /// The state of a forced adoption, and whether the local data was replaced (O1 to O3).
    pub adoption: Adoption,
    pub health: Health,
    pub membership: Membership,
    pub voting: Voting,
    pub winners: Winners,
    pub primary_status: PrimaryStatus,
    pub leadership: Leadership,
    pub pauses: Pauses,
    pub instance: LocalInstance,
    pub data: LocalData,
    pub quorum_commit: QuorumCommit,
    pub reach: LocalReach,
    pub elections: Elections,
    pub disturbances: Disturbances,
}

impl MemberView {
    /// Creates the view of a member with an empty log.
    pub fn new(settings: Settings) -> Self {
        let members = settings.members.len();
        Self {
            settings,
            process: ProcessIdentity::default(),
            now: BootNanos(0),
            started_at: BootNanos(0),
            flushed: Seq(0),
            revision: Revision::CURRENT,
            local: Local::default(),
            peers: vec![Peer::default(); members],
            adoption: Adoption::default(),
            health: Health::default(),
            membership: Membership::default(),
            voting: Voting::default(),
            winners: Winners::default(),
            primary_status: PrimaryStatus::default(),
            leadership: Leadership::default(),
            pauses: Pauses::default(),
            instance: LocalInstance::default(),
            data: LocalData::default(),
            quorum_commit: QuorumCommit::default(),
            reach: LocalReach::default(),
            elections: Elections::default(),
            disturbances: Disturbances::default(),
        }
    }

    // ---- queries --------------------------------------------------------------------------

    /// Returns the instant `length` from now.
    pub fn after(&self, length: Nanos) -> BootNanos {
        self.now.plus_nanos(length.0)
    }

    /// Returns this member's number.
    pub fn me(&self) -> MemberId {
        self.settings.me
    }

    /// Returns the findings of a member's readiness checks, if that member has run and reported them.
    pub fn readiness_of(&self, member: MemberId) -> Option<&Readiness> {
        if member == self.me() {
            return self.health.readiness.as_deref();
        }
        // A removed member may still run, and takes no part in a failover.
        self.peers.get(usize::from(member.0))?.readiness.as_deref().filter(|_| !self.has_left(member))
    }

    /// Returns the newest known winner.
    pub fn announced(&self) -> Option<&Announcement> {
        self.winners.history.last()
    }

    /// Returns the newest winner that may be reported to other members. This member's own announcement is not reported while a
    /// crash could still undo it (E8).
    pub fn reportable_winner(&self) -> Option<&Announcement> {
        let kept = |a: &&Announcement| a.primary != self.me() || self.winners.announced_at <= self.flushed;
        match self.winners.history.last() {
            Some(newest) if kept(&newest) => Some(newest),
            Some(newest) => self.winners.history.iter().rev().find(|a| a.term < newest.term),
            None => None,
        }
    }

    /// Returns whether a quorum has agreed to pause the cluster for this member as its primary, so that no fence is needed
    /// (M3). A pause does not protect a copy of the primary (M7).
    pub fn pause_protects(&self) -> bool {
        let confirmed = |p| self.pauses.pause_confirmed == Some(p) || planted(Plant::PauseUnconfirmed);
        self.pauses.paused.is_some_and(|p| p.primary == self.me() && confirmed(p)) && !self.is_copy()
    }

    /// Returns whether the pause that this member holds is an operator's pause (M5). Such a pause ends when the operator
    /// resumes or when it expires, whatever happens to PostgreSQL.
    pub fn holds_planned_pause(&self) -> bool {
        let planned = self.pauses.planned_pause.as_ref().map(|p| p.pause);
        planned.is_some() && planned == self.pauses.paused
    }

    /// Returns the pause that this member knows of: one that it holds, one that it cannot hold because it is not a voter, or
    /// one that other members hold.
    pub fn pause_known(&self) -> Option<PauseId> {
        let heard = || self.settings.others().find_map(|m| self.heartbeat(m)?.paused);
        self.pauses.paused.or_else(|| self.pauses.planned_pause.as_ref().map(|p| p.pause)).or_else(heard)
    }

    /// Returns whether the local primary is currently under the operator's control (M5).
    pub fn hands_off(&self) -> bool {
        self.holds_planned_pause() && self.pause_protects()
    }

    /// Returns how long ago the operator's pause expired (M5). The wall clock may be changed during a pause, so it is used only
    /// if the host has rebooted.
    pub fn planned_pause_over_for(&self, wall: WallNanos) -> Option<Nanos> {
        let planned = self.pauses.planned_pause.as_ref()?;
        let length = planned.until.0.saturating_sub(planned.since.0).max(0).unsigned_abs();
        let over = match self.pauses.planned_at {
            BootNanos(0) => u64::try_from(wall.0.saturating_sub(planned.until.0)).ok(),
            at => self.now.nanos_since(at).checked_sub(length),
        };
        over.map(Nanos)
    }

    /// Returns the number for the next pause. The numbers increase within this member's log, also across restarts.
    pub fn next_pause_number(&self, at_least: u64) -> u64 {
        let known = [self.pauses.paused, self.pauses.resumed, self.pauses.pause_confirmed];
        let highest = known.into_iter().flatten().map(|p| p.number).max();
        highest.map_or(at_least, |n| n.max(at_least)).saturating_add(1)
    }

    /// Returns the newest winner's term, or 0 if no winner is known.
    pub fn announced_term(&self) -> Term {
        self.announced().map_or(Term(0), |a| a.term)
    }

    pub fn primary(&self) -> Option<MemberId> {
        self.announced().map(|a| a.primary)
    }

    /// Returns the highest term in which this member voted, froze, or knows a winner.
    pub fn term_seen(&self) -> Term {
        self.voting
            .voted
            .map_or(Term(0), |v| v.ask.term)
            .max(self.voting.term_frozen)
            .max(self.announced_term())
    }

    /// Returns the highest term that this member has seen or that a peer reports having seen.
    pub fn term_heard(&self) -> Term {
        let peers = self.peers.iter().filter_map(|p| p.heartbeat.as_ref()).map(|h| h.term_seen).max();
        self.term_seen().max(peers.unwrap_or(Term(0)))
    }

    /// Returns whether leases are used at all (L10).
    pub fn leases(&self) -> bool {
        self.settings.fencing != Fencing::Off
    }

    /// Returns whether this member holds a lease that is valid now.
    pub fn lease_is_valid(&self) -> bool {
        match (self.leadership.tenure, self.leadership.lease) {
            (Some(_), _) if !self.leases() => true,
            (Some(term), Some(lease)) => {
                lease.term == term && self.now < lease.until && self.suspended().is_none()
            }
            (_, None) | (None, _) => false,
        }
    }

    /// If no primary was ever announced, checks that no PostgreSQL instance except that of `but` accepts writes. No lease would
    /// bound such an instance, and no verdict would cover it (E10). The state of each instance is known only from its own
    /// daemon.
    pub fn no_unled_writer_but(&self, but: MemberId) -> Result<(), Refusal> {
        if self.announced().is_some() {
            return Ok(());
        }
        let reported = |m: MemberId| match m == self.me() {
            true => self.postgres_state(),
            false => self.heartbeat(m).and_then(|h| h.postgres),
        };
        let mut others = self.settings.ids().filter(|m| *m != but && !self.settings.is_witness(*m));
        if others.clone().any(|m| reported(m).is_some_and(|p| p.in_recovery == Some(false))) {
            return Err(Refusal::SeesPrimary(Verdict::Reachable));
        }
        // D3: "not checked yet" and "starting up" do not mean "not running".
        let unknown = |m: &MemberId| reported(*m).is_none_or(|p| p.alive && p.in_recovery.is_none());
        match others.find(|m| !planted(Plant::UnseenIsGone) && unknown(m)) {
            Some(member) if member != self.me() && self.heartbeat(member).is_none() => {
                Err(Refusal::MemberUnreachable { member })
            }
            Some(member) => Err(Refusal::PostgresUnknown { member }),
            None => Ok(()),
        }
    }

    /// Returns whether a change is part of the rules that currently write the log.
    pub const fn applies(&self, change: Change) -> bool {
        self.revision.applies(change)
    }

    /// Returns whether an instance that this member may have reported as stopped accepts writes before the first adoption.
    pub(crate) fn has_returned_unled(&self) -> bool {
        self.announced().is_none()
            && self.is_writable()
            && (self.local.started_since_fence || self.is_unidentified())
    }

    /// Returns a peer's heartbeat, if the peer is connected and the heartbeat is recent.
    pub fn heartbeat(&self, member: MemberId) -> Option<&Heartbeat> {
        let peer = self.peer(member)?;
        peer.heartbeat.as_deref().filter(|_| self.is_recent(peer))
    }

    /// Returns whether a peer is connected, and was heard within its last few heartbeat intervals.
    fn is_recent(&self, peer: &Peer) -> bool {
        peer.connected
            && self.now.nanos_since(peer.heard_at) <= HEARTBEAT_FRESH_INTERVALS * self.interval_of(peer).0
    }

    /// Returns a peer's heartbeat interval, or this member's if that is longer.
    pub fn interval_of(&self, peer: &Peer) -> Nanos {
        peer.heartbeat
            .as_ref()
            .map_or(Nanos(0), |heartbeat| heartbeat.interval())
            .max(self.settings.heartbeat_interval)
    }

    /// Returns the interval as this member's heartbeats name it.
    pub(crate) fn named_interval_ms(&self) -> u32 {
        let own = self.settings.heartbeat_interval;
        if own == Heartbeat::USUAL_INTERVAL { 0 } else { u32::try_from(own.as_millis()).unwrap_or(u32::MAX) }
    }

    /// Returns whether a heartbeat from a member has arrived since this process started. The heartbeat reports how far that
    /// member remembers this log to be flushed (M1).
    pub fn heard_from(&self, member: MemberId) -> bool {
        member == self.me() || self.peer(member).is_some_and(|p| p.heartbeat.is_some())
    }

    pub fn peer(&self, member: MemberId) -> Option<&Peer> {
        self.peers.get(usize::from(member.0))
    }

    /// Returns whether a member's daemon is reachable: it is this daemon, or it is connected.
    pub fn reaches(&self, member: MemberId) -> bool {
        member == self.me() || self.peer(member).is_some_and(|p| p.connected)
    }

    /// Returns the cluster's system identifier, once a primary was announced.
    pub fn system_id(&self) -> Option<pgfo_events::SystemId> {
        self.announced().map(|a| a.system_id)
    }

    /// Returns whether the daemon can confirm that the local PostgreSQL instance is alive, although the instance may not answer
    /// every client (D2).
    pub fn confirms_alive(&self) -> bool {
        let is_slow = self.primary() == Some(self.me())
            && self.primary_unanswered_for().is_some()
            && !self.primary_status.verdict.is_down();
        self.local.runs == Some(true)
            && (is_slow
                || matches!(self.local.report, Some(ProbeReport::Answered(_) | ProbeReport::Alive(_))))
    }

    /// Returns the state of the local PostgreSQL instance for heartbeats, or `None` while nothing is known about it. An
    /// instance that is known to be stopped is reported as stopped.
    pub fn postgres_state(&self) -> Option<PostgresState> {
        if !self.settings.has_postgres() {
            return None;
        }
        let answer = self.answer();
        let known = answer.is_some() || self.confirms_alive() || self.local.runs == Some(false);
        if !known && !planted(Plant::UnseenIsGone) {
            return None;
        }
        Some(PostgresState {
            alive: self.confirms_alive(),
            in_recovery: answer.map(|a| a.in_recovery),
            sealed: self.local.sealed,
            streaming: answer.is_some_and(|a| a.streaming),
            system_id: answer.map(|a| a.system_id),
            timeline: answer.and_then(|a| a.timeline).or(self.lineage().map(|l| l.timeline)),
            received: answer.and_then(|a| a.received),
            replayed: answer.and_then(|a| a.replayed),
        })
    }
}
