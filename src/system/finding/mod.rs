//! Findings: the problems that a member detects while it runs, and reports to all members.
//!
//! A producer creates a [`Finding`] of a [`Check`], and writes it to [`Findings`]. The event log, the other members and the view
//! hold it as a [`ReadinessFinding`], from which [`Check::of`] recovers the check.

mod checks;
pub mod fixed_words;
mod registry;

pub use checks::{Check, Effect, Severity};
pub use registry::Findings;

use pgfo_events::ReadinessFinding;

/// One problem that a check has found.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{what}; {remedy}")]
pub struct Finding {
    pub check: Check,
    pub severity: Severity,
    /// The problem, with PostgreSQL's own error message if there is one.
    pub what: String,
    pub remedy: String,
}

impl Finding {
    /// Creates a finding with the severity of its check.
    pub fn new(check: Check, what: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { check, severity: check.severity(), what: what.into(), remedy: remedy.into() }
    }

    /// Lowers the finding to a hint if the problem does no harm in this cluster.
    #[must_use]
    pub fn hint_if(self, is_harmless: bool) -> Self {
        Self { severity: if is_harmless { Severity::Hint } else { self.severity }, ..self }
    }

    pub fn is_hint(&self) -> bool {
        self.severity == Severity::Hint
    }
}

impl From<Finding> for ReadinessFinding {
    fn from(finding: Finding) -> Self {
        let (hint, check) = (finding.is_hint(), finding.check.name().to_owned());
        Self { hint, check, what: finding.what, remedy: finding.remedy }
    }
}

impl Check {
    /// Returns the check of a finding that a member has reported.
    pub fn of(reported: &ReadinessFinding) -> Self {
        let named = Self::ALL.iter().find(|check| check.name() == reported.check);
        named.map_or(Self::Unknown, |check| fixed_words::special_case(*check, &reported.what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(check: &str, what: &str) -> Check {
        Check::of(&ReadinessFinding {
            hint: false,
            check: check.into(),
            what: what.into(),
            remedy: String::new(),
        })
    }

    /// These texts are those that running daemons send, so they are written out here.
    #[test]
    fn every_check_is_recovered_from_a_reported_finding() {
        let special_cases = [
            (
                Check::LocalUnreached,
                "PostgreSQL is running, but cannot be reached with \"host=/tmp\": refused",
            ),
            (Check::CommitsWait, "every commit waits indefinitely"),
            (Check::PromotionFunctions, "role pgfo may not run pg_promote(boolean, integer)"),
            (Check::PromotionCommand, "failover.validation_command cannot be run: /x does not exist"),
            (Check::HealthHook, "hooks.all failed for the event promote"),
            (Check::VipUnanswered, "no host answers for the virtual address 10.0.0.9 on eth0"),
        ];
        for check in Check::ALL {
            let what = special_cases.iter().find(|(case, _)| case == check).map_or("", |(_, what)| what);
            assert_eq!(Check::of(&Finding::new(*check, what, "").into()), *check);
        }
        assert_eq!(reported("of-a-later-release", ""), Check::Unknown);
        assert_eq!(
            reported("functions", "role pgfo may not run pg_show_all_file_settings()"),
            Check::Functions
        );
        assert_eq!(reported("hook", "hooks.all cannot be run: /x does not exist"), Check::Hook);
    }
}
