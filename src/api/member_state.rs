//! The state of this member for the health checks: what the daemon publishes, and what a subscriber remembers of it.

use super::details::{ServerDetails, SyncRole};
use super::replication::Commits;
use pgfo_config::Tags;
use pgfo_core::{BootNanos, Nanos};
use pgfo_events::{Answer, SystemId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What the daemon knows at this moment. `None` means unknown, as much is for a daemon that has just started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberState {
    pub tags: Arc<Tags>,
    /// How long a measurement counts after the daemon last confirmed it.
    pub valid_for: Nanos,
    /// `failover.lag_max`.
    pub lag_max: Option<u64>,
    /// The system identifier of the local instance, or else that of the cluster.
    pub system_id: Option<SystemId>,
    pub is_paused: bool,
    pub reaches_quorum: bool,
    /// Whether another member is the primary, and is up.
    pub other_is_primary: Option<bool>,
    pub postgres: Option<InstanceState>,
    pub server: Option<Arc<ServerDetails>>,
    pub lag: Option<Lag>,
    pub sync_role: Option<SyncRole>,
    /// `None` with asynchronous replication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commits: Option<Commits>,
}

/// The local PostgreSQL instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceState {
    pub condition: Condition,
    /// The last answer of the running postmaster. Its timeline is that of the data if the instance named none.
    pub answer: Option<Answer>,
    /// Whether the instance is a standby whose data is on the primary's history.
    pub is_replica: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    Running,
    Starting,
    Stopping,
    Stopped,
    Rejoining,
    /// The instance does not answer, or is unidentified (I2).
    #[serde(other)]
    Unknown,
}

/// The WAL that a standby lacked when it last answered, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    pub received: u64,
    pub replayed: u64,
}

/// A subscriber's memory of the published states. It bridges a restart of the daemon, and forgets a measurement that is too old.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownMember {
    /// The last known value of each field.
    last: MemberState,
    published_at: Option<BootNanos>,
    quorum_at: Option<BootNanos>,
    primary_at: BootNanos,
    lag_at: BootNanos,
    sync_role_at: BootNanos,
}

impl KnownMember {
    /// Applies the state that the daemon published at `at`.
    pub fn update(&mut self, new: MemberState, at: BootNanos) {
        let old = std::mem::take(&mut self.last);
        let postgres = new.postgres.or(old.postgres);
        let started = |postgres: Option<InstanceState>| Some(postgres?.answer?.postmaster_started);
        // The measurements of one postmaster say nothing about the next one.
        let is_same = started(postgres) == started(old.postgres);
        let stamp = |is_known: bool, before: BootNanos| if is_known { at } else { before };
        self.published_at = Some(at);
        self.quorum_at = new.reaches_quorum.then_some(at).or(self.quorum_at);
        self.primary_at = stamp(new.other_is_primary.is_some(), self.primary_at);
        self.lag_at = stamp(new.lag.is_some(), self.lag_at);
        self.sync_role_at = stamp(new.sync_role.is_some(), self.sync_role_at);
        self.last = MemberState {
            postgres,
            other_is_primary: new.other_is_primary.or(old.other_is_primary),
            server: new.server.or(old.server).filter(|server| Some(server.started) == started(postgres)),
            lag: new.lag.or(old.lag.filter(|_| is_same)),
            sync_role: new.sync_role.or(old.sync_role.filter(|_| is_same)),
            ..new
        };
    }

    /// Returns what is still known at `now`.
    pub fn at(&self, now: BootNanos) -> MemberState {
        MemberState {
            reaches_quorum: self.quorum_at.is_some_and(|at| self.is_valid(at, now)),
            other_is_primary: self.last.other_is_primary.filter(|_| self.is_valid(self.primary_at, now)),
            lag: self.last.lag.filter(|_| self.is_valid(self.lag_at, now)),
            sync_role: self.last.sync_role.filter(|_| self.is_valid(self.sync_role_at, now)),
            commits: self.last.commits.filter(|_| self.is_current(now)),
            ..self.last.clone()
        }
    }

    /// Returns whether the daemon has published recently.
    pub fn is_current(&self, now: BootNanos) -> bool {
        self.published_at.is_some_and(|at| self.is_valid(at, now))
    }

    /// Returns when the daemon last reached a quorum.
    pub const fn quorum_at(&self) -> Option<BootNanos> {
        self.quorum_at
    }

    fn is_valid(&self, at: BootNanos, now: BootNanos) -> bool {
        now.nanos_since(at) < self.last.valid_for.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(n: u64) -> BootNanos {
        BootNanos(n * 1_000_000_000)
    }

    /// Returns the state of a daemon that has just started.
    fn starting() -> MemberState {
        MemberState { valid_for: Nanos::from_millis(15_000), ..MemberState::default() }
    }

    fn standby(started: i64) -> MemberState {
        let answer = Answer {
            system_id: SystemId(1),
            in_recovery: true,
            timeline: None,
            received: None,
            replayed: None,
            streaming: true,
            receiver: true,
            waits_for_wal: true,
            postmaster_started: started,
        };
        let postgres =
            InstanceState { condition: Condition::Running, answer: Some(answer), is_replica: true };
        MemberState { postgres: Some(postgres), ..starting() }
    }

    fn measured() -> MemberState {
        MemberState {
            other_is_primary: Some(true),
            server: Some(Arc::new(ServerDetails { started: 7, ..ServerDetails::default() })),
            lag: Some(Lag { received: 1, replayed: 2 }),
            sync_role: Some(SyncRole::Sync),
            ..standby(7)
        }
    }

    #[test]
    fn measurements_bridge_a_restart_of_the_daemon_and_then_expire() {
        let mut known = KnownMember::default();
        known.update(measured(), second(100));
        known.update(starting(), second(105));
        assert_eq!(known.at(second(106)), measured());
        known.update(standby(7), second(110));
        assert_eq!(known.at(second(114)), measured());
        assert_eq!(known.at(second(115)), MemberState { server: measured().server, ..standby(7) });
        assert!(known.is_current(second(124)) && !known.is_current(second(125)));
    }

    #[test]
    fn a_new_postmaster_inherits_no_measurement() {
        let mut known = KnownMember::default();
        known.update(measured(), second(100));
        known.update(standby(8), second(101));
        assert_eq!(known.at(second(101)), MemberState { other_is_primary: Some(true), ..standby(8) });
    }
}
