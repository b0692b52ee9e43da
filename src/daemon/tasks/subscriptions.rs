//! Makes the subscriptions of a primary with quorum commit wait for the standbys. Their publishers never send a confirmed row again.

use super::runner::{Context, STATEMENT_TIMEOUT, Task, deadline};
use pgfo_core::MemberView;
use pgfo_postgres::AsynchronousSubscription;
use pgfo_system::finding::{Check, Finding};
use slog::info;
use std::time::Duration;
use tokio::time::Instant;

/// A new subscription is unprotected for about this long.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause after an attempt that has failed, which may be an error in PostgreSQL's log.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// The producer of the findings that are reported before a round has ended.
const PENDING: &str = "asynchronous subscriptions";

#[derive(Default)]
pub(crate) struct SubscriptionTask {
    /// When the last attempt failed, and why.
    failure: Option<(Instant, String)>,
}

impl Task for SubscriptionTask {
    const NAME: &'static str = "subscriptions";
    const RETRY_MAX: Duration = RETRY_PAUSE;

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("pgfo cannot check whether subscriptions wait for a standby: {why}");
        Finding::new(Check::SubscriptionCommit, what, "see PostgreSQL's log").hint_if(true)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let me = context.view.borrow().me();
        let Some(is_due) = leads_with_quorum_commit(&context.view.borrow()) else { return Ok(Vec::new()) };
        let all = match is_due {
            true => AsynchronousSubscription::all(&*context.link(me).await?, deadline()).await?,
            false => Vec::new(),
        };
        // A change waits while the primary is cut off, and the report of that failover needs the finding.
        let why = self.failure.as_ref().map(|(_, why)| why.as_str());
        context
            .findings
            .set(PENDING, all.iter().filter(|it| it.is_enabled).map(|it| finding(it, why)).collect());
        if !all.is_empty() && self.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < RETRY_PAUSE) {
            return Ok(Vec::new());
        }
        self.failure = None;
        for one in all.iter().filter(|it| it.is_changeable) {
            let server = context.local()?;
            match one.synchronize(&server, STATEMENT_TIMEOUT).await {
                Ok(()) => {
                    info!(context.logger, "set synchronous_commit = on for a subscription";
                        "subscription" => &one.name, "database" => &one.database);
                }
                Err(why) => self.failure = Some((Instant::now(), why.to_string())),
            }
        }
        Ok(Vec::new())
    }
}

/// Returns `None` while the local PostgreSQL does not answer.
fn leads_with_quorum_commit(view: &MemberView) -> Option<bool> {
    let is_writable = !view.answer()?.in_recovery && !view.is_unidentified();
    Some(is_writable && view.primary() == Some(view.me()) && view.sync_state().is_some())
}

/// The finding is a hint until pgfo has failed to change the subscription.
fn finding(subscription: &AsynchronousSubscription, failure: Option<&str>) -> Finding {
    let AsynchronousSubscription { name, database, is_changeable, .. } = subscription;
    let what = format!(
        "the subscription {name} in database {database} does not wait for a standby: a failover can lose rows that the \
         publisher never sends again"
    );
    let obstacle =
        if *is_changeable { failure } else { Some("it may not connect there, or is not the owner") };
    let remedy = obstacle.map_or_else(
        || "pgfo is changing that".to_owned(),
        |why| {
            format!(
                "in that database, run ALTER SUBSCRIPTION {name} SET (synchronous_commit = on), which pgfo could not do: {why}"
            )
        },
    );
    Finding::new(Check::SubscriptionCommit, what, remedy).hint_if(obstacle.is_none())
}
