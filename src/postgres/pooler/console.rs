//! The command language of PgBouncer's admin console. Commands are sent one at a time, and every external value is quoted. Each
//! command has a deadline, and no command is sent after the lease has expired.

use super::error::Trouble;
use crate::{Connector, Link};
use pgfo_replay::BootNanos;
use pgfo_system::os;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// PgBouncer is single-threaded, and after a failover all of its clients may log in before pgfo does.
const LOGIN_MAX: Duration = Duration::from_secs(5);
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// The period during which this member may redirect poolers.
#[derive(Clone, Debug)]
pub struct Mandate {
    /// The time at which this member's lease expires.
    pub until: BootNanos,
    /// Set as soon as this member may have released the lease.
    pub revoked: Rc<Cell<bool>>,
}

impl Mandate {
    fn ensure_valid(&self) -> Result<(), Trouble> {
        if !self.revoked.get() && os::boot_now() < self.until { Ok(()) } else { Err(Trouble::NotLeading) }
    }
}

/// The values of a row, by column name.
type Row = BTreeMap<String, String>;

/// An open connection to the admin console.
#[derive(Debug)]
pub struct Console {
    link: Link,
    /// The value of `conffile`, and the unused wildcard databases that were seen with it since the last command, by name.
    pub(super) seen: RefCell<(String, BTreeMap<String, Row>)>,
}

impl Console {
    /// Connects to the console and logs in.
    pub async fn open(connector: &Connector) -> Result<Self, Trouble> {
        let opened = connector.open(None, Instant::now() + LOGIN_MAX).await;
        Ok(Self { link: opened.map_err(|error| Trouble::of_login(&error))?, seen: RefCell::default() })
    }

    /// Returns whether the connection is closed.
    pub fn is_closed(&self) -> bool {
        self.link.is_closed()
    }

    /// Runs a `SHOW` command and returns its rows.
    pub(super) async fn show(&self, what: &'static str) -> Result<Vec<BTreeMap<String, String>>, Trouble> {
        let asked = self.link.table(&format!("SHOW {what}"), Instant::now() + ANSWER_MAX).await;
        asked.map_err(|error| Trouble::of_command(&error, false))
    }

    /// Sends a command that affects no client, and therefore needs no mandate.
    pub(super) async fn probe(&self, command: &str) -> Result<(), Trouble> {
        let reported = self.link.rows(command, Instant::now() + ANSWER_MAX).await;
        reported.map(drop).map_err(|error| Trouble::of_command(&error, false))
    }

    /// Sends a command that the console answers immediately.
    pub(super) async fn send_command(&self, command: &str, mandate: &Mandate) -> Result<(), Trouble> {
        self.send_command_until(command, mandate, Instant::now() + ANSWER_MAX).await
    }

    pub(super) async fn send_command_until(
        &self,
        command: &str,
        mandate: &Mandate,
        until: Instant,
    ) -> Result<(), Trouble> {
        mandate.ensure_valid()?;
        self.seen.take();
        let reported = self.link.rows(command, until).await;
        reported.map(drop).map_err(|error| Trouble::of_command(&error, true))
    }

    /// Gives a setting its former value, which needs no mandate.
    pub(super) async fn restore(&self, key: &'static str, value: &str) -> Result<(), Trouble> {
        self.probe(&format!("SET {key} = {}", text(value))).await
    }

    pub(super) async fn set(&self, key: &'static str, value: &str, mandate: &Mandate) -> Result<(), Trouble> {
        self.send_command(&format!("SET {key} = {}", text(value)), mandate).await
    }
}

/// Returns a value as a quoted string literal for the console.
fn text(value: &str) -> String {
    format!("'{}'", value.replace('\'', "''"))
}

/// Returns a command for one database, or for all databases.
pub(super) fn command(verb: &str, database: Option<&str>) -> String {
    match database {
        Some(name) => format!("{verb} \"{}\"", name.replace('"', "\"\"")),
        None => verb.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_from_outside_stays_one_word() {
        assert_eq!(text("/a/it's'; RELOAD"), "'/a/it''s''; RELOAD'");
        assert_eq!(command("PAUSE", Some("a\"; SHUTDOWN; --")), "PAUSE \"a\"\"; SHUTDOWN; --\"");
        assert_eq!(command("RESUME", None), "RESUME");
    }
}
