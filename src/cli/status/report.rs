//! What a daemon answers to `pgfo status`. `--json` prints it, and the page for people is made of it: keys and words go on meaning
//! the same, and new ones may come.

use crate::events::Verdict;
use crate::events::rejoin::Step;
use crate::runbook::Heading;
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! words {
    ($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub(crate) enum $name {
            $($(#[$doc])* #[serde(rename = $word)] $variant,)*
        }

        impl $name {
            /// Returns the word that people and machines read.
            pub(crate) const fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }
    };
}

words! {
    /// How the cluster is, as one member sees it.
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
        /// It accepts writes, and was not announced.
        UnannouncedPrimary = "unannounced primary",
        /// It was announced, and is read-only since its fence.
        Sealed = "sealed",
        Standby = "standby",
        Down = "down",
        Unknown = "unknown",
    }
}

words! {
    /// How a member's PostgreSQL is.
    State {
        /// Its daemon is not heard.
        NotHeard = "not heard",
        /// It was not shown to be the one that would be fenced (I2).
        Unidentified = "unidentified",
        StoppedSealed = "stopped, sealed",
        NotAnswering = "not answering",
        Streaming = "streaming",
        NotStreaming = "not streaming",
        Running = "running",
        /// It lives, and may be starting up, or let nobody in.
        NoAnswerYet = "no answer yet",
    }
}

words! {
    /// What a member holds of the primary.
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
pub(crate) struct Report {
    pub(crate) cluster: String,
    pub(crate) member: String,
    pub(crate) term: u64,
    pub(crate) term_seen: u64,
    /// The announced one, if it answers somebody.
    pub(crate) primary: Option<String>,
    pub(crate) announced: Option<String>,
    pub(crate) health: Health,
    /// Too few are heard for anything here to be more than what this member last knew.
    pub(crate) out_of_touch: bool,
    /// The faults, each as one sentence.
    pub(crate) complaints: Vec<String>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) hints: Vec<String>,
    /// What a failover would lose now, if that is more than a moment's lag.
    #[serde(default)]
    pub(crate) failover_loss: Option<FailoverLoss>,
    pub(crate) foreseen: Vec<ForeseenBy>,
    pub(crate) paused: Option<String>,
    /// The pause that an operator asked for.
    #[serde(default)]
    pub(crate) pause: Option<PauseSeen>,
    /// The primary gives over, or was to.
    #[serde(default)]
    pub(crate) switchover: Option<SwitchoverSeen>,
    pub(crate) voters: usize,
    pub(crate) quorum: usize,
    pub(crate) fencing: String,
    pub(crate) mode: String,
    pub(crate) listens: Option<String>,
    pub(crate) listens_because: Option<String>,
    pub(crate) log: String,
    pub(crate) members: Vec<Member>,
    /// Where members are, if in more than one location.
    #[serde(default)]
    pub(crate) sites: Vec<Site>,
    /// What the member that leads knows of the poolers; none on others.
    #[serde(default)]
    pub(crate) poolers: Vec<Pooler>,
    /// The losses that the operator has not acknowledged.
    #[serde(default)]
    pub(crate) lost_commits: Vec<LossSeen>,
}

/// Commits that one member had, and that the primary lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossSeen {
    pub(crate) member: String,
    /// The term of the primary that was first found to lack them.
    pub(crate) term: u64,
    pub(crate) fork_lsn: String,
    pub(crate) bytes: u64,
    /// `None` until the member's WAL was read.
    pub(crate) transactions: Option<u64>,
    /// Whether all of that WAL was read; otherwise the numbers are lower bounds.
    pub(crate) exact: bool,
    pub(crate) what: String,
}

/// The WAL that only the primary has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailoverLoss {
    pub(crate) bytes: u64,
    /// The standby with the most WAL.
    pub(crate) standby: String,
    /// Whether `failover.lag_max` keeps that standby from taking over.
    pub(crate) beyond_lag_max: bool,
}

/// Returns an amount of WAL as people read it.
pub(crate) fn bytes(n: u64) -> String {
    match n {
        0..=9_999 => format!("{n} B"),
        10_000..=9_999_999 => format!("{} kB", n / 1024),
        _ => format!("{} MB", n / 1024 / 1024),
    }
}

/// One location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Site {
    pub(crate) name: String,
    /// Whether somebody would lead without all that is there.
    pub(crate) can_be_lost: bool,
}

/// A switchover under way, or one that came to nothing a moment ago.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SwitchoverSeen {
    /// Another one for each, as this member counts.
    pub(crate) id: u64,
    /// `None`: it was refused before anybody was named.
    pub(crate) to: Option<String>,
    /// Why the primary goes on.
    pub(crate) given_up: Option<String>,
}

/// A pause for planned work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PauseSeen {
    /// Another one for each.
    pub(crate) id: i64,
    /// Whether enough members hold it: before that, nothing is promised.
    pub(crate) begun: bool,
    pub(crate) primary: String,
    /// Who asked for it.
    pub(crate) by: String,
    pub(crate) reason: String,
    pub(crate) since: String,
    pub(crate) until: String,
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    /// A stable word for machines.
    pub(crate) kind: String,
    /// What is wrong, and what helps at once.
    pub(crate) what: String,
    /// The heading of the runbook that tells more.
    pub(crate) runbook: String,
}

impl Fault {
    pub(crate) fn new(heading: Heading, what: impl Into<String>) -> Self {
        Self { kind: heading.kind().to_owned(), what: what.into(), runbook: heading.text().to_owned() }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; see \"{}\" in {}", self.what, self.runbook, crate::runbook::PAGE)
    }
}

/// What a failover would stumble over, and which member found it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ForeseenBy {
    pub(crate) member: String,
    pub(crate) check: String,
    pub(crate) hint: bool,
    pub(crate) what: String,
    pub(crate) remedy: String,
}

/// One connection pooler.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pooler {
    pub(crate) address: String,
    /// `leads here`, or what is wrong.
    pub(crate) state: String,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) role: Role,
    pub(crate) state: State,
    pub(crate) timeline: Option<u32>,
    pub(crate) receive_lsn: Option<String>,
    pub(crate) replay_lsn: Option<String>,
    pub(crate) lag_bytes: Option<u64>,
    /// By how much a standby is ahead of the primary on the same timeline; `lag_bytes` is absent then.
    #[serde(default)]
    pub(crate) ahead_bytes: Option<u64>,
    pub(crate) priority: Option<u32>,
    pub(crate) verdict: Option<SeesPrimary>,
    pub(crate) term: Option<u64>,
    pub(crate) lease_left_ms: Option<u64>,
    /// Whether it can vote; `None`: it is not heard.
    pub(crate) able: Option<bool>,
    pub(crate) unable_because: Option<String>,
    /// Whether it would be promoted; `None`: it is not heard.
    pub(crate) electable: Option<bool>,
    pub(crate) unelectable_because: Option<String>,
    pub(crate) sealed: Option<bool>,
    pub(crate) votes: bool,
    #[serde(default)]
    pub(crate) rejoin: Option<RejoinSeen>,
}

/// A rejoin under way; the figures are those of a step that copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RejoinSeen {
    pub(crate) step: Step,
    pub(crate) percent: Option<u64>,
    pub(crate) bytes_per_s: Option<u64>,
    pub(crate) left_s: Option<u64>,
    /// It got no further for long: other rejoins do not wait for it.
    #[serde(default)]
    pub(crate) stuck: bool,
}
