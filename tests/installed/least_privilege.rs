//! A production cluster from few commands: its privileges, its cluster-wide settings, a broken file, and how pgfo leaves it.

use crate::hosts::{Hosts, Layout};
use crate::quick_start::MADE;
use crate::support::{CONFIG, HEALTHY_WITHIN, invite, invite_witness, postmaster, refused};

const AS_MEMBER: &str = "PGPASSFILE=/root/pgpass psql -XAtw -h 10.0.0.1 -U pgfo postgres";

fn await_healthy(hosts: &Hosts) {
    for host in MADE {
        hosts.await_run(host, "healthy", "pgfo status", HEALTHY_WITHIN);
    }
}

/// Asserts what the roles may do on the primary node1. node4 stands for a host outside the members' network.
pub(crate) fn assert_least_privilege(hosts: &Hosts) {
    let passwords = hosts.run("node1", "cat /etc/pgfo/pgpass");
    hosts.run("node4", &format!("umask 077; echo '{passwords}' > pgpass; {AS_MEMBER} -c ''"));
    for statement in [
        "select pg_read_binary_file('/etc/pgfo/tls/node1.key')",
        "alter system set restore_command = 'id'",
        "select pg_reload_conf()",
    ] {
        assert!(
            !hosts.try_run("node4", &format!("{AS_MEMBER} -c \"{statement}\"")).status.success(),
            "{statement}"
        );
    }
    hosts.run("node1", "ip route replace 10.0.1.0/24 dev eth0");
    hosts.run("node4", "ip address add 10.0.1.4/32 dev eth0; ip route add 10.0.0.1/32 dev eth0 src 10.0.1.4");
    refused(hosts, "node4", &format!("{AS_MEMBER} -c ''"), 2, "pg_hba.conf rejects connection");
    hosts.run("node4", "ip address del 10.0.1.4/32 dev eth0");

    hosts.run("node4", &format!("{AS_MEMBER} -c 'select pg_sleep(600)' >/dev/null 2>&1 &"));
    let narrowed = "pgfo set access.networks=10.0.0.0/30 --dry-run 2>&1 | grep 'run `pgfo set access.networks=10.0.0.0/30,10.0.0.4/32`'";
    hosts.await_run("node1", "kept from locking out a client", narrowed, HEALTHY_WITHIN);
    hosts.run("node1", "pgfo set access.networks=10.0.0.0/30,10.0.0.4/32 --dry-run");
    hosts
        .sql("node1", "select pg_terminate_backend(pid) from pg_stat_activity where client_addr = '10.0.0.4'")
        .unwrap();

    let password = passwords.lines().find_map(|line| line.split_once(":pgfo:")).unwrap().1;
    hosts.run("witness1", &format!("! grep -r {password} /etc/pgfo /var/lib/pgfo"));
    let as_witness = "install -m 600 /etc/pgfo/pgpass own; PGPASSFILE=own psql -XAtw -h 10.0.0.1 -U pgfo_w_witness1 postgres -c";
    hosts.run("witness1", &format!("{as_witness} ''"));
    for statement in ["select pg_ls_dir('.')", "select * from pg_hba_file_rules", "show primary_conninfo"] {
        refused(hosts, "witness1", &format!("{as_witness} \"{statement}\""), 1, "ERROR");
    }
    for command in [
        "set failover.lag_max=1MB",
        "member remove node2",
        "rotate password",
        "config set work_mem=9MB",
        "timing fast",
        "switchover",
        "restart node2",
    ] {
        refused(hosts, "witness1", &format!("pgfo {command}"), 5, "data member");
    }
}

/// The user postgres chooses the working directory of its processes, and owns the overrides.
fn check_root_is_not_misled(hosts: &Hosts) {
    let impostor = r#"install -d -o postgres /srv/bin; install /bin/sleep /srv/bin/postgres
        printf '#!/bin/sh\nid -u >> /tmp/ran\n' > /srv/bin/psql; chmod 755 /srv/bin/psql; cd /tmp
        runuser -u postgres -- sh -c 'printf "%s\nx\n0\n5431\n/tmp\n" $$ > postmaster.pid; exec /srv/bin/postgres 60' >/dev/null 2>&1 &"#;
    hosts.run("node1", impostor);
    hosts.await_run(
        "node1",
        "running the impostor",
        "test /proc/$(head -1 /tmp/postmaster.pid)/exe -ef /srv/bin/postgres",
        HEALTHY_WITHIN,
    );
    assert!(
        !hosts
            .try_run("node1", "pgfo init --address 10.0.0.1 --data-directory /tmp --dry-run")
            .status
            .success()
    );
    hosts.run("node1", "test ! -e /tmp/ran; kill $(head -1 /tmp/postmaster.pid)");

    hosts.run("node1", r#"pgfo set 'pooler=[{address="10.0.0.4:6432", config_file="/root/%a"}]'"#);
    refused(hosts, "node1", "pgfo pgbouncer", 5, "outside the directory of --ini");
    hosts.run("node1", "pgfo set --reset pooler");
    await_healthy(hosts);
}

fn check_http_user(hosts: &Hosts) {
    assert_eq!(hosts.run("node1", "ps -o user:16= -p $(systemctl show -P MainPID pgfo-http)"), "pgfo-http");
    for script in
        ["cat /etc/pgfo/tls/node1.key", "cat /etc/pgfo/pgpass", "pgfo pause", "psql -w -U postgres -c select"]
    {
        assert!(
            !hosts.try_run("node1", &format!("runuser -u pgfo-http -- {script}")).status.success(),
            "{script}"
        );
    }
    hosts.run(
        "node4",
        "curl -sf 10.0.0.1:8008/status | jq -e '.primary == \"node1\"'; curl -sf 10.0.0.9:8008/metrics",
    );
}

/// A member that is down gets the password, and one that joins later gets the settings.
fn check_settings(hosts: &mut Hosts) {
    let set = "pgfo set failover.lag_max=7MB 'hooks.follow=/bin/true followed' --json";
    hosts.run("node1", &format!("{set} --dry-run | jq -e '.would_change and (.changed | not)'"));
    hosts.run("node1", &format!("{set} | jq -e .changed; {set} | jq -e '.changed == false'"));
    hosts.run("node2", "pgfo postgres stop; ! systemctl is-active postgresql-15");
    hosts.kill("node2");
    hosts.run("node1", "pgfo rotate password");
    hosts.boot_one("node2");
    await_healthy(hosts);
    let has_settings = "pgfo daemon --check > shown; grep 'lag_max = \"7MB\"' shown; grep '^follow = ' shown";
    hosts.await_run("node2", "given the settings", has_settings, HEALTHY_WITHIN);
    hosts.run("witness1", "! grep -r followed /var/lib/pgfo/*.json");

    hosts.run("node1", "echo x > /etc/hook.secret; pgfo set hooks.fence='/bin/cat /etc/hook.secret' --dry-run 2>&1 | grep node2");
    hosts.run("node4", "dpkg -i pgfo_*.deb");
    invite(hosts, "node4", "");
    hosts.run("node4", has_settings);
    hosts.run("node1", "pgfo member remove node4");
    hosts.await_run("node4", "undone", "pgfo init --undo --yes", HEALTHY_WITHIN);
    hosts.run(
        "node4",
        "systemctl restart postgresql@15-main; pg_isready -h 10.0.0.4; systemctl stop postgresql@15-main",
    );
    await_healthy(hosts);
}

fn check_broken_file(hosts: &mut Hosts) {
    hosts.run("node2", &format!("echo '[typo' >> {CONFIG}"));
    hosts.kill("node2");
    hosts.boot_one("node2");
    let streams = "pgfo status --json | jq -e '.members[1].state == \"streaming\" and any(.faults[]; .kind == \"reload-refused\")'";
    hosts.await_run("node2", "running with a broken file", streams, HEALTHY_WITHIN);
    let is_refused = "pgfo leave --dry-run --end-routing 2>&1 | grep 'pgfo.toml is invalid'";
    hosts.await_run("node1", "kept from leaving", is_refused, HEALTHY_WITHIN);
    hosts.run("node2", &format!("sed -i '$d' {CONFIG}; systemctl reload pgfo"));
    await_healthy(hosts);
}

/// A former primary whose unit has lost the guard stays read-only, whichever command the operator tries.
fn check_former_primary(hosts: &mut Hosts) {
    let (unit, units) = ("postgresql@15-main", "pgfo pgfo-guard postgresql");
    let drop_in = format!("/etc/systemd/system/{unit}.service.d/zz.conf");
    hosts.run(
        "node1",
        &format!("systemctl disable {units} {unit}; printf '[Service]\\nExecStartPre=\\n' > {drop_in}; sync"),
    );
    hosts.run("node1", "echo manual > /etc/postgresql/15/main/start.conf");
    hosts.kill("node1");
    hosts.await_run(
        "node2",
        "the primary",
        "pgfo status --json | jq -e '.primary == \"node2\"'",
        HEALTHY_WITHIN,
    );
    hosts.boot_one("node1");
    refused(hosts, "node1", "pgfo leave --this-host --yes", 5, "start pgfo and PostgreSQL");
    hosts.run("node1", "pgfo postgres start");
    assert_eq!(hosts.sql("node1", "select pg_is_in_recovery()").as_deref(), Some("t"));
    hosts.run(
        "node1",
        &format!("pgfo postgres stop; rm {drop_in}; echo auto > /etc/postgresql/15/main/start.conf"),
    );
    hosts.run(
        "node1",
        &format!("systemctl daemon-reload; systemctl enable postgresql pgfo; systemctl start pgfo {unit}"),
    );
    await_healthy(hosts);
    hosts.run("node1", "pgfo switchover --to node1");
    await_healthy(hosts);
}

fn check_leave(hosts: &mut Hosts) {
    refused(hosts, "node2", "pgfo leave --yes", 5, "--end-routing");
    refused(hosts, "witness1", "pgfo leave --this-host --dry-run", 6, "has not left the primary node1");
    let before = ["node1", "node2"].map(|host| postmaster(hosts, host));
    hosts.run("node2", "pgfo leave --yes --end-routing --json | jq -e .changed");
    assert_eq!(["node1", "node2"].map(|host| postmaster(hosts, host)), before);
    hosts.run("node1", "dpkg --purge pgfo 2>&1 | tee said; ! grep 'pgfo: warning' said");
    hosts.run("node2", "rpm -e pgfo");
    for host in ["node1", "node2"] {
        hosts.kill(host);
        hosts.boot_one(host);
        hosts.await_run(
            "node4",
            "listening",
            &format!("pg_isready -h {}", host.replace("node", "10.0.0.")),
            HEALTHY_WITHIN,
        );
        let left = "select slot_name::text from pg_replication_slots union select nullif(current_setting('synchronous_standby_names'), '')";
        assert_eq!(hosts.sql(host, left).as_deref(), Some(""));
    }
    hosts.sql("node1", "create table after_pgfo ()").unwrap();
    hosts.await_run(
        "node2",
        "replicating",
        &format!("{} -c 'table after_pgfo'", hosts.psql("node2")),
        HEALTHY_WITHIN,
    );
}

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn six_commands_build_a_production_cluster_and_one_takes_pgfo_out() {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|layout| layout.package(dir.path(), None));
    let mut hosts = Hosts::boot_layouts(&[
        ("node1", Layout::Debian, &deb),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
        ("node4", Layout::Debian, &deb),
    ]);
    for host in MADE {
        hosts.run(host, "dpkg -i pgfo_*.deb || rpm -U pgfo-*.rpm");
    }
    // Root must not write through a link that the user postgres has made.
    let init = "pgfo init --address 10.0.0.1 --replication quorum --accept-changes --yes";
    hosts.run(
        "node1",
        "cd /etc/postgresql/15/main; install -m 644 pg_hba.conf /etc/victim; mv pg_hba.conf real; runuser -u postgres -- ln -s /etc/victim pg_hba.conf",
    );
    assert!(!hosts.try_run("node1", init).status.success());
    hosts.run("node1", "cd /etc/postgresql/15/main; cmp real /etc/victim; mv real pg_hba.conf");

    hosts.run("node1", init);
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "--keep-wal");
    hosts.run(
        "node1",
        "pgfo set vip.address=10.0.0.100/24 http.listen=0.0.0.0:8008 hooks.incident=/usr/bin/logger",
    );
    await_healthy(&hosts);
    hosts.await_run("node4", "served at the address", "pg_isready -h 10.0.0.100", HEALTHY_WITHIN);

    assert_least_privilege(&hosts);
    check_root_is_not_misled(&hosts);
    check_http_user(&hosts);
    refused(&hosts, "node1", "pgfo set access.wal_witnesses=witnes1", 5, "witness1 keeps WAL");
    refused(&hosts, "node1", "pgfo set http.listen=10.0.0.1:8008", 5, "set http.listen=8008");
    hosts.run("node1", "pgfo set vip.address= --dry-run 2>&1 | grep 'no longer connect to 10.0.0.100'");
    hosts.run("witness1", "pgfo pause && pgfo resume");
    hosts.run(
        "node1",
        "journalctl --sync; journalctl -u pgfo | grep 'asks for a change.*pause.*caller: witness1'",
    );
    check_settings(&mut hosts);
    check_broken_file(&mut hosts);
    check_former_primary(&mut hosts);
    check_leave(&mut hosts);
}
