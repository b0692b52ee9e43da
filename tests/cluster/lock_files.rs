//! The lock files that a power failure leaves behind, when their process ID is in use again.

use crate::support::{self, expect};
use pgfo_lab::testbed::StopMode;
use std::fs;
use std::path::Path;

#[test]
fn postgresql_starts_although_its_lock_files_name_a_thread_of_the_daemon() {
    let cluster = support::healthy(support::cluster_with_daemons().data(2).witness(1));
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    let pid_file = standby.data_directory().unwrap().join("postmaster.pid");
    let text = fs::read_to_string(&pid_file).unwrap();
    let lines: Vec<_> = text.lines().collect();
    let socket_lock = Path::new(lines[4]).join(format!(".s.PGSQL.{}.lock", lines[3]));
    let name = |pid: u32| {
        let stale = format!("{pid}{}", &text[lines[0].len()..]);
        [&pid_file, &socket_lock].iter().for_each(|file| cluster.sandbox().write(file, &stale).unwrap());
        stale
    };
    expect(primary, "pause", 0);
    standby.stop_postgres(StopMode::Fast).unwrap();

    let of_postmaster = name(support::postmaster_pid(primary));
    expect(standby, "guard", 0);
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), of_postmaster);

    let daemon = standby.daemon_pid().unwrap();
    let tasks = fs::read_dir(format!("/proc/{daemon}/task")).unwrap();
    let mut threads = tasks.map(|it| it.unwrap().file_name().to_str().unwrap().parse::<u32>().unwrap());
    let of_thread = name(threads.find(|it| *it != daemon).unwrap());
    expect(standby, "guard --dry-run", 0);
    assert_eq!(fs::read_to_string(&pid_file).unwrap(), of_thread);
    expect(standby, "guard", 0);
    standby.start_postgres().unwrap();
}
