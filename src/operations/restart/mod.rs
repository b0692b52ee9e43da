//! Restarts PostgreSQL to apply settings that require a restart. Standbys are restarted one at a time. The primary is restarted by a
//! switchover, or in place during a pause and if unlogged tables have rows. If a limit is lowered, the primary comes first.

mod order;
mod plan;
mod progress;

pub use progress::{Event, Planned, Show};

use crate::claim::{self, Failure, Held};
use crate::client::commit_check::await_commit;
use crate::client::exclusion::{Absence, Exclusion, await_confirming};
use crate::client::request::submit;
use crate::client::shutdown::{self, ShowProgress, Unprepared};
use crate::client::switchover::{self, Switchover};
use crate::client::{pause, status};
use pgfo_api::operation::Operation;
use pgfo_api::requests::Primary;
use pgfo_api::restart::Run;
use pgfo_api::shutdown::OutageEstimate;
use pgfo_config::Config;
use pgfo_core::Nanos;
use pgfo_host::exit::{Exit, Refusal};
use pgfo_system::control::Command;
use pgfo_system::wait::Wait;
use plan::Plan;
use progress::Progress;
use serde::de::IgnoredAny;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long to wait for each instance if the request has no timeout.
const BACK_WITHIN: Nanos = Nanos::from_millis(600_000);
const REPLAY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a restarted primary may take for its first commit. The pause prevents a failover meanwhile.
const FIRST_COMMIT_MAX: Duration = Duration::from_secs(30);
const PAUSED_WITHIN: Duration = Duration::from_secs(15);
const RESUMED_WITHIN: Duration = Duration::from_secs(60);

pub struct Request {
    /// The member to restart, unless it is this one or `all`.
    pub name: Option<String>,
    pub all: bool,
    pub dry_run: bool,
    /// Whether to check that PostgreSQL would start, and that the standbys could follow.
    pub checks: bool,
    /// Whether a dry run runs the checkpoints that estimate the outage.
    pub estimates: bool,
    /// Whether the operator prefers a switchover to the rows of unlogged tables.
    pub discards_unlogged: bool,
    /// How long to wait for each instance, and for its checkpoints. Otherwise those run for as long as they make progress.
    pub timeout: Option<Nanos>,
    pub show_shutdown: ShowProgress,
}

/// How the operation ends early.
pub enum End {
    /// An event has shown the reason.
    Shown(Exit),
    Refused(Refusal),
}

impl From<Refusal> for End {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Failure for End {
    fn exit(&self) -> Exit {
        match self {
            Self::Shown(exit) | Self::Refused(Refusal { exit, .. }) => *exit,
        }
    }
}

/// Restarts the instances one at a time, and stops at the first that does not come back.
pub fn run(config: &Config, request: &Request, show: Show) -> Result<(), End> {
    let restart =
        |claim: &Held| Restart { config, request, progress: Progress::new(config, claim, show) }.run();
    // The restart of one member may be its repair, which no claim delays.
    if request.all {
        claim::hold(config, Operation::RestartAll, request.dry_run, restart)
    } else {
        claim::without(restart)
    }
}

struct Restart<'a> {
    config: &'a Config,
    request: &'a Request,
    progress: Progress<'a>,
}

impl Restart<'_> {
    fn run(&self) -> Result<(), End> {
        let Self { config, request, progress } = self;
        let status = status(config)?;
        let named = (!request.all).then(|| request.name.as_deref().unwrap_or(&status.member));
        if let Some(name) = named {
            // The daemon reports whether the member does not exist or has no PostgreSQL.
            self.current_run(name)?;
        }
        let plan = Plan::new(config, progress, &status, named, request)?;
        plan.warnings.iter().for_each(|warning| progress.show(Event::Warning(warning)));
        let first = plan.primary_first.as_ref().zip(plan.primary.as_ref());
        if let Some((why, name)) = first {
            progress.note(&format!("{why}, so the primary {name} is restarted first and in place"));
        }
        if let Some(name) = plan.primary.as_ref().filter(|_| plan.keeps_unlogged) {
            progress.note(&format!(
                "the primary {name} is restarted in place, because a switchover would empty its unlogged tables; \
                 --discard-unlogged switches over"
            ));
        }
        if request.dry_run {
            return self.describe(&plan);
        }
        if let Some((_, name)) = first {
            self.restart_primary(name, false)?;
            plan.synchronous.iter().try_for_each(|standby| self.await_confirming(standby))?;
            return self.after_primary(name, &plan);
        }
        plan.standbys.iter().try_for_each(|name| self.restart_standby(name, &plan))?;
        let Some(name) = &plan.primary else { return Ok(()) };
        self.restart_primary(name, plan.switches_over)?;
        if plan.switches_over && !plan.synchronous.is_empty() { self.await_confirming(name) } else { Ok(()) }
    }

    fn back_within(&self) -> Nanos {
        self.request.timeout.unwrap_or(BACK_WITHIN)
    }

    fn timeout(&self) -> Duration {
        Duration::from_nanos(self.back_within().0)
    }

    /// Shortens the shutdown by checkpoints. An instance that cannot write one may need the restart all the more.
    fn prepare(&self, name: &str) -> Result<Option<OutageEstimate>, Refusal> {
        self.progress.claim.show(&format!("waiting for a checkpoint on {name}"));
        let limit = self.request.timeout.map(|_| self.timeout());
        Ok(match shutdown::prepare(self.config, name, limit, &self.request.show_shutdown)? {
            Ok(estimate) => Some(estimate),
            Err(Unprepared::Skipped(why) | Unprepared::Stalled(why) | Unprepared::Interrupted(why)) => {
                self.progress.note(&format!("no checkpoint shortens the shutdown of {name}: {why}"));
                None
            }
        })
    }

    fn describe(&self, plan: &Plan) -> Result<(), End> {
        for name in plan.members() {
            let switches_over = (plan.primary.as_ref() == Some(name)).then_some(plan.switches_over);
            let run = &self.current_run(name)?;
            let estimate =
                if switches_over.is_some() && self.request.estimates { self.prepare(name)? } else { None };
            let outage = estimate.map(|it| {
                let outage_ms = if plan.switches_over { it.switchover_ms } else { it.restart_ms };
                (outage_ms, shutdown::describe_outage(&it, outage_ms))
            });
            let warnings = &plan.warnings;
            self.progress.show(Event::Planned(Planned { name, run, switches_over, warnings, outage }));
        }
        Ok(())
    }

    /// Q7: commits do not wait for the standby during its restart, and it confirms them again before the next member is restarted.
    fn restart_standby(&self, name: &str, plan: &Plan) -> Result<(), End> {
        self.prepare(name)?;
        self.progress.claim.require()?;
        let what = format!("the primary to stop waiting for {name}");
        let exclusion =
            self.progress.during(name, &what, || Exclusion::begin(self.config, name, Absence::Temporary))?;
        if let Some(warning) = exclusion.impact.warning.as_ref().filter(|it| !plan.warnings.contains(it)) {
            self.progress.show(Event::Warning(warning));
        }
        let confirmed = exclusion.impact.confirms;
        self.in_place(name)?;
        drop(exclusion);
        if confirmed { self.await_confirming(name) } else { Ok(()) }
    }

    /// Waits until a member is a synchronous standby.
    fn await_confirming(&self, name: &str) -> Result<(), End> {
        let waiting = || await_confirming(self.config, name, self.timeout());
        Ok(self.progress.during(name, &format!("{name} to confirm commits again"), waiting)?)
    }

    /// Restarts each standby as soon as it has replayed the primary's restart, so that a delayed standby holds up no other.
    fn after_primary(&self, primary: &str, plan: &Plan) -> Result<(), End> {
        let (config, mut standbys) = (self.config, Vec::from_iter(&plan.standbys));
        let restarted_at = plan::limits(config, primary)?.map_err(|why| {
            let why = format!("the standbys were not restarted: {why}; run this command again");
            Refusal { exit: Exit::Unknown, why }
        })?;
        // A standby whose limit was raised at the same time pauses at the record that it has to reach.
        let is_ready = |name: &&String| matches!(plan::limits(config, name), Ok(Ok(own)) if own.replay_paused || own.position >= restarted_at.position);
        while let Some(first) = standbys.first() {
            let names = standbys.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
            let wait = Wait::within(self.timeout(), REPLAY_POLL_INTERVAL);
            let ready =
                self.progress.during(first, &format!("{names} to replay the restart of {primary}"), || {
                    wait.poll(|| standbys.iter().position(is_ready))
                });
            let Ok(at) = ready else {
                let why = format!(
                    "{names} did not replay the restart of {primary} within {}, and cannot start with a lowered limit before \
                     that; run `pgfo restart NAME` for each once it has caught up",
                    self.back_within()
                );
                return Err(Refusal { exit: Exit::Unknown, why }.into());
            };
            let name = standbys.remove(at);
            let checked = if self.request.checks {
                plan::check_start(config, &self.progress, name, false)
            } else {
                Ok(())
            };
            checked.map_err(End::from).and_then(|()| self.restart_standby(name, plan)).map_err(|end| {
                self.followed_by(
                    end,
                    &format!("{primary} has its new limits; run `pgfo restart NAME` for each of {names}"),
                )
            })?;
        }
        Ok(())
    }

    /// Adds what the operator has to know after a failure.
    fn followed_by(&self, end: End, note: &str) -> End {
        match end {
            End::Refused(Refusal { exit, why }) => {
                Refusal { exit, why: format!("{why}\npgfo: {note}") }.into()
            }
            End::Shown(_) => {
                self.progress.note(&format!("pgfo: {note}"));
                end
            }
        }
    }

    fn restart_primary(&self, name: &str, switches_over: bool) -> Result<(), End> {
        // The checkpoints come before the pause, during which no failover is possible.
        if !switches_over {
            self.prepare(name)?;
        }
        self.progress.claim.require()?;
        let now = status(self.config)?;
        if now.primary.as_deref() != Some(name) {
            let why = format!("{name} is no longer the primary, and was not restarted; see `pgfo status`");
            return Err(Refusal::refused(why).into());
        }
        if switches_over {
            let started = self.current_run(name)?.started;
            self.progress.during(name, "the switchover", || self.switch_over())?;
            return self.await_back(name, Command::AwaitRestart { name: name.to_owned(), started });
        }
        // A pause that an operator started is left for that operator to end.
        if now.pause.is_some() {
            let note = "the cluster is still paused; `pgfo resume` lets a standby take over";
            return self.in_place(name).map_err(|end| self.followed_by(end, note));
        }
        let pausing = || pause::begin_for_restart(self.config, self.back_within(), PAUSED_WITHIN);
        let restarted =
            self.progress.during(name, "the pause", pausing).map_err(End::from).and_then(|paused| {
                self.progress.show(Event::Paused(&paused));
                self.in_place(name)
            });
        // A pause whose request has failed may have started anyway, and a primary that is not back has to be replaced.
        match (restarted, self.resume(name)) {
            (Err(end), Err(End::Refused(second))) => Err(self.followed_by(end, &second.why)),
            (restarted, resumed) => restarted.and(resumed),
        }
    }

    fn resume(&self, name: &str) -> Result<(), End> {
        let seen = self
            .progress
            .during(name, "the end of the pause", || pause::end(self.config, false, RESUMED_WITHIN))?;
        self.progress.show(Event::Resumed(seen.as_ref()));
        if seen.is_some_and(|it| it.blocked.is_some()) { Err(End::Shown(Exit::Degraded)) } else { Ok(()) }
    }

    fn switch_over(&self) -> Result<(), End> {
        let (timeout, show) = (self.request.timeout, Arc::clone(&self.request.show_shutdown));
        let discards_unlogged = self.request.discards_unlogged;
        let request =
            switchover::Request { timeout, discards_unlogged, show, ..switchover::Request::default() };
        let switchover = Switchover::request(self.config, request)?;
        let answer = &switchover.answer;
        self.progress.show(Event::SwitchoverChecked(answer));
        if switchover.is_forbidden() {
            return Err(End::Shown(Exit::Refused));
        }
        let Some(outcome) = switchover.outcome() else { return Ok(()) };
        self.progress.show(Event::SwitchoverEnded(answer, &outcome));
        match outcome.seen {
            Ok(seen) if seen.blocked.is_none() && answer.to.as_ref() == Some(&seen.on.primary) => Ok(()),
            Ok(_) => Err(End::Shown(Exit::Degraded)),
            Err(refusal) => Err(End::Shown(refusal.exit)),
        }
    }

    fn in_place(&self, name: &str) -> Result<(), End> {
        self.progress.show(Event::Restarting(name));
        self.await_back(name, Command::Restart { name: name.to_owned(), dry_run: false })
    }

    /// Submits the command, and waits until a new run of the instance streams or accepts writes.
    fn await_back(&self, name: &str, command: Command) -> Result<(), End> {
        let (config, begun) = (self.config, Instant::now());
        // A switchover has reported its own shutdown.
        let stops = matches!(command, Command::Restart { .. });
        let submitted = || submit::<IgnoredAny>(config, command, self.timeout())?.1.outcome();
        let followed = || shutdown::follow(config, name, &self.request.show_shutdown, submitted);
        let run: Run = self.progress.during(name, &format!("{name} to come back"), followed)?;
        if !run.in_recovery {
            let elected = Primary { primary: name.to_owned(), term: status(config)?.term };
            let until = (begun + self.timeout()).min(Instant::now() + FIRST_COMMIT_MAX);
            let failed = |exit, why| Refusal { exit, why: format!("the restart is complete: {why}") };
            let seen = self
                .progress
                .during(name, &format!("a commit on {name}"), || await_commit(config, elected, until));
            let seen = seen.map_err(|it| failed(it.exit, it.why))?;
            let replaced = (seen.on.primary != name).then(|| format!("{} has taken over", seen.on.primary));
            if let Some(why) = seen.blocked.or(replaced) {
                return Err(failed(Exit::Degraded, why).into());
            }
        }
        let (took, shutdown) = (begun.elapsed(), stops.then(|| shutdown::end(config, name)));
        self.progress.show(Event::Restarted { name, is_standby: run.in_recovery, took, shutdown });
        Ok(())
    }

    /// Returns the current run of a member's PostgreSQL.
    fn current_run(&self, name: &str) -> Result<Run, Refusal> {
        let command = Command::Restart { name: name.to_owned(), dry_run: true };
        Ok(submit(self.config, command, Duration::ZERO)?.0)
    }
}
