//! What members say to each other. Part of the log's format: variants are added at the end only.

use super::facts::{
    Ability, Announcement, FlushedMark, LeaseAsk, ListedRoster, MemberList, NoSwitchover, PauseId, PauseWish,
    PlannedPause, Position, Refusal, Roster, Switchover, Unelectable, Verdict, WentOn,
};
use super::foresight::Foresight;
use super::loss::LostCommits;
use super::rejoin;
use crate::events::{BootId, Incarnation, Lsn, MemberId, SystemId, Term, Timeline};
use crate::prelude::*;
use alloc::sync::Arc;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// What a member tells of itself with every heartbeat. It binds nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The newest announcement it knows.
    pub announced: Option<Announcement>,
    /// Its verdict about that announcement's primary.
    pub verdict: Verdict,
    /// The highest term it voted or froze in.
    pub term_seen: Term,
    pub roster_number: u32,
    pub incarnation: Incarnation,
    /// How far its log is flushed.
    pub flushed: FlushedMark,
    /// How far it has heard each member's log to be flushed, in membership order.
    pub heard_flushed: Vec<FlushedMark>,
    /// Its PostgreSQL, if it has one and its daemon knows something of it.
    pub postgres: Option<PostgresState>,
    /// Whether it could be promoted.
    pub electable: Result<(), Unelectable>,
    pub priority: u32,
    pub able: Ability,
    /// The pause it knows of.
    pub paused: Option<PauseId>,
    /// The last pause it knows to be over.
    pub resumed: Option<PauseId>,
    /// Time left of its lease, if it holds one.
    pub lease_left: Option<Nanos>,
}

/// A member's PostgreSQL as its heartbeat tells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PostgresState {
    /// Whether its postmaster lives and answers, or shows a sign of life: the daemon vouches (D2).
    pub alive: bool,
    /// Whether it is in recovery; `None`: not known while it is alive, else it does not run.
    pub in_recovery: Option<bool>,
    /// Whether `standby.signal` was left by a fence.
    pub sealed: bool,
    /// Whether its WAL receiver streams.
    pub streaming: bool,
    pub system_id: Option<SystemId>,
    pub timeline: Option<Timeline>,
    pub received: Option<Lsn>,
    pub replayed: Option<Lsn>,
}

/// The answer to a pre-vote (E1). It binds nothing and changes no term.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Testimony {
    /// Echo of the asker's process and question.
    pub nonce: u64,
    /// Echo of the question's number.
    pub number: u64,
    /// The term of the announcement the verdict is about.
    pub about: Term,
    pub verdict: Verdict,
    /// The standing promise: to whom, for how long still.
    pub promise: Option<(MemberId, Nanos)>,
    /// Whether it could vote, promises and verdict aside.
    pub able: Ability,
    /// The highest term it voted or froze in.
    pub term_seen: Term,
    /// Its rough position: it only orders candidates.
    pub position: Option<Position>,
    /// Whether it could be promoted.
    pub electable: Result<(), Unelectable>,
    pub priority: u32,
    pub roster_number: u32,
}

/// Why somebody stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CandidacyKind {
    /// The primary is down.
    Failover,
    /// The holder of the lease stands above a higher term (E9).
    Incumbent,
    /// The first primary, found by all members together (E10).
    FirstAdoption,
    /// The operator named a running primary (E10).
    OperatorAdoption,
    /// The operator named a primary, and vouches that nothing is left of the paused one (M3).
    OperatorVouched,
    /// The operator declared the candidate's data to be the cluster's (O1, O2).
    NewHistory,
}

impl CandidacyKind {
    /// Returns whether the operator named the candidate.
    pub const fn is_by_name(self) -> bool {
        matches!(self, Self::OperatorAdoption | Self::OperatorVouched | Self::NewHistory)
    }
}

/// A candidate's request for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoteAsk {
    pub kind: CandidacyKind,
    /// Term, number, duration, sending time, process: a vote is a grant too (E8).
    pub ask: LeaseAsk,
    /// Its frozen position; an incumbent's current one; `None` on a first adoption.
    pub position: Option<Position>,
    pub system_id: SystemId,
    /// On an adoption: the incarnations it heard, to be registered.
    pub roster: Option<Roster>,
    /// A better placed member can't stand and its WAL can't be had: grant at a loss (E7).
    pub accepts_loss: bool,
}

/// A message between members. What is large and rare is boxed: a message is moved several times, and most are small.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    Heartbeat(Arc<Heartbeat>),
    /// Grant me a lease (L1).
    LeaseRequested(LeaseAsk),
    /// Granted; echoes the request.
    LeaseGranted(LeaseAsk),
    /// Refused; echoes the request.
    LeaseRefused(Box<LeaseAsk>, Refusal),
    /// My tenure of this term is over; the last request was this (L8).
    LeaseReleased {
        term: Term,
        last_number: u64,
    },
    /// No process of this primary is left (D3).
    ConfirmedDown {
        term: Term,
        /// The boot of its host.
        boot_id: BootId,
        /// When its postmaster started, microseconds since 1970; 0: not known.
        postmaster_started: i64,
    },
    /// What do you hold of the primary? (E1)
    TestimonyRequested {
        nonce: u64,
        number: u64,
        /// The announced term the question is about.
        about: Term,
    },
    Testified(Box<Testimony>),
    /// Freeze for this term (E2).
    FreezeRequested {
        term: Term,
        nonce: u64,
        /// Number of the candidate's roster.
        roster_number: u32,
    },
    /// Frozen, and this is where I stand; `None`: no PostgreSQL runs here.
    FreezeReported {
        term: Term,
        nonce: u64,
        position: Option<Position>,
        /// Whether this member could be promoted.
        electable: Result<(), Unelectable>,
        priority: u32,
    },
    FreezeRefused {
        term: Term,
        nonce: u64,
        why: Refusal,
    },
    VoteRequested(Box<VoteAsk>),
    /// A vote, and a grant with it; echoes the request.
    VoteGranted(LeaseAsk),
    /// No vote; echoes the request.
    VoteRefused(Box<LeaseAsk>, Refusal),
    /// You are better placed: stand.
    CandidacyYielded {
        /// The term that was given up.
        term: Term,
    },
    PrimaryAnnounced(Announcement),
    /// The roster with a higher number.
    RosterCommitted(Roster),
    /// Accept this roster: it registers a member's new log (M1).
    RosterProposed(Roster),
    /// Accepted, flushed; with the highest term voted in.
    RosterAccepted {
        number: u32,
        /// The highest term voted in.
        voted: Term,
    },
    /// Agree to pause while my daemon is away (L6).
    PauseRequested(PauseId),
    PauseAgreed(PauseId),
    Resumed(PauseId),
    /// The operator asks you to stand (E10).
    AdoptionRequested,
    /// This process's candidacy in this term is over and was not won: promises that came with votes for it
    /// need not be kept.
    CandidacyEnded {
        term: Term,
        nonce: u64,
    },
    /// Grant me a lease, as the announced primary of that term: only who knows that (L5).
    RenewalRequested(LeaseAsk),
    /// This very roster is accepted, flushed; with the highest term voted in (M1).
    RosterAgreed {
        roster: Roster,
        /// The highest term voted in.
        voted: Term,
    },
    /// The operator asks you to stand, and vouches that nothing is left of the paused primary (M3).
    AdoptionVouched,
    /// Tell me all winners so far (E3).
    HistoryRequested,
    /// This is what a failover would stumble over at my place.
    Foreseen(Arc<Foresight>),
    /// The operator asks you, the primary, to give over.
    SwitchoverRequested {
        /// Which primary is meant.
        term: Term,
        /// To whom; `None`: to the best placed standby.
        to: Option<MemberId>,
        /// How long open transactions may take to end.
        drain: Nanos,
    },
    /// I don't give over, though you asked me to.
    SwitchoverRefused(NoSwitchover),
    /// I am about to stop my PostgreSQL: let that member stand first (G4).
    SwitchoverBegun(Switchover),
    /// I go on as the primary.
    SwitchoverGivenUp {
        term: Term,
        why: WentOn,
    },
    /// The operator asks you, the primary, to pause the cluster (M5).
    PauseWished {
        wish: Arc<PauseWish>,
        /// The last pause that the sender knows to be over: one that ended since was what he wished for.
        resumed: Option<PauseId>,
    },
    /// This is what the pause is for that I ask for next, or asked for before.
    PausePlanned(Arc<PlannedPause>),
    /// The operator asks you, the primary, to end that pause.
    ResumeWished(PauseId),
    /// The operator vouches that nothing is left of that pause's primary (M3).
    PauseVouchedOver(PauseId),
    /// The operator asks you to start your PostgreSQL anew.
    RestartWished {
        postmaster_started: i64,
    },
    /// The operator asks you, the primary, for these members (M6).
    MembersWished(Arc<MemberList>),
    /// Accept this roster, and the members that count with it.
    MembersProposed(Arc<ListedRoster>),
    /// This very one is accepted, flushed; with the highest term voted in.
    MembersAgreed {
        listed: Arc<ListedRoster>,
        /// The highest term voted in.
        voted: Term,
    },
    /// The members with the highest roster number.
    MembersCommitted(Arc<ListedRoster>),
    /// The operator asks you to make your data whole (R1).
    RejoinWished(rejoin::Wish),
    /// This is what my rejoin tells.
    RejoinReported(Arc<rejoin::Report>),
    /// A request, result or failure that concerns a planned restart (M8).
    RestartNotice(Arc<super::RestartNotice>),
    /// The lost commits that the sender knows of, acknowledged or not (R5).
    Losses(Arc<Vec<LostCommits>>),
}
