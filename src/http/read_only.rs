//! Refuses every method that could change something, and names the command that replaces Patroni's endpoint.

use super::response::{self, Response};
use hyper::header::{ALLOW, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};

/// Returns the refusal, or `None` if the request only reads.
pub(super) fn refusal(request: &Parts) -> Option<Response> {
    if [Method::GET, Method::HEAD, Method::OPTIONS].contains(&request.method) {
        return None;
    }
    let command = match request.uri.path().trim_end_matches('/') {
        "/switchover" => "`pgfo switchover`",
        "/failover" => "`pgfo switchover`, or `pgfo adopt` if there is no primary,",
        "/restart" => "`pgfo restart`",
        "/reload" => "`pgfo reload`",
        "/reinitialize" => "`pgfo rejoin --rebuild`",
        "/config" => "`pgfo config set`, `pgfo pause` or `pgfo resume`",
        _ => "the `pgfo` command",
    };
    let sentence = format!("pgfo's HTTP server is read-only. Run {command} on a member instead.");
    let mut response = response::text(StatusCode::METHOD_NOT_ALLOWED, &sentence);
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
    Some(response)
}
