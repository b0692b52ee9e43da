//! The result of a probe as data: small, serializable, and without text that could contain a secret. New variants and fields
//! are appended at the end only. This module must never interpret the data (D1, D2).

use pgfo_events::{Lsn, SystemId, Timeline};
use serde::{Deserialize, Serialize};

/// A PostgreSQL instance's response to one probe, or the way in which the probe failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
pub enum ProbeOutcome {
    /// The server answered the full probe query.
    #[display("answered, {}in recovery", if _0.in_recovery { "" } else { "not " })]
    Answered(Box<Answer>),
    /// The connection was refused, or the socket file does not exist.
    #[display("connection refused")]
    Refused,
    #[display("connection reset")]
    Reset,
    /// The probe timed out.
    #[display("timed out in step {step}")]
    TimedOut {
        /// The step that was in progress.
        step: Step,
    },
    /// There is no route to the host, the name is unknown, or the network is unreachable.
    #[display("unreachable")]
    Unreachable,
    /// The connection was closed without an error message.
    #[display("connection closed")]
    Closed,
    /// SQLSTATE 53300: the server is alive, but all connection slots are in use.
    #[display("too many clients")]
    TooManyClients,
    /// The server is alive, but rejects this user or requires a password that this member does not have.
    #[display("authentication failed")]
    AuthenticationFailed,
    /// SQLSTATE 57P03: the server is alive, and is starting up or in crash recovery.
    #[display("starting up")]
    StartingUp,
    /// The server is alive and is shutting down. A session that an administrator terminated gets the same result.
    #[display("shutting down")]
    ShuttingDown,
    /// The peer responded, but TLS negotiation failed.
    #[display("TLS failed")]
    TlsFailed,
    /// The server is alive and returned another error.
    #[display("server error {_0}")]
    OtherServerError(SqlState),
    /// This member could not send the probe, for example because it had no free file descriptor or no address for the server.
    /// The result says nothing about the server (I3).
    #[display("probe could not be sent")]
    NotAsked,
}

/// The step of a probe or an operation that a deadline interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Step {
    /// Establishing the TCP or Unix connection.
    Connect,
    Tls,
    Authenticate,
    Query,
}

/// A five-character SQLSTATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{}", std::str::from_utf8(_0).unwrap_or("?????"))]
pub struct SqlState(pub [u8; 5]);

impl SqlState {
    /// Returns the SQLSTATE of `code`, or `XX000` (internal error) if it does not have five ASCII characters.
    pub fn from_code(code: &str) -> Self {
        match <[u8; 5]>::try_from(code.as_bytes()) {
            Ok(bytes) if code.is_ascii() => Self(bytes),
            _ => Self(*b"XX000"),
        }
    }
}

/// The start time of a postmaster, in microseconds since 1970-01-01 UTC on its own wall clock. The value identifies one run of
/// a postmaster and is compared only for equality.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PostmasterStart(pub i64);

/// The answer to the full probe query. LSNs are byte positions in the WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub system_id: SystemId,
    /// Whether the server is in recovery, and therefore not a primary (D1).
    pub in_recovery: bool,
    /// On a primary, the timeline that it writes. The value comes from the WAL file name, because the control file lags behind
    /// a promotion. In recovery, the WAL receiver's timeline, if there is a receiver. Without one, the daemon reads its own
    /// standby's timeline from `pg_wal`.
    pub timeline: Option<Timeline>,
    /// Where the record of the last checkpoint or restartpoint begins. It was read before the other positions.
    #[serde(skip)]
    pub checkpoint_lsn: Option<Lsn>,
    /// The timeline of the last checkpoint: a lower bound that may lag behind.
    pub checkpoint_timeline: Timeline,
    /// In recovery, the timeline of the minimum recovery point: a tighter lower bound.
    pub recovery_end_timeline: Option<Timeline>,
    /// On a primary, the end of the flushed WAL.
    pub write_lsn: Option<Lsn>,
    /// In recovery, the end of the WAL that was received and flushed. After a restart the value is empty, or the start of the
    /// segment, until the WAL receiver has run (E4).
    pub receive_lsn: Option<Lsn>,
    /// In recovery, the end of the replayed WAL.
    pub replay_lsn: Option<Lsn>,
    /// Whether replay is paused, or a pause has been requested.
    pub replay_paused: bool,
    /// The WAL receiver, if PostgreSQL shows one.
    pub receiver: Option<WalReceiver>,
    /// The wait event of the startup process.
    pub startup_wait: StartupWait,
    pub postmaster_start: PostmasterStart,
    /// Whether `primary_conninfo` is empty, or `None` if this role may not read the setting.
    pub primary_conninfo_empty: Option<bool>,
    /// Whether `restore_command` is empty, or `None` if this role may not read the setting.
    pub restore_command_empty: Option<bool>,
    /// `synchronous_standby_names` as this session sees it.
    pub synchronous_standby_names: String,
    /// The number of connected WAL senders.
    pub standbys: u32,
    /// The PID of the backend that answered, in the backend's own PID namespace. In another namespace the number belongs to a
    /// different process.
    pub backend_pid: i32,
}

/// The WAL receiver of a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalReceiver {
    /// The receiver's state. `Streaming` alone proves nothing, because a standby that is past the fork reports it too.
    pub status: ReceiverStatus,
    pub received_tli: Option<Timeline>,
    /// The host that the receiver is connected to, as PostgreSQL shows it.
    pub sender_host: Option<String>,
    /// The port that the receiver is connected to.
    pub sender_port: Option<u16>,
    /// The sender's end of WAL as of its last message.
    pub sender_lsn: Option<Lsn>,
    pub pid: i32,
    /// Whether the sender streams to this receiver: either a message has arrived, or the receiver is waiting for one, which it
    /// does only after the sender has accepted the request.
    pub heard: bool,
}

impl WalReceiver {
    /// Returns whether the receiver gets WAL. PostgreSQL reports "streaming" as soon as the receiver has connected, even if the
    /// sender is about to refuse, for example because a replication slot is missing.
    pub fn streams(&self) -> bool {
        self.status == ReceiverStatus::Streaming && self.heard
    }
}

/// The state of a WAL receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReceiverStatus {
    /// `streaming`.
    Streaming,
    /// `waiting`: the receiver is at the end of a timeline and waits for instructions.
    Waiting,
    /// Starting, restarting, stopping, or not visible to this role.
    Other,
}

/// The wait event of a standby's startup process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartupWait {
    /// There is no startup process, or this role may not see it.
    NotVisible,
    /// The process is not waiting: it is replaying WAL.
    Busy,
    /// `RecoveryWalStream`: all local WAL is replayed, and more is expected from the receiver.
    WalStream,
    /// `RecoveryRetrieveRetryInterval`: all local WAL is replayed, and no receiver is running or starting.
    RetrieveRetryInterval,
    /// `RecoveryPause`.
    Paused,
    /// `RecoveryApplyDelay`: the next commit is not due yet, because of `recovery_min_apply_delay`.
    ApplyDelay,
    /// Anything else, such as I/O or a conflict with a query.
    Other,
}

impl StartupWait {
    /// Converts the wait event of a startup process. `None` means that the process is not waiting.
    pub fn from_event(event: Option<&str>) -> Self {
        match event {
            None => Self::Busy,
            Some("RecoveryWalStream") => Self::WalStream,
            Some("RecoveryRetrieveRetryInterval") => Self::RetrieveRetryInterval,
            Some("RecoveryPause") => Self::Paused,
            Some("RecoveryApplyDelay") => Self::ApplyDelay,
            Some(_) => Self::Other,
        }
    }

    /// Returns whether replay has reached the end of the local WAL (E4).
    pub const fn has_replayed_local_wal(self) -> bool {
        matches!(self, Self::WalStream | Self::RetrieveRetryInterval)
    }
}
