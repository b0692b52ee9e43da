//! The configuration for shadow mode, in which a daemon monitors and votes as usual but changes nothing.

use super::edition::Override;
use super::keys::Replication;
use super::schema::Config;
use super::words::RejoinMode;
use pgfo_replay::Nanos;

/// How long the tool that actually manages PostgreSQL may take to promote a standby.
const OTHERS_TAKE_MAX: Nanos = Nanos::from_millis(3_600_000);

impl Config {
    /// Converts this configuration to shadow mode. The shadow log is stored next to the regular log, so that the regular log
    /// starts without hypothetical decisions. All commands that change anything are removed.
    #[must_use]
    pub fn into_shadow(mut self) -> Self {
        self.shadow = true;
        let mut directory = self.log.directory.into_os_string();
        directory.push(".shadow");
        self.log.directory = directory.into();
        self.rejoin.mode = RejoinMode::Manual;
        (self.replication, self.overrides.replication) = (Replication::ASYNCHRONOUS, Override::default());
        self.http = None;
        self.poolers.clear();
        self.vip = None;
        self.wal_store = None;
        let failover = &mut self.failover;
        (failover.promote_command, failover.follow_command, failover.validation_command) = (None, None, None);
        failover.promote_timeout = OTHERS_TAKE_MAX;
        if let Some(postgres) = &mut self.postgres {
            (postgres.start_command, postgres.stop_command, postgres.reload_command) = (None, None, None);
        }
        self
    }
}
