//! The table of all checks: the stable name, the severity, the runbook heading and the effect of each.

use crate::runbook::Heading;
use Effect::{Ignored, NoCommits, NoPromotion, NoReconfiguration, NoStart, NoSwitchover, Noted};

/// How much a finding matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// The cluster is degraded.
    Fault,
    /// The finding is only informational, and has no [`Effect`].
    Hint,
}

/// What a member's fault prevents. The forecast and the checks before planned work derive from it. The election reads no findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The member's promotion would fail, for this reason.
    NoPromotion(&'static str),
    /// pgfo cannot change the member's settings. A standby cannot be promoted, and a primary cannot stop waiting for a lost standby.
    NoReconfiguration,
    /// The member's PostgreSQL would not come back as a standby after a stop.
    NoStart,
    /// The member can be the primary, but its clients cannot commit, for this reason.
    NoCommits(&'static str),
    /// The fault prevents none of these, but a switchover to or from the member is refused.
    NoSwitchover,
    /// The fault prevents nothing. A switchover shows it, and proceeds.
    Noted,
    /// The finding prevents nothing, and a switchover does not show it.
    Ignored,
}

const NO_PRIVILEGE: Effect = NoPromotion("a privilege is missing");
const WAITS: Effect = NoCommits("its commits would wait for a standby indefinitely");

macro_rules! checks {
    ($($(#[$doc:meta])* $check:ident = $name:literal, $severity:ident, $heading:ident, $effect:expr;)*) => {
        /// A condition that a member checks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Check {
            $($(#[$doc])* $check,)*
        }

        impl Check {
            pub(super) const ALL: &[Self] = &[$(Self::$check,)*];

            /// Returns the name in the JSON output, the metrics and the event log. It never changes.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$check => $name,)* }
            }

            /// Returns the severity of a finding, unless its producer lowers it.
            pub const fn severity(self) -> Severity {
                match self { $(Self::$check => Severity::$severity,)* }
            }

            /// Returns the runbook's heading for a fault.
            pub const fn heading(self) -> Heading {
                match self { $(Self::$check => Heading::$heading,)* }
            }

            pub const fn effect(self) -> Effect {
                match self { $(Self::$check => $effect,)* }
            }
        }
    };
}

// A row that repeats the name of the row above it is a special case, which `fixed_words` recognizes.
checks! {
    // The privileges of pgfo's role.
    Superuser = "superuser", Fault, FailoverWouldFail, NO_PRIVILEGE;
    AlterSystem = "alter-system", Fault, FailoverWouldFail, NO_PRIVILEGE;
    Functions = "functions", Fault, FailoverWouldFail, NoSwitchover;
    /// A promotion needs one of the functions.
    PromotionFunctions = "functions", Fault, FailoverWouldFail, NO_PRIVILEGE;
    FileSettings = "file-settings", Fault, FailoverWouldFail, NoSwitchover;
    /// A privilege that every role has by default was revoked.
    CatalogPrivileges = "catalog-privileges", Fault, FailoverWouldFail, NO_PRIVILEGE;
    Monitor = "monitor", Fault, FailoverWouldFail, NO_PRIVILEGE;
    Rewind = "rewind", Hint, FailoverWouldFail, Ignored;
    /// The cluster has more privileges than it needs.
    Privileges = "privileges", Hint, FailoverWouldFail, Ignored;
    /// The daemon could not update pgfo's rules in `pg_hba.conf`, or the roles of the witnesses.
    Access = "access", Fault, LoginRefused, Noted;
    /// The members cannot demand TLS and channel binding of each other.
    Unprotected = "unprotected", Fault, Unprotected, Ignored;
    PasswordEnds = "password-ends", Hint, FailoverWouldFail, Ignored;

    // The settings of the local PostgreSQL.
    UpstreamFixed = "upstream-fixed", Fault, FailoverWouldFail, NoSwitchover;
    CommandLine = "command-line", Fault, FailoverWouldFail, NoReconfiguration;
    AllowAlterSystem = "allow-alter-system", Fault, FailoverWouldFail, NoReconfiguration;
    AutoConfMounted = "auto-conf-mounted", Fault, FailoverWouldFail, NoReconfiguration;
    Configuration = "configuration", Fault, FailoverWouldFail, NoStart;
    /// pgfo could not set the rejected line aside.
    ConfigurationStuck = "configuration-stuck", Fault, FailoverWouldFail, NoReconfiguration;
    LineSetAside = "line-set-aside", Fault, LineSetAside, Noted;
    AutoConfUnwritable = "auto-conf-unwritable", Fault, FailoverWouldFail, NoReconfiguration;
    DataUnwritable = "data-unwritable", Fault, FailoverWouldFail, NoPromotion("PostgreSQL cannot write to its data directory");
    /// A failover takes longer, because pgfo has to start the standby again with its own wrapper of the command.
    RestoreCommand = "restore-command", Fault, FailoverWouldFail, NoSwitchover;
    /// A standby grants no session, so its other checks cannot run.
    NoSession = "no-session", Fault, PostgresDown, NoSwitchover;
    NextStart = "next-start", Fault, WouldNotStart, NoStart;
    /// The trial start does not use the instance's log file.
    LogUnwritable = "log-unwritable", Fault, WouldNotStart, NoStart;
    /// The status shows these two as the reason why the member is down. Only the second calls for a rebuild.
    StartFails = "start-fails", Fault, PostgresDown, Ignored;
    RecoveryFails = "recovery-fails", Fault, PostgresDown, Ignored;
    /// Only the primary reports these two.
    ClientLogins = "client-logins", Fault, ClientsRefused, Noted;
    ClientWrites = "client-writes", Fault, ClientsRefused, Noted;
    /// A failover takes longer, because the first promotion fails, and the fence restarts the instance.
    ShuttingDown = "shutting-down", Fault, PostgresDown, NoSwitchover;
    TestCommit = "test-commit", Fault, PrimaryNotServing, NoCommits("its test commit fails");
    /// Only pgfo's own role lacks a privilege.
    TestCommitDenied = "test-commit-denied", Fault, FailoverWouldFail, Noted;
    Wraparound = "wraparound", Fault, PrimaryNotServing, NoCommits("it refuses new transaction IDs");
    /// The status shows this fault only during an outage.
    LastAttempt = "last-attempt", Fault, ElectionsRepeat, Ignored;
    HotStandby = "hot-standby", Fault, FailoverWouldFail, NoStart;
    WalLevel = "wal-level", Fault, FailoverWouldFail, NoSwitchover;
    WalSenders = "wal-senders", Fault, FailoverWouldFail, NoSwitchover;
    ReadOnly = "read-only", Fault, FailoverWouldFail, NoCommits("its transactions are read-only by default");
    CollationVersion = "collation-version", Fault, CollationChanged, Noted;
    DataDiffers = "data-differs", Fault, DataDiffers, Noted;
    UntestedVersion = "untested-version", Fault, FailoverWouldFail, NoPromotion("pgfo cannot read its WAL");
    EncryptedWal = "encrypted-wal", Fault, FailoverWouldFail, Noted;
    NoRewind = "no-rewind", Hint, FailoverWouldFail, Ignored;
    /// A switchover compares the settings itself, with the values that the former primary will restart with.
    LowerSetting = "lower-setting", Fault, FailoverWouldFail, Ignored;

    // The connections to PostgreSQL.
    Login = "login", Fault, LoginRefused, NoPromotion("pgfo cannot log in to its PostgreSQL");
    /// The local instance is not at the address in `postgres.conninfo`.
    LocalUnreached = "login", Fault, FailoverWouldFail, NoSwitchover;
    LoginElsewhere = "login-elsewhere", Fault, LoginRefused, NoSwitchover;
    Replication = "replication", Fault, LoginRefused, NoSwitchover;
    Unreached = "unreached", Fault, FailoverWouldFail, NoSwitchover;
    WrongInstance = "wrong-instance", Fault, FailoverWouldFail, NoSwitchover;
    OtherCluster = "other-cluster", Fault, FailoverWouldFail, NoSwitchover;
    /// Another database stands in for pgfo's own. The former primary of a switchover may need a rejoin, which needs pgfo's own.
    OwnDatabase = "own-database", Fault, LoginRefused, Noted;
    Unseen = "unseen", Hint, FailoverWouldFail, Ignored;
    Untried = "untried", Hint, FailoverWouldFail, Ignored;
    ServerCertificate = "server-certificate", Fault, CertificateExpires, NoSwitchover;
    ClientCertificate = "client-certificate", Fault, CertificateExpires, NoSwitchover;

    // Streaming, replication slots and the storage of WAL.
    WrongUpstream = "wrong-upstream", Fault, NotStreaming, NoPromotion("it does not stream from the primary");
    WalRemoved = "wal-removed", Fault, CannotFollow, NoSwitchover;
    UpstreamUnverified = "upstream-unverified", Hint, FailoverWouldFail, Ignored;
    ReplayDelayed = "replay-delayed", Hint, FailoverWouldFail, Ignored;
    /// It is a hint while `max_standby_streaming_delay` limits the wait. A promotion removes the obstacle.
    ReplayBlocked = "replay-blocked", Fault, ReplayBacklog, Noted;
    /// A standby could not make the restartpoint after a copy of a database's files.
    Restartpoint = "restartpoint", Hint, FailoverWouldFail, Ignored;
    MemberSlots = "member-slots", Fault, FailoverWouldFail, NoSwitchover;
    SlotMissing = "slot-missing", Fault, FailoverWouldFail, NoSwitchover;
    SlotKeepsWal = "slot-keeps-wal", Hint, FailoverWouldFail, Ignored;
    /// The status omits this hint once every standby streams.
    MemberSlotKeepsWal = "member-slot-keeps-wal", Hint, FailoverWouldFail, Ignored;
    StreamedArchive = "streamed-archive", Hint, FailoverWouldFail, Ignored;
    SlotLostWal = "slot-lost-wal", Hint, FailoverWouldFail, Ignored;
    SynchronizedSlots = "synchronized-slots", Hint, FailoverWouldFail, Ignored;
    LogicalSlot = "logical-slot", Fault, LogicalSlotAtRisk, Noted;
    LogicalSlotAhead = "logical-slot-ahead", Fault, LogicalSlotAtRisk, Noted;
    LogicalSlotCopy = "logical-slot-copy", Fault, LogicalSlotAtRisk, Noted;
    LogicalSlotWaits = "logical-slot-waits", Fault, LogicalSlotAtRisk, Noted;
    SlotSynchronization = "slot-synchronization", Fault, LogicalSlotAtRisk, Noted;
    LogicalSlotLost = "logical-slot-lost", Fault, LogicalSlotAtRisk, Noted;
    LogicalSlotIdle = "logical-slot-idle", Fault, LogicalSlotAtRisk, Noted;
    Archive = "archive", Fault, ArchiveFails, NoSwitchover;
    ArchiveStalled = "archive-stalled", Fault, ArchiveFails, Noted;
    ArchiveGap = "archive-gap", Fault, ArchiveIncomplete, Noted;
    ArchiveSplit = "archive-split", Fault, ArchiveIncomplete, Noted;
    ArchiveTimeline = "archive-timeline", Hint, FailoverWouldFail, Ignored;
    DiskFull = "disk-full", Fault, DiskFull, NoCommits("one of its disks is full");
    /// PostgreSQL keeps running without its log.
    LogDiskFull = "log-disk-full", Fault, DiskFull, Noted;
    ChecksumFailures = "checksum-failures", Fault, PagesDamaged, NoSwitchover;
    Storage = "storage", Fault, FailoverWouldFail, NoSwitchover;
    WalStore = "wal-store", Fault, WalStoreFails, NoSwitchover;
    /// The WAL store, or the WAL that the primary keeps for an absent member, would last less than a minute.
    WalReserve = "wal-reserve", Hint, FailoverWouldFail, Ignored;
    WalStoreBehind = "wal-store-behind", Hint, FailoverWouldFail, Ignored;
    WalDamaged = "wal-damaged", Fault, NotStreaming, NoSwitchover;

    // Synchronous replication.
    Synchronous = "synchronous", Fault, FailoverWouldFail, WAITS;
    /// The operator's `synchronous_standby_names` already blocks the primary's commits.
    CommitsWait = "synchronous", Fault, CommitsWait, WAITS;
    SynchronousCommit = "synchronous-commit", Fault, FailoverWouldFail, NoSwitchover;
    SubscriptionCommit = "subscription-commit", Fault, GuaranteeAtRisk, Noted;
    SynchronousCommitLowered = "synchronous-commit-lowered", Hint, FailoverWouldFail, Ignored;
    QuorumCommitGrant = "quorum-commit-grant", Fault, FailoverWouldFail, NoSwitchover;
    QuorumCommitLeft = "quorum-commit-left", Fault, FailoverWouldFail, NoSwitchover;
    /// No replication mode is chosen, and the cluster has not changed to the default.
    DefaultMode = "default-mode", Fault, ModeNotInForce, Ignored;
    StandbyName = "standby-name", Fault, FailoverWouldFail, NoSwitchover;
    SyncSetting = "sync-setting", Fault, SyncSettingFails, NoSwitchover;
    /// The commit guard is not in force. It is a hint if that concerns only old sessions, or if the operator has switched it off.
    CommitGuard = "commit-guard", Fault, CommitGuardMissing, Noted;
    SyncName = "sync-name", Fault, GuaranteeAtRisk, NoSwitchover;

    // pgfo's own parts.
    Guard = "guard", Fault, Unguarded, NoPromotion("its guard is missing");
    FencingTime = "fencing-time", Fault, FencingSlow, Noted;
    Unit = "unit", Fault, Unguarded, NoSwitchover;
    Command = "command", Fault, CommandFails, NoSwitchover;
    /// A promotion runs the command.
    PromotionCommand = "command", Fault, CommandFails, NoPromotion("a configured command is missing");
    Hook = "hook", Fault, HookFails, NoSwitchover;
    /// A hook that is told about the cluster's health has failed.
    HealthHook = "hook", Fault, HookFails, NoSwitchover;
    /// The daemon keeps running with a configuration that works.
    Reload = "reload", Fault, ReloadRefused, Noted;
    /// A supervisor keeps its member's previous options.
    Options = "options", Fault, OptionsRejected, Noted;
    Volume = "volume", Fault, VolumeTemporary, Noted;
    Members = "members", Fault, FailoverWouldFail, NoSwitchover;
    DuplicateMember = "duplicate-member", Fault, DuplicateMember, NoSwitchover;
    PeerOrigins = "peer-origins", Hint, FailoverWouldFail, Ignored;
    CpuPriority = "cpu-priority", Hint, FailoverWouldFail, Ignored;
    Certificate = "certificate", Fault, CertificateExpires, NoSwitchover;
    Rotation = "rotation", Fault, RotationUnfinished, NoSwitchover;
    Upgrade = "upgrade", Fault, UpgradeUnfinished, Noted;
    Restore = "restore", Fault, ClusterHeld, Noted;
    Migration = "migration", Fault, MigrationUnfinished, NoSwitchover;
    Upkeep = "upkeep", Fault, DaemonTrouble, NoSwitchover;
    Schedule = "schedule", Fault, DaemonTrouble, Noted;
    /// The successor cannot warm its cache, or does not know all hot blocks.
    Warming = "warming", Hint, FailoverWouldFail, Ignored;
    Role = "role", Fault, DaemonTrouble, NoSwitchover;

    // The routing of clients.
    Http = "http", Fault, HttpFails, NoSwitchover;
    Unchecked = "unchecked", Fault, HttpFails, Noted;
    Vip = "vip", Fault, VipFails, NoSwitchover;
    /// The primary does not answer for the address. If two members are on different segments, either can be the wrong one.
    VipUnanswered = "vip", Fault, VipFails, Noted;
    /// The clients of a failing pooler are cut off with or without a switchover, and other clients need not be affected.
    Pooler = "pooler", Fault, PoolerLost, Noted;
    /// In a switchover, the successor proves again that it can redirect the poolers.
    PoolerFailover = "pooler-failover", Fault, PoolerLost, Ignored;

    /// A check that only another release has.
    Unknown = "unknown", Fault, FailoverWouldFail, NoSwitchover;
}
