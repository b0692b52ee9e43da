//! One short run of each command that replaces credentials or takes pgfo off a host. The commands share one cluster.

use crate::hosts::{Hosts, package};
use crate::quick_start::MADE;
use crate::support::{CONFIG, HEALTHY_WITHIN, invite, invite_witness, postmaster, refused};

const DATA: [&str; 2] = ["node1", "node2"];
const READS_ANY_FILE: &str = "select pg_read_binary_file('/etc/hostname')";

/// Returns a command that runs a statement on node1 as `role`, with the password in `file`.
fn logged_in(role: &str, file: &str, statement: &str) -> String {
    format!("PGPASSFILE={file} psql -XAtw -h 10.0.0.1 -U {role} postgres -c \"{statement}\"")
}

fn await_healthy(hosts: &Hosts, after: &str) {
    for host in MADE {
        hosts.await_run(host, &format!("healthy after {after}"), "pgfo status", HEALTHY_WITHIN);
    }
}

/// Sets up a cluster as release 0.2 did: all members share one role, which may log in from anywhere and read any file.
fn set_up(hosts: &Hosts) {
    hosts.run_on_each(&MADE, "dpkg -i pgfo_*.deb");
    hosts.run("node1", "pgfo init --address 10.0.0.1 --replication quorum --timing tolerant --yes");
    hosts.run(
        "node1",
        &format!(
            "sed -i '/^.access.$/,/^networks/d' {CONFIG}; systemctl restart pgfo
             sed -i '/pgfo.* reject$/d; s|pgfo,+pgfo_witnesses *10.0.0.0/24|pgfo all|' /etc/postgresql/15/main/pg_hba.conf"
        ),
    );
    hosts.await_run(
        "node1",
        "the primary with a shared role",
        "pgfo status --json | jq -e '.primary == \"node1\" and .paused == null'",
        HEALTHY_WITHIN,
    );
    hosts.sql("node1", "grant pg_read_server_files to pgfo; select pg_reload_conf()").unwrap();
    hosts.sql("node1", "create table kept as select generate_series(1, 1000)").unwrap();
    invite(hosts, "node2", "");
    invite_witness(hosts, "--keep-wal");
    await_healthy(hosts, "the setup");
}

fn harden(hosts: &Hosts) {
    hosts.run("witness1", "install -m 600 /etc/pgfo/pgpass shared");
    hosts.run("witness1", &logged_in("pgfo", "shared", READS_ANY_FILE));
    hosts.run("node2", "pgfo harden --yes --json | jq -e .changed");
    hosts.run("node1", "pgfo harden --yes --json | jq -e '.changed == false'");
    refused(hosts, "witness1", &logged_in("pgfo", "shared", "select"), 2, "password authentication failed");
    refused(hosts, "node2", &logged_in("pgfo", "/etc/pgfo/pgpass", READS_ANY_FILE), 1, "ERROR");
    hosts.run("witness1", &logged_in("pgfo_w_witness1", "/etc/pgfo/pgpass", "select"));
    for host in DATA {
        let anywhere = "select count(*) from pg_hba_file_rules where 'pgfo' = any(user_name) and address = 'all' \
                        and auth_method <> 'reject'";
        assert_eq!(hosts.sql(host, anywhere).as_deref(), Some("0"), "{host}");
    }
}

fn rotate_password(hosts: &Hosts) {
    hosts.run_on_each(&MADE, "install -m 600 /etc/pgfo/pgpass former");
    hosts.run("node2", "pgfo rotate password");
    for (host, role) in MADE.into_iter().zip(["pgfo", "pgfo", "pgfo_w_witness1"]) {
        refused(hosts, host, &logged_in(role, "former", "select"), 2, "password authentication failed");
        hosts.run(host, &logged_in(role, "/etc/pgfo/pgpass", "select"));
    }
}

/// Runs a command on node1, and returns for each member whether its key has changed.
fn replaces_keys(hosts: &Hosts, command: &str) -> Vec<bool> {
    let keys = || hosts.run("node1", "pgfo member list --json | jq -r '.members[].key'");
    let before = keys();
    hosts.run("node1", command);
    keys().lines().zip(before.lines()).map(|(now, before)| now != before).collect()
}

fn rotate_certificate(hosts: &Hosts) {
    assert_eq!(replaces_keys(hosts, "pgfo rotate certificate node2"), [false, true, false]);
}

fn rotate_authority(hosts: &Hosts) {
    let before = hosts.run("node1", "cat /etc/pgfo/authority/ca.crt");
    assert_eq!(replaces_keys(hosts, "pgfo rotate authority"), [true; 3]);
    let authority = hosts.run("node1", "cat /etc/pgfo/authority/ca.crt");
    assert_ne!(authority, before);
    for host in MADE {
        assert_eq!(hosts.run(host, "cat /etc/pgfo/tls/ca.crt"), authority, "{host}");
    }
}

fn remove_and_undo(hosts: &Hosts) {
    refused(hosts, "witness1", "pgfo init --undo --yes", 5, "pgfo member remove witness1");
    hosts.run("node1", "pgfo member remove witness1");
    hosts.await_run("witness1", "undone", "pgfo init --undo --yes", HEALTHY_WITHIN);
    hosts.run("witness1", "test -z \"$(find /etc/pgfo -name pgpass -o -name '*.key' -o -name pgfo.toml)\"");
    let has_no_role =
        format!("{} -XAtc \"select to_regrole('pgfo_w_witness1') is null\" | grep -x t", hosts.psql("node1"));
    hosts.await_run("node1", "without the witness's role", &has_no_role, HEALTHY_WITHIN);
}

fn leave(hosts: &Hosts) {
    hosts.run("node2", "pgfo leave --yes --json | jq -e .changed");
    let left = "select count(*) || current_setting('synchronous_standby_names') from pg_replication_slots";
    for host in DATA {
        let is_gone = format!("! systemctl is-active pgfo pgfo-guard && test ! -e {CONFIG}");
        hosts.await_run(host, "without pgfo", &is_gone, HEALTHY_WITHIN);
        assert_eq!(hosts.sql(host, left).as_deref(), Some("0"), "{host}");
    }
    hosts.sql("node1", "insert into kept values (0)").unwrap();
    let has_rows = format!("{} -XAtc 'select count(*) from kept' | grep -x 1001", hosts.psql("node2"));
    hosts.await_run("node2", "replicating", &has_rows, HEALTHY_WITHIN);
}

#[test]
fn credentials_are_restricted_and_replaced_and_pgfo_leaves_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let hosts = Hosts::boot(&MADE, &package(dir.path(), None));
    set_up(&hosts);
    let postmasters = || DATA.map(|host| postmaster(&hosts, host));
    let before = postmasters();

    harden(&hosts);
    rotate_password(&hosts);
    rotate_certificate(&hosts);
    rotate_authority(&hosts);
    // A new process has only the files that the commands have written.
    hosts.run("witness1", "systemctl restart pgfo");
    await_healthy(&hosts, "the rotations");
    remove_and_undo(&hosts);
    leave(&hosts);
    assert_eq!(postmasters(), before);
}
