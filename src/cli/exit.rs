//! Exit codes of every subcommand: what a script may rely on.
//!
//! A code never changes its meaning; new ones are added at free numbers.

use crate::analysis::Verdict;
use crate::control::ClientError;
use std::io::{self, ErrorKind};
use std::process::ExitCode;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done; healthy; identical.
    Ok = 0,
    /// Done, and what was looked at is not well: the cluster is degraded, a replay diverged, an invariant
    /// was violated.
    Degraded = 1,
    /// The command line or the configuration is wrong; starting again will not help.
    Usage = 2,
    /// The evidence cannot be read, from a named record on.
    Unreadable = 3,
    /// A replay diverged, but the log was recorded by another core revision.
    OtherRevision = 4,
    /// Refused by a rule, which is named; nothing was changed.
    Refused = 5,
    /// The operation ran into its deadline: it may have happened or not. Look before trying again.
    Unknown = 6,
    /// The daemon, a peer or PostgreSQL did not answer; nothing was changed.
    Unreachable = 7,
    /// An assertion failed, a role was lost, or what a command needs was not there, such as a port or room on a disk.
    /// Starting again is right.
    Internal = 70,
    /// Ended by a second signal, without waiting for an orderly end.
    Forced = 130,
    /// `pgfo guard --install` failed. systemd takes any other code of an `ExecCondition=` for a unit that is not to run.
    NotInstalled = 255,
}

impl Exit {
    /// `pgfo status`: there is no primary. It shares its number with a wrong command line since the first release.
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

    /// Returns the number that the process ends with.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// Returns the code of a number that another process of pgfo ended with.
    pub fn of_code(code: u8) -> Self {
        Self::ALL.into_iter().find(|exit| exit.code() == code).unwrap_or(Self::Internal)
    }

    /// Returns how a command ends that could not go on: a full disk is no mistake of the command line.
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
            Verdict::Identical => Self::Ok,
            Verdict::Diverged => Self::Degraded,
            Verdict::DivergedFromOtherRevision => Self::OtherRevision,
            Verdict::Unreadable => Self::Unreadable,
        }
    }
}

/// Why a command has no answer, and how it ends.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// [`Exit::Usage`], or what is wrong with the logs that were asked.
    pub exit: Exit,
    /// The reason, with the remedy.
    pub why: String,
}

impl Refusal {
    /// One by a rule: nothing was changed.
    pub(crate) fn refused(why: impl Into<String>) -> Self {
        Self { exit: Exit::Refused, why: why.into() }
    }

    /// Says it, and returns how the command ends.
    pub(crate) fn told(&self) -> Exit {
        anstream::eprintln!("pgfo: {}", self.why);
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

/// A command that could not go on.
impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        Self { exit: Exit::Internal, why: format!("{error:#}") }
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

    #[test]
    fn wrong_usage_is_what_clap_says() {
        let error = clap::Command::new("pgfo").try_get_matches_from(["pgfo", "--no-such"]).unwrap_err();
        assert_eq!(error.exit_code(), i32::from(Exit::Usage.code()));
    }
}
