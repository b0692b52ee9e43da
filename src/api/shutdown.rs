//! The preparation and the progress of a planned shutdown, for a switchover or a restart.

use super::call::{Access, Call};
use super::words::words;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How long a daemon holds back its reply to [`PrepareShutdown`] while the checkpoints run.
pub const PREPARATION_REPLY_MAX: Duration = Duration::from_secs(1);

words! {
    ShutdownStep {
        /// The successor loads the primary's hot blocks.
        Warming = "warming",
        Checkpoint = "checkpoint",
        /// The receivers of WAL are catching up.
        CatchUp = "catch-up",
        /// Clients are disconnected during this step.
        Shutdown = "shutdown",
    }
}

/// A step of a planned shutdown that has lasted for at least a second.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShutdownProgress {
    pub member: String,
    pub step: ShutdownStep,
    pub elapsed_s: u64,
    /// What a checkpoint has written, or what the receivers have caught up.
    pub done_bytes: Option<u64>,
    /// The estimated remaining time. For a checkpoint, it is an upper bound.
    pub left_s: Option<u64>,
}

impl fmt::Display for ShutdownProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, bound) = match self.step {
            ShutdownStep::Warming => ("is getting the primary's hot data into memory", "about"),
            ShutdownStep::Checkpoint => ("is writing a checkpoint to shorten its shutdown", "at most"),
            ShutdownStep::CatchUp => ("is waiting for the receivers of its WAL to catch up", "about"),
            ShutdownStep::Shutdown => ("is shutting down", "about"),
        };
        let done = self.done_bytes.map_or_else(String::new, |bytes| format!("{} MB in ", bytes >> 20));
        write!(f, "PostgreSQL on {} {what}: {done}{} s so far", self.member, self.elapsed_s)?;
        self.left_s.map_or(Ok(()), |left| write!(f, ", {bound} {left} s left"))
    }
}

/// How long clients would be disconnected by a shutdown now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageEstimate {
    /// The duration of the last checkpoint. The shutdown has to write about as much.
    pub checkpoint_ms: u64,
    pub sessions: u64,
    pub switchover_ms: u64,
    pub restart_ms: u64,
}

/// Makes a member run checkpoints until another one would not shorten its shutdown. The caller repeats the call while they run.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrepareShutdown {
    /// The time since the caller's first call. Checkpoints that have ended since then are not repeated.
    pub waiting_ms: u64,
}

impl Call for PrepareShutdown {
    const NAME: &'static str = "prepare-shutdown";
    const ACCESS: Access = Access::OpenChange;
    type Reply = Preparation;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preparation {
    Running,
    Done(OutageEstimate),
    /// PostgreSQL has refused the checkpoint, or has no room for it, so the shutdown writes all dirty buffers.
    Refused(String),
    /// The checkpoint has not ended, and a shutdown would probably hang too.
    Stalled(String),
    /// PostgreSQL has ended the session during the checkpoint, so it has probably crashed.
    Interrupted(String),
}

/// Asks a member about its current or last planned shutdown.
#[derive(Debug, Serialize, Deserialize)]
pub struct DescribeShutdown {}

impl Call for DescribeShutdown {
    const NAME: &'static str = "describe-shutdown";
    const ACCESS: Access = Access::Open;
    type Reply = ShutdownSeen;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ShutdownSeen {
    pub progress: Option<ShutdownProgress>,
    /// Why the last shutdown was forced.
    pub forced: Option<String>,
}
