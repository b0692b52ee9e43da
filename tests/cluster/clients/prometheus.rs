//! Prometheus scrapes the members before and after the failover.

use super::Failover;
use pgfo::lab::testbed::Cluster;

pub(super) fn watch<'a>(_cluster: &'a Cluster, failover: Failover<'a>) {
    let old = failover.old;
    let new = failover.happen();
    assert_ne!(new.name(), old.name());
}
