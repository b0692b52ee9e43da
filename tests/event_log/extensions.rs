//! Logs with extensions, and logs with the encodings that release 0.2 used instead.

use crate::replay_support::*;
use pgfo_events::{Decision, Event, Heartbeat, Record, Settings};
use pgfo_host::exit::Exit;
use pgfo_log::{LogReader, RECORD_BYTES_MAX, decode_bounded, encode_bounded};

/// Runs a failover among standbys with the same WAL position. `configure` must put node3 in the preferred location.
fn failover_to_node3(core_revision: u32, configure: impl Fn(&mut Settings)) -> Cluster {
    let mut cluster = Cluster::new();
    for member in [NODE1, NODE2, NODE3] {
        cluster.node(member).core_revision = core_revision;
        configure(&mut cluster.node(member).settings);
    }
    cluster.begin();
    cluster.crash_primary();
    assert_eq!(cluster.promote(promoted()), NODE3);
    cluster
}

fn with_extensions() -> Cluster {
    failover_to_node3(pgfo_core::CORE_REVISION, |settings| {
        settings.priority = 100;
        settings.extensions.shadow = true;
        settings.extensions.locations = ["a", "b", "a"].map(str::to_owned).into();
        settings.extensions.unknown.put(99, &u64::MAX);
    })
}

fn with_the_encodings_of_release_0_2() -> Cluster {
    failover_to_node3(5, |settings| {
        settings.priority = if settings.me == NODE2 { 100 } else { 2_097_252 };
        settings.cluster += " (shadow)";
    })
}

#[test]
fn both_encodings_replay_and_are_explained_alike() {
    let title = format!("{} (shadow)", settings(NODE1).cluster);
    for mut cluster in [with_extensions(), with_the_encodings_of_release_0_2()] {
        let dir = tempfile::tempdir().unwrap();
        let logs = write_all(&mut cluster, dir.path());
        let (exit, replayed) = replay_json(&args(&logs));
        assert_eq!(exit, Exit::Ok, "{replayed:#}");
        assert_eq!(replayed["logs"][0]["cluster"], title);

        let (_, explained) = explain_json(&page_args(&logs));
        let candidates = explained["incidents"][0]["candidates"].as_array().unwrap();
        let of = |name: &str| candidates.iter().find(|c| c["member"] == name).unwrap();
        assert_eq!(of("node3")["priority"], 100);
        assert_eq!(of("node2")["why"], "equal position, less preferred location than node3");
    }
}

#[test]
fn the_log_and_the_checkpoint_keep_unknown_extensions() {
    let (mut cluster, dir) = (with_extensions(), tempfile::tempdir().unwrap());
    let path = write(&mut cluster, NODE3, dir.path());
    let read: Vec<Record> = LogReader::<Event>::open(&path).unwrap().map(Result::unwrap).collect();
    assert!(read.iter().eq(cluster.node(NODE3).records()));

    let settings = &cluster.node(NODE3).settings;
    let json = serde_json::to_string(settings).unwrap();
    assert!(json.ends_with(r#"{"tag":99,"value":[18446744073709551615]}]}"#), "{json}");
    assert_eq!(&serde_json::from_str::<Settings>(&json).unwrap(), settings);
}

/// Release 0.2 needed four more bytes for a priority with a rank. Heartbeats without a rank keep their size.
#[test]
fn the_rank_adds_five_bytes_to_a_heartbeat() {
    let mut cluster = with_extensions();
    let sent = cluster.node(NODE3).decisions().find_map(|decision| match decision {
        Decision::HeartbeatSent(heartbeat) if heartbeat.extensions.location_rank == 1 => Some(heartbeat),
        _ => None,
    });
    let ranked = (**sent.unwrap()).clone();
    let plain = Heartbeat { extensions: Default::default(), ..ranked.clone() };
    let bytes = encode_bounded(&ranked, RECORD_BYTES_MAX).unwrap();
    assert_eq!(
        bytes,
        [&[2][..], &encode_bounded(&plain, RECORD_BYTES_MAX).unwrap()[..], &[1, 1, 1, 1]].concat()
    );
    assert_eq!(decode_bounded::<Heartbeat>(&bytes, RECORD_BYTES_MAX), Ok(ranked));
}
