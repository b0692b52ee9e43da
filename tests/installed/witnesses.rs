//! One host as the witness of several clusters.

use crate::hosts::{self, Hosts};
use crate::support::{HEALTHY_WITHIN, carry, invite_witness, refused};

/// Without a choice, `pgfo init` uses quorum commit only where that protects the commits, and supersedes nothing.
fn refuses_or_keeps_the_operators_settings(hosts: &Hosts) {
    let init = "pgfo init --address 10.0.0.1 --dry-run";
    let with = |name: &str, value: &str, test: &dyn Fn()| {
        let alter = |how: String| {
            hosts.sql("node1", &format!("alter system {how}")).unwrap();
            hosts.sql("node1", "select pg_reload_conf()").unwrap();
        };
        let is_set = format!("{} -XAtc 'show {name}' | grep -x {value}", hosts.psql("node1"));
        alter(format!("set {name} = {value}"));
        hosts.await_run("node1", "reloaded", &is_set, HEALTHY_WITHIN);
        test();
        alter(format!("reset {name}"));
        hosts.await_run("node1", "reloaded", &format!("! {is_set}"), HEALTHY_WITHIN);
    };
    with("synchronous_commit", "local", &|| {
        refused(hosts, "node1", init, 5, "--replication asynchronous");
        hosts.run("node1", &format!("{init} --replication asynchronous"));
    });
    with("synchronous_standby_names", "barman", &|| {
        assert!(hosts.run("node1", &format!("{init} 2>&1")).contains("Keep your synchronous_standby_names"));
    });
}

#[test]
fn one_host_is_the_witness_of_two_clusters_that_cannot_read_each_other() {
    let (dir, names) = (tempfile::tempdir().unwrap(), ["node1", "node2", "node3", "witness1"]);
    let mut hosts = Hosts::boot(&names, &hosts::package(dir.path(), None));
    hosts.run_on_each(&names, "dpkg -i pgfo_*.deb");
    refuses_or_keeps_the_operators_settings(&hosts);
    hosts.run_on_each(
        &["node1", "node2"],
        "pgfo init --cluster c${HOSTNAME#node} --address 10.0.0.${HOSTNAME#node} --http --yes",
    );
    let init = "pgfo init --cluster other --address 10.0.0.1:7655 --yes";
    refused(&hosts, "node1", init, 5, "create and start a further one");
    invite_witness(&hosts, "--votes-only");
    // A repeated invitation does not convert the witness.
    invite_witness(&hosts, "");
    hosts.run("node1", "! pgfo set | grep wal_witnesses");
    hosts.run("witness1", "! grep wal_store /etc/pgfo/pgfo.toml");
    let invite = |hosts: &Hosts, host: &str, options: &str| {
        hosts.run("node2", &format!("pgfo invite {host} --address {options} > {host}.invite"));
        carry(hosts, "node2", host);
    };
    invite(&hosts, "witness1", "10.0.0.9 --witness");
    refused(&hosts, "witness1", "pgfo join witness1.invite", 5, "--address 10.0.0.9:PORT");
    for (host, options) in [("witness1", "10.0.0.9:7655 --witness"), ("node3", "10.0.0.3")] {
        invite(&hosts, host, options);
        hosts.run(host, &format!("pgfo join {host}.invite"));
    }
    hosts.run("node2", "grep -F 'will hold data' witness1.invite");
    hosts.run("node2", "pgfo rotate password; pgfo rotate certificate witness1");
    hosts.kill("witness1");
    hosts.boot_one("witness1");
    hosts.await_run(
        "witness1",
        "healthy",
        "pgfo status --cluster c2 && runuser -u daemon -- pgfo check --cluster c2",
        HEALTHY_WITHIN,
    );
    assert_eq!(hosts.run("witness1", "pgfo member list --cluster c2 | grep -c node"), "2");
    let unit = "systemctl show --value -p Slice -p OOMPolicy pgfo@c2 | sort";
    assert_eq!(hosts.run("witness1", unit), "continue\nsystem.slice");
    refused(&hosts, "witness1", "pgfo status --cluster c3", 2, "no member of the cluster c3");
    for (user, files) in [
        (
            "postgres",
            "/etc/pgfo/clusters/c2/{pgpass,tls} /var/lib/pgfo-witness/c2/c2/wal /run/pgfo-witness/c2/run",
        ),
        ("pgfo-w-c2", "/etc/pgfo/{pgpass,tls} /var/lib/pgfo/c1 /run/pgfo/c1"),
    ] {
        hosts.run(
            "witness1",
            &format!("for file in {files}; do test -e $file; runuser -u {user} -- test ! -r $file; done"),
        );
    }

    hosts.kill("node2");
    hosts.await_run(
        "witness1",
        "failed over",
        "pgfo status --cluster c2 --json | jq '.primary == \"node3\"' | grep -x true",
        HEALTHY_WITHIN,
    );
    hosts.boot_one("node2");
    hosts.await_run("node3", "healthy", "pgfo status", HEALTHY_WITHIN);
    hosts.run("node3", "pgfo leave --yes");
    hosts.await_run("witness1", "removed", "test ! -e /etc/pgfo/clusters/c2", HEALTHY_WITHIN);
    hosts.await_run(
        "witness1",
        "a witness of c1",
        "pgfo status --cluster c1 --json | jq '.primary == \"node1\"' | grep -x true",
        HEALTHY_WITHIN,
    );
}

/// Prints the measured times.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn twenty_witnesses_share_one_host() {
    let (dir, nodes) =
        (tempfile::tempdir().unwrap(), Vec::from_iter((30..50).map(|number| format!("node{number}"))));
    let names = Vec::from_iter(nodes.iter().map(String::as_str).chain(["witness1"]));
    let hosts = Hosts::boot(&names, &hosts::package(dir.path(), None));
    let install = "dpkg -i pgfo_*.deb; rm pgfo_*.deb";
    hosts.run("witness1", install);
    for node in &nodes {
        let (number, init) = (&node[4..], "pgfo init --replication quorum --yes");
        hosts.run(node, &format!("{install}; {init} --cluster c{number} --address 10.0.0.{number}"));
        hosts.run(
            node,
            &format!(
                "pgfo invite witness1 --address 10.0.0.9:77{number} --witness --keep-wal > witness1.invite"
            ),
        );
        carry(&hosts, node, "witness1");
        hosts.run("witness1", "pgfo join witness1.invite");
    }
    let sum = |file: &str, program: &str| -> f64 {
        let script = format!(
            "for pid in $(pgrep -f '^/usr/bin/pgfo daemon'); do cat /proc/$pid/{file}; done | awk '{program} END {{ print n }}'"
        );
        hosts.run("witness1", &script).parse().unwrap()
    };
    let seconds = || sum("stat", "{ n += ($14 + $15) / 100 }");
    let before = seconds();
    std::thread::sleep(std::time::Duration::from_secs(60));
    println!(
        "{:.1} s of CPU time a minute, {:.0} MB",
        seconds() - before,
        sum("smaps_rollup", "/^Pss:/ { n += $2 / 1024 }")
    );
    for node in &nodes {
        hosts.await_run(
            node,
            "two copies",
            "pgfo status --json | jq .replication.copies | grep -x 2",
            HEALTHY_WITHIN,
        );
    }
}
