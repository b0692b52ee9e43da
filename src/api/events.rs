//! The events that an operator cares about. `pgfo events` prints them and the hooks receive them, so their keys are stable.

use super::status::Health;
use pgfo_events::{HookEnd, HookRun, Incarnation};
use serde::{Deserialize, Serialize};

macro_rules! kinds {
    ($($(#[$doc:meta])* $variant:ident = $word:literal,)*) => {
        /// What happened.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum EventKind {
            $($(#[$doc])* #[serde(rename = $word)] $variant,)*
        }

        impl EventKind {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            pub const fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }
        }
    };
}

kinds! {
    /// This member became the primary.
    Promote = "promote",
    /// This member's standby follows a new primary.
    Follow = "follow",
    /// This member stops its PostgreSQL, which must no longer accept writes.
    Fence = "fence",
    /// A switchover to this member completed.
    Switchover = "switchover",
    /// This member rejoined as a standby.
    Rejoin = "rejoin",
    /// The health of the cluster changed. No record corresponds to this event, so only hooks receive it.
    Health = "health",
    PrimaryDown = "primary-down",
    /// Another member became the primary.
    NewPrimary = "new-primary",
    PromoteFailed = "promote-failed",
    SwitchoverFailed = "switchover-failed",
    RejoinFailed = "rejoin-failed",
    Pause = "pause",
    Resume = "resume",
    /// The members that have the acknowledged commits have changed, or the replication mode has.
    SyncState = "sync-state",
    /// The connection to another member's daemon was lost.
    Disconnect = "disconnect",
    Reconnect = "reconnect",
    /// This member's daemon started.
    Start = "start",
    /// A hook ended. This event starts no hook.
    Hook = "hook",
    /// The operator tries a hook that has no event of its own.
    Test = "test",
    /// An incident has begun or become worse. One member reports it for the whole cluster, and only to the hook `incident`.
    IncidentBegin = "incident-begin",
    IncidentEnd = "incident-end",
}

/// One event, as one member saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterEvent {
    pub event: EventKind,
    /// The time in UTC, in RFC 3339 format with milliseconds.
    pub time: String,
    pub cluster: String,
    /// The member that saw the event.
    pub member: String,
    pub term: u64,
    /// The newest primary that the member knew of. It may be down.
    pub primary: Option<String>,
    pub previous_primary: Option<String>,
    /// The other member that a connection or a switchover concerns.
    pub peer: Option<String>,
    /// The cause, as a stable identifier.
    pub reason: Option<String>,
    pub health: Option<Health>,
    pub previous_health: Option<Health>,
    /// One line for a person to read.
    pub message: String,
    /// The number of the record in the member's event log.
    pub record: Option<u64>,
    /// Whether `pgfo hook test` made up the event.
    pub test: bool,
    /// The result of the hook, for the event `hook`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunSeen>,
}

/// The result of one run of a hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSeen {
    pub hook: String,
    pub event: String,
    /// `None` if the command did not exit by itself.
    pub exit_code: Option<i32>,
    /// How the command ended, as the predicate of a sentence.
    pub outcome: String,
    pub took_ms: u64,
    pub output: String,
}

impl From<&HookRun> for RunSeen {
    fn from(run: &HookRun) -> Self {
        let (exit_code, outcome) = match &run.end {
            HookEnd::Exited(code) => (Some(*code), format!("exited with code {code}")),
            HookEnd::Signalled(signal) => (None, format!("was terminated by signal {signal}")),
            HookEnd::TimedOut => (None, "was killed at its deadline".to_owned()),
            HookEnd::NotStarted(why) => (None, format!("was not started: {why}")),
        };
        let (hook, event, output) = (run.hook.clone(), run.event.clone(), run.output.clone());
        Self { hook, event, exit_code, outcome, took_ms: run.took.as_millis(), output }
    }
}

/// One item of the reply to `Request::Events`. An item that is `null` only shows that the daemon is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventBatch {
    /// The log that the record numbers refer to.
    pub log: Incarnation,
    /// The events of all records up to this one have now been sent.
    pub through: u64,
    pub events: Vec<ClusterEvent>,
}
