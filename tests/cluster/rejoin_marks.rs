//! A copy of the primary does not inherit its divergence mark, and a resumed rejoin keeps the mark of other data.

use crate::rejoin::killed_at;
use crate::support;
use crate::support::rejoin::rejoin;

use pgfo_config::Config;
use pgfo_lab::testbed::{Node, StopMode};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use support::{finish, healthy, within};

fn mark(node: &Node) -> PathBuf {
    node.data_directory().unwrap().join("pg_logical/pgfo.diverged")
}

#[test]
fn only_a_mark_that_was_copied_from_the_primary_is_removed() {
    let cluster = healthy(support::quick_cluster().data(2).witness(1));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let config = standby.config_file();

    standby.stop_postgres(StopMode::Fast).unwrap();
    for entry in fs::read_dir(standby.data_directory().unwrap()).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap();
        } else if path.extension().is_none_or(|extension| extension != "conf") {
            fs::remove_file(path).unwrap();
        }
    }
    // A primary that was just adopted has its mark until its daemon's next check.
    fs::write(mark(primary), "").unwrap();
    let (code, said) =
        support::pgfo(standby, &["clone", "--from", "node1", "--config", &config.to_string_lossy()]);
    assert_eq!(code, 0, "{said}");
    assert!(!mark(standby).exists(), "the clone inherited the mark");

    // This is the state of a run that copied a diverged standby, and was interrupted after it had moved the data into place.
    let state = Config::load(&config).unwrap().0.log.directory.join("rejoin.json");
    let room = standby.dir().join("room");
    let interrupted = json!({ "phase": "putting-back", "room": room, "stamp": "s", "primary": "node1" });
    fs::write(&state, interrupted.to_string()).unwrap();
    fs::write(mark(standby), "").unwrap();
    let (_, lines) = rejoin(standby, &[]);
    assert!(!state.exists(), "the run was not resumed: {lines:?}");
    assert!(mark(standby).exists(), "the resumed run removed the mark: {lines:?}");

    fs::write(mark(primary), "").unwrap();
    let (code, said) = killed_at(standby, "put-back", &["--rebuild"]);
    assert_eq!(code, None, "{said}");
    let (code, lines) = rejoin(standby, &[]);
    assert_eq!(code, 0, "{lines:?}");
    assert!(!mark(standby).exists(), "the resumed run inherited the mark");
    cluster.wait_healthy(within(40)).unwrap();
    support::assert_same_contents(&cluster);
    finish(&cluster);
}
