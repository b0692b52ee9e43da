//! `/metrics`: pgfo's own series, followed by Patroni's. Without the daemon, it still reports the member's role.

mod cluster;
mod exposition;
mod history;

use super::patroni;
use super::response::{self, Response};
use super::source::Source;
use exposition::Exposition;
use hyper::StatusCode;
use pgfo_api::monitoring::Monitoring;
use pgfo_core::routing::LeaseEnd;
use pgfo_host::subscription::LocalRole;
use pgfo_system::os;
use std::time::Duration;

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) async fn respond(source: &Source) -> Response {
    // The reason for a missing answer is on `/status`.
    let monitoring = source.monitoring().await.ok();
    let (config, role) = (&source.config, source.role.borrow());
    let text = own_series(&config.cluster, &config.member, &role, monitoring.as_deref());
    response::complete(StatusCode::OK, CONTENT_TYPE, text + &patroni::metrics(source))
}

fn own_series(scope: &str, name: &str, role: &LocalRole, monitoring: Option<&Monitoring>) -> String {
    let mut out = Exposition::new(scope, name);
    let version = vec![("version", env!("CARGO_PKG_VERSION"))];
    out.gauges("pgfo_build_info", "The release of the HTTP server.", [(version, 1)]);
    out.flag("pgfo_daemon_up", "Whether the daemon answered the HTTP server.", monitoring.is_some());
    out.flag(
        "pgfo_primary",
        "Whether clients may be routed to this member as the primary.",
        role.is_primary(),
    );
    let lease_left = role.lease().map_or(Some(0), |lease| match lease.end {
        LeaseEnd::At(end) => Some(end.nanos_since(os::boot_now())),
        LeaseEnd::Open => None,
    });
    let lease_left = lease_left.map(|nanos| Duration::from_nanos(nanos).as_secs_f64());
    out.gauge("pgfo_lease_left_seconds", "The time until this member's lease ends.", lease_left);
    if let Some(monitoring) = monitoring {
        cluster::write(&mut out, &monitoring.status, &monitoring.assessment);
        history::write(&mut out, &monitoring.status, monitoring.incidents.as_ref());
    }
    out.finish()
}

#[cfg(test)]
mod tests;
