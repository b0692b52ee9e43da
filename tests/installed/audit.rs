//! pgfo beside pgaudit, with the steps of `docs/security.md`.

use crate::hosts::{Hosts, Layout};
use crate::quick_start::MADE;
use crate::support::{CONFIG, HEALTHY_WITHIN, invite, invite_witness};

const LOG: &str = "/var/log/postgresql/postgresql-15-main.log";
const SETTINGS: &str = "shared_preload_libraries=pgaudit pgaudit.log=all pgaudit.log_parameter=on log_connections=on \
    log_disconnections=on log_statement=ddl";
const EXEMPTION: &str = "SET pgaudit.log = 'ddl,role,write'";
const OPTIONS: &str = "options='-c pgaudit.log=ddl,role,write'";

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn the_audit_log_has_no_verifier_and_stays_small_with_the_documented_exemption() {
    let guide = include_str!("../../docs/security.md");
    assert!(guide.contains(EXEMPTION) && guide.contains(OPTIONS));
    let dir = tempfile::tempdir().unwrap();
    let deb = Layout::Debian.package(dir.path(), None);
    let hosts = Hosts::boot_layouts(&MADE.map(|host| (host, Layout::Debian, deb.as_path())));
    let await_healthy = |host| hosts.await_run(host, "healthy", "pgfo status", HEALTHY_WITHIN);
    hosts.run_on_each(&MADE, "dpkg -i pgfo_*.deb");
    hosts.run(
        "node1",
        &format!("printf '%s\\n' {SETTINGS} > /etc/postgresql/15/main/conf.d/audit.conf; systemctl restart postgresql@15-main"),
    );
    hosts.sql("node1", "CREATE EXTENSION pgaudit").unwrap();
    hosts.run("node1", "pgfo init --address 10.0.0.1 --replication quorum --yes");
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "--keep-wal");
    await_healthy("node1");
    hosts.run("node1", "pgfo rotate password");
    hosts.run(
        "node1",
        &format!("grep -q 'AUDIT.*ALTER ROLE.*REDACTED' {LOG} && ! grep 'SCRAM-SHA-256[$][0-9]' {LOG}"),
    );

    hosts
        .sql("node1", &format!("ALTER ROLE pgfo {EXEMPTION}; ALTER ROLE pgfo_w_witness1 {EXEMPTION}"))
        .unwrap();
    let add = format!(r#"sed -i "/^.postgres.$/,/^conninfo/s/^conninfo = ./&{OPTIONS} /" {CONFIG}"#);
    for host in MADE {
        hosts.run(host, &format!("{add}; systemctl restart pgfo"));
        await_healthy(host);
    }
    let minute = hosts.run("node1", &format!("truncate -s 0 {LOG}; sleep 60; cat {LOG}"));
    let megabytes = minute.len() * 1440 / 1_000_000;
    println!("an idle primary logs {megabytes} MB a day");
    assert!(megabytes < 50, "{minute}");
    hosts.run(
        "node2",
        &format!("truncate -s 0 {LOG}; pgfo switchover --to node2; grep -q 'AUDIT.*ALTER SYSTEM' {LOG}"),
    );
}
