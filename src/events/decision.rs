//! What the roles conclude. Part of the log's format: variants are added at the end only.

use super::facts::{
    Announcement, FenceReason, LeaseAsk, Lineage, ListedRoster, MemberList, NoAdoption, NoSwitchover,
    PauseId, PauseWish, PlannedPause, Position, ProbeReport, Refusal, Roster, Switchover, Unelectable,
    Verdict, WentOn,
};
use super::foresight::Foresight;
use super::loss::{DiscardVerdict, LostCommits};
use super::message::{CandidacyKind, Heartbeat, Testimony, VoteAsk};
use super::rejoin;
use crate::events::{BootId, Lsn, MemberId, Term};
use crate::prelude::*;
use alloc::sync::Arc;
use pgfo_replay::{BootNanos, Nanos, Seq};
use serde::{Deserialize, Serialize};

/// Why an election did not go on.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NoElection {
    /// Too few voters hold the primary down (E1).
    TooFewHoldItDown { holders: Vec<MemberId>, seers: Vec<MemberId>, silent: Vec<MemberId>, needed: u8 },
    /// Enough hold it down, but too few can vote.
    TooFewCanVote { unable: Vec<(MemberId, Refusal)>, needed: u8 },
    /// The primary is no longer down.
    PrimaryBack(Verdict),
    /// This member is no longer electable.
    NotElectable(Unelectable),
    /// The own freeze could not be observed, or did not settle.
    NotFrozen,
    /// Too few votes came in time.
    TooFewVotes {
        /// Who voted for this member.
        granted: Vec<MemberId>,
        refused: Vec<(MemberId, Refusal)>,
        needed: u8,
    },
    /// A better placed standby was started a moment ago, and is waited for a little (E5).
    BetterStarts { member: MemberId, position: Position },
    /// Nobody heard enough others for a while, and not all are back: who is still missing may have the most WAL (E12).
    NotAllBack { member: MemberId },
    /// The old primary is restarting, and the candidate lacks more than 16 MB of its WAL (E14).
    OldPrimaryRestarts { member: MemberId, lacking_bytes: u64 },
}

/// How a tie between candidates was ordered: what this candidate compared (E5).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Placement {
    pub member: MemberId,
    pub position: Option<Position>,
    pub priority: u32,
    /// Whether it could be promoted.
    pub electable: Result<(), Unelectable>,
}

/// A role's conclusion. What is large and rare is boxed: a decision is moved several times, and most are small.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Decision {
    // EscalationTracker
    SuspicionRaised {
        primary: MemberId,
        term: Term,
        evidence: ProbeReport,
    },
    /// A heart massage, over a fresh connection.
    MassageOrdered {
        target: MemberId,
        /// Number, from 1.
        attempt: u8,
    },
    VerdictChanged {
        primary: MemberId,
        term: Term,
        from: Verdict,
        to: Verdict,
        /// The last thing seen, if it was a probe.
        evidence: Option<ProbeReport>,
    },
    /// This node's primary has no process left (D3).
    DownConfirmed {
        term: Term,
        /// The boot of this host.
        boot_id: BootId,
        /// When its postmaster started, microseconds since 1970; 0: not known.
        postmaster_started: i64,
    },

    // Voter
    /// A lease was granted: a promise not to vote for another until then (L1).
    LeaseGranted {
        to: MemberId,
        ask: LeaseAsk,
        /// Until when, by this host's clock.
        until: BootNanos,
        /// The first of this term or longer than any before: flushed (L4, L5).
        first: bool,
    },
    LeaseRefused {
        to: MemberId,
        ask: Box<LeaseAsk>,
        why: Refusal,
    },
    /// The WAL receiver is to stop and stay stopped, until a winner of this term or above (E2).
    FreezePromised {
        term: Term,
        candidate: MemberId,
        nonce: u64,
    },
    /// Frozen: this is where this member stands.
    FreezeReported {
        to: MemberId,
        nonce: u64,
        term: Term,
        /// The position; `None`: no PostgreSQL runs here.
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
    /// A vote, once a term, and a promise with it (E6).
    VoteGranted {
        candidate: MemberId,
        ask: Box<LeaseAsk>,
        position: Option<Position>,
        /// This member's own frozen position.
        own: Option<Position>,
        /// This member's verdict.
        verdict: Verdict,
        /// Bytes this member has and the candidate lacks (E7).
        loss_bytes: u64,
        /// The promise, by this host's clock.
        until: BootNanos,
    },
    VoteRefused {
        candidate: MemberId,
        ask: Box<LeaseAsk>,
        why: Refusal,
    },
    /// A pause was agreed to (M3).
    PauseAgreed(PauseId),
    PauseEnded(PauseId),
    /// A new roster was accepted, though not yet in force (M1).
    RosterAccepted {
        to: MemberId,
        roster: Roster,
        /// The highest term voted in.
        voted: Term,
    },
    /// A roster is in force.
    RosterAdopted(Roster),
    /// Peers remember more of this log than it holds: it may have forgotten (M1).
    RollbackDetected {
        peer: MemberId,
        remembered: Seq,
        own: Seq,
    },

    // Promoter: holder of the lease
    /// Ask every voter for a lease.
    LeaseRequested(LeaseAsk),
    /// The lease stands until then (L2); the guard is told.
    LeaseExtended {
        term: Term,
        until: BootNanos,
    },
    LeaseExpired {
        term: Term,
        at: BootNanos,
    },
    /// Stop the local PostgreSQL, sealed (L7).
    FenceOrdered {
        /// The term it was primary of; 0: none.
        term: Term,
        why: FenceReason,
    },
    /// The tenure is over (L8).
    LeaseReleased {
        term: Term,
        last_number: u64,
    },
    /// Let the others pause while this daemon is away (L6).
    PauseRequested(PauseId),
    /// A quorum agreed: the guard may stand down.
    PauseConfirmed {
        pause: PauseId,
        agreed: Vec<MemberId>,
    },
    /// The daemon may end now.
    StopAllowed,
    /// The daemon stays: ending it would stop PostgreSQL.
    StopRefused {
        agreed: Vec<MemberId>,
        needed: u8,
    },
    /// Register a member's new log (M1).
    RosterProposed(Roster),
    RosterCommitted(Roster),

    // Promoter: election
    /// Ask everybody (E1).
    TestimonyRequested {
        number: u64,
        /// The announced term it is about.
        about: Term,
    },
    /// This member would stand.
    ElectionPlanned {
        at: BootNanos,
        /// Its rank among the candidates, from 0.
        rank: u8,
        /// Who holds the primary down.
        holders: Vec<MemberId>,
        placements: Vec<Placement>,
        /// When enough promises will have run out.
        free_at: BootNanos,
    },
    /// The election does not go on.
    ElectionAbandoned {
        /// The term, if one was opened.
        term: Option<Term>,
        why: NoElection,
    },
    /// This member would have stood, but may not.
    CandidacyWithheld {
        why: Unelectable,
        /// Who holds the primary down.
        holders: Vec<MemberId>,
        /// Its rank among all that have a position, from 0.
        rank: u8,
    },
    /// This member stands: everybody is asked to freeze.
    CandidacyOpened {
        term: Term,
        kind: CandidacyKind,
        /// Number of its roster (M2).
        roster_number: u32,
    },
    /// Another is better placed: it is asked to stand.
    CandidacyYielded {
        /// The term that is given up.
        term: Term,
        to: MemberId,
        position: Position,
    },
    /// First stream what is missing from a better placed member that can't stand (E7).
    CatchUpOrdered {
        /// The term that is given up.
        term: Term,
        from: MemberId,
        until: Lsn,
    },
    VoteRequested(Box<VoteAsk>),
    /// A quorum voted for this member.
    ElectionWon {
        term: Term,
        voters: Vec<MemberId>,
        /// The lease that comes with the votes.
        until: BootNanos,
        kind: CandidacyKind,
        /// Bytes the last heard primary position is ahead, at most lost.
        loss_bytes_max: Option<u64>,
    },
    /// Promote (E8).
    PromotionOrdered {
        term: Term,
    },
    PrimaryAnnounced(Announcement),
    /// A higher announcement was learned.
    AnnouncementAdopted(Announcement),

    // Promoter: following
    FollowOrdered {
        term: Term,
        primary: MemberId,
    },
    /// This member can't follow without a rewind.
    FollowRefused {
        term: Term,
        /// Bytes past the fork; `None`: its line of history is not among the primary's.
        past_fork_bytes: Option<u64>,
    },
    /// The local PostgreSQL is on this line of history.
    LineageConfirmed(Lineage),

    // Witness
    HeartbeatSent(Arc<Heartbeat>),
    Testified {
        to: MemberId,
        testimony: Box<Testimony>,
    },
    /// Pass the operator's wish on.
    AdoptionForwarded {
        to: MemberId,
    },
    /// Tell a member that missed it.
    RosterShared {
        to: MemberId,
        roster: Roster,
    },

    /// Tell a member the winners that it missed.
    HistoryShared {
        to: MemberId,
        /// All winners known, by term.
        history: Vec<Announcement>,
    },
    /// The operator's wish can't be granted.
    AdoptionRefused {
        why: Refusal,
    },

    // Any role's shell
    /// A role failed on the record this answers, and was rebuilt without it.
    RoleFailed {
        role: u8,
        why: String,
        /// Whether it is quarantined now: no votes, no promotions.
        quarantined: bool,
    },
    /// Tell a member again that a pause is over.
    ResumeRepeated {
        to: MemberId,
        pause: PauseId,
    },
    /// This process no longer stands in this term: who voted for it is told.
    CandidacyClosed {
        term: Term,
        nonce: u64,
    },
    /// Ask every voter to renew the lease of an announced tenure (L5).
    RenewalRequested(LeaseAsk),
    /// Pass the operator's wish on, with his word that nothing is left of the paused primary (M3).
    VouchForwarded {
        to: MemberId,
    },
    /// Ask for all winners so far: the first of them is not known here (E3).
    HistoryRequested,
    /// The local standby is to be promoted, if it is still run by the postmaster that this member knows: whoever
    /// takes its place was not asked for (E8).
    PromotionOrderedOf {
        /// The term that was won.
        term: Term,
        /// When that postmaster started, microseconds since 1970; 0: none was seen.
        postmaster_started: i64,
    },
    /// Tell others what a failover would stumble over here.
    ForesightTold {
        /// Whom; `None`: everybody.
        to: Option<MemberId>,
        foresight: Arc<Foresight>,
    },
    /// Start the local PostgreSQL, which was fenced or died, and which nobody else started (E5).
    StartOrdered {
        /// Which attempt, from 1.
        attempt: u32,
        /// The unit that it ran in.
        unit: Option<String>,
    },
    /// Pass the operator's wish to give over on to the primary.
    SwitchoverForwarded {
        primary: MemberId,
        term: Term,
        to: Option<MemberId>,
        drain: Nanos,
    },
    SwitchoverRefused {
        why: NoSwitchover,
        /// Who passed the wish on, and is told.
        to: Option<MemberId>,
    },
    /// Have the local PostgreSQL ready to be stopped, so that another takes over (G1, G2).
    SwitchoverOrdered {
        switchover: Switchover,
        /// How long open transactions may take to end.
        drain: Nanos,
    },
    /// The local PostgreSQL goes on as the primary.
    SwitchoverGivenUp {
        term: Term,
        why: WentOn,
    },
    /// Stop it now: nothing speaks against it still (G1).
    SwitchoverConfirmed(Switchover),
    /// A member whose session is new may not have heard that this one gives over.
    SwitchoverTold {
        to: MemberId,
        switchover: Switchover,
    },
    /// Pass the operator's wish to pause on to the primary (M5).
    PauseForwarded {
        primary: MemberId,
        wish: Arc<PauseWish>,
        /// The last pause that is known to be over.
        resumed: Option<PauseId>,
    },
    /// An operator wants the cluster paused: the primary asks for it, and others note what it is for.
    PausePlanned(Arc<PlannedPause>),
    /// A quorum agreed, and the guard need not fence: PostgreSQL is the operator's.
    PauseBegun(PauseId),
    /// Too few agreed in time, or the guard did not stand down.
    PauseNotAgreed {
        pause: PauseId,
        agreed: Vec<MemberId>,
        needed: u8,
    },
    /// A member whose session or log is new may not have heard of the pause.
    PauseTold {
        to: MemberId,
        planned: Arc<PlannedPause>,
    },
    /// Its time is up, or the operator ended it: the primary takes its lease again, which ends the pause for all.
    PauseOver(PauseId),
    /// Pass the operator's wish to end the pause on to the primary.
    ResumeForwarded {
        primary: MemberId,
        pause: PauseId,
    },
    /// The operator vouches that nothing is left of the paused primary (M3): the pause ends without it.
    PauseVouchedOver(PauseId),
    /// Pass the operator's wish on to the member whose PostgreSQL is to be started anew.
    RestartForwarded {
        to: MemberId,
        postmaster_started: i64,
    },
    /// Stop the local PostgreSQL in order, and start it again: it has settings that take effect only so.
    RestartOrdered {
        /// When the postmaster started that is meant, microseconds since 1970.
        postmaster_started: i64,
    },
    /// Pass the operator's wish for other members on to the primary (M6).
    MembersForwarded {
        primary: MemberId,
        list: Arc<MemberList>,
    },
    /// Change who the members are, or whose log is registered among them.
    MembersProposed(Arc<ListedRoster>),
    /// Accepted, though not yet in force.
    MembersAccepted {
        to: MemberId,
        listed: Arc<ListedRoster>,
        /// The highest term voted in.
        voted: Term,
    },
    MembersCommitted(Arc<ListedRoster>),
    /// These are the members from now on.
    MembersAdopted(Arc<ListedRoster>),
    /// Tell a member that missed it.
    MembersShared {
        to: MemberId,
        listed: Arc<ListedRoster>,
    },
    /// Pass the operator's wish on to the member whose data is to be made whole.
    RejoinForwarded {
        to: MemberId,
        wish: rejoin::Wish,
    },
    /// Run `pgfo rejoin` here (R1).
    RejoinOrdered(rejoin::Wish),
    /// Tell the others how far it is.
    RejoinTold(Arc<rejoin::Report>),
    /// Send a notice about a planned restart to all other members (M8).
    RestartNoticeSent(Arc<super::RestartNotice>),
    /// The guard is armed although the confirmation of this pause is flushed, so it stands down without waiting for the log (L12).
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
        /// It runs for election above this term.
        above: Term,
        /// How far it is behind the last known position of the primary.
        missing_bytes: Option<u64>,
    },
    ForcedAdoptionRefused {
        why: NoAdoption,
    },
}

impl Decision {
    /// Returns the roster that this brings into force at its proposer, with or without a list of members.
    pub fn committed_roster(&self) -> Option<&Roster> {
        match self {
            Self::RosterCommitted(roster) => Some(roster),
            Self::MembersCommitted(listed) => Some(&listed.roster),
            _ => None,
        }
    }

    /// Returns the roster that is in force here from now on.
    pub fn adopted_roster(&self) -> Option<&Roster> {
        match self {
            Self::RosterAdopted(roster) => Some(roster),
            Self::MembersAdopted(listed) => Some(&listed.roster),
            _ => None,
        }
    }
}
