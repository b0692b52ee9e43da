//! Runs the steps of an upgrade on the members, and shows their progress.

use crate::call::{call, concurrently};
use crate::overrides::access::data_members;
use crate::report::Report;
use crate::wait::{Progress as Waiting, poll};
use crate::{ask, pipe};
use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use pgfo_api::call::{Call, CallError};
use pgfo_api::status::StatusReport;
use pgfo_api::upgrade::{BeginStep, ClaimUpgrade, Findings, InspectUpgrade, Phase, Progress, Record, Step};
use pgfo_config::Config;
use pgfo_events::printable;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Request;
use pgfo_system::runbook::Heading;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const REPLY_WITHIN: Duration = Duration::from_secs(1);
/// A daemon restarts during an upgrade. One that is silent for longer than this counts as lost.
const SILENCE_MAX: Duration = Duration::from_secs(20);
const POLL_MIN: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(250);

pub(super) struct Cluster<'a> {
    pub(super) config: &'a Config,
    /// The names of the data members.
    pub(super) members: Vec<&'a str>,
    is_quiet: bool,
    steps: Mutex<Vec<Value>>,
}

/// The record of each data member, or why it is unknown.
pub(super) type Records<'a> = BTreeMap<&'a str, Result<Option<Record>, String>>;

impl<'a> Cluster<'a> {
    pub(super) fn new(config: &'a Config, is_quiet: bool) -> Self {
        Self { config, members: data_members(config), is_quiet, steps: Mutex::default() }
    }

    pub(super) fn status(&self) -> Result<StatusReport, Refusal> {
        let answer = ask(self.config, &Request::Status).map_err(|why| Refusal::from(&why))?;
        Ok(serde_json::from_value(answer)
            .context("the daemon runs a different pgfo version than this command")?)
    }

    fn ask<C: Call>(&self, member: &str, request: &C) -> Result<C::Reply, CallError> {
        call(self.config, member, request, REPLY_WITHIN).unwrap_or(Err(CallError::Unreachable))
    }

    /// Runs `work` while no other command can work on the members. A member that does not answer is left to `work`.
    pub(super) fn exclusively(&self, work: impl FnOnce() -> Result<(), Refusal>) -> Result<(), Refusal> {
        let id = rand::random();
        let claim = |member: &str, releases| self.ask(member, &ClaimUpgrade { id, releases }) != Ok(false);
        let claim_all = |releases| drop(concurrently(&self.members, |member| claim(member, releases)));
        // The claim of a command that was killed expires. In a fixed order, one of two commands gets all members.
        let claimed = poll(ClaimUpgrade::LASTS + REPLY_WITHIN, || {
            let is_mine = self.members.iter().all(|member| claim(member, false));
            Ok(if is_mine { Waiting::Done(()) } else { Waiting::Pending(String::new()) })
        });
        let (ended, end) = channel::<()>();
        let done = std::thread::scope(|scope| {
            claimed.map_err(|_| Refusal::refused("another `pgfo upgrade` is running: wait for its end"))?;
            scope.spawn(move || {
                while end.recv_timeout(ClaimUpgrade::LASTS / 8) == Err(RecvTimeoutError::Timeout) {
                    claim_all(false);
                }
            });
            let _ended = ended;
            work()
        });
        claim_all(true);
        done
    }

    /// Waits a limited time until `pgfo status` no longer reports an upgrade that has ended.
    pub(super) fn await_reports(&self) {
        let is_reported = |name: &&str| {
            let record = self.ask(name, &InspectUpgrade {}).ok().map(|it| it.record);
            record.is_none_or(|it| it.is_some_and(|it| it.phase != Phase::Complete))
        };
        if !self.members.iter().any(is_reported) {
            let _only_outdated = poll(SILENCE_MAX / 2, || {
                let faults = self.status()?.faults;
                let is_left = faults.iter().any(|it| it.heading() == Some(Heading::UpgradeUnfinished));
                Ok(if is_left { Waiting::Pending(String::new()) } else { Waiting::Done(()) })
            });
        }
    }

    /// Waits until a member runs no step.
    fn await_idle(&self, member: &str) -> Result<Progress, String> {
        let (begun, mut heard) = (Instant::now(), Instant::now());
        loop {
            match self.ask(member, &InspectUpgrade {}) {
                Ok(progress) if !progress.is_busy => return Ok(progress),
                Ok(_) => heard = Instant::now(),
                Err(CallError::Unreachable | CallError::TimedOut) if heard.elapsed() < SILENCE_MAX => {}
                Err(CallError::Unsupported) => {
                    return Err("its daemon runs an earlier release of pgfo".to_owned());
                }
                Err(why) => return Err(why.to_string()),
            }
            std::thread::sleep((begun.elapsed() / 40).clamp(POLL_MIN, POLL_MAX));
        }
    }

    /// Returns the records, once the steps of an earlier command have ended.
    pub(super) fn records(&self) -> Records<'a> {
        concurrently(&self.members, |member| (member, self.await_idle(member).map(|it| it.record)))
            .into_iter()
            .collect()
    }

    pub(super) fn record(&self, member: &str) -> Result<Record, Refusal> {
        let record =
            self.await_idle(member).and_then(|it| it.record.ok_or_else(|| "it has no record".to_owned()));
        record.map_err(|why| unfinished(format!("{member}: {why}")))
    }

    fn perform(&self, member: &str, step: &Step) -> Result<Findings, String> {
        let begin = BeginStep { id: rand::random(), step: step.clone() };
        let sent = match self.ask(member, &begin) {
            // The connection may not be back after a restart of the daemon.
            Err(CallError::Unreachable) => self.await_idle(member).map(|_| self.ask(member, &begin))?,
            sent => sent,
        };
        if let Err(why) = sent
            && why != CallError::TimedOut
        {
            return Err(why.to_string());
        }
        let outcome = self.await_idle(member)?.outcome.filter(|outcome| outcome.id == begin.id);
        outcome.ok_or_else(|| "the step was interrupted".to_owned())?.result.map_err(printable_lines)
    }

    /// Runs a step on these members at the same time, and returns the outcome of each.
    pub(super) fn each<'m>(
        &self,
        what: &str,
        members: &[&'m str],
        step: &Step,
    ) -> Vec<(&'m str, Result<Findings, String>)> {
        if members.is_empty() {
            return Vec::new();
        }
        let (begun, title) = (Instant::now(), format!("{what} ({})", members.join(", ")));
        let spinner = if self.is_quiet { ProgressBar::hidden() } else { ProgressBar::new_spinner() };
        spinner.set_style(
            ProgressStyle::with_template("{spinner} {msg} {elapsed}")
                .unwrap_or_else(|_| ProgressStyle::default_spinner()),
        );
        spinner.set_message(title.clone());
        spinner.enable_steady_tick(Duration::from_millis(200));
        let outcomes = concurrently(members, |member| (member, self.perform(member, step)));
        spinner.finish_and_clear();
        let (took, is_done) = (begun.elapsed(), outcomes.iter().all(|(_, outcome)| outcome.is_ok()));
        pipe::say(&format!(
            "{title}: {} after {:.1} s",
            if is_done { "done" } else { "failed" },
            took.as_secs_f64()
        ));
        let noted =
            json!({ "step": step.name(), "members": members, "done": is_done, "took_ms": took.as_millis() });
        self.steps.lock().unwrap_or_else(PoisonError::into_inner).push(noted);
        outcomes
    }

    /// Like [`Self::each`], for a step that must succeed everywhere.
    pub(super) fn all(&self, what: &str, members: &[&str], step: &Step) -> Result<(), Refusal> {
        let failures = self.each(what, members, step).into_iter();
        let failures: Vec<String> =
            failures.filter_map(|(member, it)| Some(format!("{member}: {}", it.err()?))).collect();
        if failures.is_empty() { Ok(()) } else { Err(unfinished(failures.join("\n"))) }
    }

    pub(super) fn add_steps(&self, report: &mut Report) {
        report.set("steps", &*self.steps.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

pub(super) const fn unfinished(why: String) -> Refusal {
    Refusal { exit: Exit::Unknown, why }
}

/// Returns the members whose records meet a condition.
pub(super) fn those<'a>(records: &Records<'a>, holds: impl Fn(&str, &Record) -> bool) -> Vec<&'a str> {
    let has = |name: &str, record: &Result<Option<Record>, String>| matches!(record, Ok(Some(record)) if holds(name, record));
    records.iter().filter(|(name, record)| has(name, record)).map(|(name, _)| *name).collect()
}

/// Refuses if a member's record is unknown. `doing` is the option with which the operator continues.
pub(super) fn require_all(records: &Records<'_>, doing: &str) -> Result<(), Refusal> {
    match records.iter().find_map(|(name, record)| Some((name, record.as_ref().err()?))) {
        None => Ok(()),
        Some((name, why)) => Err(unfinished(format!(
            "{name}: {why}; start that member with this release or remove it, and run `pgfo upgrade {doing}` again"
        ))),
    }
}

pub(super) fn printable_lines(text: String) -> String {
    text.lines().map(|line| printable(line.to_owned())).collect::<Vec<_>>().join("\n    ")
}
