//! Tests of the Debian package on hosts with systemd and `apt`'s PostgreSQL, using the exact commands in docs/quick-start.md.

mod hosts;

use hosts::{Hosts, package};
use std::process::Command;
use std::time::Duration;

const QUICK_START: &str = include_str!("../docs/quick-start.md");
/// The hosts of the quick start.
const MADE: [&str; 3] = ["node1", "node2", "witness1"];
const NODES: [&str; 3] = ["node1", "node2", "node3"];
const CONFIG: &str = "/etc/pgfo/pgfo.toml";
/// The time for a restart of PostgreSQL and the cluster's recovery, on a loaded machine.
const HEALTHY_WITHIN: Duration = Duration::from_secs(240);
const WRITES: &str = "runuser -u postgres -- psql -d 'host=10.0.0.1,10.0.0.2,10.0.0.3 user=pgfo dbname=postgres \
                  passfile=/etc/pgfo/pgpass target_session_attrs=read-write connect_timeout=2' -c 'select 1'";

/// Returns the setup steps of the quick start, each with its hosts and its commands.
fn steps() -> Vec<(Vec<&'static str>, &'static str)> {
    let section = QUICK_START.split("\n## ").find(|section| section.starts_with("Set up a cluster")).unwrap();
    let mut steps = Vec::new();
    for step in section.split("\n**On ").skip(1) {
        let (place, rest) = step.split_once("**").unwrap();
        let on = match place {
            "every host" => MADE.to_vec(),
            named => MADE.into_iter().filter(|node| *node == named).collect(),
        };
        assert!(!on.is_empty(), "nobody is meant by {place}");
        let (_, block) = rest.split_once("\n```sh\n").expect("each step has a block");
        steps.push((on, block.split_once("\n```").unwrap().0));
    }
    steps
}

/// Runs the commands of the quick start.
fn set_up(hosts: &Hosts) {
    for (on, block) in steps() {
        for host in on {
            for line in block.lines() {
                // `pgfo init` asks for confirmation on a terminal.
                match line.strip_prefix("pgfo init ") {
                    Some(_) => hosts.run(host, &format!("echo y | script -qec '{line}' /dev/null")),
                    None => hosts.run(host, line),
                };
                if let Some((_, file)) = line.split_once("> ") {
                    carry(hosts, host, file.trim_end_matches(".invite"));
                }
            }
        }
    }
}

/// Copies an invitation to its host.
fn carry(hosts: &Hosts, from: &str, to: &str) {
    let text = hosts.run(from, &format!("cat {to}.invite"));
    hosts.run(to, &format!("cat > {to}.invite <<'END'\n{text}\nEND"));
}

/// Invites a host, and joins it to the cluster with these options.
fn invite(hosts: &Hosts, host: &str, options: &str) {
    let address = host.replace("node", "10.0.0.");
    hosts.run("node1", &format!("pgfo invite {host} --address {address} > {host}.invite"));
    carry(hosts, "node1", host);
    hosts.run(host, &format!("pgfo join {host}.invite {options}"));
}

fn primary(hosts: &Hosts, among: &[&'static str]) -> &'static str {
    let leads = |host: &&&str| hosts.sql(host, "select pg_is_in_recovery()").as_deref() == Some("f");
    let leaders: Vec<_> = among.iter().filter(leads).collect();
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    leaders[0]
}

fn await_healthy(hosts: &Hosts, after: &str) {
    for host in NODES {
        hosts.await_run(
            host,
            &format!("healthy after {after}"),
            "pgfo acknowledge && pgfo status",
            HEALTHY_WITHIN,
        );
    }
}

fn postmaster(hosts: &Hosts, host: &str) -> String {
    hosts.run(host, "head -n 1 /var/lib/postgresql/15/main/postmaster.pid")
}

/// Makes the primary write WAL that no standby receives, and then kills it. Returns another host.
fn past_the_fork(hosts: &Hosts, past: &str) -> &'static str {
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != past).collect();
    for standby in &left {
        hosts.sql(standby, "alter system set primary_conninfo = ''").unwrap();
        hosts.sql(standby, "select pg_reload_conf()").unwrap();
    }
    let alone = "runuser -u postgres -- psql -c 'select 1/(count(*) = 0)::int from pg_stat_replication'";
    hosts.await_run(past, "alone", alone, HEALTHY_WITHIN);
    hosts.sql(past, "create table lost as select 1").unwrap();
    hosts.run(past, "kill -KILL $(head -n 1 /var/lib/postgresql/15/main/postmaster.pid)");
    hosts.await_run(left[0], "writable", WRITES, HEALTHY_WITHIN);
    left[0]
}

/// Checks the form of every journal entry of pgfo on a host, and returns the priorities and texts of the entries.
fn journal(hosts: &Hosts, host: &str) -> Vec<(u8, String)> {
    let entries = hosts.run(host, "journalctl --sync; journalctl --identifier pgfo --all --output json");
    let check = |entry: &str| {
        let entry: serde_json::Value = serde_json::from_str(entry).unwrap();
        let priority: u8 = entry["PRIORITY"].as_str().unwrap().parse().unwrap();
        let text = entry["MESSAGE"].as_str().unwrap();
        let first = text.split(' ').next().unwrap();
        assert!(humantime::parse_rfc3339(first).is_err(), "{host}: a second timestamp: {text}");
        let levels = [("CRIT", 2), ("ERRO", 3), ("WARN", 4), ("INFO", 6)];
        let is_right = levels.iter().all(|(level, number)| *level != first || *number == priority);
        assert!(is_right, "{host}: priority {priority}: {text}");
        let is_tuple = |word: &str| word.starts_with(char::is_uppercase) && word.contains('(');
        let is_debug = text.contains(" { ") || text.contains(": None") || text.split(' ').any(is_tuple);
        assert!(!is_debug, "{host}: debug output: {text}");
        assert!(!text.contains(": ,") && !text.ends_with(':'), "{host}: an empty field: {text}");
        (priority, text.to_owned())
    };
    entries.lines().map(check).collect()
}

#[test]
fn a_cluster_that_is_set_up_by_the_quick_start_recovers_after_each_failure() {
    if !hosts::possible() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = Hosts::boot(&["node1", "node2", "witness1", "node3"], &package(dir.path(), None));
    set_up(&hosts);
    for host in MADE {
        hosts.await_run(host, "healthy", "pgfo status", HEALTHY_WITHIN);
    }
    hosts.kill("node1");
    hosts.await_run("node2", "writable", WRITES, HEALTHY_WITHIN);
    hosts.boot_one("node1");
    for host in MADE {
        hosts.await_run(host, "healthy after a host was lost", "pgfo status", HEALTHY_WITHIN);
    }

    // A third data member replaces the witness.
    hosts.run("node3", "apt install ./pgfo_*.deb");
    // Another tool can provide the base backup.
    let copy = "--copy-command 'PGPASSFILE=/etc/pgfo/pgpass pg_basebackup -h 10.0.0.1 -U pgfo -c fast -D %d'";
    invite(&hosts, "node3", copy);
    hosts.run("node2", "pgfo member remove witness1");
    await_healthy(&hosts, "the members changed");
    assert_eq!(primary(&hosts, &NODES), "node2");
    hosts.run("node1", "pgfo switchover --to node1");
    await_healthy(&hosts, "node1 took over again");
    hosts.sql("node1", "create table kept (what text)").unwrap();

    hosts.run("node1", "kill -KILL $(head -n 1 /var/lib/postgresql/15/main/postmaster.pid)");
    hosts.await_run(
        "node1",
        "a standby",
        "runuser -u postgres -- psql -c 'select 1/pg_is_in_recovery()::int'",
        HEALTHY_WITHIN,
    );
    await_healthy(&hosts, "the postmaster was killed");
    let second = primary(&hosts, &NODES);
    assert_ne!(second, "node1");
    let logged = NODES.map(|host| journal(&hosts, host)).concat();
    for (priority, start) in
        [(6, "INFO running"), (6, "guard: armed for term"), (2, "guard: fencing"), (2, "CRIT node1")]
    {
        let found = logged.iter().any(|entry| entry.0 == priority && entry.1.starts_with(start));
        assert!(found, "no entry {start:?} has priority {priority}: {logged:#?}");
    }
    let warnings = hosts.run(second, "journalctl -u pgfo -p warning");
    assert!(warnings.contains(": WARN ") && !warnings.contains(": INFO "), "{warnings}");

    hosts.kill(second);
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != second).collect();
    hosts.await_run(left[0], "writable", WRITES, HEALTHY_WITHIN);
    hosts.boot_one(second);
    await_healthy(&hosts, "a host lost its power");

    let third = primary(&hosts, &NODES);
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != third).collect();
    hosts.cut(third);
    hosts.await_run(left[0], "writable", WRITES, HEALTHY_WITHIN);
    hosts.join(third);
    await_healthy(&hosts, "the network was gone");

    // A primary fails with WAL that no standby received.
    let past = primary(&hosts, &NODES);
    past_the_fork(&hosts, past);
    // The `[rejoin]` section that `pgfo join` writes makes it rejoin automatically.
    await_healthy(&hosts, "an old primary rejoined");
    let reported = hosts.run(past, "cat /var/lib/postgresql/15/main.pgfo/*/lost.json");
    assert!(reported.contains("public.lost"), "{reported}");

    // In manual mode, the command from the runbook rejoins it from another host.
    let past = primary(&hosts, &NODES);
    hosts.run(
        past,
        &format!(r#"sed -i 's/^mode = "rewind"/mode = "manual"/' {CONFIG} && systemctl reload pgfo"#),
    );
    let other = past_the_fork(&hosts, past);
    let named = format!("pgfo status | tr -s ' \\n' ' ' | grep 'pgfo rejoin {past}'");
    hosts.await_run(other, "told the remedy", &named, HEALTHY_WITHIN);
    let reported = hosts.run(other, &format!("pgfo rejoin {past}"));
    assert!(
        reported.contains("public.lost") && reported.contains(&format!("{past} streams from")),
        "{reported}"
    );
    hosts.run(
        past,
        &format!(r#"sed -i 's/^mode = "manual"/mode = "rewind"/' {CONFIG} && systemctl reload pgfo"#),
    );
    await_healthy(&hosts, "an old primary was rejoined");

    // Planned maintenance: a standby becomes the primary, and the former primary follows it.
    let gives = primary(&hosts, &NODES);
    let reported = hosts.run(gives, "pgfo switchover");
    assert!(reported.contains("is the primary of term"), "{reported}");
    await_healthy(&hosts, "a switchover");
    assert_ne!(primary(&hosts, &NODES), gives);
    hosts.run(gives, "pgfo restart --all");
    await_healthy(&hosts, "all were restarted");
    let stays = primary(&hosts, &NODES);
    let unit = "postgresql@15-main";
    hosts.run(
        stays,
        &format!("pgfo pause --for 10m --reason \"new kernel\" && systemctl restart {unit} && pgfo resume"),
    );
    await_healthy(&hosts, "PostgreSQL was restarted within a pause");
    assert_eq!(primary(&hosts, &NODES), stays);

    // Run the commands that Debian's package scripts run when `apt` upgrades PostgreSQL.
    let fourth = primary(&hosts, &NODES);
    hosts.run(fourth, "deb-systemd-invoke stop 'postgresql@15-*'");
    hosts.run(fourth, "systemctl daemon-reload; invoke-rc.d postgresql start");
    await_healthy(&hosts, "PostgreSQL was upgraded");

    // Upgrade pgfo member by member. PostgreSQL keeps running, and the primary stays the same.
    let newer = package(dir.path(), Some("99"));
    let leads = primary(&hosts, &NODES);
    for host in NODES {
        let (before, daemon) = (postmaster(&hosts, host), hosts.run(host, "systemctl show -P MainPID pgfo"));
        hosts.copy(&newer, host, "/root/newer.deb");
        let said = hosts.run(host, "apt install ./newer.deb 2>&1");
        await_healthy(&hosts, &format!("pgfo was upgraded on {host}"));
        assert_eq!(postmaster(&hosts, host), before);
        assert_ne!(hosts.run(host, "systemctl show -P MainPID pgfo"), daemon, "{said}");
    }
    assert_eq!(primary(&hosts, &NODES), leads);

    // An operator who wants to start over deletes all of pgfo's state. The configuration file of node1 lists only node1, so
    // node1 could become the primary of a second cluster.
    if leads != "node1" {
        hosts.run(leads, "pgfo switchover --to node1");
        await_healthy(&hosts, "node1 leads");
    }
    hosts.run("node1", "systemctl stop pgfo && rm -r /var/lib/pgfo/* && systemctl start pgfo");
    await_healthy(&hosts, "node1 forgot all");
    primary(&hosts, &NODES);
}

/// Asserts that a command exits with `code` and prints `says` to standard error.
fn refused(hosts: &Hosts, host: &str, script: &str, code: i32, says: &str) {
    let output = hosts.try_run(host, script);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(code) && said.contains(says), "{host}: {script}: {output:?}");
}

/// Removes node3 from the cluster and deletes its data. The host keeps a backup, a WAL archive, and a restore script. As with
/// pgBackRest, the settings that the script writes name the directory that it restored to. Returns the first WAL file of the
/// backup.
fn old_backup(hosts: &Hosts) -> String {
    hosts.run("node1", "pgfo member remove node3");
    let lose = "pgfo init --undo --yes; pg_dropcluster --stop 15 main; rm -rf /var/lib/postgresql/15/main* /srv/fast/*; \
                pg_createcluster --start 15 main";
    hosts.run("node3", lose);
    hosts.sql("node1", "alter system set wal_keep_size = 0").unwrap();
    hosts.sql("node1", "select pg_reload_conf()").unwrap();
    let from = "--slot=archive -d 'host=10.0.0.1 user=rep password=rep'";
    let receive = format!("/usr/lib/postgresql/15/bin/pg_receivewal -D /srv/archive {from}");
    hosts.run("node3", "install -d -o postgres -m 700 /srv/archive /srv/backup");
    hosts.run(
        "node3",
        &format!("{receive} --create-slot; systemd-run --unit=archive --uid=postgres {receive}"),
    );
    hosts.await_run("node3", "archiving", "ls /srv/archive/*", HEALTHY_WITHIN);
    let backup = "runuser -u postgres -- pg_basebackup -X none -c fast -d 'host=10.0.0.1 user=rep password=rep' -D /srv/backup";
    hosts.run("node3", backup);
    let restore = r#"cat > /srv/restore <<'END'
#!/bin/sh -e
mv /srv/backup/* "$1"
echo "restore_command = 'cd $1 && cp /srv/archive/%f \"%p\"'" >> "$1/postgresql.auto.conf"
END
chmod +x /srv/restore"#;
    hosts.run("node3", restore);
    hosts.run("node3", "sed -n 's/^START WAL.*file \\(.*\\))/\\1/p' /srv/backup/backup_label")
}

#[test]
fn a_host_that_was_refused_or_interrupted_joins_all_the_same() {
    if !hosts::possible() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut hosts = Hosts::boot(&NODES, &package(dir.path(), None));
    for host in NODES {
        hosts.run(host, "apt install ./pgfo_*.deb");
    }
    let files = "cd /etc/postgresql/15/main && md5sum postgresql.conf pg_hba.conf";
    let before = hosts.run("node1", files);
    let init = "pgfo init --address 10.0.0.1 --yes";
    refused(&hosts, "node1", "pgfo init --address 10.0.0.2 --yes", 5, "not an address of this host");
    refused(&hosts, "node1", "pgfo init --address 10.0.0.1", 2, "--yes");
    refused(&hosts, "node1", "pgfo init --address 10.0.0.1:5432 --yes", 5, "port 5432 is already in use");
    refused(&hosts, "node1", &format!("{init} --network 10.0.0.0"), 2, "10.0.0.0/24");
    let typo = "/etc/postgresql/15/main/conf.d/typo.conf";
    hosts.run("node1", &format!("echo \"work_mem = '64mb'\" > {typo}"));
    refused(&hosts, "node1", init, 5, "invalid value for parameter \"work_mem\"");
    hosts.run("node1", &format!("rm {typo}"));
    assert_eq!(hosts.run("node1", files), before);
    hosts.run("node1", init);
    assert!(hosts.run("node1", init).contains("is already set up: nothing to do"));
    refused(&hosts, "node1", "pgfo init --address 10.0.0.1:99 --yes", 5, "pgfo member set node1 address=");

    // Standbys also need the tablespaces and the entries in pg_hba.conf.
    hosts.run("node1", "install -d -o postgres /srv/fast");
    hosts.sql("node1", "create tablespace fast location '/srv/fast'").unwrap();
    hosts.run("node1", "echo 'host all app all scram-sha-256' >> /etc/postgresql/15/main/pg_hba.conf");
    hosts.sql("node1", "create table t tablespace fast as select generate_series(1, 1000) n").unwrap();

    // An invitation is valid for one host and for a limited time.
    hosts.run("node1", "pgfo invite node2 --address 10.0.0.2 --for 1s > node2.invite; sleep 1.1");
    carry(&hosts, "node1", "node2");
    refused(&hosts, "node2", "pgfo join node2.invite", 2, "expired at");
    hosts.run("node1", "pgfo invite node2 --address 10.0.0.2 > node2.invite");
    assert_eq!(hosts.run("node1", "stat -c %a node2.invite"), "600");
    carry(&hosts, "node1", "node2");
    let text = hosts.run("node1", "cat node2.invite");
    hosts.run("node3", &format!("cat > node2.invite <<'END'\n{text}\nEND"));
    refused(&hosts, "node3", "pgfo join node2.invite", 5, "10.0.0.2 is not an address of this host");

    // Existing data is never replaced.
    hosts.sql("node2", "create table mine as select 1").unwrap();
    refused(&hosts, "node2", "pgfo join node2.invite", 5, "is in use");
    hosts.sql("node2", "drop table mine").unwrap();
    // The join is killed during the base backup, as by a power failure.
    let copying = "(pgfo join node2.invite &) ; until ls -d /var/lib/postgresql/15/main.pgfo/new; do sleep 0.01; done; \
                   pkill -KILL 'pgfo|pg_basebackup'";
    hosts.run("node2", copying);
    hosts.run("node2", "pgfo join node2.invite");
    refused(&hosts, "node2", "pgfo join node2.invite", 5, "has already joined main");
    assert_eq!(hosts.sql("node2", "select count(*) from t").as_deref(), Some("1000"));
    assert_eq!(hosts.run("node2", "ls /srv/fast | wc -l"), "1", "what the killed one left is gone");
    hosts.run("node2", "grep ' app ' /etc/postgresql/15/main/pg_hba.conf");
    refused(&hosts, "node1", "pgfo init --undo --yes", 5, "pgfo member remove node1");

    // A standby that is already streaming joins with its current data.
    hosts.sql("node1", "create role rep login replication password 'rep'").unwrap();
    hosts
        .run("node1", "echo 'host replication rep all scram-sha-256' >> /etc/postgresql/15/main/pg_hba.conf");
    hosts.sql("node1", "select pg_reload_conf()").unwrap();
    let by_hand = "install -d -o postgres /srv/fast; systemctl stop postgresql@15-main; cd /var/lib/postgresql/15; rm -r main; runuser -u postgres -- pg_basebackup \
                   -R -c fast -d 'host=10.0.0.1 user=rep password=rep' -D main; touch main/mine; systemctl start postgresql@15-main";
    hosts.run("node3", by_hand);
    invite(&hosts, "node3", "");
    await_healthy(&hosts, "all joined");
    hosts.run("node3", "test -e /var/lib/postgresql/15/main/mine");

    // A removed member can join again, even with its old data.
    hosts.run("node1", "pgfo member remove node2");
    hosts.run("node2", "pgfo init --undo --yes");
    hosts.sql("node1", "insert into t select generate_series(1, 1000)").unwrap();
    invite(&hosts, "node2", "");
    await_healthy(&hosts, "node2 came back");
    let first = old_backup(&hosts);
    let write =
        "runuser -u postgres -- psql -qc 'insert into t select 1; select pg_switch_wal()' -c checkpoint";
    let gone = format!("{write}; ! test -e /var/lib/postgresql/15/main/pg_wal/{first}");
    hosts.await_run("node1", "without the backup's WAL", &gone, HEALTHY_WITHIN);
    invite(&hosts, "node3", "--copy-command '/srv/restore %d'");
    await_healthy(&hosts, "node3 was restored");
    hosts.run("node3", "systemctl stop archive");
    hosts.sql("node1", "select pg_drop_replication_slot('archive')").unwrap();

    // Finally, undo the whole setup.
    for host in ["node3", "node2"] {
        // One of two voters can be removed while it is down.
        hosts.kill(host);
        hosts.run("node1", &format!("pgfo member remove {host}"));
        hosts.boot_one(host);
        hosts.await_run(host, "no member", "pgfo init --undo --yes", HEALTHY_WITHIN);
        assert_eq!(
            hosts.run(host, "grep -c pgfo /etc/postgresql/15/main/*.conf || true").matches(":0").count(),
            5
        );
    }
    hosts.run(
        "node1",
        "sed -i '/ rep all /d; / app all /d' /etc/postgresql/15/main/pg_hba.conf; pgfo init --undo --yes",
    );
    assert_eq!(hosts.run("node1", files), before);
    assert_eq!(
        hosts.sql("node1", "select count(*) from pg_roles where rolname = 'pgfo'").as_deref(),
        Some("0")
    );
    assert_eq!(hosts.run("node1", "systemctl is-active pgfo pgfo-guard || true"), "inactive\ninactive");
    assert_eq!(hosts.sql("node1", "select pg_is_in_recovery()").as_deref(), Some("f"));
}

/// Writes a file below `/etc/systemd/system`, and reloads systemd.
fn unit_file(hosts: &Hosts, host: &str, name: &str, text: &str) {
    let file = format!("/etc/systemd/system/{name}");
    hosts.run(
        host,
        &format!("mkdir -p $(dirname {file}); cat > {file} <<'END'\n{text}\nEND\nsystemctl daemon-reload"),
    );
}

/// L11. The daemon of node1 cannot query systemd, because that host has no D-Bus. The daemon of node2 can, if D-Bus is
/// installed.
#[test]
fn every_unit_that_starts_postgresql_runs_the_guard_or_is_reported() {
    if !hosts::possible() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let hosts = Hosts::boot(&["node1", "node2"], &package(dir.path(), None));
    hosts.run(
        "node1",
        "systemctl mask --now dbus.socket; rm -f /run/dbus/system_bus_socket; dpkg -i pgfo_*.deb",
    );
    hosts.run("node2", "systemctl start dbus.socket || true; dpkg -i pgfo_*.deb");
    let drop_ins = |host| hosts.run(host, "cd /etc/systemd/system; ls *.d/pgfo.conf 2>/dev/null | xargs");
    let reported = |host, words: &str| {
        let script = format!("pgfo status --json | grep -F '{words}'");
        hosts.await_run(host, words, &script, Duration::from_secs(30));
    };
    let cleared = |host| {
        let script = r#"pgfo status --json > status; test $? -le 1 && ! grep '"check": *"unit"' status"#;
        hosts.await_run(host, "guarded", &format!("set +e; {script}"), Duration::from_secs(30));
    };

    // A file in conf.d names the data directory through a symbolic link, and the host has a second cluster.
    let debian = "postgresql@15-main.service";
    let by_hand = "pg_ctlcluster --skip-systemctl-redirect 15 main";
    hosts.run(
        "node1",
        &format!(
            "systemctl stop {debian}; install -d -o postgres /srv/pg; mv /var/lib/postgresql/15/main /srv/pg; ln -s /srv/pg /pg
             echo \"data_directory = '/pg/main'\" > /etc/postgresql/15/main/conf.d/data.conf
             pg_createcluster 15 other -- --no-sync; {by_hand} start"
        ),
    );
    let init = "pgfo init --address 10.0.0.1 --yes";
    refused(&hosts, "node1", init, 5, &format!("run `systemctl start {debian}`"));
    hosts.run("node1", &format!("{by_hand} stop; systemctl start {debian}"));
    let (reset, resets) = (format!("{debian}.d/site.conf"), "[Service]\nExecStartPre=");
    let remove_reset = format!("rm /etc/systemd/system/{reset}; systemctl daemon-reload");
    unit_file(&hosts, "node1", &reset, resets);
    refused(&hosts, "node1", init, 5, "remove the empty `ExecStartPre=`");
    hosts
        .run("node1", &format!("test ! -e {CONFIG}; if systemctl cat {debian} | grep pgfo; then exit 1; fi"));
    hosts.run("node1", &format!("{remove_reset}; {init}"));
    assert_eq!(drop_ins("node1"), format!("{debian}.d/pgfo.conf"));

    // A custom unit starts PostgreSQL with a script. Debian's unit for the same data is still enabled.
    let script = format!("#!/bin/sh\nexec {by_hand} \\$1");
    hosts.run("node2", &format!("systemctl stop {debian}; echo \"{script}\" > /srv/db; chmod +x /srv/db"));
    let oneshot =
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/srv/db start\nExecStop=/srv/db stop";
    unit_file(&hosts, "node2", "db.service", oneshot);
    hosts.run("node2", "systemctl start db");
    invite(&hosts, "node2", "");
    assert_eq!(drop_ins("node2"), format!("db.service.d/pgfo.conf {debian}.d/pgfo.conf"));
    cleared("node1");

    // The drop-in goes missing, and later it is overridden. The other member reports it.
    hosts.run("node2", "rm /etc/systemd/system/db.service.d/pgfo.conf");
    reported("node1", "node2: unguarded: db.service was changed on disk");
    hosts.run("node2", "systemctl daemon-reload");
    reported("node1", "node2: unguarded: db.service does not run `pgfo guard`");
    hosts.run("node2", "pgfo guard --install");
    cleared("node1");
    unit_file(&hosts, "node1", &reset, resets);
    reported("node2", &format!("node1: unguarded: {debian} does not run `pgfo guard`"));
    assert!(hosts.run("node1", "pgfo guard --install 2>&1").contains("remove the empty `ExecStartPre=`"));
    hosts.run("node1", &remove_reset);
    cleared("node2");

    // PostgreSQL is started by hand. The unit that would start it at the next boot is still checked.
    hosts.run(
        "node2",
        &format!("systemctl stop db; rm -r /etc/systemd/system/db.service* /etc/systemd/system/{debian}.d"),
    );
    hosts.run("node2", &format!("systemctl daemon-reload; {by_hand} start"));
    reported("node1", &format!("node2: unguarded: {debian} does not run `pgfo guard`"));
    // Without any unit, only a start by pgfo is known to be guarded.
    hosts.run("node2", &format!("systemctl mask {debian}"));
    reported("node1", "node2: unguarded: neither a systemd unit nor pgfo started PostgreSQL");
    hosts.run("node2", &format!("{by_hand} stop; cd /; runuser -u postgres -- pgfo postgres start"));
    let unit_finding = "sleep 3; pgfo status --json | grep -c 'neither a systemd unit' || true";
    assert_eq!(hosts.run("node2", unit_finding), "0");
}

#[test]
fn the_package_never_stops_a_running_postgresql() {
    if !hosts::possible() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let deb = package(dir.path(), None);
    // The tests' package is not compressed, for speed.
    let speed = "uses-no-compression-for-control-tarball,uses-no-compression-for-data-tarball";
    let lintian =
        Command::new("lintian").args(["--fail-on", "error", "--suppress-tags", speed]).arg(&deb).output();
    let lintian = lintian.expect("run `make setup`");
    assert!(lintian.status.success(), "{}", String::from_utf8_lossy(&lintian.stdout));
    let hosts = Hosts::boot(&["node1"], &deb);
    hosts.run("node1", "pg_createcluster --start 15 other");
    let pids = || hosts.run("node1", "head -qn 1 /var/lib/postgresql/15/*/postmaster.pid");
    let before = pids();
    let drop_ins = "ls /etc/systemd/system/*.service.d/pgfo.conf 2>/dev/null | cat";

    // Installed, and not configured: nothing starts, and nothing fails.
    hosts.run("node1", "apt install ./pgfo_*.deb && systemctl start pgfo");
    assert_eq!(
        hosts.run("node1", "systemctl --failed --no-legend; systemctl is-active pgfo pgfo-guard || true"),
        "inactive\ninactive"
    );

    // This host is the only member of its cluster. The lease is longer because other tests load the machine, which can delay a
    // daemon restart.
    let config = "[cluster]\nname = \"one\"\n[lease]\nduration = \"10s\"\n[node]\nname = \"node1\"\n[postgres]\n\
        conninfo = \"host=/var/run/postgresql user=postgres dbname=postgres\"\n\
        data_directory = \"/var/lib/postgresql/15/main\"\nbin_directory = \"/usr/lib/postgresql/15/bin\"\n[tls]\n\
        ca = \"/etc/pgfo/tls/ca.crt\"\ncertificate = \"/etc/pgfo/tls/node1.crt\"\nkey = \"/etc/pgfo/tls/node1.key\"\n\
        [[member]]\nname = \"node1\"\naddress = \"10.0.0.1:7654\"\n\
        conninfo = \"host=/var/run/postgresql user=postgres dbname=postgres\"\n";
    hosts.run("node1", &format!("cat > {CONFIG} <<'END'\n{config}END"));
    hosts.run(
        "node1",
        "cd /etc/pgfo/tls; runuser -u postgres -- pgfo cert ca --cluster one --out . ; \
        runuser -u postgres -- pgfo cert member node1 --ca . --out .",
    );
    hosts.run("node1", "systemctl daemon-reload && systemctl enable --now pgfo");
    let leads = "systemctl show -P StatusText pgfo; test -e /var/lib/postgresql/15/main/pgfo.guarded";
    hosts.await_run("node1", "guarded", leads, HEALTHY_WITHIN);
    assert_eq!(hosts.run("node1", drop_ins), "/etc/systemd/system/postgresql@15-main.service.d/pgfo.conf");
    // The guard also runs on a host whose kernel refuses real-time scheduling.
    let policies =
        "chrt --all-tasks --pid $(systemctl show -P MainPID pgfo-guard); chrt --rr 10 true || echo refused";
    let policies = hosts.run("node1", policies);
    assert!(policies.ends_with("refused") || !policies.contains("SCHED_OTHER"), "{policies}");

    // The guard is killed and then stopped, and systemd reloads its units while the guard is stopped.
    hosts.run("node1", "systemctl kill --signal=KILL pgfo-guard");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );
    // Both units are stopped before the guard has restarted. systemd then does not start the guard, and the daemon exits
    // without it.
    let stop = "systemctl kill --signal=KILL pgfo-guard; time timeout 15 systemctl stop pgfo pgfo-guard";
    hosts.run("node1", &format!("{stop} && systemctl daemon-reload"));
    assert_eq!(hosts.run("node1", "pgrep -u postgres -f '[p]gfo guard' || true"), "");
    assert_eq!(pids(), before);
    hosts.run("node1", "systemctl start pgfo");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );

    hosts.run("node1", "apt install --reinstall ./pgfo_*.deb");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );

    // A daemon that does not shut down cleanly is killed while the guard is armed. The package is not removed, and the daemon
    // restarts in time.
    let deaf = "/run/systemd/system/pgfo.service.d";
    let text = "[Service]\\nKillSignal=SIGWINCH\\nTimeoutStopSec=2\\n";
    hosts.run(
        "node1",
        &format!("mkdir -p {deaf}; printf '{text}' > {deaf}/deaf.conf; systemctl daemon-reload"),
    );
    let refused = hosts.run("node1", "if apt remove -y pgfo 2>&1; then exit 1; fi");
    assert!(refused.contains("pgfo is not removed"), "{refused}");
    hosts.await_run(
        "node1",
        "guarded again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );
    assert_eq!(pids(), before);
    assert_ne!(hosts.run("node1", drop_ins), "");
    assert_eq!(hosts.sql("node1", "select pg_is_in_recovery()").as_deref(), Some("f"));
    hosts.run("node1", &format!("rm -r {deaf}; systemctl daemon-reload"));

    // Switch to shadow mode and back. In shadow mode, PostgreSQL's unit has no pgfo drop-in.
    let mode = "pgfo status --json | grep -o '\"mode\": *\"[a-z]*\"'";
    hosts.run("node1", "pgfo pause --for 1m && systemctl start pgfo-shadow");
    hosts.await_run("node1", "shadowed", &format!("{mode} | grep shadow"), HEALTHY_WITHIN);
    let units = "systemctl is-active pgfo pgfo-guard || true";
    assert_eq!(hosts.run("node1", &format!("{units}; {drop_ins}")), "inactive\ninactive");
    assert_eq!(pids(), before);
    hosts.run("node1", "systemctl start pgfo");
    hosts.await_run(
        "node1",
        "guarded again",
        &format!("{mode} | grep automatic && pgfo resume"),
        HEALTHY_WITHIN,
    );
    hosts.await_run(
        "node1",
        "in force again",
        "systemctl is-active pgfo-guard && pgfo status",
        HEALTHY_WITHIN,
    );
    assert_eq!(hosts.run("node1", "systemctl is-active pgfo-shadow || true"), "inactive");

    hosts.run("node1", "apt remove -y pgfo");
    assert_eq!((pids(), hosts.run("node1", drop_ins)), (before.clone(), String::new()));
    hosts.run("node1", "apt install ./pgfo_*.deb && apt purge -y pgfo");
    assert_eq!(pids(), before);
    assert_eq!(hosts.run("node1", "systemctl --failed --no-legend"), "");
    // After the package is purged, PostgreSQL restarts without pgfo.
    hosts.run("node1", "systemctl restart postgresql@15-main");
}
