//! A role that panics during an election, on any member, is rebuilt from the event log, and the election still produces one
//! primary. A role that panics repeatedly is quarantined: its member reports this, and neither votes nor is promoted. The other
//! members continue without it.

use crate::support;

use pgfo_events::Decision;
use pgfo_lab::testbed::{Cluster, Node, StopMode};
use support::{await_followers, await_primary_above, await_said, finish, history, rebuild, within};

/// Each role, with an event of every election on which the role panics. The daemon treats all events alike, so the simulator
/// covers the others (`a_role_that_fails_in_an_election_is_rebuilt_and_one_primary_comes_of_it`).
const FAILURES: [&str; 4] = [
    "voter:VoteRequested",
    "promoter:ElectionWon",
    "escalation-tracker:VerdictChanged",
    "witness:PreVoteAsked",
];

fn cluster() -> Cluster {
    let builder = support::quick_cluster().data(3);
    builder.daemon_environment("PGFO_PANIC", "@{dir}/panic").build().unwrap()
}

fn arm(node: &Node, request: &str) {
    std::fs::write(node.dir().join("panic"), request).unwrap();
}

#[test]
fn a_role_that_fails_is_rebuilt() {
    let cluster = cluster();
    for request in FAILURES {
        let before = cluster.wait_healthy(within(60)).unwrap();
        let old = cluster.node(before.primary.as_deref().unwrap());
        println!("{request}, {} is primary of term {}", old.name(), before.term);
        let marks: Vec<_> = cluster.nodes().iter().map(Node::log_mark).collect();
        for node in cluster.nodes() {
            arm(node, request);
        }
        // A killed primary would be restarted, and might win the election.
        old.stop_postgres(StopMode::Fast).unwrap();
        let after = await_primary_above(&cluster, before.term.0, false, within(60));
        assert_eq!(cluster.writable_nodes().len(), 1, "after {request}");
        for node in cluster.nodes() {
            assert!(node.is_daemon_running(), "{request} ended the daemon of {}", node.name());
            std::fs::remove_file(node.dir().join("panic")).unwrap();
        }
        println!("  {}", after.summary());
        rebuild(old, cluster.node(after.primary.as_deref().unwrap()));
        await_followers(&cluster, &marks, &after);
    }
    support::assert_same_contents(&cluster);
    let names: Vec<String> = cluster.nodes().iter().map(|n| n.name().to_owned()).collect();
    for node in cluster.nodes() {
        node.kill_daemon().unwrap();
    }
    let failed = |name: &String| {
        let all = history::decisions(&cluster, name);
        all.into_iter().filter(|d| matches!(d, Decision::RoleFailed { quarantined: false, .. })).count()
    };
    let total: usize = names.iter().map(failed).sum();
    assert!(total >= FAILURES.len(), "only {total} roles failed");
    finish(cluster);
}

#[test]
fn a_role_that_keeps_failing_is_quarantined() {
    let cluster = cluster();
    let before = cluster.wait_healthy(within(60)).unwrap();
    let old = cluster.node(before.primary.as_deref().unwrap());
    // This standby would normally be elected.
    let sick = cluster.data_nodes().find(|n| n.name() != old.name()).unwrap();
    let mark = sick.log_mark();
    arm(sick, "voter:HeartbeatDue:4");
    await_said(&cluster, sick, mark, "quarantine");
    for node in [sick, old] {
        cluster
            .wait_until("a complaint", within(20), || {
                let status = node.status().map_err(|e| e.to_string())?;
                let said = status.raw["complaints"].to_string();
                let named =
                    said.contains(&format!("{} cannot vote", sick.name())) && said.contains("uarantine");
                if named && status.exit_code == 1 { Ok(()) } else { Err(said) }
            })
            .unwrap();
    }
    old.kill_postmaster().unwrap();
    let after = await_primary_above(&cluster, before.term.0, false, within(60));
    assert_ne!(after.primary.as_deref(), Some(sick.name()));
    assert_eq!(cluster.writable_nodes().len(), 1);
    // A restart without the injected fault ends the quarantine.
    sick.kill_daemon().unwrap();
    std::fs::remove_file(sick.dir().join("panic")).unwrap();
    let votes = |name: &str| {
        let all = history::decisions(&cluster, name);
        all.iter()
            .filter(|d| matches!(d, Decision::VoteGranted { ask, .. } if ask.term > before.term))
            .count()
    };
    assert_eq!(votes(sick.name()), 0, "a quarantined member voted");
    sick.start_daemon().unwrap();
    rebuild(old, cluster.node(after.primary.as_deref().unwrap()));
    let healthy = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!(healthy.term, after.term);
    support::assert_same_contents(&cluster);
    finish(cluster);
}

/// The daemon prints the reason for its exit, although the logging thread ends with the process.
#[test]
fn a_daemon_that_ends_at_once_says_why() {
    let dir = tempfile::tempdir().unwrap();
    let listen = || std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (taken, free) = (listen(), listen().local_addr().unwrap());
    let (run, log, config) = (dir.path().join("run"), dir.path().join("log"), dir.path().join("pgfo.toml"));
    let text = format!(
        "[cluster]\nname = \"main\"\n[node]\nname = \"w1\"\nrun_directory = {run:?}\n[log]\ndirectory = {log:?}\n\
         [[member]]\nname = \"n1\"\naddress = \"{free}\"\nconninfo = \"host=127.0.0.1 user=pgfo\"\n\
         [[member]]\nname = \"w1\"\naddress = \"{}\"\nrole = \"witness\"\n",
        taken.local_addr().unwrap()
    );
    std::fs::write(&config, text).unwrap();
    let ends_with = |panic: &str, why: &str| {
        let mut daemon = std::process::Command::new(env!("CARGO_BIN_EXE_pgfo"));
        let ended =
            daemon.args(["daemon", "--config"]).arg(&config).env("PGFO_PANIC", panic).output().unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(70), "{said}");
        assert!(said.lines().any(|line| line.starts_with(why)), "{said}");
    };
    ends_with("", "pgfo: the daemon is exiting: could not listen for the other members: ");
    drop(taken);
    let why = "pgfo: exiting, to be restarted and recover from the event log: the voter failed: the failure occurred while the \
         process was starting";
    ends_with("voter:ProcessStarted", why);
}
