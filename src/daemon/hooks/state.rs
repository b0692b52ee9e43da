//! What the hooks still have to do. The daemon keeps it in the run directory, so that its next process continues there.

use super::health::Reported;
use super::process::Leader;
use super::repmgr;
use crate::config::{Hook, Hooks};
use crate::daemon::api::events::{ClusterEvent, EventKind, RunSeen};
use crate::daemon::api::hooks::CHECK;
use crate::events::{Incarnation, ReadinessFinding};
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
    /// Notes the result of a run.
    pub(super) fn conclude(&mut self, job: &Job, run: &RunSeen) {
        // A test says nothing about the work that a failed real run has left undone.
        if job.event.test && self.failure.as_ref().is_some_and(|failure| !failure.job.event.test) {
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
}

impl State {
    /// Returns a finding for each hook whose last run failed.
    pub(super) fn findings(&self) -> Vec<ReadinessFinding> {
        let finding = |(hook, lane): (&Hook, &Lane)| {
            let Failure { job, run } = lane.failure.as_ref()?;
            let last_line = run.output.lines().rfind(|line| !line.trim().is_empty());
            let output = last_line.map_or_else(String::new, |line| format!(" ({line:.200})"));
            let (path, key, member) = (hook.path(), hook.key(), &job.event.member);
            Some(ReadinessFinding {
                hint: false,
                check: CHECK.to_owned(),
                what: format!(
                    "{path} failed for the event {} of {}: it {}{output}",
                    run.event, job.event.time, run.outcome
                ),
                remedy: format!(
                    "fix the cause and run `pgfo hook retry {key} --member {member}`, or dismiss the failure with `pgfo hook \
                     clear {key} --member {member}`"
                ),
            })
        };
        self.lanes.iter().filter_map(finding).collect()
    }
}
