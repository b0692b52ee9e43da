//! Performs the actions of an upgrade on the members, and keeps the situation current. It decides nothing.

use super::course::Course;
use super::next::{Action, Journal, Need, Task, next};
use super::situation::{Known, Situation, unfinished};
use crate::claim::Held;
use crate::client::call::{call, concurrently};
use crate::client::commit_check::await_commit;
use crate::client::request::submit;
use crate::client::wait::{Progress as Waiting, poll};
use crate::client::{await_status, data_members, pause, status};
use crate::dialog::Dialog;
use pgfo_api::call::{Call, CallError};
use pgfo_api::requests::{Primary, ResumeReceipt};
use pgfo_api::status::{Member, Role, State};
use pgfo_api::upgrade::{BeginStep, Findings, InspectUpgrade, Phase, Progress, Step};
use pgfo_config::Config;
use pgfo_core::Nanos;
use pgfo_events::{Lsn, printable};
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Command;
use pgfo_system::runbook::Heading;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

const REPLY_WITHIN: Duration = Duration::from_secs(1);
/// A daemon restarts during an upgrade. One that is silent for longer than this counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);
/// The longest pause that the cluster accepts. No member can start PostgreSQL after its end either (U1).
const PAUSE: Nanos = Nanos::from_millis(24 * 3_600_000);
const AGREED_WITHIN: Duration = Duration::from_secs(30);
const SERVING_WITHIN: Duration = Duration::from_secs(120);

/// Each member's name with the outcome of a step.
pub(super) type Outcomes = Vec<(String, Result<Findings, String>)>;

pub(super) struct Cluster<'a> {
    pub(super) config: &'a Config,
    pub(super) dialog: &'a mut dyn Dialog,
    pub(super) now: Situation,
    /// Why the commits of the primary waited at the last check.
    pub(super) blocked: Option<String>,
    claim: &'a Held,
    steps: Vec<Value>,
    /// When this command stopped the clients of the old version, until the new one serves them.
    stopped_at: Option<Instant>,
}

impl<'a> Cluster<'a> {
    /// Reads the records, once the steps of an earlier command have ended.
    pub(super) fn inspect(
        config: &'a Config,
        claim: &'a Held,
        dialog: &'a mut dyn Dialog,
    ) -> Result<Self, Refusal> {
        let records = concurrently(&data_members(config), |member| {
            (member.to_owned(), known(await_idle(config, member)))
        });
        let now = Situation { records: records.into_iter().collect(), ..Situation::default() };
        let mut cluster =
            Self { config, dialog, now, blocked: None, claim, steps: Vec::new(), stopped_at: None };
        cluster.refresh().map(|()| cluster)
    }

    fn refresh(&mut self) -> Result<(), Refusal> {
        let status = poll(SILENCE_MAX, || {
            Ok(status(self.config).map_or_else(|it| Waiting::Pending(it.why), Waiting::Done))
        })?;
        let received = |it: Member| Some((it.name, it.receive_lsn?.parse::<Lsn>().ok()?.0));
        (self.now.announced, self.now.system_id) =
            (status.announced, status.system_identifier.and_then(|it| it.parse().ok()));
        self.now.received = status.members.into_iter().filter_map(received).collect();
        (self.now.term, self.now.primary, self.now.pause) =
            (status.term, status.primary, status.pause.map(|it| it.id));
        Ok(())
    }

    /// Follows a course to its end, or until `is_interrupted` is set.
    pub(super) fn follow(
        &mut self,
        course: &Course,
        is_interrupted: Option<&AtomicBool>,
    ) -> Result<(), Refusal> {
        let mut journal = Journal::default();
        loop {
            self.refresh()?;
            self.claim.require()?;
            if is_interrupted.is_some_and(|it| it.load(Ordering::Relaxed)) {
                return Err(Refusal::refused("the command was interrupted"));
            }
            let action = next(course, &self.now, &journal);
            journal.note(&action);
            match action {
                Action::End(result) => return result,
                Action::Perform(tasks) => self.perform_noted(&tasks, &mut journal),
                Action::Pause => {
                    pause::begin(self.config, PAUSE, "pgfo upgrade", AGREED_WITHIN)?;
                    self.stopped_at = matches!(course, Course::Convert { .. }).then(Instant::now);
                }
                Action::Resume { is_primary_gone } => {
                    self.claim.show("ending the pause");
                    let command = Command::Resume { confirmed: is_primary_gone };
                    let (ResumeReceipt { paused }, submission) =
                        submit(self.config, command, SERVING_WITHIN)?;
                    paused.then(|| submission.outcome::<IgnoredAny>()).transpose()?;
                }
                Action::AwaitLinked(absent) | Action::AwaitStandbys(absent) => {
                    self.await_standbys(&absent)?
                }
                Action::AwaitCommit => self.await_commit()?,
            }
        }
    }

    fn perform_noted(&mut self, tasks: &[Task], journal: &mut Journal) {
        for (task, outcomes) in tasks.iter().zip(self.perform(tasks)) {
            for (member, outcome) in outcomes {
                match (&outcome, &task.step) {
                    (Ok(found), _) => found
                        .warnings
                        .iter()
                        .for_each(|it| self.dialog.warn(format!("{member}: {}", printable_lines(it)))),
                    (Err(why), Step::Link { .. }) => {
                        self.dialog.warn(format!("{member} will be rebuilt: {why}"))
                    }
                    // A primary that refuses to halt only says that the new version has started.
                    (Err(_), Step::Halt { .. }) => {}
                    (Err(why), _) if task.need == Need::Optional => {
                        self.dialog.warn(format!("{} has failed on {member}: {why}", task.title))
                    }
                    (Err(_), _) => {}
                }
                if let (Ok(_), Step::Adopt, Some(outage)) =
                    (&outcome, &task.step, self.stopped_at.map(|at| at.elapsed()))
                {
                    self.dialog.tell(&format!(
                        "the new version serves the clients, {:.1} s after they were stopped",
                        outage.as_secs_f64()
                    ));
                    self.dialog.record("outage_ms", json!(outage.as_millis()));
                }
                journal.note_step(&member, task, outcome.err());
            }
        }
    }

    /// Runs a step that only inspects the members that have answered so far.
    pub(super) fn examine(&mut self, title: &'static str, step: Step) -> Outcomes {
        let members =
            self.now.records.iter().filter(|(_, it)| it.is_ok()).map(|(name, _)| name.clone()).collect();
        self.perform(&[Task { title, members, step, need: Need::Now }]).concat()
    }

    /// Runs the tasks at the same time, and returns the outcomes of each.
    fn perform(&mut self, tasks: &[Task]) -> Vec<Outcomes> {
        let title = |task: &Task| format!("{} ({})", task.title, task.members.join(", "));
        let (config, begun, (ended, ends)) = (self.config, Instant::now(), channel());
        let mut all: Vec<Option<Outcomes>> = vec![None; tasks.len()];
        std::thread::scope(|scope| {
            for (at, task) in tasks.iter().enumerate() {
                let ended = ended.clone();
                let members = Vec::from_iter(&task.members);
                scope.spawn(move || {
                    ended.send((at, concurrently(&members, |member| perform(config, member, &task.step))))
                });
            }
            drop(ended);
            loop {
                let running = tasks.iter().zip(&all).filter(|(_, outcomes)| outcomes.is_none());
                let running = running.map(|(task, _)| title(task)).collect::<Vec<_>>().join(" and ");
                if running.is_empty() {
                    break;
                }
                self.claim.show(&running);
                let work = self.dialog.show_work(&running);
                let Ok((at, results)) = ends.recv() else { break };
                drop(work);
                let (task, (records, outcomes)): (_, (Vec<_>, Vec<_>)) =
                    (&tasks[at], results.into_iter().unzip());
                let (took, is_done) = (begun.elapsed(), outcomes.iter().all(Result::is_ok));
                let how = if is_done { "done" } else { "failed" };
                self.dialog.tell(&format!("{}: {how} after {:.1} s", title(task), took.as_secs_f64()));
                self.steps.push(json!({ "step": task.step.to_string(), "members": task.members, "done": is_done, "took_ms": took.as_millis() }));
                self.now.records.extend(task.members.iter().cloned().zip(records));
                all[at] = Some(task.members.iter().cloned().zip(outcomes).collect());
            }
        });
        all.into_iter().flatten().collect()
    }

    /// Waits until the standbys stream, except those that are `absent` or delayed.
    pub(super) fn await_standbys(&self, absent: &[String]) -> Result<(), Refusal> {
        self.claim.show("waiting for the standbys");
        let is_late = |it: &&Member| {
            let streams =
                it.state == State::Streaming || it.priority == Some(0) && it.state == State::NotStreaming;
            let takes_part = matches!(it.role, Role::Primary | Role::Witness) || streams;
            let is_witness_down = it.role == Role::Witness && it.state == State::NoHeartbeat;
            !absent.contains(&it.name)
                && !is_witness_down
                && !(takes_part && (!it.votes || it.able == Some(true)))
        };
        poll(SERVING_WITHIN, || {
            let status = status(self.config)?;
            Ok(match status.members.iter().find(is_late) {
                _ if status.primary.is_none() => {
                    Waiting::Pending("there is no primary; see `pgfo status`".to_owned())
                }
                Some(late) => {
                    Waiting::Pending(format!("{} does not stream or vote yet; see `pgfo status`", late.name))
                }
                None => Waiting::Done(()),
            })
        })
    }

    fn await_commit(&mut self) -> Result<(), Refusal> {
        self.claim.show("waiting for a commit");
        let until = Instant::now() + SERVING_WITHIN;
        let elected = poll(SERVING_WITHIN, || {
            let status = status(self.config)?;
            let elected = status.primary.map(|primary| Waiting::Done(Primary { primary, term: status.term }));
            Ok(elected
                .unwrap_or_else(|| Waiting::Pending("there is no primary; see `pgfo status`".to_owned())))
        })?;
        self.blocked = await_commit(self.config, elected, until)?.blocked;
        Ok(())
    }

    /// Adds the steps to the result, and waits a limited time until `pgfo status` no longer reports an upgrade that has ended.
    pub(super) fn close(self, done: Result<(), Refusal>) -> Result<(), Refusal> {
        self.dialog.record("steps", self.steps.into());
        if self.now.silent().is_empty() && !self.now.any(|_, it| it.phase != Phase::Complete) {
            let _only_outdated = await_status(self.config, SILENCE_MAX / 2, |status| {
                let is_left = status.faults.iter().any(|it| it.heading() == Some(Heading::UpgradeUnfinished));
                if is_left { Err(String::new()) } else { Ok(()) }
            });
        }
        done.and(self.blocked.map_or(Ok(()), |why| Err(Refusal { exit: Exit::Degraded, why })))
    }
}

fn ask<C: Call>(config: &Config, member: &str, request: &C) -> Result<C::Reply, CallError> {
    call(config, member, request, REPLY_WITHIN).unwrap_or(Err(CallError::Unreachable))
}

fn known(progress: Result<Progress, String>) -> Known {
    progress.map(|it| it.record)
}

/// Waits until a member runs no step.
fn await_idle(config: &Config, member: &str) -> Result<Progress, String> {
    let (begun, mut heard) = (Instant::now(), Instant::now());
    loop {
        match ask(config, member, &InspectUpgrade {}) {
            Ok(progress) if !progress.is_busy => return Ok(progress),
            Ok(_) => heard = Instant::now(),
            Err(CallError::Unreachable | CallError::TimedOut) if heard.elapsed() < SILENCE_MAX => {}
            Err(why) => return Err(why.to_string()),
        }
        std::thread::sleep((begun.elapsed() / 40).clamp(POLL_MIN, POLL_MAX));
    }
}

/// Performs a step on a member, and returns its record afterwards with the outcome.
fn perform(config: &Config, member: &str, step: &Step) -> (Known, Result<Findings, String>) {
    let begin = BeginStep { id: rand::random(), step: step.clone() };
    let mut sent = ask(config, member, &begin);
    if sent == Err(CallError::Unreachable) {
        // The connection may not be back after a restart of the daemon.
        if let Err(why) = await_idle(config, member) {
            return (Err(why.clone()), Err(why));
        }
        sent = ask(config, member, &begin);
    }
    let progress = await_idle(config, member);
    let outcome = match (sent, &progress) {
        (Err(why), _) if why != CallError::TimedOut => Err(why.to_string()),
        (_, Err(why)) => Err(why.clone()),
        (_, Ok(Progress { outcome: Some(it), .. })) if it.id == begin.id => {
            it.result.clone().map_err(|why| printable_lines(&why))
        }
        (_, Ok(_)) => Err("the step was interrupted".to_owned()),
    };
    (known(progress), outcome)
}

pub(super) fn printable_lines(text: &str) -> String {
    text.lines().map(|line| printable(line.to_owned())).collect::<Vec<_>>().join("\n    ")
}

/// Adds the way on to the failure of a course.
pub(super) fn continued_with(refusal: &Refusal, what: &str, option: &str) -> Refusal {
    unfinished(format!(
        "{}\nThe {what} is unfinished: run `pgfo upgrade {option}` to continue it.",
        refusal.why
    ))
}
