//! A passive site whose host has another layout than the active site's.

use crate::hosts::{Hosts, Layout};
use crate::quick_start::MADE;
use crate::support::{HEALTHY_WITHIN, invite, invite_witness};

#[test]
#[ignore = "takes minutes: run `make test-long`"]
fn a_site_with_the_rpm_layout_takes_over_with_the_archived_commits() {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|layout| layout.package(dir.path(), None));
    let mut hosts = Hosts::boot_layouts(&[
        ("node1", Layout::Debian, &deb),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
    ]);
    hosts.run_on_each(&MADE, "dpkg -i pgfo_*.deb || rpm -U pgfo-*.rpm");
    hosts.run_on_each(&["node1", "node2"], "install -d -o postgres /srv/archive");
    hosts.run(
        "node1",
        r#"printf '%s\n' archive_mode=on "archive_command='cp %p /srv/archive/%f'" > /etc/postgresql/15/main/conf.d/archive.conf
           systemctl restart postgresql@15-main
           pgfo init --address 10.0.0.1 --location a --replication asynchronous --yes"#,
    );
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "--location a --votes-only");
    hosts.run("node1", "pgfo member set node2 location=b; pgfo location passive b --yes");
    let is_passive =
        "{ pgfo status --json || true; } | jq -e '.members[] | select(.name == \"node2\") | .passive'";
    hosts.await_run("node2", "passive", is_passive, HEALTHY_WITHIN);

    hosts.cut("node2");
    hosts.sql("node1", "CREATE TABLE late AS SELECT 1").unwrap();
    let segment =
        format!("/srv/archive/{}", hosts.sql("node1", "SELECT pg_walfile_name(pg_switch_wal())").unwrap());
    hosts.await_run("node1", "archived", &format!("test $(stat -c %s {segment}) = 16777216"), HEALTHY_WITHIN);
    let packed = dir.path().join("segment");
    std::fs::write(&packed, hosts.run("node1", &format!("gzip < {segment} | base64"))).unwrap();
    hosts.copy(&packed, "node2", "/root/segment");
    hosts.run("node2", &format!("base64 -d /root/segment | gunzip > {segment}; chown postgres {segment}"));
    ["node1", "witness1"].iter().for_each(|host| hosts.kill(host));
    hosts.join("node2");
    hosts.await_run("node2", "ready to take over", "pgfo location takeover b --dry-run", HEALTHY_WITHIN);
    hosts.run("node2", "pgfo location takeover b --yes");
    assert_eq!(hosts.sql("node2", "TABLE late").as_deref(), Some("1"));

    ["node1", "witness1"].iter().for_each(|host| hosts.boot_one(host));
    hosts.await_run("node2", "rejoined", "pgfo location rejoin a --yes", HEALTHY_WITHIN);
    hosts.sql("node2", "CREATE TABLE in_b ()").unwrap();
    hosts.await_run(
        "node1",
        "a standby",
        &format!("{} -c 'TABLE in_b'", hosts.psql("node1")),
        HEALTHY_WITHIN,
    );
    crate::contents::assert_same_contents(&hosts, &["node1", "node2"]);
}
