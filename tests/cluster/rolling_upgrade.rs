//! A rolling upgrade from an earlier release, 0.2.0 or later. `make upgrade-test` builds that release and runs this test.

use crate::major_upgrade;
use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Node};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const NEW: &str = env!("CARGO_BIN_EXE_pgfo");

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    let config = node.config_file().to_string_lossy().into_owned();
    support::pgfo(node, &[arguments, &["--config", &config]].concat())
}

fn succeed(node: &Node, arguments: &[&str]) {
    println!("{}: pgfo {}", node.name(), arguments.join(" "));
    let (code, text) = run(node, arguments);
    assert_eq!(code, 0, "{text}");
}

/// Waits until every member reports a healthy cluster with this primary, and both standbys are streaming.
fn await_healthy(cluster: &Cluster, primary: &Node) {
    let status = cluster.wait_healthy(within(40)).unwrap();
    assert_eq!(status.primary.as_deref(), Some(primary.name()));
    cluster.wait_streaming(primary, 2, within(30)).unwrap();
}

/// Waits until a dry run of a switchover with these options chooses `target`.
fn await_target(cluster: &Cluster, primary: &Node, options: &[&str], target: &Node) {
    let chosen = cluster.wait_until("the switchover to choose its target", within(20), || {
        match run(primary, &[&["switchover", "--dry-run"], options].concat()) {
            // Each release has its own wording, but both name the target in the first line.
            (0, text)
                if text
                    .lines()
                    .next()
                    .is_some_and(|line| line.contains(&format!(" to {}", target.name()))) =>
            {
                Ok(())
            }
            (code, text) => Err(format!("exit code {code}: {text}")),
        }
    });
    chosen.unwrap();
}

fn reload_guard(cluster: &Cluster, node: &Node) {
    node.reload_guard().unwrap();
    let reloaded = cluster.wait_until("the guard to run the new executable", within(10), || {
        let guards = node.guard_pids().into_iter();
        let programs: Vec<_> = guards.map(|pid| std::fs::read_link(format!("/proc/{pid}/exe"))).collect();
        match &programs[..] {
            // The link to a replaced executable names no existing file.
            [Ok(program)] if program.exists() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    reloaded.unwrap();
}

/// Upgrades a member as the package does. PostgreSQL keeps running, and the primary does not change.
fn upgrade(cluster: &Cluster, node: &Node, primary: &Node) {
    println!("{}: upgrade", node.name());
    let postmaster = support::postmaster_pid(node);
    node.install_pgfo(Path::new(NEW)).unwrap();
    node.stop_daemon().unwrap();
    node.start_daemon().unwrap();
    await_healthy(cluster, primary);
    // The run directory of a test is not in memory, so the primary's guard cannot pass on its deadline. It keeps running the
    // earlier release under the new daemon.
    if node.name() != primary.name() {
        reload_guard(cluster, node);
    }
    await_healthy(cluster, primary);
    assert!(support::is_run_by(node, postmaster), "the upgrade restarted PostgreSQL on {}", node.name());
}

fn pause_and_resume(cluster: &Cluster, requester: &Node, primary: &Node) {
    succeed(requester, &["pause", "--for", "1h", "--reason", "a mixed cluster"]);
    for node in cluster.nodes() {
        let paused =
            cluster.wait_until("the status to show the pause", within(10), || match run(node, &["status"]) {
                (1, text) if text.contains("a mixed cluster") => Ok(()),
                (code, text) => Err(format!("exit code {code}: {text}")),
            });
        paused.unwrap();
    }
    succeed(requester, &["resume"]);
    await_healthy(cluster, primary);
}

fn switch_over(cluster: &Cluster, requester: &Node, primary: &Node, target: &Node) {
    await_target(cluster, primary, &["--to", target.name()], target);
    succeed(requester, &["switchover", "--to", target.name()]);
    await_healthy(cluster, target);
}

/// Kills the primary's host. `winner` must take over, because `loser` has a higher priority but is in another location.
fn fail_over(cluster: &Cluster, primary: &Node, winner: &Node, loser: &Node) {
    succeed(winner, &["member", "set", loser.name(), "location=far", "priority=200"]);
    for node in cluster.nodes() {
        for (member, priority) in [(winner, 100), (loser, 200)] {
            let what = format!("of priority {priority}");
            support::wait_member(cluster, (node, member.name()), &what, within(20), |m| {
                m["priority"] == priority
            });
        }
    }
    await_target(cluster, primary, &[], winner);
    support::wait_received(cluster, primary, winner);
    support::wait_received(cluster, primary, loser);

    println!("{}: host failure", primary.name());
    let term = winner.status().unwrap().term.0;
    primary.kill_node().unwrap();
    let status = support::await_primary_above(cluster, term, false, within(30));
    assert_eq!(status.primary.as_deref(), Some(winner.name()), "{}", cluster.evidence());
    support::wait_followed(cluster, winner, &[loser.name()], within(30));

    support::rebuild(primary, winner);
    primary.start_daemon().unwrap();
    await_healthy(cluster, winner);
    succeed(loser, &["member", "set", loser.name(), "location=default", "priority=100"]);
    await_healthy(cluster, winner);
}

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn members_of_two_releases_work_together() {
    let old = std::env::var_os("PGFO_OLD_BINARY").expect("PGFO_OLD_BINARY names the earlier release");
    // The settings of a quick cluster have keys that an earlier release does not know.
    let cluster =
        support::healthy(support::cluster_with_daemons().pgfo(old).own_programs().default_mode().data(3));
    let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));

    // Only node2 runs the new release.
    upgrade(&cluster, node2, node1);
    pause_and_resume(&cluster, node2, node1);
    fail_over(&cluster, node1, node2, node3);
    switch_over(&cluster, node3, node2, node1);
    fail_over(&cluster, node1, node3, node2);

    // Only node1 runs the earlier release.
    upgrade(&cluster, node3, node3);
    pause_and_resume(&cluster, node1, node3);
    fail_over(&cluster, node3, node1, node2);
    switch_over(&cluster, node2, node1, node3);
    fail_over(&cluster, node3, node2, node1);

    upgrade(&cluster, node1, node2);
    cluster.wait_quorum(2, within(30)).unwrap();
    switch_over(&cluster, node3, node2, node1);
    support::assert_same_contents(&cluster);

    // Each log now has records of both releases. Only the decisions of an earlier core revision may differ.
    cluster.nodes().iter().for_each(|node| node.kill_daemon().unwrap());
    support::history::check(&cluster, None);
    let logs: Vec<String> =
        cluster.nodes().iter().map(|n| n.event_log().to_string_lossy().into_owned()).collect();
    let arguments: Vec<&str> =
        ["replay", "--json"].into_iter().chain(logs.iter().map(String::as_str)).collect();
    let output = node1.pgfo(&arguments, Duration::from_secs(120)).unwrap();
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["contradictions"], 0);
    assert_eq!(report["logs"].as_array().unwrap().len(), 3);
    // An earlier commit may have the same version number.
    let old = std::process::Command::new(std::env::var_os("PGFO_OLD_BINARY").unwrap())
        .arg("--version")
        .output()
        .unwrap();
    let versions =
        if String::from_utf8_lossy(&old.stdout).contains(env!("CARGO_PKG_VERSION")) { 1 } else { 2 };
    for log in report["logs"].as_array().unwrap() {
        println!("{}: versions {}, replay {}", log["member"], log["versions"], log["verdict"]);
        assert_eq!(log["versions"].as_array().unwrap().len(), versions, "{}", log["versions"]);
        let verdict = log["verdict"].as_str().unwrap();
        // The rules changed between the releases, for example for the lease of a restarted daemon (L12).
        assert!(matches!(verdict, "identical" | "diverged-from-other-revision"), "{}", log["divergences"]);
    }
}

/// A cluster changes to quorum commit only after its last voter is upgraded, and only if the operator has chosen no mode.
#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_cluster_under_load_changes_to_quorum_commit_unless_a_mode_was_chosen() {
    let old = std::env::var_os("PGFO_OLD_BINARY").expect("PGFO_OLD_BINARY names the earlier release");
    let has_modes =
        std::process::Command::new(&old).args(["replication", "--help"]).output().unwrap().status.success();
    for stays in [false, true].into_iter().filter(|stays| has_modes || !stays) {
        let cluster = support::healthy(
            support::cluster_with_daemons().pgfo(&old).own_programs().default_mode().data(3),
        );
        let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
        if stays {
            succeed(node1, &["replication", "asynchronous"]);
        }
        let await_hint = |words: &str| {
            let is_shown = || match run(node1, &["status", "--json"]) {
                (0, text) if text.contains(words) => Ok(()),
                (code, text) => Err(format!("exit code {code}: {text}")),
            };
            cluster.wait_until(words, within(20), is_shown).unwrap();
        };
        node1.query("CREATE TABLE notes (n int)").unwrap();
        let (is_done, mut session) = (AtomicBool::new(false), node1.session().unwrap());
        std::thread::scope(|scope| {
            // The session never reconnects, so it sees every error. Its time limit ends it after a panic of the test.
            let writer = scope.spawn(|| {
                let (mut commits, deadline) = (0, Instant::now() + Duration::from_secs(180));
                while !is_done.load(Ordering::Relaxed) && Instant::now() < deadline {
                    session
                        .query("INSERT INTO notes SELECT 1 FROM pg_sleep(0.005)", Duration::from_secs(10))
                        .unwrap();
                    commits += 1;
                }
                assert_eq!(session.warnings(), 0);
                commits
            });
            upgrade(&cluster, node2, node1);
            upgrade(&cluster, node1, node1);
            if !stays {
                await_hint("node3 runs an earlier release");
            }
            assert_eq!(node1.query_one("SHOW synchronous_standby_names").unwrap(), "");
            upgrade(&cluster, node3, node1);
            if !stays {
                cluster.wait_quorum(2, within(30)).unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
            let commits: u64 = writer.join().unwrap();
            println!("{commits} commits without an error");
            assert_eq!(node1.query_one("SELECT count(*) FROM notes").unwrap(), commits.to_string());
        });
        let (_, shown) = run(node1, &["replication"]);
        assert!(shown.contains(if stays { "is asynchronous" } else { "is quorum" }), "{shown}");
        assert!(!shown.contains("No mode is chosen"), "{shown}");
    }
}

/// The earlier release begins a major upgrade. This release takes over its records, first to go back and then to finish.
#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_major_upgrade_of_the_earlier_release_is_aborted_or_finished() {
    let old = std::env::var_os("PGFO_OLD_BINARY").expect("PGFO_OLD_BINARY names the earlier release");
    if !std::process::Command::new(&old).args(["upgrade", "--help"]).output().unwrap().status.success() {
        return eprintln!("skipped: the earlier release has no `pgfo upgrade`");
    }
    let ends = [
        (Some("running pg_upgrade"), &["--abort"][..], "15"),
        (Some("starting the new version"), &["--to 18", "--finish --yes"], "18"),
        (None, &["--abort --yes"], "15"),
    ];
    for (interrupted_after, commands, major) in ends {
        let (cluster, content) = major_upgrade::cluster(
            support::cluster_with_daemons().pgfo(&old).own_programs().default_mode().data(3),
            2,
        );
        let (node1, options) = (cluster.node("node1"), "--to 18 --yes --keep node3");
        match interrupted_after {
            Some(step) => major_upgrade::interrupt(Path::new(&old), node1, options, step),
            None => _ = major_upgrade::upgrade(node1, options, 0),
        }
        for node in cluster.nodes() {
            node.install_pgfo(Path::new(NEW)).unwrap();
            node.stop_daemon().unwrap();
            node.start_daemon().unwrap();
        }
        commands.iter().for_each(|options| _ = major_upgrade::upgrade(node1, options, 0));
        major_upgrade::assert_all_run(&cluster, major, &content);
    }
}
