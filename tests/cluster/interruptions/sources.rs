//! Interrupts each step of a restore, a copy and following. The operator then repeats the command.

use super::cell::{Fault, compile_disk, remove, request_halt};
use crate::following::{conninfo, source};
use crate::histories::on;
use crate::restore::{Backups, await_notes, note, pair};
use crate::support::{self, within};
use pgfo_lab::testbed::{Cluster, Signal, StopMode};
use std::fs;

/// The steps of each command, with the writes to the data that each process may make before the fault.
const RESTORE: [(&str, Option<usize>); 5] =
    [("Stop", Some(0)), ("Fetch", Some(3)), ("Recover", Some(5)), ("Detach", Some(1)), ("Count", None)];
const FOLLOW: [(&str, Option<usize>); 5] = [
    ("Stop", Some(0)),
    ("Fetch", Some(50)),
    ("Exchange", Some(11)),
    ("Exchange", Some(8)),
    ("Start", Some(2)),
];
const RELEASE: [(&str, Option<usize>); 6] = [
    ("Close", Some(0)),
    ("Exchange", Some(11)),
    ("Exchange", Some(8)),
    ("Start", Some(1)),
    ("Keep", Some(2)),
    ("Keep", None),
];
const ABORT: [(&str, Option<usize>); 3] = [("GiveUp", Some(4)), ("GiveUp", Some(13)), ("Start", None)];

/// Runs a command on node1, interrupts its work in each step, and repeats the command until it succeeds.
fn interrupt(cluster: &Cluster, arguments: &[&str], steps: &[(&str, Option<usize>)], fault: Fault) {
    let node = cluster.node("node1");
    let read = |file: &str| fs::read_to_string(node.dir().join(file)).map_err(|why| why.to_string());
    let config = node.config_file().display().to_string();
    for (at, (step, writes)) in steps.iter().enumerate() {
        println!("{arguments:?}: {step} after {writes:?} writes");
        if at == 0 {
            request_halt(cluster, node, &format!("Step::{step}"));
        }
        let mut command = node.spawn_pgfo(&[arguments, &["--config", &config]].concat()).unwrap();
        let halted = cluster.wait_until(step, within(90), || read("halt.pid"));
        let pid = halted.unwrap_or_else(|why| panic!("{why}\n{}", on(node, &["status"]).1)).parse().unwrap();
        if let Some(writes) = writes {
            cluster.sandbox().write(&node.dir().join("stall"), &".".repeat(*writes)).unwrap();
            remove(node, "halt.pid");
            cluster.wait_until("a write in the step", within(30), || read("stalled")).unwrap();
        }
        command.kill().unwrap();
        command.wait().unwrap();
        // The daemon continues the work by itself, and may reach the next step before the command is repeated.
        if matches!(fault, Fault::PowerCut) {
            cluster.cut_power(node).unwrap();
        } else {
            node.kill_daemon().unwrap();
            support::signal_all(&[pid], Signal::KILL);
        }
        ["halt.pid", "stall", "stalled"].iter().for_each(|file| remove(node, file));
        steps
            .get(at + 1)
            .into_iter()
            .for_each(|(next, _)| request_halt(cluster, node, &format!("Step::{next}")));
        node.power_on().unwrap();
        node.start_daemon().unwrap();
        cluster
            .wait_until("the members to meet", within(30), || {
                let status = on(node, &["status"]).1;
                if status.contains("seen by") && !status.contains("unreachable") {
                    Ok(())
                } else {
                    Err(status)
                }
            })
            .unwrap();
    }
    crate::restore::run(node, arguments, 0);
}

fn play(use_case: &str, fault: Fault) {
    let (library, backups) = (compile_disk(), Backups::new());
    let builder = pair().own_hosts().daemon_environment("PGFO_HALT", "@{dir}/halt");
    let builder = builder.daemon_environment("LD_PRELOAD", library.to_str().unwrap());
    let cluster = &support::healthy(if use_case == "restore" { backups.archiving(builder) } else { builder });
    let outside =
        (use_case != "restore").then(|| source(backups.archiving(support::cluster().own_system_id())));
    let origin = outside.as_ref().unwrap_or(cluster);
    let primary = origin.node("node1");
    backups.take(origin, primary, "");
    let target = note(primary, "b");
    let (command, archive) = (backups.command(), backups.restore_command());
    if use_case == "follow" {
        cluster.node("node1").query("CREATE TABLE notes AS SELECT 'former' AS note").unwrap();
        let follow = ["follow", &conninfo(&[primary]), "--yes"];
        interrupt(cluster, &follow, &FOLLOW, fault);
        interrupt(cluster, &["follow", "--abort", "--yes"], &ABORT, fault);
        await_notes(cluster, "former");
        cluster.wait_healthy(within(60)).unwrap();
        crate::restore::run(cluster.node("node1"), &follow, 0);
        origin.data_nodes().for_each(|node| node.stop_postgres(StopMode::Fast).unwrap());
        interrupt(cluster, &["release", "--yes", "--wait", "30s"], &[RELEASE[3], RELEASE[4]], fault);
    } else {
        note(primary, "c");
        backups.await_archived(origin, primary);
        let mut restore =
            vec!["restore", "--command", &command, "--restore-command", &archive, "--to", &target, "--yes"];
        restore.extend((use_case == "copy").then_some("--copy"));
        interrupt(cluster, &restore, &RESTORE, fault);
        interrupt(cluster, &["release", "--yes"], &RELEASE, fault);
    }
    await_notes(cluster, "a b");
    cluster.wait_healthy(within(60)).unwrap();
    support::assert_same_contents(cluster);
    support::finish(cluster);
}

macro_rules! uses {
    ($($name:ident: $use_case:literal, $fault:ident;)+) => {
        $(#[test]
        #[ignore = "takes long: run `make test-long`"]
        fn $name() {
            play($use_case, Fault::$fault);
        })+
    };
}

uses! {
    a_restore_survives_killed_processes: "restore", Kill;
    a_restore_survives_power_cuts: "restore", PowerCut;
    a_copy_survives_killed_processes: "copy", Kill;
    a_copy_survives_power_cuts: "copy", PowerCut;
    following_survives_killed_processes: "follow", Kill;
    following_survives_power_cuts: "follow", PowerCut;
}
