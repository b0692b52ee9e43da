//! `pgfo upgrade` on untidy hosts with systemd, while a client writes.

use crate::hosts::{Hosts, Layout};
use crate::observed::make_untidy;
use crate::support::{HEALTHY_WITHIN, NODES, await_healthy, invite, refused};

/// Runs `psql` as the superuser on the port of the running instance, whatever its version.
const PSQL: &str = "runuser -u postgres -- timeout 60 psql -XAtq -v ON_ERROR_STOP=1 -h 127.0.0.1 -p $(cat /root/port) \
                    'user=admin password=admin dbname=postgres'";
const TABLES: &str = "CREATE ROLE admin SUPERUSER LOGIN PASSWORD 'admin'; CREATE EXTENSION amcheck;
    CREATE TABLE acknowledged (id int PRIMARY KEY); GRANT ALL ON acknowledged TO app;
    CREATE UNLOGGED TABLE scratch AS SELECT 1 AS n;
    CREATE TABLE spaced TABLESPACE space AS SELECT n, md5(n::text) FROM generate_series(1, 20000) n; CREATE INDEX ON spaced (md5)";
const CLIENT: &str = "cat > /root/client <<'END'
for ((id = 1; ; id++)); do
  said=$(timeout 10 psql -Xq \"$1 user=app password=app dbname=postgres target_session_attrs=read-write connect_timeout=2\" \
    -c \"INSERT INTO acknowledged VALUES ($id)\" 2>&1) && [[ -z $said ]] && echo $id >> /srv/shared/acknowledged
  sleep 0.2
done
END";

struct Untidy {
    hosts: Hosts,
    _packages: tempfile::TempDir,
}

impl Untidy {
    /// Sets up three members of version `from` with these layouts. They have a tablespace, and node3 has its WAL in another directory.
    fn boot(layouts: [Layout; 3], from: u32, versions: &[u32]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let packages = layouts.map(|layout| layout.package(dir.path(), None));
        let deb = Layout::Debian.package(dir.path(), None);
        let mut wanted: Vec<_> = (0..3).map(|at| (NODES[at], layouts[at], &*packages[at])).collect();
        wanted.push(("witness1", Layout::Debian, &deb));
        let hosts = Hosts::boot_layouts(&wanted);
        for host in NODES {
            let install = match hosts.layout(host) {
                Layout::Debian => "apt-get install -qy ./pgfo*.deb",
                Layout::Rpm => "rpm --install pgfo*.rpm",
            };
            hosts.run(host, &format!("{install}; install -d -o postgres -m 700 /srv/space"));
            versions.iter().for_each(|major| hosts.run_file(host, "install-version", &major.to_string()));
            if from != 15 {
                let create = "-- -A scram-sha-256 --auth-local=peer";
                hosts.run(
                    host,
                    &format!("pg_dropcluster --stop 15 main; pg_createcluster --start {from} main {create}"),
                );
            }
        }
        make_untidy(&hosts, ("node1", from), &["node2", "node3"]);
        hosts.sql("node1", "CREATE TABLESPACE space LOCATION '/srv/space'").unwrap();
        hosts.sql("node1", TABLES).unwrap();
        hosts.run("node1", "pgfo init --address 10.0.0.1 --replication quorum --yes");
        invite(&hosts, "node2", "");
        invite(&hosts, "node3", "");
        let data = format!("/var/lib/postgresql/{from}/main");
        let moved = format!("mv {data}/pg_wal /srv/wal/files; ln -s /srv/wal/files {data}/pg_wal");
        hosts.run("node3", "install -d -o postgres /srv/wal; pgfo pause --for 5m");
        hosts.run("node3", &format!("systemctl stop postgresql@{from}-main; {moved}; systemctl start postgresql@{from}-main; pgfo resume"));
        let port = |host: &&str| {
            hosts.run(host, &format!("{} -XAtc 'SHOW port' | tee /root/port", hosts.psql(host)))
        };
        let ports = NODES.iter().map(port).collect::<Vec<_>>().join(",");
        await_healthy(&hosts, "the setup");
        hosts.run(
            "witness1",
            &format!(
                "{CLIENT}\nsystemd-run bash /root/client 'host=10.0.0.1,10.0.0.2,10.0.0.3 port={ports}'"
            ),
        );
        Self { hosts, _packages: dir }
    }

    fn sql(&self, host: &str, sql: &str) -> String {
        self.hosts.run(host, &format!("{PSQL} -c \"{sql}\""))
    }

    /// Waits for a healthy cluster and a new commit, and checks the version, the rows and the indexes of every member.
    fn check(&self, major: u32, after: &str) {
        await_healthy(&self.hosts, after);
        let before = self.hosts.run("node1", "cat /srv/shared/acknowledged | wc -l");
        let grows = format!("test $(wc -l < /srv/shared/acknowledged) -gt {before}");
        self.hosts.await_run("node1", "a commit", &grows, HEALTHY_WITHIN);
        let ids = self.hosts.run("node1", "paste -sd, /srv/shared/acknowledged");
        let rows = format!(
            "SELECT current_setting('server_version_num')::int / 10000, '{{{ids}}}' <@ array_agg(id), \
             (SELECT count(*) FROM spaced WHERE md5 = md5(n::text)) FROM acknowledged"
        );
        let indexes = "SELECT count(bt_index_check(c.oid, true)) > 100 FROM pg_class c WHERE relkind = 'i' AND relam = 403 \
                       AND relpersistence = 'p'";
        let heaps = "SELECT count(*) FROM pg_class c, verify_heapam(c.oid) WHERE relkind = 'r' AND relpersistence = 'p'";
        for host in NODES {
            let has_rows = format!("{PSQL} -c \"{rows}\" | tee /dev/stderr | grep -x '{major}|t|20000'");
            self.hosts.await_run(host, "all rows", &has_rows, HEALTHY_WITHIN);
            assert_eq!([self.sql(host, indexes), self.sql(host, heaps)], ["t", "0"], "{host}");
        }
        crate::contents::assert_same_contents(&self.hosts, &NODES);
    }

    /// Authorizes an upgrade, and returns its command.
    fn prepare(&self, major: u32) -> String {
        for host in NODES {
            self.hosts.run(
                host,
                &format!("pgfo upgrade --to {major} --authorize; mkdir -p -m 1777 /srv/archive/{major}"),
            );
        }
        format!("pgfo upgrade --to {major} --yes --set archive_command='cp %p /srv/archive/{major}/%f'")
    }

    /// Starts a command on node2, and returns when it has reported this step.
    fn run_until(&self, command: &str, step: &str) {
        let until = format!("({command} > /root/said 2>&1 || true; echo ended >> /root/said) > /dev/null 2>&1 &
            until grep -Eqs '^{step} .*: done|^ended' /root/said; do sleep 0.01; done; ! grep -q ^ended /root/said || {{ cat /root/said; false; }}");
        self.hosts.run("node2", &format!("rm -f /root/said; {until}"));
    }

    fn await_end(&self) {
        self.hosts.await_run("node2", "the command's end", "grep ^ended /root/said", HEALTHY_WITHIN);
    }

    fn power_cycle(&mut self, host: &str) {
        self.hosts.kill(host);
        self.hosts.boot_one(host);
    }
}

fn upgrade_and_fail_over(layouts: [Layout; 3], from: u32, to: u32) {
    let versions: Vec<u32> = [from, to].into_iter().filter(|major| *major != 15).collect();
    let mut untidy = Untidy::boot(layouts, from, &versions);
    let dry_run = format!("pgfo upgrade --to {to} --dry-run");
    refused(&untidy.hosts, "node1", &dry_run, 5, "node2: its root has not authorized the upgrade");
    let command = untidy.prepare(to);
    refused(&untidy.hosts, "node1", &dry_run, 5, "would mix two versions in one archive");
    let settings = "SELECT string_agg(current_setting(name), ' ') FROM unnest(array['port', 'max_connections', 'timezone', 'ssl', \
                    'search_path', 'wal_level', 'data_checksums', 'pg_stat_statements.max']) name";
    let before = NODES.map(|host| untidy.sql(host, settings));
    println!("{}", untidy.hosts.run("node2", &format!("{command} 2>&1")));
    untidy.check(to, "the upgrade");
    assert_eq!(NODES.map(|host| untidy.sql(host, settings)), before);
    assert_eq!(untidy.sql("node1", "TABLE scratch"), "1");
    let file = untidy.sql("node1", "SELECT pg_walfile_name(pg_switch_wal())");
    untidy.hosts.await_run("node1", "archived", &format!("test -e /srv/archive/{to}/{file}"), HEALTHY_WITHIN);
    // U8: a rewind would overwrite a table through its second name.
    assert_eq!(NODES.map(|host| untidy.hosts.run(host, "find /srv/space -type f -links +1")), [""; 3]);
    untidy.hosts.run("node3", "pgfo upgrade --finish --yes");
    assert_eq!(untidy.hosts.run("node3", "find /srv/space -name 'PG_*' | cut -d_ -f2"), to.to_string());

    untidy.hosts.kill("node1");
    let is_replaced = "pgfo status --json | grep -E '\"primary\": *\"node[23]\"'";
    untidy.hosts.await_run("node2", "a failover", is_replaced, HEALTHY_WITHIN);
    untidy.hosts.boot_one("node1");
    untidy.power_cycle("node3");
    untidy.check(to, "a failover");
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn debian_hosts_are_upgraded_from_14_to_18() {
    upgrade_and_fail_over([Layout::Debian; 3], 14, 18);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn hosts_of_both_layouts_are_upgraded_from_15_to_17() {
    upgrade_and_fail_over([Layout::Rpm, Layout::Rpm, Layout::Debian], 15, 17);
}

/// U8: the new data of node2 has to be inside its old data directory.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn no_usual_removal_of_the_old_version_removes_the_new_data() {
    let mut untidy = Untidy::boot([Layout::Debian; 3], 15, &[17]);
    let data = "/var/lib/postgresql/15/main";
    let while_stopped = |script: &str| {
        let units = "postgresql@15-main pgfo pgfo-guard";
        untidy.hosts.run(
            "node2",
            &format!("systemctl stop {units}; {script}; systemctl start pgfo postgresql@15-main"),
        );
        await_healthy(&untidy.hosts, "a change of the mount point");
    };
    while_stopped(&format!("mv {data} /srv/disk; mkdir {data}; mount --bind /srv/disk {data}"));
    let command = untidy.prepare(17);
    refused(&untidy.hosts, "node1", &command, 5, "mount that file system at a path without the version");
    while_stopped(&format!(
        "umount {data}; rmdir {data}; mount --bind /srv/disk /srv/disk; ln -s /srv/disk {data}"
    ));
    untidy.hosts.run("node1", &command);
    untidy.hosts.run("node2", "test -e /srv/disk/17/PG_VERSION");
    NODES.iter().for_each(|host| {
        _ = untidy.hosts.run(host, "pg_dropcluster --stop 15 main; rm -rf /var/lib/postgresql/15")
    });
    untidy.power_cycle("node2");
    untidy.check(17, "the removal of the old version");
    untidy.hosts.run("node1", "pgfo upgrade --finish --yes");
    untidy.check(17, "the end of the upgrade");
}

/// Cuts the power of a host after each of these steps of a command that runs on node2. Each upgrade that gets through is followed by
/// one to the next version.
fn interrupt(cuts: &[(&str, &str)]) {
    let (mut untidy, mut major) =
        (Untidy::boot([Layout::Debian, Layout::Rpm, Layout::Debian], 15, &[16, 17, 18]), 15);
    for (step, host) in cuts {
        let command = untidy.prepare(major + 1);
        untidy.run_until(&command, step);
        untidy.power_cycle(host);
        if *host != "node2" {
            untidy.await_end();
        }
        println!("{host} lost power after {step}:\n{}", untidy.hosts.run("node2", "cat /root/said"));
        let abort = untidy.hosts.try_run("node3", "pgfo upgrade --abort --yes");
        println!("{abort:?}");
        if !abort.status.success() {
            assert!(String::from_utf8_lossy(&abort.stderr).contains("no standby was kept"), "{abort:?}");
            println!(
                "{}",
                untidy.hosts.run("node3", &format!("{command} 2>&1; pgfo upgrade --finish --yes 2>&1"))
            );
            major += 1;
        }
        untidy.check(major, &format!("a power cut of {host} after {step}"));
    }
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_power_cut_before_the_start_leads_back() {
    interrupt(&[
        ("checking", "node2"),
        ("preparing the standbys", "node1"),
        ("stopping the primary", "node1"),
        ("stopping the standbys", "node2"),
        ("running pg_upgrade", "node1"),
        ("linking the files", "node1"),
        ("switching to the new version", "node2"),
        ("starting the standbys", "node2"),
    ]);
}

#[test]
#[ignore = "takes long: run `make test-long`"]
fn a_power_cut_after_the_start_leads_on() {
    interrupt(&[
        ("starting the new version", "node1"),
        ("electing the primary", "node2"),
        ("collecting the planner.s statistics", "node3"),
    ]);
}

/// U3: only the standbys have opened the new version when the operator makes one of them the primary.
#[test]
#[ignore = "takes long: run `make test-long`"]
fn the_commits_of_an_adopted_standby_survive_the_return_of_the_lost_primary() {
    let mut untidy = Untidy::boot([Layout::Debian; 3], 15, &[17]);
    let command = untidy.prepare(17);
    untidy.run_until(&command, "switching to the new version");
    untidy.hosts.kill("node1");
    untidy.await_end();
    refused(
        &untidy.hosts,
        "node2",
        "pgfo upgrade --abort --paused-primary-is-gone",
        6,
        "may have started the new version",
    );
    untidy.run_until("pgfo upgrade --to 17 --paused-primary-is-gone --yes", "electing the primary");
    let standby =
        ["node2", "node3"].into_iter().find(|host| untidy.sql(host, "SELECT pg_is_in_recovery()") == "t");
    untidy.hosts.run(standby.unwrap(), "pgfo rejoin --rebuild");
    untidy.await_end();
    untidy.hosts.boot_one("node1");
    refused(&untidy.hosts, "node2", "pgfo upgrade --abort --yes", 5, "no standby was kept");
    untidy.run_until(&command, "connecting the standbys");
    untidy.hosts.run("node1", "pgfo rejoin --rebuild");
    untidy.await_end();
    untidy.hosts.run("node2", &command);
    untidy.check(17, "the return of the primary");
}
