//! A rolling upgrade from the previous release. `make upgrade-test` builds that release and runs these tests.

use crate::major_upgrade;
use crate::support::{self, within};
use pgfo_core::{BASELINE_REVISION, CORE_REVISION};
use pgfo_lab::testbed::{Client, ClientOptions, Cluster, Node};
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

fn replace_daemon(node: &Node) {
    node.install_pgfo(Path::new(NEW)).unwrap();
    node.stop_daemon().unwrap();
    node.start_daemon().unwrap();
}

/// Upgrades a member as the package does. PostgreSQL keeps running, and the primary does not change.
fn upgrade(cluster: &Cluster, node: &Node, primary: &Node) {
    println!("{}: upgrade", node.name());
    let postmaster = support::postmaster_pid(node);
    replace_daemon(node);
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

/// Runs the commands that begin with a dry run, with a `program` of another release than the daemon's `own`.
fn mix_command_and_daemon(node: &Node, [program, own]: [&Path; 2], primary: &Node) {
    node.install_pgfo(program).unwrap();
    succeed(node, &["adopt", primary.name(), "--dry-run"]);
    succeed(node, &["restart", node.name()]);
    node.install_pgfo(own).unwrap();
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
        support::healthy(support::cluster_with_daemons().pgfo(&old).own_programs().default_mode().data(3));
    let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));

    // Only node2 runs the new release.
    upgrade(&cluster, node2, node1);
    pause_and_resume(&cluster, node2, node1);
    mix_command_and_daemon(node2, [Path::new(&old), Path::new(NEW)], node1);
    mix_command_and_daemon(node3, [Path::new(NEW), Path::new(&old)], node1);
    await_healthy(&cluster, node1);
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

    assert_logs_replay(&cluster);
}

/// Checks that each log has records of both releases, and that this release derives every decision in it again.
fn assert_logs_replay(cluster: &Cluster) {
    cluster.nodes().iter().for_each(|node| node.kill_daemon().unwrap());
    support::history::check(cluster, None);
    for node in cluster.nodes() {
        let log = node.event_log().to_string_lossy().into_owned();
        let output = node.pgfo(&["replay", "--json", &log], Duration::from_secs(120)).unwrap();
        let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        let log = &report["logs"][0];
        assert_eq!(log["verdict"], "identical", "{}: {}", node.name(), log["divergences"]);
        assert_eq!(log["not_derived"], serde_json::json!([]), "{}", node.name());
        assert_eq!(log["core_revisions"], serde_json::json!([BASELINE_REVISION, CORE_REVISION]));
    }
}

/// How the earlier release ends on a host.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    CleanStop,
    /// The log then has no final checkpoint, and lacks the records that were not flushed.
    PowerCut,
}

/// Boots a host without power, and waits until it streams from the primary.
fn boot(cluster: &Cluster, node: &Node, primary: &Node) {
    node.power_on().unwrap();
    cluster.reconnect(node.name()).unwrap();
    node.start_services().unwrap();
    cluster.wait_streaming(primary, 2, within(90)).unwrap();
    await_healthy(cluster, primary);
    cluster.wait_quorum(2, within(40)).unwrap();
}

/// Cuts the power of the primary's host, and returns the new primary once it has every commit and accepts more.
fn lose_primary<'a>(cluster: &'a Cluster, client: &Client, primary: &Node) -> &'a Node {
    let term = primary.status().unwrap().term.0;
    client.wait_acks(100, within(30)).unwrap();
    println!("{}: power cut", primary.name());
    cluster.cut_power(primary).unwrap();
    let winner =
        cluster.node(&support::await_primary_above(cluster, term, false, within(60)).primary.unwrap());
    client.wait_acks(100, within(30)).unwrap();
    assert_eq!(client.lost(winner).unwrap(), []);
    winner
}

/// Upgrades a member whose host has just lost its power, either before the boot or after it.
fn boot_and_upgrade(cluster: &Cluster, node: &Node, primary: &Node, end: End) {
    if end == End::PowerCut {
        node.install_pgfo(Path::new(NEW)).unwrap();
    }
    boot(cluster, node, primary);
    if end == End::CleanStop {
        upgrade(cluster, node, primary);
    }
}

fn upgrade_under_load(end: End) {
    let old = std::env::var_os("PGFO_OLD_BINARY").expect("PGFO_OLD_BINARY names the earlier release");
    let builder = support::cluster_with_daemons().pgfo(&old).own_programs().default_mode().data(3);
    let builder = builder.networks().own_hosts().as_installed();
    let cluster = &builder.toml("[replication]\nmode = 'quorum'\n[rejoin]\nmode = 'rewind'").build().unwrap();
    cluster.wait_quorum(2, within(60)).unwrap();
    let client = Client::start(cluster, ClientOptions { more: 8, ..ClientOptions::default() }).unwrap();

    // The logs of the earlier release get votes, a promotion and a rewind.
    let first = cluster.node("node1");
    let second = lose_primary(cluster, &client, first);
    boot_and_upgrade(cluster, first, second, end);

    // A member of each release votes.
    let mut primary = lose_primary(cluster, &client, second);
    boot_and_upgrade(cluster, second, primary, end);

    // Only the third member runs the earlier release. It takes part in one more election, unless it is the primary.
    let third =
        cluster.nodes().iter().find(|node| ![first.name(), second.name()].contains(&node.name())).unwrap();
    if primary.name() != third.name() {
        let lost = primary;
        primary = lose_primary(cluster, &client, lost);
        boot(cluster, lost, primary);
    }
    if primary.name() == third.name() {
        primary = lose_primary(cluster, &client, third);
    } else {
        cluster.cut_power(third).unwrap();
    }
    boot_and_upgrade(cluster, third, primary, end);

    client.wait_acks(100, within(30)).unwrap();
    assert_eq!(client.lost(primary).unwrap(), []);
    println!("{} commits were acknowledged, and none was lost", client.stop().acked());
    support::assert_same_contents(cluster);
    assert_logs_replay(cluster);
}

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_cluster_under_load_is_upgraded_after_clean_stops() {
    upgrade_under_load(End::CleanStop);
}

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_cluster_under_load_is_upgraded_after_power_cuts() {
    upgrade_under_load(End::PowerCut);
}

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_member_before_release_0_6_is_refused_with_the_upgrade_step() {
    let old =
        std::env::var_os("PGFO_UNSUPPORTED_BINARY").expect("PGFO_UNSUPPORTED_BINARY names release 0.5.0");
    let cluster =
        support::healthy(support::cluster_with_daemons().pgfo(&old).own_programs().default_mode().data(3));
    let [node1, node2, node3] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    replace_daemon(node2);
    let refusal =
        "runs pgfo 0.5.0, which is too old for this release: upgrade every member to pgfo 0.6.0 first";
    let is_shown = || {
        let (_, status) = run(node2, &["status", "--json"]);
        let log = std::fs::read_to_string(node2.daemon_log()).unwrap();
        if status.contains(refusal) && log.contains(refusal) { Ok(()) } else { Err(status) }
    };
    cluster.wait_until("the refusal", within(20), is_shown).unwrap();
    node1.query("CREATE TABLE notes ()").unwrap();

    // This release opens the files of every earlier one.
    replace_daemon(node3);
    replace_daemon(node1);
    await_healthy(&cluster, node1);
}

/// A cluster changes to quorum commit only after its last voter is upgraded, and only if the operator has chosen no mode.
#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn a_cluster_under_load_changes_to_quorum_commit_unless_a_mode_was_chosen() {
    let old = std::env::var_os("PGFO_OLD_BINARY").expect("PGFO_OLD_BINARY names the earlier release");
    for stays in [false, true] {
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
        cluster.nodes().iter().for_each(replace_daemon);
        commands.iter().for_each(|options| _ = major_upgrade::upgrade(node1, options, 0));
        major_upgrade::assert_all_run(&cluster, major, &content);
    }
}
