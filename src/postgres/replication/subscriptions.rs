//! Finds and changes the subscriptions whose commits do not wait for a standby. An apply worker ignores the server's
//! `synchronous_commit`, and confirms to its publisher whatever it has flushed locally.

use crate::connection::link::{Connector, Link, LinkError};
use std::time::Duration;
use tokio::time::Instant;

const IS_ASYNCHRONOUS: &str = "lower(subsynccommit) NOT IN ('on', 'true', 'yes', '1', 'remote_apply')";
/// The commit waits for the standbys, which then also have the rows that were applied before it. While it waits, it holds the
/// subscription's lock, so the next attempt has to give up instead of piling up.
const BEGIN: &str = "BEGIN READ WRITE; SET LOCAL synchronous_commit = on; SET LOCAL lock_timeout = '1s'";

/// A subscription whose commits do not wait for a standby.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AsynchronousSubscription {
    /// The name, quoted as an identifier.
    pub name: String,
    pub database: String,
    pub is_enabled: bool,
    /// Whether the session's role may connect to the database and change the subscription.
    pub is_changeable: bool,
}

impl AsynchronousSubscription {
    /// Lists these subscriptions of all databases.
    pub async fn all(link: &Link, deadline: Instant) -> Result<Vec<Self>, LinkError> {
        let sql = format!(
            "SELECT quote_ident(subname), datname, subenabled, pg_has_role(subowner, 'USAGE') AND datallowconn \
             AND has_database_privilege(d.oid, 'CONNECT') FROM pg_subscription JOIN pg_database d ON d.oid = subdbid \
             WHERE {IS_ASYNCHRONOUS} ORDER BY 2, 1"
        );
        let read = |row: Vec<Option<String>>| {
            let [name, database, is_enabled, is_changeable] =
                <[_; 4]>::try_from(row).ok()?.map(Option::unwrap_or_default);
            Some(Self { name, database, is_enabled: is_enabled == "t", is_changeable: is_changeable == "t" })
        };
        Ok(link.rows(&sql, deadline).await?.into_iter().filter_map(read).collect())
    }

    /// Sets `synchronous_commit = on`. The running workers, also those that copy a table, read the new value before they apply their
    /// next change.
    pub async fn synchronize(&self, server: &Connector, within: Duration) -> Result<(), LinkError> {
        let there = Connector::new(server.conninfo().in_database(&self.database));
        let deadline = Instant::now() + within;
        let link = there
            .map_err(|why| LinkError::unasked(&why.to_string()))?
            .open_needed(Some(within), deadline)
            .await?;
        let sql = format!("{BEGIN}; ALTER SUBSCRIPTION {} SET (synchronous_commit = on); COMMIT", self.name);
        link.rows(&sql, deadline).await.map(drop)
    }
}
