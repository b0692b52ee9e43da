//! The clients that append to lists and read them, and those of the mixed workload. Each client stays on one member's host and
//! uses its Unix socket, so an isolated primary keeps its clients. A client that appends interrupts each commit that is late, and counts every
//! success as an acknowledgement, as applications do.

use super::history::{Commit, History, Lists, Outcome, Read, key_of};
use crate::testbed::{DemoError, Node, Rows, Session, mixed};
use pgfo_replay::simulation::Draws;
use serde::Serialize;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockWriteGuard};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

/// A repeated `append` changes nothing, so its commit waits for no standby. `statement_timeout` does not apply to the commit at the
/// end of a statement, but to one in a procedure.
pub(super) const CREATE: &str = "CREATE TABLE lists (key bigint PRIMARY KEY, items bigint[] NOT NULL); \
    CREATE TABLE appended (value bigint PRIMARY KEY); \
    CREATE FUNCTION append(bigint, bigint) RETURNS text LANGUAGE sql AS $$ \
      WITH new AS (INSERT INTO appended VALUES ($2) ON CONFLICT DO NOTHING RETURNING value) \
      INSERT INTO lists SELECT $1, ARRAY[value] FROM new ON CONFLICT (key) DO UPDATE SET items = lists.items || excluded.items; \
      SELECT current_setting('synchronous_standby_names') $$; \
    CREATE PROCEDURE append_and_commit(bigint, bigint, INOUT standbys text) LANGUAGE plpgsql AS $$ \
      BEGIN standbys := append($1, $2); COMMIT; END $$";
/// The time after which a client interrupts its commit. It is much shorter than a lease.
const PATIENCE: Duration = Duration::from_millis(300);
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
/// The SQLSTATEs of internal errors, corrupt data, corrupt indexes and missing files. No fault excuses them.
const CORRUPT: [&str; 4] = ["XX000", "XX001", "XX002", "58P01"];
/// The clients of the mixed workload on each member: their scripts, and the pause between two scripts.
const MIXED: [(&[mixed::Script], Duration); 3] = [
    (mixed::ROWS, Duration::from_millis(100)),
    (mixed::TABLES, Duration::from_millis(700)),
    (mixed::LONG, Duration::from_millis(500)),
];
/// The time between two restartpoints of a standby. Without them, it would never start from a recent checkpoint.
const RESTARTPOINT_PAUSE: Duration = Duration::from_secs(2);
/// The sequence of random numbers for the scripts.
const SCRIPT: u64 = 21;

/// How a client interrupts a commit that is late.
#[derive(Clone, Copy, Debug)]
pub(super) enum Impatience {
    /// It sends cancel requests, as a driver's query timeout does.
    Cancels,
    /// It has set `statement_timeout`.
    TimesOut,
    /// It terminates the session from a new one, and repeats the statement there.
    Terminates,
}

impl Impatience {
    const ALL: [Self; 3] = [Self::Cancels, Self::TimesOut, Self::Terminates];

    /// Appends `value`, and returns the value of `synchronous_standby_names`.
    fn append(self, node: &Node, session: &mut Session, value: u64) -> Result<Rows, DemoError> {
        let arguments = format!("{}, {value}", key_of(value));
        let select = format!("SELECT append({arguments})");
        let timeout = if matches!(self, Self::TimesOut) { PATIENCE.as_millis() } else { 0 };
        session.query(&format!("SET statement_timeout = {timeout}"), RESPONSE_WITHIN)?;
        match self {
            Self::Cancels => session.query_cancelling(&select, PATIENCE, RESPONSE_WITHIN),
            Self::TimesOut => {
                session.query(&format!("CALL append_and_commit({arguments}, NULL)"), RESPONSE_WITHIN)
            }
            Self::Terminates => match session.query(&select, PATIENCE) {
                Err(unknown @ DemoError::Unknown { .. }) => {
                    *session = node.session()?;
                    let terminate = format!(
                        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE query = '{select}'"
                    );
                    session.query(&terminate, RESPONSE_WITHIN)?;
                    // A refusal of the retry says nothing about the first attempt.
                    session
                        .query(&select, RESPONSE_WITHIN)
                        .map_err(|error| if is_refusal(&error) { unknown } else { error })
                }
                response => response,
            },
        }
    }
}

fn is_refusal(error: &DemoError) -> bool {
    matches!(error, DemoError::Postgres { code: Some(code), .. } if code == READ_ONLY)
}

/// The conditions under which the workload runs.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Conditions {
    pub(super) few_buffers: bool,
    /// Whether the standbys compare each page that a short transaction has changed with the primary's.
    pub(super) wal_consistency_checking: bool,
    pub(super) archive: bool,
}

impl Conditions {
    /// Twelve consecutive seeds have every combination. Only storms restore a backup, so only they need an archive.
    pub(super) const fn of(seed: u64, has_storms: bool) -> Self {
        Self {
            few_buffers: seed % 2 == 1,
            wal_consistency_checking: seed.is_multiple_of(3),
            archive: has_storms && seed % 4 >= 2,
        }
    }
}

impl std::fmt::Display for Conditions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all = [
            (self.few_buffers, "few buffers"),
            (self.wal_consistency_checking, "wal_consistency_checking"),
            (self.archive, "archive"),
        ];
        all.iter().filter(|(applies, _)| *applies).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}

/// The state that all clients share.
#[derive(Default)]
pub(super) struct Workload {
    history: Mutex<History>,
    stop: AtomicBool,
    /// A client holds this lock in shared mode during each step.
    turn: RwLock<()>,
    scripts: AtomicU64,
    /// The number of late commits for each [`Impatience`].
    interrupted: [AtomicUsize; 3],
    corruption: OnceLock<String>,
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
    pub(super) fn start<'a>(
        &'a self,
        scope: &'a Scope<'a, '_>,
        nodes: &'a [Node],
        draws: Draws,
        conditions: Conditions,
    ) -> Running<'a> {
        let running = Running(self);
        for (member, node) in nodes.iter().enumerate().filter(|(_, node)| !node.is_witness()) {
            for _ in 0..WRITERS {
                scope.spawn(move || self.run(node, THINKS, |session| self.append(member, node, session)));
            }
            scope.spawn(move || self.run(node, THINKS, |session| self.read(session)));
            for (client, (scripts, pause)) in (0..).zip(MIXED) {
                let (draws, mut number) = (draws.keyed(SCRIPT, &[member as u64, client]), 0);
                let step = move |session: &mut Session| {
                    // The other clients would write hundreds of megabytes of page images.
                    if conditions.wal_consistency_checking && scripts == mixed::ROWS {
                        session.query("SET wal_consistency_checking = 'all'", RESPONSE_WITHIN)?;
                    }
                    number += 1;
                    let draw = draws.draw(number);
                    mixed::run(session, scripts[draw.below(scripts.len() as u64) as usize], draw.again())?;
                    self.scripts.fetch_add(1, Ordering::Relaxed);
                    Ok(())
                };
                scope.spawn(move || self.run(node, pause, step));
            }
            scope.spawn(move || self.force_restartpoints(node));
        }
        running
    }

    /// Waits until no client is in a transaction, and holds the clients until the result is dropped.
    pub(super) fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.turn.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of scripts that the mixed workload has completed.
    pub(super) fn scripts(&self) -> u64 {
        self.scripts.load(Ordering::Relaxed)
    }

    /// Returns the number of commits that were late, and were interrupted in this way.
    pub(super) fn interrupted(&self, how: Impatience) -> usize {
        self.interrupted[how as usize].load(Ordering::Relaxed)
    }

    /// Returns the first error of a client that indicates corrupt data.
    pub(super) fn corruption(&self) -> Option<&String> {
        self.corruption.get()
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Repeats `step` whenever the member is writable. After an error, which is what the faults are for, it connects again.
    fn run(&self, node: &Node, pause: Duration, mut step: impl FnMut(&mut Session) -> Result<(), DemoError>) {
        let runs = || !self.stop.load(Ordering::Relaxed);
        let mut serve = || -> Result<(), DemoError> {
            let mut session = node.session()?;
            while runs() && read_lists(&mut session, "LIMIT 0")?.is_none() {
                sleep(RETRY_PAUSE.max(pause));
            }
            while runs() {
                let turn = self.turn.read().unwrap_or_else(PoisonError::into_inner);
                step(&mut session)?;
                drop(turn);
                sleep(pause);
            }
            Ok(())
        };
        while runs()
            && let Err(error) = serve()
        {
            if matches!(&error, DemoError::Postgres { doing: "query", code: Some(code), .. } if CORRUPT.contains(&code.as_str()))
            {
                self.corruption.get_or_init(|| error.to_string());
            }
            sleep(RETRY_PAUSE.max(pause));
        }
    }

    fn force_restartpoints(&self, node: &Node) {
        while !self.stop.load(Ordering::Relaxed) {
            let _fails_during_faults =
                node.query("DO 'BEGIN IF pg_is_in_recovery() THEN CHECKPOINT; END IF; END'");
            sleep(RESTARTPOINT_PAUSE);
        }
    }

    fn append(&self, member: usize, node: &Node, session: &mut Session) -> Result<(), DemoError> {
        // The time is read while the history is locked, so that the appends are in the order of their times.
        let value = {
            let mut history = self.history();
            history.begin(member, Instant::now())
        };
        let (how, sent) = (Impatience::ALL[value as usize % Impatience::ALL.len()], Instant::now());
        let response = how.append(node, session, value);
        self.interrupted[how as usize].fetch_add(usize::from(sent.elapsed() >= PATIENCE), Ordering::Relaxed);
        let outcome = match &response {
            Ok(_) => Outcome::Acknowledged,
            Err(error) if is_refusal(error) => Outcome::Refused,
            Err(_) => Outcome::Unknown,
        };
        let mut history = self.history();
        history.end(value, outcome);
        if let Ok(rows) = &response {
            let has_one_copy = rows.iter().flatten().flatten().all(String::is_empty);
            history.commit(Commit { member, at: Instant::now(), has_one_copy });
        }
        response.map(drop)
    }

    fn read(&self, session: &mut Session) -> Result<(), DemoError> {
        for (key, values) in read_lists(session, "ORDER BY key DESC LIMIT 2")?.unwrap_or_default() {
            self.history().read(Read { key, values });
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
