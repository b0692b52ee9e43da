//! A prober holds one connection to one node, and writes as soon as that node accepts writes. This measures the service outage
//! without the main client's time to reconnect.

use super::client_shared::ClientShared;
use super::error::{DemoError, Result};
use super::ledger::AckKey;
use super::node::Access;
use super::session::Session;
use std::time::Instant;

/// The SQLSTATE that PostgreSQL returns for a write while it is in recovery or read-only.
const READ_ONLY: &str = "25006";

/// Probes until the client stops.
pub(super) fn run(shared: &ClientShared, access: &Access, writer: u16) {
    let mut prober = Prober { shared, access, writer, id: 0, session: None, writable: false };
    while !shared.stopped() {
        let started = Instant::now();
        if let Err(error) = prober.poll_once() {
            prober.writable = false;
            if !matches!(&error, DemoError::Postgres { code: Some(code), .. } if code == READ_ONLY) {
                prober.session = None;
            }
        }
        std::thread::sleep(shared.options.probe_interval.saturating_sub(started.elapsed()));
    }
}

struct Prober<'a> {
    shared: &'a ClientShared,
    access: &'a Access,
    writer: u16,
    id: u64,
    session: Option<Session>,
    writable: bool,
}

impl Prober<'_> {
    fn poll_once(&mut self) -> Result<()> {
        let within = self.shared.options.statement_within;
        let session = match &mut self.session {
            Some(session) => session,
            none => none.insert(Session::open("prober", &self.access.superuser("pgfo_prober"), within)?),
        };
        if !self.writable {
            // Check first, because failing writes would fill the standby's log with errors.
            let sql = "SELECT pg_is_in_recovery() OR current_setting('default_transaction_read_only')::bool";
            let rows = session.query(sql, within)?;
            self.writable = rows.first().is_some_and(|row| row[0].as_deref() == Some("f"));
        }
        if self.writable {
            self.id += 1;
            let key = AckKey { writer: self.writer, id: self.id };
            self.shared.insert(session, key, self.access.port)?;
        }
        Ok(())
    }
}
