//! The runbook as a page, so that each fault on the live page can link to its section.

use super::assets::{HTML, secured};
use crate::response::{self, Response};
use hyper::StatusCode;
use pgfo_system::runbook::anchor;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, TextMergeStream, html};

const RUNBOOK: &str = include_str!("../../../docs/runbook.md");
const HEAD: &str = "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" content=\"width=device-width\">\n\
    <title>pgfo runbook</title>\n<link rel=\"icon\" href=\"data:,\">\n<link rel=\"stylesheet\" href=\"theme.css\">\n<body class=\"manual\">\n";

pub(super) fn respond() -> Response {
    secured(response::complete(StatusCode::OK, HTML, page()))
}

/// The other pages of the manual are not served, so only the text of a link to them remains.
fn page() -> String {
    let mut events = TextMergeStream::new(Parser::new_ext(RUNBOOK, Options::ENABLE_TABLES)).peekable();
    let mut is_link_kept = true;
    let mut kept = Vec::new();
    while let Some(mut event) = events.next() {
        match (&mut event, events.peek()) {
            (Event::Start(Tag::Heading { id, .. }), Some(Event::Text(text))) => {
                *id = Some(anchor(text).into())
            }
            (Event::Start(Tag::Link { dest_url, .. }), _) => is_link_kept = dest_url.starts_with('#'),
            _ => {}
        }
        if is_link_kept || !matches!(event, Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link)) {
            kept.push(event);
        }
    }
    let mut page = HEAD.to_owned();
    html::push_html(&mut page, kept.into_iter());
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_system::runbook::Heading;

    #[test]
    fn every_heading_of_a_fault_has_its_anchor_and_no_link_leaves_the_page() {
        let page = page();
        for heading in Heading::ALL {
            assert!(page.contains(&format!(" id=\"{}\"", anchor(heading.text()))), "{heading:?}");
        }
        assert!(page.split("<a href=\"").skip(1).all(|link| link.starts_with('#')));
    }
}
