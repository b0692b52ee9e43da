//! Answers `pgfo guard`, which asks whether the local PostgreSQL may start unsealed.

use pgfo_core::MemberView;
use pgfo_system::control::ControlError;
use serde_json::{Value, json};
use std::time::Duration;

/// How often a start that waits for the peers checks whether their heartbeats have arrived.
const PEERS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// M7: answers once the peers have had time to report a rollback of the event log.
pub(super) async fn may_start(
    view: impl AsyncFn() -> Result<MemberView, ControlError>,
) -> Result<Value, ControlError> {
    loop {
        let view = view().await?;
        if !view.start_awaits_peers() {
            return Ok(answer(&view));
        }
        tokio::time::sleep(PEERS_POLL_INTERVAL).await;
    }
}

/// L9: a former primary may start unsealed only with a valid lease from this boot. The key `by` names what allows the start.
/// `pgfo guard` itself checks whether a guard is armed for the end of that lease, and whether the data was guarded before.
fn answer(view: &MemberView) -> Value {
    let allowed = |by: &str, why: &str| json!({ "unsealed": true, "by": by, "why": why });
    let refused = |why: String| json!({ "unsealed": false, "why": why });
    if view.no_member_knows_a_primary() {
        allowed("nobody", "all members agree that the cluster has never had a primary")
    } else if view.knows_no_primary() {
        refused("this member knows of no primary, but some other members are unreachable".to_owned())
    } else if view.health.duplicate {
        refused("another process runs under this member's name, so this host is a clone".to_owned())
    } else if view.is_copy() {
        refused(
            "this member's event log was rolled back, so its data may lack committed transactions".to_owned(),
        )
    } else if view.pause_allows_start() {
        // Check the pause before the lease: a lease from before the pause may still be valid, but its guard is disarmed.
        allowed("pause", "the cluster is paused for this primary")
    } else if view.pause_protects() && view.leadership.tenure.is_some() {
        refused(
            "the cluster is paused, but too few members are reachable to rule out a restored snapshot"
                .to_owned(),
        )
    } else if view.sync_state().is_some() && view.primary() == Some(view.me()) {
        // Q8: a restart would show the commits that no standby has confirmed.
        refused("in quorum mode, a primary that has stopped reopens only after an election".to_owned())
    } else if view.lease_allows_start() {
        allowed("lease", "this member holds a valid lease")
    } else if view.lease_is_valid() {
        refused("no other member is reachable to rule out a restored snapshot".to_owned())
    } else {
        let term = view.announced_term();
        let primary = view.primary().map_or("no member", |p| view.settings.name(p));
        refused(format!("this member holds no lease; {primary} is the primary of term {term}"))
    }
}
