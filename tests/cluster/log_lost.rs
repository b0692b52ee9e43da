//! A member that has lost its event log may have forgotten a vote, so it does not vote until the primary has registered its new
//! log. An event log that cannot be written does not affect a healthy primary.

use crate::small_disk::SmallDisk;
use crate::support;

use pgfo_events::Decision;
use pgfo_lab::testbed::{Client, ClientOptions, Node, StopMode};
use std::process::Command;
use std::time::Duration;
use support::{await_primary_above, await_said, finish, finish_but, history, within, writes_for};

/// Empties the directory of a member's event log.
pub(crate) fn lose_log(node: &Node) {
    for entry in std::fs::read_dir(node.dir().join("log")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { std::fs::remove_dir_all(&path) } else { std::fs::remove_file(&path) }.unwrap();
    }
}

/// L9: after every event log is lost, only the data directory shows which member was the primary.
#[test]
fn after_every_log_is_lost_a_former_primary_starts_read_only() {
    let cluster = support::quick_cluster().data(2).witness(1).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    let data = primary.data_directory().unwrap();
    assert!(data.join("pgfo.guarded").exists(), "the guard was armed, and left no mark");
    for node in cluster.nodes() {
        node.kill_node().unwrap();
        lose_log(node);
    }
    for node in cluster.nodes() {
        node.start_daemon().unwrap();
    }
    let config = primary.config_file().to_string_lossy().into_owned();
    cluster
        .wait_until("all members to say that they know of no primary", within(30), || {
            match support::pgfo(primary, &["guard", "--dry-run", "--config", &config]) {
                (0, text)
                    if text.contains("would be sealed") && text.contains("it contains pgfo.guarded") =>
                {
                    Ok(())
                }
                (code, text) => Err(format!("{code}: {text}")),
            }
        })
        .unwrap();
    let (code, text) = support::pgfo(primary, &["guard", "--config", &config]);
    assert!(code == 0 && text.contains("read-only"), "{code}: {text}");
    for node in cluster.data_nodes() {
        node.start_postgres().unwrap();
        assert!(node.is_in_recovery().unwrap(), "{} may be written", node.name());
    }
    // The operator can adopt a primary before the daemons have identified their PostgreSQL instances. The command waits for
    // them.
    let (code, text) = support::pgfo(primary, &["adopt", primary.name(), "--config", &config]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(primary.status().unwrap().primary.as_deref(), Some(primary.name()), "{text}");
    assert_eq!(cluster.writable_nodes().len(), 1);
    finish(cluster);
}

#[test]
fn after_every_log_is_lost_a_lagging_standby_is_adopted_only_with_consent() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let [former, lagging] = ["node1", "node2"].map(|name| cluster.node(name));
    lagging.query("ALTER SYSTEM SET primary_conninfo = ''").unwrap();
    lagging.kill_node().unwrap();
    former.query("CREATE TABLE late AS SELECT 1").unwrap();
    for node in cluster.nodes() {
        node.kill_node().unwrap();
        lose_log(node);
    }
    cluster.node("witness1").start_daemon().unwrap();
    cluster.data_nodes().for_each(support::boot);
    for name in ["node1", "node2"] {
        support::wait_member(&cluster, (lagging, name), "placed", within(30), |it| {
            it["replay_lsn"].is_string()
        });
    }
    support::wait_member(&cluster, (lagging, "witness1"), "connected", within(30), |it| {
        !it["able"].is_null()
    });
    let refusal = support::expect(lagging, "adopt node2", 5);
    assert!(refusal.contains("adopt node1") && cluster.writable_nodes().is_empty(), "{refusal}");
    support::expect(lagging, "adopt node1 --dry-run", 0);
    let said = support::expect(lagging, "adopt node2 --accept-data-loss", 0);
    assert!(said.contains("bytes of WAL behind") && !lagging.is_in_recovery().unwrap(), "{said}");
}

/// E10: without a log, only the operator knows which system identifier is the cluster's.
#[test]
fn after_every_log_is_lost_a_standby_of_another_cluster_is_not_adopted_by_mistake() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let [former, outsider, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    former.query("CREATE TABLE kept AS SELECT 1").unwrap();
    for node in cluster.nodes() {
        node.kill_node().unwrap();
        lose_log(node);
    }
    support::replace_with_other_system(&cluster, outsider);
    // The other cluster is on a later timeline, which would otherwise make it the best choice.
    outsider.start_postgres().unwrap();
    outsider.query("SELECT pg_promote()").unwrap();
    outsider.stop_postgres(StopMode::Fast).unwrap();
    cluster.data_nodes().for_each(support::boot);
    for name in ["node1", "node2", "node3"] {
        support::wait_member(&cluster, (former, name), "placed", within(30), |it| {
            it["replay_lsn"].is_string()
        });
    }
    let refusal = support::expect(former, "adopt node2", 5);
    assert!(refusal.contains("different system identifiers"), "{refusal}");
    let config = former.config_file();
    let config = config.to_str().unwrap();
    let status = support::pgfo(former, &["status", "--config", config]).1;
    assert!(!status.contains("adopt node2"), "{status}");

    // Without the third instance, neither identifier has a majority.
    third.stop_postgres(StopMode::Fast).unwrap();
    let refused = cluster.wait_until("the refusal of node1", within(30), || {
        let (_, text) = support::pgfo(former, &["adopt", "node1", "--dry-run", "--config", config]);
        if text.contains("different system identifiers") { Ok(()) } else { Err(text) }
    });
    refused.unwrap();
    assert!(cluster.writable_nodes().is_empty());
    support::expect(former, "adopt node1 --accept-data-loss", 0);
    former.query("INSERT INTO kept VALUES (2)").unwrap();
    assert!(outsider.is_in_recovery().unwrap());
}

#[test]
fn a_lost_log_votes_once_it_is_registered() {
    let cluster = support::quick_cluster().data(3).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!(before.primary.as_deref(), Some("node1"));
    let lost = cluster.node("node3");
    assert_eq!(lost.stop_daemon().unwrap().code(), Some(0));
    // A log that the operator moves away still replays identically, regardless of what the daemon writes afterwards.
    let moved = lost.dir().join("log.old");
    std::fs::rename(lost.dir().join("log"), &moved).unwrap();
    let evidence = || support::pgfo(lost, &["replay", "--quiet", &moved.to_string_lossy()]);
    let reported = evidence();
    assert!(reported.0 == 0 && reported.1.contains("identical"), "{reported:?}");
    let mark = lost.log_mark();
    lost.start_daemon().unwrap();
    await_said(&cluster, lost, mark, "registered event logs (list 2)");
    // The cluster is healthy once every member can vote again, which is after the longest possible promise has expired.
    let healthy = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!(healthy.term, before.term);
    assert_eq!(evidence(), reported);
    // The failover needs the vote of node3, and gets it.
    cluster.node("node1").kill_node().unwrap();
    let after = await_primary_above(&cluster, before.term.0, false, within(60));
    assert_ne!(after.primary, before.primary);
    for node in cluster.nodes().iter().filter(|n| n.daemon_pid().is_some()) {
        node.kill_daemon().unwrap();
    }
    let all = history::decisions(&cluster, "node3");
    let registered = all.iter().position(|d| matches!(d, Decision::RosterAdopted(r) if r.number > 1));
    let registered = registered.expect("its new log was registered");
    let binds = |d: &Decision| matches!(d, Decision::VoteGranted { .. } | Decision::LeaseGranted { .. });
    assert!(!all[..registered].iter().any(binds), "it granted before it was registered");
    let refuses = |d: &Decision| matches!(d, Decision::LeaseRefused { .. });
    assert!(all[..registered].iter().any(refuses), "it was not asked before it was registered");
    let votes = |d: &Decision| matches!(d, Decision::VoteGranted { ask, .. } if ask.term > before.term);
    assert!(all[registered..].iter().any(votes), "it did not vote afterwards");
    finish_but(cluster, Some("node3"));
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_full_disk_under_the_log_leaves_the_primary_alone() {
    // Frequent heartbeats use up the space that the log file has already allocated.
    let chatty = "[heartbeat]\ninterval = \"300ms\"\ntimeout = \"400ms\"\n[lease]\nduration = \"5s\"\n";
    let cluster = support::cluster_with_daemons().data(2).witness(1).toml(chatty).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    assert_eq!(primary.stop_daemon().unwrap().code(), Some(0));
    let log = primary.dir().join("log");
    let kept = primary.dir().join("log.kept");
    std::fs::rename(&log, &kept).unwrap();
    cluster.sandbox().directory(&format!("{}/log", primary.name())).unwrap();
    let disk = SmallDisk::mount(cluster.sandbox(), &log, "24m");
    let copied = Command::new("cp").arg("-a").arg(kept.join(".")).arg(&log).status().unwrap();
    assert!(copied.success());
    primary.start_daemon().unwrap();
    cluster.wait_healthy(within(60)).unwrap();
    let client = Client::start(&cluster, ClientOptions::default()).unwrap();
    client.wait_acks(50, within(20)).unwrap();

    let mark = primary.log_mark();
    let filler = disk.fill();
    let stalled = |line: &serde_json::Value| line.to_string().contains("could not write the event log");
    cluster.wait_log(primary, mark, "the alarm", within(90), stalled).unwrap();
    cluster
        .wait_until("a complaint", within(20), || {
            let status = primary.status().map_err(|e| e.to_string())?;
            let said = status.raw["complaints"].to_string();
            let named = said.contains(primary.name()) && said.contains("cannot vote");
            if named && status.exit_code == 1 { Ok(()) } else { Err(said) }
        })
        .unwrap();
    // The primary keeps accepting writes for several lease durations.
    writes_for(&client, Duration::from_secs(15));
    let mark = primary.log_mark();
    std::fs::remove_file(&filler).unwrap();
    await_said(&cluster, primary, mark, "is writable again");
    let after = cluster.wait_healthy(within(30)).unwrap();
    assert_eq!((&after.primary, after.term), (&before.primary, before.term));
    client.wait_acks(50, within(20)).unwrap();
    // The daemon crashes while the disk is full. It restarts within the lease, and still shuts down on request.
    disk.fill();
    primary.kill_daemon().unwrap();
    primary.start_daemon().unwrap();
    writes_for(&client, Duration::from_secs(10));
    let after = cluster.wait_healthy(within(30)).unwrap();
    assert_eq!((&after.primary, after.term), (&before.primary, before.term));
    assert_eq!(primary.stop_daemon().unwrap().code(), Some(0));
    drop(client);
    for node in cluster.nodes().iter().filter(|n| n.name() != primary.name()) {
        node.kill_daemon().unwrap();
    }
    // The audit reads what was on the small disk.
    let copied = Command::new("cp").arg("-a").arg(&log).arg(primary.dir().join("log.copy")).status().unwrap();
    assert!(copied.success());
    drop(disk);
    std::fs::remove_dir(&log).unwrap();
    std::fs::rename(primary.dir().join("log.copy"), &log).unwrap();
    finish(cluster);
}
