//! Adapts the API for commands to the control socket.

use crate::awaited::Update;
use crate::handle::Daemon;
use pgfo_api::requests::{Outcome, Progress, Receipt};
use pgfo_events::RequestId;
use pgfo_events::rejoin::{News, SILENCE_MAX};
use pgfo_system::control::{Command, ControlError, Replier};
use serde_json::json;
use std::time::Duration;
use tokio::time::timeout;

/// How often an empty item is sent to a waiting client. The item keeps the client waiting, and shows whether it is gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// Sends the progress of a request as items, and returns its outcome.
pub(super) async fn outcome(id: RequestId, api: &Daemon, reply: &Replier) -> Outcome {
    let mut awaited = api.outcome(id);
    loop {
        let progress = match timeout(KEEPALIVE_INTERVAL, awaited.next()).await {
            Ok(Update::Ended(outcome)) => return outcome,
            Ok(Update::Progress(progress)) => Some(progress),
            Err(_) => None,
        };
        if let Err(gone) = reply.item(json!(progress)).await {
            return Outcome::Unknown(gone.to_string());
        }
    }
}

/// Answers a request that precedes `submit`. Its reply is the receipt, except that a rejoin streams its reports.
pub(super) async fn older(command: Command, api: &Daemon, reply: &Replier) -> Result<Receipt, ControlError> {
    if !matches!(command, Command::Rejoin { .. }) {
        return api.submit_once(command).await;
    }
    let submitted = api.submit(command, SILENCE_MAX).await?;
    let Some(mut awaited) = submitted.id.map(|id| api.outcome(id)) else { return Ok(submitted.receipt) };
    loop {
        match awaited.next().await {
            Update::Progress(progress) => {
                let is_last =
                    matches!(&progress, Progress::Rejoin(news) if matches!(**news, News::Result(_)));
                // The rejoin continues even if the client was interrupted.
                if reply.item(json!(progress)).await.is_err() || is_last {
                    return Ok(submitted.receipt);
                }
            }
            Update::Ended(Outcome::Done(_)) => return Ok(submitted.receipt),
            Update::Ended(Outcome::Refused(why)) => {
                return Err(ControlError::new("no-rejoin", why, "check `pgfo status`"));
            }
            Update::Ended(Outcome::Unknown(why)) => {
                return Err(ControlError::new("unknown-outcome", why, "check `pgfo status`"));
            }
        }
    }
}
