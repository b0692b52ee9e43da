//! Changes a cluster without a chosen replication mode to quorum commit, as `pgfo replication reset` would. The primary's daemon
//! does so once every voter runs a release with this default, and no member has an obstacle. The core then puts the mode in force.

use super::runner::{Context, Task, deadline};
use crate::calls::Calls;
use crate::claims::Claims;
use crate::settings;
use pgfo_api::call::{Access, Call, CallError};
use pgfo_api::overrides::Offer;
use pgfo_config::{Config, Override, Overrides, check_synchronous_name};
use pgfo_core::MemberView;
use pgfo_core::instances::{divergence_of, is_primary, postgres_of};
use pgfo_postgres::obstacles_to_quorum_commit;
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding};
use serde::{Deserialize, Serialize};
use slog::info;
use std::time::Duration;
use tokio::sync::watch;

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const STAY: &str = "to stay asynchronous, run `pgfo replication asynchronous`";

/// Asks a member whether the cluster may change to the default mode. Release 0.6.0 does not know this call.
#[derive(Serialize, Deserialize)]
struct InspectDefaultMode {}

impl Call for InspectDefaultMode {
    const NAME: &'static str = "inspect-default-mode";
    const ACCESS: Access = Access::DataMembers;
    type Reply = Readiness;
}

#[derive(Default, Serialize, Deserialize)]
struct Readiness {
    /// Whether the operator has chosen asynchronous replication on this data member.
    is_asynchronous: bool,
    /// Each obstacle with its remedy.
    obstacles: Vec<(String, String)>,
}

/// Registers the handler of [`InspectDefaultMode`].
pub(crate) fn serve(calls: &Calls, config: watch::Receiver<Config>) {
    calls.serve(move |_, InspectDefaultMode {}| {
        let config = config.borrow().clone();
        async move {
            let failed = |why| ControlError::new("no-postgres", format!("{why:#}"), "start its PostgreSQL");
            readiness(config).await.map_err(failed)
        }
    });
}

async fn readiness(config: Config) -> anyhow::Result<Readiness> {
    if config.postgres.is_some() && !config.awaits_default_mode() && !config.replication.is_quorum() {
        return Ok(Readiness { is_asynchronous: true, ..Readiness::default() });
    }
    // A connector reads the password file and the certificates, and their disk may hang.
    let Some(connector) = tokio::task::spawn_blocking(move || settings::local(&config)).await?? else {
        return Ok(Readiness::default());
    };
    let link = connector.open_needed(Some(CALL_TIMEOUT), deadline()).await?;
    let found = obstacles_to_quorum_commit(&link, deadline()).await?;
    Ok(Readiness {
        obstacles: found.into_iter().map(|it| (it.what, it.remedy)).collect(),
        ..Readiness::default()
    })
}

pub(crate) struct DefaultMode {
    calls: Calls,
    claims: Claims,
    interval: Duration,
}

impl DefaultMode {
    pub(crate) const fn new(calls: Calls, claims: Claims) -> Self {
        Self { calls, claims, interval: Duration::ZERO }
    }

    /// Returns what delays or prevents the change. Only the operator can remove an obstacle, so that is a fault. It is reported
    /// once nothing else delays the change, so that a rolling upgrade keeps a healthy status until its end.
    async fn hindrances(&self, view: &MemberView) -> Vec<Finding> {
        let delayed = |why: String| {
            let what = format!(
                "no replication mode is chosen, so the cluster will change to quorum commit, but {why}"
            );
            vec![Finding::new(Check::DefaultMode, what, STAY).hint_if(true)]
        };
        if view.is_pausing() || self.claims.most_urgent(view).is_some() {
            return delayed("not during a pause or a long operation".to_owned());
        }
        let mut faults = Vec::new();
        for member in view.settings.ids().filter(|it| !view.has_left(*it)) {
            let name = view.settings.name(member);
            let mut obstacles = match self.calls.ask(member, &InspectDefaultMode {}, CALL_TIMEOUT).await {
                Ok(it) if it.is_asynchronous => {
                    let what =
                        format!("asynchronous replication is chosen on {name}, but not on all data members");
                    return vec![Finding::new(Check::DefaultMode, what, STAY).hint_if(true)];
                }
                Ok(it) => it.obstacles,
                Err(_) if !view.votes(member) && member != view.me() => Vec::new(),
                Err(CallError::Unsupported) => {
                    return delayed(format!("{name} runs an earlier release of pgfo"));
                }
                Err(_) => return delayed(format!("{name} or its PostgreSQL does not answer")),
            };
            // Quorum mode rewinds by default, and such a member may have commits that the operator wants to keep.
            let accepts_writes = postgres_of(view, member).is_some_and(|it| it.in_recovery == Some(false));
            if divergence_of(view, member).is_some() || accepts_writes && member != view.me() {
                return delayed(format!("{name} must rejoin first"));
            }
            let reserved = check_synchronous_name(name).err();
            obstacles.extend(
                reserved.map(|it| (it.problem, "replace it by a member with another name".to_owned())),
            );
            faults.extend(obstacles.into_iter().map(|(what, remedy)| {
                let what = format!(
                    "no replication mode is chosen, and the cluster cannot change to quorum commit because of {name}: {what}"
                );
                Finding::new(Check::DefaultMode, what, format!("{remedy}; or, {STAY}"))
            }));
        }
        faults
    }
}

impl Task for DefaultMode {
    const NAME: &'static str = "default replication mode";

    fn interval(&self) -> Duration {
        self.interval
    }

    fn failed(why: &str) -> Finding {
        let what = format!("no replication mode is chosen, and the change to quorum commit fails: {why}");
        Finding::new(Check::DefaultMode, what, format!("run `pgfo replication quorum`; or, {STAY}"))
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let is_due = context.config.borrow().awaits_default_mode();
        self.interval = Duration::from_secs(if is_due { 3 } else { 3600 });
        if !is_due {
            return Ok(Vec::new());
        }
        let (view, own) = (context.view.borrow().clone(), context.config.borrow().overrides.replication);
        let replication = if view.sync_state().is_some() {
            // The key was removed from the file of a cluster that uses quorum commit.
            own
        } else if view.primary() == Some(view.me()) && is_primary(&view, view.me()) {
            let hindrances = self.hindrances(&view).await;
            if !hindrances.is_empty() {
                // Each round opens a session on every member.
                self.interval = Duration::from_secs(10);
                return Ok(hindrances);
            }
            info!(context.logger, "no replication mode is chosen: changing to quorum commit");
            // With a new edition, the core does not wait for members without a vote. A command of the same edition wins.
            let edition = own.edition.max(view.quorum_commit.policy().edition).saturating_add(1);
            Override { edition, value: None }
        } else {
            return Ok(Vec::new());
        };
        // This member's daemon passes the overrides on to the others.
        let overrides = Overrides { replication, default_mode_applies: true, ..Overrides::default() };
        self.calls.ask(view.me(), &Offer { overrides }, CALL_TIMEOUT).await?;
        Ok(Vec::new())
    }
}
