//! A blocking connection to one PostgreSQL instance, with a deadline on every step. A session never retries. A missing response
//! means an unknown outcome, never a failure.

use super::error::{DemoError, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio_postgres::{AsyncMessage, Client, Connection, NoTls, SimpleQueryMessage, Socket, tls::NoTlsStream};

/// The rows of a result, each a list of columns as text. `None` is NULL.
pub type Rows = Vec<Vec<Option<String>>>;

/// An open connection. Must not be used inside an asynchronous runtime: it blocks.
pub struct Session {
    // This field is dropped first, so that the connection's task sees the client close.
    client: Client,
    runtime: Runtime,
    warnings: Arc<AtomicU32>,
    peer: String,
}

impl Session {
    /// Connects to `conninfo` with the timeout `within`. `peer` is the name used in errors.
    pub fn open(peer: &str, conninfo: &str, within: Duration) -> Result<Self> {
        let runtime = new_runtime()?;
        let (client, connection) = connect(&runtime, peer, conninfo, within)?;
        let warnings = Arc::new(AtomicU32::new(0));
        runtime.spawn(drive(connection, Arc::clone(&warnings)));
        Ok(Self { client, runtime, warnings, peer: peer.to_owned() })
    }

    /// Runs `sql` and returns its rows.
    ///
    /// # Errors
    /// Returns an error if PostgreSQL refuses the statement, the connection breaks, or `within` passes. After a timeout, the
    /// outcome is unknown and the session must not be used again.
    pub fn query(&mut self, sql: &str, within: Duration) -> Result<Rows> {
        self.await_rows(self.client.simple_query(sql), within)
    }

    /// Like [`Self::query`], but sends a cancel request after each `patience` without a response.
    pub fn query_cancelling(&mut self, sql: &str, patience: Duration, within: Duration) -> Result<Rows> {
        let cancel = async {
            loop {
                tokio::time::sleep(patience).await;
                let _fails_like_the_query = self.client.cancel_token().cancel_query(NoTls).await;
            }
        };
        let response = async {
            tokio::select! {
                response = self.client.simple_query(sql) => response,
                never = cancel => never,
            }
        };
        self.await_rows(response, within)
    }

    fn await_rows(
        &self,
        response: impl Future<Output = std::result::Result<Vec<SimpleQueryMessage>, tokio_postgres::Error>>,
        within: Duration,
    ) -> Result<Rows> {
        match self.runtime.block_on(async { tokio::time::timeout(within, response).await }) {
            Ok(Ok(messages)) => Ok(messages.iter().filter_map(row).collect()),
            Ok(Err(error)) => Err(postgres_error(&self.peer, "query", &error)),
            Err(_elapsed) => Err(unknown(&self.peer, "query", within)),
        }
    }

    /// Returns how many warnings PostgreSQL has sent. A commit with a warning may not have been replicated, so it does not
    /// count as acknowledged.
    pub fn warnings(&self) -> u32 {
        self.warnings.load(Ordering::Relaxed)
    }
}

/// Connections that stay idle. They share one runtime, so that each needs only one file descriptor.
pub(super) struct IdleSessions {
    _open: Vec<(Client, Link)>,
    _runtime: Runtime,
}

impl IdleSessions {
    /// Opens `count` connections, each with the timeout `within`.
    pub(super) fn open(peer: &str, conninfo: &str, count: u16, within: Duration) -> Result<Self> {
        let limit = getrlimit(Resource::Nofile);
        if limit.current.is_some_and(|files| files < 2 * u64::from(count)) {
            setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).map_err(|errno| {
                DemoError::State(format!("could not raise the limit on open files: {errno}"))
            })?;
        }
        let runtime = new_runtime()?;
        let open = (0..count).map(|_| connect(&runtime, peer, conninfo, within)).collect::<Result<_>>()?;
        Ok(Self { _open: open, _runtime: runtime })
    }
}

type Link = Connection<Socket, NoTlsStream>;

fn new_runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| DemoError::State(format!("could not start the async runtime: {e}")))
}

fn connect(runtime: &Runtime, peer: &str, conninfo: &str, within: Duration) -> Result<(Client, Link)> {
    match runtime
        .block_on(async { tokio::time::timeout(within, tokio_postgres::connect(conninfo, NoTls)).await })
    {
        Ok(Ok(both)) => Ok(both),
        Ok(Err(error)) => Err(postgres_error(peer, "connect", &error)),
        Err(_elapsed) => Err(unknown(peer, "connect", within)),
    }
}

async fn drive(mut connection: Link, warnings: Arc<AtomicU32>) {
    // If the connection ends, the pending query fails and reports the error.
    while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
        if let AsyncMessage::Notice(notice) = message
            && notice.severity() == "WARNING"
        {
            warnings.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn row(message: &SimpleQueryMessage) -> Option<Vec<Option<String>>> {
    let SimpleQueryMessage::Row(row) = message else { return None };
    // The library does not expose the bytes of a value that is not UTF-8.
    Some(
        (0..row.len())
            .map(|column| row.try_get(column).unwrap_or(Some("\u{fffd}")).map(str::to_owned))
            .collect(),
    )
}

fn postgres_error(node: &str, doing: &'static str, error: &tokio_postgres::Error) -> DemoError {
    let code = error.code().map(|state| state.code().to_owned());
    let message = match error.as_db_error() {
        Some(answer) => answer.message().to_owned(),
        None => match std::error::Error::source(error) {
            Some(source) => format!("{error}: {source}"),
            None => error.to_string(),
        },
    };
    DemoError::Postgres { node: node.to_owned(), doing, message, code }
}

fn unknown(node: &str, doing: &'static str, within: Duration) -> DemoError {
    DemoError::Unknown { node: node.to_owned(), doing, within_ms: within.as_millis() }
}
