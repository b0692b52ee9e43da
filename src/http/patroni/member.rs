//! This member at the moment of a request, in Patroni's terms.

use pgfo_api::details::{ServerDetails, SyncRole};
use pgfo_api::member_state::{Condition, MemberState};
use pgfo_config::{NO_LOAD_BALANCE, TagValue};
use pgfo_events::Answer;
use pgfo_host::http_settings::ServerSettings;
use pgfo_host::subscription::LocalRole;
use pgfo_system::os;

/// The release of Patroni whose API this one matches. Monitors derive from it which states to expect.
pub(super) const PATRONI_VERSION: [u8; 3] = [4, 1, 5];
pub(super) const STREAMING: &str = "streaming";
pub(super) const IN_ARCHIVE_RECOVERY: &str = "in archive recovery";

/// Everything that the health checks, `/patroni` and the series are derived from.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub(super) scope: String,
    pub(super) name: String,
    pub(super) is_witness: bool,
    /// The answer of [`LocalRole::is_primary`] (L13).
    pub(super) is_primary: bool,
    /// Whether the last postmaster that answered the daemon is running.
    pub(super) postmaster_runs: bool,
    pub(super) daemon_is_connected: bool,
    /// Whether the daemon has published its state recently.
    pub(super) daemon_is_current: bool,
    /// When the daemon last reached a quorum, in seconds since 1970, or 0.
    pub(super) quorum_seen: i64,
    pub(super) known: MemberState,
}

impl Member {
    pub(super) fn now(config: &ServerSettings, role: &LocalRole) -> Self {
        let (now, wall, known) = (os::boot_now(), os::wall_now(), role.member());
        let seconds = |at| wall.0.saturating_sub_unsigned(now.nanos_since(at)) / 1_000_000_000;
        Self {
            scope: config.cluster.clone(),
            name: config.member.clone(),
            is_witness: config.is_witness,
            postmaster_runs: role.postgres_is_running(),
            daemon_is_connected: role.is_connected(),
            daemon_is_current: known.is_current(now),
            quorum_seen: known.quorum_at().map_or(0, seconds),
            known: known.at(now),
            is_primary: role.is_primary(),
        }
    }

    pub(super) fn condition(&self) -> Condition {
        match self.known.postgres.map(|postgres| postgres.condition) {
            Some(Condition::Running | Condition::Stopping)
                if !self.postmaster_runs && self.daemon_is_current =>
            {
                Condition::Stopped
            }
            Some(Condition::Running) if self.postmaster_runs => Condition::Running,
            // Without the daemon, PostgreSQL may have been started again unnoticed.
            Some(condition) if self.daemon_is_current => condition,
            _ => Condition::Unknown,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.condition() == Condition::Running
    }

    /// Returns the last answer of PostgreSQL, while it is running.
    pub(super) fn answer(&self) -> Option<Answer> {
        self.known.postgres?.answer.filter(|_| self.is_running())
    }

    pub(super) fn server(&self) -> Option<&ServerDetails> {
        self.known.server.as_deref().filter(|_| self.is_running())
    }

    /// Returns whether PostgreSQL is running as a standby on the primary's history.
    pub(super) fn is_replica(&self) -> bool {
        self.is_running() && self.known.postgres.is_some_and(|postgres| postgres.is_replica)
    }

    pub(super) fn takes_load(&self) -> bool {
        self.known.tags.get(NO_LOAD_BALANCE) != Some(&TagValue::Boolean(true))
    }

    pub(super) fn sync_role(&self) -> SyncRole {
        self.known.sync_role.filter(|_| self.is_replica()).unwrap_or_default()
    }

    /// Returns whether no member is known to be the primary.
    pub(super) fn is_unlocked(&self) -> bool {
        !self.is_primary && self.known.other_is_primary != Some(true)
    }

    /// Returns Patroni's word for the state, and its number in the metrics.
    pub(super) fn state(&self) -> (&'static str, i8) {
        match self.condition() {
            _ if self.is_witness && self.daemon_is_current => ("running", 5),
            Condition::Rejoining => ("creating replica", 4),
            Condition::Running => ("running", 5),
            Condition::Starting => ("starting", 6),
            Condition::Stopping => ("stopping", 11),
            Condition::Stopped => ("stopped", 12),
            Condition::Unknown => ("unknown", -1),
        }
    }

    /// Returns the role of PostgreSQL, as Patroni does. An instance that accepts writes is `primary` even without the lease, so that a
    /// monitor can detect two of them.
    pub(super) fn role(&self) -> &'static str {
        match self.answer() {
            _ if self.is_witness => "witness",
            _ if self.is_primary => "primary",
            Some(answer) if !answer.in_recovery => "primary",
            _ => "replica",
        }
    }

    /// Returns where a standby gets its WAL from, if that is known.
    pub(super) fn replication_state(&self) -> Option<&'static str> {
        let answer = self.answer().filter(|answer| answer.in_recovery && self.daemon_is_current)?;
        if answer.streaming {
            return Some(STREAMING);
        }
        self.server()?.has_restore_command.then_some(IN_ARCHIVE_RECOVERY)
    }
}
