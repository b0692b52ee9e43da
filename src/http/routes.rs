//! Maps each path to its response.

use super::response::{self, Response};
use super::source::Source;
use hyper::StatusCode;
use hyper::http::request::Parts;
use serde_json::json;
use std::rc::Rc;

pub(super) async fn respond(source: &Rc<Source>, request: &Parts) -> Response {
    match request.uri.path() {
        "/primary" => {
            let is_primary = source.role.borrow().is_primary();
            response::text(if is_primary { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, "")
        }
        "/status" => match source.monitoring().await {
            Ok(monitoring) => response::json(StatusCode::OK, &json!(monitoring.status)),
            Err(why) => response::text(StatusCode::SERVICE_UNAVAILABLE, &why),
        },
        _ => response::text(StatusCode::SERVICE_UNAVAILABLE, "This path does not exist."),
    }
}

/// Returns whether the request is a health check. Its status code needs no authentication, and it overtakes other requests.
pub(super) fn is_health_check(request: &Parts) -> bool {
    const NAMES: &str = "primary master read-write leader standby-leader standby_leader replica read-only sync synchronous quorum \
        async asynchronous read-only-sync read-only-synchronous read-only-quorum health liveness readiness";
    let name = request.uri.path().trim_matches('/');
    name.is_empty() || NAMES.split(' ').any(|known| known == name)
}
