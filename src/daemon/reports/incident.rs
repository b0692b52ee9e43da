//! The section of a member's report with which the members agree on the messages of the hook `incident`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Severity {
    #[default]
    Clear,
    /// The cluster has a primary, but a member is down or does not stream.
    Degraded,
    /// Clients cannot write, as far as the member knows.
    Outage,
}

/// What the hooks of the cluster have received so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reported {
    /// Increases with each change.
    pub(crate) number: u64,
    pub(crate) severity: Severity,
    /// The changes of the primary up to this term need no further message.
    pub(crate) term: u64,
}

impl Reported {
    /// Returns the newer state. The sides of a partition can use the same number, and the worse state then counts.
    pub(crate) fn merged(self, other: Self) -> Self {
        let (number, severity) = (self.number, self.severity).max((other.number, other.severity));
        Self { number, severity, term: self.term.max(other.term) }
    }

    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IncidentReport {
    pub(crate) reported: Reported,
    /// The worst severity that the member has seen recently. `None` until it has watched for long enough to send a message.
    pub(crate) worst: Option<Severity>,
}
