//! Finds standbys that have more WAL than their primary, for example after the primary's data was restored from a snapshot
//! (M7).
//!
//! Heartbeats have different ages, so a standby of a busy primary often appears to be ahead. This module therefore queries the
//! primary again. That answer is newer than every heartbeat, so a standby beyond that position really is ahead.

use pgfo_actors::postgres_of;
use pgfo_api::status::HealthFault;
use pgfo_core::MemberView;
use pgfo_core::instances::has_diverged;
use pgfo_events::{Lsn, MemberId, PostgresState};
use pgfo_postgres::{Connector, ProbeOutcome, Prober};
use pgfo_story::grouped;
use pgfo_system::runbook::Heading;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The timeout for the primary's answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the standbys that are ahead of the primary on its timeline, each with the difference in bytes.
pub(crate) async fn standbys(
    view: &MemberView,
    connectors: &BTreeMap<MemberId, Connector>,
) -> BTreeMap<MemberId, u64> {
    let Some(primary) = view.primary() else { return BTreeMap::new() };
    let reported = postgres_of(view, primary);
    let reported = reported.filter(|p| p.in_recovery == Some(false));
    let suspected = reported.is_some_and(|p| !beyond(view, &p).is_empty());
    let (Some(reported), Some(connector), true) = (reported, connectors.get(&primary), suspected) else {
        return BTreeMap::new();
    };
    let probe = Prober::new(connector.clone(), TIMEOUT).probe(true, Instant::now() + TIMEOUT).await;
    match probe.outcome {
        ProbeOutcome::Answered(now) if !now.in_recovery => {
            let (system_id, timeline, received) = (Some(now.system_id), now.timeline, now.write_lsn);
            beyond(view, &PostgresState { system_id, timeline, received, ..reported })
        }
        // The status reports a separate fault for a primary that does not answer.
        _ => BTreeMap::new(),
    }
}

fn beyond(view: &MemberView, primary: &PostgresState) -> BTreeMap<MemberId, u64> {
    let ahead = |member: MemberId| {
        let standby = postgres_of(view, member).filter(|p| p.in_recovery == Some(true))?;
        let same_timeline = (standby.system_id, standby.timeline) == (primary.system_id, primary.timeline);
        let position: Lsn = standby.received.max(standby.replayed)?;
        let bytes = position.bytes_since(primary.received?);
        (same_timeline && bytes > 0).then_some((member, bytes))
    };
    // O5: both sides of a takeover may have used the same timeline ID.
    let is_apart = |m| view.takeover_term().0 > 0 && view.is_passive(m) && has_diverged(view, m);
    view.settings.ids().filter(|m| !view.has_left(*m) && !is_apart(*m)).filter_map(ahead).collect()
}

/// Returns the fault for a standby that is `bytes` ahead.
pub(crate) fn fault(view: &MemberView, standby: MemberId, bytes: u64) -> HealthFault {
    let name = view.settings.name(standby);
    let primary = view.primary().map_or("the primary", |p| view.settings.name(p));
    let what = format!(
        "{name} is {} bytes ahead of its primary {primary}, which has lost WAL or was restored from an older copy; to keep the data \
         of {name}, stop PostgreSQL on {primary} now",
        grouped(bytes)
    );
    HealthFault::new(Heading::StandbyAhead, what)
}
