//! Received WAL is only a claim until it has been replayed (E18).

use crate::support::{self, await_primary_above, await_said, finish, wait_received, within};
use crate::wal_store::{await_status, await_synchronous};
use pgfo_lab::testbed::{Builder, Cluster, Node, StopMode};
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

const DAMAGED: &str = "replay has stopped at damaged WAL";
const QUORUM: &str = "[replication]\nmode = \"quorum\"";
const NEVER_PRIMARY: &str = "[failover]\npriority = 0";

fn start(builder: Builder) -> Cluster {
    let cluster = support::healthy(builder.small_wal_segments().setting("wal_keep_size = 64MB"));
    cluster.node("node1").query("CREATE TABLE marks ()").unwrap();
    cluster
}

fn await_answer(cluster: &Cluster, node: &Node, query: &str, expected: &str) {
    let seen = || match node.query_one(query) {
        Ok(found) if found == expected => Ok(()),
        other => Err(format!("{other:?}")),
    };
    cluster.wait_until(&format!("{query} to return {expected}"), within(20), seen).unwrap();
}

fn await_marks(cluster: &Cluster, node: &Node, count: &str) {
    await_answer(cluster, node, "SELECT count(*) FROM marks", count);
}

fn run(node: &Node, arguments: &[&str]) {
    let config = node.config_file();
    let (code, said) = support::pgfo(node, &[arguments, &["--config", config.to_str().unwrap()]].concat());
    assert_eq!(code, 0, "{said}");
}

fn pause_replay(cluster: &Cluster, node: &Node) {
    node.query("SELECT pg_wal_replay_pause()").unwrap();
    await_answer(cluster, node, "SELECT pg_get_wal_replay_pause_state()", "paused");
}

/// A position in a WAL segment.
struct Place(String, u64);

impl Place {
    /// Commits a row in a segment that replay has not read ahead, and returns a position before the commit.
    fn commit(primary: &Node) -> Self {
        let filler = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 100000))";
        primary.query(&format!("{filler} FROM generate_series(1, 20)")).unwrap();
        let place =
            format!("SELECT file_name || ' ' || file_offset FROM pg_walfile_name_offset(({filler}) - 50000)");
        let place = primary.query_one(&place).unwrap();
        primary.query("INSERT INTO marks DEFAULT VALUES").unwrap();
        let (name, offset) = place.split_once(' ').unwrap();
        Self(name.to_owned(), offset.parse().unwrap())
    }

    fn file(&self, node: &Node) -> PathBuf {
        node.data_directory().unwrap().join("pg_wal").join(&self.0)
    }

    fn damage(&self, node: &Node) {
        OpenOptions::new()
            .write(true)
            .open(self.file(node))
            .unwrap()
            .write_all_at(b"damaged!", self.1)
            .unwrap();
    }
}

fn fail_over(cluster: &Cluster, meanwhile: impl FnOnce()) {
    let first = cluster.node("node1");
    let term = cluster.nodes().last().unwrap().status().unwrap().term.0;
    first.kill_node().unwrap();
    meanwhile();
    assert_eq!(await_primary_above(cluster, term, false, within(30)).primary.as_deref(), Some("node2"));
}

#[test]
fn a_standby_is_repaired_from_the_primary_and_after_a_restart_from_the_store() {
    let quick = "[failover]\nmode = \"automatic\"\nfollow_timeout = \"5s\"";
    let cluster = start(
        support::quick_cluster().data(2).witness(1).wal_store("").toml(QUORUM).node_toml("node2", quick),
    );
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    await_synchronous(&cluster, first, "node2 witness1");
    pause_replay(&cluster, second);
    let place = Place::commit(first);
    wait_received(&cluster, first, second);
    place.damage(second);
    second.query("SELECT pg_wal_replay_resume()").unwrap();
    await_marks(&cluster, second, "1");
    await_synchronous(&cluster, first, "node2 witness1");
    cluster.wait_quorum(2, within(20)).unwrap();

    // The store keeps the segments that the standby has only received. The restart makes the standby forget how many these were.
    pause_replay(&cluster, second);
    let [removed, damaged, _] = [(); 3].map(|()| Place::commit(first));
    wait_received(&cluster, first, second);
    first.freeze_node().unwrap();
    second.kill_node().unwrap();
    std::fs::remove_file(removed.file(second)).unwrap();
    damaged.damage(second);
    fail_over(&cluster, || support::boot(second));
    await_marks(&cluster, second, "4");
    finish(&cluster);
}

#[test]
fn a_repair_is_repeated_although_the_startup_process_is_never_idle() {
    use std::os::unix::fs::PermissionsExt as _;
    let quick = "[failover]\nmode = \"automatic\"\nfollow_timeout = \"5s\"";
    let cluster = start(support::quick_cluster().data(2).witness(1).node_toml("node2", quick));
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    // This command takes longer than the interval between the retries of a standby that is to follow.
    second.query("ALTER SYSTEM SET restore_command = 'sleep 0.15; false'").unwrap();
    second.query("SELECT pg_reload_conf()").unwrap();
    pause_replay(&cluster, second);
    let place = Place::commit(first);
    wait_received(&cluster, first, second);
    place.damage(second);
    let permit =
        |mode| std::fs::set_permissions(place.file(second), std::fs::Permissions::from_mode(mode)).unwrap();
    permit(0o400);
    let mark = second.log_mark();
    second.query("SELECT pg_wal_replay_resume()").unwrap();
    await_said(&cluster, second, mark, "replay stopped at damaged WAL");
    permit(0o600);
    await_marks(&cluster, second, "1");
    await_answer(&cluster, second, "SHOW wal_retrieve_retry_interval", "5s");
    finish(&cluster);
}

#[test]
fn two_standbys_that_are_damaged_in_different_places_repair_each_other() {
    let cluster = start(support::quick_cluster().toml(QUORUM).node_toml("node3", NEVER_PRIMARY));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    cluster.wait_quorum(2, within(20)).unwrap();
    pause_replay(&cluster, second);
    pause_replay(&cluster, third);
    let places = [(); 3].map(|()| Place::commit(first));
    for (place, node) in places.iter().zip([third, second, third]) {
        wait_received(&cluster, first, node);
        place.damage(node);
    }
    let mark = second.log_mark();
    fail_over(&cluster, || drop(third.query("SELECT pg_wal_replay_resume()").unwrap()));
    await_said(&cluster, second, mark, "replaced damaged WAL");
    await_marks(&cluster, second, "3");
    support::wait_followed(&cluster, second, &["node3"], within(20));
    await_marks(&cluster, third, "3");
    finish(&cluster);
}

/// Returns a cluster that has lost its primary, and whose standbys have the same damage before an acknowledged commit.
fn without_an_intact_copy() -> Cluster {
    let cluster = start(support::quick_cluster().toml(QUORUM));
    let (first, standbys) = (cluster.node("node1"), [cluster.node("node2"), cluster.node("node3")]);
    cluster.wait_quorum(2, within(20)).unwrap();
    standbys.iter().for_each(|node| pause_replay(&cluster, node));
    let place = Place::commit(first);
    for node in standbys {
        wait_received(&cluster, first, node);
        place.damage(node);
    }
    first.kill_node().unwrap();
    for node in standbys {
        node.query("SELECT pg_wal_replay_resume()").unwrap();
    }
    await_status(&cluster, standbys[0], DAMAGED, true);
    // A whole election passes between two freezes.
    for _ in 0..2 {
        await_said(&cluster, standbys[0], standbys[0].log_mark(), "its WAL is damaged");
    }
    assert!(standbys.iter().all(|node| node.is_in_recovery().unwrap()));
    cluster
}

#[test]
fn without_an_intact_copy_the_election_waits_for_the_primary() {
    let cluster = without_an_intact_copy();
    support::boot(cluster.node("node1"));
    cluster.wait_primary(None, within(30)).unwrap();
    cluster.data_nodes().for_each(|node| await_marks(&cluster, node, "1"));
    await_status(&cluster, cluster.node("node2"), DAMAGED, false);
    finish(&cluster);
}

#[test]
fn without_an_intact_copy_the_operator_can_accept_the_loss() {
    let cluster = without_an_intact_copy();
    let second = cluster.node("node2");
    run(second, &["adopt", "node2", "--accept-data-loss"]);
    // The other standby has the lost commit after the fork, and keeps it in a copy of its old data.
    await_status(&cluster, cluster.node("node3"), "cannot follow", true);
    run(cluster.node("node3"), &["rejoin", "node3", "--rebuild"]);
    second.query("INSERT INTO marks DEFAULT VALUES").unwrap();
    await_marks(&cluster, cluster.node("node3"), "1");
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_standby_is_rebuilt_if_the_primary_has_the_same_damage() {
    let cluster = start(support::quick_cluster().data(2).witness(1));
    let (first, second) = (cluster.node("node1"), cluster.node("node2"));
    pause_replay(&cluster, second);
    let [place, _] = [(); 2].map(|()| Place::commit(first));
    wait_received(&cluster, first, second);
    place.damage(first);
    place.damage(second);
    second.query("SELECT pg_wal_replay_resume()").unwrap();
    await_status(&cluster, first, "pgfo rejoin node2 --rebuild", true);
    assert_eq!(first.status().unwrap().exit_code, 1);
    run(second, &["rejoin", "node2", "--rebuild"]);
    await_marks(&cluster, second, "2");
    await_status(&cluster, first, DAMAGED, false);
    support::assert_same_contents(&cluster);
    finish(&cluster);
}

#[test]
fn a_delayed_winner_is_verified_and_repaired_without_waiting_for_its_delay() {
    let cluster = start(support::quick_cluster().node_toml("node3", NEVER_PRIMARY));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    second.query("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").unwrap();
    second.query("SELECT pg_reload_conf()").unwrap();
    await_answer(&cluster, second, "SHOW recovery_min_apply_delay", "1h");
    let [_, place] = [(); 2].map(|()| Place::commit(first));
    // The primary's last WAL reaches both standbys.
    first.signal_titled(&["background writer"], rustix::process::Signal::STOP).unwrap();
    wait_received(&cluster, first, second);
    wait_received(&cluster, first, third);
    place.damage(second);
    fail_over(&cluster, || ());
    await_marks(&cluster, second, "2");
    finish(&cluster);
}

#[test]
fn a_delayed_candidate_fetches_wal_without_waiting_for_its_delay() {
    let cluster = start(support::quick_cluster().node_toml("node3", NEVER_PRIMARY));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    second.query("ALTER SYSTEM SET recovery_min_apply_delay = '1h'").unwrap();
    second.stop_postgres(StopMode::Fast).unwrap();
    Place::commit(first);
    wait_received(&cluster, first, third);
    fail_over(&cluster, || second.start_postgres().unwrap());
    await_marks(&cluster, second, "1");
    finish(&cluster);
}

#[test]
fn wal_is_fetched_from_a_standby_whose_postgresql_refuses_to_stream() {
    let cluster = start(support::quick_cluster().node_toml("node3", NEVER_PRIMARY));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let path = third.query_one("SHOW hba_file").unwrap();
    let rules = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, format!("host replication all all reject\n{rules}")).unwrap();
    third.query("SELECT pg_reload_conf()").unwrap();
    second.stop_postgres(StopMode::Fast).unwrap();
    // This is enough WAL for streaming to be tried first.
    (0..9).for_each(|_| drop(Place::commit(first)));
    wait_received(&cluster, first, third);
    fail_over(&cluster, || second.start_postgres().unwrap());
    await_marks(&cluster, second, "9");
    finish(&cluster);
}

#[test]
fn damage_is_repaired_although_the_role_cannot_see_the_startup_process() {
    let cluster = start(support::quick_cluster().node_toml("node3", NEVER_PRIMARY));
    let [first, second, third] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
    let grants = crate::readiness::grants().join("; ").replace("pg_monitor", "pg_read_all_settings");
    first.query(&grants).unwrap();
    await_answer(&cluster, second, "SELECT rolsuper FROM pg_roles WHERE rolname = 'pgfo'", "f");
    pause_replay(&cluster, second);
    let [place, _] = [(); 2].map(|()| Place::commit(first));
    wait_received(&cluster, first, second);
    wait_received(&cluster, first, third);
    place.damage(second);
    first.kill_node().unwrap();
    await_answer(&cluster, second, "SELECT pg_is_in_recovery()", "f");
    await_marks(&cluster, second, "2");
}
