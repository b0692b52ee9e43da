//! Asks the local PostgreSQL instance for one value, on a connection of its own.

use crate::settings;
use pgfo_config::Config;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the value that a query gives on the local instance, unless it is empty.
pub(crate) async fn local_value(config: &Config, sql: &'static str) -> anyhow::Result<Option<String>> {
    let config = config.clone();
    // A connector reads the password file and the certificates, and their disk may hang.
    let connector = tokio::task::spawn_blocking(move || settings::local(&config)).await??;
    let Some(connector) = connector else { return Ok(None) };
    let deadline = Instant::now() + QUERY_TIMEOUT;
    let link = connector.open_needed(Some(QUERY_TIMEOUT), deadline).await?;
    let rows = link.rows(sql, deadline).await?;
    let value = rows.into_iter().flatten().next().flatten();
    Ok(value.filter(|value| !value.trim().is_empty()))
}
