//! The daemon's side of `pgfo restart`: identifies the current run of a member's PostgreSQL, and recognizes when a new
//! run is back.

use super::goal::{Goal, Prepared, Restart, Step};
use crate::calls::Calls;
use crate::health::readiness::finding_of;
use crate::member_list::unknown;
use crate::settings;
use crate::tasks::start_checks::StartChecks;
use pgfo_actors::Observer;
use pgfo_api::requests::{Done, Outcome, Receipt};
use pgfo_api::restart::{BELOW_PRIMARY, DescribeFailingRun, MemberLimits, Run};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{MemberId, OperatorRequest, StartCheck};
use pgfo_postgres::{Connector, current_run, prospects, wal_position};
use pgfo_system::control::ControlError;
use pgfo_system::finding::Check;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
const START_FAILED: &str = "start-failed";

pub(super) async fn restart(
    name: &str,
    dry_run: bool,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    calls: &Calls,
) -> Result<Prepared, ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    let run = query_run(member, view, config, start_checks, calls).await?;
    if dry_run {
        return Ok(Prepared::only(Receipt::Restart(run)));
    }
    if !view.reaches(member) {
        let remedy = "start that daemon, or restart PostgreSQL there manually";
        return Err(refused(format!("the daemon of {name} is unreachable"), remedy));
    }
    if !run.in_recovery && !view.holds_planned_pause() {
        let remedy = "pause the cluster first, or run `pgfo switchover`";
        return Err(refused(format!("{name} accepts writes, so a restart would cause a failover"), remedy));
    }
    let goal = Restart {
        member,
        started: run.started,
        as_primary: !run.in_recovery,
        unchanged: true,
        back_at: None,
    };
    Ok(Prepared::new(Receipt::Restart(run), request(&goal), Goal::Restart(goal)))
}

/// Awaits a restart that has another cause than a request.
pub(super) fn await_restart(name: &str, started: i64, config: &Config) -> Result<Prepared, ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    let goal = Restart { member, started, as_primary: false, unchanged: false, back_at: None };
    Ok(Prepared { goal: Some(Goal::Restart(goal)), ..Prepared::only(Receipt::Empty) })
}

/// The request names the postmaster, so a repetition never restarts its successor.
pub(super) const fn request(goal: &Restart) -> OperatorRequest {
    OperatorRequest::Restart { member: goal.member, postmaster_started: goal.started }
}

/// A restart is done when a new run streams or accepts writes. A heartbeat does not identify the run, so PostgreSQL is queried.
pub(super) async fn step(
    goal: &mut Restart,
    timeout: Nanos,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    calls: &Calls,
) -> Step {
    let name = view.settings.name(goal.member);
    let run = query_run(goal.member, view, config, start_checks, calls).await;
    goal.unchanged = run.as_ref().is_ok_and(|run| run.started == goal.started);
    let seen = match run {
        Err(why) if why.code == START_FAILED => return Step::Ended(Outcome::Unknown(why.to_string())),
        // The instance does not answer while it is down.
        Err(why) => why.message,
        Ok(Run { session_error: Some(error), .. }) if !goal.unchanged => {
            let why = format!(
                "{name} was restarted, but accepts no new session: {error}; see PostgreSQL's log there"
            );
            return Step::Ended(Outcome::Unknown(why));
        }
        Ok(run) if goal.as_primary && run.in_recovery => {
            let why =
                format!("{name} came back as a standby, because the pause had ended; see `pgfo status`");
            return Step::Ended(Outcome::Unknown(why));
        }
        Ok(run) => {
            let is_back = !goal.unchanged && (run.streams || !run.in_recovery);
            goal.back_at = is_back.then(|| goal.back_at.unwrap_or_else(Instant::now));
            // Members rely on heartbeats. They have to know that the instance is back before the operator's next command.
            let is_heard =
                |at: Instant| run.heard_ms_ago.is_some_and(|ms| u128::from(ms) <= at.elapsed().as_millis());
            if goal.back_at.is_some_and(|at| !run.in_recovery || is_heard(at)) {
                return Step::done(Done::Restarted(run));
            }
            let seen = match (goal.unchanged, is_back) {
                (true, _) => "its PostgreSQL has not been stopped",
                (false, false) => "it accepts sessions, but does not stream",
                (false, true) => "it streams, but its daemon has not reported that",
            };
            seen.to_owned()
        }
    };
    Step::Waiting(format!("{name} is not back after {timeout}: {seen}; `pgfo status` shows why"))
}

fn refused(why: String, remedy: &str) -> ControlError {
    ControlError::new("no-restart", why, remedy)
}

pub(super) fn connector(member: MemberId, name: &str, config: &Config) -> Result<Connector, ControlError> {
    let connectors = settings::targets(config).map(|targets| targets.connectors);
    connectors.ok().and_then(|all| all.get(&member).cloned()).ok_or_else(|| {
        refused(format!("{name} is a witness: it has no PostgreSQL"), "specify another member")
    })
}

/// Queries a member's PostgreSQL for the limits that decide the order of restarts.
pub(crate) async fn query_limits(name: String, config: Config) -> Result<MemberLimits, ControlError> {
    let Some(member) = config.membership.id_of(&name) else { return Err(unknown(&name, &config)) };
    let (connector, deadline) = (connector(member, &name, &config)?, Instant::now() + QUERY_TIMEOUT);
    let mute = |why| refused(format!("PostgreSQL on {name} does not answer: {why}"), "see `pgfo status`");
    let position = wal_position(connector.clone(), deadline).await.map_err(mute)?;
    let seen = prospects(connector, deadline).await.map_err(mute)?;
    Ok(MemberLimits {
        running: seen.limits,
        after_restart: seen.limits_after_restart,
        position,
        replay_paused: seen.replay_paused,
    })
}

async fn query_run(
    member: MemberId,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    calls: &Calls,
) -> Result<Run, ControlError> {
    let name = view.settings.name(member);
    let connector = connector(member, name, config)?;
    let run = current_run(connector, Instant::now() + QUERY_TIMEOUT).await;
    // If the call fails, the error of the query is the one to report.
    if run.is_err()
        && let Ok(Some(run)) = calls.ask(member, &DescribeFailingRun {}, QUERY_TIMEOUT).await
    {
        return Ok(run);
    }
    let run = run.map_err(|why| match start_checks.failures().get(&member) {
        Some(failure) => ControlError::new(
            START_FAILED,
            format!("PostgreSQL did not start on {name}: {failure}"),
            "fix the problem there; pgfo retries the start",
        ),
        None => refused(format!("PostgreSQL on {name} does not answer: {why}"), "see `pgfo status`"),
    })?;
    let heard_ms_ago = match member == view.me() {
        true => view.answer().filter(|a| a.postmaster_started == run.started && a.streaming).map(|_| 0),
        false => {
            let streams = view.heartbeat(member).and_then(|h| h.postgres).is_some_and(|p| p.streaming);
            view.peer(member).filter(|_| streams).map(|p| Nanos(view.now.nanos_since(p.heard_at)).as_millis())
        }
    };
    Ok(Run {
        started: run.started,
        in_recovery: run.in_recovery,
        streams: run.streams,
        pending: run.pending,
        heard_ms_ago,
        session_error: None,
    })
}

/// M8: asks a member to check whether its PostgreSQL would start.
pub(crate) async fn check_start(
    name: &str,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    daemon: &Observer,
) -> Result<(), ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    if !view.reaches(member) {
        let why = format!("the daemon of {name} is unreachable");
        return Err(ControlError::new(
            "no-restart",
            why,
            "start that daemon, or restart PostgreSQL there manually",
        ));
    }
    let would_fail = |code, why: String| {
        Err(ControlError::new(
            code,
            format!("PostgreSQL would not start on {name}: {why}"),
            "nothing was restarted; correct the configuration there, or skip this check with --no-check",
        ))
    };
    if let Some(found) = finding_of(view, member, &[Check::LogUnwritable]) {
        return would_fail("trial-failed", found.to_string());
    }
    match start_checks.request(member, daemon).await {
        StartCheck::Passed => Ok(()),
        StartCheck::BelowPrimary(why) => would_fail(BELOW_PRIMARY, why),
        StartCheck::Failed(why) => would_fail("trial-failed", why),
        StartCheck::Unknown(why) => Err(ControlError::new(
            "not-checked",
            format!("the configuration of PostgreSQL on {name} could not be checked: {why}"),
            "nothing was restarted; try again, or skip this check with --no-check",
        )),
    }
}
