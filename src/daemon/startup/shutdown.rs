//! Handles a shutdown request. If PostgreSQL has already stopped, the seal and the lease release complete first. This module
//! decides nothing and never waits long.

use actix::Addr;
use pgfo_actors::{GetView, Observe, Sequencer};
use pgfo_core::MemberView;
use pgfo_events::{Actor, Observation, OperatorRequest};
use pgfo_postgres::{Postmaster, PostmasterError};
use pgfo_system::wait::{Expired, Wait};
use slog::{Logger, info, warn};
use std::path::PathBuf;
use std::time::Duration;

/// A dead primary is sealed and its lease released within 0.1 s, or within seconds on a slow disk.
const RELEASE_MAX: Duration = Duration::from_secs(5);
/// How often to check whether the lease is released.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Asks the roles to let the daemon stop. When a host shuts down, PostgreSQL has just stopped. If the daemon exited
/// immediately, the other members would wait for the lease to expire, or for a pause that protects nothing.
pub(crate) async fn ask_to_end(sequencer: Addr<Sequencer>, data_dir: Option<PathBuf>, logger: Logger) {
    let stopped = |dir: PathBuf| matches!(Postmaster::open(&dir), Err(PostmasterError::NotRunning { .. }));
    if data_dir.is_some_and(stopped) {
        await_release(&sequencer, &logger).await;
    }
    let leads_quorum = |view: MemberView| {
        view.sync_state().is_some() && view.leadership.tenure.is_some() && view.is_writable()
    };
    if sequencer.send(GetView).await.is_ok_and(leads_quorum) {
        warn!(
            logger,
            "while this daemon is stopped, commits hang if the last synchronous standby fails, and only this member is known \
             to have every acknowledged commit"
        );
    }
    let observation = Observation::OperatorRequested(OperatorRequest::Stop);
    // The watchdog handles a sequencer that has stopped.
    let _ = sequencer.send(Observe { actor: Actor::Daemon, observation }).await;
}

async fn await_release(sequencer: &Addr<Sequencer>, logger: &Logger) {
    let mut wait = Wait::within(RELEASE_MAX, POLL_INTERVAL);
    let mut said = false;
    while let Ok(view) = sequencer.send(GetView).await {
        if view.leadership.tenure.is_none() {
            return;
        }
        if !std::mem::replace(&mut said, true) {
            info!(logger, "PostgreSQL has stopped: releasing the lease before shutdown");
        }
        if let Err(Expired) = wait.pause_async().await {
            return warn!(
                logger,
                "shutting down without releasing the lease: the other members have to wait for it to expire"
            );
        }
    }
}
