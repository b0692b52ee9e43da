//! Serves the calls with which a command prepares and follows a planned shutdown, and shows its progress to the other members.

use crate::calls::Calls;
use crate::reports::Reports;
use crate::settings;
use pgfo_actors::PlannedShutdown;
use pgfo_api::shutdown::{DescribeShutdown, PrepareShutdown};
use pgfo_config::Config;
use pgfo_system::control::ControlError;
use std::time::Duration;
use tokio::sync::watch;

pub(crate) fn serve(calls: &Calls, shutdown: &PlannedShutdown, config: watch::Receiver<Config>) {
    let described = shutdown.clone();
    calls.serve(move |_, DescribeShutdown {}| std::future::ready(Ok(described.seen())));
    let shutdown = shutdown.clone();
    calls.serve(move |_, PrepareShutdown { waiting_ms }| {
        let (config, shutdown) = (config.borrow().clone(), shutdown.clone());
        async move {
            let refused = |why: String| ControlError::new("no-checkpoint", why, "see `pgfo status`");
            let local = settings::local(&config).map_err(|why| refused(format!("{why:#}")))?;
            let (Some(local), Some(postgres)) = (local, &config.postgres) else {
                return Err(refused("this daemon manages no PostgreSQL".to_owned()));
            };
            Ok(shutdown.prepare(&local, &postgres.data_directory, Duration::from_millis(waiting_ms)).await)
        }
    });
}

/// Keeps the progress in this member's report, for as long as the daemon runs.
pub(crate) async fn publish(shutdown: PlannedShutdown, reports: Reports) {
    let mut progress = shutdown.progress();
    loop {
        // The first value replaces the one that an earlier process has left with the other members.
        let now = progress.borrow_and_update().clone();
        reports.publish(|own| &mut own.shutdown, now);
        if progress.changed().await.is_err() {
            return;
        }
    }
}
