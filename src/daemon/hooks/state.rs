//! What the hooks still have to do. The daemon keeps it in the run directory, so that its next process continues there.

use super::health::Reported;
use super::process::Leader;
use super::repmgr;
use crate::reports::incident;
use pgfo_api::events::{ClusterEvent, EventKind, RunSeen};
use pgfo_config::{Hook, Hooks};
use pgfo_events::Incarnation;
use pgfo_system::finding::fixed_words::HOOK_FAILED;
use pgfo_system::finding::{Check, Finding};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::oneshot;

/// The file in the run directory.
pub(super) const FILE_NAME: &str = "hooks.json";
/// How many events may wait for one hook. Beyond that, the oldest is dropped.
pub(super) const QUEUE_MAX: usize = 64;

/// One run of a hook that is due.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) event: ClusterEvent,
    /// The name under which the hook knows the event. It differs from the event's own name only for `hooks.repmgr`.
    pub(super) name: String,
    /// The operator who awaits the result.
    #[serde(skip)]
    pub(super) reply: Option<oneshot::Sender<RunSeen>>,
}

impl Job {
    pub(super) fn new(event: &ClusterEvent, name: &str) -> Self {
        Self { event: event.clone(), name: name.to_owned(), reply: None }
    }

    /// Returns the runs of a hook that an event causes.
    pub(super) fn all_of(hook: Hook, event: &ClusterEvent, hooks: &Hooks) -> Vec<Self> {
        let word = event.event.word();
        let is_listed = |name: &str| hooks.repmgr_events.iter().any(|listed| listed == name);
        if matches!(event.event, EventKind::IncidentBegin | EventKind::IncidentEnd) {
            return Vec::from_iter((hook == Hook::Incident).then(|| Self::new(event, word)));
        }
        match hook {
            Hook::Repmgr => repmgr::events_of(event)
                .iter()
                .filter(|name| hooks.repmgr_events.is_empty() || is_listed(name))
                .map(|name| Self::new(event, name))
                .collect(),
            _ if hook.key() == word || hook == Hook::All && event.event != EventKind::Hook => {
                vec![Self::new(event, word)]
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether the run may route clients to this member, so that it is allowed only on the primary.
    pub(super) fn needs_primary(&self, hook: Hook) -> bool {
        hook != Hook::All && matches!(self.event.event, EventKind::Promote | EventKind::Switchover)
    }

    /// Returns whether the run may route clients away from this member.
    pub(super) fn is_for_standby(&self, hook: Hook) -> bool {
        hook != Hook::All
            && matches!(self.event.event, EventKind::Fence | EventKind::Follow | EventKind::Rejoin)
    }
}

/// The last failed run of a hook.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Failure {
    pub(super) job: Job,
    pub(super) run: RunSeen,
}

/// The runs of one hook, which happen one after the other.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Lane {
    pub(super) current: Option<Job>,
    pub(super) process: Option<Leader>,
    pub(super) waiting: VecDeque<Job>,
    pub(super) failure: Option<Failure>,
    /// Whether a task works on this lane.
    #[serde(skip)]
    pub(super) is_active: bool,
}

impl Lane {
    /// Queues a job. Returns the oldest one if it had to be dropped.
    pub(super) fn push(&mut self, job: Job) -> Option<Job> {
        self.waiting.push_back(job);
        if self.waiting.len() > QUEUE_MAX { self.waiting.pop_front() } else { None }
    }

    /// Notes the result of a run.
    pub(super) fn conclude(&mut self, job: &Job, run: &RunSeen) {
        // A test says nothing about the work that a failed real run has left undone.
        if job.event.test && self.failure.as_ref().is_some_and(|failure| !failure.job.event.test) {
            return;
        }
        // One promotion is several events for repmgr, and a script typically acts on only one of them.
        let is_sibling = |failed: &Job| {
            failed.event.record.is_some()
                && failed.event.record == job.event.record
                && failed.name != job.name
        };
        if self.failure.as_ref().is_some_and(|failure| is_sibling(&failure.job)) {
            return;
        }
        let failure = || Failure { job: Job::new(&job.event, &job.name), run: run.clone() };
        self.failure = (run.exit_code != Some(0)).then(failure);
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// The log that `seen` refers to.
    pub(super) log: Incarnation,
    /// The events of all records up to this one were queued.
    pub(super) seen: u64,
    pub(super) lanes: BTreeMap<Hook, Lane>,
    pub(super) health: Reported,
    /// This member's last promotion.
    pub(super) promotion: Option<ClusterEvent>,
    #[serde(skip_serializing_if = "incident::Reported::is_default")]
    pub(super) incident: incident::Reported,
    /// The last change of the primary while the hook `incident` was set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) change: Option<ClusterEvent>,
}

impl State {
    /// Returns a finding for each hook whose last run failed. Monitors read findings without a login, and a script can print a
    /// secret that pgfo cannot recognize, so the finding omits the output.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let finding = |(hook, lane): (&Hook, &Lane)| {
            let Failure { job, run } = lane.failure.as_ref()?;
            let (path, key, member) = (hook.path(), hook.key(), &job.event.member);
            let what = format!(
                "{path} {HOOK_FAILED} for the event {} of {}: it {}",
                run.event, job.event.time, run.outcome
            );
            let remedy = format!(
                "read its output with `pgfo events --on {member}` there, fix the cause and run `pgfo hook retry {key} --member \
                 {member}`, or dismiss the failure with `pgfo hook clear {key} --member {member}`"
            );
            Some(Finding::new(Check::Hook, what, remedy))
        };
        self.lanes.iter().filter_map(finding).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file that release 0.3 wrote.
    const SAMPLE: &str = include_str!("../../../tests/golden/hooks.json");

    fn sample() -> State {
        serde_json::from_str(SAMPLE).unwrap()
    }

    fn failure() -> Failure {
        sample().lanes.into_values().find_map(|lane| lane.failure).unwrap()
    }

    fn job(name: &str, record: u64) -> Job {
        Job::new(&ClusterEvent { record: Some(record), test: false, ..failure().job.event }, name)
    }

    #[test]
    fn a_stored_file_is_read_without_loss() {
        let stored: serde_json::Value = serde_json::from_str(SAMPLE).unwrap();
        assert_eq!(serde_json::to_value(sample()).unwrap(), stored);
        let findings = sample().findings();
        assert_eq!(findings.len(), 1);
        assert!(findings[0].what.ends_with("exited with code 9"), "{}", findings[0].what);
    }

    #[test]
    fn a_full_queue_drops_its_oldest_job() {
        let (mut lane, max) = (Lane::default(), u64::try_from(QUEUE_MAX).unwrap());
        let dropped: Vec<Option<u64>> = (1..=max + 2)
            .filter_map(|record| lane.push(job("start", record)))
            .map(|dropped| dropped.event.record)
            .collect();
        assert_eq!(dropped, [Some(1), Some(2)]);
        assert!(lane.waiting.iter().filter_map(|job| job.event.record).eq(3..=max + 2));
    }

    #[test]
    fn a_failure_outlasts_a_test_and_another_name_of_its_event() {
        let failed = failure().run;
        let succeeded = RunSeen { exit_code: Some(0), ..failed.clone() };
        let mut test = job("test", 8);
        test.event.test = true;
        for (next, remains) in [
            (job("repmgrd_failover_promote", 7), true),
            (test, true),
            (job("standby_promote", 7), false),
            (job("standby_follow", 8), false),
        ] {
            let mut lane = Lane::default();
            lane.conclude(&job("standby_promote", 7), &failed);
            lane.conclude(&next, &succeeded);
            assert_eq!(lane.failure.is_some(), remains, "{}", next.name);
        }
    }
}
