//! `pgfo upgrade` on members without systemd. `tests/installed/major_upgrade.rs` has the units and the power cuts.

use crate::support::pooled::{Clients, PgBouncer};
use crate::support::{self, within};
use pgfo_lab::testbed::{Builder, Cluster, Node, Signal};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};

const TABLES: &str = "CREATE EXTENSION amcheck; CREATE TABLE pooled (client int); GRANT ALL ON pooled TO PUBLIC; \
    CREATE TABLE kept AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n; ALTER TABLE kept ADD PRIMARY KEY (n); \
    CREATE UNLOGGED TABLE scratch AS SELECT 1 AS n; SELECT lo_from_bytea(7, 'large')";
const CONTENT: &str =
    "SELECT md5(string_agg(md5, '' ORDER BY n)) || lo_get(7) || bt_index_check('kept_pkey', true) FROM kept";
const STRICT: &str = "[replication]\nmode = 'quorum'\npolicy = 'strict'";

fn cluster(builder: Builder, confirming: usize) -> (Cluster, String) {
    let cluster =
        support::healthy(builder.as_installed().toml(STRICT).toml("[config]\naccept_changes = true"));
    cluster.wait_quorum(confirming, within(60)).unwrap();
    cluster.node("node1").query(TABLES).unwrap();
    let content = cluster.node("node1").query_one(CONTENT).unwrap();
    (cluster, content)
}

/// Runs `pgfo upgrade`, asserts its exit code, and returns its output.
fn upgrade(node: &Node, options: &str, expected: i32) -> String {
    let (config, bin) = (node.config_file(), support::postgres(18));
    let places = [config.to_str().unwrap(), "--bin-directory", bin.dir().to_str().unwrap()];
    let places = &places[..if options.contains("--to") { 3 } else { 1 }];
    let (code, said) = support::pgfo(
        node,
        &[&["upgrade"], &options.split(' ').collect::<Vec<_>>()[..], &["-c"], places].concat(),
    );
    println!("pgfo upgrade {options}\n{said}");
    assert_eq!(code, expected, "{}", node.daemon_log_tail());
    said
}

fn assert_all_run(cluster: &Cluster, major: &str, content: &str) {
    let first = cluster.node("node1");
    let healthy = cluster.wait_until("a healthy cluster", within(30), || {
        let (code, said) = support::pgfo(first, &["status", "-c", first.config_file().to_str().unwrap()]);
        (code == 0).then_some(()).ok_or(said)
    });
    healthy.unwrap();
    for node in cluster.data_nodes() {
        assert!(node.query_one("SHOW server_version_num").unwrap().starts_with(major), "{}", node.name());
        assert_eq!(node.query_one(CONTENT).unwrap(), content, "{}", node.name());
    }
}

#[test]
fn an_upgrade_keeps_the_files_the_clients_and_the_quorum() {
    let (cluster, content) = cluster(support::cluster_with_daemons().data(2).witness(1).wal_store(""), 2);
    let [one, two, witness] = ["node1", "node2", "witness1"].map(|name| cluster.node(name));
    let pooler = PgBouncer::start(&cluster, "pooler", one);
    for node in cluster.nodes() {
        fs::write(node.config_file(), fs::read_to_string(node.config_file()).unwrap() + &pooler.section())
            .unwrap();
        support::signal(node.daemon_pid().unwrap(), Signal::HUP);
    }
    assert!(upgrade(witness, "--to 18 --yes", 5).contains("witness"));

    // A dry run names all obstacles at once.
    one.query("CREATE TABLE refused (id regproc)").unwrap();
    two.query("ALTER SYSTEM SET vacuum_defer_cleanup_age = 5").unwrap();
    two.query("ALTER SYSTEM SET restore_command = 'false'").unwrap();
    two.query("SELECT pg_reload_conf()").unwrap();
    let said = upgrade(two, "--to 18 --dry-run", 5);
    for obstacle in [
        "public.refused.id",
        "node2: PostgreSQL 18 lacks the setting vacuum_defer",
        "node2: its restore_command",
    ] {
        assert!(said.contains(obstacle), "{obstacle}");
    }
    assert!(!one.dir().join("data-18").exists());
    one.query("DROP TABLE refused").unwrap();

    let file = |node: &Node, data: &str| {
        let path = node.query_one("SELECT pg_relation_filepath('kept')").unwrap();
        fs::metadata(node.dir().join(data).join(path)).unwrap().ino()
    };
    let (inode, client, pooled) =
        (file(two, "data"), support::writing(&cluster), Clients::start(pooler.port, 5));
    upgrade(two, "--to 18 --yes --reset vacuum_defer_cleanup_age --reset restore_command", 0);
    let steps = pooled.stop();
    assert_eq!(steps.iter().flatten().find_map(|step| step.answer.as_ref().err()), None);
    assert_all_run(&cluster, "18", &content);
    assert_eq!(file(two, "data-18"), inode, "the standby was copied");
    assert_eq!(one.query_one("TABLE scratch").unwrap(), "1");
    assert!(upgrade(one, "--abort --yes", 5).contains("no standby was kept"));
    upgrade(one, "--finish --yes", 0);
    assert!(cluster.data_nodes().all(|node| !node.dir().join("data/base").exists()));

    cluster.wait_quorum(2, within(60)).unwrap();
    one.kill_node().unwrap();
    cluster.wait_primary(Some("node1"), within(60)).unwrap();
    client.wait_acks(20, within(60)).unwrap();
    assert_eq!(client.settle(two).unwrap().1, []);
    support::finish(cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_kept_standby_is_the_way_back_until_it_is_rebuilt() {
    let (cluster, content) = cluster(support::cluster_with_daemons().data(3), 2);
    let [one, two, three] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    upgrade(one, "--to 18 --yes --keep node3", 0);
    one.query("CREATE TABLE later ()").unwrap();
    assert!(!three.is_postgres_running());
    let (code, said) =
        support::pgfo(three, &["rejoin", "--rebuild", "-c", three.config_file().to_str().unwrap()]);
    assert!(code == 5 && said.contains("as the way back"), "{said}");
    assert!(upgrade(two, "--abort --dry-run", 0).contains("LOSE all commits since"));
    one.query("TABLE later").unwrap();
    upgrade(two, "--abort --yes", 0);
    assert_all_run(&cluster, "15", &content);
    three.query("CREATE TABLE later ()").unwrap();

    assert!(upgrade(one, "--to 18 --yes --keep node1", 5).contains("data-18 is not empty"));
    [one, two].iter().for_each(|node| fs::remove_dir_all(node.dir().join("data-18")).unwrap());
    upgrade(one, "--to 18 --yes --keep node1", 0);
    upgrade(one, "--finish --yes", 0);
    assert_all_run(&cluster, "18", &content);
    support::finish(cluster);
}

/// U2: a standby with other files must not link them.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_standby_that_is_not_at_the_last_checkpoint_is_rebuilt() {
    let (cluster, _) = cluster(support::cluster_with_daemons().data(3), 2);
    let [one, three] = ["node1", "node3"].map(|name| cluster.node(name));
    three.query("ALTER SYSTEM SET recovery_min_apply_delay = '100s'").unwrap();
    three.query("SELECT pg_reload_conf()").unwrap();
    one.query("UPDATE kept SET md5 = 'changed' WHERE n = 1").unwrap();
    let content = one.query_one(CONTENT).unwrap();
    let said = upgrade(one, "--to 18 --yes --reset recovery_min_apply_delay", 0);
    assert!(said.contains("node3 will be rebuilt") && !said.contains("node2 will be rebuilt"));
    assert_all_run(&cluster, "18", &content);
    support::finish(cluster);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn an_upgrade_removes_nothing_that_it_does_not_own() {
    let (cluster, _) = cluster(support::cluster_with_daemons().data(2).witness(1), 1);
    let [one, two] = ["node1", "node2"].map(|name| cluster.node(name));
    // The first command waits for its confirmation on a terminal, and is then killed.
    let (config, bin) = (one.config_file(), support::postgres(18));
    let first = format!(
        "{} upgrade --to 18 --bin-directory {} -c {}",
        env!("CARGO_BIN_EXE_pgfo"),
        bin.dir().display(),
        config.display()
    );
    let mut first = Command::new("script")
        .args(["-qc", &first, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(first.stdout.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("Keep no way back")));
    assert!(upgrade(two, "--to 18 --yes", 5).contains("another `pgfo upgrade` is running"));
    first.kill().and_then(|()| first.wait()).unwrap();

    let foreign = cluster.sandbox().directory("node2/data-18").unwrap().join("precious");
    cluster.sandbox().write(&foreign, "").unwrap();
    assert!(upgrade(one, "--to 18 --dry-run", 5).contains("data-18 is not empty"));
    fs::remove_file(foreign).unwrap();

    let space = cluster.sandbox().directory("node1/data/space").unwrap();
    // The members share one machine, so a standby could not replay CREATE TABLESPACE.
    std::os::unix::fs::symlink(space, one.dir().join("data/pg_tblspc/99999")).unwrap();
    assert!(upgrade(one, "--to 18 --dry-run", 5).contains("which the upgrade replaces"));
}
