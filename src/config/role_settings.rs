//! Maps the configuration to the settings that the roles need.

use super::{Config, FailoverMode, FencingMode, MemberRole};
use pgfo_events::{Fencing, MemberSettings, Settings, SettingsExtensions};

impl Config {
    /// Returns the settings that decisions depend on.
    pub fn settings(&self) -> Settings {
        let members = self.membership.members().iter();
        Settings {
            cluster: self.cluster.name.clone(),
            members: members
                .map(|m| MemberSettings {
                    name: m.name.clone(),
                    witness: m.role == MemberRole::Witness || m.removed,
                    votes: m.has_vote(),
                })
                .collect(),
            me: self.me(),
            automatic: self.failover.mode == FailoverMode::Automatic,
            priority: self.failover.priority,
            lag_bytes_max: self.failover.lag_max.map(|l| l.0),
            heartbeat_interval: self.heartbeat.interval,
            escalation_attempts: u8::try_from(self.escalation.attempts).unwrap_or(u8::MAX),
            escalation_interval: self.escalation.interval,
            sign_of_life_max: self.escalation.sign_of_life_max,
            testimony_timeout: self.election.testimony_timeout,
            rank_delay: self.election.rank_delay,
            retry_interval: self.election.retry_interval,
            freeze_timeout: self.election.freeze_timeout,
            lease_duration: self.lease.duration,
            fence_reserve: self.fencing.reserve,
            fencing: match self.fencing.mode {
                FencingMode::Guard => Fencing::Guard,
                FencingMode::Daemon => Fencing::Daemon,
                FencingMode::Off => Fencing::Off,
            },
            promote_timeout: self.failover.promote_timeout,
            follow_timeout: self.failover.follow_timeout,
            extensions: SettingsExtensions {
                shadow: self.shadow,
                wal_store: self.active_wal_store().is_some(),
                locations: self.membership.members().iter().map(|m| m.location.clone()).collect(),
                preferred_locations: self.failover.locations.clone(),
                sync_policy: self.sync_policy(),
                nosync: self.is_nosync(),
                in_maintenance: self
                    .overrides
                    .plans
                    .maintenance()
                    .filter_map(|(name, _)| self.membership.id_of(name))
                    .collect(),
                salvage_timeout: self.failover.salvage_timeout,
                suspend_max: self.fencing.suspend_max,
                ..SettingsExtensions::default()
            },
        }
    }
}
