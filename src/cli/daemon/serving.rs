//! What `pgfo status` says of a primary that lives without serving (I4): since when, how, and what comes of it.

use crate::core::{MemberView, Nanos, Unserved};
use crate::events::{Service, SignOfLife, Unelectable};
use crate::story::service;

/// Returns what is wrong with the service of the announced primary, as far as this member can tell.
pub(super) fn unserved(view: &MemberView) -> Option<String> {
    let primary = view.primary()?;
    let name = view.settings.name(primary);
    let Some(seen) = view.unserved else {
        let reports = view.heartbeat(primary)?.electable == Err(Unelectable::PrimaryNotServing);
        return reports.then(|| {
            format!(
                "{name} lives, but does not serve: its daemon reports that PostgreSQL cannot commit or accept sessions; \
                 `pgfo status` there has the details"
            )
        });
    };
    let for_s = view.now.nanos_since(seen.since) / 1_000_000_000;
    // From outside it is only known how it answers this member: its clients may be served.
    if let (true, Service::Refused(SignOfLife::ServerError(state))) = (primary != view.me(), seen.service) {
        let state = String::from_utf8_lossy(&state).into_owned();
        return Some(format!(
            "{name} lives, and its PostgreSQL has answered this member with SQLSTATE {state} for {for_s} s: whether it serves \
             its clients, `pgfo status` there tells"
        ));
    }
    let mut text =
        format!("{name} lives, but does not serve: for {for_s} s its PostgreSQL {}", service(&seen.service));
    if seen.service == Service::Refused(SignOfLife::ShuttingDown) {
        text.push_str(
            " (`pg_ctl stop -m smart` waits until its clients have gone; `-m fast` ends their sessions)",
        );
    }
    Some(if primary == view.me() { format!("{text}; {}", what_comes(view, &seen)) } else { text })
}

fn what_comes(view: &MemberView, seen: &Unserved) -> String {
    if !view.can_be_replaced() {
        return "no other member could take over, so it is left alone: see its log, its disk and its data directory".to_owned();
    }
    let left = Nanos(seen.ends().nanos_since(view.now));
    format!("another member takes over in {} s, unless it serves again", left.0.div_ceil(1_000_000_000))
}
