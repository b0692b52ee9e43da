//! Checks pgfo's own parts on this member: the guard, event log maintenance, the certificate, the configured commands, and
//! roles that fail repeatedly. The findings are sent to all members together with the other readiness findings.

use super::saved_config::SavedConfig;
use super::{command_checks, duplicates};
use crate::certificate;
use crate::credentials::Credentials;
use actix::Addr;
use pgfo_actors::{GetView, GuardSeen, Observer, PoolersSeen, Sequencer, sleep_about};
use pgfo_api::http_endpoint::HttpEndpoint;
use pgfo_api::reload::NotApplied;
use pgfo_config::Unit;
use pgfo_config::{Config, FencingMode};
use pgfo_core::RoleFailures;
use pgfo_events::{Actor, GuardReport, Observation};
use pgfo_host::unit::{Units, monitor};
use pgfo_postgres::guard::protocol::{GuardState, Reply, Request};
use pgfo_postgres::guard::{GuardClient, GuardError};
use pgfo_set_up::systemd;
use pgfo_system::finding::{Check, Finding, Findings};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;

/// The interval between checks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks while there is a finding. The operator who fixes it is waiting for the result.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before a check after the guard's state changed, because a lost guard may return immediately.
const GUARD_BACK: Duration = Duration::from_millis(1100);
/// A guard that does not answer within this time counts as hung, because it has the highest scheduling priority.
const GUARD_ANSWER_MAX: Duration = Duration::from_secs(2);
/// Timeout for checking the configured commands. A directory in PATH may be on a hung disk.
const HOOKS_MAX: Duration = Duration::from_secs(2);
/// A role that has failed more often than this, and recently, is likely to fail again.
const FAILURES_MAX: u32 = 3;
/// How long a role failure counts as recent, in seconds.
const LATELY_S: u64 = 3600;

/// The parts that are checked.
pub(crate) struct OwnParts {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) guard: watch::Receiver<GuardSeen>,
    pub(crate) refused_reload: watch::Receiver<Option<NotApplied>>,
    pub(crate) saved_config: SavedConfig,
    /// The findings of the last complete check of the configured commands.
    pub(crate) unrunnable: Vec<Finding>,
    pub(crate) upkeep: watch::Receiver<Option<String>>,
    /// The state of the connection poolers, while this member is the primary.
    pub(crate) poolers: watch::Receiver<PoolersSeen>,
    pub(crate) peers: certificate::Peers,
    pub(crate) credentials: Rc<Credentials>,
    pub(crate) sequencer: Addr<Sequencer>,
    /// Reports a hung guard to the roles. Only a primary sends requests to its guard and would notice that by itself.
    pub(crate) observer: Observer,
}

impl OwnParts {
    /// Runs the checks for as long as the daemon runs.
    pub(crate) async fn watch(mut self, findings: Findings) {
        // A witness has no guard.
        let mut has_guard = true;
        loop {
            let found = self.check().await;
            let pause = if found.is_empty() { POLL_INTERVAL } else { RECHECK_INTERVAL };
            findings.set("own parts", found);
            tokio::select! {
                changed = self.config.changed() => if changed.is_err() { return },
                changed = self.poolers.changed() => if changed.is_err() { return },
                () = self.credentials.changed.notified() => {}
                changed = self.guard.changed(), if has_guard => match changed {
                    Ok(()) => tokio::time::sleep(GUARD_BACK).await,
                    Err(_) => has_guard = false,
                },
                () = sleep_about(pause) => {}
            }
        }
    }

    async fn check(&mut self) -> Vec<Finding> {
        let config = self.config.borrow_and_update().clone();
        let seen = self.guard.borrow_and_update().clone();
        if let GuardSeen::Connected(guard) = &seen {
            self.ask(guard).await;
        }
        let mut found: Vec<Finding> = unguarded(&seen, &config).into_iter().collect();
        found.extend(
            certificate::problem_in_use(&self.peers)
                .map(|problem| Finding::new(Check::Certificate, problem, certificate::REMEDY)),
        );
        let data = config.postgres.as_ref().map(|postgres| &postgres.data_directory);
        let hangs = self.sequencer.send(GetView).await.is_ok_and(|view| view.storage_hangs());
        found.extend(data.filter(|_| hangs).map(|data| {
            let what = format!("a file system used by PostgreSQL in {} hangs", data.display());
            let remedy = "check its storage and the kernel log, or thaw it with `fsfreeze -u`";
            Finding::new(Check::Storage, what, remedy)
        }));
        found.extend(duplicates::findings(&self.peers));
        found.extend(self.credentials.findings());
        let saved = self.saved_config.finding(&config).await;
        let refused = self.refused_reload.borrow().clone().map(|refused| {
            Finding::new(Check::Reload, &refused.why, format!("{} there", refused.remedy(&config.placement)))
        });
        found.extend(refused.or(saved));
        found.extend(http_lacks_ipv6(&config));
        let upkeep = self.upkeep.borrow_and_update().clone();
        found.extend(upkeep.map(|why| {
            let what = format!("event log maintenance has failed, so no incident files are written and old records are not removed: {why}");
            let remedy = format!("check {}, then restart the daemon there", config.log.directory.display());
            Finding::new(Check::Upkeep, what, remedy)
        }));
        let poolers = self.poolers.borrow_and_update().clone();
        found.extend(poolers.into_iter().filter_map(|(pooler, trouble)| {
            let trouble = trouble?;
            Some(Finding::new(Check::Pooler, format!("PgBouncer {pooler}: {trouble}"), trouble.remedy()))
        }));
        if let Ok(view) = self.sequencer.send(GetView).await {
            let age_s = |f: &RoleFailures| view.now.nanos_since(f.last_at) / 1_000_000_000;
            found.extend(view.health.role_failures.filter(|f| age_s(f) < LATELY_S).and_then(|f| failing(&f)));
        }
        if config.commands().next().is_none() && config.hooks.commands.is_empty() {
            return found;
        }
        // If the check times out, its earlier findings remain.
        let check_task = tokio::task::spawn_blocking(move || command_checks::missing(&config));
        if let Ok(Ok(missing)) = tokio::time::timeout(HOOKS_MAX, check_task).await {
            self.unrunnable = missing
                .into_iter()
                .map(|(check, key, problem)| {
                    Finding::new(check, format!("{key} cannot be run: {}", problem.why), problem.remedy)
                })
                .collect();
        }
        found.extend_from_slice(&self.unrunnable);
        found
    }

    /// Sends a status request to the guard. The connection records a missing answer.
    async fn ask(&self, guard: &GuardClient) {
        let mut answer = guard.request(Request::Status, GUARD_ANSWER_MAX).await;
        if matches!(answer, Err(GuardError::Unknown { .. })) {
            // Retry once: a very busy host can delay the guard, and a member without a guard cannot be elected.
            answer = guard.request(Request::Status, GUARD_ANSWER_MAX).await;
        }
        let Ok(view) = self.sequencer.send(GetView).await else { return };
        let report = match answer {
            Ok(Reply::Status(status)) if view.health.unguarded_since.is_some() => {
                let armed = match status.state {
                    GuardState::Armed { term, deadline, .. } => Some((term, deadline)),
                    _ => None,
                };
                GuardReport::Present { armed }
            }
            Err(GuardError::Unknown { .. }) if view.health.unguarded_since.is_none() => GuardReport::Lost,
            _ => return,
        };
        // A primary arms its guard with every heartbeat, and learns the guard's state from that.
        if view.leadership.tenure.is_none() {
            self.observer.report(Observation::GuardReported(report)).await;
        }
    }
}

/// Starts the check of the systemd units that start PostgreSQL (L11). A witness, a member without fencing and a host
/// without systemd need none.
pub(crate) fn check_units(config: &Config, path: &Path, findings: &Findings) -> anyhow::Result<()> {
    let Some(postgres) = &config.postgres else { return Ok(()) };
    if config.fencing.mode == FencingMode::Off || !systemd::is_there() {
        return Ok(());
    }
    monitor::spawn(Units::of(postgres, path), findings.clone())
}

/// Returns a finding if no guard would stop the local PostgreSQL should the daemon fail.
pub(crate) fn unguarded(seen: &GuardSeen, config: &Config) -> Option<Finding> {
    let what = format!("unguarded: {}", seen.trouble()?);
    // systemd sets this variable for the processes that it starts.
    let managed = std::env::var_os("INVOCATION_ID").is_some();
    let remedy = match (config.fencing.mode, seen) {
        (FencingMode::Guard, _) if managed => {
            format!("run {} there", config.placement.systemctl("restart", Unit::Guard))
        }
        (FencingMode::Guard, GuardSeen::Connected(guard)) => {
            let pid = guard.pid().map_or_else(String::new, |pid| format!(" (process {pid})"));
            format!("kill the guard there{pid}; the daemon then starts a new one")
        }
        (FencingMode::Guard, _) => "the daemon's log shows why it cannot start a guard".to_owned(),
        // The guard runs inside the daemon.
        (FencingMode::Daemon | FencingMode::Off, _) => "restart the daemon there".to_owned(),
    };
    Some(Finding::new(Check::Guard, what, remedy))
}

/// Returns a hint if this member has an IPv6 address, at which its HTTP server does not listen.
fn http_lacks_ipv6(config: &Config) -> Option<Finding> {
    let address = HttpEndpoint::of(config).filter(|http| http.lacks_ipv6)?.address;
    let port = config.http.as_ref()?.listen.port();
    let what = format!(
        "the HTTP server listens only on IPv4, so load balancers and monitors cannot reach it at {address}"
    );
    let remedy = format!(
        "set http.listen to \"[::]:{port}\", or set http.connect_address, and run {} there",
        config.placement.systemctl("reload", Unit::Daemon)
    );
    Some(Finding::new(Check::Http, what, remedy).hint_if(true))
}

/// Reports that a role has failed, even though it was rebuilt each time.
fn failing(failures: &RoleFailures) -> Option<Finding> {
    let role = Actor::from_number(failures.role)?.name();
    let hint = failures.count <= FAILURES_MAX;
    let times = if failures.count == 1 { "once".to_owned() } else { format!("{} times", failures.count) };
    let what = format!(
        "an internal role of the daemon (most recently the {role}) failed {times} since the daemon started, and was \
         rebuilt from the event log"
    );
    let remedy =
        "please report this as a bug and include the daemon's log; restarting the daemon resets the count";
    Some(Finding::new(Check::Role, what, remedy).hint_if(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_core::BootNanos;

    #[test]
    fn a_role_that_fails_again_and_again_is_a_complaint() {
        let of = |count| {
            failing(&RoleFailures { role: Actor::Voter.number(), count, last_at: BootNanos(1) }).unwrap()
        };
        assert!(of(1).is_hint() && of(1).what.contains("(most recently the voter) failed once"), "{}", of(1));
        assert!(of(3).is_hint() && !of(4).is_hint());
    }

    #[test]
    fn an_ipv6_member_whose_http_server_has_only_ipv4_gets_a_hint() {
        let of =
            |own, listen| http_lacks_ipv6(&Config::example(own, "b:1", &format!("http.listen = '{listen}'")));
        let found = of("[fd00::1]:1", "0.0.0.0:8008").unwrap();
        assert!(found.is_hint() && found.what.ends_with("[fd00::1]:8008"), "{found}");
        assert_eq!((of("[fd00::1]:1", "[::]:8008"), of("10.0.0.1:1", "0.0.0.0:8008")), (None, None));
    }
}
