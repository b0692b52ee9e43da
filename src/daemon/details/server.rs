//! Queries the local PostgreSQL instance for the details that the probes do not record. The connection is kept between the queries.

use anyhow::Context as _;
use pgfo_api::details::{PendingValue, ServerDetails};
use pgfo_config::Postgres;
use pgfo_postgres::{ConnInfo, Connector, Environment, Link, is_secret_setting};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The WAL receiver lists its connection parameters without quotes, so a value ends where the next parameter begins.
const STATE: &str = "\
SELECT json_build_object('started', (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, \
 'version', current_setting('server_version_num')::int, \
 'replayed_at', (extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000000)::bigint, \
 'is_replay_paused', CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() ELSE false END, \
 'application_name', coalesce(substring(w.conninfo FROM ' application_name=(.*?) [a-z_]+='), \
 substring(w.conninfo FROM ' fallback_application_name=(.*?) [a-z_]+=')), 'slot', w.slot_name, \
 'wal_senders', (SELECT coalesce(json_agg(s ORDER BY application_name, pid), '[]') FROM (SELECT pid, usename, \
 application_name, host(client_addr) AS client_addr, state, sync_state, sync_priority, slot_name AS slot \
 FROM pg_stat_replication LEFT JOIN pg_replication_slots ON active_pid = pid) s)), pg_conf_load_time() \
FROM (SELECT) one LEFT JOIN (SELECT ' ' || conninfo || ' x=' AS conninfo, slot_name FROM pg_stat_wal_receiver) w ON true";

/// The flag `pending_restart` stays set if a new line is removed from the files again.
const SETTINGS: &str = "\
SELECT json_build_object('has_restore_command', current_setting('restore_command') <> '', \
 'pending_restart', (SELECT coalesce(json_object_agg(s.name, json_build_object('old_value', current_setting(s.name), \
 'new_value', coalesce(f.setting, s.boot_val, ''))), '{}') FROM pg_settings s \
 LEFT JOIN (SELECT DISTINCT ON (1) lower(name) AS name, setting FROM pg_file_settings ORDER BY 1, seqno DESC) f \
 ON f.name = lower(s.name) WHERE s.pending_restart AND (f.name IS NOT NULL OR s.source = 'configuration file')))";

/// The details that only a reload changes. Reading them is far more expensive than reading the others.
#[derive(Clone, Deserialize)]
struct Settings {
    has_restore_command: bool,
    pending_restart: BTreeMap<String, PendingValue>,
}

pub(super) struct Connection {
    link: Link,
    /// The settings, and the time of the reload that they reflect.
    settings: Option<(Option<String>, Settings)>,
}

impl Connection {
    pub(super) async fn open(postgres: &Postgres) -> anyhow::Result<Self> {
        let conninfo = postgres.conninfo.clone();
        // A connector reads the password file and the certificates, and their disk may hang.
        let connector = tokio::task::spawn_blocking(move || {
            ConnInfo::parse(conninfo.expose(), &Environment::of_process()).and_then(Connector::new)
        });
        let link = connector.await??.open(Some(QUERY_TIMEOUT), Instant::now() + QUERY_TIMEOUT).await?;
        Ok(Self { link, settings: None })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.link.is_closed()
    }

    pub(super) async fn details(&mut self) -> anyhow::Result<ServerDetails> {
        let (details, loaded_at) = self.query::<ServerDetails>(STATE).await?;
        let settings = match self.settings.take().filter(|(of, _)| *of == loaded_at) {
            Some((_, settings)) => settings,
            None => self.query(SETTINGS).await?.0,
        };
        self.settings = Some((loaded_at, settings.clone()));
        let Settings { has_restore_command, mut pending_restart } = settings;
        for (_, value) in pending_restart.iter_mut().filter(|(name, _)| is_secret_setting(name)) {
            *value = PendingValue::hidden();
        }
        Ok(ServerDetails { has_restore_command, pending_restart, ..details })
    }

    /// Returns the JSON in the first column of the query's row, and the second column.
    async fn query<T: DeserializeOwned>(&self, sql: &str) -> anyhow::Result<(T, Option<String>)> {
        let rows = self.link.rows(sql, Instant::now() + QUERY_TIMEOUT).await?;
        let mut cells = rows.into_iter().flatten();
        let json = cells.next().flatten().context("the query returned no row")?;
        Ok((serde_json::from_str(&json)?, cells.next().flatten()))
    }
}
