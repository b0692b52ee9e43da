//! The options and the state that a client's writer and prober threads share.

use super::error::{DemoError, Result};
use super::ledger::{Ack, AckKey, Ledger};
use super::session::Session;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How a client behaves.
#[derive(Clone, Copy, Debug)]
pub struct ClientOptions {
    /// The time between two INSERTs of the main client, provided that each completes in time.
    pub interval: Duration,
    /// The connection timeout for each host of the list, like libpq's `connect_timeout`. The default is the smallest value that
    /// libpq allows.
    pub connect_within: Duration,
    /// The timeout for each INSERT. After it, the outcome is unknown and the connection is closed.
    pub statement_within: Duration,
    /// How often each node's prober polls. This is the resolution with which the service outage is measured.
    pub probe_interval: Duration,
    /// The number of additional clients, each of which writes ten times per second.
    pub more: u16,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            interval: Duration::from_millis(5),
            connect_within: Duration::from_secs(2),
            statement_within: Duration::from_secs(1),
            probe_interval: Duration::from_millis(20),
            more: 0,
        }
    }
}

/// The state that the writer and prober threads share.
#[derive(Debug)]
pub(super) struct ClientShared {
    pub(super) options: ClientOptions,
    pub(super) stop: AtomicBool,
    pub(super) ledger: Mutex<Ledger>,
    pub(super) last_error: Mutex<String>,
}

impl ClientShared {
    pub(super) fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Writes one row. A commit that was acknowledged without a warning is added to the ledger.
    pub(super) fn insert(&self, session: &mut Session, key: AckKey, port: u16) -> Result<()> {
        let warnings = session.warnings();
        let sent = Instant::now();
        let sql = format!("INSERT INTO pgfo_demo_writes VALUES ({}, {})", key.writer, key.id);
        session.query(&sql, self.options.statement_within)?;
        let acked = Instant::now();
        if session.warnings() == warnings {
            self.ledger().push(Ack { key, port, sent, acked });
        }
        Ok(())
    }

    pub(super) fn note(&self, error: &DemoError) {
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = error.to_string();
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
