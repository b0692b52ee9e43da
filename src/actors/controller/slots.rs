//! Manages the replication slots of a standby that changes its upstream. A slot is created on the new upstream and dropped
//! where it is no longer used. A missing slot must never prevent a standby from streaming.

use super::PostgresController;
use super::operations::{QUERY_TIMEOUT, Tools};
use actix::prelude::*;
use pgfo_events::MemberId;
use pgfo_postgres::{ConnInfo, Connector, NO_SLOT, OperationError, Outcome, WalReceiver};
use slog::{info, warn};
use std::time::Duration;

/// The timeout for creating a slot on the new upstream, which is running and was reached a moment ago.
const SLOT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the slot that a standby needs on its next upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Slot {
    /// The standby uses no slot, or the slot already existed.
    Kept,
    Made(String),
    /// The slot is unavailable, so the standby has to stream without one.
    Missing,
}

/// Asks for what a standby needs to copy the failover slots of `primary`. It is ignored while another operation is in progress,
/// because only one operation at a time may change the upstream settings (E2).
#[derive(Message)]
#[rtype(result = "()")]
pub struct StreamThroughSlot {
    pub primary: MemberId,
    /// The `primary_slot_name` for a standby that has none.
    pub slot: String,
}

impl Handler<StreamThroughSlot> for PostgresController {
    type Result = ();

    fn handle(&mut self, request: StreamThroughSlot, _: &mut Context<Self>) {
        self.begin_if_free(|tools| async move {
            match tools.stream_through_slot(&request).await {
                Ok(()) => info!(tools.logger, "set primary_slot_name and a dbname in primary_conninfo"),
                Err(why) => {
                    tools.slot_sync.say("could not set up the synchronization of failover slots", &why)
                }
            }
        });
    }
}

impl Tools {
    async fn stream_through_slot(&self, request: &StreamThroughSlot) -> Outcome<()> {
        let failed = |why: String| OperationError::Failed(why);
        let upstream = self.config.upstreams.get(&request.primary);
        let (_, conninfo) = upstream.ok_or_else(|| failed("the primary has no conninfo".to_owned()))?;
        let primary = Connector::new(conninfo.clone()).map_err(|why| failed(why.to_string()))?;
        self.session.lock().await.stream_through_slot(&primary, &request.slot, self.until(SLOT_TIMEOUT)).await
    }

    /// Creates the slot on `upstream` through which the local standby will stream. Without the slot, PostgreSQL would keep
    /// requesting it and never stream.
    pub(super) async fn provide_slot(&self, upstream: MemberId) -> Slot {
        let Some((_, conninfo)) = self.config.upstreams.get(&upstream) else { return Slot::Kept };
        let before = || Some(self.upstream.borrow().as_ref()?.primary_slot_name.value.clone());
        let name = match self.session.lock().await.slot_name(self.until(QUERY_TIMEOUT)).await {
            // A freeze has replaced the slot name with a placeholder.
            Ok(Some(name)) if name == NO_SLOT => before().filter(|name| !name.is_empty()),
            Ok(name) => name,
            // The follow operation that comes next reports why PostgreSQL could not be queried.
            Err(_) => None,
        };
        let Some(name) = name.filter(|name| name != NO_SLOT) else { return Slot::Kept };
        // The slot's current user may be this standby, under a name that it will not keep.
        let answer = self.session.lock().await.ask(self.until(QUERY_TIMEOUT)).await.ok();
        let receiver = answer.and_then(|answer| answer.receiver).filter(WalReceiver::streams);
        let sender = receiver.and_then(|receiver| receiver.sender_host.zip(receiver.sender_port));
        if sender.is_some_and(|(host, port)| conninfo.has_server(&host, port)) {
            return Slot::Kept;
        }
        let member = self.standby_name().await.1;
        let made = match Connector::new(conninfo.clone()) {
            Ok(there) => there.provide_slot(&name, &member, self.until(SLOT_TIMEOUT)).await,
            Err(e) => Err(OperationError::Failed(e.to_string())),
        };
        match made {
            Ok(true) => Slot::Made(name),
            Ok(false) => Slot::Kept,
            Err(why) => {
                warn!(self.logger, "could not create this standby's replication slot on the new upstream; clearing primary_slot_name so \
                     that it can stream"; "slot" => name, "why" => %why);
                Slot::Missing
            }
        }
    }

    /// Drops the slot that was created on another standby in order to catch up from it.
    pub(super) async fn drop_slot_at(&self, upstream: MemberId, name: &str) {
        let Some((member, conninfo)) = self.config.upstreams.get(&upstream) else { return };
        let dropped = match Connector::new(conninfo.clone()) {
            Ok(there) => there.drop_slot(name, self.until(SLOT_TIMEOUT)).await,
            Err(e) => Err(OperationError::Failed(e.to_string())),
        };
        if let Err(why) = dropped {
            warn!(self.logger, "an unused replication slot retains WAL and could not be dropped: drop it manually";
                "member" => member, "slot" => name, "why" => %why);
        }
    }

    /// Drops the slots of removed members on a primary, and the failover slots that a former primary has left. These slots would
    /// retain WAL until the disk is full.
    pub(super) async fn drop_left_slots(&self) {
        let Some(winner) = self.winner() else { return };
        let Some((primary, conninfo)) = self.config.upstreams.get(&winner.primary) else { return };
        if *primary == self.config.name {
            return self.drop_slots_of_removed().await;
        }
        self.drop_leftover_failover_slots(conninfo).await;
    }

    /// Drops the slots that `pgfo join` created for members that have since been removed. No standby needs that WAL any more.
    async fn drop_slots_of_removed(&self) {
        for slot in &self.config.slots_of_removed {
            match self.session.lock().await.drop_idle_slot(slot, self.until(QUERY_TIMEOUT)).await {
                Ok(false) => {}
                Ok(true) => {
                    info!(self.logger, "dropped the replication slot of a member that was removed"; "slot" => slot);
                }
                Err(why) => {
                    warn!(self.logger, "the replication slot of a removed member retains WAL and could not be dropped: drop it manually";
                        "slot" => slot, "why" => %why);
                }
            }
        }
    }

    /// Drops the failover slots that a former primary has kept as its own, if the new primary has a slot with the same name.
    /// These slots would retain WAL forever, and would prevent the new primary's slots from being synchronized.
    async fn drop_leftover_failover_slots(&self, primary: &ConnInfo) {
        let left = self.session.lock().await.leftover_failover_slots(self.until(QUERY_TIMEOUT)).await;
        let Some(left) = left.ok().filter(|left| !left.is_empty()) else { return self.left_slots.clear() };
        let Ok(there) = Connector::new(primary.clone()) else { return };
        let Some(there) = there.failover_slots(self.until(QUERY_TIMEOUT)).await.ok() else { return };
        let (stale, own): (Vec<_>, Vec<_>) = left.into_iter().partition(|slot| there.contains(slot));
        for slot in stale {
            match self.session.lock().await.drop_slot(&slot, self.until(QUERY_TIMEOUT)).await {
                Ok(()) => {
                    info!(self.logger, "dropped a failover slot of this former primary, because the new primary has the same slot";
                        "slot" => slot);
                }
                Err(why) => {
                    self.left_slots
                        .say("a failover slot of this former primary retains WAL and could not be dropped: drop it manually", &why);
                }
            }
        }
        if !own.is_empty() {
            let what = "failover slots of this former primary retain WAL, and the new primary has no slots with these names: \
                 drop them manually";
            self.left_slots.say(what, &own.join(", "));
        }
    }
}
