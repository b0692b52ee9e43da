//! The view: what one member knows, folded from its log. Every role keeps its own copy and reads
//! facts from it; it decides nothing.
//!
//! Volatile parts (connections, heartbeats, the local PostgreSQL) are emptied by each process start;
//! binding parts (votes, promises, rosters, announcements) are not.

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

/// Heartbeats older than this many intervals tell nothing of the present.
const HEARTBEAT_FRESH_INTERVALS: u64 = 3;

/// After a promotion that failed or was vetoed, this member does not stand for this many retries:
/// the others go first.
const FAILED_PROMOTION_RETRIES: u64 = 15;

/// More announcements than this are not kept: a standby that missed so many failovers needs a new
/// base backup anyway.
const HISTORY_MAX: usize = 64;

/// The highest vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    pub candidate: MemberId,
    pub ask: LeaseAsk,
}

/// The standing promise not to vote for another (L1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Promise {
    pub holder: MemberId,
    pub term: Term,
    pub number: u64,
    pub until: BootNanos,
}

/// The freeze promise and what was observed of it (E2).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Freeze {
    /// For a winner of this term or above.
    pub term: Term,
    pub candidate: MemberId,
    pub nonce: u64,
    /// `None` while it is under way.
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
    /// Whether a postmaster runs; `None`: not known yet.
    pub runs: Option<bool>,
    /// Whether `standby.signal` was seen or left by a fence.
    pub sealed: bool,
    pub report: Option<ProbeReport>,
    /// The last answer, while its postmaster lives.
    pub answer: Option<Answer>,
    /// The postmaster start in which a WAL receiver was seen (E4).
    pub receiver_ran_in: Option<i64>,
    /// The postmaster start that was last seen, also after its end.
    pub last_started: i64,
    /// Whether a postmaster ended and another was seen since the fence began that is under way: that one's end is not of
    /// this fence.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub started_since_fence: bool,
    /// Whose PostgreSQL its WAL receiver was last seen to stream from (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender: Option<MemberId>,
}

/// A peer, as last heard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub connected: bool,
    /// Its process, as its handshake named it.
    pub process: Option<ProcessIdentity>,
    pub heartbeat: Option<Arc<Heartbeat>>,
    pub heard_at: BootNanos,
    /// Its last verdict, and about which term.
    pub verdict: Option<(Term, Verdict)>,
    /// How far its log was flushed, as heard; kept across restarts.
    pub flushed: FlushedMark,
    /// What a failover would stumble over at its place, as it said over the connection that stands.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreseen: Option<Arc<Foresight>>,
    /// When the current connection was made.
    #[serde(default, skip_serializing_if = "never")]
    pub connected_at: BootNanos,
}

/// How often the roles of one process failed, and were rebuilt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleFailures {
    /// The number of the role that failed last.
    pub role: u8,
    /// How often any of them did.
    pub count: u32,
    /// When the last one did.
    pub last_at: BootNanos,
}

/// What one member knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub settings: Settings,
    pub process: ProcessIdentity,
    /// The stamp of the last record.
    pub now: BootNanos,
    pub started_at: BootNanos,
    /// How far the log is flushed.
    pub flushed: Seq,
    /// Whether the log can't be written.
    pub log_stalled: bool,
    /// Whether a role is quarantined.
    pub quarantined: bool,
    /// How often this process's roles failed, if any did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_failures: Option<RoleFailures>,
    /// Since when no guard answers, though one should.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unguarded_since: Option<BootNanos>,
    /// Whether this log was rolled back or lost (M1).
    pub forgetful: bool,
    pub roster: Roster,
    /// All winners known, by term.
    pub history: Vec<Announcement>,
    /// The verdict about the newest winner.
    pub verdict: Verdict,
    /// What it was last seen to do. No rule reads it, but a checkpoint has it.
    pub evidence: Option<ProbeReport>,
    pub voted: Option<Vote>,
    /// The highest freeze promise; gone once a winner of its term or above is followed.
    pub freeze: Option<Freeze>,
    /// The highest term of any freeze promise, kept for ever.
    pub term_frozen: Term,
    pub promise: Option<Promise>,
    /// The boot of the holder's host that the promise was made to (I6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promised_boot: Option<BootId>,
    /// Whether a peer refused this process as a copy of the member (I5).
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub duplicate: bool,
    /// The record of the last grant or vote that had to be flushed; until it is known to be, every
    /// grant has to be (L5): a renewal must not overtake the promise it renews.
    pub bound_at: Seq,
    /// The record of the last winner that was learned or announced: a grant to it has to be flushed with
    /// it (L5).
    pub winner_at: Seq,
    /// The record of the last own announcement: nobody is told of it before it is flushed (E8).
    pub announced_at: Seq,
    /// Revision of the deciding code that records now: later revisions fold some things differently.
    pub revision: u32,
    /// The last roster that this member accepted for a proposer (M1).
    pub roster_agreed: Option<Roster>,
    /// The members that came with the roster in force; `None`: those of the configurations (M6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<Arc<ListedRoster>>,
    /// The members that came with the last roster that was accepted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed_agreed: Option<Arc<ListedRoster>>,
    /// The edition of the settled list in this member's file, while that is newer than what the log has in force (M10).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_edition: Option<u32>,
    /// The silence that a log owes that was registered anew: it may have forgotten such a promise (M1).
    pub silence_owed: Nanos,
    /// Every term up to this one was released or superseded (L8).
    pub released: Term,
    /// The longest promise ever asked (L4).
    pub promise_longest: Nanos,
    /// Neither votes nor grants to another before this (L4).
    pub silent_until: BootNanos,
    pub paused: Option<PauseId>,
    /// The own pause that a quorum agreed to: only that one protects (M3).
    pub pause_confirmed: Option<PauseId>,
    /// The last pause that ended.
    pub resumed: Option<PauseId>,
    /// The line of history of the local data.
    pub lineage: Option<Lineage>,
    /// The winner that the local PostgreSQL was last attached to by this member: its newer timelines come from
    /// there (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attached: Option<Term>,
    /// When the local PostgreSQL last answered.
    #[serde(default, skip_serializing_if = "never")]
    pub answered_at: BootNanos,
    /// Since when this process has not stood still: what it is told before and right after is of any age.
    #[serde(default, skip_serializing_if = "never")]
    pub awake_since: BootNanos,
    /// When a receiver was last known to be there until a freeze ended it: only then does who it streamed from tell whose
    /// line the frozen data is on (E3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streamed_until_frozen: Option<BootNanos>,
    /// The last record told of a freeze.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub just_frozen: bool,
    /// The local data was seen to be off the announced history, whatever its timeline's number (E3).
    pub strayed: bool,
    /// Why the local data belongs to another history, as a comparison with the primary's WAL found (R3).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign_history: Option<String>,
    /// The last promotion that was ordered here.
    pub promotion_ordered: Option<Term>,
    /// When the last promotion failed here.
    pub promotion_failed_at: Option<BootNanos>,
    /// The term whose primary this member is, from winning it until its release.
    pub tenure: Option<Term>,
    /// The lease it holds.
    pub lease: Option<Lease>,
    pub local: Local,
    /// Peers, in membership order; this member's own entry stays empty.
    pub peers: Vec<Peer>,
    /// The furthest primary position heard, and in which term.
    pub primary_lsn: Option<(Term, Lsn)>,
    /// What the local standby last said, also after its end: what may be lost with it (E7).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_answer: Option<Answer>,
    /// Since when the local PostgreSQL lives without serving as a primary, and how it does (I4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unserved: Option<Unserved>,
    /// What a failover would stumble over here, as this process found it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreseen: Option<Arc<Foresight>>,
    /// What the PostgreSQL that answers here is, if it was not shown to be the one that would be fenced (I1).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stranger: Option<PostgresIdentity>,
    /// When the PostgreSQL that answers was shown after all, though it had not been before.
    #[serde(default, skip_serializing_if = "never")]
    pub shown_at: BootNanos,
    /// The unit of a service manager that the local PostgreSQL runs in, or last ran in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Why the local PostgreSQL could not be started again, until it answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_trouble: Option<String>,
    /// When this member was last fenced for a lease that ran out: nobody heard it, and its data may be the newest (E12).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut_off_at: Option<BootNanos>,
    /// Where the WAL ended of a PostgreSQL that was killed or crashed, when it was last found not to run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_at: Option<Lsn>,
    /// The outage of the local PostgreSQL, while this member is the announced primary (E14).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    /// Where the primary was a moment ago.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_samples: Option<PrimarySamples>,
    /// The last switchover that the newest primary began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub giving_over: Option<GivingOver>,
    /// The last switchover that was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_given_over: Option<NotGivenOver>,
    /// The pause that an operator asked for last, until it is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planned_pause: Option<Arc<PlannedPause>>,
    /// When that was planned, or planned anew; 0: before this boot.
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
    /// Makes the view of a member without history.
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

    // ---- questions ------------------------------------------------------------------------

    /// Returns the instant that lies so far ahead.
    pub fn after(&self, length: Nanos) -> BootNanos {
        self.now.plus_nanos(length.0)
    }

    /// Returns this member's number.
    pub fn me(&self) -> MemberId {
        self.settings.me
    }

    /// Returns what a failover would stumble over at a member's place, if that one has looked and said so.
    pub fn foreseen_by(&self, member: MemberId) -> Option<&Foresight> {
        if member == self.me() {
            return self.foreseen.as_deref();
        }
        // A removed member may still run, and takes no part in a failover.
        self.peers.get(usize::from(member.0))?.foreseen.as_deref().filter(|_| !self.has_left(member))
    }

    /// Returns the newest winner known.
    pub fn announced(&self) -> Option<&Announcement> {
        self.history.last()
    }

    /// Returns the newest winner that others may be told of: an own announcement that a crash may still
    /// take back is not told (E8).
    pub fn told(&self) -> Option<&Announcement> {
        let kept = |a: &&Announcement| a.primary != self.me() || self.announced_at <= self.flushed;
        match self.history.last() {
            Some(newest) if kept(&newest) => Some(newest),
            Some(newest) => self.history.iter().rev().find(|a| a.term < newest.term),
            None => None,
        }
    }

    /// Returns whether the cluster is paused for this member as its primary, with a quorum's consent:
    /// nobody need fence (M3). A pause does not protect a copy of the primary (M7).
    pub fn pause_protects(&self) -> bool {
        let confirmed = |p| self.pause_confirmed == Some(p) || planted(Plant::PauseUnconfirmed);
        self.paused.is_some_and(|p| p.primary == self.me() && confirmed(p)) && !self.is_copy()
    }

    /// Returns whether the pause that this member holds is an operator's (M5): it ends when he says so, or its time is up,
    /// whatever happens to PostgreSQL.
    pub fn holds_planned_pause(&self) -> bool {
        let planned = self.planned_pause.as_ref().map(|p| p.pause);
        planned.is_some() && planned == self.paused
    }

    /// Returns the pause that this member knows of: its own, one that it can't hold for want of a vote, or one that others wait
    /// in.
    pub fn pause_known(&self) -> Option<PauseId> {
        let heard = || self.settings.others().find_map(|m| self.heartbeat(m)?.paused);
        self.paused.or_else(|| self.planned_pause.as_ref().map(|p| p.pause)).or_else(heard)
    }

    /// Returns whether this member's PostgreSQL, the primary, is the operator's for now (M5).
    pub fn hands_off(&self) -> bool {
        self.holds_planned_pause() && self.pause_protects()
    }

    /// Returns for how long the time of the operator's pause is up (M5). A wall clock may be set meanwhile: it is asked only where
    /// the boot-time clock began anew.
    pub fn planned_pause_over_for(&self, wall: WallNanos) -> Option<Nanos> {
        let planned = self.planned_pause.as_ref()?;
        let length = planned.until.0.saturating_sub(planned.since.0).max(0).unsigned_abs();
        let over = match self.planned_at {
            BootNanos(0) => u64::try_from(wall.0.saturating_sub(planned.until.0)).ok(),
            at => self.now.nanos_since(at).checked_sub(length),
        };
        over.map(Nanos)
    }

    /// Returns the number for the next pause: it grows within this member's log, restarts included.
    pub fn next_pause_number(&self, at_least: u64) -> u64 {
        let known = [self.paused, self.resumed, self.pause_confirmed];
        let highest = known.into_iter().flatten().map(|p| p.number).max();
        highest.map_or(at_least, |n| n.max(at_least)).saturating_add(1)
    }

    /// Returns the newest winner's term, 0 without history.
    pub fn announced_term(&self) -> Term {
        self.announced().map_or(Term(0), |a| a.term)
    }

    pub fn primary(&self) -> Option<MemberId> {
        self.announced().map(|a| a.primary)
    }

    /// Returns the highest term this member voted, froze or knows a winner in.
    pub fn term_seen(&self) -> Term {
        self.voted.map_or(Term(0), |v| v.ask.term).max(self.term_frozen).max(self.announced_term())
    }

    /// Returns the highest term that this member or a peer is heard to have seen.
    pub fn term_heard(&self) -> Term {
        let peers = self.peers.iter().filter_map(|p| p.heartbeat.as_ref()).map(|h| h.term_seen).max();
        self.term_seen().max(peers.unwrap_or(Term(0)))
    }

    /// Returns whether leases are used at all (L10).
    pub fn leases(&self) -> bool {
        self.settings.fencing != Fencing::Off
    }

    /// Returns whether this member holds a lease that stands now.
    pub fn lease_stands(&self) -> bool {
        match (self.tenure, self.lease) {
            (Some(_), _) if !self.leases() => true,
            (Some(term), Some(lease)) => lease.term == term && self.now < lease.until,
            (_, None) | (None, _) => false,
        }
    }

    /// Whether no other PostgreSQL than that of `but` accepts writes though nobody was ever announced: no lease
    /// bounds it, and no verdict is about it (E10). Each is known by the daemon beside it, or not known.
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
        // D3: "not looked at yet" and "starting up" are not "gone".
        let unknown = |m: &MemberId| told(*m).is_none_or(|p| p.alive && p.in_recovery.is_none());
        match others.find(|m| !planted(Plant::UnseenIsGone) && unknown(m)) {
            Some(member) if member != self.me() && self.heartbeat(member).is_none() => {
                Err(Refusal::MemberUnheard { member })
            }
            Some(member) => Err(Refusal::PostgresUnknown { member }),
            None => Ok(()),
        }
    }

    /// Returns a peer's heartbeat, if it is connected and was heard lately.
    pub fn heartbeat(&self, member: MemberId) -> Option<&Heartbeat> {
        let peer = self.peer(member)?;
        let oldest = HEARTBEAT_FRESH_INTERVALS * self.settings.heartbeat_interval.0;
        if !peer.connected || self.now.nanos_since(peer.heard_at) > oldest {
            return None;
        }
        peer.heartbeat.as_deref()
    }

    /// Returns whether a member's heartbeat was heard since this process started: it tells how far the
    /// others remember this log to be flushed (M1).
    pub fn heard_from(&self, member: MemberId) -> bool {
        member == self.me() || self.peer(member).is_some_and(|p| p.heartbeat.is_some())
    }

    pub fn peer(&self, member: MemberId) -> Option<&Peer> {
        self.peers.get(usize::from(member.0))
    }

    /// Returns whether a member's daemon can be told something: this one, or one whose session stands.
    pub fn reaches(&self, member: MemberId) -> bool {
        member == self.me() || self.peer(member).is_some_and(|p| p.connected)
    }

    /// Returns the cluster's system identifier, once a primary was announced.
    pub fn system_id(&self) -> Option<crate::events::SystemId> {
        self.announced().map(|a| a.system_id)
    }

    /// Returns whether the daemon may vouch for the local PostgreSQL: it lives, though it may not
    /// answer everybody (D2).
    pub fn vouches(&self) -> bool {
        self.local.runs == Some(true)
            && matches!(self.local.report, Some(ProbeReport::Answered(_) | ProbeReport::Alive(_)))
    }

    /// Returns the local PostgreSQL as heartbeats tell it: nothing, as long as nothing is known of it. One that is
    /// known not to run is told as such.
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
