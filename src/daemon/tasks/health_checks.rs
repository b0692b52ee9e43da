//! Reports a data member that gets no health checks while another one does. The load balancer does not know that member, and would
//! not find it after a failover.

use crate::reports::Reports;
use pgfo_actors::sleep_about;
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_host::http_lock::CHECKED_FILE;
use pgfo_system::finding::{Check, Finding, Findings};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

const ROUND: Duration = Duration::from_secs(10);
/// A state counts once it has lasted this many rounds. A single request of an operator is no load balancer.
const ROUNDS: u32 = 3;
/// The entry of `config.may_differ` that switches this check off.
const KEY: &str = "http.checks";

/// Returns when this member last got a health check. The directories are in memory, and have no such file before the first check.
pub(crate) fn last_checked(config: &Config) -> Option<SystemTime> {
    let directories = super::http::server_directory().into_iter().chain([config.node.run_directory.clone()]);
    directories
        .filter_map(|dir| std::fs::symlink_metadata(dir.join(CHECKED_FILE)).ok()?.modified().ok())
        .max()
}

/// Runs for as long as the daemon does.
pub(crate) async fn compare(
    config: watch::Receiver<Config>,
    view: watch::Receiver<MemberView>,
    reports: Reports,
    findings: Findings,
) {
    let (mut last_check, mut is_checked, mut rounds) = (None, false, 0_u32);
    loop {
        sleep_about(ROUND).await;
        let (applies, checked_at) = {
            let config = config.borrow();
            let applies =
                config.http.is_some() && config.postgres.is_some() && !config.sharing.lets_differ(KEY);
            (applies, applies.then(|| last_checked(&config)).flatten())
        };
        let was_checked = std::mem::replace(&mut last_check, checked_at) != checked_at;
        rounds = if std::mem::replace(&mut is_checked, was_checked) == was_checked {
            rounds.saturating_add(1)
        } else {
            1
        };
        reports.publish(|own| &mut own.is_checked, is_checked && rounds >= ROUNDS);

        let view = view.borrow();
        let is_known =
            |member: &_| reports.of(*member).is_checked.get().is_some_and(|is_checked| **is_checked);
        let other = view.settings.others().filter(|member| view.heartbeat(*member).is_some()).find(is_known);
        let is_missed = applies && !is_checked && rounds >= ROUNDS && view.settings.priority > 0;
        let finding = other.filter(|_| is_missed).map(|other| {
            let what = format!(
                "this member gets no health checks while {} does, so a load balancer would not find it as the primary",
                view.settings.name(other)
            );
            let remedy = format!(
                "add this member to the load balancer, as `pgfo haproxy` does, or add \"{KEY}\" to config.may_differ"
            );
            Finding::new(Check::Unchecked, what, remedy)
        });
        findings.set("health checks", finding.into_iter().collect());
    }
}
