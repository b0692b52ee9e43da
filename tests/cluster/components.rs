//! Failures of pgfo's own components while PostgreSQL is healthy. Every member reports the failure and its remedy until it is
//! fixed.

use crate::support;

use pgfo_lab::testbed::{Cluster, Signal};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use support::{finish, healthy, signal, within};

/// Waits until each daemon reports exactly one fault, which contains all of `words`.
fn all_complain(cluster: &Cluster, words: &[&str]) {
    for node in cluster.nodes() {
        let found = cluster.wait_until(&format!("{} to say {words:?}", node.name()), within(40), || {
            let status = node.status().map_err(|e| e.to_string())?;
            let said = status.raw["complaints"].as_array().cloned().unwrap_or_default();
            let fits = matches!(&said[..], [one] if words.iter().all(|part| one.to_string().contains(part)));
            if fits && status.exit_code == 1 {
                Ok(())
            } else {
                Err(format!("exit {}: {said:#?}", status.exit_code))
            }
        });
        found.unwrap_or_else(|e| panic!("{e}"));
    }
}

fn set_mode(hook: &Path, mode: u32) {
    std::fs::set_permissions(hook, std::fs::Permissions::from_mode(mode)).unwrap();
}

/// Every member reports that a member without a working guard is not healthy.
#[test]
fn a_guard_that_hangs_and_a_hook_that_cannot_run_are_reported_by_every_member() {
    let hooks = tempfile::tempdir().unwrap();
    set_mode(hooks.path(), 0o755);
    let hook = hooks.path().join("check-before");
    std::fs::write(&hook, "#!/bin/sh\n").unwrap();
    set_mode(&hook, 0o755);
    let line = format!("[failover]\nvalidation_command = \"{} %a\"\n", hook.display());
    // A guard that hangs for longer than the lease fences PostgreSQL when it resumes. The long lease lets the report come
    // first.
    let builder = support::cluster_with_daemons().data(2).witness(1).toml("[lease]\nduration = \"20s\"\n");
    let cluster = healthy(builder.node_toml("node2", &line));
    for name in ["node1", "node2"] {
        let guards = cluster.node(name).guard_pids();
        let [guard] = guards[..] else { panic!("{guards:?}") };
        signal(guard, Signal::STOP);
        let end = format!("kill the guard there (process {guard})");
        all_complain(
            &cluster,
            &[&format!("{name}: unguarded: its guard is running but not responding"), &end],
        );
        signal(guard, Signal::CONT);
        cluster.wait_healthy(within(60)).unwrap();
    }
    set_mode(&hook, 0o644);
    all_complain(
        &cluster,
        &["node2: failover.validation_command cannot be run", "is not executable by user"],
    );
    set_mode(&hook, 0o755);
    cluster.wait_healthy(within(60)).unwrap();
    // A witness has no guard and no commands, but it still checks the other members.
    let node = cluster.node("node2");
    let hba = node.data_directory().unwrap().join("pg_hba.conf");
    let rejected =
        "local all all trust\nhost all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 reject\n";
    std::fs::write(hba, rejected).unwrap();
    node.query("SELECT pg_reload_conf()").unwrap();
    let witness = cluster.nodes().iter().find(|n| n.is_witness()).unwrap();
    signal(witness.daemon_pid().unwrap(), Signal::HUP);
    let reported = cluster.wait_until("the witness's word", within(40), || {
        let said = cluster.node("node1").status().map_err(|e| e.to_string())?.raw["complaints"].to_string();
        let own = said.contains(witness.name()) && said.contains("cannot query PostgreSQL on node2");
        if own { Ok(()) } else { Err(said) }
    });
    reported.unwrap();
    finish(cluster);
}
