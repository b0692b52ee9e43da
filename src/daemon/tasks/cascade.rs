//! Points this standby at its configured upstream standby while that upstream follows the primary, and otherwise at the
//! primary. Does nothing if no upstream is configured.

use crate::actors::{Attach, GetView, PostgresController, Sequencer};
use crate::config::Config;
use crate::core::MemberView;
use crate::daemon::health::instances::is_primary;
use crate::events::{MemberId, Verdict};
use actix::Addr;
use std::time::Duration;
use tokio::sync::watch;

/// The poll interval. A state must be seen in two consecutive polls, so that transient states are ignored.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls for as long as the daemon runs.
pub(crate) async fn watch(
    config: watch::Receiver<Config>,
    sequencer: Addr<Sequencer>,
    operator: Addr<PostgresController>,
) {
    let mut seen = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The watchdog detects an actor that has stopped.
        let Ok(view) = sequencer.send(GetView).await else { continue };
        let wanted = wanted(&view, &config.borrow());
        let lasts = seen == wanted;
        seen = wanted;
        if let Some(upstream) = wanted.filter(|_| lasts)
            && operator.send(Attach(upstream)).await.is_err()
        {
            seen = None;
        }
    }
}

/// Returns the member that this standby should stream from, or `None` if no action is needed.
fn wanted(view: &MemberView, config: &Config) -> Option<MemberId> {
    let named = config.this_member().upstream.as_ref()?;
    let primary = view.primary().filter(|p| *p != view.me() && is_primary(view, *p))?;
    let calm = view.primary_status.verdict == Verdict::Reachable
        && view.pauses.paused.is_none()
        && view.pauses.planned_pause.is_none();
    let upstream = config.membership.id_of(named).filter(|id| follows(view, *id) && !leads_back(config, *id));
    // E3: the local data must be on the elected primary's timeline history.
    let fits = view.voting.freeze.is_none()
        && !view.diverged()
        && view.data.lineage == view.announced().map(|w| w.lineage);
    (calm && fits).then_some(upstream.unwrap_or(primary))
}

fn follows(view: &MemberView, member: MemberId) -> bool {
    let timeline = view.announced().map(|winner| winner.lineage.timeline);
    let postgres = view.heartbeat(member).and_then(|heartbeat| heartbeat.postgres);
    postgres.is_some_and(|p| p.alive && p.in_recovery == Some(true) && p.streaming && p.timeline == timeline)
}

/// Returns whether the upstream settings form a cycle, in which no standby would receive WAL.
fn leads_back(config: &Config, from: MemberId) -> bool {
    let members = config.membership.members();
    let next = |id: &MemberId| config.membership.id_of(members.get(usize::from(id.0))?.upstream.as_ref()?);
    std::iter::successors(Some(from), next).take(members.len() + 1).any(|id| id == config.me())
}
