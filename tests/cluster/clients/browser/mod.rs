//! Chromium keeps one live page open through the failover, behind a reverse proxy with a password, and then opens the report.

mod chromium;
mod proxy;

use super::Failover;
use crate::support::http;
use chromium::Chromium;
use pgfo_lab::testbed::{Cluster, Node};
use proxy::{Mode, Proxy};
use serde_json::{Value, json};

const HOSTILE: &str = "<img src=x onerror=alert(1)></p><script>alert(2)</script>";

pub(super) fn watch<'a>(cluster: &'a Cluster, failover: Failover<'a>) {
    let (old, viewed) = (failover.old.name(), cluster.node("node2"));
    http::wait_status(cluster, viewed, "/ui/", 200);
    check_entrance(failover.old, viewed);
    let proxy = Proxy::start(viewed.http_address());
    let mut browser = Chromium::start();
    browser.open(&format!("http://viewer:secret@{}/db/ui", proxy.address));
    check_healthy(&mut browser, old);
    browser
        .evaluate("getSelection().selectAllChildren(document.querySelector('h1')); window.isSamePage = true");

    let new = failover.happen().name();
    let title = format!("Failover from {old} to {new}");
    browser.wait_for(".member.primary h3", new);
    browser.wait_for("[role=status]", &format!("{new} is the primary"));
    browser.wait_for(".incidents h3", &title);
    assert_eq!(browser.evaluate("window.isSamePage && String(getSelection()).startsWith('Cluster ')"), true);
    let report = browser.evaluate("document.querySelector('.incidents a').ariaLabel");
    let report = report.as_str().filter(|label| label.starts_with("Report on the incident of ")).unwrap();
    assert_accessible(&mut browser, &[("link", report), ("heading", &title)]);
    assert_fits_a_phone(&mut browser);
    assert_eq!(browser.errors, [""; 0]);

    browser.evaluate(
        "document.querySelector('details').open = true; document.querySelector('.incidents a').focus()",
    );
    check_stale(&mut browser, &proxy, viewed);
    let kept = "document.querySelector('details').open && document.activeElement.textContent";
    assert_eq!(browser.evaluate(kept), "Report");

    browser.evaluate("document.activeElement.click()");
    check_report(&mut browser, &title);
    assert_eq!(browser.errors, [""; 0]);

    browser.open(&format!("http://{}/db/", proxy.address));
    browser.wait_for(".member.primary h3", new);
    let own = format!("{}/db/", proxy.address);
    let foreign = browser.requests.iter().filter(|url| !url.starts_with("data:") && !url.contains(&own));
    assert_eq!(foreign.collect::<Vec<_>>(), [""; 0]);
}

/// `/` stays a health check, also for a client that accepts HTML.
fn check_entrance(primary: &Node, standby: &Node) {
    for (node, status) in [(primary, 200), (standby, 503)] {
        let entrance = http::request(node, "GET", "/", &["Accept: text/html"]).unwrap();
        assert_eq!((entrance.status, entrance.body.contains("url=ui/")), (status, true));
    }
    let page = http::get(standby, "/ui/").unwrap();
    assert!(page.header("content-security-policy").unwrap().starts_with("default-src 'none'"));
    assert_eq!(http::get(standby, "/ui/report?began=--help").unwrap().status, 400);
    assert_eq!(http::get(standby, "/ui/report?began=1&term=99").unwrap().status, 503);
}

fn check_healthy(browser: &mut Chromium, primary: &str) {
    browser.wait_for(".verdict h2", "Healthy");
    browser.wait_for(".member.primary h3", primary);
    browser.wait_for(".facts", &format!("held by {primary}"));
    let diagram = format!(
        "{primary}: primary, accepts writes. node2: standby, streams from {primary}. node3: standby, streams from {primary}."
    );
    browser.wait_for("figcaption", &diagram);
    let regions = ["State of the cluster", "Topology", "Findings", "Incidents"].map(|name| ("region", name));
    assert_accessible(browser, &regions);
    assert_accessible(browser, &[("banner", ""), ("main", ""), ("status", ""), ("figure", &diagram)]);
    assert_fits_a_phone(browser);
    let mut background = |scheme: &str| {
        browser.call(
            "Emulation.setEmulatedMedia",
            json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
        );
        browser.evaluate("getComputedStyle(document.body).backgroundColor")
    };
    assert_ne!(background("dark"), background("light"));
}

/// The other tools watch the same cluster, so the proxy supplies the faults.
fn check_stale(browser: &mut Chromium, proxy: &Proxy, viewed: &Node) {
    let mut status = http::get(viewed, "/status").unwrap().json();
    status["out_of_touch"] = json!(true);
    status["hints"] = json!([format!("{HOSTILE}; `{HOSTILE}` {}", "w".repeat(200))]);
    let assessment = json!({ "failover": {}, "problems": [], "planned": [], "expected": [] });
    let mut state = json!({ "member": "node2", "status": status, "assessment": assessment, "upstreams": {}, "lease_ms": 4000 });
    state["vip"] = json!({ "address": "192.0.2.9", "holder": "node3" });
    state["status"]["faults"] = json!([{ "kind": "out-of-touch" }]);
    proxy.set(Mode::Showing(state.clone()));
    browser.wait_for(".facts", "192.0.2.9held by node3");
    (state["status"]["primary"], state["vip"]["holder"]) = (Value::Null, Value::Null);
    proxy.set(Mode::Showing(state.clone()));
    browser.wait_for(".verdict.bad h2", "No primary reachable");
    browser.wait_for(".cluster:not(.outdated) .facts", "192.0.2.9no member is known to hold it");
    state["status"]["faults"] = json!([{ "kind": "daemon-trouble" }]);
    for (mode, reason) in [
        (Mode::Silent, "The updates from the HTTP server of node2 have stopped"),
        (Mode::Showing(json!({ "member": "node2", "error": HOSTILE })), HOSTILE),
        (Mode::Showing(state), "The daemon of node2 is not working"),
        (Mode::Failing, "The connection to the HTTP server of node2 is lost"),
    ] {
        proxy.set(mode);
        browser.wait_for(".verdict.stale", reason);
        browser.wait_for("[role=status]", "Stale data");
        browser.wait_for("title", "Stale data");
    }
    browser.wait_for(".outdated .findings", HOSTILE);
    assert_eq!(browser.evaluate("document.querySelectorAll('body img, body script').length"), 0);
    assert_fits_a_phone(browser);
    // A browser does not reconnect by itself after a proxy's error.
    browser.wait_for_error("status of 502");
    proxy.set(Mode::Forwarding);
    browser.wait_for(".link.good", "Live");
    browser.errors.retain(|error| !error.contains("\"source\":\"network\""));
}

fn check_report(browser: &mut Chromium, title: &str) {
    browser.wait_for("article h1", title);
    browser.wait_for("footer", "node3");
    // Only the former primary's own log shows how PostgreSQL ended.
    browser.wait_for(".facts", "killed or crashed");
    browser.wait_for(".facts", "recorded from");
    browser.wait_for(".lane", "promoted");
    let lanes =
        "Array.from(document.querySelectorAll('.lane .name > :not(span)'), (name) => name.textContent)";
    assert_eq!(browser.evaluate(lanes), json!(["node1", "node2", "node3"]));
    assert_eq!(
        browser.evaluate(
            "document.querySelector('.outage:not(.possible)').offsetWidth > 50 && document.scripts.length"
        ),
        0
    );
    assert_accessible(browser, &[("heading", "Timeline"), ("heading", "Votes"), ("heading", "Data loss")]);
    assert_fits_a_phone(browser);
}

fn assert_accessible(browser: &mut Chromium, expected: &[(&str, &str)]) {
    let nodes = browser.accessible();
    for (role, name) in expected {
        assert!(
            nodes.iter().any(|node| node.0 == *role && node.1 == *name),
            "no {role} {name:?} in {nodes:?}"
        );
    }
    let unnamed = nodes
        .iter()
        .find(|(role, name)| ["link", "image", "heading"].contains(&role.as_str()) && name.is_empty());
    assert_eq!(unnamed, None);
}

fn assert_fits_a_phone(browser: &mut Chromium) {
    let phone = json!({ "width": 320, "height": 640, "deviceScaleFactor": 1, "mobile": true });
    browser.call("Emulation.setDeviceMetricsOverride", phone);
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), 320);
}
