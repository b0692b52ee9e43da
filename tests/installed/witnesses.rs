//! One host as the witness of several clusters.

use crate::hosts::{self, Hosts};
use crate::support::{HEALTHY_WITHIN, carry, invite_witness, refused};

#[test]
fn one_host_is_the_witness_of_two_clusters_that_cannot_read_each_other() {
    let (dir, names) = (tempfile::tempdir().unwrap(), ["node1", "node2", "node3", "witness1"]);
    let mut hosts = Hosts::boot(&names, &hosts::package(dir.path(), None));
    hosts.run_on_each(&names, "dpkg -i pgfo_*.deb");
    hosts.run_on_each(&["node1", "node2"], "pgfo init --cluster c${HOSTNAME#node} --address 10.0.0.${HOSTNAME#node} --replication quorum --http --yes");
    refused(
        &hosts,
        "node1",
        "pgfo init --cluster other --address 10.0.0.1:7655 --yes",
        5,
        "a host or a container of its own",
    );
    invite_witness(&hosts, "");
    let invite = |hosts: &Hosts, host: &str, options: &str| {
        hosts.run("node2", &format!("pgfo invite {host} --address {options} > {host}.invite"));
        carry(hosts, "node2", host);
    };
    invite(&hosts, "witness1", "10.0.0.9 --witness");
    refused(&hosts, "witness1", "pgfo join witness1.invite", 5, "--address 10.0.0.9:PORT");
    for (host, options) in [("witness1", "10.0.0.9:7655 --witness --keep-wal"), ("node3", "10.0.0.3")] {
        invite(&hosts, host, options);
        hosts.run(host, &format!("pgfo join {host}.invite"));
    }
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
