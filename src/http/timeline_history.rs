//! Gets the timeline history from the daemon.

use pgfo_api::call::{Call as _, CallError};
use pgfo_api::timelines::{GetTimelineHistory, TimelineSwitch};
use pgfo_system::control::{AsyncRequest, Request};
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long an answer is reused. Each one makes every member read a few files.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// How long the daemon may take. It waits one second for a member that hangs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The history, or a sentence that says why there is none.
type Answer = Result<Vec<TimelineSwitch>, String>;

#[derive(Default)]
pub(super) struct LastHistory(Mutex<Option<(Instant, Answer)>>);

impl LastHistory {
    /// Returns the history. Concurrent callers share one request to the daemon.
    pub(super) async fn get(&self, socket: &Path, member: &str) -> Answer {
        let mut last = self.0.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(at, _)| at.elapsed() < REUSED_FOR) {
            return answer.clone();
        }
        let answer = match timeout(ANSWER_TIMEOUT, ask(socket, member)).await {
            Ok(Ok(history)) => Ok(history),
            Ok(Err(why)) => Err(format!("The timeline history is unavailable on {member}: {why}.")),
            Err(_) => Err(format!("The daemon of {member} did not answer within {ANSWER_TIMEOUT:?}.")),
        };
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

async fn ask(socket: &Path, member: &str) -> anyhow::Result<Vec<TimelineSwitch>> {
    let request = Request::Call {
        member: member.to_owned(),
        name: GetTimelineHistory::NAME.to_owned(),
        body: json!(GetTimelineHistory {}),
        timeout_ms: ANSWER_TIMEOUT.as_secs() * 1000,
    };
    let reply: Result<_, CallError> = serde_json::from_value(AsyncRequest::call(socket, &request).await?)?;
    Ok(reply?)
}
