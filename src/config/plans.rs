//! The work that operators have planned: members in maintenance, and scheduled jobs. It is one of the [`Overrides`](super::Overrides), so
//! every member stores it. All times are in seconds since 1970.

use super::edition::{Override, merge_entries};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Only this many of the latest jobs are kept.
pub const JOBS_MAX: u32 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plans {
    /// By the member's name.
    maintenance: BTreeMap<String, Override<Maintenance>>,
    /// By the job's ID.
    jobs: BTreeMap<u32, Override<Job>>,
}

/// A member that an operator has declared away.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Maintenance {
    pub until: i64,
    pub by: String,
    pub reason: String,
    /// The boot ID of the member's host at the declaration. The member is back once it reports another one.
    pub boot: Option<String>,
    /// Whether the member was already unreachable, so that any return counts.
    pub was_down: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Job {
    /// The term in which the job was added. If a failed primary has left an unconfirmed job with the same ID, the later one wins.
    pub term: u64,
    /// Of two concurrent changes, the further state wins.
    pub state: JobState,
    pub action: JobAction,
    /// The job begins between these two times, or is skipped.
    pub at: i64,
    pub latest: i64,
    pub by: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum JobState {
    Waiting,
    /// An operator has cancelled the job, or has dismissed its failure.
    Cancelled,
    Running {
        on: String,
    },
    /// The job was refused, was too late or has failed, or its result is unknown.
    Skipped {
        why: String,
        at: i64,
    },
    Done {
        result: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum JobAction {
    /// Moves the primary to `to`, or else away from `from`.
    Switchover {
        from: String,
        to: Option<String>,
        discards_unlogged: bool,
    },
    /// Restarts one member, or else all.
    Restart {
        member: Option<String>,
    },
    Maintenance {
        member: String,
        lasts_s: u32,
        reason: String,
        returns: bool,
        discards_unlogged: bool,
    },
    /// Switches over to a member once it has been sound for `failover.return_after`, and no member is in maintenance.
    Return {
        to: String,
    },
}

impl Job {
    pub const fn is_open(&self) -> bool {
        matches!(self.state, JobState::Waiting | JobState::Running { .. })
    }
}

impl Plans {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the newer one of each entry.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let mut merged = Self {
            maintenance: merge_entries(&self.maintenance, &other.maintenance),
            jobs: merge_entries(&self.jobs, &other.jobs),
        };
        let oldest = merged.next_id().saturating_sub(JOBS_MAX);
        merged.jobs.retain(|id, _| *id >= oldest);
        merged
    }

    /// Returns the members in maintenance, including those whose time has just run out.
    pub fn maintenance(&self) -> impl Iterator<Item = (&str, &Maintenance)> {
        self.maintenance.iter().filter_map(|(name, entry)| Some((name.as_str(), entry.value.as_ref()?)))
    }

    pub fn maintenance_of(&self, member: &str) -> Option<&Maintenance> {
        self.maintenance.get(member)?.value.as_ref()
    }

    pub fn set_maintenance(&mut self, member: &str, value: Option<Maintenance>) {
        self.maintenance.entry(member.to_owned()).or_default().replace(value);
    }

    pub fn jobs(&self) -> impl Iterator<Item = (u32, &Job)> {
        self.jobs.iter().filter_map(|(id, entry)| Some((*id, entry.value.as_ref()?)))
    }

    pub fn job(&self, id: u32) -> Option<&Job> {
        self.jobs.get(&id)?.value.as_ref()
    }

    pub fn set_job(&mut self, id: u32, job: Job) {
        self.jobs.entry(id).or_default().replace(Some(job));
    }

    pub fn set_state(&mut self, id: u32, state: JobState) {
        if let Some(job) = self.job(id).cloned() {
            self.set_job(id, Job { state, ..job });
        }
    }

    /// Returns the entries that differ from those of `before`.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> Self {
        let mut changed = self.clone();
        changed.maintenance.retain(|name, entry| before.maintenance.get(name) != Some(entry));
        changed.jobs.retain(|id, entry| before.jobs.get(id) != Some(entry));
        changed
    }

    /// Returns the open job that a new one would displace.
    pub fn displaced_job(&self) -> Option<u32> {
        self.jobs().find(|(id, job)| job.is_open() && self.next_id() - id >= JOBS_MAX).map(|(id, _)| id)
    }

    pub fn next_id(&self) -> u32 {
        self.jobs.last_key_value().map_or(1, |(id, _)| id.saturating_add(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn waiting() -> Job {
        let action = JobAction::Restart { member: None };
        Job { term: 1, state: JobState::Waiting, action, at: 1, latest: 2, by: "root".to_owned() }
    }

    #[test]
    fn the_stored_form_is_read_whole() {
        let sample = include_str!("../../tests/golden/overrides-with-plans.json");
        let read: crate::Overrides = serde_json::from_str(sample).unwrap();
        assert_eq!(serde_json::to_string_pretty(&read).unwrap(), sample.trim_end());
        assert_eq!(Vec::from_iter(read.plans.maintenance().map(|(name, _)| name)), ["node2"]);
    }

    #[test]
    fn the_job_of_a_later_primary_outweighs_an_unconfirmed_one_with_its_id() {
        let (mut unconfirmed, mut later) = (Plans::default(), Plans::default());
        unconfirmed.set_job(1, Job { at: 9, ..waiting() });
        later.set_job(1, Job { term: 2, ..waiting() });
        assert_eq!(unconfirmed.merged(&later), later);
    }

    #[test]
    fn a_job_that_has_begun_outweighs_its_concurrent_cancellation() {
        let mut begun = Plans::default();
        begun.set_job(1, waiting());
        let (before, mut cancelled) = (begun.clone(), begun.clone());
        cancelled.set_state(1, JobState::Cancelled);
        begun.set_state(1, JobState::Running { on: "node1".to_owned() });
        assert_eq!(before.merged(&cancelled), cancelled);
        assert_eq!((cancelled.merged(&begun), begun.merged(&cancelled)), (begun.clone(), begun));
    }

    #[test]
    fn a_member_that_was_down_brings_no_forgotten_job_back() {
        let mut plans = Plans::default();
        plans.set_job(1, waiting());
        let outdated = plans.clone();
        (2..=JOBS_MAX + 1).for_each(|id| plans.set_job(id, waiting()));
        assert_eq!(
            Vec::from_iter(plans.merged(&outdated).jobs().map(|(id, _)| id)),
            Vec::from_iter(2..=JOBS_MAX + 1)
        );
    }
}
