//! Which standbys are not promoted for how their PostgreSQL is set up: they stop replaying at a recovery target, or have paused
//! over a setting. No role knows of it, so each is asked when somebody wants to know; it must never keep him waiting for long.

use super::settings;
use crate::actors::{Notes, postgres_of};
use crate::config::Config;
use crate::core::MemberView;
use crate::events::MemberId;
use crate::postgres::{Connector, Obstacle, obstacle_of};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Deadline of one look: a standby that answers does so in milliseconds.
const LOOK_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long an answer counts: what is in the way stays there until PostgreSQL is restarted.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// What the standbys last said.
#[derive(Debug)]
pub(super) struct Obstacles {
    connectors: BTreeMap<MemberId, Connector>,
    /// The data directory here, and PostgreSQL's programs; empty on a witness, which can't tell a setting that is too low.
    local: (PathBuf, PathBuf),
    seen: RefCell<Seen>,
    notes: Notes,
}

#[derive(Debug, Default)]
struct Seen {
    at: Option<Instant>,
    found: BTreeMap<MemberId, Obstacle>,
}

impl Obstacles {
    /// Asks the members under the addresses of the configuration.
    pub(super) fn new(config: &Config, notes: Notes) -> anyhow::Result<Self> {
        let local = config.postgres.as_ref().map(|p| (p.data_directory.clone(), p.bin_directory.clone()));
        let connectors = settings::targets(config)?.connectors;
        Ok(Self { connectors, local: local.unwrap_or_default(), seen: RefCell::default(), notes })
    }

    /// Returns how each member's PostgreSQL is reached.
    pub(super) const fn connectors(&self) -> &BTreeMap<MemberId, Connector> {
        &self.connectors
    }

    /// Returns what this member learned of its own configuration by using it.
    pub(super) fn notes(&self) -> Vec<String> {
        self.notes.borrow().values().cloned().collect()
    }

    /// Returns what speaks against promoting each standby that has such a reason; of one that can't be asked, none.
    pub(super) async fn look(&self, view: &MemberView) -> BTreeMap<MemberId, Obstacle> {
        if self.seen.borrow().at.is_some_and(|at| at.elapsed() < LOOK_INTERVAL) {
            return self.seen.borrow().found.clone();
        }
        let deadline = Instant::now() + LOOK_TIMEOUT;
        let is_standby =
            |m: &MemberId| postgres_of(view, *m).is_some_and(|p| p.alive && p.in_recovery == Some(true));
        let standbys = self.connectors.iter().filter(|(m, _)| is_standby(m));
        // At once: one that hangs does not use up the time of the others.
        let asked = standbys.map(|(member, connector)| {
            let (connector, (data_dir, bin_dir)) = (connector.clone(), self.local.clone());
            let look = async move { obstacle_of(connector, &data_dir, &bin_dir, deadline).await };
            (*member, actix::spawn(look))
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
