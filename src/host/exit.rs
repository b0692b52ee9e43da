//! The exit codes of all subcommands, which scripts can rely on.
//!
//! A code never changes its meaning. New codes get unused numbers.

use pgfo_log::analysis::Verdict;
use pgfo_postgres::rejoin::RejoinError;
use pgfo_set_up::instance::NoLogin;
use pgfo_system::control::ClientError;
use pgfo_system::journal::{self, Priority};
use std::io::{self, ErrorKind};
use std::process::ExitCode;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded, the cluster is healthy, or the replay is identical.
    Ok = 0,
    /// The command completed and found a problem: the cluster is degraded, a replay diverged, or an invariant was violated.
    Degraded = 1,
    /// The command line or the configuration is invalid. Retrying will not help.
    Usage = 2,
    /// The event log is unreadable from the reported record on.
    Unreadable = 3,
    /// A replay diverged, but the log was recorded by another core revision.
    OtherRevision = 4,
    /// The request was refused for the reported reason. Nothing was changed.
    Refused = 5,
    /// The operation timed out, and may or may not have taken effect. Check the state before retrying.
    Unknown = 6,
    /// The daemon, a peer or PostgreSQL did not answer; nothing was changed.
    Unreachable = 7,
    /// An assertion failed, a role was lost, or a resource such as a port or disk space was unavailable. Retrying is
    /// appropriate.
    Internal = 70,
    /// A second signal forced an exit without a clean shutdown.
    Forced = 130,
    /// `pgfo guard --install` failed.
    NotInstalled = 255,
}

impl Exit {
    /// `pgfo status`: there is no primary. Since the first release, this code has been the same as that of an invalid command
    /// line.
    pub const NO_PRIMARY: Self = Self::Usage;

    /// All codes, in ascending order.
    pub const ALL: [Self; 11] = [
        Self::Ok,
        Self::Degraded,
        Self::Usage,
        Self::Unreadable,
        Self::OtherRevision,
        Self::Refused,
        Self::Unknown,
        Self::Unreachable,
        Self::Internal,
        Self::Forced,
        Self::NotInstalled,
    ];

    /// Returns the numeric exit code.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Converts the numeric exit code of another pgfo process.
    pub fn of_code(code: u8) -> Self {
        Self::ALL.into_iter().find(|exit| exit.code() == code).unwrap_or(Self::Internal)
    }

    /// Returns the exit code for a command that failed with an error. A full disk is not a usage error.
    pub fn of(error: &anyhow::Error) -> Self {
        let is_full = |error: &io::Error| {
            matches!(
                error.kind(),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge
            )
        };
        match error.chain().filter_map(|cause| cause.downcast_ref()).any(is_full) {
            true => Self::Internal,
            false => Self::Usage,
        }
    }
}

impl From<Verdict> for Exit {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Identical | Verdict::NotDerived => Self::Ok,
            Verdict::Diverged => Self::Degraded,
            Verdict::DivergedFromOtherRevision => Self::OtherRevision,
            Verdict::Unreadable => Self::Unreadable,
        }
    }
}

/// The reason why a command stopped, and its exit code.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The exit code: [`Exit::Usage`], or a more specific code such as that of an unreadable log.
    pub exit: Exit,
    /// The reason, with the remedy.
    pub why: String,
}

impl Refusal {
    /// Creates a refusal that means that nothing was changed.
    pub fn refused(why: impl Into<String>) -> Self {
        Self { exit: Exit::Refused, why: why.into() }
    }

    /// Prints the reason and returns the exit code.
    pub fn report(&self) -> Exit {
        journal::report(Priority::Error, format_args!("pgfo: {}", self.why));
        self.exit
    }
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self { exit: Exit::Usage, why }
    }
}

impl From<&ClientError> for Refusal {
    fn from(why: &ClientError) -> Self {
        Self { exit: why.into(), why: why.to_string() }
    }
}

/// Converts the error of a command that failed.
impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        let exit = if error.is::<NoLogin>() { Exit::Refused } else { Exit::Internal };
        Self { exit, why: format!("{error:#}") }
    }
}

impl From<RejoinError> for Refusal {
    fn from(error: RejoinError) -> Self {
        let exit = match error {
            RejoinError::Refused(_) => Exit::Refused,
            RejoinError::Unreachable(_) => Exit::Unreachable,
            RejoinError::Failed(_) => Exit::Internal,
        };
        Self { exit, why: error.to_string() }
    }
}

impl From<&ClientError> for Exit {
    fn from(why: &ClientError) -> Self {
        match why {
            ClientError::Refused(refused) if refused.code == "unknown-member" => Self::Usage,
            ClientError::Refused(refused) if refused.code == "unknown-outcome" => Self::Unknown,
            ClientError::Refused(_) => Self::Refused,
            ClientError::Unknown { .. } | ClientError::Sink(_) | ClientError::Reply(_) => Self::Unknown,
            ClientError::NotRunning { .. } | ClientError::Forbidden { .. } | ClientError::Stuck { .. } => {
                Self::Unreachable
            }
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_a_promise() {
        let codes: Vec<u8> = Exit::ALL.iter().map(|exit| exit.code()).collect();
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6, 7, 70, 130, 255]);
    }

    #[test]
    fn a_full_disk_is_no_wrong_usage() {
        let full = anyhow::Error::from(io::Error::from(ErrorKind::StorageFull)).context("writing");
        assert_eq!(Exit::of(&full), Exit::Internal);
        assert_eq!(Exit::of(&anyhow::anyhow!("no such file")), Exit::Usage);
    }
}
