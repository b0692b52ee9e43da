//! `pgfo import` asks a database for the nodes of a repmgr cluster.

use crate::support_pg::Cluster;

use pgfo_config::Config;
use std::path::Path;
use std::process::Command;

#[test]
fn the_nodes_come_from_repmgrs_own_table() {
    let cluster = Cluster::primary();
    let conninfo = cluster.conninfo_text();
    let import = || {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("repmgr.conf");
        let text = format!("node_id = 2\nconninfo = '{conninfo}'\ndata_directory = '/d'\npg_bindir = '/b'\n");
        std::fs::write(&file, text).unwrap();
        Command::new(env!("CARGO_BIN_EXE_pgfo")).arg("import").arg(&file).output().unwrap()
    };
    let without = import();
    let reported = String::from_utf8_lossy(&without.stderr).into_owned();
    assert!(
        without.status.code() == Some(7) && reported.contains("repmgr.nodes\" does not exist"),
        "{reported}"
    );
    cluster.sql(
        "CREATE SCHEMA repmgr; CREATE TABLE repmgr.nodes (node_id int, upstream_node_id int, active bool, node_name text, type text, \
         location text, priority int, conninfo text)",
    );
    cluster.sql(&format!(
        "INSERT INTO repmgr.nodes VALUES (1, NULL, true, 'a', 'primary', 'x', 100, 'host=10.0.0.1'), \
         (2, 1, true, 'b', 'standby', 'default', 7, '{conninfo}')"
    ));
    let with = import();
    let text = String::from_utf8(with.stdout).unwrap();
    let (config, _) = Config::parse(Path::new("pgfo.toml"), &text).unwrap();
    assert_eq!((config.this_member().name.as_str(), config.failover.priority), ("b", 7));
    assert_eq!(config.membership.members()[0].location, "x");
}
