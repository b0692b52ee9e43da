//! Lets a shadow daemon follow the actions of the cluster's actual manager. A PostgreSQL instance that the manager promoted, or
//! left as the primary, is treated as if an operator had adopted it (E10).

use actix::Addr;
use pgfo_actors::{GetView, Observer, Sequencer, not_promoted};
use pgfo_core::MemberView;
use pgfo_events::{FollowOutcome, GuardReport, MemberId, Observation, OperatorRequest, Term};
use std::time::Duration;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reports that a guard is present, because no member runs for election without one. Also reports that a pending promotion did
/// not happen.
pub(crate) async fn suppose_a_guard(seen: &Observer, promotion_ordered: Option<Term>) {
    seen.report(Observation::GuardReported(GuardReport::Present { armed: None })).await;
    if let Some(term) = promotion_ordered {
        seen.report(not_promoted(term)).await;
    }
}

/// Polls for as long as the daemon runs. `taken` publishes whether another member's PostgreSQL accepts writes.
pub(crate) async fn watch_others(sequencer: Addr<Sequencer>, operator: Observer, taken: watch::Sender<bool>) {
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
