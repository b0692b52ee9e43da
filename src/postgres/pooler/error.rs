//! The errors of a pooler. Each kind is separate, because each has a different remedy. An unknown outcome must never be treated
//! as a refusal.

use crate::{LinkError, ProbeOutcome};

/// Why a pooler did not carry out a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Trouble {
    /// The pooler's host is unreachable, or its name cannot be resolved.
    #[error("could not connect: {0}")]
    Unreachable(String),
    /// The pooler's host refused the connection.
    #[error("not accepting connections: {0}")]
    Refused(String),
    #[error("could not log in: {0}")]
    Login(String),
    #[error("no response in time: {0}")]
    TimedOut(String),
    /// The connection was lost, or the command timed out, before the pooler reported the result.
    #[error("the outcome of the command is unknown: {0}")]
    Unknown(String),
    /// The pooler rejected the command.
    #[error("request failed: {0}")]
    Declined(String),
    /// The pooler points at another server, although pgfo told it to load this member's file.
    #[error("{0}")]
    Elsewhere(String),
    /// Like `Elsewhere`, for a file that lacks one of the cluster's databases.
    #[error("{file} does not define database {database}")]
    LacksDatabase { file: String, database: String },
    /// This many clients are still active on connections to the former primary, which does not close them.
    #[error("{0} connections are still waiting for the former primary")]
    LeftBehind(usize),
    /// Connections to the address reach different processes, so a command reaches only one of them.
    #[error("several processes share this address (so_reuseport), and a command reaches only one of them")]
    SeveralProcesses,
    /// This member's lease has expired. The next primary continues the action.
    #[error("this member's lease has expired")]
    NotLeading,
}

impl Trouble {
    /// Classifies a failed login.
    pub(super) fn of_login(error: &LinkError) -> Self {
        let why = error.detail.clone();
        match error.outcome {
            ProbeOutcome::Refused => Self::Refused(why),
            ProbeOutcome::TimedOut { .. } => Self::TimedOut(why),
            ProbeOutcome::AuthenticationFailed | ProbeOutcome::TlsFailed => Self::Login(why),
            // PgBouncer uses one SQLSTATE for nearly every error. It reports a user that is not in `admin_users` as "not
            // allowed".
            ProbeOutcome::OtherServerError(_) | ProbeOutcome::TooManyClients => {
                let login = ["authentication failed", "not allowed", "no such user"];
                if login.iter().any(|words| why.contains(words)) {
                    Self::Login(why)
                } else {
                    Self::Declined(why)
                }
            }
            _ => Self::Unreachable(why),
        }
    }

    /// Classifies a failed command. `changes` is true if the command changes the pooler's state.
    pub(super) fn of_command(error: &LinkError, changes: bool) -> Self {
        let why = error.detail.clone();
        match error.outcome {
            ProbeOutcome::OtherServerError(_) | ProbeOutcome::AuthenticationFailed => Self::Declined(why),
            _ if changes => Self::Unknown(why),
            ProbeOutcome::TimedOut { .. } => Self::TimedOut(why),
            _ => Self::Unreachable(why),
        }
    }

    /// Returns whether the console connection is unusable, or still owes a response that would be mistaken for the response to
    /// the next command.
    pub const fn is_deaf(&self) -> bool {
        !matches!(
            self,
            Self::Declined(_)
                | Self::Elsewhere(_)
                | Self::LacksDatabase { .. }
                | Self::LeftBehind(_)
                | Self::NotLeading
        )
    }

    /// Returns whether the pooler does not respond at all.
    pub const fn is_down(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Refused(_) | Self::TimedOut(_) | Self::Unknown(_))
    }

    /// Returns the machine-readable kind.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "unreachable",
            Self::Refused(_) => "refused",
            Self::Login(_) => "login failed",
            Self::TimedOut(_) => "timed out",
            Self::Unknown(_) => "unknown",
            Self::Declined(_) => "declined",
            Self::Elsewhere(_) | Self::LacksDatabase { .. } => "leads elsewhere",
            Self::LeftBehind(_) => "clients left behind",
            Self::SeveralProcesses => "several processes",
            Self::NotLeading => "not leading",
        }
    }

    /// Returns the remedy for the operator.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::Unreachable(_) | Self::TimedOut(_) | Self::Unknown(_) => {
                "check PgBouncer's host and the network; pgfo keeps trying"
            }
            Self::Refused(_) => "start PgBouncer on that host, or correct address in [[pooler]]",
            Self::Login(_) => {
                "add pgfo's user to PgBouncer's admin_users and auth_file, with the password of the database role; \
                 or add another password for database pgbouncer to ~/.pgpass on this host"
            }
            Self::Declined(_) => "see PgBouncer's log for details",
            Self::Elsewhere(_) | Self::LacksDatabase { .. } => {
                "make sure that PgBouncer can read the file and that the file has the same host and port as conninfo \
                 in [[member]], then run RELOAD; databases in [[pooler]] selects which databases are checked"
            }
            Self::LeftBehind(_) => {
                "restart PgBouncer if these clients cannot wait; set tcp_keepidle, tcp_keepintvl and \
                 tcp_user_timeout so that PgBouncer closes such connections itself"
            }
            Self::SeveralProcesses => {
                "run one process, or add an IP address of its own to listen_addr of each process, and write one \
                 [[pooler]] section for each of these addresses"
            }
            Self::NotLeading => "the current primary takes over this task",
        }
    }
}
