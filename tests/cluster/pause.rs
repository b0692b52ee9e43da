//! `pgfo pause` and `pgfo resume`: no standby takes over, whatever happens to PostgreSQL, until the operator resumes or the
//! pause expires.

use crate::support::{self, await_primary_above, within};
use pgfo_lab::testbed::{Cluster, Node, StopMode};

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[arguments, &["--config", &config]].concat())
}

/// Waits until each standby has reported the primary as down. From then on, only the pause prevents an election.
fn await_lost(cluster: &Cluster) {
    let lost = cluster.wait_until("both standbys to miss the primary", within(30), || {
        for node in ["node2", "node3"] {
            let status = cluster.node(node).status().map_err(|e| e.to_string())?;
            let seen =
                |m: &serde_json::Value| m["verdict"] == "unreachable" || m["verdict"] == "confirmed down";
            let members = status.raw["members"].as_array().ok_or("no members")?;
            if members.iter().filter(|m| seen(m)).count() < 2 {
                return Err(format!("{node}: {}", status.raw));
            }
        }
        Ok(())
    });
    lost.unwrap();
}

/// Starts PostgreSQL as its unit does: `pgfo guard` first checks whether it may accept writes.
fn start(node: &Node) {
    let (code, text) = run(node, &["guard"]);
    assert!(code == 0 && text.contains("may start as a primary: the cluster is paused"), "{code}: {text}");
    node.start_postgres().unwrap();
    assert!(!node.is_in_recovery().unwrap());
}

#[test]
fn postgresql_may_stop_and_die_until_the_pause_is_ended() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let (primary, asked) = (cluster.node("node1"), cluster.node("node2"));
    let (code, text) = run(asked, &["pause", "--for", "1h", "--reason", "a new \u{1b}[31mkernel"]);
    assert!(code == 0 && text.contains("paused until 2"), "{code}: {text}");
    for node in cluster.nodes() {
        let (code, text) = run(node, &["status"]);
        assert!(code == 1 && text.contains("a new ") && text.contains("UTC"), "{code}: {text}");
        assert!(!text.contains('\u{1b}'), "a reason is text: {text:?}");
    }
    let (code, text) = run(asked, &["switchover"]);
    assert!(code == 5 && text.contains("the cluster is paused"), "{code}: {text}");

    primary.stop_postgres(StopMode::Fast).unwrap();
    await_lost(&cluster);
    start(primary);
    // The pause survives a daemon restart.
    primary.stop_daemon().unwrap();
    primary.start_daemon().unwrap();
    // PostgreSQL's unit starts after the daemon's unit, because a daemon that is not listening yet cannot allow writes.
    let listens = || primary.status().map_err(|e| e.to_string());
    cluster.wait_until("its daemon to listen", within(20), listens).unwrap();
    primary.kill_postmaster().unwrap();
    await_lost(&cluster);
    start(primary);
    let (code, text) = run(asked, &["resume"]);
    assert!(code == 0 && text.contains("node1 is the primary of term 1"), "{code}: {text}");
    cluster.wait_healthy(within(30)).unwrap();

    assert_eq!(run(asked, &["pause"]).0, 0);
    primary.kill_postmaster().unwrap();
    await_lost(&cluster);
    let (code, text) = run(cluster.node("node3"), &["resume"]);
    assert!(code == 0 && text.contains("of term 2"), "{code}: {text}");
    assert!(!text.contains("node1"), "{text}");
    let (code, text) = run(asked, &["resume"]);
    assert!(code == 0 && text.contains("not paused"), "{code}: {text}");
    support::finish(cluster);
}

#[test]
fn a_pause_ends_by_itself_and_a_dead_primary_is_replaced_then() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let primary = cluster.node("node1");
    assert_eq!(run(primary, &["pause", "--for", "5s"]).0, 0);
    primary.kill_postmaster().unwrap();
    await_primary_above(&cluster, 1, false, within(40));
    support::finish(cluster);
}

/// M3: an unreachable primary does not end the pause, because a paused primary does not fence itself.
#[test]
fn a_paused_primary_that_is_unreachable_is_replaced_on_the_operators_word() {
    let cluster = support::healthy(support::quick_cluster().data(3));
    let (primary, asked) = (cluster.node("node1"), cluster.node("node2"));
    assert_eq!(run(asked, &["pause"]).0, 0);
    primary.kill_node().unwrap();
    await_lost(&cluster);
    let (code, text) = run(asked, &["resume"]);
    assert!(code == 5 && text.contains("--paused-primary-is-gone"), "{code}: {text}");
    let (code, text) = run(asked, &["resume", "--paused-primary-is-gone"]);
    assert!(code == 0 && text.contains("of term 2"), "{code}: {text}");
    support::finish(cluster);
}
