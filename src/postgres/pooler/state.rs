//! The state that a pooler reports: the file that it reads, how far pgfo's last action got, and which servers its databases
//! point at.

use super::Pooler;
use super::console::{Console, command};
use super::error::Trouble;
use std::collections::BTreeMap;
use std::time::Duration;

/// The action that pgfo has not finished at a pooler. The mark is encoded in the spelling of the configuration file's path, and
/// all spellings name the same file. The next primary can therefore read the mark even if the member that began the action is
/// gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// `/etc/node1.ini`: no action is unfinished.
    Settled,
    /// `/etc//node1.ini`: the pooler was redirected recently, and retries connections sooner than configured.
    Moving,
    /// `/etc/./node1.ini`: pgfo has paused the clients. Clients that are paused without this mark were paused by an
    /// administrator.
    Paused,
}

impl Mark {
    /// Returns `file` spelled so that it carries this mark.
    pub fn put_on(self, file: &str) -> String {
        match (self, file.rsplit_once('/')) {
            (Self::Moving, Some((dir, name))) => format!("{dir}//{name}"),
            (Self::Paused, Some((dir, name))) => format!("{dir}/./{name}"),
            (Self::Settled, _) | (_, None) => file.to_owned(),
        }
    }

    /// Returns the mark that a path carries, and the plain path.
    pub fn read(spelled: &str) -> (Self, String) {
        let Some((dir, name)) = spelled.rsplit_once('/') else { return (Self::Settled, spelled.to_owned()) };
        match (dir.strip_suffix("/."), dir.strip_suffix('/')) {
            (Some(dir), _) => (Self::Paused, format!("{dir}/{name}")),
            (None, Some(dir)) => (Self::Moving, format!("{dir}/{name}")),
            (None, None) => (Self::Settled, spelled.to_owned()),
        }
    }
}

/// One of the pooler's databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Database {
    pub name: String,
    pub host: String,
    pub port: u16,
    pub paused: bool,
}

/// The state that a pooler reports.
#[derive(Clone, Debug)]
pub struct Sight {
    pub mark: Mark,
    /// The configuration file that the pooler reads.
    pub file: String,
    /// The databases that belong to the cluster.
    pub databases: Vec<Database>,
    /// How long the pooler remembers a failed login, as configured, and the default value as PgBouncer prints it.
    pub login_retry: (Duration, String),
    /// The value of `query_timeout`, as PgBouncer prints it.
    pub query_timeout: String,
}

impl Sight {
    /// Queries the state of `pooler`.
    pub async fn of(console: &Console, pooler: &Pooler) -> Result<Self, Trouble> {
        let settings = console.show("CONFIG").await?;
        let setting = |key: &str| settings.iter().find(|row| row.get("key").is_some_and(|k| k == key));
        let value =
            |key: &str, of: &str| setting(key).and_then(|row| row.get(of)).cloned().unwrap_or_default();
        let (mark, file) = Mark::read(&value("conffile", "value"));
        let default = value("server_login_retry", "default");
        let seconds = [value("server_login_retry", "value"), default.clone()].into_iter();
        let seconds = seconds.filter_map(|text| text.parse::<f64>().ok()).fold(0.0, f64::max);
        // Limits the wait to one day.
        let login_retry = (Duration::from_secs_f64(seconds.clamp(0.0, 86_400.0)), default);
        let databases = databases(console, pooler, value("conffile", "value")).await?;
        Ok(Self { mark, file, databases, login_retry, query_timeout: value("query_timeout", "value") })
    }

    /// Returns whether any database of the cluster is paused.
    pub fn is_paused(&self) -> bool {
        self.databases.iter().any(|database| database.paused)
    }

    /// Returns whether the pooler has loaded this member's file, as far as its databases show. If all databases count as the
    /// cluster's, some may point at another server on purpose.
    pub fn has_loaded(&self, pooler: &Pooler) -> bool {
        let here = |d: &Database| pooler.here.has_server(&d.host, d.port);
        let some_here = pooler.databases.is_empty() && self.databases.iter().any(here);
        self.elsewhere(pooler).is_none() || self.file == pooler.file && some_here
    }

    /// Returns a description of where the pooler points, unless every database points at this member.
    pub fn elsewhere(&self, pooler: &Pooler) -> Option<Trouble> {
        let missing = pooler.databases.iter().find(|name| !self.databases.iter().any(|d| d.name == **name));
        if let Some(name) = missing {
            return Some(Trouble::LacksDatabase { file: self.file.clone(), database: name.clone() });
        }
        let other = self.databases.iter().find(|d| !pooler.here.has_server(&d.host, d.port));
        let other =
            other.map(|d| (&d.name, if d.host.is_empty() { "a local socket" } else { &d.host }, d.port));
        if let Some((name, host, port)) = other {
            let what = format!("database {name} points to {host} port {port}, according to {}", self.file);
            return Some(Trouble::Elsewhere(what));
        }
        (self.file != pooler.file).then(|| {
            Trouble::Elsewhere(format!("its configuration file is {} instead of {}", self.file, pooler.file))
        })
    }
}

/// Returns the cluster's databases. PgBouncer lists a database of a wildcard entry (`*`) only while it is in use. `RECONNECT`
/// makes it list the database for a moment, and affects no client of an unused database. The result is remembered, because
/// PgBouncer logs that command.
async fn databases(console: &Console, pooler: &Pooler, conffile: String) -> Result<Vec<Database>, Trouble> {
    let (seen_with, mut hidden) = console.seen.take();
    // Another member may have resumed a database.
    hidden.retain(|_, row| seen_with == conffile && database(row).is_some_and(|d| !d.paused));
    let listed = async || -> Result<BTreeMap<_, _>, Trouble> {
        let named = |row: BTreeMap<String, String>| Some((row.get("name")?.clone(), row));
        Ok(console.show("DATABASES").await?.into_iter().filter_map(named).collect())
    };
    let mut rows = listed().await?;
    hidden.retain(|name, _| !rows.contains_key(name) && pooler.databases.contains(name));
    for name in pooler.databases.iter().filter(|name| !rows.contains_key(*name)) {
        // PgBouncer's maintenance may hide the database again between the two commands.
        for _ in 0..3 {
            if hidden.contains_key(name) {
                break;
            }
            match console.probe(&command("RECONNECT", Some(name))).await {
                Err(Trouble::Declined(_)) => break,
                other => other?,
            }
            hidden.extend(listed().await?.remove_entry(name));
        }
    }
    rows.extend(hidden.clone());
    console.seen.replace((conffile, hidden));
    Ok(rows.values().filter_map(database).filter(|d| pooler.has(&d.name)).collect())
}

fn database(row: &BTreeMap<String, String>) -> Option<Database> {
    Some(Database {
        name: row.get("name")?.clone(),
        host: row.get("host").cloned().unwrap_or_default(),
        port: row.get("port")?.parse().ok()?,
        paused: row.get("paused").is_some_and(|paused| paused != "0"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_read_as_it_was_put() {
        for file in ["/etc/pgbouncer/pgfo/node1.ini", "/x.ini"] {
            for mark in [Mark::Settled, Mark::Moving, Mark::Paused] {
                let spelled = mark.put_on(file);
                assert_eq!(Mark::read(&spelled), (mark, file.to_owned()), "{spelled}");
            }
        }
        assert_eq!(Mark::read("pgbouncer.ini"), (Mark::Settled, "pgbouncer.ini".to_owned()));
    }
}
