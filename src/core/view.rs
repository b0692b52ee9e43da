//! The view is one member's knowledge, folded from its log. Every role keeps its own copy and reads facts from it. The view
//! decides nothing.
//!
//! Each process start clears the volatile parts (connections, heartbeats, the local PostgreSQL instance). It keeps the binding
//! parts (votes, promises, rosters, announcements).

mod adoption;
mod copies;
mod earlier_position;
mod folding;
mod former_primary;
mod identity;
mod lines;
mod losses;
mod members;
mod projection;
mod serving;
mod standing;
mod successor;

use crate::core::{BootNanos, Nanos, Plant, planted};
use crate::events::loss::LostCommits;
use crate::events::{
    Announcement, Answer, BootId, Fencing, FlushedMark, Foresight, FreezeOutcome, Heartbeat, LeaseAsk,
    Lineage, ListedRoster, Lsn, MemberId, PauseId, PlannedPause, PostgresIdentity, PostgresState,
    ProbeReport, ProcessIdentity, Refusal, Roster, Settings, Term, Verdict,
};
use crate::prelude::*;
pub use adoption::Adoption;
use alloc::sync::Arc;
use earlier_position::PrimarySamples;
use former_primary::Outage;
pub use former_primary::{RESTART_WAIT, TAKEOVER_GAP_MAX};
use pgfo_replay::{Seq, WallNanos};
use serde::{Deserialize, Serialize};
pub use serving::Unserved;
pub(crate) use successor::{GivingOver, NotGivenOver, Stop};

/// A heartbeat older than this many intervals is stale.
const HEARTBEAT_FRESH_INTERVALS: u64 = 3;

/// After a failed or vetoed promotion, this member does not run for election for this many retry intervals, so that the other
/// members go first.
const FAILED_PROMOTION_RETRIES: u64 = 15;

/// The maximum number of announcements to keep. A standby that missed that many failovers needs a new base backup anyway.
const HISTORY_MAX: usize = 64;

/// The vote in the highest term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    pub candidate: MemberId,
    pub ask: LeaseAsk,
}

/// The current promise not to vote for another member (L1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    pub holder: MemberId,
    pub term: Term,
    pub number: u64,
    pub until: BootNanos,
}

/// The freeze promise and its observed outcome (E2).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Freeze {
    /// The standby may attach only to a winner of this term or a later one.
    pub term: Term,
    pub candidate: MemberId,
    pub nonce: u64,
    /// `None` while the freeze is in progress.
    pub outcome: Option<FreezeOutcome>,
}

/// The lease this member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    pub term: Term,
    pub until: BootNanos,
}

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
    pub foreseen: Option<Arc<Foresight>>,
    /// When the current connection was made.
    #[serde(default, skip_serializing_if = "never")]
    pub connected_at: BootNanos,
}

/// How often the roles of one process failed and were rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleFailures {
    /// The number of the role that failed last.
    pub role: u8,
    /// The number of failures of all roles.
    pub count: u32,
    /// The time of the last failure.
    pub last_at: BootNanos,
}

/// One member's knowledge of itself and the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub settings: Settings,
    pub process: ProcessIdentity,
    /// The stamp of the last record.
    pub now: BootNanos,
    pub started_at: BootNanos,
    /// How far the log is flushed.
    pub flushed: Seq,
    /// Whether the log cannot be written.
    pub log_stalled: bool,
    /// Whether a role is quarantined.
    pub quarantined: bool,
    /// How often this process's roles failed, if any did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_failures: Option<RoleFailures>,
    /// Since when the guard has not answered, although one should be running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unguarded_since: Option<BootNanos>,
    /// Whether this log was rolled back or lost (M1).
    pub forgetful: bool,
    pub roster: Roster,
    /// All known winners, ordered by term.
    pub history: Vec<Announcement>,
    /// The verdict about the newest winner.
    pub verdict: Verdict,
    /// The probe report behind the verdict. No rule reads it, but checkpoints contain it.
    pub evidence: Option<ProbeReport>,
    pub voted: Option<Vote>,
    /// The highest freeze promise. It is cleared once the standby follows a winner of that term or a later one.
    pub freeze: Option<Freeze>,
    /// The highest term of any freeze promise. It is never cleared.
    pub term_frozen: Term,
    pub promise: Option<Promise>,
    /// The boot of the holder's host that the promise was made to (I6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promised_boot: Option<BootId>,
    /// Whether a peer refused this process as a copy of the member (I5).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub duplicate: bool,
    /// The record of the last grant or vote that had to be flushed. Until that record is known to be flushed, every grant must
    /// be flushed too, because a renewal must not overtake the promise that it renews (L5).
    pub bound_at: Seq,
    /// The record of the last winner that was learned or announced. A grant to that winner must be flushed together with this
    /// record (L5).
    pub winner_at: Seq,
    /// The record of this member's last announcement. No other member is notified of it before it is flushed (E8).
    pub announced_at: Seq,
    /// The revision of the decision code that currently writes the log. Later revisions fold some records differently.
    pub revision: u32,
    /// The last roster that this member accepted for a proposer (M1).
    pub roster_agreed: Option<Roster>,
    /// The members that came with the roster in force, or `None` if the members in the configurations apply (M6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<Arc<ListedRoster>>,
    /// The members that came with the last roster that was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_agreed: Option<Arc<ListedRoster>>,
    /// The edition of the settled list in this member's file, while that is newer than what the log has in force (M10).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_edition: Option<u32>,
    /// How long a newly registered log must stay silent, because it may have forgotten a promise of this length (M1).
    pub silence_owed: Nanos,
    /// Every term up to this one was released or superseded (L8).
    pub released: Term,
    /// The longest promise that was ever requested (L4).
    pub promise_longest: Nanos,
    /// Before this instant, the member neither votes for nor grants to a member other than the holder of its promise (L4).
    pub silent_until: BootNanos,
    pub paused: Option<PauseId>,
    /// This member's own pause that a quorum agreed to. Only such a pause protects the primary (M3).
    pub pause_confirmed: Option<PauseId>,
    /// The last pause that ended.
    pub resumed: Option<PauseId>,
    /// The timeline history of the local data.
    pub lineage: Option<Lineage>,
    /// The winner to which this member last attached the local PostgreSQL instance. The instance's newer timelines come from
    /// that winner (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attached: Option<Term>,
    /// When the local PostgreSQL last answered.
    #[serde(default, skip_serializing_if = "never")]
    pub answered_at: BootNanos,
    /// Since when this process has run without stalling. Observations from before and right after a stall may be of any age.
    #[serde(default, skip_serializing_if = "never")]
    pub awake_since: BootNanos,
    /// When a WAL receiver was last known to have run until a freeze stopped it. Only in that case does the receiver's source
    /// identify the timeline history of the frozen data (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streamed_until_frozen: Option<BootNanos>,
    /// Whether the last record reported a completed freeze.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub just_frozen: bool,
    /// The local data was seen to have diverged from the announced history, whatever its timeline number (E3).
    pub strayed: bool,
    /// Why the local data belongs to another history, as a comparison with the primary's WAL found (R3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_history: Option<String>,
    /// The last promotion that was ordered here.
    pub promotion_ordered: Option<Term>,
    /// When the last promotion failed here.
    pub promotion_failed_at: Option<BootNanos>,
    /// The term in which this member is the primary, from winning the term until releasing it.
    pub tenure: Option<Term>,
    /// The lease that this member holds.
    pub lease: Option<Lease>,
    pub local: Local,
    /// Peers, in membership order; this member's own entry stays empty.
    pub peers: Vec<Peer>,
    /// The highest reported position of the primary, and its term.
    pub primary_lsn: Option<(Term, Lsn)>,
    /// The local standby's last answer, kept after the standby stops. It shows the WAL that may be lost with the standby (E7).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_answer: Option<Answer>,
    /// Since when the local PostgreSQL instance has been alive without serving as a primary, and in what state (I4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved: Option<Unserved>,
    /// The findings of this process's readiness checks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreseen: Option<Arc<Foresight>>,
    /// The identity of the locally answering PostgreSQL instance, if it was not verified to be the instance that would be
    /// fenced (I1).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stranger: Option<PostgresIdentity>,
    /// When a previously unidentified PostgreSQL instance was identified.
    #[serde(default, skip_serializing_if = "never")]
    pub shown_at: BootNanos,
    /// The unit of a service manager that the local PostgreSQL runs in, or last ran in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Why the local PostgreSQL instance could not be started again. It is cleared when the instance answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_trouble: Option<String>,
    /// When this member was last fenced because its lease expired. The other members could not reach it, and its data may be
    /// the newest (E12).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off_at: Option<BootNanos>,
    /// The end of the WAL of a killed or crashed PostgreSQL instance, read when it was last found stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_at: Option<Lsn>,
    /// The outage of the local PostgreSQL, while this member is the announced primary (E14).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    /// Recent samples of the primary's position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_samples: Option<PrimarySamples>,
    /// The last switchover that the newest primary began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub giving_over: Option<GivingOver>,
    /// The last switchover that was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_given_over: Option<NotGivenOver>,
    /// The last pause that an operator requested, until it ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_pause: Option<Arc<PlannedPause>>,
    /// When that pause was planned or last changed. 0 means before this boot.
    #[serde(default, skip_serializing_if = "never")]
    pub planned_at: BootNanos,
    /// The latest commit timestamp that an elected primary can have written into the local WAL (R4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub elected_until: Option<WallNanos>,
    /// The commits that the cluster lost, as far as this member knows (R5).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<LostCommits>,
    /// The state of a forced adoption, and whether the local data was replaced (O1 to O3).
    #[serde(default, skip_serializing_if = "Adoption::is_default")]
    pub adoption: Adoption,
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
            log_stalled: false,
            quarantined: false,
            role_failures: None,
            unguarded_since: None,
            forgetful: false,
            roster: Roster::default(),
            history: Vec::new(),
            verdict: Verdict::Unknown,
            evidence: None,
            voted: None,
            freeze: None,
            term_frozen: Term(0),
            promise: None,
            promised_boot: None,
            duplicate: false,
            bound_at: Seq(0),
            winner_at: Seq(0),
            announced_at: Seq(0),
            revision: 0,
            roster_agreed: None,
            listed: None,
            listed_agreed: None,
            kept_edition: None,
            silence_owed: Nanos(0),
            released: Term(0),
            promise_longest: Nanos(0),
            silent_until: BootNanos(0),
            paused: None,
            pause_confirmed: None,
            resumed: None,
            lineage: None,
            attached: None,
            answered_at: BootNanos(0),
            awake_since: BootNanos(0),
            streamed_until_frozen: None,
            just_frozen: false,
            strayed: false,
            foreign_history: None,
            promotion_ordered: None,
            promotion_failed_at: None,
            tenure: None,
            lease: None,
            local: Local::default(),
            peers: vec![Peer::default(); members],
            primary_lsn: None,
            last_answer: None,
            unserved: None,
            foreseen: None,
            stranger: None,
            shown_at: BootNanos(0),
            unit: None,
            start_trouble: None,
            cut_off_at: None,
            left_at: None,
            outage: None,
            primary_samples: None,
            giving_over: None,
            not_given_over: None,
            planned_pause: None,
            planned_at: BootNanos(0),
            elected_until: None,
            losses: Vec::new(),
            adoption: Adoption::default(),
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
    pub fn foreseen_by(&self, member: MemberId) -> Option<&Foresight> {
        if member == self.me() {
            return self.foreseen.as_deref();
        }
        // A removed member may still run, and takes no part in a failover.
        self.peers.get(usize::from(member.0))?.foreseen.as_deref().filter(|_| !self.has_left(member))
    }

    /// Returns the newest known winner.
    pub fn announced(&self) -> Option<&Announcement> {
        self.history.last()
    }

    /// Returns the newest winner that may be reported to other members. This member's own announcement is not reported while a
    /// crash could still undo it (E8).
    pub fn told(&self) -> Option<&Announcement> {
        let kept = |a: &&Announcement| a.primary != self.me() || self.announced_at <= self.flushed;
        match self.history.last() {
            Some(newest) if kept(&newest) => Some(newest),
            Some(newest) => self.history.iter().rev().find(|a| a.term < newest.term),
            None => None,
        }
    }

    /// Returns whether a quorum has agreed to pause the cluster for this member as its primary, so that no fence is needed
    /// (M3). A pause does not protect a copy of the primary (M7).
    pub fn pause_protects(&self) -> bool {
        let confirmed = |p| self.pause_confirmed == Some(p) || planted(Plant::PauseUnconfirmed);
        self.paused.is_some_and(|p| p.primary == self.me() && confirmed(p)) && !self.is_copy()
    }

    /// Returns whether the pause that this member holds is an operator's pause (M5). Such a pause ends when the operator
    /// resumes or when it expires, whatever happens to PostgreSQL.
    pub fn holds_planned_pause(&self) -> bool {
        let planned = self.planned_pause.as_ref().map(|p| p.pause);
        planned.is_some() && planned == self.paused
    }

    /// Returns the pause that this member knows of: one that it holds, one that it cannot hold because it is not a voter, or
    /// one that other members hold.
    pub fn pause_known(&self) -> Option<PauseId> {
        let heard = || self.settings.others().find_map(|m| self.heartbeat(m)?.paused);
        self.paused.or_else(|| self.planned_pause.as_ref().map(|p| p.pause)).or_else(heard)
    }

    /// Returns whether the local primary is currently under the operator's control (M5).
    pub fn hands_off(&self) -> bool {
        self.holds_planned_pause() && self.pause_protects()
    }

    /// Returns how long ago the operator's pause expired (M5). The wall clock may be changed during a pause, so it is used only
    /// if the host has rebooted.
    pub fn planned_pause_over_for(&self, wall: WallNanos) -> Option<Nanos> {
        let planned = self.planned_pause.as_ref()?;
        let length = planned.until.0.saturating_sub(planned.since.0).max(0).unsigned_abs();
        let over = match self.planned_at {
            BootNanos(0) => u64::try_from(wall.0.saturating_sub(planned.until.0)).ok(),
            at => self.now.nanos_since(at).checked_sub(length),
        };
        over.map(Nanos)
    }

    /// Returns the number for the next pause. The numbers increase within this member's log, also across restarts.
    pub fn next_pause_number(&self, at_least: u64) -> u64 {
        let known = [self.paused, self.resumed, self.pause_confirmed];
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
        self.voted.map_or(Term(0), |v| v.ask.term).max(self.term_frozen).max(self.announced_term())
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
    pub fn lease_stands(&self) -> bool {
        match (self.tenure, self.lease) {
            (Some(_), _) if !self.leases() => true,
            (Some(term), Some(lease)) => lease.term == term && self.now < lease.until,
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
        let told = |m: MemberId| match m == self.me() {
            true => self.postgres_state(),
            false => self.heartbeat(m).and_then(|h| h.postgres),
        };
        let mut others = self.settings.ids().filter(|m| *m != but && !self.settings.is_witness(*m));
        if others.clone().any(|m| told(m).is_some_and(|p| p.in_recovery == Some(false))) {
            return Err(Refusal::SeesPrimary(Verdict::Reachable));
        }
        // D3: "not checked yet" and "starting up" do not mean "not running".
        let unknown = |m: &MemberId| told(*m).is_none_or(|p| p.alive && p.in_recovery.is_none());
        match others.find(|m| !planted(Plant::UnseenIsGone) && unknown(m)) {
            Some(member) if member != self.me() && self.heartbeat(member).is_none() => {
                Err(Refusal::MemberUnheard { member })
            }
            Some(member) => Err(Refusal::PostgresUnknown { member }),
            None => Ok(()),
        }
    }

    /// Returns a peer's heartbeat, if the peer is connected and the heartbeat is recent.
    pub fn heartbeat(&self, member: MemberId) -> Option<&Heartbeat> {
        let peer = self.peer(member)?;
        let oldest = HEARTBEAT_FRESH_INTERVALS * self.settings.heartbeat_interval.0;
        if !peer.connected || self.now.nanos_since(peer.heard_at) > oldest {
            return None;
        }
        peer.heartbeat.as_deref()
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
    pub fn system_id(&self) -> Option<crate::events::SystemId> {
        self.announced().map(|a| a.system_id)
    }

    /// Returns whether the daemon can confirm that the local PostgreSQL instance is alive, although the instance may not answer
    /// every client (D2).
    pub fn vouches(&self) -> bool {
        self.local.runs == Some(true)
            && matches!(self.local.report, Some(ProbeReport::Answered(_) | ProbeReport::Alive(_)))
    }

    /// Returns the state of the local PostgreSQL instance for heartbeats, or `None` while nothing is known about it. An
    /// instance that is known to be stopped is reported as stopped.
    pub fn postgres_state(&self) -> Option<PostgresState> {
        if !self.settings.has_postgres() {
            return None;
        }
        let answer = self.answer();
        let known = answer.is_some() || self.vouches() || self.local.runs == Some(false);
        if !known && !planted(Plant::UnseenIsGone) {
            return None;
        }
        Some(PostgresState {
            alive: self.vouches(),
            in_recovery: answer.map(|a| a.in_recovery),
            sealed: self.local.sealed,
            streaming: answer.is_some_and(|a| a.streaming),
            system_id: answer.map(|a| a.system_id),
            timeline: answer.and_then(|a| a.timeline).or(self.lineage.map(|l| l.timeline)),
            received: answer.and_then(|a| a.received),
            replayed: answer.and_then(|a| a.replayed),
        })
    }
}

fn never(at: &BootNanos) -> bool {
    at.0 == 0
}
