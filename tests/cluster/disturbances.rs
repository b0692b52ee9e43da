//! Disturbances that pgfo must not make worse (D5, M12, E19), and its own footprint.

use crate::support::{self, await_primary_above, finish, healthy, within};
use crate::wal_store::await_status;
use pgfo_lab::testbed::{Cluster, Node};
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

const QUERY_MAX: Duration = Duration::from_secs(60);

fn start() -> Cluster {
    let toml = "[replication]\nmode = \"quorum\"";
    let cluster = healthy(
        support::quick_cluster().data(2).witness(1).wal_store("").toml(toml).setting("wal_keep_size = 64MB"),
    );
    cluster.wait_quorum(2, within(20)).unwrap();
    cluster
}

/// Crashes the primary, and returns the next one once both data members are back.
fn crash<'c>(cluster: &'c Cluster, primary: &Node) -> &'c Node {
    let term = primary.status().unwrap().term.0;
    primary.kill_postmaster().unwrap();
    let next = await_primary_above(cluster, term, false, within(30)).primary.unwrap();
    cluster.wait_quorum(2, within(40)).unwrap();
    cluster.node(&next)
}

#[test]
fn sessions_survive_slow_logins_and_the_clean_stop_of_the_last_voter() {
    let cluster = start();
    let [first, second, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    let mut session = first.session().unwrap();
    let mut run = |sql: &str| drop(session.query(sql, QUERY_MAX).unwrap());
    run("ALTER SYSTEM SET pre_auth_delay = 3");
    run("SELECT pg_reload_conf()");
    run(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()",
    );
    await_status(&cluster, second, "node1 is slow", true);
    // Each of these statements outlasts the lease.
    run("SELECT pg_sleep(6)");
    run("ALTER SYSTEM RESET pre_auth_delay");
    run("SELECT pg_reload_conf()");
    cluster.wait_quorum(2, within(20)).unwrap();

    witness.kill_node().unwrap();
    await_status(&cluster, first, "one more lost voter would stop the primary", true);
    assert!(second.stop_daemon().unwrap().success());
    await_status(&cluster, first, "too few voters are running", true);
    let (code, said) = support::pgfo(first, &["resume", "--config", first.config_file().to_str().unwrap()]);
    assert!(code == 5 && said.contains("start the daemons"), "{code}: {said}");
    run("SELECT pg_sleep(6); CREATE TABLE marks ()");
    second.start_daemon().unwrap();
    witness.start_daemon().unwrap();
    cluster.wait_quorum(2, within(30)).unwrap();
    run("INSERT INTO marks DEFAULT VALUES");
    first.kill_node().unwrap();
    let next = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_eq!(next.query_one("SELECT count(*) FROM marks").unwrap(), "1");
    finish(&cluster);
}

#[test]
fn crashes_that_follow_the_primary_stop_moving_it() {
    let cluster = start();
    let mut primary = cluster.node("node1");
    for expected in ["node2", "node1", "node1"] {
        primary = crash(&cluster, primary);
        assert_eq!(primary.name(), expected);
    }
    await_status(&cluster, cluster.node("witness1"), "fault-follows", true);
    primary.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    finish(&cluster);
}

#[test]
fn later_rejoins_shrink_what_is_kept_and_lose_no_record() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1).setting("wal_keep_size = 64MB"));
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    first.query("CREATE TABLE marks AS SELECT generate_series(1, 20000)").unwrap();
    support::wait_received(&cluster, first, second);
    first.signal_titled(&["walsender"], rustix::process::Signal::STOP).unwrap();
    first.query("INSERT INTO marks SELECT generate_series(1, 5000)").unwrap();
    first.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    support::boot(first);
    await_status(&cluster, first, "cannot follow", true);
    let config = first.config_file();
    let rejoin = |more: &[&str]| {
        let (code, said) = support::pgfo(
            first,
            &[&["rejoin", "node1", "--config", config.to_str().unwrap()], more].concat(),
        );
        assert_eq!(code, 0, "{said}");
    };
    rejoin(&[]);
    let entries = |dir| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let kept = entries(first.data_directory().unwrap().with_extension("pgfo"))
        .find(|dir| dir.join("lost.json").exists())
        .unwrap();
    let lost: serde_json::Value =
        serde_json::from_slice(&std::fs::read(kept.join("lost.json")).unwrap()).unwrap();
    let records = || {
        let range =
            ["--start", lost["from"].as_str().unwrap(), "--end", lost["to"].as_str().unwrap(), "--path"];
        cluster
            .sandbox()
            .run(None, "pg_waldump", |command| _ = command.args(range).arg(kept.join("wal")))
            .unwrap()
    };
    let before = records();
    rejoin(&["--rebuild"]);
    assert!(before.lines().count() > 5_000 && records() == before);
    let allocated: u64 = entries(kept.join("wal")).map(|file| file.metadata().unwrap().blocks() * 512).sum();
    assert!(allocated < 1 << 20, "{allocated}");

    // The first rebuild kept data without a commit of its own, which the next rebuild replaces.
    let copies = || {
        entries(kept.parent().unwrap().to_owned()).filter(|dir| dir.join("data").exists()).collect::<Vec<_>>()
    };
    let earlier = copies();
    rejoin(&["--rebuild"]);
    assert!(earlier.len() == 1 && copies().len() == 1 && copies() != earlier, "{:?}", copies());
    assert!(records() == before);
}

#[test]
fn the_timing_that_the_status_suggests_survives_the_stall_that_caused_a_failover() {
    let cluster = healthy(
        support::cluster_with_daemons()
            .data(2)
            .witness(1)
            .toml("[rejoin]\nmode = \"rewind\"\nloss_span_max = \"1h\""),
    );
    let [first, second, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    let stall = |node: &Node| {
        node.freeze_node().unwrap();
        // This time is the disturbance. No named preset tolerates it.
        std::thread::sleep(Duration::from_secs(9));
        node.thaw_node().unwrap();
    };
    stall(first);
    cluster.wait_primary(Some("node1"), within(30)).unwrap();
    await_status(&cluster, second, "run `pgfo timing ", true);
    let hints = second.status().unwrap().raw["hints"].to_string();
    let command = hints.split('`').find(|it| it.starts_with("pgfo timing ")).unwrap();
    let config = second.config_file();
    let arguments: Vec<_> =
        command.split(' ').skip(1).chain(["--config", config.to_str().unwrap()]).collect();
    let (code, said) = support::pgfo(second, &arguments);
    assert!(code == 0 && said.contains("The longest stall") && !said.contains("run `pgfo timing"), "{said}");
    await_status(&cluster, witness, "run `pgfo timing ", false);

    let mut session = second.session().unwrap();
    stall(second);
    cluster.wait_healthy(within(40)).unwrap();
    session.query("CREATE TABLE marks ()", QUERY_MAX).unwrap();

    // Only its own file can give the restarted witness the stall.
    for node in [first, second, witness] {
        node.kill_node().unwrap();
    }
    witness.start_daemon().unwrap();
    await_status(&cluster, witness, "length_ms", true);
}
