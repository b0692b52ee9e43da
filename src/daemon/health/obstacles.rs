//! Finds standbys whose PostgreSQL configuration prevents a promotion: they stop replay at a recovery target, or have paused
//! replay because a setting is too low. The roles do not know about this, so each standby is queried when the status is refreshed. The
//! queries must never delay the status for long.

use pgfo_actors::{ReadinessConfig, postgres_of};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::{Connector, Obstacle, obstacle_of};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Timeout of one round of queries. A responsive standby answers within milliseconds.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a result is cached. An obstacle remains until PostgreSQL is restarted.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The most recent results from the standbys.
pub(crate) struct Obstacles {
    config: watch::Receiver<ReadinessConfig>,
    seen: RefCell<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    at: Option<Instant>,
    found: BTreeMap<MemberId, Obstacle>,
}

impl Obstacles {
    /// Prepares the queries with the connection strings in the configuration.
    pub(crate) fn new(config: watch::Receiver<ReadinessConfig>) -> Self {
        Self { config, seen: RefCell::default() }
    }

    /// Returns the connector for each member's PostgreSQL.
    pub(crate) fn connectors(&self) -> BTreeMap<MemberId, Connector> {
        self.config.borrow().targets.connectors.clone()
    }

    /// Returns the obstacle of each standby that has one. A standby that does not answer has no entry.
    pub(crate) async fn check(&self, view: &MemberView) -> BTreeMap<MemberId, Obstacle> {
        if self.seen.borrow().at.is_some_and(|at| at.elapsed() < POLL_INTERVAL) {
            return self.seen.borrow().found.clone();
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let is_standby =
            |m: &MemberId| postgres_of(view, *m).is_some_and(|p| p.alive && p.in_recovery == Some(true));
        let standbys = self.connectors().into_iter().filter(|(m, _)| is_standby(m));
        // The directories are empty on a witness, which therefore cannot detect a setting that is too low.
        let local =
            self.config.borrow().operator.as_ref().map(|it| (it.data_dir.clone(), it.bin_dir.clone()));
        // The queries run concurrently, so that a hung standby does not use up the time of the others.
        let asked = standbys.map(|(member, connector)| {
            let (data_dir, bin_dir) = local.clone().unwrap_or_default();
            let check = async move { obstacle_of(connector, &data_dir, &bin_dir, deadline).await };
            (member, actix::spawn(check))
        });
        let asked: Vec<_> = asked.collect();
        let mut found = BTreeMap::new();
        for (member, answer) in asked {
            if let Ok(Ok(Some(obstacle))) = answer.await {
                found.insert(member, obstacle);
            }
        }
        *self.seen.borrow_mut() = Seen { at: Some(Instant::now()), found: found.clone() };
        found
    }
}
