//! What arrives from outside. Part of the log's format: variants are added at the end only.

use super::facts::{
    CommandRun, FenceDate, FenceOutcome, FollowOutcome, FreezeOutcome, HistoryCheck, MemberList, PauseWish,
    PoolerReport, PostgresIdentity, ProbeKind, ProbeReport, ProcessIdentity, PromotionOutcome, RejoinEnd,
    Service, StartOutcome, SwitchoverFailure,
};
use super::foresight::Foresight;
use super::loss::{Divergence, Limit, LostCommits};
use super::message::Message;
use super::rejoin;
use super::settings::Settings;
use crate::events::{Lsn, MemberId, Term};
use crate::prelude::*;
use alloc::sync::Arc;
use pgfo_replay::Nanos;
use pgfo_replay::{BootNanos, Seq};
use serde::{Deserialize, Serialize};

/// How the log was found at a process start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LogFound {
    /// There was none.
    Fresh,
    Intact,
    /// Its end is missing: the head file knew of a later record.
    TailLost {
        /// The last record the head file knew.
        head: Seq,
    },
    /// It could not be read and was put aside.
    PutAside {
        path: String,
        why: String,
    },
}

/// A process of this member started.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessStart {
    pub version: String,
    /// Revision of the deciding code.
    pub core_revision: u32,
    pub settings: Settings,
    /// Digest of the effective configuration, hexadecimal.
    pub configuration_digest: String,
    pub process: ProcessIdentity,
    pub log: LogFound,
}

/// A deadline that a role waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Deadline {
    /// The next heart massage is due.
    MassageDue,
    /// Enough testimonies, or none more to wait for.
    TestimonyEnds,
    /// The moment to stand: promises ran out, the rank's delay passed.
    StandDue,
    /// No more waiting for freeze reports.
    FreezeEnds,
    CandidacyEnds,
    LeaseEnds,
    /// The promotion takes too long.
    PromotionEnds,
    FollowDue,
    /// The pause was not agreed in time.
    PauseEnds,
    /// Try again to be elected.
    ElectionDue,
}

/// What an operator asked of this daemon.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum OperatorRequest {
    /// Make this member the primary of the first, or next, term (E10).
    Adopt { member: MemberId },
    /// End this daemon in order (L6).
    Stop,
    /// As [`Self::Adopt`], within a pause too: the operator has made sure that nothing is left of the paused
    /// primary, and that it does not come back unsealed (M3).
    AdoptVouched { member: MemberId },
    /// Have the primary give over (G1).
    SwitchOver {
        /// To whom; `None`: to the best placed standby.
        to: Option<MemberId>,
        /// How long open transactions may take to end.
        drain: Nanos,
    },
    /// Pause the cluster (M5).
    Pause(Arc<PauseWish>),
    /// End the pause.
    Resume {
        /// The operator has made sure that nothing is left of the paused primary, and that it does not come back
        /// unsealed (M3).
        vouched: bool,
    },
    /// Start a member's PostgreSQL anew.
    Restart {
        member: MemberId,
        /// When the postmaster started that is meant, microseconds since 1970: another one was started meanwhile.
        postmaster_started: i64,
    },
    /// Have these members instead (M6).
    ChangeMembers(Arc<MemberList>),
    /// Have another member make its data whole (R1).
    Rejoin { member: MemberId, wish: rejoin::Wish },
    /// Stop showing these losses in the status (R5).
    AcknowledgeLosses(Arc<Vec<LostCommits>>),
    /// Remove all other members without a quorum, and make this one the primary (O1).
    OthersAreGone {
        /// The members in force, with the addresses that only the configuration may know.
        list: Arc<MemberList>,
        /// The operator also accepts data of another system identifier or history.
        replace_history: bool,
    },
    /// Make this member the primary, and its data the cluster's (O2).
    ReplaceHistory,
}

/// What the guard said (L6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GuardReport {
    /// It runs, and holds this deadline, if any.
    Present {
        /// The term it is armed for, and until when.
        armed: Option<(Term, BootNanos)>,
    },
    /// It holds the deadline of this term.
    Armed {
        term: Term,
        until: BootNanos,
    },
    /// It refused to hold it.
    Refused {
        term: Term,
    },
    Lost,
    StoodDown,
    /// It runs, has fenced this term, and keeps it so.
    Fenced {
        term: Term,
    },
    /// It has begun to fence, by itself or as asked.
    FenceBegun {
        /// Whether the lease ran out; else it was asked, or found the host to have stood still.
        lease_over: bool,
    },
}

/// A fact from outside.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Observation {
    /// The daemon started; everything volatile is gone.
    ProcessStarted(Box<ProcessStart>),
    HeartbeatDue {
        /// How far the log is flushed.
        flushed: Seq,
    },
    DeadlinePassed(Deadline),
    ProbeCompleted {
        target: MemberId,
        kind: ProbeKind,
        report: ProbeReport,
        took: Nanos,
        /// How late this prober itself ran (D4); zero mostly.
        stalled: Nanos,
    },
    /// The local WAL receiver's process ended.
    ReceiverEnded,
    /// The local postmaster was found.
    PostmasterSeen {
        pid: u32,
        /// Whether `standby.signal` lies in the data directory.
        sealed: bool,
    },
    /// The local postmaster's process ended, or there is none.
    PostmasterGone {
        /// Whether `standby.signal` lies in the data directory.
        sealed: bool,
    },
    MessageReceived {
        from: MemberId,
        /// The number of the sender's record that sent it.
        sent_by: Seq,
        message: Message,
    },
    /// A connection to a peer stands.
    PeerConnected {
        member: MemberId,
        process: ProcessIdentity,
    },
    /// The connection to a peer is gone.
    PeerDisconnected {
        member: MemberId,
        /// Whether its host answered that nobody listens: its daemon is not running.
        refused: bool,
    },
    FenceCompleted(FenceOutcome),
    FreezeCompleted {
        term: Term,
        outcome: FreezeOutcome,
    },
    PromotionCompleted {
        term: Term,
        outcome: PromotionOutcome,
        /// The commands that were run for it.
        commands: Vec<CommandRun>,
    },
    FollowCompleted {
        term: Term,
        outcome: FollowOutcome,
        /// The commands that were run for it.
        commands: Vec<CommandRun>,
    },
    /// Streaming the missing WAL from a better placed member ended (E7).
    CatchUpCompleted {
        /// In which term it was ordered.
        term: Term,
        outcome: FollowOutcome,
    },
    GuardReported(GuardReport),
    /// The operator asked for something.
    OperatorRequested(OperatorRequest),
    /// The log can't be written.
    LogStalled {
        why: String,
    },
    /// The log can be written again.
    LogRecovered,
    /// The upstream settings that a freeze is about to empty (E2); passwords left out.
    UpstreamRecorded {
        /// `primary_conninfo` as it was.
        primary_conninfo: String,
    },
    /// The configuration was read again and taken over.
    SettingsChanged {
        settings: Box<Settings>,
        /// Digest of the effective configuration, hexadecimal.
        configuration_digest: String,
    },
    /// The local WAL receiver streams from this member's PostgreSQL; told when it changes (E3).
    ReceiverSeen {
        /// The member; `None`: from an address that is no member's.
        from: Option<MemberId>,
    },
    /// The local PostgreSQL, if it is no standby, was asked to serve: told while it does not, and once it does again (I4).
    ServiceSeen {
        service: Service,
        /// How long that may go on, as configured.
        allowed: Nanos,
    },
    /// What a failover would stumble over here; told when it changes.
    Foreseen(Arc<Foresight>),
    /// Which PostgreSQL it is that answers here was looked at (I1). Told before its first answer, unless the one before it
    /// was this member's own, too.
    PostgresIdentified {
        /// When its postmaster started, microseconds since 1970.
        postmaster_started: i64,
        identity: PostgresIdentity,
    },
    /// The unit of a service manager that the local postmaster runs in; told when it changes.
    PostmasterUnit {
        /// Its name; `None`: it runs in none of its own.
        unit: Option<String>,
    },
    /// Nothing of the local PostgreSQL runs, and its control file stands still.
    PostgresLeft {
        /// Whether it was stopped in order; else it was killed, or crashed.
        in_order: bool,
        /// Where whole WAL records end on its disk; `None`: not known.
        end: Option<Lsn>,
    },
    /// A start of the local PostgreSQL ended.
    StartCompleted {
        outcome: StartOutcome,
    },
    /// When a fence was that is heard of late; decides nothing.
    FenceDated(FenceDate),
    /// A switchover that was ordered here failed.
    SwitchoverFailed(SwitchoverFailure),
    /// Open transactions have ended, or had their time, and the local PostgreSQL has little left to write.
    SwitchoverPrepared,
    /// The local data is made whole, because the configuration allows it. Decides nothing.
    RejoinBegun,
    /// Only in older logs: [`Self::RejoinReported`] tells the end.
    RejoinEnded(RejoinEnd),
    /// What became of a connection pooler; told when it changes. Decides nothing.
    PoolerReported(PoolerReport),
    /// The members that a file names, which were in force when it was written; the log is new or older than the file (M6, M10).
    MembersKept(Arc<MemberList>),
    /// What a rejoin of the local data tells, whoever began it.
    RejoinReported(Arc<rejoin::Report>),
    /// The end of the WAL was read from the data directory of a PostgreSQL that does not run (E14).
    WalEndRead {
        /// `None`: the directory holds no data that could be started.
        end: Option<Lsn>,
    },
    /// A request, result or failure that concerns a planned restart (M8).
    RestartNoticed(Arc<super::RestartNotice>),
    /// A peer refused this process, because another one runs under the same name at the member's address (I5).
    RefusedAsDuplicate {
        /// The member's address.
        original: String,
    },
    /// A rejoin has read the local WAL that the primary lacks (R4, R5).
    DivergenceMeasured {
        run: rejoin::RunId,
        found: Arc<Divergence>,
        /// Set if the rejoin is automatic, and waits for a verdict.
        limit: Option<Limit>,
    },
    /// The local data was compared with the primary's, or the mark of an earlier comparison was read (R3).
    HistoryChecked(HistoryCheck),
}
