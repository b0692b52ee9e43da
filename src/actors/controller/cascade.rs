//! Points the local standby at another standby, or back at the primary, while no other operation is in progress on it.
//! Elections do not depend on this: an order to freeze, follow or promote takes precedence.

use super::PostgresController;
use super::operations::{QUERY_TIMEOUT, Tools};
use crate::events::{FollowOutcome, MemberId};
use crate::postgres::ConnInfo;
use actix::prelude::*;
use slog::{info, warn};

/// Requests streaming from this member, which is the primary or follows it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Attach(pub MemberId);

impl Handler<Attach> for PostgresController {
    type Result = ();

    fn handle(&mut self, Attach(to): Attach, _: &mut Context<Self>) {
        self.begin_if_free(|tools| async move { tools.attach(to).await });
    }
}

impl Tools {
    async fn attach(&self, to: MemberId) {
        let settings = self.session.lock().await.read_upstream_settings(self.until(QUERY_TIMEOUT)).await.ok();
        // A frozen standby stays frozen until it receives an order to follow.
        if settings.is_none_or(|settings| settings.are_untied()) {
            return;
        }
        let now = self.standby_name().await.0;
        let Some((name, conninfo)) = self.config.upstreams.get(&to) else { return };
        let leads_to =
            |other: &ConnInfo| other.hosts().iter().any(|host| leads_to(&now, &host.name, host.port));
        if leads_to(conninfo) {
            return;
        }
        let before = self.config.upstreams.iter().find(|(_, (_, other))| leads_to(other)).map(|(id, _)| *id);
        let timeline = self.winner().map(|winner| winner.lineage.timeline);
        let slot = self.provide_slot(to).await;
        match self.point_at(to, timeline, &slot, false, self.until(self.config.follow_timeout)).await {
            FollowOutcome::Streaming { .. } => {
                info!(self.logger, "this standby now streams from a different upstream"; "upstream" => name);
                let slot =
                    self.session.lock().await.slot_name(self.until(QUERY_TIMEOUT)).await.ok().flatten();
                if let (Some(before), Some(slot)) = (before, slot) {
                    self.drop_slot_at(before, &slot).await;
                }
            }
            // If this upstream is unavailable, the next check points the standby at the primary.
            other => {
                warn!(self.logger, "this standby cannot stream from the requested upstream"; "upstream" => name, "why" => format!("{other:?}"))
            }
        }
    }
}

fn leads_to(primary_conninfo: &str, host: &str, port: u16) -> bool {
    let given = ConnInfo::parameters_of(primary_conninfo).unwrap_or_default();
    let is = |key: &str, value: &str, default: &str| given.get(key).map_or(default, String::as_str) == value;
    is("host", host, "") && is("port", &port.to_string(), "5432")
}
