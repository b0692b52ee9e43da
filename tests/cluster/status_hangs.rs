//! The daemon answers `pgfo status` while a disk or its sequencer hangs, and does not present an old state as the current one.

use crate::support;

use pgfo_config::Config;
use pgfo_system::control::{CONTROL_SOCKET, Request};
use rustix::fs::{CWD, Mode, mkfifoat};
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::time::Instant;
use support::{finish, healthy, within};

#[test]
fn the_status_is_answered_while_a_disk_or_the_sequencer_hangs() {
    // The lease outlasts the hang, so there is no failover.
    let builder = support::cluster_with_daemons().data(2).witness(1).toml("[lease]\nduration = \"20s\"\n");
    let cluster = healthy(builder.daemon_environment("PGFO_HANG", "@{dir}/hang"));
    let node = cluster.node("node1");

    // Opening a named pipe blocks like a hung disk. Every refresh of the status opens this file.
    let lock = Config::load(&node.config_file()).unwrap().0.log.directory.join("rejoin.lock");
    mkfifoat(CWD, &lock, Mode::RUSR | Mode::WUSR | Mode::ROTH).unwrap();
    assert_eq!(node.status().unwrap().primary.as_deref(), Some("node1"));
    let writer = std::fs::File::options().read(true).write(true).open(&lock).unwrap();
    std::fs::remove_file(&lock).unwrap();
    drop(writer);

    let hang = node.dir().join("hang");
    std::fs::write(&hang, "").unwrap();
    let stale = cluster.wait_until("node1 to report a stale status", within(15), || {
        let status = node.status().expect("the daemon answers during the hang");
        let is_stale = status.raw["faults"][0]["kind"] == "daemon-trouble";
        if is_stale { Ok(status) } else { Err(status.summary()) }
    });
    // A request that waits for the sequencer does not delay a later request for the status.
    let socket = Config::load(&node.config_file()).unwrap().0.node.run_directory.join(CONTROL_SOCKET);
    let mut waiting = UnixStream::connect(socket).unwrap();
    writeln!(waiting, "{}", serde_json::to_string(&Request::Members).unwrap()).unwrap();
    let behind = node.status();
    std::fs::remove_file(&hang).unwrap();
    assert_eq!(behind.unwrap().raw["faults"][0]["kind"], "daemon-trouble");
    let stale = stale.unwrap();
    assert_eq!((stale.exit_code, &stale.primary), (2, &None), "{}", stale.raw);

    let recovered = cluster.wait_healthy(within(60)).unwrap();
    assert_eq!((recovered.primary.as_deref(), recovered.term), (Some("node1"), stale.term));

    let standby = cluster.node("node2");
    standby.freeze_daemon().unwrap();
    let asked = Instant::now();
    let (code, said) =
        support::pgfo(standby, &["status", "--config", &standby.config_file().to_string_lossy()]);
    let waited = asked.elapsed();
    standby.thaw_daemon().unwrap();
    assert!(code == 7 && said.contains("does not respond") && said.contains("kill -CONT"), "{code}: {said}");
    assert!(waited.as_secs() < 10, "{waited:?}");
    cluster.wait_healthy(within(60)).unwrap();
    finish(cluster);
}
