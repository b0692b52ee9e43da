//! The `pgfo status` message for a primary that runs but does not serve clients (I4): the duration, the symptom and what
//! happens next.

use pgfo_core::{MemberView, Nanos, Unserved};
use pgfo_events::{Service, SignOfLife, Unelectable};
use pgfo_story::service;

/// Describes why the announced primary does not serve clients, as far as this member knows.
pub(crate) fn unserved(view: &MemberView) -> Option<String> {
    // A former primary that has sealed its instance is not expected to serve clients.
    let primary = view.primary().filter(|primary| *primary != view.me() || !view.local.sealed)?;
    let name = view.settings.name(primary);
    let Some(seen) = view.instance.unserved else {
        let reports = view.heartbeat(primary)?.electable == Err(Unelectable::PrimaryNotServing);
        return reports.then(|| {
            format!(
                "{name} is running, but does not serve clients: its daemon reports that PostgreSQL cannot commit or \
                 accept sessions; run `pgfo status` there for details"
            )
        });
    };
    let for_s = view.now.nanos_since(seen.since) / 1_000_000_000;
    // Another member knows only how the primary answers its own probes. The primary may still serve its clients.
    if let (true, Service::Refused(SignOfLife::ServerError(state))) = (primary != view.me(), seen.service) {
        let state = String::from_utf8_lossy(&state).into_owned();
        return Some(format!(
            "{name} is running, but its PostgreSQL has answered this member with SQLSTATE {state} for {for_s} s: run \
             `pgfo status` there to see whether it serves clients"
        ));
    }
    let mut text = format!(
        "{name} is running, but does not serve clients (for {for_s} s now): its PostgreSQL {}",
        service(&seen.service)
    );
    if seen.service == Service::Refused(SignOfLife::ShuttingDown) {
        text.push_str(
            " (`pg_ctl stop -m smart` waits until all clients have disconnected; `-m fast` terminates their sessions)",
        );
    }
    Some(if primary == view.me() { format!("{text}; {}", what_comes(view, &seen)) } else { text })
}

fn what_comes(view: &MemberView, seen: &Unserved) -> String {
    if !view.can_be_replaced() {
        return "no other member could take over, so pgfo leaves it running: check its log, its disk and its data directory".to_owned();
    }
    let left = Nanos(seen.ends().nanos_since(view.now));
    format!("another member takes over in {} s unless this primary recovers", left.0.div_ceil(1_000_000_000))
}
