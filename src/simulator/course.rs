//! What a run came to, in a line: who took writes and from when, who was fenced, who refused what, and why nobody was elected.
//! That is what a DBA notices and asks about. Tests keep the line of many runs, so that a change of a rule shows what it changes.
//! They also keep how often each kind of decision was made, with a digest of all of them: a change that was to keep every decision as
//! it is has kept the digest, and one that makes a difference to nobody but the members shows there.

use super::time::SimNanos;
use crate::events::{Decision, MemberId};
use pgfo_replay::simulation::TraceHash;
use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display, Formatter};
use std::hash::Hash;

/// The course of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Course {
    /// Who accepts writes from an instant on.
    writers: Vec<(SimNanos, Vec<MemberId>)>,
    /// How often each reason was told.
    reasons: BTreeMap<String, u32>,
    /// How often each kind of decision was made, the routine of heartbeats and renewals aside.
    decisions: BTreeMap<String, u32>,
    /// All decisions: who made them, when, and every word of them.
    digest: TraceHash,
}

impl Course {
    /// Every decision, routine or not, goes into the digest.
    pub(super) fn digest(&mut self, at: SimNanos, by: MemberId, decision: &Decision) {
        (at.0, by.0, decision).hash(&mut self.digest);
    }

    /// How often each kind of decision was made, and the digest of all.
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
        let told = match decision {
            Decision::FenceOrdered { why, .. } => told("fenced", why),
            Decision::ElectionAbandoned { why, .. } => told("not elected", why),
            Decision::CandidacyWithheld { why, .. } => told("did not stand", why),
            Decision::VoteRefused { why, .. } => told("no vote", why),
            Decision::FreezeRefused { why, .. } => told("no freeze", why),
            Decision::LeaseRefused { why, .. } => told("no lease", why),
            Decision::AdoptionRefused { why } => told("not adopted", why),
            Decision::FollowRefused { past_fork_bytes: Some(_), .. } => "past the fork".to_owned(),
            Decision::FollowRefused { past_fork_bytes: None, .. } => "on another history".to_owned(),
            _ => return,
        };
        *self.reasons.entry(told).or_default() += 1;
    }
}

/// The reason by its name, without what it says of this case.
fn told(what: &str, why: &dyn Debug) -> String {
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
                [] => write!(f, " nobody")?,
                _ => writers.iter().try_for_each(|m| write!(f, " m{}", m.0))?,
            }
            write!(f, ", ")?;
        }
        let reasons: Vec<String> = self.reasons.iter().map(|(why, n)| format!("{why} {n}")).collect();
        write!(f, "{}", reasons.join(", "))
    }
}
