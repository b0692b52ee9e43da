//! The data that the responses are built from.

use super::checked::LastCheck;
use super::timeline_history::LastHistory;
use pgfo_api::monitoring::Monitoring;
use pgfo_host::http_settings::ServerSettings;
use pgfo_host::subscription::LocalRole;
use pgfo_system::control::{AsyncRequest, CONTROL_SOCKET, Request};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, timeout};

/// How long an answer of the daemon is reused. This limits the daemon's work, however many clients there are.
const REUSED_FOR: Duration = Duration::from_millis(200);
/// How long the daemon may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The daemon's answer, or a sentence that says why there is none.
pub(super) type Answer = Result<Rc<Monitoring>, String>;

pub(super) struct Source {
    pub(super) config: ServerSettings,
    /// This member's role. Health checks read nothing else.
    pub(super) role: watch::Sender<LocalRole>,
    pub(super) history: LastHistory,
    pub(super) last_check: LastCheck,
    /// Whether only a client that has logged in gets a body.
    pub(super) requires_login: std::cell::Cell<bool>,
    last_answer: Mutex<Option<(Instant, Answer)>>,
}

impl Source {
    pub(super) fn new(config: ServerSettings) -> Self {
        Self {
            config,
            role: watch::Sender::default(),
            history: LastHistory::default(),
            last_check: LastCheck::default(),
            requires_login: false.into(),
            last_answer: Mutex::default(),
        }
    }

    pub(super) fn control_socket(&self) -> PathBuf {
        self.config.run_directory.join(CONTROL_SOCKET)
    }

    /// Returns the state of the cluster. Concurrent callers share one request to the daemon.
    pub(super) async fn monitoring(&self) -> Answer {
        let mut last = self.last_answer.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(at, _)| at.elapsed() < REUSED_FOR) {
            return answer.clone();
        }
        let member = &self.config.member;
        let socket = self.control_socket();
        let answer = match timeout(ANSWER_TIMEOUT, AsyncRequest::call(&socket, &Request::Monitoring)).await {
            Ok(Ok(value)) => serde_json::from_value(value)
                .map(Rc::new)
                .map_err(|why| format!("The answer of the daemon of {member} is invalid: {why}.")),
            Ok(Err(why)) => Err(format!("The daemon of {member} is unavailable: {why}.")),
            Err(_) => Err(format!("The daemon of {member} did not answer within {ANSWER_TIMEOUT:?}.")),
        };
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}
