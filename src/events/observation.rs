//! Observations: the input from the outside world. These types are part of the log's format, so new variants must be added at
//! the end.

use super::facts::{
    CommandRun, FenceDate, FenceOutcome, FollowOutcome, FreezeOutcome, HistoryCheck, MemberList,
    PoolerReport, PostgresIdentity, ProbeKind, ProbeReport, ProcessIdentity, PromotionOutcome, RejoinCheck,
    RejoinEnd, RepointOutcome, Service, StandbySettings, StartOutcome, SwitchoverFailure,
};
use super::loss::{Divergence, Limit};
use super::message::Message;
use super::readiness::Readiness;
use super::rejoin;
use super::request::{OperatorRequest, RequestId};
use super::settings::Settings;
use crate::prelude::*;
use crate::{Capabilities, Lsn, MemberId, Term};
use alloc::sync::Arc;
use pgfo_replay::Nanos;
use pgfo_replay::{BootNanos, Seq};
use serde::{Deserialize, Serialize};

/// The state of the log at a process start.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LogFound {
    /// There was no log.
    Fresh,
    Intact,
    /// The end of the log is missing: the head file names a later record.
    TailLost {
        /// The last record according to the head file.
        head: Seq,
    },
    /// The log could not be read and was moved aside.
    PutAside {
        path: String,
        why: String,
    },
}

/// A process of this member started.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessStart {
    pub version: String,
    /// The revision of the core, which makes the decisions.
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
    /// Stop waiting for pre-vote responses.
    #[serde(rename = "TestimonyEnds")]
    PreVoteEnds,
    /// Run for election now: the promises have expired, and the delay for this rank has passed.
    #[serde(rename = "StandDue")]
    CandidacyDue,
    /// Stop waiting for freeze reports.
    FreezeEnds,
    CandidacyEnds,
    LeaseEnds,
    /// The promotion timed out.
    PromotionEnds,
    FollowDue,
    /// The members did not agree to the pause in time.
    PauseEnds,
    /// Retry the election.
    ElectionDue,
}

/// A report from the guard (L6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum GuardReport {
    /// The guard is running, and may hold a deadline.
    Present {
        /// The term that the guard is armed for, and its deadline.
        armed: Option<(Term, BootNanos)>,
    },
    /// The guard holds the deadline of this term.
    Armed {
        term: Term,
        until: BootNanos,
    },
    /// The guard refused the deadline of this term.
    Refused {
        term: Term,
    },
    Lost,
    StoodDown,
    /// The guard is running, has fenced the primary of this term, and keeps it fenced.
    Fenced {
        term: Term,
    },
    /// The guard has started a fence, on its own or on request.
    FenceBegun {
        /// True if the lease expired. Otherwise the fence was requested, or the guard found that the host had been stalled.
        lease_over: bool,
    },
    /// The guard has stopped every process of the primary instead of killing it (L14).
    Suspended {
        term: Term,
        /// When the suspension began, which also identifies it.
        since: BootNanos,
    },
    /// The guard holds a new deadline, and has ended that suspension.
    Resumed {
        term: Term,
        since: BootNanos,
    },
}

/// A fact from the outside world.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Observation {
    /// The daemon started, so all volatile state is gone.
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
        /// How long the prober itself was delayed (D4). It is usually zero.
        stalled: Nanos,
    },
    /// The local WAL receiver process exited.
    ReceiverEnded,
    /// The local postmaster was found.
    PostmasterSeen {
        pid: u32,
        /// Whether `standby.signal` exists in the data directory.
        sealed: bool,
    },
    /// The local postmaster exited, or is not running.
    PostmasterGone {
        /// Whether `standby.signal` exists in the data directory.
        sealed: bool,
    },
    MessageReceived {
        from: MemberId,
        /// The number of the sender's record that sent the message.
        sent_by: Seq,
        message: Message,
    },
    /// A connection to a peer was established.
    PeerConnected {
        member: MemberId,
        process: ProcessIdentity,
    },
    /// The connection to a peer was lost.
    PeerDisconnected {
        member: MemberId,
        /// Whether the peer's host refused the connection, which means that its daemon is not running.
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
        /// The commands that were run for the promotion.
        commands: Vec<CommandRun>,
    },
    FollowCompleted {
        term: Term,
        outcome: FollowOutcome,
        /// The commands that were run to follow the primary.
        commands: Vec<CommandRun>,
    },
    /// Streaming the missing WAL from a better placed member ended (E7).
    CatchUpCompleted {
        /// The term in which the catch-up was ordered.
        term: Term,
        outcome: FollowOutcome,
    },
    GuardReported(GuardReport),
    /// The operator made a request.
    OperatorRequested(OperatorRequest),
    /// The log cannot be written.
    LogStalled {
        why: String,
    },
    /// The log can be written again.
    LogRecovered,
    /// The upstream settings that a freeze is about to clear (E2), without passwords.
    UpstreamRecorded {
        /// The previous value of `primary_conninfo`.
        primary_conninfo: String,
    },
    /// The configuration was reloaded and applied.
    SettingsChanged {
        settings: Box<Settings>,
        /// Digest of the effective configuration, hexadecimal.
        configuration_digest: String,
    },
    /// The local WAL receiver streams from this member's PostgreSQL. Recorded when the source changes (E3).
    ReceiverSeen {
        /// The source member; `None` if the address belongs to no member.
        from: Option<MemberId>,
    },
    /// The result of checking whether the local PostgreSQL instance serves clients, unless it is a standby. Recorded while the
    /// instance is not serving, and once when it serves again (I4).
    ServiceSeen {
        service: Service,
        /// The configured time for which the instance may remain in that state.
        allowed: Nanos,
    },
    /// The findings of this member's readiness checks. Recorded when they change.
    #[serde(rename = "Foreseen")]
    ReadinessChecked(Arc<Readiness>),
    /// The identity of the PostgreSQL instance that responds on this member was checked (I1). Recorded before the instance's
    /// first probe response, unless both it and the previous instance are this member's own.
    PostgresIdentified {
        /// The start time of the postmaster, in microseconds since 1970.
        postmaster_started: i64,
        identity: PostgresIdentity,
    },
    /// The service unit that the local postmaster runs in. Recorded when it changes.
    PostmasterUnit {
        /// The name of the unit; `None` if the postmaster has no unit of its own.
        unit: Option<String>,
    },
    /// No process of the local PostgreSQL instance is running, and its control file no longer changes.
    PostgresLeft {
        /// True after a clean shutdown, false after a kill or a crash.
        #[serde(rename = "in_order")]
        clean_shutdown: bool,
        /// The end of the last complete WAL record on disk; `None` if unknown.
        end: Option<Lsn>,
    },
    /// An attempt to start the local PostgreSQL instance ended.
    StartCompleted {
        outcome: StartOutcome,
    },
    /// The time of a fence that the daemon learned of late (R4).
    FenceDated(FenceDate),
    /// A switchover that was ordered on this member failed.
    SwitchoverFailed(SwitchoverFailure),
    /// Open transactions have finished or their time is up, and the local PostgreSQL instance has little left to write.
    SwitchoverPrepared,
    /// Only in older logs. The decision `AutomaticRejoinOrdered` now records the start of an automatic rejoin.
    RejoinBegun,
    /// Only in older logs. [`Self::RejoinReported`] now records the end of a rejoin.
    RejoinEnded(RejoinEnd),
    /// The state of a connection pooler. Recorded when it changes. No decision depends on it.
    PoolerReported(PoolerReport),
    /// The members in the membership file, which were in force when the file was written. The log is new, or older than the
    /// file (M6).
    MembersKept(Arc<MemberList>),
    /// A report from a rejoin of the local data, whether the daemon or the operator started the rejoin.
    RejoinReported(Arc<rejoin::RejoinReport>),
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
        /// Set if the rejoin is automatic and waits for a verdict.
        limit: Option<Limit>,
    },
    /// The local data was compared with the primary's, or the mark of an earlier comparison was read (R3).
    HistoryChecked(HistoryCheck),
    /// The settings for automatic rejoins and cascading replication. Recorded at each start and when they change, except on a
    /// witness and in shadow mode.
    StandbyConfigured(Arc<StandbySettings>),
    /// The check before an automatic rejoin ended (R6).
    RejoinChecked(RejoinCheck),
    /// The command of an automatic rejoin exited.
    AutomaticRejoinCompleted {
        term: Term,
        succeeded: bool,
    },
    /// The command that counts the lost commits exited (R5).
    LossCountCompleted {
        term: Term,
        succeeded: bool,
    },
    /// An attempt to repoint the local standby ended (M11).
    RepointCompleted {
        upstream: MemberId,
        outcome: RepointOutcome,
    },
    /// The capabilities of a peer, according to its handshake. Recorded before [`Self::PeerConnected`].
    PeerCapabilities {
        member: MemberId,
        capabilities: Capabilities,
    },
    /// The operator submitted a command to this daemon, and awaits its outcome under this ID.
    RequestSubmitted {
        id: RequestId,
        command: OperatorRequest,
    },
    /// A command in `[hooks]` ended. No decision depends on it.
    HookCompleted(Arc<super::HookRun>),
    QuorumCommit(super::SyncObservation),
    /// Whether clients can reach this member, or whether this member can reach the others (E5, G6).
    ReachChecked(super::ReachCheck),
    ArchiveHandled(super::ArchiveAction),
    /// The replay that precedes the promotion of this term ended (E18).
    ReplayCompleted {
        term: Term,
        outcome: super::ReplayOutcome,
    },
    /// The number of the primary's failover slots of which the local instance has no usable copy. Recorded when it changes (E5).
    SlotsCompared {
        missing: u32,
    },
    /// The result of opening a new session on the local instance, whatever its role. Recorded while new sessions fail, and once
    /// when they no longer do (I4).
    SessionChecked(Option<super::SessionFailure>),
    /// Whether a file system of the local instance hangs, whatever its role. Recorded when it changes (D5).
    StorageChecked {
        hangs: bool,
    },
    /// Whether the control file of a primary that has just been fenced shows a clean shutdown (E19).
    ShutdownChecked {
        clean_shutdown: bool,
    },
    /// The longest interval without a commit in the WAL that a rejoin is about to submit (R4).
    CommitGapMeasured(super::loss::Interval),
    /// The search for more WAL has advanced or ended (E20).
    SalvageReported {
        term: Term,
        report: super::SalvageReport,
    },
    /// The local instance, whose answers came from its files and processes, has granted a session (E21).
    SessionsBegan {
        /// The start time in those answers. Only a session shows the exact one.
        named: i64,
        /// The exact start time of the same postmaster.
        postmaster_started: i64,
    },
    /// The checkpoints or the shutdown of a switchover are still making progress (G3).
    SwitchoverProgressed,
    /// The result of comparing the local data with the primary's. Recorded when it changes (E22).
    DataCompared {
        verdict: super::DataVerdict,
    },
    /// A promotion or waiting commits needed this standby, whose replay did not advance beyond `at` (E23).
    ReplayUnblocked {
        at: Lsn,
        measure: super::ReplayMeasure,
    },
    /// Like [`Self::RequestSubmitted`], for a command that the operator gave while `term` had the newest known primary (O6).
    RequestSubmittedInTerm {
        id: RequestId,
        command: OperatorRequest,
        term: Term,
    },
}
