//! Patroni's REST API, read-only: the health checks, `/patroni`, `/cluster`, `/history`, `/config` and the `patroni_*` series.

mod checks;
mod cluster;
mod member;
mod series;
mod status;
mod time;

use super::response::{self, Response};
use super::source::Source;
use checks::{Check, Query};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use member::Member;
use serde_json::Value;

/// Returns whether the path is a health check, which needs no authentication.
pub(super) fn is_health_check(path: &str) -> bool {
    Check::of(path).is_some()
}

/// Returns the `patroni_*` series in Prometheus's text format. Like the health checks, they do not need the daemon.
pub(super) fn metrics(source: &Source) -> String {
    series::text(&member(source))
}

/// Answers the request if its path is one of Patroni's.
pub(super) async fn respond(source: &Source, request: &Parts) -> Option<Response> {
    let path = request.uri.path();
    if let Some(check) = Check::of(path) {
        source.last_check.note(&source.config.run_directory);
        let member = member(source);
        let passes = check.passes(&member, &Query::parse(request.uri.query().unwrap_or_default()));
        let code = if passes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        return Some(match request.method == Method::GET && check.has_body() {
            true => response::spaced_json(code, &status::body(&member)),
            false => response::complete(code, "text/plain", ""),
        });
    }
    let is_paused = || member(source).known.is_paused;
    let body: Result<Value, String> = match first_segment(path) {
        "/patroni" => Ok(status::body(&member(source))),
        "/cluster" => source.monitoring().await.and_then(|it| cluster::members(&it, is_paused())),
        "/config" => source.monitoring().await.and_then(|it| cluster::config(&it)),
        "/history" => {
            let history = source.history.get(&source.control_socket(), &source.config.member).await;
            history.map(|history| history.iter().map(cluster::history_row).collect())
        }
        _ => return None,
    };
    Some(match body {
        Ok(body) => response::spaced_json(StatusCode::OK, &body),
        Err(why) if first_segment(path) == "/config" => response::text(StatusCode::BAD_GATEWAY, &why),
        Err(why) => response::text(StatusCode::SERVICE_UNAVAILABLE, &why),
    })
}

/// Returns the part of a path that Patroni routes by. A client whose endpoint ends with a slash asks for `//cluster`.
pub(super) fn first_segment(path: &str) -> &str {
    let slashes = path.len() - path.trim_start_matches('/').len();
    let end = path[slashes..].find('/').map_or(path.len(), |at| slashes + at);
    &path[slashes.saturating_sub(1)..end]
}

fn member(source: &Source) -> Member {
    let mut member = Member::now(&source.config, &source.role.borrow());
    if let Some(server) = member.known.server.as_mut().filter(|_| !source.requires_login.get()) {
        std::sync::Arc::make_mut(server)
            .pending_restart
            .values_mut()
            .for_each(|value| *value = pgfo_api::details::PendingValue::hidden());
    }
    member
}

#[cfg(test)]
mod tests;
