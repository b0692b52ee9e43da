//! A primary that runs but does not serve clients is replaced. It keeps running if no standby could take over (I4).

use crate::support;

use pgfo_lab::testbed::{Cluster, Deadline, Node};
use std::time::Instant;
use support::{finish, healthy, postmaster_pid, within, writing};

/// Returns a builder whose `archive_command` hangs once the data directory contains the file `hang`.
fn archiving() -> pgfo_lab::testbed::Builder {
    let cluster = support::cluster_with_daemons().setting("archive_mode = on");
    cluster.setting("archive_command = 'test ! -e hang || sleep 3600'")
}

/// Requests a fast shutdown without waiting for it. The shutdown does not complete, because the archiver hangs.
fn stop_in_vain(cluster: &Cluster, node: &Node) {
    let data = node.data_directory().unwrap();
    std::fs::write(data.join("hang"), "").unwrap();
    node.query("SELECT pg_switch_wal()").unwrap();
    let stop = ["stop", "--silent", "--no-wait", "--mode", "fast", "--pgdata"];
    cluster
        .sandbox()
        .run(None, "pg_ctl", |command| {
            command.args(stop).arg(data);
        })
        .unwrap();
}

/// After a planned shutdown, a standby takes over immediately, even if the archiver hangs.
#[test]
fn an_archiver_that_hangs_does_not_hold_up_a_switchover() {
    let cluster = healthy(archiving().data(3));
    let client = writing(&cluster);
    let stopped = Instant::now();
    stop_in_vain(&cluster, cluster.node("node1"));
    let winner = cluster.wait_primary(Some("node1"), Deadline::secs(10)).unwrap();
    client.wait_acks(10, within(10)).unwrap();
    assert!(client.lost(winner).unwrap().is_empty(), "it was stopped in order: all was sent");
    println!("nobody could write for {:?}", client.outage(stopped).client);
    drop(client.stop());
    finish(&cluster);
}

/// A PostgreSQL instance that accepts no logins is not healthy, even if its processes are running.
#[test]
fn a_deleted_data_directory_is_a_failed_primary() {
    let cluster =
        healthy(support::cluster_with_daemons().data(3).toml("[escalation]\nnot_serving_max = \"3s\"\n"));
    let client = writing(&cluster);
    support::delete_data(&cluster, cluster.node("node1"));
    cluster.wait_primary(Some("node1"), Deadline::secs(25)).unwrap();
    client.wait_acks(10, within(10)).unwrap();
    drop(client.stop());
    finish(&cluster);
}

/// pgfo does not kill a primary that no standby could replace, and reports the problem instead.
#[test]
fn a_primary_that_no_member_could_replace_is_left_alone() {
    let manual = "[failover]\nmode = \"manual\"\n";
    let cluster = healthy(archiving().data(2).witness(1).node_toml("node2", manual));
    let primary = cluster.node("node1");
    let postmaster = postmaster_pid(primary);
    stop_in_vain(&cluster, primary);
    let complains = || {
        let said = primary.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        if said.contains("does not serve") && said.contains("pgfo leaves it running") {
            Ok(())
        } else {
            Err(said)
        }
    };
    cluster.wait_until("the complaint", within(10), complains).unwrap();
    assert_eq!(postmaster_pid(primary), postmaster);
    assert!(primary.is_postgres_running());
    finish(&cluster);
}

/// A hung file system causes a failover, even on an idle cluster. Every member reports the problem in the meantime.
#[test]
fn a_hung_file_system_is_reported_by_all_and_failed_over() {
    let cluster =
        healthy(support::cluster_with_daemons().data(3).toml("[escalation]\nnot_serving_max = \"7s\"\n"));
    // Opening a pipe blocks like a read from a device that hangs. Sessions read their database's copy of this file.
    let version = cluster.node("node1").data_directory().unwrap().join("PG_VERSION");
    let pipe = version.with_extension("pipe");
    let (kind, mode) = (rustix::fs::FileType::Fifo, rustix::fs::Mode::from_raw_mode(0o666));
    rustix::fs::mknodat(rustix::fs::CWD, &pipe, kind, mode, 0).unwrap();
    std::fs::set_permissions(&pipe, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    let text = std::fs::read(&version).unwrap();
    std::fs::rename(&pipe, &version).unwrap();
    for node in cluster.data_nodes() {
        let complains = || {
            let said = node.status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
            if said.contains("does not serve") { Ok(()) } else { Err(said) }
        };
        cluster.wait_until("the complaint", within(10), complains).unwrap();
    }
    cluster.wait_primary(Some("node1"), Deadline::secs(25)).unwrap();
    // The readers continue once the pipe has had a writer.
    let writer = std::fs::File::options().read(true).write(true).open(&version).unwrap();
    std::fs::write(&pipe, text).unwrap();
    std::fs::rename(&pipe, &version).unwrap();
    drop(writer);
    finish(&cluster);
}
