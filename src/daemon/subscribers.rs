//! Reports a process that routes clients if it is configured but missing, silent or has a problem. A load balancer or a virtual address
//! would then lose this member after a failover, so the cluster is not healthy.

use crate::routing::SubscriberState;
use pgfo_config::Config;
use pgfo_events::ClientAccess;
use pgfo_system::control::{Subscriber, SubscriberProblem};
use pgfo_system::finding::{Check, Finding, Findings};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A subscriber that has not reported for this long is silent. `subscription::keep_reporting` reports twice as often.
const SILENT_AFTER: Duration = Duration::from_secs(6);
/// How long a subscriber may be missing or silent before that is a fault. It may be starting, or this daemon may have been suspended.
const GRACE: Duration = Duration::from_secs(4);

/// A subscriber that a configuration may call for.
pub(crate) struct Expected {
    pub(crate) subscriber: Subscriber,
    pub(crate) check: Check,
    pub(crate) is_configured: fn(&Config) -> bool,
    /// The problem if the process is not subscribed.
    pub(crate) missing: SubscriberProblem,
    /// The problem if the process is subscribed but has stopped reporting.
    pub(crate) silent: SubscriberProblem,
}

impl Expected {
    /// Keeps the findings about the subscriber up to date for as long as the daemon runs. Each update also calls `on_access`.
    pub(crate) async fn watch(
        self,
        mut config: watch::Receiver<Config>,
        subscribers: watch::Sender<BTreeMap<Subscriber, SubscriberState>>,
        findings: Findings,
        on_access: impl Fn(ClientAccess),
    ) {
        let mut states = subscribers.subscribe();
        let mut absent_since = None;
        loop {
            let is_configured = (self.is_configured)(&config.borrow_and_update());
            let state = states.borrow_and_update().get(&self.subscriber).cloned().unwrap_or_default();
            let (problems, due) = match is_configured {
                true => self.assess(&state, &mut absent_since, Instant::now()),
                false => {
                    absent_since = None;
                    (Some(Vec::new()), None)
                }
            };
            if let Some(problems) = problems {
                on_access(match (is_configured, absent_since) {
                    (false, _) => ClientAccess::Unknown,
                    (true, None) => state.access,
                    (true, Some(_)) => ClientAccess::NotReady,
                });
                let finding = |SubscriberProblem { what, remedy }| Finding::new(self.check, what, remedy);
                findings.set(self.check.name(), problems.into_iter().map(finding).collect());
            }
            tokio::select! {
                Ok(()) = config.changed() => {}
                // `subscribers` is the sender, so the channel stays open.
                _ = states.changed() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Returns the problems, or `None` while the previous ones stand, and the time at which the result changes by itself.
    fn assess(
        &self,
        state: &SubscriberState,
        absent_since: &mut Option<Instant>,
        now: Instant,
    ) -> (Option<Vec<SubscriberProblem>>, Option<Instant>) {
        let silent_at = state.reported_at.map(|at| at + SILENT_AFTER);
        if state.subscriptions > 0 && silent_at.is_some_and(|at| now < at) {
            *absent_since = None;
            return (Some(state.problems.clone()), silent_at);
        }
        let fault_at = *absent_since.get_or_insert(now) + GRACE;
        if now < fault_at {
            return (None, Some(fault_at));
        }
        let problem = if state.subscriptions == 0 { &self.missing } else { &self.silent };
        (Some(vec![problem.clone()]), None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_silent_subscriber_is_a_problem_after_the_grace_period() {
        let problem = |what: &str| SubscriberProblem { what: what.to_owned(), remedy: String::new() };
        let expected = Expected {
            subscriber: Subscriber::Http,
            check: Check::Http,
            is_configured: |_| true,
            missing: problem("missing"),
            silent: problem("silent"),
        };
        let (start, mut since) = (Instant::now(), None);
        let mut at = |state: &SubscriberState, after| expected.assess(state, &mut since, start + after).0;
        let absent = SubscriberState::default();
        assert_eq!(at(&absent, Duration::ZERO), None);
        assert_eq!(at(&absent, GRACE), Some(vec![problem("missing")]));

        let reported_at = Some(start + GRACE);
        let present =
            SubscriberState { subscriptions: 1, problems: vec![problem("own")], reported_at, ..absent };
        assert_eq!(at(&present, GRACE), Some(vec![problem("own")]));
        assert_eq!(at(&present, GRACE + SILENT_AFTER), None);
        assert_eq!(at(&present, GRACE * 2 + SILENT_AFTER), Some(vec![problem("silent")]));
    }
}
