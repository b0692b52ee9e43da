//! The files of the live page, which are part of the executable.

use crate::response::{self, Response};
use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, LOCATION, REFERRER_POLICY};

pub(super) const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The page that a browser gets at `/`.
pub(super) const ENTRANCE: &str = "<!doctype html><html lang=\"en\"><meta http-equiv=\"refresh\" content=\"0; url=ui/\">\
     <link rel=\"icon\" href=\"data:,\"><title>pgfo</title><a href=\"ui/\">Open the live page</a></html>\n";

/// The browser loads nothing from elsewhere, runs no inline script, and refuses to parse a string as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'self'; require-trusted-types-for 'script'; trusted-types 'none'";

const FILES: [(&str, &str, &str); 9] = [
    ("/ui/", HTML, include_str!("assets/index.html")),
    ("/ui/theme.css", CSS, include_str!("assets/theme.css")),
    ("/ui/page.css", CSS, include_str!("assets/page.css")),
    ("/ui/main.js", SCRIPT, include_str!("assets/main.js")),
    ("/ui/dom.js", SCRIPT, include_str!("assets/dom.js")),
    ("/ui/format.js", SCRIPT, include_str!("assets/format.js")),
    ("/ui/overview.js", SCRIPT, include_str!("assets/overview.js")),
    ("/ui/topology.js", SCRIPT, include_str!("assets/topology.js")),
    ("/ui/incidents.js", SCRIPT, include_str!("assets/incidents.js")),
];

pub(super) fn respond(path: &str) -> Option<Response> {
    if path == "/ui" {
        return Some(redirect());
    }
    let (_, content_type, text) = FILES.iter().find(|(served, ..)| *served == path)?;
    Some(secured(response::complete(StatusCode::OK, content_type, *text)))
}

/// Redirects from a path in the top directory to the page.
pub(super) fn redirect() -> Response {
    let mut response = response::text(StatusCode::FOUND, "The live page is at ui/.");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("ui/"));
    response
}

pub(super) fn secured(response: Response) -> Response {
    with_policy(response, POLICY)
}

pub(super) fn with_policy(mut response: Response, policy: &'static str) -> Response {
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    response.headers_mut().insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    response
}
