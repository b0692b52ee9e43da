//! The daemon's side of lost commits: it returns the core's verdict to a rejoin (R4), and shows losses in the status
//! (R5).

use pgfo_actors::{Delivery, Observer, RecordStream};
use pgfo_api::status::{HealthFault, LossSeen};
use pgfo_core::MemberView;
use pgfo_events::loss::{Count, Divergence, Interval, Limit, LostCommits};
use pgfo_events::rejoin::RunId;
use pgfo_events::{Decision, Event, HistoryCheck, Lsn, Observation};
use pgfo_story::lost_commits;
use pgfo_system::control::ControlError;
use pgfo_system::runbook::Heading;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the verdict, which waits for a flush of the event log.
const VERDICT_MAX: Duration = Duration::from_secs(8);

/// Records what a rejoin measured. With a limit, it returns the core's verdict once that is durable.
pub(crate) async fn judge(
    found: Divergence,
    limit: Option<Limit>,
    gap: Option<Interval>,
    start: Option<Lsn>,
    mut records: RecordStream,
    daemon: &Observer,
) -> Result<Value, ControlError> {
    let run = RunId(rand::random());
    if let Some(at) = start {
        daemon.report(Observation::HistoryChecked(HistoryCheck::CommittedAfterStartAt(at))).await;
    }
    if let Some(gap) = gap {
        daemon.report(Observation::CommitGapMeasured(gap)).await;
    }
    daemon.report(Observation::DivergenceMeasured { run, found: Arc::new(found), limit }).await;
    if limit.is_none() {
        return Ok(Value::Null);
    }
    let awaited = async {
        loop {
            // If the verdict is among missed records, the outcome is unknown and the rejoin discards nothing.
            if let Delivery::Record(record) = records.recv().await?
                && let Event::Decided(Decision::DiscardJudged { run: judged, verdict }) = &record.event
                && *judged == run
            {
                return Some(json!(verdict));
            }
        }
    };
    tokio::time::timeout(VERDICT_MAX, awaited).await.ok().flatten().ok_or_else(|| {
        ControlError::new("unknown-outcome", "the daemon recorded no verdict in time", "see the daemon's log")
    })
}

/// Returns the losses that are not acknowledged.
pub(crate) fn seen(view: &MemberView) -> Vec<LossSeen> {
    let seen = |loss: &LostCommits| {
        let member = view.settings.name(loss.member);
        LossSeen {
            member: member.to_owned(),
            term: loss.term.0,
            fork_lsn: loss.fork.to_string(),
            bytes: loss.bytes,
            transactions: loss.count.transactions(),
            exact: matches!(loss.count, Count::Exactly(_)),
            what: lost_commits(member, loss),
        }
    };
    view.open_losses().map(seen).collect()
}

pub(crate) fn faults(view: &MemberView) -> impl Iterator<Item = HealthFault> {
    seen(view).into_iter().map(|loss| {
        HealthFault::new(Heading::CommitsLost, format!("{}; `pgfo acknowledge` clears this line", loss.what))
    })
}
