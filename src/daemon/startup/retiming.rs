//! Prepares a running member for the lease of another timing preset, so that the change cannot fence a healthy primary.
//!
//! The members need no common instant for the change. A lease request names its duration, and a voter answers it at once,
//! whatever its own timing is.

use super::parts::Parts;
use crate::settings;
use crate::tasks::guard::set_reserve;
use pgfo_config::Config;
use pgfo_events::{Actor, Observation};
use tokio::time::timeout;

/// Gives the guard the new reserve, and obtains a longer lease while the heartbeats still have their old interval.
pub(super) async fn prepare(parts: &Parts, old: &Config, new: &Config) -> anyhow::Result<()> {
    if new.fencing.reserve != old.fencing.reserve {
        let guard = parts.guard.borrow().clone();
        set_reserve(old, &guard, new.fencing.reserve).await?;
        parts.reserve.send_replace(new.fencing.reserve);
    }
    if new.lease.duration <= old.lease.duration {
        return Ok(());
    }
    let mut records = parts.request_feed.records.subscribe();
    request_lease(parts, old, new).await;
    let has_old_lease = || {
        let view = parts.view.borrow();
        let is_short =
            view.leadership.lease.is_some_and(|it| it.until.nanos_since(view.now) <= old.lease.duration.0);
        is_short && view.lease_is_valid() && !view.hands_off()
    };
    // The view changes without a notification, so each record stands in for one.
    let extended = async { while has_old_lease() && records.changed().await.is_ok() {} };
    // After this time the old lease has ended, so there is nothing left to protect.
    drop(timeout(settings::length(old.lease.duration), extended).await);
    Ok(())
}

/// Changes only the lease duration, and causes a heartbeat.
async fn request_lease(parts: &Parts, old: &Config, new: &Config) {
    let mut settings = Box::new(parts.view.borrow().settings.clone());
    settings.lease_duration = new.lease.duration;
    let changed = Observation::SettingsChanged { settings, configuration_digest: settings::digest(old) };
    parts.observer(Actor::Daemon).report(changed).await;
    parts.interval.send_replace(old.heartbeat.interval);
}
