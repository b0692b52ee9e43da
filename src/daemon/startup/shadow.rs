//! What a shadow daemon runs instead of the guard and the tasks that manage PostgreSQL. It follows the actions of the cluster's actual
//! manager. A PostgreSQL instance that the manager promoted, or left as the primary, is treated as if an operator had adopted it (E10).

use super::parts::{Parts, PostgresInputs};
use actix::Addr;
use pgfo_actors::{GetView, Observer, Sequencer, not_promoted, spawn_vital};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{Actor, FollowOutcome, GuardReport, MemberId, Observation, OperatorRequest};
use pgfo_host::http_lock::HttpLock;
use pgfo_system::os::if_there;
use slog::warn;
use std::time::Duration;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn start(parts: &Parts, config: &Config, inputs: &PostgresInputs) {
    // A server that an earlier daemon started exits when its lock file is gone. The other failover manager may need the port.
    if let Err(why) = if_there(tokio::fs::remove_file(HttpLock::path(&config.node.run_directory)).await) {
        warn!(parts.logger, "could not end the HTTP server of an earlier daemon"; "why" => %why);
    }
    if config.postgres.is_none() {
        return;
    }
    // No member runs for election without a guard.
    let controller = parts.observer(Actor::PostgresController);
    controller.report(Observation::GuardReported(GuardReport::Present { armed: None })).await;
    if let Some(term) = inputs.promotion_ordered {
        controller.report(not_promoted(term)).await;
    }
    let others = watch_others(parts.sequencer.clone(), parts.observer(Actor::Daemon), inputs.taken.clone());
    spawn_vital("shadow observer", &parts.logger, others);
}

/// Polls for as long as the daemon runs. `taken` publishes whether another member's PostgreSQL accepts writes.
async fn watch_others(sequencer: Addr<Sequencer>, operator: Observer, taken: watch::Sender<bool>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The watchdog detects a sequencer that has stopped.
        let Ok(view) = sequencer.send(GetView).await else { continue };
        let other_writes = view.settings.others().any(|member| writes(&view, member));
        taken.send_replace(other_writes);
        let led = view.leadership.tenure.is_some() || view.before_rosters();
        // If two instances accept writes, it is unknown which one is the intended primary.
        if view.is_writable() && !led && !other_writes {
            let asked = OperatorRequest::Adopt { member: view.me() };
            operator.report(Observation::OperatorRequested(asked)).await;
        }
        if let Some(follows) = made_to_follow(&view) {
            operator.report(follows).await;
        }
    }
}

/// Returns the observation to report if the local PostgreSQL was made to follow the primary externally, for example by a rewind
/// (E3).
fn made_to_follow(view: &MemberView) -> Option<Observation> {
    let winner = view.announced().filter(|winner| winner.primary != view.me())?;
    let answer = view.answer().filter(|answer| answer.in_recovery && answer.streaming)?;
    let timeline = answer.timeline.filter(|timeline| *timeline == winner.lineage.timeline)?;
    let outcome = FollowOutcome::Streaming { timeline, lsn: answer.received };
    let news = view.lineage() != Some(winner.lineage);
    news.then_some(Observation::FollowCompleted { term: winner.term, outcome, commands: Vec::new() })
}

fn writes(view: &MemberView, member: MemberId) -> bool {
    let postgres = view.heartbeat(member).and_then(|heartbeat| heartbeat.postgres);
    view.reaches(member) && postgres.is_some_and(|p| p.alive && p.in_recovery == Some(false))
}
