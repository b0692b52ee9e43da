//! A cluster in the RPM layout moves in from a real Patroni cluster, under pgbench and through a failover on each side.

use crate::hosts::{Hosts, Layout, package};
use crate::support::{HEALTHY_WITHIN, invite, invite_witness};
use std::collections::BTreeSet;
use std::path::Path;

const MEMBERS: [&str; 2] = ["node1", "node2"];
const SERVERS: &str = "host=10.0.0.1,10.0.0.2,10.0.0.4,10.0.0.5 target_session_attrs=read-write";

fn until(hosts: &Hosts, host: &str, script: &str) {
    hosts.await_run(host, script, script, HEALTHY_WITHIN);
}

/// Returns the numbers that the writer has committed, each with its time.
fn acknowledged(hosts: &Hosts) -> Vec<(String, f64)> {
    let lines = hosts.run("app", "grep -v error written");
    let commit =
        |line: &str| Some((line.split(' ').next()?.to_owned(), line.split(' ').nth(1)?.parse().ok()?));
    lines.lines().filter_map(commit).collect()
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_cluster_moves_in_from_patroni() {
    let dir = tempfile::tempdir().unwrap();
    let (deb, rpm) = (package(dir.path(), None), Layout::Rpm.package(dir.path(), None));
    let debian = ["witness1", "node4", "node5", "app"].map(|host| (host, Layout::Debian, &*deb));
    let mut hosts =
        Hosts::boot_layouts(&[&MEMBERS.map(|host| (host, Layout::Rpm, &*rpm))[..], &debian].concat());
    let url = "http://10.0.0.20:2379";
    hosts.run(
        "app",
        &format!(
            "systemd-run etcd --data-dir /root/etcd --listen-client-urls {url} --advertise-client-urls {url}"
        ),
    );
    for host in ["node4", "node5"] {
        hosts.run_file(host, "patroni", "plain");
        // As in Patroni's own unit, a stop lets the WAL senders finish.
        hosts.run(host, "sed -i s/control-group/process/ /etc/systemd/system/patroni.service; systemctl daemon-reload; systemctl start patroni");
        until(&hosts, "app", "curl -sf 10.0.0.4:8008/primary");
    }
    hosts.run_on_each(&MEMBERS, "rpm --install pgfo-*.rpm");
    hosts.run("witness1", "apt install ./pgfo_*.deb");
    hosts.run(
        "node1",
        "echo 'host all postgres 10.0.0.20/32 scram-sha-256' >> /var/lib/pgsql/15/data/pg_hba.conf",
    );
    hosts.run("node1", "pgfo init --address 10.0.0.1 --yes");
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "");
    until(&hosts, "node1", "pgfo status");

    until(&hosts, "app", "curl -sf 10.0.0.5:8008/quorum");
    hosts.run("app", "export PGPASSWORD=TOPSECRET PGHOST=10.0.0.4 PGUSER=postgres; pgbench -iq -s 10; psql -c 'CREATE TABLE numbers (n int)'");
    let bench = format!("pgbench -n -R 50 -T 3600 '{SERVERS} user=postgres connect_timeout=2'");
    hosts.run("app", &format!("systemd-run -E PGPASSWORD=TOPSECRET -p Restart=always -p RestartSec=1 -p StartLimitIntervalSec=0 {bench}"));
    hosts.copy(
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hosts/writer.py")),
        "app",
        "/root/writer.py",
    );
    let writer = format!("/var/cache/pgfo/patroni/bin/python /root/writer.py '{SERVERS}'");
    hosts.run("app", &format!("sed -i 's/else 0.5/else 0.05/' writer.py; systemd-run -p StandardOutput=append:/root/written {writer}"));
    println!(
        "{}",
        hosts.run("node1", "PGPASSWORD=TOPSECRET pgfo follow 'host=10.0.0.4,10.0.0.5 user=replicator' --yes")
    );

    hosts.run("node4", "systemctl stop patroni");
    until(&hosts, "app", "curl -sf 10.0.0.5:8008/primary");
    until(&hosts, "node1", "pgfo follow --dry-run | grep 'node1 streams from 10.0.0.5'");
    hosts.kill("node1");
    until(&hosts, "node2", "pgfo follow --dry-run | grep 'node2 streams from 10.0.0.5'");
    hosts.boot_one("node1");
    until(&hosts, "node2", "pgfo follow --dry-run | grep -E 'streams from node[12]'");

    hosts.run(
        "node2",
        "systemd-run -u release -r -p StandardOutput=append:/root/released pgfo release --wait 5m --yes",
    );
    until(&hosts, "node2", "grep waiting released");
    let count = acknowledged(&hosts).len();
    until(&hosts, "app", &format!("test $(grep -vc error written) -gt {}", count + 20));
    hosts.run("node5", "systemctl stop patroni");
    until(&hosts, "node2", "test $(systemctl show -P MainPID release) = 0");
    println!("{}", hosts.run("node2", "cat released; systemctl is-active release"));
    hosts.await_run("node2", "healthy after the release", "pgfo status", std::time::Duration::from_secs(30));
    let longest_gap = |from: usize| {
        acknowledged(&hosts)[from..].windows(2).map(|pair| pair[1].1 - pair[0].1).fold(0.0, f64::max)
    };
    println!("the write outage of the release was {:.2} s", longest_gap(count + 10));

    hosts.kill("node2");
    until(&hosts, "node1", "pgfo status | grep 'primary node1'");
    let committed = acknowledged(&hosts);
    let rows = hosts.sql("node1", "SELECT n FROM numbers").unwrap();
    let rows: BTreeSet<&str> = rows.lines().collect();
    assert_eq!(committed.iter().find(|(number, _)| !rows.contains(&**number)), None);
    println!("{}", hosts.run("node1", "pgfo explain | head -n 2"));
}
