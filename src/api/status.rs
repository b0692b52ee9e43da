//! The daemon's answer to `pgfo status`. `--json` prints it, and the text output is built from it. Keys and values must keep
//! their meaning, but new ones may be added.

use super::locations::Site;
use super::operation::OperationSeen;
use super::plans::{JobSeen, MaintenanceSeen};
use super::replication::Replication;
use super::shutdown::ShutdownProgress;
use super::stalls::StallMargin;
use super::verify::DataReport;
use super::words::words;
use pgfo_core::TAKEOVER_GAP_MAX;
use pgfo_events::Verdict;
use pgfo_events::rejoin::Step;
use pgfo_system::finding::Check;
use pgfo_system::runbook::Heading;
use serde::{Deserialize, Serialize};

/// A standby with more WAL than this to replay ranks after the others in an election.
pub const REPLAY_BACKLOG_LARGE: u64 = pgfo_core::TAKEOVER_GAP_MAX;

words! {
    /// The health of the cluster, as one member sees it.
    Health {
        Healthy = "healthy",
        Degraded = "degraded",
        NoPrimary = "no primary",
    }
}

words! {
    Role {
        Witness = "witness",
        Primary = "primary",
        /// The member accepts writes, but was not announced as the primary.
        UnannouncedPrimary = "unannounced primary",
        /// The member is the announced primary, but has been read-only since it was fenced.
        Sealed = "sealed",
        Standby = "standby",
        Down = "down",
        Unknown = "unknown",
    }
}

words! {
    /// The state of a member's PostgreSQL.
    State {
        /// The member's daemon sends no heartbeat.
        NoHeartbeat = "not heard",
        /// The daemon cannot verify that the instance is the one that it would fence (I2).
        Unidentified = "unidentified",
        StoppedSealed = "stopped, sealed",
        NotAnswering = "not answering",
        Streaming = "streaming",
        NotStreaming = "not streaming",
        Running = "running",
        /// The instance is running, but may be starting up or rejecting connections.
        NoAnswerYet = "no answer yet",
    }
}

impl State {
    /// Returns the word for the text output.
    pub const fn label(self) -> &'static str {
        match self {
            Self::NoHeartbeat => "unreachable",
            Self::StoppedSealed => "stopped",
            other => other.word(),
        }
    }
}

words! {
    /// A member's verdict about the primary.
    SeesPrimary {
        Unknown = "unknown",
        Reachable = "reachable",
        Suspect = "suspect",
        Unreachable = "unreachable",
        ConfirmedDown = "confirmed down",
    }
}

impl From<Verdict> for SeesPrimary {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Unknown => Self::Unknown,
            Verdict::Reachable => Self::Reachable,
            Verdict::Suspect => Self::Suspect,
            Verdict::Unreachable => Self::Unreachable,
            Verdict::ConfirmedDown => Self::ConfirmedDown,
        }
    }
}

/// The cluster, as one member sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReport {
    pub cluster: String,
    pub member: String,
    pub term: u64,
    pub term_seen: u64,
    /// The announced primary, if some member can reach it.
    pub primary: Option<String>,
    pub announced: Option<String>,
    /// The system identifier of the announced primary's data. It is text, because it exceeds the numbers of many JSON readers.
    pub system_identifier: Option<String>,
    pub health: Health,
    /// Whether this member reaches fewer voters than a quorum. The report then shows only its last known state.
    pub out_of_touch: bool,
    /// The faults, each as one sentence.
    pub complaints: Vec<String>,
    pub faults: Vec<HealthFault>,
    pub hints: Vec<String>,
    /// Whether some voters still wait out the lease after a change of the member list.
    pub settling: bool,
    /// What a failover would lose now, unless the lag is only momentary.
    pub failover_loss: Option<FailoverLoss>,
    /// How long a failover would take now, if one is possible.
    pub failover_time: Option<FailoverTime>,
    /// The longest recent stalls of the primary, and their limits.
    pub stalls: Vec<StallMargin>,
    #[serde(rename = "foreseen")]
    pub findings: Vec<MemberFinding>,
    pub paused: Option<String>,
    /// The pause that an operator asked for.
    pub pause: Option<PauseSeen>,
    /// A switchover that is in progress or was recently aborted.
    pub switchover: Option<SwitchoverSeen>,
    /// A long step of a switchover or a restart.
    pub shutdown: Option<ShutdownProgress>,
    /// The long operation that runs, or that has left something to do.
    pub operation: Option<OperationSeen>,
    /// The scheduled jobs, including the latest ones that have ended.
    #[serde(default)]
    pub schedule: Vec<JobSeen>,
    pub voters: usize,
    pub quorum: usize,
    pub fencing: String,
    pub mode: String,
    pub listens: Option<String>,
    pub listens_because: Option<String>,
    pub log: String,
    /// The systemd unit that runs this member's PostgreSQL, or that ran it last.
    pub postgres_unit: Option<String>,
    pub members: Vec<Member>,
    /// The locations of the members, if there is more than one.
    pub sites: Vec<Site>,
    /// The state of the poolers. Empty unless this member is the primary.
    pub poolers: Vec<Pooler>,
    /// The virtual address of the primary, without its prefix, if this member's configuration has one.
    pub vip: Option<String>,
    /// The losses that the operator has not acknowledged.
    pub lost_commits: Vec<LossSeen>,
    pub replication: Replication,
}

impl StatusReport {
    /// Checks that a member takes part in the cluster: it votes or is passive, and it is the primary, a witness or a standby that streams.
    ///
    /// # Errors
    /// Returns the reason why it does not.
    pub fn participation(&self, name: &str) -> Result<(), String> {
        let member = self.members.iter().find(|it| it.name == name);
        let member = member.ok_or_else(|| format!("{name} is not a member"))?;
        let Replication { commits, confirming, confirm, .. } = &self.replication;
        let is_neighbor =
            self.members.iter().any(|it| it.role == Role::Primary && it.location == member.location);
        let is_spare = member.passive
            || member.maintenance.is_some()
            || !confirm.is_any() && is_neighbor && !confirming.is_empty();
        let is_needed = commits.is_quorum() && !is_spare && confirming.len() <= usize::from(commits.standbys);
        if self.out_of_touch {
            Err(format!("{} cannot reach a quorum", self.member))
        } else if !(member.votes && member.able == Some(true) || member.passive && member.able.is_some()) {
            Err(format!(
                "{name} cannot vote: {}",
                member.unable_because.as_deref().unwrap_or("it is unreachable or has no vote")
            ))
        } else if member.role == Role::Witness || member.role == Role::Primary {
            Ok(())
        } else if member.state != State::Streaming {
            Err(format!("{name} does not stream"))
        } else if is_needed && !confirming.iter().any(|it| it == name) {
            Err(format!("{name} does not confirm commits yet"))
        } else {
            Ok(())
        }
    }
}

/// Commits that one member had, and that the primary lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossSeen {
    pub member: String,
    /// The term of the primary that was first found to lack them.
    pub term: u64,
    pub fork_lsn: String,
    pub bytes: u64,
    /// `None` until the member's WAL was read.
    pub transactions: Option<u64>,
    /// Whether all of that WAL was read; otherwise the numbers are lower bounds.
    pub exact: bool,
    pub what: String,
}

/// The WAL that only the primary has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverLoss {
    pub bytes: u64,
    /// The standby with the most WAL.
    pub standby: String,
    /// Whether `failover.lag_max` keeps that standby from taking over.
    pub beyond_lag_max: bool,
}

impl FailoverLoss {
    /// Returns whether the loss makes the cluster degraded. A smaller loss is only a hint.
    pub const fn is_fault(&self) -> bool {
        self.beyond_lag_max || self.bytes > TAKEOVER_GAP_MAX
    }

    pub fn sentence(&self) -> String {
        let limit = match self.beyond_lag_max {
            true => {
                "; that exceeds failover.lag_max or the retained WAL, so it would not take over automatically"
            }
            false => "",
        };
        format!(
            "a failover now would lose {} of WAL: {}, the most advanced standby, is that far behind{limit}",
            bytes(self.bytes),
            self.standby
        )
    }

    pub fn fault(&self) -> Option<HealthFault> {
        self.is_fault().then(|| HealthFault::new(Heading::StandbysBehind, self.sentence()))
    }
}

/// How long writes would stop if the primary's host failed now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTime {
    pub successor: String,
    /// The WAL that the successor has received and not replayed.
    pub replay_backlog_bytes: u64,
    /// The lease and the time for that replay. `None` if the backlog is large and its replay has shown no speed.
    pub expected_ms: Option<u64>,
}

impl FailoverTime {
    pub fn sentence(&self) -> String {
        let time =
            self.expected_ms.map_or_else(|| "unknown".to_owned(), |ms| format!("about {}", seconds(ms)));
        let (successor, backlog) = (&self.successor, bytes(self.replay_backlog_bytes));
        format!("expected failover time: {time}; {successor} has a replay backlog of {backlog}")
    }
}

/// How much of the primary's hot data a standby has in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warmth {
    /// The blocks that the primary has in memory.
    pub hot_bytes: u64,
    /// Those of them that are in the standby's page cache.
    pub warm_bytes: u64,
    /// Those that the standby does not load, because they would displace what its own readers use.
    pub unfitting_bytes: u64,
}

impl Warmth {
    pub fn percent(&self) -> u64 {
        (self.warm_bytes * 100).checked_div(self.hot_bytes).unwrap_or(100)
    }

    pub fn sentence(&self, member: &str) -> String {
        let (percent, hot) = (self.percent(), bytes(self.hot_bytes));
        let room = match self.unfitting_bytes {
            0 => String::new(),
            rest => format!(", and has no room for {}", bytes(rest)),
        };
        format!("{member} has {percent}% of the primary's {hot} of hot data in memory{room}")
    }
}

/// Formats an estimate for display.
pub fn seconds(ms: u64) -> String {
    format!("{} s", ms.div_ceil(1_000))
}

/// Formats an amount of WAL for display.
pub fn bytes(n: u64) -> String {
    match n {
        0..=9_999 => format!("{n} B"),
        10_000..=9_999_999 => format!("{} kB", n / 1024),
        _ => format!("{} MB", n / 1024 / 1024),
    }
}

/// A switchover that is in progress or was recently aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchoverSeen {
    /// Identifies the switchover. The ID is local to this member.
    pub id: u64,
    /// The successor. Release 0.6.0 also reports a refused request, which has none.
    pub to: Option<String>,
    /// Why the switchover was aborted and the primary kept its role.
    pub given_up: Option<String>,
}

/// A pause for planned work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseSeen {
    /// Whether `pgfo restore` or `pgfo follow` holds the cluster with this pause, which then does not expire.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub holds: bool,
    /// Identifies the pause.
    pub id: i64,
    /// Whether a quorum has accepted the pause. Until then, the pause guarantees nothing.
    pub begun: bool,
    pub primary: String,
    /// The user who requested the pause.
    pub by: String,
    pub reason: String,
    pub since: String,
    pub until: String,
}

/// One problem in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{what}; see \"{runbook}\" in {}", pgfo_system::runbook::PAGE)]
pub struct HealthFault {
    /// A stable identifier for scripts.
    pub kind: String,
    /// The problem and its immediate remedy.
    pub what: String,
    /// The runbook heading with more details.
    pub runbook: String,
    /// The member whose state the fault describes. Faults of the cluster and readiness findings have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// The command that the fault advises, if pgfo would accept it now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<RemedyCommand>,
    /// The check whose finding the fault reports. Only the daemon knows it.
    #[serde(skip)]
    pub check: Option<Check>,
    /// The members that the finding is about. Only the daemon knows them.
    #[serde(skip)]
    pub subjects: Vec<String>,
}

/// A command that resolves a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemedyCommand {
    /// The member on which to run it.
    pub host: String,
    /// The arguments of `pgfo`.
    pub arguments: Vec<String>,
    pub can_discard_commits: bool,
    /// What only the operator can verify beforehand.
    pub precondition: Option<String>,
}

impl HealthFault {
    /// Returns whether the fault is an outage for the clients of a running primary.
    pub fn refuses_clients(&self) -> bool {
        matches!(self.heading(), Some(Heading::ClientsRefused | Heading::PrimaryNotServing))
    }

    pub fn new(heading: Heading, what: impl Into<String>) -> Self {
        Self {
            kind: heading.kind().to_owned(),
            what: what.into(),
            runbook: heading.text().to_owned(),
            member: None,
            remedy: None,
            check: None,
            subjects: Vec::new(),
        }
    }

    /// Returns the runbook's heading for the fault's kind, if this release knows that kind.
    pub fn heading(&self) -> Option<Heading> {
        Heading::ALL.iter().copied().find(|heading| heading.kind() == self.kind)
    }

    /// Returns the members whose state the fault describes.
    pub fn members(&self) -> impl Iterator<Item = &String> {
        self.member.iter().chain(&self.subjects)
    }

    /// Makes this a fault of one member, on whose host its local commands have to run.
    pub fn about(self, member: &str) -> Self {
        Self {
            member: Some(member.to_owned()),
            what: pgfo_system::advice::for_hosts(&self.what, member),
            ..self
        }
    }
}

/// A readiness finding, and the member that reported it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberFinding {
    pub member: String,
    pub check: String,
    pub hint: bool,
    pub what: String,
    pub remedy: String,
}

/// One connection pooler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pooler {
    pub address: String,
    /// `leads here` if the pooler points to this member, otherwise the kind of problem.
    pub state: String,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub name: String,
    pub role: Role,
    pub state: State,
    pub timeline: Option<u32>,
    pub receive_lsn: Option<String>,
    pub replay_lsn: Option<String>,
    pub lag_bytes: Option<u64>,
    /// By how much a standby is ahead of the primary on the same timeline; `lag_bytes` is absent then.
    pub ahead_bytes: Option<u64>,
    /// The WAL that a standby has received and not replayed. `lag_bytes` does not include it.
    pub replay_backlog_bytes: Option<u64>,
    pub priority: Option<u32>,
    pub verdict: Option<SeesPrimary>,
    pub term: Option<u64>,
    pub lease_left_ms: Option<u64>,
    /// Whether the member can vote. `None` if it is unreachable.
    pub able: Option<bool>,
    pub unable_because: Option<String>,
    /// Whether the member could be promoted. `None` if it is unreachable.
    pub electable: Option<bool>,
    pub unelectable_because: Option<String>,
    pub sealed: Option<bool>,
    pub votes: bool,
    pub location: String,
    /// Whether that location is passive.
    pub passive: bool,
    /// Whether its standby has WAL that the last primary lacks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub diverged: bool,
    pub rejoin: Option<RejoinSeen>,
    /// The comparison of its data with the primary's. `None` for a witness, and for a member that has not reported it.
    #[serde(default)]
    pub data: Option<DataReport>,
    #[serde(default)]
    pub maintenance: Option<MaintenanceSeen>,
    /// The result of the last pass, if the member keeps its cache warm as the successor.
    #[serde(default)]
    pub warmth: Option<Warmth>,
}

/// A rejoin in progress. The figures are present only for a step that copies data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejoinSeen {
    pub step: Step,
    pub percent: Option<u64>,
    pub bytes_per_s: Option<u64>,
    pub left_s: Option<u64>,
    /// Whether the rejoin has made no progress for a long time. Other rejoins do not wait for a stuck one.
    pub stuck: bool,
}
