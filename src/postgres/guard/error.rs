//! The errors of a guard, on either side of its socket.

use super::frame::FrameError;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// A guard could not be started, or a request to it failed.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// Another guard holds the data directory or the run directory.
    #[error(
        "another guard is already running for {path}; use that guard, or stop its daemon and then the guard"
    )]
    AlreadyServed {
        /// The directory that is held.
        path: PathBuf,
    },
    /// The guard runs neither as root nor as the owner of the data directory, so it could not see PostgreSQL's processes.
    #[error(
        "the guard must run as the owner of {data_dir} or as root: otherwise it cannot see PostgreSQL's processes"
    )]
    NotOwner { data_dir: PathBuf },
    #[error("cannot {what}: {source}")]
    System {
        /// The operation that failed, including its path.
        what: String,
        source: io::Error,
    },
    /// No reply arrived before the timeout. The guard may or may not have accepted the request.
    #[error("the guard did not respond within {within:?}; it may or may not have accepted the request")]
    Unknown { within: Duration },
    /// The connection closed. The guard may or may not have accepted a pending request.
    #[error("the connection to the guard was closed: {why}")]
    Disconnected { why: String },
    /// Too many requests are waiting for a reply.
    #[error("{waiting} requests are already waiting for the guard")]
    Busy { waiting: usize },
    /// The request does not fit into a frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The guard process reported why it cannot run, or exited without a message.
    #[error("the guard process did not start: {why}")]
    NotStarted { why: String },
}

impl GuardError {
    /// Returns a function that wraps an I/O error with the operation that failed.
    pub(super) fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::System { what, source }
    }
}
