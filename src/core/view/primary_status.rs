//! The part of the view that holds what this member knows about the reachability and the position of the primary.

use super::earlier_position::PrimarySamples;
use pgfo_events::{Lsn, ProbeReport, Term, Verdict};

/// What this member knows about the reachability and the position of the primary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryStatus {
    /// The verdict about the newest winner.
    pub verdict: Verdict,
    /// The probe report behind the verdict. No rule reads it, but checkpoints contain it.
    pub evidence: Option<ProbeReport>,
    /// The highest reported position of the primary, and its term.
    pub primary_lsn: Option<(Term, Lsn)>,
    /// Recent samples of the primary's position.
    pub primary_samples: Option<PrimarySamples>,
    /// The term of the primary, if its last heartbeat said that its instance is unidentified (I2). It outlasts a restart.
    pub unidentified_in: Option<Term>,
    /// The term of the primary, if the operator has confirmed to this member that it is gone, and it has not been heard since.
    pub confirmed_gone: Option<Term>,
}
