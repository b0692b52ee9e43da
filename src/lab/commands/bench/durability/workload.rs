//! The clients that append to lists and read them. Each client stays on one member's host and uses its Unix socket, so an isolated
//! primary keeps its clients. A client never retries a value, and never cancels a commit.

use super::history::{Commit, History, Lists, Outcome, Read, key_of};
use crate::testbed::{DemoError, Node, Rows, Session};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

pub(super) const CREATE: &str = "CREATE TABLE lists (key bigint PRIMARY KEY, items bigint[] NOT NULL)";
/// The number of clients on each member that append. One more client reads, so that it goes on while commits wait.
const WRITERS: usize = 2;
/// The pause between two statements of a client.
const THINKS: Duration = Duration::from_millis(30);
/// The pause between two attempts to find the member writable.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// A backend that waits for a standby outlives its client. Clients that gave up sooner would use up the connections.
const RESPONSE_WITHIN: Duration = Duration::from_secs(30);
/// The SQLSTATE of a write on a read-only server.
const READ_ONLY: &str = "25006";

/// The state that all clients share.
#[derive(Default)]
pub(super) struct Workload {
    history: Mutex<History>,
    stop: AtomicBool,
}

/// Stops the clients when it is dropped.
pub(super) struct Running<'a>(&'a Workload);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

impl Workload {
    /// Starts the clients of every data member. A member is identified by its index in `nodes`.
    pub(super) fn start<'a>(&'a self, scope: &'a Scope<'a, '_>, nodes: &'a [Node]) -> Running<'a> {
        let running = Running(self);
        for (member, node) in nodes.iter().enumerate().filter(|(_, node)| !node.is_witness()) {
            for _ in 0..WRITERS {
                scope.spawn(move || self.run(node, |session, _| self.append(member, session)));
            }
            scope.spawn(move || self.run(node, |session, connected| self.read(member, session, connected)));
        }
        running
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats `step` whenever the member is writable. After an error, which is what the faults are for, it connects again.
    fn run(&self, node: &Node, step: impl Fn(&mut Session, Instant) -> Result<(), DemoError>) {
        let runs = || !self.stop.load(Ordering::Relaxed);
        let serve = || -> Result<(), DemoError> {
            let (mut session, connected) = (node.session()?, Instant::now());
            while runs() && read_lists(&mut session, "LIMIT 0")?.is_none() {
                sleep(RETRY_PAUSE);
            }
            while runs() {
                step(&mut session, connected)?;
                sleep(THINKS);
            }
            Ok(())
        };
        while runs() && serve().is_err() {
            sleep(RETRY_PAUSE);
        }
    }

    fn append(&self, member: usize, session: &mut Session) -> Result<(), DemoError> {
        // The time is read while the history is locked, so that the appends are in the order of their times.
        let value = {
            let mut history = self.history();
            history.begin(member, Instant::now())
        };
        let sql = format!(
            "INSERT INTO lists VALUES ({}, ARRAY[{value}]) ON CONFLICT (key) DO UPDATE SET items = lists.items || excluded.items \
             RETURNING current_setting('synchronous_standby_names')",
            key_of(value)
        );
        let warnings = session.warnings();
        let (response, ended) = (session.query(&sql, RESPONSE_WITHIN), Instant::now());
        let outcome = match &response {
            Ok(_) if session.warnings() == warnings => Outcome::Acknowledged,
            Ok(_) => Outcome::Cancelled,
            Err(DemoError::Postgres { code: Some(code), .. }) if code == READ_ONLY => Outcome::Refused,
            Err(_) => Outcome::Unknown,
        };
        let mut history = self.history();
        history.end(value, outcome, ended);
        if let (Ok(rows), Outcome::Acknowledged) = (&response, outcome) {
            let has_one_copy = rows.iter().flatten().flatten().all(String::is_empty);
            history.commit(Commit { member, at: Instant::now(), has_one_copy });
        }
        response.map(drop)
    }

    fn read(&self, member: usize, session: &mut Session, connected: Instant) -> Result<(), DemoError> {
        for (key, values) in read_lists(session, "ORDER BY key DESC LIMIT 2")?.unwrap_or_default() {
            self.history().read(Read { member, connected, key, values });
        }
        Ok(())
    }
}

/// Reads the lists that `clause` selects. Returns `None` unless the server is a writable primary.
pub(super) fn read_lists(session: &mut Session, clause: &str) -> Result<Option<Lists>, DemoError> {
    let sql = format!(
        "SELECT pg_is_in_recovery() OR current_setting('transaction_read_only')::bool; \
         SELECT key, array_to_string(items, ' ') FROM lists {clause}"
    );
    let rows: Rows = session.query(&sql, RESPONSE_WITHIN)?;
    if rows.first().is_none_or(|row| row[0].as_deref() != Some("f")) {
        return Ok(None);
    }
    let list = |row: &Vec<Option<String>>| {
        let [Some(key), Some(items)] = row.as_slice() else { return None };
        let values: Option<Vec<u64>> = items.split(' ').map(|item| item.parse().ok()).collect();
        Some((key.parse().ok()?, values?))
    };
    let lists: Option<Lists> = rows[1..].iter().map(list).collect();
    lists.map(Some).ok_or_else(|| DemoError::State("table lists contains unexpected rows".into()))
}
