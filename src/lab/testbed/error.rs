//! The errors that can occur while a temporary cluster is created or observed. Every message names the location and the remedy.

use super::wait::Deadline;
use pgfo_postgres::MAJOR_MIN;
use std::path::{Path, PathBuf};

/// The result type of this module.
pub type Result<T, E = DemoError> = std::result::Result<T, E>;

/// A temporary cluster could not be created, controlled or observed.
#[derive(thiserror::Error)]
pub enum DemoError {
    /// No directory with all of PostgreSQL's programs was found.
    #[error(
        "could not find the programs of PostgreSQL {MAJOR_MIN} or later (searched {searched}); install the server package (Debian: apt-get \
         install postgresql) or specify the directory with --postgres-bin or PGFO_POSTGRES_BIN"
    )]
    PostgresMissing {
        /// The directories that were searched, as text.
        searched: String,
    },
    /// An operating system call failed.
    #[error("could not {doing} {}: {source}", path.display())]
    Io {
        /// The verb, as in "create".
        doing: &'static str,
        /// The path that the operation was applied to.
        path: PathBuf,
        source: std::io::Error,
    },
    /// The user to run PostgreSQL as does not exist.
    #[error(
        "user {user:?} does not exist, and PostgreSQL cannot run as root; create the user or run pgfo as an unprivileged user"
    )]
    NoSuchUser {
        /// The name that was looked up.
        user: String,
    },
    /// The path of the temporary directory is too long for a Unix socket path below it.
    #[error("the path {} is {bytes} bytes long, too long for the sockets below it (at most {bytes_max}); set TMPDIR to a shorter path", path.display())]
    PathTooLong {
        path: PathBuf,
        /// The path's length in bytes.
        bytes: usize,
        /// The maximum length that leaves room for a socket.
        bytes_max: usize,
    },
    /// Every block of ports is taken.
    #[error("no free block of {ports} loopback ports between {from} and {to}; stop other clusters first")]
    NoPorts {
        /// The number of consecutive ports needed.
        ports: u16,
        /// The first port that was tried.
        from: u16,
        to: u16,
    },
    /// A program exited with a failure status.
    #[error("{program} failed ({status}): {output}")]
    Program {
        program: String,
        status: std::process::ExitStatus,
        /// The last part of the program's output.
        output: String,
    },
    /// PostgreSQL refused a statement or a connection.
    #[error("{node}: {doing}: {message}")]
    Postgres {
        /// The node's name or address.
        node: String,
        doing: &'static str,
        message: String,
        /// The five-character SQLSTATE code, if PostgreSQL responded.
        code: Option<String>,
    },
    /// There was no response in time. The operation may or may not have succeeded.
    #[error("{node}: {doing}: no response within {within_ms} ms, outcome unknown")]
    Unknown {
        /// The node's name or address.
        node: String,
        doing: &'static str,
        /// The deadline in milliseconds.
        within_ms: u128,
    },
    /// An expected condition did not occur in time.
    #[error("timed out after {within_ms} ms waiting for {what}; last seen: {last_seen}\n{evidence}")]
    TimedOut {
        what: String,
        /// The time waited, in milliseconds.
        within_ms: u128,
        last_seen: String,
        /// The last lines of the nodes' logs.
        evidence: String,
    },
    /// A member has wrong data. Each entry describes one difference.
    #[error("the contents are wrong:\n{}", .0.join("\n"))]
    Contents(Vec<String>),
    /// The cluster is not in the state that the request needs.
    #[error("{0}")]
    State(String),
}

/// Same as `Display`, so that the quoted logs stay readable when a test unwraps the error.
impl std::fmt::Debug for DemoError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl DemoError {
    pub(crate) fn io(doing: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_path_buf();
        move |source| Self::Io { doing, path, source }
    }

    /// `last_seen` is the state that was seen instead, and `evidence` is the last lines of the logs.
    pub(super) fn timed_out(
        what: impl Into<String>,
        deadline: Deadline,
        last_seen: String,
        evidence: String,
    ) -> Self {
        Self::TimedOut { what: what.into(), within_ms: deadline.elapsed().as_millis(), last_seen, evidence }
    }
}
