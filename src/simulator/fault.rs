//! The kinds of faults, as they appear in scenario files. New kinds are added at the end, and no kind is ever renamed, so that
//! old files stay readable.

use super::guard::STALL_MAX;
use super::scenario::Timings;
use pgfo_events::{Actor, MemberId};
use serde::{Deserialize, Serialize};
use std::any::Any;

/// How a promotion fails while the fault is active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromotionFault {
    /// `validation_command` refuses the promotion.
    Vetoed,
    /// The promotion fails and has no effect.
    Failed,
    /// The outcome is reported as unknown, and the promotion has no effect.
    UnknownNotDone,
    /// The outcome is reported as unknown. The promotion happens a few seconds later if PostgreSQL is still running.
    UnknownDoneLater,
    /// The promotion succeeds, but its report is lost.
    ReportLost,
    /// The promotion succeeds, and PostgreSQL dies before the outcome is reported.
    DoneThenCrash,
    /// PostgreSQL dies during the promotion, after the seal was removed and before the new timeline exists.
    HalfDoneThenCrash,
    /// The promotion takes three seconds longer.
    Slow,
    /// The promotion succeeds, but its outcome is reported as unknown, as with a `promote_command` that hangs in a later step.
    DoneThenUnknown,
}

/// A role that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailingRole {
    EscalationTracker,
    Voter,
    Promoter,
    Witness,
}

/// The reports from a member's own actors that can be lost individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorReport {
    /// A probe of the member's own PostgreSQL instance.
    Probe,
    /// The position at which a freeze stopped the standby.
    Freeze,
    Promotion,
    Follow,
    CatchUp,
    Fence,
    PostmasterGone,
    PostmasterSeen,
    /// The exit of the WAL receiver.
    ReceiverEnded,
    /// The member that the WAL receiver streams from.
    ReceiverSeen,
    /// A response from the guard.
    Guard,
}

/// How the network rejects connections to a PostgreSQL instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The connection is refused, as if no process listened on the port.
    Refused,
    Reset,
    /// There is no route to the host, or its name does not resolve.
    Unreachable,
}

/// How a running instance fails to serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unserving {
    /// The primary answers queries, but no commit reaches its disk.
    NoCommits,
    /// The primary ends every new session with an error, as it does when its data directory is gone.
    NoSessions,
    /// The primary is shutting down but does not exit, because its `archive_command` hangs.
    StopHangs,
    /// The instance, also as a standby, ends every new session because its shared memory files were removed. A restart helps.
    MemoryRemoved,
    /// A file system of the instance hangs, also on a standby. A primary commits nothing.
    StorageHangs,
}

/// The point at which a daemon dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CrashPoint {
    /// The batch is appended but not flushed.
    Appended,
    /// The batch is flushed, but none of its effects is performed.
    Flushed,
    /// The first effect of the batch is performed, but the others are not.
    BetweenDeeds,
    /// All effects of the batch are performed.
    Done,
}

/// The step at which an interruption is aimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Moment {
    /// A candidate opens a term.
    Election,
    /// A winner orders its promotion.
    Promotion,
    /// PostgreSQL has reached its new timeline, and the daemon does not know that yet.
    NewTimeline,
    /// A primary orders a switchover.
    Switchover,
    /// A rejoin stops PostgreSQL.
    Rejoin,
}

/// What an interruption does to the member. `Isolate` splits it from all others, and the rest are the faults of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blow {
    Isolate,
    KillHost,
    FreezeHost,
    KillDaemon,
    KillPostgres,
    KillPrimary,
}

/// The properties of a kind of fault, apart from its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    /// The fault affects the member's PostgreSQL instance, so it cannot be applied to a witness.
    OfPostgres,
    /// The fault takes effect at once. Its duration only determines when the killed or stopped process returns.
    AtOnce,
    /// The fault affects the other members by more than the silence of its own member.
    FeltByOthers,
    /// The fault must not cause a healthy primary to be replaced.
    Harmless,
}

/// Defines the kinds of faults. Generic code handles a fault by the names of its fields and by the traits listed after `=`.
macro_rules! faults {
    ($($(#[$says:meta])* $kind:ident $({ $($field:ident: $type:ty),* })? $(= $($trait:ident)+)?,)*) => {
        /// A fault. Members are identified by their number in the member list, and durations are in milliseconds.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub enum Fault {
            $($(#[$says])* $kind $({ $($field: $type),* })?,)*
        }

        impl Fault {
            /// The names of all kinds and of their fields, as they appear in scenario files.
            pub const KINDS: &'static [(&'static str, &'static [&'static str])] =
                &[$((stringify!($kind), &[$($(stringify!($field)),*)?])),*];

            pub const fn kind(&self) -> &'static str {
                match self {
                    $(Self::$kind { .. } => stringify!($kind),)*
                }
            }

            pub fn fields(&self) -> Vec<(&'static str, &dyn Any)> {
                match self {
                    $(Self::$kind $({ $($field),* })? => vec![$($((stringify!($field), $field as &dyn Any)),*)?],)*
                }
            }

            /// Returns whether this kind of fault has the trait.
            pub fn is(&self, what: Trait) -> bool {
                match self {
                    $(Self::$kind { .. } => [$($(Trait::$trait),+)?].contains(&what),)*
                }
            }
        }
    };
}

faults! {
    /// The postmaster and all backends die.
    KillPostgres { member: MemberId } = OfPostgres,
    /// PostgreSQL is stopped and is not started again for `for_ms`.
    StopPostgres { member: MemberId, for_ms: u64 } = OfPostgres AtOnce,
    /// PostgreSQL's processes are suspended (SIGSTOP).
    FreezePostgres { member: MemberId, for_ms: u64 } = OfPostgres,
    /// PostgreSQL refuses every connection with "too many clients".
    TooManyClients { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The WAL receiver receives no WAL.
    LagStandby { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The daemon dies and is restarted.
    KillDaemon { member: MemberId, for_ms: u64 } = AtOnce,
    /// The daemon is stopped cleanly and is started again.
    StopDaemon { member: MemberId, for_ms: u64 } = AtOnce,
    /// The daemon is suspended (SIGSTOP) and later resumes with stale state.
    FreezeDaemon { member: MemberId, for_ms: u64 },
    /// Only the guard dies. systemd restarts it, and the new guard takes over the deadline of the previous one.
    KillGuard { member: MemberId } = OfPostgres,
    /// The host loses power and boots again.
    KillHost { member: MemberId, for_ms: u64 } = AtOnce,
    /// The whole host is suspended and later resumes.
    FreezeHost { member: MemberId, for_ms: u64 },
    /// All hosts lose power at once.
    PowerCut { for_ms: u64 } = AtOnce,
    /// No traffic passes from the members in `from` to the members in `to`. The other direction is not affected.
    Cut { from: Vec<MemberId>, to: Vec<MemberId>, for_ms: u64 },
    /// No traffic passes between the two groups, in either direction.
    Split { one: Vec<MemberId>, other: Vec<MemberId>, for_ms: u64 },
    /// `permille` out of 1000 messages are lost.
    Loss { permille: u64, for_ms: u64 },
    /// `permille` out of 1000 messages are delivered twice.
    Duplicate { permille: u64, for_ms: u64 } = Harmless,
    /// Every message and probe is delayed by up to `up_to_ms`.
    Delay { up_to_ms: u64, for_ms: u64 },
    /// Each flush of the log takes `flush_ms`.
    SlowDisk { member: MemberId, flush_ms: u64, for_ms: u64 },
    /// The log cannot be written.
    DiskFull { member: MemberId, for_ms: u64 },
    /// The daemon dies and its log is lost.
    LoseLog { member: MemberId },
    /// The daemon dies and its log is replaced by an older copy. With `noticed`, the head file reveals the rollback.
    RollBackLog { member: MemberId, records: u64, noticed: bool },
    /// Promotions of this member fail in the given way.
    Promotion { member: MemberId, fault: PromotionFault, for_ms: u64 } = OfPostgres,
    /// The daemon cannot observe whether a freeze of this member has taken effect.
    FreezeUnobserved { member: MemberId, for_ms: u64 } = OfPostgres,
    /// A process survives the first pass of a fence.
    StubbornBackend { member: MemberId, for_ms: u64 } = OfPostgres,
    /// Every message from this member is delayed by `by_ms`.
    SlowMember { member: MemberId, by_ms: u64, for_ms: u64 },
    /// The operator names a primary.
    Adopt { at: MemberId, member: MemberId } = FeltByOthers,
    /// The operator names a primary and confirms, after checking, that no process of another primary is left. The operator does
    /// not do so if a process is left or a host is suspended.
    AdoptVouched { at: MemberId, member: MemberId } = FeltByOthers,
    /// The daemon reloads its configuration with a different `lease.duration`.
    Reload { member: MemberId, lease_ms: u64 } = FeltByOthers,
    /// Every deadline of the daemon fires early, on time, and once more.
    StrayDeadlines { member: MemberId, for_ms: u64 } = Harmless,
    /// Messages from `from` to `to` are held back, and all of them arrive when the fault ends.
    Clog { from: Vec<MemberId>, to: Vec<MemberId>, for_ms: u64 },
    /// A link goes down and up repeatedly.
    Flap { one: MemberId, other: MemberId, every_ms: u64, for_ms: u64 },
    /// PostgreSQL answers `by_ms` later.
    SlowPostgres { member: MemberId, by_ms: u64, for_ms: u64 } = OfPostgres,
    /// PostgreSQL refuses all logins.
    RefuseLogins { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The wall clock is set forward or back, and the boot-time clock is unchanged. A guard interprets a forward step as a
    /// suspended host.
    WallStep { member: MemberId, by_s: i64 },
    /// The WAL receiver dies and is restarted.
    ReceiverDies { member: MemberId } = OfPostgres Harmless,
    /// The daemon dies at `point` of its next binding decision, if it makes one within `for_ms`.
    CrashAt { member: MemberId, point: CrashPoint, for_ms: u64 },
    /// The daemon dies, and its log cannot be opened and is moved aside.
    LogRefuses { member: MemberId },
    /// The operator promotes a standby manually, bypassing pgfo.
    ManualPromotion { member: MemberId } = OfPostgres FeltByOthers,
    /// The PostgreSQL instance that accepts writes dies, on whichever member it runs.
    KillPrimary,
    /// A role panics on the next records whose text, as printed by `--story --json`, contains `on`. The role is rebuilt from
    /// the log, and is quarantined if it fails too often.
    RolePanics { member: MemberId, role: FailingRole, on: String, times: u64, for_ms: u64 },
    /// The next reports of one kind never reach the roles.
    LoseReports { member: MemberId, report: ActorReport, times: u64, for_ms: u64 } = OfPostgres,
    /// A backend crashes. The postmaster terminates all other backends, runs crash recovery and continues.
    BackendCrashes { member: MemberId } = OfPostgres,
    /// PostgreSQL's disk is full. The instance dies when it writes, and fails to start if the start requires a write.
    PostgresDiskFull { member: MemberId, for_ms: u64 } = OfPostgres,
    /// Connections from other members to a PostgreSQL instance are rejected at once. Replication continues.
    Reject { member: MemberId, how: Rejection, for_ms: u64 } = OfPostgres,
    /// The daemon's timers fire late, at multiples of `grain_ms`.
    CoarseTimers { member: MemberId, grain_ms: u64, for_ms: u64 },
    /// The daemon restarts with timings that differ from those of the other members, and keeps them.
    Retime { member: MemberId, timings: Box<Timings> } = FeltByOthers,
    /// All hosts lose power at once, and every log is lost.
    PowerCutLogsLost { for_ms: u64 } = AtOnce,
    /// The member cannot resolve host names and has no cached addresses, so it cannot query the PostgreSQL instance of any
    /// other member. The connections between daemons stay open.
    NamesFail { member: MemberId, for_ms: u64 } = Harmless,
    /// A primary keeps running but does not serve clients. The fault has no effect on a standby.
    NotServing { member: MemberId, how: Unserving, for_ms: u64 } = OfPostgres,
    /// The daemon and the guard restart in an environment where they see no PostgreSQL process, such as another container. With
    /// `alone`, PostgreSQL keeps running; otherwise it stops together with its guard and is started again.
    OutOfSight { member: MemberId, alone: bool, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The daemon and the guard restart with a different data directory in their configuration. `alone` has the same meaning as
    /// in `OutOfSight`.
    WrongDirectory { member: MemberId, alone: bool, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The PostgreSQL instance that accepts writes dies in the middle of a WAL record. Each standby that streams from it has
    /// received a different part of the record, and no standby has the end.
    TornRecord { bytes: u64 },
    /// The primary commits `bytes` of WAL at once. A lagging standby falls behind by that amount.
    BulkWrite { bytes: u64 },
    /// PostgreSQL is stopped cleanly, and its service manager starts it again after `for_ms`.
    RestartPostgres { member: MemberId, for_ms: u64 } = OfPostgres AtOnce FeltByOthers,
    /// The guard dies while PostgreSQL's unit is bound to the guard's unit, as in release 0.1.0. Both stop and are restarted,
    /// and the deadline is lost.
    KillBoundGuard { member: MemberId } = OfPostgres,
    /// The operator requests a switchover. Without `to`, the target is the best placed standby.
    SwitchOver { at: MemberId, to: Option<MemberId>, drain_ms: u64 } = FeltByOthers,
    /// The operator pauses the cluster for `for_ms`.
    Pause { at: MemberId, for_ms: u64 } = FeltByOthers,
    /// The operator ends the pause.
    Resume { at: MemberId } = FeltByOthers,
    /// The operator restarts a PostgreSQL instance.
    Restart { at: MemberId, member: MemberId } = OfPostgres FeltByOthers,
    /// The operator ends the pause of an unreachable primary and confirms that the primary is gone. The operator does not do so
    /// if any primary is running, a process of a primary is left, or a host is suspended.
    ResumeVouched { at: MemberId } = FeltByOthers,
    /// The daemon cannot start its PostgreSQL instance. With `touched`, the daemon finds that the data was modified externally.
    StartFails { member: MemberId, touched: bool, for_ms: u64 } = OfPostgres,
    /// A PostgreSQL instance of another cluster answers at the address of a standby.
    OtherSystem { member: MemberId, for_ms: u64 } = OfPostgres,
    /// A readiness check of the member finds a problem that would hinder a failover, and the member reports it to the others.
    Foresee { member: MemberId } = Harmless,
    /// The operator makes exactly these members the voters.
    ChangeVoters { at: MemberId, voters: Vec<MemberId> } = Harmless,
    /// The operator removes a member from the cluster or, with `back`, adds it again.
    Remove { at: MemberId, member: MemberId, back: bool } = Harmless,
    /// The daemon has run out of file descriptors and cannot query any PostgreSQL instance, including its own.
    NoDescriptors { member: MemberId, for_ms: u64 } = Harmless,
    /// The operator requests the rejoin of another member.
    Rejoin { at: MemberId, member: MemberId } = OfPostgres FeltByOthers,
    /// The daemon cannot identify the PostgreSQL instance that answers, because a file of that instance or in `/proc` cannot be
    /// read.
    Unidentified { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The daemon restarts with a configured port at which the primary of another cluster answers.
    WrongPort { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The daemon is stopped cleanly and is started again with `fencing.mode = "off"`.
    FencingOff { member: MemberId, for_ms: u64 } = AtOnce FeltByOthers,
    /// A copy of the host runs beside the original. With `memory`, the copy has the same boot and process identity. With
    /// `same_address`, the copy answers for the members that cannot reach the original.
    CloneHost { member: MemberId, memory: bool, same_address: bool, for_ms: u64 } = FeltByOthers,
    /// A snapshot is taken of the paused primary's host. It is restored after `for_ms`, with data and log, if the pause is still in force.
    RestoreSnapshot { for_ms: u64 },
    /// A standby replays `bytes` of a timeline that a trial restore left in the WAL archive.
    StrayTimeline { member: MemberId, bytes: u64 } = OfPostgres FeltByOthers,
    /// The operator runs `pgfo adopt --others-are-gone` on the member, unless another primary is left or a host is suspended.
    OthersAreGone { member: MemberId } = OfPostgres FeltByOthers,
    /// The operator runs `pgfo adopt --replace-history` on the member.
    ReplaceHistory { member: MemberId } = OfPostgres FeltByOthers,
    /// The operator runs `pgfo replication`, which reaches the members whose daemons run. 0 standbys means asynchronous.
    SetReplication { standbys: u8, strict: bool } = Harmless,
    /// The operator runs `pgfo adopt --accept-data-loss`.
    AdoptWithLoss { at: MemberId, member: MemberId } = FeltByOthers,
    /// The operator takes a member out of the synchronous standbys, as the commands for planned work do.
    ExcludeFromSync { at: MemberId, member: MemberId, for_ms: u64 } = Harmless,
    /// The checkpointer is suspended, so a change of `synchronous_standby_names` neither begins nor ends the waiting of commits.
    StopCheckpointer { member: MemberId, for_ms: u64 } = OfPostgres Harmless,
    /// The operator empties `synchronous_standby_names` on the primary.
    EmptySyncSetting = Harmless,
    /// The operator replaces a standby's data with a backup that ends `bytes` earlier.
    RestoreBackup { member: MemberId, bytes: u64 } = OfPostgres,
    /// The daemon of a witness dies, and its WAL store is lost.
    LoseWalStore { member: MemberId },
    /// The disk of a witness's WAL store is full.
    WalStoreFull { member: MemberId, for_ms: u64 } = Harmless,
    /// The first primary has a `primary_conninfo` that names `member`, which takes effect when it starts as a standby.
    LeftoverUpstream { member: MemberId } = OfPostgres Harmless,
    /// With quorum commit, the primary dies, and comes back with data that ends `bytes` earlier.
    RestorePrimary { bytes: u64 },
    /// A standby keeps receiving WAL, but replays almost none of it. Its promotion waits for that replay.
    SlowReplay { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The interface of the member's virtual address is down. The members can still reach each other.
    ClientLinkDown { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The next record that a standby receives is damaged on its disk. A query holds up its replay for `for_ms`, and it keeps
    /// receiving and confirming WAL meanwhile.
    DamageWal { member: MemberId, for_ms: u64 } = OfPostgres,
    /// No traffic from other members reaches PostgreSQL's port. The daemons can still reach each other.
    BlockPort { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// Large packets from and to the member vanish. Messages and probes pass, but WAL does not.
    DropLargePackets { member: MemberId, for_ms: u64 } = FeltByOthers,
    /// The operator makes exactly these locations passive.
    SetPassive { at: MemberId, locations: Vec<String> } = Harmless,
    /// The operator runs `pgfo location takeover` on the member, unless a host of another location runs.
    TakeOver { member: MemberId } = FeltByOthers,
    /// The next member that reaches `moment` within `for_ms` suffers `blow`, which begins after `after_ms` and lasts `lasts_ms`.
    Interrupt { moment: Moment, blow: Blow, after_ms: u64, lasts_ms: u64, for_ms: u64 } = Harmless,
    /// The data of a stopped instance is replaced by a backup that was recovered to `bytes` before the beginning of its timeline,
    /// and has grown to the same length on a timeline of its own.
    RestoreToNewTimeline { member: MemberId, bytes: u64 } = OfPostgres FeltByOthers,
    /// The primary's host loses power, and its WAL has a hole before its last page. The hole begins `flushed_bytes` before the end
    /// of the flushed WAL, which is 0 for an intact disk.
    TearWal { flushed_bytes: u64, for_ms: u64 } = AtOnce,
    /// The primary switches to a new segment, and archives all of its WAL.
    ArchiveWal = Harmless,
    /// The operator runs `pgfo location abandon` on a member of the active location.
    Abandon { at: MemberId } = Harmless,
    /// A standby that starts within `for_ms` grants no session until it is promoted, or receives WAL after that time. With `running`,
    /// the same applies to the standbys that run already.
    SessionlessRecovery { running: bool, for_ms: u64 } = Harmless,
    /// The comparison of the member's data has this result, until the data is replaced.
    CompareData { member: MemberId, verdict: pgfo_events::DataVerdict } = OfPostgres Harmless,
}

/// A fault and its start time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedFault {
    /// The start time, in milliseconds since the start of the run.
    pub at_ms: u64,
    pub fault: Fault,
}

impl Fault {
    fn field<T: Copy + 'static>(&self, name: &str) -> Option<T> {
        self.fields().iter().find(|(n, _)| *n == name)?.1.downcast_ref().copied()
    }

    /// Returns the duration of the fault in milliseconds, or 0 for a one-time fault.
    pub fn length_ms(&self) -> u64 {
        self.field("for_ms").unwrap_or(0)
    }

    /// Returns the affected member, if the fault affects a single member.
    pub fn member(&self) -> Option<MemberId> {
        self.field("member")
    }

    /// Returns whether the fault may cause a healthy primary to be replaced. If a run has no such fault, the primary must not
    /// be replaced.
    pub fn may_disturb(&self) -> bool {
        match self {
            Self::WallStep { by_s, .. } => is_set_forward(*by_s),
            Self::CloneHost { same_address, .. } => *same_address,
            _ => !self.is(Trait::Harmless),
        }
    }
}

/// Returns whether a wall clock step is so far forward that a guard interprets it as a suspended host.
pub(super) const fn is_set_forward(by_s: i64) -> bool {
    by_s > 0 && by_s.unsigned_abs() >= STALL_MAX.0 / 1_000_000_000
}

impl FailingRole {
    /// All roles.
    pub const ALL: [Self; 4] = [Self::EscalationTracker, Self::Voter, Self::Promoter, Self::Witness];

    /// Returns the role's name in records.
    pub const fn actor(self) -> Actor {
        match self {
            Self::EscalationTracker => Actor::EscalationTracker,
            Self::Voter => Actor::Voter,
            Self::Promoter => Actor::Promoter,
            Self::Witness => Actor::Witness,
        }
    }
}

impl ActorReport {
    /// Every kind.
    pub const ALL: [Self; 11] = [
        Self::Probe,
        Self::Freeze,
        Self::Promotion,
        Self::Follow,
        Self::CatchUp,
        Self::Fence,
        Self::PostmasterGone,
        Self::PostmasterSeen,
        Self::ReceiverEnded,
        Self::ReceiverSeen,
        Self::Guard,
    ];
}
