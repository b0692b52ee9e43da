//! A member becomes the primary only with a PostgreSQL instance that it can fence, and reports on no other instance (I1, I2).

use crate::support;

use pgfo_lab::testbed::{Builder, Cluster, Node, Signal};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use support::{finish, healthy, wait_member, within};

/// Changes `data_directory` in the configuration of a member.
fn name_directory(node: &Node, directory: &Path) {
    let file = node.config_file();
    let text = std::fs::read_to_string(&file).unwrap();
    let own = format!("data_directory = {:?}", node.data_directory().unwrap());
    assert!(text.contains(&own), "{text}");
    std::fs::write(&file, text.replace(&own, &format!("data_directory = {directory:?}"))).unwrap();
}

/// Creates an empty directory next to the data directory of `node`, with the same owner.
fn directory_of_before(node: &Node) -> PathBuf {
    let (old, owner) = (node.dir().join("old"), std::fs::metadata(node.data_directory().unwrap()).unwrap());
    std::fs::create_dir(&old).unwrap();
    std::os::unix::fs::chown(&old, Some(owner.uid()), Some(owner.gid())).unwrap();
    old
}

/// Returns the faults that the daemon of `node` reports once it has found its PostgreSQL instance unidentified.
fn complaints(cluster: &Cluster, node: &Node) -> String {
    wait_member(cluster, (node, node.name()), "unidentified", within(30), |m| m["state"] == "unidentified");
    node.status().unwrap().raw["complaints"].to_string()
}

/// Kills the primary, and asserts that the preferred standby is not promoted.
fn is_passed_over(cluster: &Cluster, standby: &str) {
    cluster.node("node1").kill_postmaster().unwrap();
    let primary = cluster.wait_primary(Some("node1"), within(30)).unwrap();
    assert_ne!(primary.name(), standby);
    assert!(cluster.node(standby).is_in_recovery().unwrap());
}

fn preferred(builder: Builder) -> Builder {
    builder.data(3).node_toml("node2", "[failover]\npriority = 200")
}

/// If the configuration still names the old data directory after a move to another disk, the daemon reports it immediately. The
/// only consequence is that this member cannot be promoted.
#[test]
fn a_standby_whose_data_directory_is_another_is_not_promoted() {
    let cluster = healthy(preferred(support::quick_cluster()));
    let standby = cluster.node("node2");
    standby.stop_daemon().unwrap();
    name_directory(standby, &directory_of_before(standby));
    standby.start_daemon().unwrap();
    let said = complaints(&cluster, standby);
    let data = standby.data_directory().unwrap().display().to_string();
    assert!(said.contains(&data) && said.contains("data_directory"), "{said}");
    is_passed_over(&cluster, "node2");
    finish(&cluster);
}

/// The same mistake on the primary: the writable instance could be unguarded, so it is fenced in its actual data directory, and
/// a standby takes over.
#[test]
fn a_primary_whose_data_directory_is_another_is_fenced_where_it_works() {
    let cluster = healthy(support::quick_cluster().data(3));
    let primary = cluster.node("node1");
    let guards = primary.guard_pids();
    primary.kill_daemon().unwrap();
    for guard in guards {
        support::signal(guard, Signal::KILL);
    }
    name_directory(primary, &directory_of_before(primary));
    primary.start_daemon().unwrap();
    cluster.wait_primary(Some("node1"), within(40)).unwrap();
    assert!(!primary.is_postgres_running());
    assert!(primary.data_directory().unwrap().join("standby.signal").exists());
    assert_eq!(cluster.writable_nodes().len(), 1);
    finish(&cluster);
}

/// Returns whether the first process of the container that `container` started has children that exited and were never reaped.
fn has_zombies(container: u32) -> bool {
    let listed = std::process::Command::new("ps").args(["-e", "-o", "pid=,ppid=,stat="]).output().unwrap();
    let text = String::from_utf8(listed.stdout).unwrap();
    let processes: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    let container = container.to_string();
    let first = processes.iter().find(|p| p[1] == container).unwrap()[0];
    processes.iter().any(|p| p[1] == first && p[2].starts_with('Z'))
}

/// Returns a program that runs the daemon of `member` as in a sidecar container, once the file `apart` exists beside the program. The
/// daemon is the first process of its PID namespace, and inherits a child that exits shortly afterwards.
fn sidecar(member: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let program = dir.path().join("pgfo");
    let text = format!(
        "#!/bin/sh\n[ -e {1}/apart ] && case \"$*\" in\n  daemon*{member}*) exec unshare --user --map-current-user --pid --fork \
         --kill-child --mount-proc sh -c 'sleep 0.1 & exec \"$0\" \"$@\"' {0} \"$@\";;\nesac\nexec {0} \"$@\"\n",
        env!("CARGO_BIN_EXE_pgfo"),
        dir.path().display()
    );
    std::fs::write(&program, text).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    (dir, program)
}

/// The advice works whether the whole host is lost or only PostgreSQL.
#[test]
fn an_unidentified_primary_is_replaced_only_by_the_advised_confirmation() {
    for is_host_lost in [true, false] {
        let (dir, program) = sidecar("node1");
        let cluster = healthy(
            preferred(support::quick_cluster()).pgfo(&program).toml("[replication]\nmode = 'quorum'"),
        );
        let [primary, successor, other] = ["node1", "node2", "node3"].map(|name| cluster.node(name));
        cluster.wait_quorum(2, within(30)).unwrap();
        primary.query("CREATE TABLE notes AS SELECT 1").unwrap();
        let guards = primary.guard_pids();
        primary.kill_daemon().unwrap();
        support::signal_all(&guards, Signal::KILL);
        std::fs::write(dir.path().join("apart"), "").unwrap();
        primary.start_daemon().unwrap();
        for standby in [successor, other] {
            wait_member(&cluster, (standby, "node1"), "unidentified", within(30), |m| {
                m["state"] == "unidentified"
            });
        }
        if is_host_lost { primary.kill_node() } else { primary.kill_postmaster() }.unwrap();

        let advised = cluster.wait_until("the advice", within(30), || {
            let said = other.status().map_err(|error| error.to_string())?.raw["complaints"].to_string();
            let command = said
                .split('`')
                .find(|part| part.starts_with("pgfo adopt ") && part.ends_with("--paused-primary-is-gone"));
            command.map(str::to_owned).ok_or(said)
        });
        let advised = advised.unwrap().replace("pgfo ", "");
        let refused = support::expect(other, "adopt node2", 5);
        assert!(refused.contains("--paused-primary-is-gone"), "{refused}");
        assert!(successor.is_in_recovery().unwrap() && other.is_in_recovery().unwrap());
        let config = other.config_file().display().to_string();
        let (code, said) =
            support::pgfo(other, &Vec::from_iter(advised.split(' ').chain(["--config", &config])));
        // The confirmation starts an ordinary election, which another standby may win.
        assert!(code == 0 || code == 5 && said.contains("is the primary of term"), "{said}");
        let winner = cluster.wait_primary(Some("node1"), within(30)).unwrap();
        assert_eq!(winner.query_one("SELECT count(*) FROM notes").unwrap(), "1");
        finish(&cluster);
    }
}

#[test]
fn a_standby_whose_daemon_sees_none_of_its_processes_is_not_promoted() {
    let (dir, program) = sidecar("node2");
    std::fs::write(dir.path().join("apart"), "").unwrap();
    let cluster = preferred(support::quick_cluster()).pgfo(&program).build().unwrap();
    cluster.wait_primary(None, within(40)).unwrap();
    let standby = cluster.node("node2");
    let said = complaints(&cluster, standby);
    assert!(said.contains("PID namespace") && said.contains("shareProcessNamespace"), "{said}");
    assert!(!has_zombies(standby.daemon_pid().unwrap()));
    is_passed_over(&cluster, "node2");
    finish(&cluster);
}
