//! The call that asks a member for fresh values of the sections that an idle daemon does not keep current.

use super::host::{Describer, TEMPORARY};
use super::{MemberReport, Reports};
use crate::authority::AuthorityPlace;
use pgfo_actors::{CommitWatch, ReadinessConfig, postgres_of};
use pgfo_api::call::{Access, Call, CallError};
use pgfo_config::{Config, Placement};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::{Obstacle, obstacle_of};
use pgfo_system::control::ControlError;
use serde::{Deserialize, Serialize};
use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The timeout for the local queries. A responsive standby answers within milliseconds.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an obstacle is not searched for again. It remains until PostgreSQL is restarted.
const OBSTACLE_VALID_FOR: Duration = Duration::from_secs(2);

/// Asks a member to update sections of its report. It replies once the caller has them.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Refresh {
    /// The waiting commits, the obstacle to a promotion, and what the host has in /etc/pgfo.
    State,
    /// The description of the host, unless the last one is recent enough.
    Host { age_max: Duration },
}

impl Call for Refresh {
    const NAME: &'static str = "refresh-report";
    const ACCESS: Access = Access::Open;
    type Reply = ();
}

impl Reports {
    /// Returns the report of a member after it has refreshed the given sections.
    pub(crate) async fn refresh(
        &self,
        member: MemberId,
        sections: Refresh,
        within: Duration,
    ) -> Result<MemberReport, CallError> {
        self.0.calls.ask(member, &sections, within).await?;
        Ok(self.of(member))
    }
}

/// The sources of the sections that [`Refresh`] updates.
pub(crate) struct Refresher {
    pub(crate) reports: Reports,
    pub(crate) describer: Rc<Describer>,
    pub(crate) commits: CommitWatch,
    pub(crate) config: watch::Receiver<Config>,
    /// The configuration file.
    pub(crate) path: PathBuf,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) readiness: watch::Receiver<ReadinessConfig>,
    pub(crate) searched_at: Cell<Option<Instant>>,
}

impl Refresher {
    /// Registers the handler of [`Refresh`].
    pub(crate) fn serve(self) {
        let calls = self.reports.0.calls.clone();
        self.publish_places();
        let this = Rc::new(self);
        calls.serve(move |from, sections| Rc::clone(&this).refresh(from, sections));
    }

    fn publish_places(&self) {
        self.reports.publish(|own| &mut own.authority, AuthorityPlace::of(&self.config.borrow(), &self.path));
        self.reports.publish(|own| &mut own.shares_host, Placement::has_further());
    }

    async fn refresh(self: Rc<Self>, caller: MemberId, sections: Refresh) -> Result<(), ControlError> {
        match sections {
            Refresh::Host { age_max } => {
                let description = self.describer.description(age_max).await?;
                self.reports.publish(|own| &mut own.host, description);
            }
            Refresh::State => {
                self.publish_places();
                let me = self.reports.0.me;
                self.reports
                    .publish(|own| &mut own.commits, self.commits.waiting().filter(|it| it.primary == me));
                if self.searched_at.get().is_none_or(|at| at.elapsed() >= OBSTACLE_VALID_FOR) {
                    let obstacle = self.find_obstacle().await;
                    self.reports.publish(|own| &mut own.obstacle, obstacle);
                    self.searched_at.set(Some(Instant::now()));
                }
            }
        }
        let undelivered = |why| {
            ControlError::new(TEMPORARY, format!("it could not send its report: {why}"), "see `pgfo status`")
        };
        self.reports.deliver(caller).await.map_err(undelivered)
    }

    /// Returns what the roles do not know: the local standby stops replay at a recovery target, or has paused replay because a
    /// setting is too low. A standby that does not answer has no obstacle.
    async fn find_obstacle(&self) -> Option<Obstacle> {
        let me = self.reports.0.me;
        postgres_of(&self.view.borrow(), me).filter(|it| it.alive && it.in_recovery == Some(true))?;
        let config = self.readiness.borrow().clone();
        let (connector, local) = config.targets.connectors.get(&me).cloned().zip(config.operator)?;
        obstacle_of(connector, &local.data_dir, &local.bin_dir, Instant::now() + QUERY_TIMEOUT).await.ok()?
    }
}
