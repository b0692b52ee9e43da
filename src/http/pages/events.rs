//! The server-sent events of the live page. Each event holds a complete state, so a page that reconnects has missed nothing.

use crate::response::{self, Response};
use http_body_util::BodyExt as _;
use http_body_util::channel::Channel;
use hyper::StatusCode;
use hyper::body::Bytes;
use hyper::header::HeaderValue;
use pgfo_api::incidents::IncidentHistory;
use pgfo_api::monitoring::Monitoring;
use pgfo_host::http_settings::ServerSettings;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

/// The time between two states. They are sent even if nothing changed, so that the page can detect a silent connection.
const PACE: Duration = Duration::from_millis(500);
/// A client that takes no event for this time is dropped.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// What the page shows at one moment.
pub(super) struct Frame {
    /// The type `State` in format.js describes the keys.
    pub(super) state: Value,
    /// The history is large, so it is sent only when it changes.
    pub(super) history: Option<IncidentHistory>,
}

impl Frame {
    pub(super) fn of(config: &ServerSettings, answer: Result<&Monitoring, &String>) -> Self {
        let mut state = json!({ "version": env!("CARGO_PKG_VERSION"), "member": config.member });
        match answer {
            Ok(monitoring) => {
                state["status"] = json!(monitoring.status);
                state["assessment"] = json!(monitoring.assessment);
                state["upstreams"] = upstreams(monitoring);
                state["vip"] = vip(monitoring);
                state["lease_ms"] = json!(config.lease_ms);
            }
            Err(why) => state["error"] = json!(why),
        }
        Self { state, history: answer.ok().and_then(|monitoring| monitoring.incidents.clone()) }
    }
}

/// Returns the member that each standby streams from, by name.
fn upstreams(monitoring: &Monitoring) -> Value {
    let members = monitoring.members.iter();
    members.filter_map(|member| Some((member.name.clone(), member.upstream.clone()?))).collect()
}

/// Returns the virtual address and its holder. A witness has no `[vip]`, so the address comes from the data members.
fn vip(Monitoring { status, members, .. }: &Monitoring) -> Value {
    let primary = members.iter().find(|member| Some(&member.name) == status.primary.as_ref());
    let holder = primary.filter(|primary| primary.can_serve_vip).map(|primary| &primary.name);
    let address = primary.into_iter().chain(members).find_map(|member| member.vip.as_ref());
    address.map_or(Value::Null, |address| json!({ "address": address, "holder": holder }))
}

/// Returns a response that sends the frames until the client disconnects.
pub(super) fn stream(frame: impl AsyncFn() -> Frame + 'static) -> Response {
    let (mut sender, body) = Channel::<Bytes>::new(1);
    spawn_local(async move {
        let mut sent = None;
        loop {
            let Frame { state, history } = frame().await;
            // JSON contains no line break, so text cannot end an event.
            let mut events = format!("event: state\ndata: {state}\n\n");
            if history.is_some() && history != sent {
                events.insert_str(0, &format!("event: history\ndata: {}\n\n", json!(history)));
                sent = history;
            }
            if !matches!(timeout(SEND_TIMEOUT, sender.send_data(events.into())).await, Ok(Ok(()))) {
                return;
            }
            sleep(PACE).await;
        }
    });
    let mut response = response::streamed(StatusCode::OK, "text/event-stream", body.boxed_unsync());
    // Without this header, nginx holds the events back.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}
