//! Performs the orders of quorum commit. They have their own session, so no other operation can delay them.

use super::PostgresController;
use super::operations::QUERY_TIMEOUT;
use actix::prelude::*;
use pgfo_events::{Observation, SyncObservation, SyncOrder, SyncRule};
use pgfo_postgres::{SyncSession, Synchronized};
use slog::{info, warn};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

/// The minimum interval between two attempts to change the standby's name.
const RENAME_INTERVAL: Duration = Duration::from_secs(10);
/// How often the controller checks whether the operation that keeps it from restoring the standby's name has ended.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);

/// The controller's state for quorum commit. It is empty until the first order.
#[derive(Default)]
pub(super) struct Synchronizer {
    /// The lock is fair, so the orders are performed in the order of their arrival.
    session: Option<Rc<Mutex<SyncSession>>>,
    renamed_at: Option<Instant>,
}

/// Changes the name under which the standby streams. Only the controller's own session may change `primary_conninfo` (E2).
#[derive(Message)]
#[rtype(result = "()")]
struct Rename {
    to: String,
    /// Whether quorum commit has ended. No later order then asks for the name again.
    is_final: bool,
}

impl PostgresController {
    pub(super) fn synchronize(&mut self, order: SyncOrder, controller: Addr<Self>) {
        let (config, observer) = (&self.tools.config, self.tools.observer.clone());
        let open =
            || Rc::new(Mutex::new(SyncSession::new(config.local.clone(), &config.data_dir, &config.name)));
        let session = Rc::clone(self.synchronizer.session.get_or_insert_with(open));
        let (members, deadline) = (Arc::clone(&config.names), self.tools.until(config.freeze_timeout));
        actix::spawn(async move {
            let outcome = match timeout_at(deadline, session.lock()).await {
                Ok(mut session) => {
                    session.perform(&order, &members, deadline).await.map_err(|e| e.to_string())
                }
                Err(_) => Err("timed out waiting for the previous order".to_owned()),
            };
            let rename_to = outcome.as_ref().ok().and_then(|done| done.rename_to.clone());
            let outcome = outcome.map(|Synchronized { report, .. }| Arc::new(report));
            let checked = SyncObservation::Checked { number: order.number, outcome };
            observer.report(Observation::QuorumCommit(checked)).await;
            if let Some(to) = rename_to {
                // The call fails only if the controller has stopped, and the daemon is then exiting.
                let _stopped =
                    controller.send(Rename { to, is_final: order.change == Some(SyncRule::Unmanaged) }).await;
            }
        });
    }
}

impl Handler<Rename> for PostgresController {
    type Result = ();

    fn handle(&mut self, rename: Rename, ctx: &mut Context<Self>) {
        if !rename.is_final && self.synchronizer.renamed_at.is_some_and(|at| at.elapsed() < RENAME_INTERVAL) {
            return;
        }
        let name = rename.to.clone();
        let begun = self.begin_if_free(|tools| async move {
            let renamed = tools.session.lock().await.stream_as(&name, tools.until(QUERY_TIMEOUT)).await;
            match renamed {
                Ok(()) => info!(tools.logger, "changed application_name in primary_conninfo"; "name" => name),
                Err(why) => {
                    warn!(tools.logger, "could not change application_name in primary_conninfo"; "name" => name, "why" => %why);
                }
            }
        });
        if begun {
            self.synchronizer.renamed_at = (!rename.is_final).then(Instant::now);
        } else if rename.is_final {
            ctx.notify_later(rename, BUSY_INTERVAL);
        }
    }
}
