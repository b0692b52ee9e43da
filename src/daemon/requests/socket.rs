//! Adapts the API for commands to the control socket.

use crate::awaited::Update;
use crate::handle::Daemon;
use pgfo_api::requests::Outcome;
use pgfo_events::RequestId;
use pgfo_system::control::Replier;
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
