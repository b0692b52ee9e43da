//! Runs the hooks. Each hook has its own queue and runs one event at a time, so a slow hook delays no other.

use super::invocation::invocation;
use super::process::{self, Ran};
use super::state::{Job, Lane, QUEUE_MAX, State};
use crate::settings::length;
use pgfo_actors::Observer;
use pgfo_api::cluster_events::derive::new_event;
use pgfo_api::events::{ClusterEvent, EventKind, RunSeen};
use pgfo_api::hooks::{HookAction, OperateHook};
use pgfo_config::{Config, Hook};
use pgfo_core::routing::{LeaseEnd, Route};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{HookEnd, HookRun, Observation, printable};
use pgfo_system::control::ControlError;
use pgfo_system::finding::Findings;
use pgfo_system::os;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// How much of the end of a hook's output is recorded.
const OUTPUT_CHARS_MAX: usize = 1000;
/// How often the role is checked while a hook that needs the primary waits or runs.
const ROLE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before a failed hook `promote` is repeated doubles between these limits.
const REPEAT_MIN: Duration = Duration::from_secs(1);
const REPEAT_MAX: Duration = Duration::from_secs(30);

/// Whether this member is the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Primary,
    /// The member has a tenure but no valid lease, as after a restart of the daemon. A renewal or a fence follows.
    Undecided,
    NotPrimary,
}

pub(super) struct Runner {
    pub(super) config: watch::Receiver<Config>,
    pub(super) view: watch::Receiver<MemberView>,
    pub(super) observer: Observer,
    pub(super) findings: Findings,
    pub(super) state: RefCell<State>,
    /// Notified when the state has to be saved.
    pub(super) changed: Notify,
}

impl Runner {
    /// Changes the state, and publishes the result.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.borrow_mut();
        let result = change(&mut state);
        self.findings.set("hooks", state.findings());
        self.changed.notify_one();
        result
    }

    fn lane<T>(&self, hook: Hook, change: impl FnOnce(&mut Lane) -> T) -> T {
        self.update(|state| change(state.lanes.entry(hook).or_default()))
    }

    /// Returns an event that happens now and has no record.
    pub(super) fn event_now(&self, kind: EventKind, message: String) -> ClusterEvent {
        let view = self.view.borrow();
        new_event(kind, os::wall_now(), &view.settings, view.announced(), message)
    }

    /// Queues the runs that an event causes.
    pub(super) fn dispatch(self: &Rc<Self>, event: &ClusterEvent) {
        if event.event == EventKind::Promote {
            self.update(|state| state.promotion = Some(event.clone()));
        }
        let hooks = self.config.borrow().hooks.clone();
        if matches!(event.event, EventKind::Promote | EventKind::NewPrimary)
            && hooks.commands.contains_key(&Hook::Incident)
        {
            self.update(|state| state.change = Some(event.clone()));
        }
        for hook in hooks.commands.keys() {
            for job in Job::all_of(*hook, event, &hooks) {
                self.enqueue(*hook, job);
            }
        }
    }

    fn enqueue(self: &Rc<Self>, hook: Hook, job: Job) {
        let dropped = self.lane(hook, |lane| lane.push(job));
        if let Some(mut job) = dropped {
            let (this, why) =
                (Rc::clone(self), format!("{QUEUE_MAX} later events are waiting for this hook"));
            actix::spawn(async move {
                let run = this.record(hook, &job, not_started(&why)).await;
                this.lane(hook, |lane| lane.conclude(&job, &run));
                let _unawaited = job.reply.take().map(|reply| reply.send(run));
            });
        }
        self.activate(hook);
    }

    /// Starts the task that works through a hook's queue, unless it is running.
    pub(super) fn activate(self: &Rc<Self>, hook: Hook) {
        if self.lane(hook, |lane| std::mem::replace(&mut lane.is_active, true)) {
            return;
        }
        let this = Rc::clone(self);
        actix::spawn(async move {
            let next = |lane: &mut Lane| {
                let job = lane.waiting.pop_front();
                lane.current = job.as_ref().map(|job| Job::new(&job.event, &job.name));
                (lane.process, lane.is_active) = (None, job.is_some());
                job
            };
            while let Some(mut job) = this.lane(hook, next) {
                let run = this.perform(hook, &job).await;
                let _unawaited = job.reply.take().zip(run).map(|(reply, run)| reply.send(run));
                if hook == Hook::Promote {
                    this.repeat_failed_promotion().await;
                }
                this.repeat_overtaken_promotion(hook, &job);
            }
        });
    }

    /// Runs a job and records its result. Returns `None` if a reload has removed the hook.
    async fn perform(&self, hook: Hook, job: &Job) -> Option<RunSeen> {
        let needs_primary = job.needs_primary(hook) && !job.event.test;
        loop {
            while needs_primary && self.standing() == Standing::Undecided {
                tokio::time::sleep(ROLE_POLL_INTERVAL).await;
            }
            let is_primary = self.standing() == Standing::Primary;
            if needs_primary && !is_primary {
                // This is no failure of the hook.
                return Some(
                    self.record(hook, job, not_started("this member is no longer the primary")).await,
                );
            }
            let (command, invocation, timeout) = {
                let config = self.config.borrow();
                let command = config.hooks.commands.get(&hook)?.clone();
                let invocation = invocation(hook, &command, job, &config, is_primary);
                (command, invocation, length(config.hooks.timeout))
            };
            let was_deposed = Cell::new(false);
            let deposed = async {
                if !needs_primary {
                    return std::future::pending().await;
                }
                while self.standing() == Standing::Primary {
                    tokio::time::sleep(ROLE_POLL_INTERVAL).await;
                }
                was_deposed.set(true);
            };
            let started = |leader| self.lane(hook, |lane| lane.process = Some(leader));
            let mut ran = process::run(invocation, timeout, started, deposed).await;
            ran.output = command.redact(&ran.output);
            if was_deposed.get() {
                ran.output.push_str("\npgfo: the hook was killed because this member has lost its lease");
                self.record(hook, job, ran).await;
                continue;
            }
            let run = self.record(hook, job, ran).await;
            if self.config.borrow().hooks.commands.get(&hook) == Some(&command) {
                self.lane(hook, |lane| lane.conclude(job, &run));
            }
            return Some(run);
        }
    }

    /// Repeats the hook `promote` until it succeeds, the role changes, another event waits, or the operator clears the failure.
    async fn repeat_failed_promotion(&self) {
        let failed = || {
            let state = self.state.borrow();
            let lane = state.lanes.get(&Hook::Promote).filter(|lane| lane.waiting.is_empty())?;
            let is_due = self.config.borrow().hooks.repeat_promote && self.standing() != Standing::NotPrimary;
            let failure = lane.failure.as_ref().filter(|it| is_due && !it.job.event.test)?;
            Some(Job::new(&failure.job.event, &failure.job.name))
        };
        let (mut delay, mut since) = (REPEAT_MIN, Instant::now());
        while let Some(job) = failed() {
            if since.elapsed() >= delay {
                self.perform(Hook::Promote, &job).await;
                (delay, since) = ((2 * delay).min(REPEAT_MAX), Instant::now());
            }
            tokio::time::sleep(ROLE_POLL_INTERVAL).await;
        }
    }

    /// A slow hook for an event before this member's promotion may have undone the work of the hook `promote`, which therefore runs
    /// again.
    fn repeat_overtaken_promotion(self: &Rc<Self>, hook: Hook, ended: &Job) {
        let is_overtaken = hook.needs_postgres() && ended.is_for_standby(hook) && !ended.event.test;
        let promotion = self.state.borrow().promotion.clone();
        if let Some(promotion) =
            promotion.filter(|promotion| is_overtaken && promotion.record > ended.event.record)
            && self.standing() == Standing::Primary
            && self.config.borrow().hooks.commands.contains_key(&Hook::Promote)
        {
            self.enqueue(Hook::Promote, Job::new(&promotion, Hook::Promote.key()));
        }
    }

    async fn record(&self, hook: Hook, job: &Job, ran: Ran) -> RunSeen {
        let lines: Vec<String> = ran.output.trim().lines().map(|line| printable(line.to_owned())).collect();
        let output = lines.join("\n");
        let output = output.chars().skip(output.chars().count().saturating_sub(OUTPUT_CHARS_MAX)).collect();
        let event = if job.event.test { EventKind::Test.word() } else { &job.name };
        let run = HookRun {
            hook: hook.key().to_owned(),
            event: event.to_owned(),
            end: ran.end,
            took: ran.took,
            output,
        };
        let seen = RunSeen::from(&run);
        self.observer.report(Observation::HookCompleted(Arc::new(run))).await;
        seen
    }

    fn standing(&self) -> Standing {
        let view = self.view.borrow();
        match Route::of(&view).lease.map(|lease| lease.end) {
            Some(LeaseEnd::Open) => Standing::Primary,
            Some(LeaseEnd::At(end)) if os::boot_now() < end => Standing::Primary,
            Some(_) if view.leadership.tenure.is_some() => Standing::Undecided,
            _ => Standing::NotPrimary,
        }
    }

    /// Serves `pgfo hook`.
    pub(super) async fn operate(self: Rc<Self>, call: OperateHook) -> Result<Option<RunSeen>, ControlError> {
        let OperateHook { hook, action, force } = call;
        let (path, key) = (hook.path(), hook.key());
        let not_set = || {
            let member = &self.config.borrow().node.name;
            let remedy =
                format!("add the key to the member's pgfo.toml, and run `pgfo reload --on {member}` there");
            ControlError::new("no-such-hook", format!("{path} is not set"), remedy)
        };
        if !self.config.borrow().hooks.commands.contains_key(&hook) {
            return Err(not_set());
        }
        let mut job = match action {
            HookAction::Clear => {
                self.lane(hook, |lane| lane.failure = None);
                return Ok(None);
            }
            HookAction::Test => self.test_job(hook),
            HookAction::Retry => {
                let failed = self
                    .lane(hook, |lane| lane.failure.as_ref().map(|it| Job::new(&it.job.event, &it.job.name)));
                let remedy = format!("to try the hook, run `pgfo hook test {key}`");
                failed.ok_or_else(|| {
                    ControlError::new("no-failure", format!("{path} has not failed"), remedy)
                })?
            }
        };
        let is_primary = self.standing() == Standing::Primary;
        let is_against_role = if is_primary { job.is_for_standby(hook) } else { job.needs_primary(hook) };
        if is_against_role && !(force && job.event.test) {
            let role = if is_primary { "the primary" } else { "not the primary" };
            let remedy = match job.event.test {
                true => "if the command changes nothing while PGFO_TEST is true, add --force".to_owned(),
                false => {
                    let clear = format!("pgfo hook clear {key} --member {}", job.event.member);
                    format!("the event is out of date: dismiss the failure with `{clear}`")
                }
            };
            let why = format!("this member is {role}, so {path} could misdirect clients");
            return Err(ControlError::new("wrong-role", why, remedy));
        }
        let (reply, result) = oneshot::channel();
        job.reply = Some(reply);
        self.enqueue(hook, job);
        result.await.map(Some).map_err(|_| not_set())
    }

    fn test_job(&self, hook: Hook) -> Job {
        let kind =
            EventKind::ALL.iter().copied().find(|kind| kind.word() == hook.key()).unwrap_or(EventKind::Test);
        let event = self.event_now(kind, format!("this is a test of {}; nothing has happened", hook.path()));
        Job::new(&ClusterEvent { test: true, ..event }, kind.word())
    }
}

fn not_started(why: &str) -> Ran {
    Ran { end: HookEnd::NotStarted(why.to_owned()), took: Nanos(0), output: String::new() }
}
