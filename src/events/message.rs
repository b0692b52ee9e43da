//! The messages between members. These types are part of the log's format, so new variants must be added at the end.

use super::extension::{FirstField, extensible, next};
use super::facts::{
    Ability, Announcement, ElectedTimeline, FlushedMark, LeaseAsk, ListedRoster, MemberList, NoSwitchover,
    PauseId, PauseRequest, PlannedPause, Position, Refusal, Roster, Switchover, Unelectable, Verdict, WentOn,
};
use super::loss::LostCommits;
use super::quorum_commit::{SyncMessage, SyncStanding, SyncVersion};
use super::reach::Reach;
use super::readiness::Readiness;
use super::rejoin;
use super::request::{RequestAnswer, RequestEnvelope, RequestId};
use crate::prelude::*;
use crate::{BootId, Incarnation, Lsn, MemberId, Preference, SystemId, Term, Timeline};
use alloc::sync::Arc;
use pgfo_replay::Nanos;
use serde::{Deserialize, Serialize};

/// The state that a member reports with every heartbeat. A heartbeat is not binding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Heartbeat {
    /// The latest announcement that the sender knows.
    pub announced: Option<Announcement>,
    /// The sender's verdict about the primary of that announcement.
    pub verdict: Verdict,
    /// The highest term that the sender voted or froze in.
    pub term_seen: Term,
    pub roster_number: u32,
    pub incarnation: Incarnation,
    /// How far the sender's log is flushed.
    pub flushed: FlushedMark,
    /// The flushed position that the sender last received from each member, in membership order.
    pub heard_flushed: Vec<FlushedMark>,
    /// The state of the sender's PostgreSQL, if it has an instance and its daemon knows the state.
    pub postgres: Option<PostgresState>,
    /// Whether the sender could be promoted.
    pub electable: Result<(), Unelectable>,
    pub priority: u32,
    pub able: Ability,
    /// The current pause, as far as the sender knows.
    pub paused: Option<PauseId>,
    /// The last pause that the sender knows to have ended.
    pub resumed: Option<PauseId>,
    /// The remaining time of the sender's lease, if it holds one.
    pub lease_left: Option<Nanos>,
    #[serde(default, skip_serializing_if = "HeartbeatExtensions::is_empty")]
    pub extensions: HeartbeatExtensions,
}

extensible!(Heartbeat {
    announced: Option<Announcement>,
    verdict,
    term_seen,
    roster_number,
    incarnation,
    flushed,
    heard_flushed,
    postgres,
    electable,
    priority,
    able,
    paused,
    resumed,
    lease_left,
});

crate::extensions! {
    /// The fields of a heartbeat that were added after release 0.2.
    pub struct HeartbeatExtensions {
        /// The rank of the sender's location (E5). It also applies to the sender's responses during an election.
        1 => location_rank: u32,
        /// The sender's part in quorum commit.
        2 => sync: SyncStanding,
        /// Whether clients and the other members can reach the sender (E5, G6).
        3 => reach: Reach,
        /// Whether the sender's standby has not replayed WAL that it received several seconds ago (E5).
        4 => replays_late: bool,
        /// The last term in which the sender won and then failed to serve clients, until a primary has served for a while (E5).
        5 => failed_in: Term,
        /// The number of failover slots of which the sender has no usable copy (E5).
        6 => missing_slots: u32,
        /// Whether the sender's probes have lately found the primary slow (D5).
        7 => primary_is_slow: bool,
        /// Whether the storage of the sender's PostgreSQL hangs, or has just recovered (D5).
        8 => storage_stalls: bool,
        /// Whether the sender's daemon is about to stop cleanly (M12).
        9 => is_stopping: bool,
        /// The stopping voters that the sender, as the primary, can spare (M12).
        10 => may_stop: Vec<MemberId>,
        /// The fault that has lately ended a tenure of the sender (E19).
        11 => primary_fault: Option<PrimaryFault>,
        /// Whether the sender is the primary, and is to be elected again after a crash (E19).
        12 => keeps_role: bool,
        /// Whether the sender is the primary, and its guard has suspended PostgreSQL (L14).
        13 => is_suspended: bool,
        /// Whether that primary hears enough voters again to get its lease back.
        14 => can_resume: bool,
        /// Whether the sender has registered all logs for its adoption, so that no other member may run for election (E17).
        15 => holds_elections: bool,
        /// While the primary is down: how far the sender's data is known to have an announced history (V8).
        16 => known_end: Option<Position>,
        /// While another member has diverged: the last timelines that the sender has opened as a winner (R4).
        17 => opened_timelines: Vec<ElectedTimeline>,
        /// The milliseconds between the sender's heartbeats, or 0 for [`Heartbeat::USUAL_INTERVAL`].
        18 => interval_ms: u32,
        /// The result of comparing the sender's data with the primary's (E22).
        19 => data_verdict: super::DataVerdict,
        /// The term of the unreachable primary of which the operator has confirmed to the sender that it is gone (I2).
        20 => confirmed_gone: Term,
    }
}

/// A fault of a primary's PostgreSQL that the clients' work can cause on any host (E19).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PrimaryFault {
    /// The postmaster exited without a clean shutdown.
    Crash,
    /// PostgreSQL kept running, but completed no commit.
    Stall,
}

impl crate::extension::Field for PrimaryFault {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(*self as u64);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        [Self::Crash, Self::Stall].get(usize::try_from(numbers.next()?).ok()?).copied()
    }
}

impl Heartbeat {
    /// The interval of a sender that names none, such as one of an earlier release.
    pub const USUAL_INTERVAL: Nanos = Nanos::from_millis(1_000);

    /// Returns the time between the sender's heartbeats.
    pub fn interval(&self) -> Nanos {
        match self.extensions.interval_ms {
            0 => Self::USUAL_INTERVAL,
            millis => Nanos::from_millis(millis.into()),
        }
    }

    /// Returns the sender's preference as the next primary.
    pub fn preference(&self) -> Preference {
        Preference::new(self.priority, self.extensions.location_rank)
    }
}

/// The state of a member's PostgreSQL instance, as reported in its heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PostgresState {
    /// Whether the local daemon confirms that the postmaster is running and responds or shows a sign of life (D2).
    pub alive: bool,
    /// Whether the instance is in recovery. `None` means unknown if `alive` is set, and not running otherwise.
    pub in_recovery: Option<bool>,
    /// Whether a fence created `standby.signal`.
    pub sealed: bool,
    /// Whether the WAL receiver is streaming.
    pub streaming: bool,
    pub system_id: Option<SystemId>,
    pub timeline: Option<Timeline>,
    pub received: Option<Lsn>,
    pub replayed: Option<Lsn>,
}

/// A pre-vote response (E1). It is not binding and changes no term.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PreVoteResponse {
    /// The nonce of the requesting process, copied from the request.
    pub nonce: u64,
    /// The number of the request, copied from the request.
    pub number: u64,
    /// The term of the announcement the verdict is about.
    pub about: Term,
    pub verdict: Verdict,
    /// The sender's valid promise: the lease holder, and the remaining time.
    pub promise: Option<(MemberId, Nanos)>,
    /// Whether the sender could vote, disregarding its promises and its verdict.
    pub able: Ability,
    /// The highest term that the sender voted or froze in.
    pub term_seen: Term,
    /// The sender's approximate position, which is only used to rank the candidates.
    pub position: Option<Position>,
    /// Whether the sender could be promoted.
    pub electable: Result<(), Unelectable>,
    pub priority: u32,
    pub roster_number: u32,
}

/// Why a member runs for election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CandidacyKind {
    /// The primary is down.
    Failover,
    /// The lease holder runs for re-election above a higher term (E9).
    Incumbent,
    /// The members agree on the first primary (E10).
    FirstAdoption,
    /// The operator named a running primary (E10).
    OperatorAdoption,
    /// The operator named a primary, and confirmed that no process of the paused primary is left (M3).
    #[serde(rename = "OperatorVouched")]
    OperatorConfirmed,
    /// The operator declared the candidate's data to be the cluster's (O1, O2).
    NewHistory,
    // The next number marks a vote request with extensions, so a new kind needs a placeholder before it.
}

/// A [`CandidacyKind`], or the marker of the extended format.
#[derive(Serialize, Deserialize)]
enum KindOrMarker {
    Failover,
    Incumbent,
    FirstAdoption,
    OperatorAdoption,
    OperatorConfirmed,
    NewHistory,
    Marker,
}

impl FirstField for CandidacyKind {
    fn marker() -> impl Serialize {
        KindOrMarker::Marker
    }

    fn is_marker(&self) -> bool {
        false
    }

    fn read<'de, A: serde::de::SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(match next::<KindOrMarker, A>(fields)? {
            KindOrMarker::Failover => Some(Self::Failover),
            KindOrMarker::Incumbent => Some(Self::Incumbent),
            KindOrMarker::FirstAdoption => Some(Self::FirstAdoption),
            KindOrMarker::OperatorAdoption => Some(Self::OperatorAdoption),
            KindOrMarker::OperatorConfirmed => Some(Self::OperatorConfirmed),
            KindOrMarker::NewHistory => Some(Self::NewHistory),
            KindOrMarker::Marker => None,
        })
    }
}

impl CandidacyKind {
    /// Returns whether the operator named the candidate.
    pub const fn is_by_name(self) -> bool {
        matches!(self, Self::OperatorAdoption | Self::OperatorConfirmed | Self::NewHistory)
    }
}

/// A candidate's request for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct VoteAsk {
    pub kind: CandidacyKind,
    /// The term, number, duration, sending time and process. A vote is also a lease grant (E8).
    pub ask: LeaseAsk,
    /// The candidate's frozen position, or an incumbent's current position; `None` for a first adoption.
    pub position: Option<Position>,
    pub system_id: SystemId,
    /// For an adoption: the incarnations that the candidate received from the members, which are to be registered.
    pub roster: Option<Roster>,
    /// Asks the voter to accept a loss, because a better placed member cannot be elected and its WAL cannot be fetched (E7).
    pub accepts_loss: bool,
    #[serde(default, skip_serializing_if = "VoteExtensions::is_empty")]
    pub extensions: VoteExtensions,
}

extensible!(VoteAsk { kind: CandidacyKind, ask, position, system_id, roster, accepts_loss });

crate::extensions! {
    /// The fields of a vote request that were added after release 0.2.
    pub struct VoteExtensions {
        /// The newest synchronous state that the candidate knows (Q3).
        1 => sync_version: SyncVersion,
        /// The operator named the candidate, and accepts the loss of acknowledged commits.
        2 => accepts_data_loss: bool,
        /// The candidate lacks the newest timeline, and has proven that this timeline has no acknowledged commit (Q13).
        3 => skips_timeline: bool,
        /// The positions that prove the candidate to have every acknowledged commit (Q3).
        4 => proof: Option<Vec<(MemberId, Position)>>,
    }
}

/// A message between members. Large, rare variants are boxed, because a message is moved several times and most messages are
/// small.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    Heartbeat(Arc<Heartbeat>),
    /// Requests a lease (L1).
    LeaseRequested(LeaseAsk),
    /// Grants a lease, and repeats the request.
    LeaseGranted(LeaseAsk),
    /// Refuses a lease, and repeats the request.
    LeaseRefused(Box<LeaseAsk>, Refusal),
    /// The sender releases the lease of this term. `last_number` is the number of its last request (L8).
    LeaseReleased {
        term: Term,
        last_number: u64,
    },
    /// No process of this primary is left (D3).
    ConfirmedDown {
        term: Term,
        /// The current boot of the primary's host.
        boot_id: BootId,
        /// The start time of the postmaster, in microseconds since 1970; 0 if unknown.
        postmaster_started: i64,
    },
    /// A pre-vote request, which asks for the recipient's verdict about the primary (E1).
    #[serde(rename = "TestimonyRequested")]
    PreVoteAsked {
        nonce: u64,
        number: u64,
        /// The announced term that the request is about.
        about: Term,
    },
    #[serde(rename = "Testified")]
    PreVoteAnswered(Box<PreVoteResponse>),
    /// Asks the recipient to freeze for this term (E2).
    FreezeRequested {
        term: Term,
        nonce: u64,
        /// The number of the candidate's roster.
        roster_number: u32,
    },
    /// The sender has frozen and reports its position, which is `None` if PostgreSQL is not running there.
    FreezeReported {
        term: Term,
        nonce: u64,
        position: Option<Position>,
        /// Whether the sender could be promoted.
        electable: Result<(), Unelectable>,
        priority: u32,
    },
    FreezeRefused {
        term: Term,
        nonce: u64,
        why: Refusal,
    },
    VoteRequested(Box<VoteAsk>),
    /// A vote, which includes a lease grant. It repeats the request.
    VoteGranted(LeaseAsk),
    /// Refuses a vote, and repeats the request.
    VoteRefused(Box<LeaseAsk>, Refusal),
    /// Asks the recipient, which is better placed, to run for election.
    CandidacyYielded {
        /// The term that the sender abandoned.
        term: Term,
    },
    PrimaryAnnounced(Announcement),
    /// A committed roster, sent to a member that has a lower roster number.
    RosterCommitted(Roster),
    /// Asks the recipient to accept this roster, which registers a member's new log (M1).
    RosterProposed(Roster),
    /// The sender accepted and flushed the roster with this number.
    RosterAccepted {
        number: u32,
        /// The highest term that the sender voted in.
        voted: Term,
    },
    /// Asks the recipient to agree to a pause while the sender's daemon is stopped (L6).
    PauseRequested(PauseId),
    PauseAgreed(PauseId),
    Resumed(PauseId),
    /// The operator asks the recipient to run for election (E10).
    AdoptionRequested,
    /// The sending process's candidacy in this term ended without a win. The promises that came with the votes for it no longer
    /// apply.
    CandidacyEnded {
        term: Term,
        nonce: u64,
    },
    /// Requests a lease as the announced primary of that term. Only a member that knows the announcement grants it (L5).
    RenewalRequested(LeaseAsk),
    /// The sender accepted and flushed exactly this roster (M1).
    RosterAgreed {
        roster: Roster,
        /// The highest term that the sender voted in.
        voted: Term,
    },
    /// The operator asks the recipient to run for election, and confirms that no process of the paused primary is left (M3).
    #[serde(rename = "AdoptionVouched")]
    AdoptionConfirmed,
    /// Requests all election winners so far (E3).
    HistoryRequested,
    /// The findings of the sender's readiness checks.
    #[serde(rename = "Foreseen")]
    ReadinessChecked(Arc<Readiness>),
    /// The operator asks the recipient, which is the primary, to switch over.
    SwitchoverRequested {
        /// The term of the primary that the request is for.
        term: Term,
        /// The target; `None` lets the primary choose a standby.
        to: Option<MemberId>,
        /// How long open transactions may take to finish.
        drain: Nanos,
    },
    /// The primary refuses the switchover that the recipient requested.
    SwitchoverRefused(NoSwitchover),
    /// The primary is about to stop its PostgreSQL. The named target runs for election first (G4).
    SwitchoverBegun(Switchover),
    /// The sender cancelled the switchover and remains the primary.
    SwitchoverGivenUp {
        term: Term,
        why: WentOn,
    },
    /// The operator asks the recipient, which is the primary, to pause the cluster (M5).
    #[serde(rename = "PauseWished")]
    PauseRequestRelayed {
        #[serde(rename = "wish")]
        request: Arc<PauseRequest>,
        /// The last pause that the sender knows to have ended. If a later pause has ended since, that pause already fulfilled
        /// this request.
        resumed: Option<PauseId>,
    },
    /// The purpose of the pause that the sender requests next, or has already requested.
    PausePlanned(Arc<PlannedPause>),
    /// The operator asks the recipient, which is the primary, to end this pause.
    #[serde(rename = "ResumeWished")]
    ResumeRequestRelayed(PauseId),
    /// The operator confirms that no process of this pause's primary is left (M3).
    #[serde(rename = "PauseVouchedOver")]
    PauseDeclaredOver(PauseId),
    /// The operator asks the recipient to restart its PostgreSQL.
    #[serde(rename = "RestartWished")]
    RestartRequestRelayed {
        postmaster_started: i64,
    },
    /// The operator asks the recipient, which is the primary, to change the members to this list (M6).
    #[serde(rename = "MembersWished")]
    MembersRequestRelayed(Arc<MemberList>),
    /// Asks the recipient to accept this roster and the list of members that takes effect with it.
    MembersProposed(Arc<ListedRoster>),
    /// The sender accepted and flushed exactly this roster and list.
    MembersAgreed {
        listed: Arc<ListedRoster>,
        /// The highest term that the sender voted in.
        voted: Term,
    },
    /// The committed list of members with the highest roster number.
    MembersCommitted(Arc<ListedRoster>),
    /// The operator asks the recipient to rejoin (R1).
    #[serde(rename = "RejoinWished")]
    RejoinRequestRelayed(rejoin::RejoinRequest),
    /// A report from the sender's rejoin.
    RejoinReported(Arc<rejoin::RejoinReport>),
    /// A request, result or failure that concerns a planned restart (M8).
    RestartNotice(Arc<super::RestartNotice>),
    /// The lost commits that the sender knows of, acknowledged or not (R5).
    Losses(Arc<Vec<LostCommits>>),
    /// The sender has accepted a roster with this number, so a proposal needs a higher one (M1).
    RosterNumberTaken(u32),
    /// An operator's request that the recipient is to perform. Only earlier releases use one message per command instead.
    Request(Arc<RequestEnvelope>),
    /// The sender accepted or refused the request that the recipient forwarded.
    RequestAnswered {
        id: RequestId,
        answer: RequestAnswer,
    },
    QuorumCommit(SyncMessage),
}
