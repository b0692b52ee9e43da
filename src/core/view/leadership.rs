//! The part of the view that holds this member's own time as the primary: promotion, lease and switchover.

use super::{BegunSwitchover, RefusedSwitchover};
use crate::BootNanos;
use pgfo_events::Term;
use serde::{Deserialize, Serialize};

/// This member's own time as the primary: promotion, lease and switchover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// When the last promotion failed here.
    pub promotion_failed_at: Option<BootNanos>,
    /// The term in which this member is the primary, from winning the term until releasing it.
    pub tenure: Option<Term>,
    /// The lease that this member holds.
    pub lease: Option<Lease>,
    /// When this member was last fenced because its lease expired. The other members could not reach it, and its data may be
    /// the newest (E12).
    pub cut_off_at: Option<BootNanos>,
    /// The last switchover that the newest primary began.
    pub begun_switchover: Option<BegunSwitchover>,
    /// The last switchover that was refused.
    pub refused_switchover: Option<RefusedSwitchover>,
}

/// The lease this member holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    pub term: Term,
    pub until: BootNanos,
}
