//! The part of the view that holds the identity, availability and outages of the local PostgreSQL instance.

use super::Unserved;
use super::former_primary::Outage;
use crate::BootNanos;
use pgfo_events::prelude::*;
use pgfo_events::{Answer, PostgresIdentity};

/// The identity, availability and outages of the local PostgreSQL instance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalInstance {
    /// When the local PostgreSQL last answered.
    pub answered_at: BootNanos,
    /// The local standby's last answer, kept after the standby stops. It shows the WAL that may be lost with the standby (E7).
    pub last_answer: Option<Answer>,
    /// Since when the local PostgreSQL instance has been alive without serving as a primary, and in what state (I4).
    pub unserved: Option<Unserved>,
    /// The identity of the locally answering PostgreSQL instance, if it was not verified to be the instance that would be
    /// fenced (I1).
    pub unidentified: Option<PostgresIdentity>,
    /// When a previously unidentified PostgreSQL instance was identified.
    pub shown_at: BootNanos,
    /// The unit of a service manager that the local PostgreSQL runs in, or last ran in.
    pub unit: Option<String>,
    /// Why the local PostgreSQL instance could not be started again. It is cleared when the instance answers.
    pub start_trouble: Option<String>,
    /// The outage of the local PostgreSQL, while this member is the announced primary (E14).
    pub outage: Option<Outage>,
}
