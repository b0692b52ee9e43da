//! Whether the cluster needs an operator. The status lists every fault, but the assessment sets aside those that planned work
//! explains. `pgfo check`, the metrics, the health hook and the live page all use it, so that they agree.

use super::status::{HealthFault, bytes};
use super::words::words;
use pgfo_system::runbook::Heading;
use serde::{Deserialize, Serialize};

/// The kind of the problem that the cluster could not fail over.
pub const FAILOVER_IMPOSSIBLE: &str = "failover-impossible";
/// The kind of the problem that planned work is overdue or stuck.
pub const WORK_OVERDUE: &str = "planned-work-overdue";

words! {
    /// How urgently an operator is needed.
    #[derive(Default, PartialOrd, Ord)]
    Level {
        Ok = "ok",
        Warning = "warning",
        Critical = "critical",
        /// There is no assessment.
        #[default]
        Unknown = "unknown",
    }
}

impl Level {
    /// A fault is critical if clients cannot write, or if data is about to be lost or to diverge.
    pub const fn of(heading: Heading) -> Self {
        match heading {
            Heading::PrimaryDown
            | Heading::NoFailover
            | Heading::ElectionsRepeat
            | Heading::PrimaryNotServing
            | Heading::ClientsRefused
            | Heading::NeverAdopted
            | Heading::LogsLost
            | Heading::MajorityLost
            | Heading::OutOfTouch
            | Heading::UnelectedPrimary
            | Heading::DuplicateMember
            | Heading::StandbyAhead
            | Heading::Unidentified
            | Heading::KeyRefused
            | Heading::Unguarded
            | Heading::CommitsWait
            | Heading::MemberNeeded
            | Heading::PagesDamaged
            | Heading::MigrationUnfinished
            | Heading::DiskFull => Self::Critical,
            _ => Self::Warning,
        }
    }
}

words! {
    /// A kind of planned work.
    WorkKind {
        Pause = "pause",
        Switchover = "switchover",
        /// `pgfo restart` restarts a member's PostgreSQL.
        Restart = "restart",
        /// A daemon was stopped cleanly, for example by a package upgrade.
        DaemonRestart = "daemon-restart",
        Rejoin = "rejoin",
        Join = "join",
        MembershipChange = "membership-change",
        /// The synchronous standbys are changing, or one of them was taken out for planned work.
        SyncChange = "sync-change",
        /// An operator has declared a member away.
        Maintenance = "maintenance",
    }
}

impl WorkKind {
    pub const ALL: [Self; 9] = [
        Self::Pause,
        Self::Switchover,
        Self::Restart,
        Self::DaemonRestart,
        Self::Rejoin,
        Self::Join,
        Self::MembershipChange,
        Self::SyncChange,
        Self::Maintenance,
    ];
}

words! {
    /// Why the cluster could not fail over.
    BlockerKind {
        /// This member does not know the state of the cluster.
        OutOfTouch = "out-of-touch",
        NoPrimary = "no-primary",
        Shadow = "shadow",
        Paused = "paused",
        Manual = "manual",
        /// Too few voters would remain after the loss of the primary's host.
        NoQuorum = "no-quorum",
        /// Every standby that could be elected is further behind than `failover.lag_max`.
        LagMax = "lag-max",
        NoStandby = "no-standby",
        /// No standby could prove that it has every acknowledged commit.
        MemberNeeded = "member-needed",
    }
}

impl BlockerKind {
    pub const ALL: [Self; 9] = [
        Self::OutOfTouch,
        Self::NoPrimary,
        Self::Shadow,
        Self::Paused,
        Self::Manual,
        Self::NoQuorum,
        Self::LagMax,
        Self::NoStandby,
        Self::MemberNeeded,
    ];
}

/// The cluster, as a monitor should judge it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assessment {
    /// The level of the worst problem.
    pub level: Level,
    /// One line with the prospects of a failover, the worst problem and the planned work.
    pub summary: String,
    pub failover: Failover,
    /// What needs an operator, the most severe first.
    pub problems: Vec<Problem>,
    pub planned: Vec<PlannedWork>,
    /// The faults of the status that the planned work explains.
    pub expected: Vec<HealthFault>,
}

/// What would happen if the primary's host failed now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// Whether a standby would take over automatically.
    pub possible: bool,
    pub successor: Option<String>,
    /// The WAL that only the primary has, according to the last heartbeats. `None` if no standby reports its position.
    pub loss_bytes: Option<u64>,
    /// Whether quorum commit ensures that the failover keeps every acknowledged commit. `loss_bytes` is 0 then.
    pub lossless: bool,
    /// Whether it keeps at least every commit that the synchronous standbys have confirmed.
    #[serde(default)]
    pub keeps_confirmed: bool,
    /// Why no standby would take over.
    pub blocker: Option<Blocker>,
    /// The members whose PostgreSQL would not come back after a stop or a reboot.
    pub would_not_start: Vec<String>,
    /// Whether commits would stop with the synchronous standbys, because pgfo cannot change the primary's settings.
    pub needs_standbys: bool,
    /// Whether a comparison has found a difference in the successor's data.
    #[serde(default)]
    pub successor_differs: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    pub kind: BlockerKind,
    pub what: String,
}

/// A fault that no planned work explains, an impossible failover, or overdue work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub level: Level,
    #[serde(flatten)]
    pub fault: HealthFault,
}

/// Work that an operator or pgfo has begun on purpose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedWork {
    pub kind: WorkKind,
    pub what: String,
    /// Whether the work is stuck or should have ended. It then explains no fault.
    pub overdue: bool,
}

impl Failover {
    pub fn sentence(&self) -> String {
        let stay_down = (!self.would_not_start.is_empty())
            .then(|| format!("PostgreSQL would not start again on {}", self.would_not_start.join(", ")));
        let needs = self
            .needs_standbys
            .then(|| "commits would stop if the synchronous standbys were lost".to_owned());
        let differs =
            self.successor_differs.then(|| "that member's data differs from the primary's".to_owned());
        let parts = [Some(self.promotion()), differs, stay_down, needs];
        parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
    }

    fn promotion(&self) -> String {
        match (&self.successor, &self.blocker) {
            (Some(successor), _) => {
                let loss = match self.loss_bytes {
                    _ if self.lossless => "no acknowledged commit".to_owned(),
                    _ if self.keeps_confirmed => "no confirmed commit, but possibly others".to_owned(),
                    Some(0) => "no WAL".to_owned(),
                    Some(loss) => format!("{} of WAL", bytes(loss)),
                    None => "an unknown amount of WAL".to_owned(),
                };
                format!("a failover would promote {successor} and lose {loss}")
            }
            (None, Some(blocker)) => format!("no automatic failover is possible: {}", blocker.what),
            (None, None) => "it is unknown whether a failover is possible".to_owned(),
        }
    }
}

impl Assessment {
    /// Sorts the problems, and derives the level and the summary from the other fields.
    pub fn conclude(&mut self) {
        self.problems
            .sort_by_key(|problem| std::cmp::Reverse((problem.level, problem.fault.refuses_clients())));
        self.level = self.problems.first().map_or(Level::Ok, |problem| problem.level);
        let work = self.planned.iter().filter(|work| !work.overdue).map(|work| work.what.as_str());
        let work = work.collect::<Vec<_>>().join("; ");
        let work = (!work.is_empty()).then(|| format!("planned work: {work}"));
        let mut others = self.problems.iter().filter(|problem| problem.fault.kind != FAILOVER_IMPOSSIBLE);
        let worst = others.next().map(|worst| match others.count() {
            0 => worst.fault.what.clone(),
            more => format!("{} (and {more} more)", worst.fault.what),
        });
        let failover = Some(self.failover.sentence());
        // An impossible failover is no alarm if planned work is its only cause, so that cause comes first.
        let parts = if self.level == Level::Ok && !self.failover.possible {
            [work, failover, None]
        } else if self.problems.first().is_some_and(|problem| problem.fault.refuses_clients()) {
            [worst, failover, work]
        } else {
            [failover, worst, work]
        };
        self.summary = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
    }
}
