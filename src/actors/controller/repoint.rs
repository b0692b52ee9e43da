//! Points the local standby at another standby, or back at the primary, while no other operation is in progress on it.
//! Elections do not depend on this: an order to freeze, follow or promote takes precedence.

use super::PostgresController;
use super::operations::{QUERY_TIMEOUT, Tools};
use pgfo_events::{FollowOutcome, MemberId, Observation, RepointOutcome};
use pgfo_postgres::ConnInfo;

impl PostgresController {
    /// M11: points the standby at `upstream`, which is the primary or follows it, and reports the outcome.
    pub(super) fn repoint(&mut self, upstream: MemberId) {
        let completed = move |outcome| Observation::RepointCompleted { upstream, outcome };
        let begun = self.begin_if_free(|tools| async move {
            let outcome = tools.repoint(upstream).await;
            tools.observer.report(completed(outcome)).await;
        });
        if !begun {
            self.report(completed(RepointOutcome::Skipped));
        }
    }
}

impl Tools {
    async fn repoint(&self, to: MemberId) -> RepointOutcome {
        let settings = self.session.lock().await.read_upstream_settings(self.until(QUERY_TIMEOUT)).await.ok();
        // E2: the standby may be frozen although the log has lost that promise.
        if settings.is_none_or(|settings| settings.are_untied()) {
            return RepointOutcome::Skipped;
        }
        let now = self.standby_name().await.0;
        let leads_to =
            |other: &ConnInfo| other.hosts().iter().any(|host| leads_to(&now, &host.name, host.port));
        let Some((_, conninfo)) = self.config.upstreams.get(&to) else {
            let why = "the upstream has no conninfo in the configuration".to_owned();
            return RepointOutcome::Attempted(FollowOutcome::Failed { why });
        };
        if leads_to(conninfo) {
            return RepointOutcome::Unchanged;
        }
        let before = self.config.upstreams.iter().find(|(_, (_, other))| leads_to(other)).map(|(id, _)| *id);
        let timeline = self.winner().map(|winner| winner.lineage.timeline);
        let slot = self.provide_slot(to).await;
        let outcome = self.point_at(to, timeline, &slot, false, self.until(self.config.follow_timeout)).await;
        if let (FollowOutcome::Streaming { .. }, Some(before)) = (&outcome, before) {
            let slot = self.session.lock().await.slot_name(self.until(QUERY_TIMEOUT)).await.ok().flatten();
            if let Some(slot) = slot {
                self.drop_slot_at(before, &slot).await;
            }
        }
        RepointOutcome::Attempted(outcome)
    }
}

fn leads_to(primary_conninfo: &str, host: &str, port: u16) -> bool {
    let given = ConnInfo::parameters_of(primary_conninfo).unwrap_or_default();
    let is = |key: &str, value: &str, default: &str| given.get(key).map_or(default, String::as_str) == value;
    is("host", host, "") && is("port", &port.to_string(), "5432")
}
