//! Finds standbys whose PostgreSQL configuration prevents a promotion: they stop replay at a recovery target, or have paused
//! replay because a setting is too low. The roles do not know about this, so each standby is queried when the status is refreshed. The
//! queries must never delay the status for long.

use crate::actors::postgres_of;
use crate::config::Config;
use crate::core::MemberView;
use crate::daemon::settings;
use crate::events::MemberId;
use crate::postgres::{Connector, Obstacle, obstacle_of};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout of one round of queries. A responsive standby answers within milliseconds.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a result is cached. An obstacle remains until PostgreSQL is restarted.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The most recent results from the standbys.
#[derive(Debug)]
pub(crate) struct Obstacles {
    connectors: BTreeMap<MemberId, Connector>,
    /// The local data directory and PostgreSQL's bin directory. Both are empty on a witness, which therefore cannot detect a
    /// setting that is too low.
    local: (PathBuf, PathBuf),
    seen: RefCell<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    at: Option<Instant>,
    found: BTreeMap<MemberId, Obstacle>,
}

impl Obstacles {
    /// Prepares the queries with the connection strings in the configuration.
    pub(crate) fn new(config: &Config) -> anyhow::Result<Self> {
        let local = config.postgres.as_ref().map(|p| (p.data_directory.clone(), p.bin_directory.clone()));
        let connectors = settings::targets(config)?.connectors;
        Ok(Self { connectors, local: local.unwrap_or_default(), seen: RefCell::default() })
    }

    /// Returns the connector for each member's PostgreSQL.
    pub(crate) const fn connectors(&self) -> &BTreeMap<MemberId, Connector> {
        &self.connectors
    }

    /// Returns the obstacle of each standby that has one. A standby that does not answer has no entry.
    pub(crate) async fn check(&self, view: &MemberView) -> BTreeMap<MemberId, Obstacle> {
        if self.seen.borrow().at.is_some_and(|at| at.elapsed() < POLL_INTERVAL) {
            return self.seen.borrow().found.clone();
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let is_standby =
            |m: &MemberId| postgres_of(view, *m).is_some_and(|p| p.alive && p.in_recovery == Some(true));
        let standbys = self.connectors.iter().filter(|(m, _)| is_standby(m));
        // The queries run concurrently, so that a hung standby does not use up the time of the others.
        let asked = standbys.map(|(member, connector)| {
            let (connector, (data_dir, bin_dir)) = (connector.clone(), self.local.clone());
            let check = async move { obstacle_of(connector, &data_dir, &bin_dir, deadline).await };
            (*member, actix::spawn(check))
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
