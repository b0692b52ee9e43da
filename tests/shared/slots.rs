//! Limits the clusters that run at once on one machine, across all test processes. Too many cause timeouts in each other.

use std::sync::Once;

/// The limit outside `scripts/test`, which sets `PGFO_CLUSTER_SLOTS`.
const DEFAULT: u16 = 3;

/// Returns the limit. The first call in a process waits until the machine has time for a further cluster.
pub(crate) fn clusters_max() -> u16 {
    static ADMITTED: Once = Once::new();
    let slots = std::env::var("PGFO_CLUSTER_SLOTS")
        .map_or(DEFAULT, |slots| slots.parse().expect("PGFO_CLUSTER_SLOTS"));
    ADMITTED.call_once(|| pgfo_lab::testbed::await_idle_processor(slots).unwrap());
    slots
}
