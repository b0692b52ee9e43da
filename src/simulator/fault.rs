//! The kinds of faults there are, as scenario files have them. A kind is added at the end and never renamed:
//! old files stay readable.

use super::guard::STALL_MAX;
use super::scenario::Timings;
use crate::events::{Actor, MemberId};
use serde::{Deserialize, Serialize};
use std::any::Any;

/// How a promotion goes while a fault holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PromotionFault {
    /// `validation_command` says no.
    Vetoed,
    /// It fails, and nothing happened.
    Failed,
    /// Its outcome is reported unknown, and nothing happened.
    UnknownNotDone,
    /// Its outcome is reported unknown, and it happens some seconds later, if PostgreSQL still lives.
    UnknownDoneLater,
    /// It happens, and the report of it is lost.
    ReportLost,
    /// It happens, and PostgreSQL dies at once, before anybody is told.
    DoneThenCrash,
    /// PostgreSQL dies within it: the seal is off already, the new line of history does not exist yet.
    HalfDoneThenCrash,
    /// It takes three seconds longer.
    Slow,
    /// It happens, and its outcome is reported unknown, as of a `promote_command` that hangs in a later step.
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

/// What a member is told by its own actors, as far as it may be lost alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// A probe of its own PostgreSQL.
    Probe,
    /// Where a freeze found it.
    Freeze,
    Promotion,
    Follow,
    CatchUp,
    Fence,
    PostmasterGone,
    PostmasterSeen,
    /// The end of the WAL receiver.
    ReceiverEnded,
    /// Whom the WAL receiver streams from.
    ReceiverSeen,
    /// An answer of the guard.
    Guard,
}

/// How connections to a PostgreSQL are refused on their way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// As if nothing listened there.
    Refused,
    Reset,
    /// No route, or no such name.
    Unreachable,
}

/// How a PostgreSQL lives without serving as a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unserving {
    /// It answers, and no commit reaches its disk.
    NoCommits,
    /// It ends every new session with an error, as when its data directory is gone.
    NoSessions,
    /// It was stopped, and does not end: its `archive_command` hangs.
    StopHangs,
}

/// Where a daemon dies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CrashPoint {
    /// Its batch is appended, not flushed.
    Appended,
    /// Its batch is flushed, nothing of it is done.
    Flushed,
    /// The first deed of its batch is done, the others are not.
    BetweenDeeds,
    /// Everything of its batch is done.
    Done,
}

/// What holds of a kind of fault, besides its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    /// It is about the PostgreSQL of its member, which a witness has not.
    OfPostgres,
    /// It strikes at once, however long it lasts: what is killed or stopped comes back then.
    AtOnce,
    /// Others feel more of it than that its member is silent.
    FeltByOthers,
    /// It may not cost a healthy primary its seat.
    Harmless,
}

/// Makes the kinds of faults. Whatever treats them alike goes by the names of their fields, and by what is said behind them.
macro_rules! faults {
    ($($(#[$says:meta])* $kind:ident $({ $($field:ident: $type:ty),* })? $(= $($trait:ident)+)?,)*) => {
        /// A fault. Members are numbers in the membership; lengths are milliseconds.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub enum Fault {
            $($(#[$says])* $kind $({ $($field: $type),* })?,)*
        }

        impl Fault {
            /// The names of each kind and of its fields, as scenario files have them.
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

            /// Returns whether that holds of its kind.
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
    /// PostgreSQL is stopped and nobody starts it, for a while.
    StopPostgres { member: MemberId, for_ms: u64 } = OfPostgres AtOnce,
    /// PostgreSQL's processes are stopped (SIGSTOP).
    FreezePostgres { member: MemberId, for_ms: u64 } = OfPostgres,
    /// Every connection is refused: too many clients.
    TooManyClients { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The WAL receiver takes nothing in.
    LagStandby { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The daemon dies, and comes back.
    KillDaemon { member: MemberId, for_ms: u64 } = AtOnce,
    /// The daemon is asked to end in order, and comes back.
    StopDaemon { member: MemberId, for_ms: u64 } = AtOnce,
    /// The daemon is stopped (SIGSTOP), and goes on with stale beliefs.
    FreezeDaemon { member: MemberId, for_ms: u64 },
    /// The guard dies alone; systemd starts it again, and it takes up the deadline of the one before.
    KillGuard { member: MemberId } = OfPostgres,
    /// The host loses power, and boots again.
    KillHost { member: MemberId, for_ms: u64 } = AtOnce,
    /// The whole host stands still, and goes on.
    FreezeHost { member: MemberId, for_ms: u64 },
    /// Everything loses power at once.
    PowerCut { for_ms: u64 } = AtOnce,
    /// Nothing gets from one to the other, one way.
    Cut { from: Vec<MemberId>, to: Vec<MemberId>, for_ms: u64 },
    /// Nothing gets from one group to the other, both ways.
    Split { one: Vec<MemberId>, other: Vec<MemberId>, for_ms: u64 },
    /// A share of all messages is lost, in parts of 1000.
    Loss { permille: u64, for_ms: u64 },
    /// A share of all messages is delivered twice, in parts of 1000.
    Duplicate { permille: u64, for_ms: u64 } = Harmless,
    /// Every message and probe takes up to this much longer.
    Delay { up_to_ms: u64, for_ms: u64 },
    /// A flush of the log takes this long.
    SlowDisk { member: MemberId, flush_ms: u64, for_ms: u64 },
    /// The log can't be written.
    DiskFull { member: MemberId, for_ms: u64 },
    /// The daemon dies and its log is gone.
    LoseLog { member: MemberId },
    /// The daemon dies and its log is an older copy; whether the head file knows.
    RollBackLog { member: MemberId, records: u64, noticed: bool },
    /// Promotions of this member go wrong.
    Promotion { member: MemberId, fault: PromotionFault, for_ms: u64 } = OfPostgres,
    /// Freezes of this member can't be observed.
    FreezeUnobserved { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The fence leaves a process behind at its first pass.
    StubbornBackend { member: MemberId, for_ms: u64 } = OfPostgres,
    /// Everything that this member says takes this much longer.
    SlowMember { member: MemberId, by_ms: u64, for_ms: u64 },
    /// The operator names a primary.
    Adopt { at: MemberId, member: MemberId } = FeltByOthers,
    /// The operator names a primary, and vouches for what he has looked at: that nothing is left of the others'.
    /// He does not where a process is left, or a host frozen.
    AdoptVouched { at: MemberId, member: MemberId } = FeltByOthers,
    /// The daemon reads a configuration with another `lease.duration`.
    Reload { member: MemberId, lease_ms: u64 } = FeltByOthers,
    /// Every deadline of the daemon fires early, in time, and once more.
    StrayDeadlines { member: MemberId, for_ms: u64 } = Harmless,
    /// What is sent from one to the other arrives only at the end, all at once.
    Clog { from: Vec<MemberId>, to: Vec<MemberId>, for_ms: u64 },
    /// A link goes and comes.
    Flap { one: MemberId, other: MemberId, every_ms: u64, for_ms: u64 },
    /// PostgreSQL takes this much longer to answer.
    SlowPostgres { member: MemberId, by_ms: u64, for_ms: u64 } = OfPostgres,
    /// PostgreSQL lets nobody log in.
    RefuseLogins { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The wall clock is set, forward or back; the boot-time clock is not. Forward, it looks to a guard as if the host
    /// had stood still.
    WallStep { member: MemberId, by_s: i64 },
    /// The WAL receiver dies, and is started again.
    ReceiverDies { member: MemberId } = OfPostgres Harmless,
    /// The daemon dies the next time it binds itself, at this point of it, within a while.
    CrashAt { member: MemberId, point: CrashPoint, for_ms: u64 },
    /// The daemon dies, and its log can't be opened: it is put aside.
    LogRefuses { member: MemberId },
    /// The operator promotes a standby by hand, past pgfo.
    ManualPromotion { member: MemberId } = OfPostgres FeltByOthers,
    /// The PostgreSQL that accepts writes dies, wherever it is.
    KillPrimary,
    /// A role panics on the next records whose text, as `--story --json` has it, holds `on`, and is rebuilt from the log;
    /// too often, and it is quarantined.
    RolePanics { member: MemberId, role: FailingRole, on: String, times: u64, for_ms: u64 },
    /// The next reports of a kind never reach the roles.
    LoseReports { member: MemberId, report: Report, times: u64, for_ms: u64 } = OfPostgres,
    /// A backend crashes: the postmaster ends all the others, recovers, and goes on.
    BackendCrashes { member: MemberId } = OfPostgres,
    /// PostgreSQL's disk is full: it dies where it writes, and does not come up where it would have to.
    PostgresDiskFull { member: MemberId, for_ms: u64 } = OfPostgres,
    /// Connections of others to a PostgreSQL are turned away at once; what streams goes on.
    Reject { member: MemberId, how: Rejection, for_ms: u64 } = OfPostgres,
    /// The daemon's timers fire late, at multiples of this.
    CoarseTimers { member: MemberId, grain_ms: u64, for_ms: u64 },
    /// The daemon is started anew with other timings than the others have, and keeps them.
    Retime { member: MemberId, timings: Box<Timings> } = FeltByOthers,
    /// Everything loses power at once, and every log is gone.
    PowerCutLogsLost { for_ms: u64 } = AtOnce,
    /// The member can't look names up, and knows no address of before: it can't ask the PostgreSQL of any other. The links
    /// between daemons stand.
    NamesFail { member: MemberId, for_ms: u64 } = Harmless,
    /// A primary lives without serving; a standby does not mind.
    NotServing { member: MemberId, how: Unserving, for_ms: u64 } = OfPostgres,
    /// Daemon and guard are started anew where they see no process of PostgreSQL, as in another container. `alone`:
    /// PostgreSQL goes on meanwhile; else it ends with its guard, and comes back.
    OutOfSight { member: MemberId, alone: bool, for_ms: u64 } = OfPostgres FeltByOthers,
    /// Daemon and guard are started anew with another data directory in their configuration. `alone`: as above.
    WrongDirectory { member: MemberId, alone: bool, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The PostgreSQL that accepts writes dies within a record: each standby that streams from it has got another part of
    /// that one, of which nobody has the end.
    TornRecord { bytes: u64 },
    /// The primary commits this much WAL at once. A standby that lags stays that far behind.
    BulkWrite { bytes: u64 },
    /// PostgreSQL is stopped in order, and its service manager starts it again after that.
    RestartPostgres { member: MemberId, for_ms: u64 } = OfPostgres AtOnce FeltByOthers,
    /// The guard dies, and PostgreSQL's unit is bound to its, as release 0.1.0 had it: both end and are started again, and
    /// nobody has kept the deadline.
    KillBoundGuard { member: MemberId } = OfPostgres,
    /// The operator has the primary give over, to whoever is placed best if he names nobody.
    SwitchOver { at: MemberId, to: Option<MemberId>, drain_ms: u64 } = FeltByOthers,
    /// The operator pauses the cluster for so long.
    Pause { at: MemberId, for_ms: u64 } = FeltByOthers,
    /// The operator ends the pause.
    Resume { at: MemberId } = FeltByOthers,
    /// The operator has a PostgreSQL started anew.
    Restart { at: MemberId, member: MemberId } = OfPostgres FeltByOthers,
    /// The operator ends the pause of a primary that is not heard, and vouches that it is gone. He does not where any primary
    /// lives, or a process of one is left, or a host frozen.
    ResumeVouched { at: MemberId } = FeltByOthers,
    /// The daemon can't start its PostgreSQL; or, if that was touched, finds that somebody has worked on it.
    StartFails { member: MemberId, touched: bool, for_ms: u64 } = OfPostgres,
    /// The address of a standby leads to a PostgreSQL of another cluster.
    OtherSystem { member: MemberId, for_ms: u64 } = OfPostgres,
    /// The member finds something that a failover would stumble over, and tells the others.
    Foresee { member: MemberId } = Harmless,
    /// The operator has these members vote, and no others.
    ChangeVoters { at: MemberId, voters: Vec<MemberId> } = Harmless,
    /// The operator removes a member from the cluster, or has one come back.
    Remove { at: MemberId, member: MemberId, back: bool } = Harmless,
    /// The daemon has no descriptor to spare: it can't ask any PostgreSQL, its own neither.
    NoDescriptors { member: MemberId, for_ms: u64 } = Harmless,
    /// The operator has another member make its data whole.
    Rejoin { at: MemberId, member: MemberId } = OfPostgres FeltByOthers,
    /// The daemon can't look which PostgreSQL it is that answers: a file of it, or of `/proc`, can't be read.
    Unidentified { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The daemon is started anew with a port in its configuration at which the primary of another cluster answers.
    WrongPort { member: MemberId, for_ms: u64 } = OfPostgres FeltByOthers,
    /// The daemon is stopped in order, and comes back with `fencing.mode = "off"`.
    FencingOff { member: MemberId, for_ms: u64 } = AtOnce FeltByOthers,
    /// A copy of the host runs beside the original. A copy of its `memory` has the same boot and process. With `same_address`, the
    /// copy answers for the members that can't reach the original.
    CloneHost { member: MemberId, memory: bool, same_address: bool, for_ms: u64 } = FeltByOthers,
    /// A snapshot is taken of the paused primary's host. It is restored after `for_ms`, with data and log, if the pause is still in force.
    RestoreSnapshot { for_ms: u64 },
    /// A standby replays so many bytes of a timeline that a trial restore left in the WAL archive.
    StrayTimeline { member: MemberId, bytes: u64 } = OfPostgres FeltByOthers,
    /// The operator runs `pgfo adopt --others-are-gone` on the member, unless another primary is left or a host is frozen.
    OthersAreGone { member: MemberId } = OfPostgres FeltByOthers,
    /// The operator runs `pgfo adopt --replace-history` on the member.
    ReplaceHistory { member: MemberId } = OfPostgres FeltByOthers,
}

/// A fault and its moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimedFault {
    /// When, in milliseconds since the beginning.
    pub at_ms: u64,
    pub fault: Fault,
}

impl Fault {
    fn field<T: Copy + 'static>(&self, name: &str) -> Option<T> {
        self.fields().iter().find(|(n, _)| *n == name)?.1.downcast_ref().copied()
    }

    /// Returns how long it lasts, in milliseconds; 0 for one that strikes once.
    pub fn length_ms(&self) -> u64 {
        self.field("for_ms").unwrap_or(0)
    }

    /// Returns whom it strikes, if that is one member.
    pub fn member(&self) -> Option<MemberId> {
        self.field("member")
    }

    /// Returns whether it may cost a healthy primary its seat. Where only others strike, nothing may.
    pub fn may_disturb(&self) -> bool {
        match self {
            Self::WallStep { by_s, .. } => is_set_forward(*by_s),
            Self::CloneHost { same_address, .. } => *same_address,
            _ => !self.is(Trait::Harmless),
        }
    }
}

/// Whether a wall clock is set forward by so much that a guard takes it for a host that stood still.
pub(super) const fn is_set_forward(by_s: i64) -> bool {
    by_s > 0 && by_s.unsigned_abs() >= STALL_MAX.0 / 1_000_000_000
}

impl FailingRole {
    /// Every role.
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

impl Report {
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
