//! Summarizes a run in one line: which members accepted writes from when, and the reasons for fences, refusals and failed
//! elections. These are the events that a DBA notices and asks about. Tests store this line for many runs, so that the effect
//! of a changed rule is visible.
//!
//! Tests also store how often each kind of decision was made, and a digest of all decisions. A change that must preserve every
//! decision leaves the digest unchanged. A change that is visible only to the members shows up in the digest.

use super::time::SimNanos;
use pgfo_events::{Decision, MemberId};
use pgfo_replay::simulation::TraceHash;
use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use std::hash::Hash;

/// The summary of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Course {
    /// The members that accept writes, and the time from which they do.
    writers: Vec<(SimNanos, Vec<MemberId>)>,
    /// How often each reason occurred.
    reasons: BTreeMap<String, u32>,
    /// How often each kind of decision was made, excluding routine heartbeats and renewals.
    decisions: BTreeMap<String, u32>,
    /// The digest of all decisions, including the member, the time and the full content of each.
    digest: TraceHash,
    /// Why the cluster has not healed by itself.
    pub(super) excuse: Option<crate::Excuse>,
}

impl Course {
    /// Adds a decision to the digest. Routine decisions are included.
    pub(super) fn digest(&mut self, at: SimNanos, by: MemberId, decision: &Decision) {
        (at.0, by.0, decision).hash(&mut self.digest);
    }

    /// Returns the digest of all decisions, and how often each kind of decision was made.
    pub fn decisions(&self) -> String {
        let kinds: Vec<String> = self.decisions.iter().map(|(kind, n)| format!("{kind} {n}")).collect();
        format!("{:016x} {}", self.digest.0, kinds.join(", "))
    }

    pub(super) fn writes(&mut self, at: SimNanos, writers: Vec<MemberId>) {
        if self.writers.last().is_none_or(|(_, before)| *before != writers) {
            self.writers.push((at, writers));
        }
    }

    pub(super) fn decided(&mut self, decision: &Decision) {
        *self.decisions.entry(name(decision)).or_default() += 1;
        let description = match decision {
            Decision::FenceOrdered { why, .. } => with_reason("fenced", why),
            Decision::ElectionAbandoned { why, .. } => with_reason("not elected", why),
            Decision::CandidacyWithheld { why, .. } => with_reason("did not run", why),
            Decision::VoteRefused { why, .. } => with_reason("no vote", why),
            Decision::FreezeRefused { why, .. } => with_reason("no freeze", why),
            Decision::LeaseRefused { why, .. } => with_reason("no lease", why),
            Decision::AdoptionRefused { why } => with_reason("not adopted", why),
            Decision::FollowRefused { past_fork_bytes: Some(_), .. } => "past the fork".to_owned(),
            Decision::FollowRefused { past_fork_bytes: None, .. } => "on another history".to_owned(),
            _ => return,
        };
        *self.reasons.entry(description).or_default() += 1;
    }
}

/// Returns `what` and the variant name of the reason, without the reason's fields.
fn with_reason(what: &str, why: &dyn Debug) -> String {
    format!("{what}: {}", name(why))
}

fn name(of: &dyn Debug) -> String {
    let whole = format!("{of:?}");
    whole.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_owned()
}

impl Display for Course {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (at, writers) in &self.writers {
            write!(f, "{}.{:03} s", at.0 / 1_000_000_000, at.0 / 1_000_000 % 1_000)?;
            match &writers[..] {
                [] => write!(f, " no primary")?,
                _ => writers.iter().try_for_each(|m| write!(f, " m{}", m.0))?,
            }
            write!(f, ", ")?;
        }
        let reasons: Vec<String> = self.reasons.iter().map(|(why, n)| format!("{why} {n}")).collect();
        write!(f, "{}", reasons.join(", "))?;
        self.excuse.map_or(Ok(()), |excuse| write!(f, "; not healed: {}", excuse.words().0))
    }
}
