//! The decisions of the roles. These types are part of the log's format, so new variants must be added at the end.

use super::extension::extensible;
use super::facts::{
    Announcement, FenceReason, LeaseAsk, Lineage, ListedRoster, MemberList, NoAdoption, NoSwitchover,
    PauseId, PauseRequest, PlannedPause, Position, ProbeReport, Refusal, Roster, Switchover, Unelectable,
    Verdict, WentOn,
};
use super::loss::{DiscardVerdict, LostCommits};
use super::message::{CandidacyKind, Heartbeat, PreVoteResponse, VoteAsk};
use super::readiness::Readiness;
use super::rejoin;
use super::request::{RequestAnswer, RequestEnvelope, RequestId};
use crate::prelude::*;
use crate::{BootId, Lsn, MemberId, Preference, Term};
use alloc::sync::Arc;
use pgfo_replay::{BootNanos, Nanos, Seq};
use serde::{Deserialize, Serialize};

/// Why an election did not proceed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoElection {
    /// Too few voters report the primary as down (E1).
    TooFewHoldItDown { holders: Vec<MemberId>, seers: Vec<MemberId>, silent: Vec<MemberId>, needed: u8 },
    /// Enough voters report the primary as down, but too few can vote.
    TooFewCanVote { unable: Vec<(MemberId, Refusal)>, needed: u8 },
    /// The primary is no longer down.
    PrimaryBack(Verdict),
    /// This member is no longer electable.
    NotElectable(Unelectable),
    /// This member's own freeze could not be verified, or its position did not settle.
    NotFrozen,
    /// Too few votes arrived in time.
    TooFewVotes {
        /// The members that voted for this member.
        granted: Vec<MemberId>,
        refused: Vec<(MemberId, Refusal)>,
        needed: u8,
    },
    /// A better placed standby has just been started, and the candidate waits briefly for it (E5).
    BetterStarts { member: MemberId, position: Position },
    /// No member could reach a quorum for some time, and not all members have returned. A missing member may have the most WAL
    /// (E12).
    NotAllBack { member: MemberId },
    /// The former primary is restarting, and the candidate lacks more than 16 MB of its WAL (E14).
    OldPrimaryRestarts { member: MemberId, lacking_bytes: u64 },
    /// The candidate may lack an acknowledged commit that only these members have (Q3).
    MayLackCommits { needed: Vec<MemberId> },
    /// The primary has crashed on several hosts, so the candidate waits for this one to restart (E19).
    FaultFollowsPrimary { member: MemberId },
    /// The candidate's data differs, so it waits for this member, whose data is not known to differ (E22).
    SoundMemberAwaited { member: MemberId },
}

/// The values of one member that a candidate compared to rank the candidates (E5).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Placement {
    pub member: MemberId,
    pub position: Option<Position>,
    pub priority: u32,
    /// Whether the member could be promoted.
    pub electable: Result<(), Unelectable>,
    #[serde(default, skip_serializing_if = "PlacementExtensions::is_empty")]
    pub extensions: PlacementExtensions,
}

extensible!(Placement { member: MemberId, position, priority, electable });

crate::extensions! {
    /// The values of a placement that were added after release 0.2.
    pub struct PlacementExtensions {
        /// The rank of the member's location.
        1 => location_rank: u32,
        /// The result of comparing the member's data with the primary's (E22).
        2 => data_verdict: super::DataVerdict,
    }
}

impl Placement {
    /// Returns the member's preference as the next primary.
    pub fn preference(&self) -> Preference {
        Preference::new(self.priority, self.extensions.location_rank)
    }
}

/// A decision of a role. Large, rare variants are boxed, because a decision is moved several times and most decisions are
/// small.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Decision {
    // EscalationTracker
    SuspicionRaised {
        primary: MemberId,
        term: Term,
        evidence: ProbeReport,
    },
    /// Run a heart massage: an extra probe over a new connection.
    MassageOrdered {
        target: MemberId,
        /// The number of the attempt, from 1.
        attempt: u8,
    },
    VerdictChanged {
        primary: MemberId,
        term: Term,
        from: Verdict,
        to: Verdict,
        /// The last observation, if it was a probe.
        evidence: Option<ProbeReport>,
    },
    /// No process of this member's primary instance is left (D3).
    DownConfirmed {
        term: Term,
        /// The current boot of this host.
        boot_id: BootId,
        /// The start time of the postmaster, in microseconds since 1970; 0 if unknown.
        postmaster_started: i64,
    },

    // Voter
    /// A lease was granted. The grant is a promise not to vote for another member before `until` (L1).
    LeaseGranted {
        to: MemberId,
        ask: LeaseAsk,
        /// The end of the promise, by this host's clock.
        until: BootNanos,
        /// Whether the grant is the first of this term or longer than any earlier one. Such a grant is flushed (L4, L5).
        first: bool,
    },
    LeaseRefused {
        to: MemberId,
        ask: Box<LeaseAsk>,
        why: Refusal,
    },
    /// The WAL receiver must stop, and stay stopped until there is a winner of this term or a later one (E2).
    FreezePromised {
        term: Term,
        candidate: MemberId,
        nonce: u64,
    },
    /// The freeze is complete, and this member reports its WAL position.
    FreezeReported {
        to: MemberId,
        nonce: u64,
        term: Term,
        /// The WAL position; `None` if PostgreSQL is not running on this member.
        position: Option<Position>,
        /// Whether this member could be promoted.
        electable: Result<(), Unelectable>,
    },
    FreezeRefused {
        to: MemberId,
        nonce: u64,
        term: Term,
        why: Refusal,
    },
    /// A vote, which includes a promise. A member votes once per term (E6).
    VoteGranted {
        candidate: MemberId,
        ask: Box<LeaseAsk>,
        position: Option<Position>,
        /// This member's own frozen position.
        own: Option<Position>,
        /// This member's verdict.
        verdict: Verdict,
        /// The bytes of WAL that this member has and the candidate lacks (E7).
        loss_bytes: u64,
        /// The end of the promise, by this host's clock.
        until: BootNanos,
    },
    VoteRefused {
        candidate: MemberId,
        ask: Box<LeaseAsk>,
        why: Refusal,
    },
    /// This member agreed to a pause (M3).
    PauseAgreed(PauseId),
    PauseEnded(PauseId),
    /// A new roster was accepted, but is not in force yet (M1).
    RosterAccepted {
        to: MemberId,
        roster: Roster,
        /// The highest term that this member voted in.
        voted: Term,
    },
    /// A roster is in force.
    RosterAdopted(Roster),
    /// A peer has seen more records of this log than the log contains, so votes and promises may be missing from it (M1).
    RollbackDetected {
        peer: MemberId,
        remembered: Seq,
        own: Seq,
    },

    // Promoter: holder of the lease
    /// Ask every voter for a lease.
    LeaseRequested(LeaseAsk),
    /// The lease is valid until `until` (L1). The guard receives the new deadline.
    LeaseExtended {
        term: Term,
        until: BootNanos,
    },
    LeaseExpired {
        term: Term,
        at: BootNanos,
    },
    /// Seal and stop the local PostgreSQL instance (L7).
    FenceOrdered {
        /// The term in which the instance was the primary; 0 if it was not.
        term: Term,
        why: FenceReason,
    },
    /// This member releases its lease and is no longer the primary (L8).
    LeaseReleased {
        term: Term,
        last_number: u64,
    },
    /// Ask the other members to pause while this daemon is stopped (L6).
    PauseRequested(PauseId),
    /// A quorum agreed to the pause, so the guard can be disarmed.
    PauseConfirmed {
        pause: PauseId,
        agreed: Vec<MemberId>,
    },
    /// The daemon may exit now.
    StopAllowed,
    /// The daemon keeps running, because its exit would stop PostgreSQL.
    StopRefused {
        agreed: Vec<MemberId>,
        needed: u8,
    },
    /// Register a member's new log (M1).
    RosterProposed(Roster),
    RosterCommitted(Roster),

    // Promoter: election
    /// Start a pre-vote: ask all members for their verdicts (E1).
    #[serde(rename = "TestimonyRequested")]
    PreVoteAsked {
        number: u64,
        /// The announced term that the pre-vote is about.
        about: Term,
    },
    /// This member plans to run for election.
    ElectionPlanned {
        at: BootNanos,
        /// This member's rank among the candidates, from 0.
        rank: u8,
        /// The members that report the primary as down.
        holders: Vec<MemberId>,
        placements: Vec<Placement>,
        /// The time at which enough promises will have expired.
        free_at: BootNanos,
    },
    /// The election does not proceed.
    ElectionAbandoned {
        /// The term, if one was opened.
        term: Option<Term>,
        why: NoElection,
    },
    /// This member would have run for election, but is not electable.
    CandidacyWithheld {
        why: Unelectable,
        /// The members that report the primary as down.
        holders: Vec<MemberId>,
        /// This member's rank among all members that have a position, from 0.
        rank: u8,
    },
    /// This member runs for election and asks all members to freeze.
    CandidacyOpened {
        term: Term,
        kind: CandidacyKind,
        /// The number of this member's roster (M2).
        roster_number: u32,
    },
    /// Another member is better placed and is asked to run for election.
    CandidacyYielded {
        /// The term that this member abandons.
        term: Term,
        to: MemberId,
        position: Position,
    },
    /// First stream the missing WAL from a better placed member that cannot be elected (E7).
    CatchUpOrdered {
        /// The term that this member abandons.
        term: Term,
        from: MemberId,
        until: Lsn,
    },
    VoteRequested(Box<VoteAsk>),
    /// A quorum voted for this member.
    ElectionWon {
        term: Term,
        voters: Vec<MemberId>,
        /// The end of the lease that comes with the votes.
        until: BootNanos,
        kind: CandidacyKind,
        /// The bytes by which the primary's last known position is ahead of the winner. At most this much of the known WAL is
        /// lost.
        loss_bytes_max: Option<u64>,
    },
    /// Promote the local PostgreSQL instance (E8).
    PromotionOrdered {
        term: Term,
    },
    PrimaryAnnounced(Announcement),
    /// This member learned of an announcement with a higher term.
    AnnouncementAdopted(Announcement),

    // Promoter: following
    FollowOrdered {
        term: Term,
        primary: MemberId,
    },
    /// This member cannot follow the primary without a rewind.
    FollowRefused {
        term: Term,
        /// The bytes of WAL after the fork; `None` if this member's timeline is not in the primary's timeline history.
        past_fork_bytes: Option<u64>,
    },
    /// The local PostgreSQL instance is on this timeline.
    LineageConfirmed(Lineage),

    // Witness
    HeartbeatSent(Arc<Heartbeat>),
    #[serde(rename = "Testified")]
    PreVoteAnswered {
        to: MemberId,
        #[serde(rename = "testimony")]
        response: Box<PreVoteResponse>,
    },
    /// Only in older logs. Forward the operator's adoption request.
    AdoptionForwarded {
        to: MemberId,
    },
    /// Send the roster to a member that missed it.
    RosterShared {
        to: MemberId,
        roster: Roster,
    },

    /// Send the election winners to a member that missed some of them.
    HistoryShared {
        to: MemberId,
        /// All known winners, ordered by term.
        history: Vec<Announcement>,
    },
    /// The operator's adoption request is refused.
    AdoptionRefused {
        why: Refusal,
    },

    // Decided on behalf of any role
    /// A role failed on the record that caused this decision, and was rebuilt without that record.
    RoleFailed {
        role: u8,
        why: String,
        /// Whether the role is now quarantined. The member then does not vote and cannot be promoted.
        quarantined: bool,
    },
    /// Notify a member again that a pause has ended.
    ResumeRepeated {
        to: MemberId,
        pause: PauseId,
    },
    /// This process no longer runs for election in this term. The members that voted for it are notified.
    CandidacyClosed {
        term: Term,
        nonce: u64,
    },
    /// Ask every voter to renew the lease of an announced primary (L5).
    RenewalRequested(LeaseAsk),
    /// Only in older logs.
    /// Forward the operator's adoption request, with the confirmation that no process of the paused primary is left (M3).
    #[serde(rename = "VouchForwarded")]
    ConfirmationForwarded {
        to: MemberId,
    },
    /// Request all election winners so far, because this member does not know the first one (E3).
    HistoryRequested,
    /// Promote the local standby, but only if it still runs under the postmaster that this member knows. The order does not
    /// apply to a later postmaster (E8).
    PromotionOrderedOf {
        /// The term that was won.
        term: Term,
        /// The start time of that postmaster, in microseconds since 1970; 0 if none was seen.
        postmaster_started: i64,
    },
    /// Send the findings of this member's readiness checks to other members.
    #[serde(rename = "ForesightTold")]
    ReadinessSent {
        /// The recipient; `None` for all members.
        to: Option<MemberId>,
        #[serde(rename = "foresight")]
        readiness: Arc<Readiness>,
    },
    /// Start the local PostgreSQL instance, which was fenced or crashed and was not restarted by anything else (E5).
    StartOrdered {
        /// The number of the attempt, from 1.
        attempt: u32,
        /// The service unit that the instance ran in.
        unit: Option<String>,
    },
    /// Only in older logs. Forward the operator's switchover request to the primary.
    SwitchoverForwarded {
        primary: MemberId,
        term: Term,
        to: Option<MemberId>,
        drain: Nanos,
    },
    SwitchoverRefused {
        why: NoSwitchover,
        /// The member that forwarded the request, and is notified of the refusal.
        to: Option<MemberId>,
    },
    /// Prepare the local PostgreSQL instance for a shutdown, so that another member can take over (G1, G2).
    SwitchoverOrdered {
        switchover: Switchover,
        /// How long open transactions may take to finish.
        drain: Nanos,
    },
    /// The switchover is cancelled, and the local PostgreSQL instance remains the primary.
    SwitchoverGivenUp {
        term: Term,
        why: WentOn,
    },
    /// The second check found no obstacle, so shut down PostgreSQL now (G1).
    SwitchoverConfirmed(Switchover),
    /// Notify a member that has just connected, and may have missed it, of the switchover.
    #[serde(rename = "SwitchoverTold")]
    SwitchoverNoticeSent {
        to: MemberId,
        switchover: Switchover,
    },
    /// Only in older logs. Forward the operator's pause request to the primary (M5).
    PauseForwarded {
        primary: MemberId,
        #[serde(rename = "wish")]
        request: Arc<PauseRequest>,
        /// The last pause that is known to have ended.
        resumed: Option<PauseId>,
    },
    /// An operator requested a pause. The primary asks the voters to agree, and the other members record the purpose.
    PausePlanned(Arc<PlannedPause>),
    /// A quorum agreed and the guard is disarmed, so the operator may now stop and start PostgreSQL.
    PauseBegun(PauseId),
    /// Too few members agreed in time, or the guard was not disarmed.
    PauseNotAgreed {
        pause: PauseId,
        agreed: Vec<MemberId>,
        needed: u8,
    },
    /// Notify a member with a new connection or a new log, which may have missed it, of the pause.
    #[serde(rename = "PauseTold")]
    PauseNoticeSent {
        to: MemberId,
        planned: Arc<PlannedPause>,
    },
    /// The pause expired, or the operator ended it. The primary takes its lease again, which ends the pause for all members.
    PauseOver(PauseId),
    /// Only in older logs. Forward the operator's resume request to the primary.
    ResumeForwarded {
        primary: MemberId,
        pause: PauseId,
    },
    /// The operator confirmed that no process of the paused primary is left (M3), so the pause ends without that primary.
    #[serde(rename = "PauseVouchedOver")]
    PauseDeclaredOver(PauseId),
    /// Only in older logs. Forward the operator's restart request to the member whose PostgreSQL is to be restarted.
    RestartForwarded {
        to: MemberId,
        postmaster_started: i64,
    },
    /// Shut down the local PostgreSQL instance cleanly and start it again, to apply settings that require a restart.
    RestartOrdered {
        /// The start time of the postmaster to restart, in microseconds since 1970.
        postmaster_started: i64,
    },
    /// Only in older logs. Forward the operator's membership change to the primary (M6).
    MembersForwarded {
        primary: MemberId,
        list: Arc<MemberList>,
    },
    /// Propose a change to the members, or to their registered logs.
    MembersProposed(Arc<ListedRoster>),
    /// The change was accepted, but is not in force yet.
    MembersAccepted {
        to: MemberId,
        listed: Arc<ListedRoster>,
        /// The highest term that this member voted in.
        voted: Term,
    },
    MembersCommitted(Arc<ListedRoster>),
    /// This list of members is in force from now on.
    MembersAdopted(Arc<ListedRoster>),
    /// Send the list of members to a member that missed it.
    MembersShared {
        to: MemberId,
        listed: Arc<ListedRoster>,
    },
    /// Only in older logs. Forward the operator's rejoin request to the member that is to rejoin.
    RejoinForwarded {
        to: MemberId,
        #[serde(rename = "wish")]
        request: rejoin::RejoinRequest,
    },
    /// Run `pgfo rejoin` on this member (R1).
    RejoinOrdered(rejoin::RejoinRequest),
    /// Report the progress of the rejoin to the other members.
    #[serde(rename = "RejoinTold")]
    RejoinReportSent(Arc<rejoin::RejoinReport>),
    /// Send a notice about a planned restart to all other members (M8).
    RestartNoticeSent(Arc<super::RestartNotice>),
    /// The guard is armed although the confirmation of this pause is flushed, so it is disarmed without waiting for the log
    /// (L12).
    StandDownRepeated(PauseId),
    /// Whether an automatic rejoin may discard the WAL that it measured (R4).
    DiscardJudged {
        run: rejoin::RunId,
        verdict: DiscardVerdict,
    },
    /// Send the list of lost commits (R5).
    LossesShared {
        /// `None`: to all members.
        to: Option<MemberId>,
        losses: Arc<Vec<LostCommits>>,
    },
    /// This member continues alone (O1). The list of members follows in the same batch.
    OthersDeclaredGone {
        removed: Vec<MemberId>,
        /// This member runs for election above this term.
        above: Term,
        /// How far this member is behind the last known position of the primary.
        missing_bytes: Option<u64>,
    },
    ForcedAdoptionRefused {
        why: NoAdoption,
    },
    /// The primary proposed a roster number below the one that this member has accepted, and is sent the accepted number (M1).
    RosterNumberTaken {
        to: MemberId,
        number: u32,
    },
    /// Check whether the local standby delays replay, and whether a rejoin was interrupted (R6).
    RejoinCheckOrdered,
    /// Run `pgfo rejoin` on this member without an operator's request, to follow the primary of this term (R6).
    AutomaticRejoinOrdered {
        term: Term,
        run: rejoin::RunId,
    },
    /// Count the local commits that the primary of this term lacks (R5).
    LossCountOrdered {
        term: Term,
    },
    /// Point the local standby at this member, which is the primary of this term or follows it (M11).
    RepointOrdered {
        term: Term,
        upstream: MemberId,
    },
    /// Forward the operator's request to its target.
    RequestForwarded(Arc<RequestEnvelope>),
    /// This member accepted or refused a request. The origin is notified.
    RequestAnswered {
        id: RequestId,
        origin: MemberId,
        answer: RequestAnswer,
    },
    QuorumCommit(super::SyncDecision),
    /// Clients cannot reach this primary, but they can reach `to` (G6). The order for the switchover follows.
    SwitchoverNeeded {
        to: MemberId,
        /// For how long the interface of the virtual address has been down.
        down_for: Nanos,
    },
    /// Have the local standby replay its WAL up to the position with which it won this term (E18).
    ReplayOrdered {
        term: Term,
        until: Lsn,
    },
    /// Shut down the local PostgreSQL instance cleanly and start it again, because it accepts no new session (I4).
    AutomaticRestartOrdered {
        postmaster_started: i64,
    },
    /// This voter's daemon is to stop, and waits for the primary's approval (M12).
    StopAnnounced,
    /// This primary keeps running without that voter (M12).
    StopApproved {
        member: MemberId,
    },
    /// The pause that was just planned ends once enough voters are back (M12).
    VotersAwaited(PauseId),
    /// The guard may keep PostgreSQL suspended until this instant (L14).
    SuspensionKept {
        term: Term,
        until: BootNanos,
    },
    /// Grants that were requested during the suspension prove that no other member is elected before `until` (L14).
    ResumptionOrdered {
        term: Term,
        since: BootNanos,
        until: BootNanos,
    },
    /// The suspended primary is not resumed. The order to fence follows.
    SuspensionAbandoned {
        term: Term,
        why: super::NoResumption,
    },
    /// The pause that was just planned ends if PostgreSQL fails to start (M8).
    RestartAwaited(PauseId),
    /// Copy the WAL that the promotion would otherwise give up (E20).
    SalvageOrdered(Box<super::SalvageOrder>),
}

impl Decision {
    /// Returns the roster that this decision commits on the proposer, with or without a list of members.
    pub fn committed_roster(&self) -> Option<&Roster> {
        match self {
            Self::RosterCommitted(roster) => Some(roster),
            Self::MembersCommitted(listed) => Some(&listed.roster),
            _ => None,
        }
    }

    /// Returns the roster that is in force on this member from now on.
    pub fn adopted_roster(&self) -> Option<&Roster> {
        match self {
            Self::RosterAdopted(roster) => Some(roster),
            Self::MembersAdopted(listed) => Some(&listed.roster),
            _ => None,
        }
    }
}
