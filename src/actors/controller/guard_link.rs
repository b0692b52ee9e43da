//! Sends requests to the guard, and triggers the search for a new guard if none is connected.

use pgfo_postgres::guard::protocol::{Reply, Request};
use pgfo_postgres::guard::{GuardClient, GuardError, place};
use pgfo_system::wait::{Expired, Wait};
use std::path::Path;
use std::time::Duration;

/// If the guard does not reply within this time, it is unknown whether it accepted the request.
pub(super) const GUARD_ANSWER_MAX: Duration = Duration::from_secs(2);
/// The polling interval while a new guard is replacing the previous one.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the first pass of a fence. The guard keeps trying after that.
pub(super) const FENCE_ANSWER_MAX: Duration = Duration::from_secs(5);

/// Sends a request to the guard. If there is no guard, or its connection has closed, the search for a new one is triggered. A
/// guard that is only slow, because it is fencing or because this daemon was stalled, remains the connected guard.
pub(super) async fn ask(
    guard: Option<GuardClient>,
    request: Request,
    within: Duration,
    lost: &tokio::sync::mpsc::Sender<()>,
) -> Result<Reply, String> {
    let answer = match guard {
        Some(guard) => guard.request(request, within).await,
        None => Err(GuardError::Disconnected { why: "no guard is connected".to_owned() }),
    };
    if matches!(answer, Err(GuardError::Disconnected { .. })) {
        // One pending request to search for a guard is enough.
        let _ = lost.try_send(());
    }
    answer.map_err(|e| e.to_string())
}

/// Asks the guard to disarm: either the connected guard or its replacement. If there is no guard, the order is saved for
/// the next one, because a service manager that is stopping the daemon and the guard starts neither in the meantime.
pub(super) async fn stand_down(
    mut guard: Option<GuardClient>,
    run_dir: &Path,
    why: &str,
    lost: &tokio::sync::mpsc::Sender<()>,
) -> Result<Reply, String> {
    let mut wait = Wait::within(GUARD_ANSWER_MAX, POLL_INTERVAL);
    loop {
        let answer =
            ask(guard.take(), Request::StandDown { why: why.to_owned() }, GUARD_ANSWER_MAX, lost).await;
        let Err(why_not) = answer else { return answer };
        let dir = run_dir.to_owned();
        let none_left = tokio::task::spawn_blocking(move || place::stand_down_if_free(&dir)).await;
        if none_left.map_err(|e| e.to_string())?.map_err(|e| format!("{why_not}; {e}"))? {
            return Ok(Reply::Ok);
        }
        if let Err(Expired) = wait.pause_async().await {
            return Err(why_not);
        }
        guard = GuardClient::connect(run_dir).await.ok().map(|(guard, _)| guard);
    }
}
