//! The headings of `docs/runbook.md`, which explains what to do about each kind of fault. pgfo's messages refer to the runbook
//! only through these headings, so that no reference is dead. A test compares the headings with the page.

use std::fmt;

/// The path of the runbook in the Debian package.
pub const PAGE: &str = "/usr/share/doc/pgfo/runbook.md";

/// Returns the anchor that a Markdown viewer gives a heading.
pub fn anchor(heading: &str) -> String {
    heading
        .to_lowercase()
        .replace(' ', "-")
        .chars()
        .filter(|c| c.is_alphanumeric() || "-_".contains(*c))
        .collect()
}

macro_rules! headings {
    ($($name:ident = $kind:literal, $text:literal;)*) => {
        /// A heading of the runbook.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Heading {
            $(#[doc = $text] $name,)*
        }

        impl Heading {
            /// All headings, in the order of the page.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the heading as it appears in the runbook.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }

            /// Returns a machine-readable name, which does not change when the heading is reworded.
            pub const fn kind(self) -> &'static str {
                match self { $(Self::$name => $kind,)* }
            }
        }
    };
}

headings! {
    PrimaryDown = "primary-down", "The primary is down";
    NoFailover = "nobody-takes-over", "No standby takes over";
    ElectionsRepeat = "elections-repeat", "Elections repeat without success";
    PrimaryNotServing = "primary-not-serving", "The primary is running but cannot serve clients";
    ClientsRefused = "clients-refused", "New clients cannot log in or write";
    PrimarySuspended = "primary-suspended", "The primary is suspended";
    PrimarySlow = "primary-slow", "The primary is slow";
    FaultFollows = "fault-follows", "A fault follows the primary";
    Paused = "paused", "The cluster is paused";
    NeverAdopted = "never-adopted", "The cluster has no first primary yet";
    LogsLost = "logs-lost", "The event logs of most members are lost";
    VotesElsewhere = "votes-elsewhere", "The primary and the votes are in different locations";
    MajorityLost = "majority-lost", "Most members are lost permanently";
    OutOfTouch = "out-of-touch", "A member cannot reach a quorum";
    NoHeartbeat = "not-heard", "A member is unreachable";
    PostgresDown = "postgres-down", "PostgreSQL does not respond on a member";
    StaleLock = "stale-lock", "postmaster.pid names another process";
    CannotFollow = "cannot-follow", "A standby cannot follow the primary";
    CommitsLost = "commits-lost", "Commits were lost";
    OtherHistory = "other-history", "A member has restored, upgraded or outdated data";
    NotStreaming = "not-streaming", "A standby does not stream";
    StandbysBehind = "standbys-behind", "All standbys are far behind";
    ReplayBacklog = "replay-backlog", "A standby has much WAL to replay";
    PrimaryOutOfReach = "primary-out-of-reach", "Only one member cannot reach the primary";
    UnelectedPrimary = "unelected-primary", "A primary was promoted without an election";
    DuplicateMember = "duplicate-member", "Two processes use one member's name";
    StandbyAhead = "standby-ahead", "A standby is ahead of its primary";
    Unidentified = "unidentified", "A member is unidentified";
    CannotVote = "cannot-vote", "A member cannot vote";
    CannotBePromoted = "cannot-be-promoted", "A standby cannot be promoted";
    MembersChanged = "members-changed", "The member list was changed";
    KeyRefused = "key-refused", "The other members refuse this member's key";
    ChangePending = "change-pending", "A membership change is pending";
    TwoVoters = "two-voters", "There are only two voters";
    Unguarded = "unguarded", "A member is unguarded";
    FencingSlow = "fencing-slow", "Fencing would take too long";
    LoginRefused = "login-refused", "PostgreSQL rejects pgfo's login";
    FailoverWouldFail = "failover-would-fail", "A failover would fail";
    WouldNotStart = "would-not-start", "PostgreSQL would not start again";
    LineSetAside = "line-set-aside", "pgfo has set a configuration line aside";
    MembersDiffer = "members-differ", "The members are configured differently";
    DataDiffers = "data-differs", "A member's data differs from the primary's";
    DataUnchecked = "data-unchecked", "A member's data has not been compared yet";
    CollationChanged = "collation-changed", "Indexes were built with another collation version";
    DiskFull = "disk-full", "A disk is full";
    PagesDamaged = "pages-damaged", "Data pages are damaged";
    WalStoreFails = "wal-store-fails", "The WAL store of a witness does not work";
    ArchiveFails = "archive-fails", "WAL archiving fails";
    ArchiveIncomplete = "archive-incomplete", "The WAL archive is incomplete";
    LogicalSlotAtRisk = "logical-slot-at-risk", "A logical replication slot needs attention";
    CertificateExpires = "certificate-expires", "A certificate expires";
    PrimaryInMaintenance = "primary-in-maintenance", "The primary is in maintenance";
    JobSkipped = "job-skipped", "A scheduled job was skipped";
    RotationUnfinished = "rotation-unfinished", "A rotation is unfinished";
    UpgradeUnfinished = "upgrade-unfinished", "A major upgrade is unfinished";
    ClusterHeld = "cluster-held", "A restore holds the cluster";
    MigrationUnfinished = "migration-unfinished", "A migration is unfinished";
    CommandFails = "command-fails", "A configured command fails";
    ReloadRefused = "reload-refused", "A reload was refused";
    OptionsRejected = "options-rejected", "A container does not use its options";
    VolumeTemporary = "volume-temporary", "A container's data would be lost with it";
    PoolerLost = "pooler-lost", "A pooler does not route to the primary";
    HttpFails = "http-fails", "The HTTP server does not work";
    VipFails = "vip-fails", "The virtual address does not work";
    HookFails = "hook-fails", "A hook fails";
    DaemonTrouble = "daemon-trouble", "A component of the daemon fails";
    CommitsWait = "commits-wait", "Commits wait for a standby";
    MemberNeeded = "member-needed", "The election waits for a member";
    CopiesMissing = "copies-missing", "Commits have too few copies";
    FailoverWouldWait = "failover-would-wait", "A failover would wait for a member";
    ModeNotInForce = "mode-not-in-force", "The configured replication mode is not in force";
    SyncSettingFails = "sync-setting-fails", "The synchronous standbys cannot be set";
    GuaranteeAtRisk = "guarantee-at-risk", "Quorum commit cannot keep its guarantee";
    CommitGuardMissing = "commit-guard-missing", "The commit guard is not in force";
    Unprotected = "unprotected", "The members' connections are unprotected";
}

/// Formats a reference: the heading in double quotes, followed by `in /usr/share/doc/pgfo/runbook.md`.
impl fmt::Display for Heading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" in {PAGE}", self.text())
    }
}
