//! Daemon restarts do not affect a healthy cluster. When any daemon stops or crashes and then restarts, the term and the
//! primary stay the same, and PostgreSQL keeps running. A failover happens only if the primary's daemon crashes and stays down,
//! because the other members then cannot know that the primary is alive.

use crate::support;

use pgfo_lab::testbed::{Client, ClientOptions, Cluster, Deadline, Node, Signal};
use std::time::Duration;
use support::{
    await_end, await_primary_above, await_said, finish, is_run_by, postmaster_pid, signal, within, writes_for,
};

/// Longer than the lease used here.
const A_LEASE: Duration = Duration::from_secs(6);

fn postmasters(cluster: &Cluster) -> Vec<u32> {
    cluster.data_nodes().map(postmaster_pid).collect()
}

fn guard_pid(node: &Node) -> u32 {
    let guards = node.guard_pids();
    assert_eq!(guards.len(), 1, "{}: guards {guards:?}", node.name());
    guards[0]
}

#[test]
fn restarts_change_nothing() {
    let cluster = support::quick_cluster().data(2).witness(1).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    let client = Client::start(&cluster, ClientOptions::default()).unwrap();
    let pids = postmasters(&cluster);
    let unchanged = |what: &str| {
        let status = cluster.wait_healthy(within(30)).unwrap();
        assert_eq!((&status.primary, status.term), (&before.primary, before.term), "{what}");
        assert_eq!(postmasters(&cluster), pids, "{what}: a PostgreSQL was stopped");
        assert!(status.raw["paused"].is_null(), "{what}: still paused");
    };

    // After a clean shutdown, the daemon stays down for longer than a lease, and the primary keeps accepting writes.
    for node in cluster.nodes() {
        let status = node.stop_daemon().unwrap();
        assert_eq!(status.code(), Some(0), "{}: {}", node.name(), node.daemon_log_tail());
        writes_for(&client, A_LEASE);
        node.start_daemon().unwrap();
        unchanged(&format!("after an orderly restart of {}", node.name()));
    }
    // Each daemon crashes and restarts within the lease.
    for node in cluster.nodes() {
        node.kill_daemon().unwrap();
        node.start_daemon().unwrap();
        writes_for(&client, A_LEASE);
        unchanged(&format!("a lease after the crash of the daemon of {}", node.name()));
    }
    // Only the guard is killed. The daemon starts and arms a new one.
    let old_guard = guard_pid(primary);
    let mark = primary.log_mark();
    signal(old_guard, Signal::KILL);
    let another = |pids: &[u32]| pids.len() == 1 && pids[0] != old_guard;
    cluster
        .wait_until("another guard", within(20), || {
            let pids = primary.guard_pids();
            if another(&pids) { Ok(()) } else { Err(format!("{pids:?}")) }
        })
        .unwrap();
    await_said(&cluster, primary, mark, "guard armed");
    unchanged("after the guard was killed");

    // The daemon crashes and stays down. The new guard fences at the deadline, and the standby takes over.
    let fault = std::time::Instant::now();
    let postmaster = postmaster_pid(primary);
    primary.kill_daemon().unwrap();
    let after = await_primary_above(&cluster, before.term.0, false, within(30));
    assert_ne!(after.primary, before.primary);
    assert!(fault.elapsed() > std::time::Duration::from_secs(1), "a lease is waited for");
    assert!(!is_run_by(primary, postmaster), "the guard stopped the old primary");
    let new = cluster.node(after.primary.as_deref().unwrap());
    client.wait_acks(50, within(20)).unwrap();
    assert!(client.split_brain(new).unwrap().is_empty());
    drop(client);
    finish(cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_orderly_stop_without_a_quorum_is_refused_once() {
    // The lease is longer than the wait for a quorum, so that a fence cannot cause the refusal.
    let cluster =
        support::cluster_with_daemons().data(3).toml("[lease]\nduration = \"10s\"\n").build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    let others: Vec<&Node> = cluster.nodes().iter().filter(|n| n.name() != primary.name()).collect();
    // The daemons are killed rather than suspended, so that they cannot receive the request after it has timed out.
    for node in &others {
        node.kill_daemon().unwrap();
    }
    let (mark, postmaster) = (primary.log_mark(), postmaster_pid(primary));
    let pid = primary.daemon_pid().unwrap();
    signal(pid, Signal::TERM);
    await_said(&cluster, primary, mark, "shutdown refused: no quorum agreed to pause");
    assert_eq!(primary.daemon_pid(), Some(pid), "it stays");
    assert_eq!(cluster.writable_nodes().len(), 1, "and the primary goes on");
    let ended = primary.stop_daemon().unwrap();
    assert_eq!(ended.code(), Some(130));
    // The guard's deadline is no longer extended.
    await_end(&cluster, primary, postmaster);
    assert!(primary.data_directory().unwrap().join("standby.signal").exists());
    for node in &others {
        node.start_daemon().unwrap();
    }
    let after = await_primary_above(&cluster, before.term.0, false, within(60));
    assert_ne!(after.primary, before.primary);
    finish(cluster);
}

/// Mimics systemd during a host shutdown: PostgreSQL stops first, and the daemon immediately afterwards.
#[test]
fn a_host_that_shuts_down_switches_over() {
    // The lease is longer than the test's deadline, which shows that the other members do not wait for it to expire.
    let cluster = support::cluster_with_daemons()
        .data(2)
        .witness(1)
        .toml("[lease]\nduration = \"60s\"\n")
        .build()
        .unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    let postmaster = postmaster_pid(primary);
    signal(postmaster, Signal::INT);
    await_end(&cluster, primary, postmaster);
    let ended = primary.stop_daemon().unwrap();
    assert_eq!(ended.code(), Some(0), "{}", primary.daemon_log_tail());
    let after = await_primary_above(&cluster, before.term.0, false, Deadline::secs(20));
    assert_ne!(after.primary, before.primary);
    finish(cluster);
}

/// Two simultaneous faults: the primary is isolated, and its guard hangs when the lease expires.
#[test]
fn a_primary_that_is_cut_off_beside_a_guard_that_hangs_is_fenced_all_the_same() {
    let cluster = support::quick_cluster().data(2).witness(1).build().unwrap();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let primary = cluster.node(before.primary.as_deref().unwrap());
    let others: Vec<&Node> = cluster.nodes().iter().filter(|n| n.name() != primary.name()).collect();
    let (guard, postmaster) = (guard_pid(primary), postmaster_pid(primary));
    signal(guard, Signal::STOP);
    for node in &others {
        node.kill_daemon().unwrap();
    }
    let cut_off = std::time::Instant::now();
    await_end(&cluster, primary, postmaster);
    let wrote = cut_off.elapsed();
    signal(guard, Signal::CONT);
    // The lease is 5 s; a daemon that waited for the guard would take five more.
    assert!(wrote < std::time::Duration::from_millis(8_000), "it could write for {wrote:?}");
    for node in &others {
        node.start_daemon().unwrap();
    }
    await_primary_above(&cluster, before.term.0, false, within(60));
    finish(cluster);
}

/// The event log identifies members by number, in name order. The daemon refuses to start with a member list that would
/// reassign these numbers. If only one member has a different list, the status of the other members reports it.
#[test]
fn a_changed_list_of_members_is_reported() {
    let cluster = support::healthy(support::quick_cluster().data(1).witness(2));
    let (primary, changed) = (cluster.node("node1"), cluster.node("witness2"));
    changed.stop_daemon().unwrap();
    let original = std::fs::read_to_string(changed.config_file()).unwrap();
    let with = |name: &str| {
        let more = format!("[[member]]\nname = \"{name}\"\naddress = \"127.0.0.1:1\"\nrole = \"witness\"\n");
        std::fs::write(changed.config_file(), format!("{original}\n{more}")).unwrap();
    };
    with("arbiter");
    let config = changed.config_file().to_string_lossy().into_owned();
    let (code, text) = support::pgfo(changed, &["daemon", "--config", &config]);
    assert_eq!(code, 2, "{text}");
    assert!(text.contains("number 1 was node1, and would be arbiter"), "{text}");

    with("witness3");
    changed.start_daemon().unwrap();
    cluster
        .wait_until("the reason why it is unreachable", within(20), || {
            let said = primary.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
            if said.contains("unreachable") && said.contains("the memberships differ") {
                Ok(())
            } else {
                Err(said)
            }
        })
        .unwrap();
    finish(cluster);
}
