//! `pgfo explain` names the preference that decided an election, and judges the loss by the real fork.

use crate::replay_support::*;
use pgfo_events::{Actor, DataVerdict, Observation};
use serde_json::Value;
use std::path::Path;

fn page(cluster: &mut Cluster) -> Value {
    let dir = tempfile::tempdir().unwrap();
    explain_json(&page_args(&write_all(cluster, dir.path()))).1["incidents"][0].take()
}

#[test]
fn the_reason_for_passing_over_a_standby_is_named() {
    let compared = |verdict| Observation::DataCompared { verdict };
    for (seen, reason) in [
        (Observation::SlotsCompared { missing: 1 }, "node3 had usable copies of more failover slots"),
        (compared(DataVerdict::Unchecked), "it had data that awaited a comparison with the primary's"),
        (compared(DataVerdict::Differs), "it had data that differed from the primary's"),
    ] {
        let mut cluster = Cluster::new();
        cluster.begin();
        cluster.observe(NODE2, Actor::Daemon, seen);
        cluster.heartbeat(NODE1);
        cluster.crash_primary();
        assert_eq!(cluster.promote(promoted()), NODE3);
        let candidates = page(&mut cluster)["candidates"].to_string();
        assert!(candidates.contains(reason), "{candidates}");
    }
}

/// Release 0.3.0 recorded these logs with quorum commit, after one byte of the standby's WAL was changed.
#[test]
fn a_proven_election_with_a_short_fork_is_not_lossless() {
    for member in ["winner", "witness"] {
        let log = format!("tests/golden/logs/revision_10_short_fork_{member}.log");
        let (_, explained) = explain_json(&page_args(&[Path::new(env!("CARGO_MANIFEST_DIR")).join(log)]));
        let page = &explained["incidents"][0];
        assert_eq!(page["quorum_commit"]["lossless"], false, "{page:#}");
        assert!(page["loss"]["bytes_min"].as_u64() > Some(5_000_000), "{page:#}");
        assert!(page["headline"].as_str().unwrap().ends_with("acknowledged commits may be lost"), "{page:#}");
    }
}

#[test]
fn a_short_fork_is_a_loss_even_if_the_primary_was_last_seen_before_it() {
    let mut cluster = Cluster::new();
    for member in [NODE1, NODE2, NODE3] {
        cluster.node(member).core_revision = 10;
    }
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x400_0000, 1));
    cluster.crash_primary();
    assert_eq!(cluster.promote(promoted()), NODE2);
    let loss = &page(&mut cluster)["loss"];
    assert!(loss["elected_at"] == "0/4000000" && loss["bytes_min"].as_u64() > Some(1 << 20), "{loss:#}");
}
