//! The daemon's side of `pgfo restart`: identifies the current run of a member's PostgreSQL, and forwards the operator's
//! restart request to the core.

use crate::actors::Observer;
use crate::config::Config;
use crate::control::ControlError;
use crate::core::{MemberView, Nanos};
use crate::daemon::member_list::unknown;
use crate::daemon::settings;
use crate::daemon::tasks::start_checks::StartChecks;
use crate::events::{Capability, Observation, OperatorRequest, StartCheck};
use crate::postgres::current_run;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn restart(
    name: &str,
    dry_run: bool,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    let refused = |why: String, remedy: &str| Err(ControlError::new("no-restart", why, remedy));
    let connectors = settings::targets(config).map(|targets| targets.connectors);
    let Some(connector) = connectors.ok().and_then(|all| all.get(&member).cloned()) else {
        return refused(format!("{name} is a witness: it has no PostgreSQL"), "specify another member");
    };
    let run = match current_run(connector, Instant::now() + QUERY_TIMEOUT).await {
        Ok(run) => run,
        Err(why) => {
            if let Some(failure) = start_checks.failures().get(&member) {
                let what = format!("PostgreSQL did not start on {name}: {failure}");
                return Err(ControlError::new(
                    "start-failed",
                    what,
                    "fix the problem there; pgfo retries the start",
                ));
            }
            return refused(format!("PostgreSQL on {name} does not answer: {why}"), "see `pgfo status`");
        }
    };
    if !dry_run {
        if !view.reaches(member) {
            return refused(
                format!("the daemon of {name} is unreachable"),
                "start that daemon, or restart PostgreSQL there manually",
            );
        }
        if !run.in_recovery && !view.holds_planned_pause() {
            let remedy = "pause the cluster first, or run `pgfo switchover`";
            return refused(format!("{name} accepts writes, so a restart would cause a failover"), remedy);
        }
        daemon
            .report(Observation::OperatorRequested(OperatorRequest::Restart {
                member,
                postmaster_started: run.started,
            }))
            .await;
    }
    let heard_ms_ago = match member == view.me() {
        true => view.answer().filter(|a| a.postmaster_started == run.started && a.streaming).map(|_| 0),
        false => {
            let streams = view.heartbeat(member).and_then(|h| h.postgres).is_some_and(|p| p.streaming);
            view.peer(member).filter(|_| streams).map(|p| Nanos(view.now.nanos_since(p.heard_at)).as_millis())
        }
    };
    Ok(json!({
        "started": run.started, "in_recovery": run.in_recovery, "streams": run.streams, "pending": run.pending,
        "heard_ms_ago": heard_ms_ago,
    }))
}

/// M8: asks a member to check whether its PostgreSQL would start. The answer also states whether that member's release supports
/// the check.
pub(crate) async fn check_start(
    name: &str,
    view: &MemberView,
    config: &Config,
    start_checks: &StartChecks,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let Some(member) = config.membership.id_of(name) else { return Err(unknown(name, config)) };
    if !view.reaches(member) {
        let why = format!("the daemon of {name} is unreachable");
        return Err(ControlError::new(
            "no-restart",
            why,
            "start that daemon, or restart PostgreSQL there manually",
        ));
    }
    if view.lacks(member, Capability::RestartChecks) {
        return Ok(json!({ "checked": false }));
    }
    match start_checks.request(member, daemon).await {
        StartCheck::Passed => Ok(json!({ "checked": true })),
        StartCheck::Failed(why) => Err(ControlError::new(
            "would-not-start",
            format!("PostgreSQL would not start on {name}: {why}"),
            "nothing was restarted; correct the configuration there, or skip this check with --no-check",
        )),
        StartCheck::Unknown(why) => Err(ControlError::new(
            "not-checked",
            format!("the configuration of PostgreSQL on {name} could not be checked: {why}"),
            "nothing was restarted; try again, or skip this check with --no-check",
        )),
    }
}
