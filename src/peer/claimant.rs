//! A process that uses a member's name and was refused, and the report about it for `pgfo status`.

use pgfo_core::admission::Objection;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// A process that has not tried to connect for this long is gone. A refused daemon tries about once a second.
pub(super) const FORGOTTEN_AFTER: Duration = Duration::from_secs(6);

/// A second process that uses a member's name and is being refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    pub member: String,
    /// The member's configured address.
    pub address: String,
    /// The address that the refused process connects from.
    pub source: IpAddr,
    /// Whether the original is known to be running. If not, the member may have moved to `source`.
    pub original_runs: bool,
}

/// The refused attempts from one source.
#[derive(Debug)]
pub(crate) struct Claimant {
    pub(super) source: IpAddr,
    /// The objection, and the number of the incoming session that was open then.
    pub(super) situation: (Objection, Option<u64>),
    /// When that situation began.
    pub(super) since: Instant,
    pub(super) last_attempt: Instant,
    /// Whether the attempts have lasted too long to be a daemon that restarts or reconnects.
    pub(super) is_reported: bool,
}

impl Claimant {
    /// Returns the report about this claimant, if there is one.
    pub(crate) fn duplicate(&self, member: &str, address: &str) -> Option<Duplicate> {
        (self.is_reported && self.last_attempt.elapsed() < FORGOTTEN_AFTER).then(|| Duplicate {
            member: member.to_owned(),
            address: address.to_owned(),
            source: self.source,
            original_runs: !matches!(self.situation.0, Objection::NotAtAddress | Objection::NotListening),
        })
    }
}
