//! The commands of docs/backups.md, word for word.

use crate::hosts::{Hosts, package};
use crate::support::{HEALTHY_WITHIN, invite, invite_witness};

const GUIDE: &str = include_str!("../../docs/backups.md");
const DATA: [&str; 2] = ["node1", "node2"];

fn primary(hosts: &Hosts) -> &'static str {
    let leads = |host: &&str| hosts.sql(host, "select pg_is_in_recovery()").as_deref() == Some("f");
    DATA.into_iter().find(leads).unwrap()
}

fn other(host: &str) -> &'static str {
    DATA[usize::from(host == DATA[0])]
}

/// Runs the steps of one section. The roles are those at its beginning.
fn follow(hosts: &Hosts, heading: &str, variables: &str) {
    let section = GUIDE.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let primary = primary(hosts);
    for step in section.split("\n**On ").skip(1) {
        let on = match step.split_once("**").unwrap().0 {
            "node1 and node2" => DATA.to_vec(),
            "the primary" => vec![primary],
            "the standby" => vec![other(primary)],
            named => vec![named],
        };
        let block = step.split_once("\n```sh\n").unwrap().1.split_once("\n```").unwrap().0;
        for host in on {
            println!("{host}: {}", hosts.run(host, &format!("{variables}\n{block}")));
        }
    }
}

fn await_healthy(hosts: &Hosts, after: &str) {
    for host in DATA {
        hosts.await_run(host, &format!("healthy after {after}"), "pgfo status", HEALTHY_WITHIN);
    }
}

fn backups(hosts: &Hosts, host: &str) -> String {
    hosts.run(host, "runuser -u postgres -- pgbackrest info --output=json | jq '.[0].backup | length'")
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_guide_leads_from_the_first_backup_to_a_point_in_time_restore() {
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = Hosts::boot(&["node1", "node2", "witness1"], &package(dir.path(), None));
    for host in ["node1", "node2", "witness1"] {
        hosts.run(host, "apt install ./pgfo_*.deb; ln -s /srv/shared /mnt/backup");
    }
    hosts.run("node1", "pgfo init --cluster main --address 10.0.0.1 --replication quorum --yes");
    invite(&hosts, "node2", "");
    invite_witness(&hosts, "--keep-wal");
    await_healthy(&hosts, "the setup");

    follow(&hosts, "Set up the archive", "");
    await_healthy(&hosts, "the restart");
    let (old, new) = ("node2", "node1");
    assert_eq!(primary(&hosts), old);
    follow(&hosts, "Schedule backups", "");
    assert_eq!(backups(&hosts, new), "1");

    // The primary is lost with WAL that it could not archive. The restore below needs that WAL.
    hosts.run(old, "chmod 0 /etc/pgbackrest.conf");
    hosts.sql(old, "create table orders as select 'before the failover' as what").unwrap();
    hosts.sql(old, "select pg_switch_wal()").unwrap();
    hosts.sql(old, "insert into orders values ('in the last segment')").unwrap();
    hosts.kill(old);
    let insert = format!("{} -c \"insert into orders values ('after the failover')\"", hosts.psql(new));
    hosts.await_run(
        new,
        "writable",
        &format!("pgfo status | grep -q 'primary {new}' && {insert}"),
        HEALTHY_WITHIN,
    );
    let target = hosts.sql(new, "select now()").unwrap();
    hosts.boot_one(old);
    hosts.run(old, "chmod 644 /etc/pgbackrest.conf");
    await_healthy(&hosts, "the failover");
    hosts.sql(new, "delete from orders").unwrap();
    follow(&hosts, "After a failover", "");
    hosts.run(old, "systemctl start pgbackrest-backup");
    assert_eq!(backups(&hosts, new), "2");

    // The daemon's test of the archive runs in the data directory for a moment, as this process does.
    hosts.run(old, "systemd-run --uid postgres --working-directory /var/lib/postgresql/15/main sleep 5");
    follow(&hosts, "Rebuild a member", "");
    await_healthy(&hosts, "the rebuild");

    follow(&hosts, "Restore the cluster", &format!("TARGET='{target}'"));
    await_healthy(&hosts, "the restore");
    for host in DATA {
        assert_eq!(hosts.sql(host, "select count(*) from orders").as_deref(), Some("3"), "{host}");
    }

    // The last backup before the restore is from the timeline that was abandoned. On Sundays, the first one has expired.
    let abandoned =
        "set=$(runuser -u postgres -- pgbackrest info --output=json | jq -r '.[0].backup[-2].label')
        pgfo rejoin --rebuild --copy-command \"pgbackrest --stanza=main --set=$set --pg1-path=%d restore\"";
    let refusal = hosts.try_run(old, abandoned);
    let said = String::from_utf8_lossy(&[refusal.stdout, refusal.stderr].concat()).into_owned();
    assert!(!refusal.status.success() && said.contains("not in the primary's history"), "{said}");
    await_healthy(&hosts, "the refusal");
    hosts.run(old, "pgfo rejoin --rebuild --from-primary");
    await_healthy(&hosts, "the rebuild from the primary");
    crate::contents::assert_same_contents(&hosts, &DATA);
}
