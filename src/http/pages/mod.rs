//! The live page, its event stream and the incident reports. Every URL in them is relative, so that they work under any prefix.

mod assets;
pub mod demo;
mod events;
mod report;
mod runbook;

use super::response::{self, Response};
use super::source::Source;
use events::Frame;
use hyper::http::request::Parts;
use hyper::{Method, header};
use std::rc::Rc;

/// Returns the response for a path below `/ui`, or `None` for any other path.
pub(super) async fn respond(source: &Rc<Source>, request: &Parts) -> Option<Response> {
    match request.uri.path() {
        "/ui/events" => {
            let source = Rc::clone(source);
            Some(events::stream(async move || {
                Frame::of(&source.config, source.monitoring().await.as_deref())
            }))
        }
        "/ui/report" => Some(report::respond(&source.control_socket(), request).await),
        "/ui/runbook" => Some(runbook::respond()),
        path => assets::respond(path),
    }
}

/// Leads a browser from the health check at `/` to the page. The status stays that of the check, because some load balancers also
/// accept HTML and follow redirects.
pub(super) fn lead_browser(request: &Parts, check: Response) -> Response {
    let accepted = request.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let is_browser =
        request.method == Method::GET && accepted.is_some_and(|types| types.contains("text/html"));
    if request.uri.path() != "/" || !is_browser {
        return check;
    }
    assets::secured(response::complete(check.status(), assets::HTML, assets::ENTRANCE))
}
