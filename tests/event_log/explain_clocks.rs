//! The times on a page of `pgfo explain` are right though a clock was wrong, or was set meanwhile.

use crate::replay_support;

use pgfo_events::{Event, Observation};
use pgfo_replay::Seq;
use replay_support::*;
use std::path::{Path, PathBuf};

#[test]
fn a_clock_that_is_wrong_is_corrected_by_what_caused_what() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.node(NODE2).wall_offset_nanos = 3_600_000_000_000;
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    cluster.promote(promoted());
    cluster.advance_millis(500);
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    assert_eq!(json["logs"][1]["clock_ahead_ns"], 3_600_000_000_000_i64);
    let page = &json["incidents"][0];
    let vote = page["votes"].as_array().unwrap().iter().find(|v| v["member"] == "node2").unwrap();
    assert!(vote["after_ns"].as_i64().unwrap() < 1_000_000_000, "{vote}");
}

#[test]
fn the_time_of_most_members_is_the_one_that_pages_have() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.node(NODE1).wall_offset_nanos = 3_600_000_000_000;
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    cluster.crash_primary();
    cluster.promote(promoted());
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    let ahead = |log: usize| json["logs"][log]["clock_ahead_ns"].as_i64().unwrap();
    assert_eq!([0, 1, 2].map(ahead), [3_600_000_000_000, 0, 0]);
    assert_eq!(json["incidents"][0]["began"], "2026-01-31T12:00:03.237Z");
    assert_eq!(
        json["incidents"][0]["clocks"][0],
        "the clock of node1 was 3600.000 s ahead; the times in this report are corrected"
    );
}

/// A failover, while the clock of node1 is set by so much right before the first sign, and that of node2 right after.
fn with_clocks_set(dir: &Path, by_nanos: i64) -> Vec<PathBuf> {
    let mut cluster = Cluster::new();
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    for _ in 0..3 {
        cluster.heartbeat(NODE1);
    }
    cluster.node(NODE1).wall_offset_nanos = by_nanos;
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    cluster.promote(promoted());
    cluster.node(NODE2).wall_offset_nanos = by_nanos;
    for _ in 0..3 {
        cluster.heartbeat(NODE3);
    }
    write_all(&mut cluster, dir)
}

#[test]
fn a_clock_that_was_set_meanwhile_is_reported_and_moves_nothing() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let plain = with_clocks_set(dirs[0].path(), 0);
    let (_, before) = explain_json(&page_args(&plain));
    let by = -2_046_000_000_000;
    let logs = with_clocks_set(dirs[1].path(), by);
    let (_, after) = explain_json(&page_args(&logs));
    let parts =
        ["began", "headline", "seen", "stood", "votes", "phases", "write_outage", "loss", "afterwards"];
    for part in parts {
        assert_eq!(after["incidents"][0][part], before["incidents"][0][part], "{part}");
    }
    assert_eq!(before["incidents"][0]["clocks"], serde_json::json!([]));
    let reported =
        |log: usize| (&after["logs"][log]["clock_ahead_ns"], &after["logs"][log]["clock_set"][0]["by_ns"]);
    assert_eq!(reported(0), (&by.into(), &by.into()));
    assert_eq!(reported(1), (&by.into(), &by.into()));
    assert_eq!(reported(2), (&0.into(), &serde_json::Value::Null));
    let (_, page, _) = explain(&page_args(&logs));
    for says in [
        "\nthe clock of node1 was 2046.000 s behind since node1#",
        "\nthe clock of node2 was set back by 2046.000 s at node2#",
    ] {
        assert!(page.contains(says), "{says}\n{page}");
    }
}

#[test]
fn no_time_is_reported_between_clocks_that_no_message_ties() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    cluster.node(NODE1).wall_offset_nanos = -900_000_000_000;
    cluster.begin();
    cluster.node(NODE2).postgres = Some(standby(0x300_01A8, 1));
    cluster.node(NODE3).postgres = Some(standby(0x300_0220, 1));
    cluster.heartbeat(NODE1);
    cluster.crash_primary();
    cluster.promote(promoted());
    // As in a part of a log: the records that sent what the others heard are not in it.
    for receiver in [NODE1, NODE2, NODE3] {
        for record in cluster.node(receiver).records_mut() {
            if let Event::Observed(Observation::MessageReceived { from, sent_by, .. }) = &mut record.event
                && (receiver == NODE1 || *from == NODE1)
            {
                *sent_by = Seq(1_000_000);
            }
        }
    }
    let logs = write_all(&mut cluster, dir.path());
    let (_, json) = explain_json(&page_args(&logs));
    let page = &json["incidents"][0];
    assert_eq!((&page["primary"], &page["winner"]), (&"node1".into(), &"node3".into()), "{page:#}");
    let says = "the clock of node1 cannot be compared with the other clocks, because these logs contain no message between \
         that member and the others; ";
    assert!(page["clocks"][0].as_str().unwrap().starts_with(says), "{page:#}");
    let seen = page["seen"].as_array().unwrap();
    assert!(seen.iter().any(|l| l["member"] == "node1"), "{page:#}");
    assert!(seen.iter().all(|l| l["after_ns"].is_null() == (l["member"] == "node1")), "{page:#}");
    // What the others saw of it bounds the outage.
    let outage = &page["write_outage"];
    assert!(outage["at_most_ns"].as_i64().unwrap() < 3_000_000_000, "{outage:#}");
}
