//! The package of an earlier release is upgraded. `make upgrade-test` runs these tests.

use crate::hosts::{self, Hosts, Layout};
use crate::least_privilege::assert_least_privilege;
use crate::quick_start::MADE;
use crate::support::{HEALTHY_WITHIN, carry, invite, invite_witness, upgrade};
use std::path::PathBuf;

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn an_upgraded_cluster_changes_to_quorum_commit_and_keeps_its_least_privileges() {
    let (dir, old) = (tempfile::tempdir().unwrap(), std::env::var("PGFO_OLD_PACKAGE").unwrap());
    let hosts = Hosts::boot(&["node1", "node2", "witness1", "node4"], old.as_ref());
    for host in MADE {
        hosts.run(host, "dpkg -i pgfo_*.deb");
    }
    hosts.run("node1", "pgfo init --cluster main --address 10.0.0.1 --yes");
    invite(&hosts, "node2", "");
    hosts.run("node1", "pgfo invite witness1 --address 10.0.0.9 --witness > witness1.invite");
    carry(&hosts, "node1", "witness1");
    hosts.run("witness1", "pgfo join witness1.invite");
    upgrade(&hosts, "node2", dir.path());
    upgrade(&hosts, "node1", dir.path());
    hosts.copy(&hosts::package(dir.path(), Some("99")), "witness1", "/root/newer.deb");
    hosts.run("witness1", "dpkg -i newer.deb");
    // No mode was chosen, so the cluster changes to quorum commit. Its witness still holds no data.
    let has_copies = "pgfo status --json | jq .replication.copies | grep -x 2 && pgfo status";
    hosts.await_run("node1", "healthy with quorum commit", has_copies, HEALTHY_WITHIN);
    hosts.run("witness1", "test ! -e /var/lib/pgfo/main/wal");
    let nice = hosts.run("node1", "ps -o ni= -p $(systemctl show --value -p MainPID pgfo)");
    assert_eq!(nice.trim(), "-10");
    assert_least_privilege(&hosts);
    // An open transaction of the witness's role does not hold up the change of its password.
    let holding = "PGPASSFILE=own psql -h 10.0.0.1 -U pgfo_w_witness1 postgres -c \"begin; alter role current_user password 'x'; select pg_sleep(600)\"";
    hosts.run("witness1", &format!("{holding} >/dev/null 2>&1 &"));
    let holds =
        format!("{} -XAtc 'select wait_event from pg_stat_activity' | grep PgSleep", hosts.psql("node1"));
    hosts.await_run("node1", "locked by the witness", &holds, HEALTHY_WITHIN);
    hosts.run("node1", "pgfo rotate password");
    hosts.await_run("witness1", "healthy", "pgfo status", HEALTHY_WITHIN);
    hosts.run("node1", "pgfo switchover");
    hosts.await_run("witness1", "healthy", "pgfo status", HEALTHY_WITHIN);
}

#[test]
#[ignore = "needs an earlier release: run `make upgrade-test`"]
fn both_packages_are_upgraded_while_clients_write() {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] =
        ["PGFO_OLD_PACKAGE", "PGFO_OLD_RPM"].map(|name| PathBuf::from(std::env::var(name).unwrap()));
    let mut hosts = Hosts::boot_layouts(&[
        ("node1", Layout::Debian, &deb),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
    ]);
    let install = |hosts: &Hosts, host, name: &str| match hosts.layout(host) {
        Layout::Debian => hosts.run(host, &format!("dpkg -i {name}")),
        Layout::Rpm => hosts.run(host, &format!("rpm -U {name}")),
    };
    MADE.into_iter().for_each(|host| drop(install(&hosts, host, "pgfo[-_]*")));
    hosts.run("node1", "pgfo init --cluster main --address 10.0.0.1 --replication quorum --yes");
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "--keep-wal");
    hosts.await_run("node1", "healthy", "pgfo status", HEALTHY_WITHIN);

    // pgbench never reconnects, so it ends if one of its sessions is lost.
    hosts.run("node1", "runuser -u postgres -- pgbench -iq; setsid -f runuser -u postgres -- pgbench -c 4 -R 200 -T 900 >load 2>&1");
    for host in MADE.into_iter().rev() {
        hosts.copy(&hosts.layout(host).package(dir.path(), None), host, "/root/newer");
        install(&hosts, host, "newer");
        let upgraded =
            "test /proc/$(systemctl show --value -p MainPID pgfo)/exe -ef /usr/bin/pgfo && pgfo status";
        hosts.await_run(host, "upgraded", upgraded, HEALTHY_WITHIN);
        hosts.await_run("node1", "healthy", "pgfo status", HEALTHY_WITHIN);
        assert!(hosts.run(host, "pgfo --version").contains(env!("CARGO_PKG_VERSION")));
    }
    hosts.await_run(
        "node1",
        "demanding the proof",
        "grep node2 /var/lib/pgfo/main.protected.json",
        HEALTHY_WITHIN,
    );
    crate::encryption::await_protected(&hosts, "node1", "node2");
    // The hosts take a second cluster.
    hosts.run(
        "node1",
        "pg_createcluster --start 15 b -- --no-sync; pgfo init --cluster b --address 10.0.0.1 --yes",
    );
    for (host, invitation, options) in [
        ("node2", "10.0.0.2", "--data-directory /var/lib/pgsql/15/b"),
        ("witness1", "10.0.0.9 --witness", ""),
    ] {
        hosts.run("node1", &format!("pgfo invite {host} --cluster b --address {invitation} > {host}.invite"));
        carry(&hosts, "node1", host);
        hosts.run(host, &format!("pgfo join {host}.invite {options}"));
    }
    hosts.await_run("node2", "healthy", "pgfo status --all-clusters", HEALTHY_WITHIN);
    let sessions =
        hosts.sql("node1", "select count(*) from pg_stat_activity where application_name = 'pgbench'");
    assert_eq!(sessions.as_deref(), Some("4"), "{}", hosts.run("node1", "cat load"));
    let rows = |hosts: &Hosts, host| {
        hosts.sql(host, "select count(*) from pgbench_history").unwrap().parse::<u64>().unwrap()
    };
    let committed = rows(&hosts, "node1");
    hosts.kill("node1");
    hosts.await_run(
        "node2",
        "writable",
        &format!("{} -c 'create table if not exists later ()'", hosts.psql("node2")),
        HEALTHY_WITHIN,
    );
    assert!(committed > 0 && rows(&hosts, "node2") >= committed);
}
