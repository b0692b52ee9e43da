//! Records the settings that automatic rejoins (R6) and cascading replication (M11) depend on: at the start, and whenever a
//! reload changes them.

use pgfo_actors::Observer;
use pgfo_config::{Config, Keep, RejoinMode};
use pgfo_events::loss::Limit;
use pgfo_events::{Observation, RejoinSettings, StandbySettings};
use std::sync::Arc;
use tokio::sync::watch;

/// Runs for as long as the daemon does.
pub(crate) async fn record(mut config: watch::Receiver<Config>, observer: Observer) {
    let mut recorded = None;
    let mut had_upstream = false;
    loop {
        let mut settings = standby_settings(&config.borrow_and_update());
        // M11 points a standby that is its own upstream at the primary, but leaves one without an upstream alone. A standby
        // whose upstream was removed must return to the primary.
        let me = config.borrow().me();
        if let Some(upstream) = settings.upstreams.get_mut(usize::from(me.0)) {
            had_upstream |= upstream.is_some();
            *upstream = upstream.or(had_upstream.then_some(me));
        }
        let settings = Arc::new(settings);
        if recorded.replace(Arc::clone(&settings)).as_ref() != Some(&settings) {
            observer.report(Observation::StandbyConfigured(settings)).await;
        }
        if config.changed().await.is_err() {
            return;
        }
    }
}

fn standby_settings(config: &Config) -> StandbySettings {
    let (rejoin, membership) = (&config.rejoin, &config.membership);
    StandbySettings {
        rejoin: (rejoin.mode != RejoinMode::Manual).then_some(RejoinSettings {
            rebuild: rejoin.mode == RejoinMode::Rebuild,
            keep_copy: rejoin.keep == Keep::Copy,
            limit: Limit { bytes: rejoin.loss_max.0, span: rejoin.loss_span_max },
        }),
        upstreams: membership.members().iter().map(|m| membership.id_of(m.upstream.as_ref()?)).collect(),
    }
}
