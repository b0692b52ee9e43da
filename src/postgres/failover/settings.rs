//! The original values of the settings that a freeze changes. This module must never show a password that they contain.

use super::archive;
use super::freeze::{NO_SLOT, RETRY_INTERVAL};
use crate::connection::outcome::{OperationError, Outcome};
use crate::connection::sql;
use crate::format::setting_change::SettingChange;
use crate::session::statements::{UPSTREAM_IS_FIXED, UPSTREAM_NAMES, UPSTREAM_SETTINGS};
use crate::session::{Session, alter_reset, alter_set};
use pgfo_events::Timeline;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The command that `postgresql.auto.conf` overrides.
const COMMAND_OF_FILES: &str = "SELECT setting FROM pg_file_settings WHERE lower(name) = 'restore_command' \
     AND sourcefile NOT LIKE '%/postgresql.auto.conf' ORDER BY seqno DESC LIMIT 1";

/// One setting. `Debug` omits the value, which can contain a password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("Setting({} bytes, by ALTER SYSTEM: {set_by_alter_system})", value.len())]
pub struct Setting {
    /// The value in effect, as `SHOW` prints it.
    pub value: String,
    /// Whether the value comes from `postgresql.auto.conf`. If so, a SET restores it, and otherwise a RESET.
    pub set_by_alter_system: bool,
}

impl Setting {
    pub(crate) fn restoring(&self, name: &str) -> SettingChange {
        // The saved value may be a freeze's wrapper, if the copy that this freeze saved was lost.
        let own = archive::original(&self.value);
        if archive::is_of_other_file(&self.value) {
            return alter_reset(name);
        }
        let value = own.as_ref().unwrap_or(&self.value);
        // A line feed cannot have come from ALTER SYSTEM, which rejects it.
        match self.set_by_alter_system && !value.contains('\n') {
            true => alter_set(name, value),
            false => alter_reset(name),
        }
    }
}

/// The settings that connect a standby to its upstream, read before a freeze disconnects it. The values can contain a password,
/// so they must be stored like one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamSettings {
    /// `primary_conninfo`.
    pub primary_conninfo: Setting,
    /// `restore_command`.
    pub restore_command: Setting,
    /// `wal_retrieve_retry_interval`.
    pub wal_retrieve_retry_interval: Setting,
    /// `primary_slot_name`, which a freeze changes only if it cannot clear `primary_conninfo`. An earlier release did not save
    /// this setting.
    #[serde(default)]
    pub primary_slot_name: Setting,
    /// The timeline of the WAL receiver, if PostgreSQL shows one. After the freeze this information is no longer available.
    #[serde(skip)]
    pub received_timeline: Option<Timeline>,
}

impl UpstreamSettings {
    /// Returns whether these are the settings of a frozen standby. The original values must then come from another source.
    pub fn are_untied(&self) -> bool {
        (self.primary_conninfo.value.is_empty() || self.primary_slot_name.value == NO_SLOT)
            && archive::is_untied(&self.restore_command.value)
            && self.wal_retrieve_retry_interval.value == RETRY_INTERVAL
    }

    /// Returns the change that restores the replication slot name after a freeze that changed it.
    pub(crate) fn slot_restoring(&self) -> SettingChange {
        let slot = &self.primary_slot_name;
        let own = Some(slot).filter(|slot| slot.value != NO_SLOT).cloned().unwrap_or_default();
        own.restoring("primary_slot_name")
    }

    /// Returns whether `restore_command` is a temporary command that pgfo set.
    pub fn archive_is_shut(&self) -> bool {
        archive::is_pgfos(&self.restore_command.value)
    }

    /// Returns whether `wal_retrieve_retry_interval` has the value that a freeze sets.
    pub fn has_retry_interval_of_a_freeze(&self) -> bool {
        self.wal_retrieve_retry_interval.value == RETRY_INTERVAL
    }

    /// Replaces each setting that has a freeze's value with the value from `saved`.
    pub fn keep_where_untied(&mut self, saved: &Self) {
        if self.primary_conninfo.value.is_empty() {
            self.primary_conninfo = saved.primary_conninfo.clone();
        }
        let (now, before) = (&self.restore_command.value, &saved.restore_command.value);
        // A freeze's command contains the original command, and may be its only copy.
        if archive::is_untied(now) && (now.is_empty() || !before.is_empty()) {
            self.restore_command = saved.restore_command.clone();
        }
        if self.wal_retrieve_retry_interval.value == RETRY_INTERVAL {
            self.wal_retrieve_retry_interval = saved.wal_retrieve_retry_interval.clone();
        }
        if self.primary_slot_name.value == NO_SLOT {
            let known = Some(&saved.primary_slot_name).filter(|slot| slot.value != NO_SLOT);
            self.primary_slot_name = known.cloned().unwrap_or_default();
        }
    }
}

impl Session {
    /// Reads the settings that [`Session::freeze`] changes, and changes nothing.
    pub async fn read_upstream_settings(&mut self, deadline: Instant) -> Outcome<UpstreamSettings> {
        self.open(deadline).await?;
        if let Some(standby) = &self.sessionless {
            let read = standby.read(deadline, |files| {
                let [conninfo, command, interval, slot] = UPSTREAM_NAMES.map(|name| {
                    let set_by_alter_system = files.automatic(name)?.is_some();
                    files.value(name).map(|value| Setting { value, set_by_alter_system })
                });
                Ok(UpstreamSettings {
                    primary_conninfo: conninfo?,
                    restore_command: command?,
                    wal_retrieve_retry_interval: interval?,
                    primary_slot_name: slot?,
                    received_timeline: None,
                })
            });
            return read.await;
        }
        let mut out = UpstreamSettings::default();
        let mut found = 0;
        for row in self.rows(UPSTREAM_SETTINGS, deadline).await? {
            let setting =
                Setting { value: sql::text(&row, "value")?, set_by_alter_system: row.try_get("automatic")? };
            out.received_timeline = sql::timeline(&row, "received_tli")?;
            match row.try_get::<_, &str>("name")? {
                "primary_conninfo" => out.primary_conninfo = setting,
                "restore_command" => out.restore_command = setting,
                "primary_slot_name" => out.primary_slot_name = setting,
                _ => out.wal_retrieve_retry_interval = setting,
            }
            found += 1;
        }
        match found {
            4 => Ok(out),
            _ => Err(OperationError::Failed(
                "pgfo's role may not read primary_conninfo; grant it pg_monitor".to_owned(),
            )),
        }
    }

    /// Returns whether `primary_conninfo` comes from PostgreSQL's command line. The standby can then stream only from the
    /// server named there.
    pub(crate) async fn upstream_is_fixed(&mut self, deadline: Instant) -> Outcome<bool> {
        if let Some(standby) = &self.sessionless {
            return standby.read(deadline, |files| Ok(files.is_fixed("primary_conninfo"))).await;
        }
        Ok(self.row(UPSTREAM_IS_FIXED, &[], deadline).await?.try_get(0)?)
    }

    pub(crate) async fn command_of_files(&mut self, deadline: Instant) -> Outcome<Option<String>> {
        if let Some(standby) = &self.sessionless {
            let command = standby.read(deadline, |files| files.underlying("restore_command")).await?;
            return Ok(Some(command).filter(|it| !it.is_empty()));
        }
        let rows = match self.rows(COMMAND_OF_FILES, deadline).await {
            // Without the privilege to read the files, the archive stays disabled.
            Err(OperationError::Failed(_)) => return Ok(None),
            other => other?,
        };
        Ok(rows.first().map(|row| sql::text(row, 0)).transpose()?)
    }

    /// Returns the operator's `restore_command`, even if pgfo's own command has replaced it in `settings`. Returns `None` if
    /// there is none.
    pub async fn own_restore_command(
        &mut self,
        settings: &UpstreamSettings,
        deadline: Instant,
    ) -> Outcome<Option<Setting>> {
        let mut own = settings.restore_command.clone();
        if archive::is_of_other_file(&own.value) {
            self.open(deadline).await?;
            let value = self.command_of_files(deadline).await?.unwrap_or_default();
            own = Setting { value, set_by_alter_system: false };
        } else if let Some(value) = archive::original(&own.value) {
            own.value = value;
        }
        Ok(Some(own).filter(|own| !own.value.trim().is_empty()))
    }

    /// Lets `command` restore only the WAL of these timelines, and returns whether that changed the setting.
    pub async fn limit_archive(
        &mut self,
        settings: &UpstreamSettings,
        command: &Setting,
        timelines: &[Timeline],
        deadline: Instant,
    ) -> Outcome<bool> {
        let limited = archive::limited_to(timelines, &command.value, !command.set_by_alter_system);
        self.open(deadline).await?;
        if self.query_state(deadline).await?.restore_command == limited {
            return Ok(false);
        }
        let [_, retry_interval] = restoring(settings);
        self.alter(&[alter_set("restore_command", &limited), retry_interval], deadline).await.map(|()| true)
    }

    /// Restores `restore_command` and `wal_retrieve_retry_interval` to their original values and reloads, on a primary that was
    /// promoted while frozen. `primary_conninfo` is not changed.
    pub async fn restore_recovery_settings(
        &mut self,
        old: &UpstreamSettings,
        deadline: Instant,
    ) -> Outcome<()> {
        self.open(deadline).await?;
        let mut changes = restoring(old).to_vec();
        if self.query_state(deadline).await?.slot == NO_SLOT {
            changes.push(old.slot_restoring());
        }
        self.alter(&changes, deadline).await
    }
}

pub(crate) fn restoring(old: &UpstreamSettings) -> [SettingChange; 2] {
    [
        old.restore_command.restoring("restore_command"),
        old.wal_retrieve_retry_interval.restoring("wal_retrieve_retry_interval"),
    ]
}
