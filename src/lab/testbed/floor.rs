//! The floor: the duration of a takeover that needs no failure detection. The postmaster is killed or stopped, and a standby is
//! promoted immediately over a connection that is already open, or the primary is started again. No daemon is involved.

use super::cluster::Cluster;
use super::error::Result;
use super::load::Load;
use super::sandbox::SandboxOptions;
use super::takeover::{self, Takeover, TakeoverFault};
use std::time::Duration;

/// A promotion just after the primary's failure can wait for `wal_retrieve_retry_interval`, which is 5 s by default. The
/// exit of thousands of sessions takes seconds too.
const PROMOTED_WITHIN: Duration = Duration::from_secs(60);

/// Returns the setting that allows `clients` connections in addition to the usual ones.
pub fn room_for(clients: u16) -> String {
    Load::default().settings(clients)
}

/// Returns the minimum, median and maximum of `values`, or zeros if there are none.
pub fn spread(mut values: Vec<Duration>) -> (Duration, Duration, Duration) {
    values.sort_unstable();
    let at = |index: usize| values.get(index).copied().unwrap_or_default();
    (at(0), at(values.len() / 2), at(values.len().saturating_sub(1)))
}

/// Measures the floor once, on a new cluster of `data` data members. `retry` sets `wal_retrieve_retry_interval`; `None` keeps
/// PostgreSQL's default of 5 s.
pub fn measure(
    fault: TakeoverFault,
    data: u8,
    retry: Option<Duration>,
    clients: u16,
    load: Load,
    sandbox: &SandboxOptions,
) -> Result<Takeover> {
    let mut builder = Cluster::builder().data(data).setting(load.settings(clients)).sandbox(sandbox.clone());
    if let Some(interval) = retry {
        builder = builder.setting(format!("wal_retrieve_retry_interval = '{}ms'", interval.as_millis()));
    }
    let cluster = builder.build()?;
    let (old, new) = (cluster.node("node1"), cluster.node("node2"));
    takeover::prepare(&cluster, old)?;
    let _running = load.start(&cluster, old)?;
    let mut promoter = new.session()?;
    promoter.query("SELECT 1", PROMOTED_WITHIN)?;
    takeover::measure(&cluster, old, fault, clients, PROMOTED_WITHIN, || {
        if fault.is_restart() {
            return Ok(());
        }
        promoter.query("SELECT pg_promote(false)", PROMOTED_WITHIN).map(drop)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spread_of_three() {
        let ms = Duration::from_millis;
        assert_eq!(spread(vec![ms(3), ms(1), ms(2)]), (ms(1), ms(2), ms(3)));
        assert_eq!(spread(Vec::new()), (ms(0), ms(0), ms(0)));
    }
}
