//! The commands of docs/quick-start.md, and the failures and maintenance that the resulting cluster must survive.

use crate::hosts::{Hosts, Layout};
use crate::observed::{Observed, make_untidy};
use crate::support::{
    CONFIG, HEALTHY_WITHIN, IS_PRIMARY, NODES, await_healthy, carry, invite, postmaster, refused, upgrade,
};

const QUICK_START: &str = include_str!("../../docs/quick-start.md");
/// The hosts of the quick start.
pub(crate) const MADE: [&str; 3] = ["node1", "node2", "witness1"];
/// How a cluster without a virtual address and without quorum commit changes the commands of the quick start. Its hosts can use
/// different ports, and its primary can commit without the standbys.
const ASYNCHRONOUS: [(&str, &str); 2] =
    [(" --vip 10.0.0.100/24", ""), (" --witness", " --witness --votes-only")];
const WRITES: &str = "runuser -u postgres -- psql -d 'host=10.0.0.1,10.0.0.2,10.0.0.3 port=5433,5432,5432 \
                  user=pgfo dbname=postgres passfile=/etc/pgfo/pgpass target_session_attrs=read-write connect_timeout=2' -c 'select 1'";

/// Returns the setup steps of the quick start, each with its hosts and its blocks of commands. A step has either one block, or one
/// for Debian and one for RHEL.
fn steps() -> Vec<(Vec<&'static str>, Vec<&'static str>)> {
    let section = QUICK_START.split("\n## ").find(|section| section.starts_with("Set up a cluster")).unwrap();
    let mut steps = Vec::new();
    for step in section.split("\n**On ").skip(1) {
        let (place, rest) = step.split_once("**").unwrap();
        let on = match place {
            "every host" => MADE.to_vec(),
            named => MADE.into_iter().filter(|node| *node == named).collect(),
        };
        assert!(!on.is_empty(), "{place} is not a host of the quick start");
        let blocks: Vec<_> =
            rest.split("\n```sh\n").skip(1).map(|block| block.split_once("\n```").unwrap().0).collect();
        assert!(matches!(blocks.len(), 1 | 2), "{step}");
        steps.push((on, blocks));
    }
    steps
}

/// Runs the commands of the quick start, and waits until the cluster is healthy.
fn set_up(hosts: &Hosts, is_asynchronous: bool) {
    let (changes, answer, mode) =
        if is_asynchronous { (&ASYNCHRONOUS[..], "n", "asynchronous") } else { (&[][..], "", "quorum") };
    for (on, blocks) in steps() {
        for host in on {
            let block = match hosts.layout(host) {
                Layout::Debian => blocks[0],
                Layout::Rpm => blocks[blocks.len() - 1],
            };
            let block = changes.iter().fold(block.to_owned(), |block, (from, to)| block.replace(from, to));
            for line in block.lines() {
                // `pgfo init` asks on a terminal for confirmation, whether to accept configuration changes, whether to serve HTTP,
                // and whether to use quorum commit.
                match line.strip_prefix("pgfo init ") {
                    Some(_) => hosts.run(
                        host,
                        &format!(
                            "{{ yes | head -n 3; yes '{answer}' | head -n 9; }} | script -qec '{line}' /dev/null"
                        ),
                    ),
                    None => hosts.run(host, line),
                };
                if let Some((_, file)) = line.split_once("> ") {
                    carry(hosts, host, file.trim_end_matches(".invite"));
                }
            }
        }
    }
    for host in MADE {
        hosts.await_run(host, "healthy", "pgfo status", HEALTHY_WITHIN);
        hosts.run(host, &format!("grep -x 'mode = \"{mode}\"' {CONFIG}"));
    }
}

fn primary(hosts: &Hosts, among: &[&'static str]) -> &'static str {
    let leads = |host: &&&str| hosts.sql(host, "select pg_is_in_recovery()").as_deref() == Some("f");
    let leaders: Vec<_> = among.iter().filter(leads).collect();
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    leaders[0]
}

fn kill_postmaster(hosts: &Hosts, host: &str) {
    hosts.run(host, &format!("kill -KILL {}", postmaster(hosts, host)));
}

/// Makes the primary write WAL that no standby receives, and then kills it. Returns another host.
fn past_the_fork(hosts: &Hosts, past: &str) -> &'static str {
    let left: Vec<_> = NODES.into_iter().filter(|node| *node != past).collect();
    hosts.run(past, "pgfo set failover.salvage_timeout=0s");
    for standby in &left {
        hosts.sql(standby, "alter system set primary_conninfo = ''").unwrap();
        hosts.sql(standby, "select pg_reload_conf()").unwrap();
    }
    let alone = "runuser -u postgres -- psql -c 'select 1/(count(*) = 0)::int from pg_stat_replication'";
    hosts.await_run(past, "alone", alone, HEALTHY_WITHIN);
    hosts.sql(past, "create table lost as select 1").unwrap();
    kill_postmaster(hosts, past);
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

/// Runs the quick start on an untidy node1, and fails over to node2 by a power failure. Asserts that clients and backups observe no
/// difference, and returns the observations. `spare` lists the hosts that join later.
pub(crate) fn set_up_and_fail_over(hosts: &mut Hosts, spare: &[&str]) -> Observed {
    make_untidy(hosts, ("node1", 15), &[&["node2"], spare].concat());
    set_up(hosts, true);
    // The units that have nothing to do have neither failed nor restarted.
    for (host, unit) in [("node2", "pgfo-vip"), ("witness1", "pgfo-guard")] {
        let ended = format!(
            "systemctl show -p NRestarts,ActiveState {unit} | sort | xargs | grep -x 'ActiveState=inactive NRestarts=0'"
        );
        hosts.await_run(host, &format!("without {unit}"), &ended, HEALTHY_WITHIN);
    }
    let observed = Observed::of(hosts, "node1");
    observed.assert_untidy();
    // Replication is asynchronous, and a lost commit would degrade the cluster.
    let end = hosts.sql("node1", "select pg_current_wal_flush_lsn()").unwrap();
    let has_all =
        format!("{} -XAtc \"select pg_last_wal_receive_lsn() >= '{end}'\" | grep -x t", hosts.psql("node2"));
    hosts.await_run("node2", "caught up", &has_all, HEALTHY_WITHIN);
    hosts.kill("node1");
    hosts.await_run("node2", "writable", WRITES, HEALTHY_WITHIN);
    // node2 has taken over the HTTP server that node1 chose in `pgfo init`.
    hosts.await_run("node2", "found by a load balancer", IS_PRIMARY, HEALTHY_WITHIN);
    let told = "pgfo status | head -n 6 | xargs -d '\n' | grep 'no automatic failover is possible.*last failover.*from node1 to node2'";
    hosts.await_run("node2", "told of the failover", &format!("COLUMNS=400 {told}"), HEALTHY_WITHIN);
    observed.assert_same_on(hosts, "node2");
    hosts.boot_one("node1");
    for host in MADE {
        hosts.await_run(host, "healthy after a host was lost", "pgfo status", HEALTHY_WITHIN);
    }
    observed
}

fn boot_both_layouts() -> Hosts {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|layout| layout.package(dir.path(), None));
    Hosts::boot_layouts(&[
        ("node1", Layout::Debian, &deb),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
    ])
}

#[test]
fn the_readme_has_the_commands_of_the_quick_start() {
    let prompts = include_str!("../../README.md").lines().filter_map(|line| line.split_once("# "));
    let shown: Vec<_> =
        prompts.filter(|(host, _)| MADE.contains(host)).map(|(host, line)| (host, line.trim())).collect();
    let run = steps().into_iter().flat_map(|(on, blocks)| blocks[0].lines().map(move |line| (on[0], line)));
    let run: Vec<_> = run.filter(|(_, line)| line.starts_with("pgfo ") && *line != "pgfo status").collect();
    assert_eq!(shown, run);
}

#[test]
fn the_quick_start_leads_to_a_cluster_that_fails_over_and_switches_back() {
    let mut hosts = boot_both_layouts();
    make_untidy(&hosts, ("node1", 15), &["node2"]);
    // The quick start requires the same port on both hosts.
    let (directory, unit) = (Layout::Rpm.config_directory(), Layout::Rpm.unit());
    hosts.run(
        "node2",
        &format!("echo 'port = 5433' >> {directory}/postgresql.conf; systemctl restart {unit}"),
    );
    set_up(&hosts, false);
    hosts.run("witness1", &format!("grep -xF '[wal_store]' {CONFIG}"));
    hosts.sql("node1", "create table orders (server text); grant all on orders to app").unwrap();
    let client = "timeout 10 psql -XAtq 'host=10.0.0.100 port=5433 user=app password=app dbname=postgres connect_timeout=2' -c";
    let commit_on = |hosts: &Hosts, host: &str| {
        let insert = format!("{client} \"insert into orders values ('{host}')\"");
        hosts.await_run("witness1", "committing through the virtual address", &insert, HEALTHY_WITHIN);
        hosts.run(host, "ip address | grep -F 10.0.0.100/");
    };
    commit_on(&hosts, "node1");

    hosts.kill("node1");
    commit_on(&hosts, "node2");
    hosts.boot_one("node1");
    for host in MADE {
        hosts.await_run(host, "healthy after a host was lost", "pgfo status", HEALTHY_WITHIN);
    }
    hosts.run("node1", "pgfo switchover --to node1");
    let kept =
        format!("{client} 'select distinct server from orders order by 1' | xargs | grep -x 'node1 node2'");
    hosts.await_run("witness1", "reading every commit", &kept, HEALTHY_WITHIN);
    commit_on(&hosts, "node1");
    hosts.await_run("node1", "healthy after the switchover", "pgfo status", HEALTHY_WITHIN);
}

#[test]
fn an_asynchronous_cluster_with_different_ports_fails_over_and_switches_back() {
    let mut hosts = boot_both_layouts();
    let observed = set_up_and_fail_over(&mut hosts, &[]);
    hosts.run("node1", "pgfo switchover --to node1");
    hosts.await_run("node1", "healthy after the switchover", "pgfo status", HEALTHY_WITHIN);
    observed.assert_same_on(&hosts, "node1");
    rebuild_while_down(&hosts, "node2", "node1");
}

/// Only the unit may start a standby after a rejoin, also if PostgreSQL did not run when the rejoin began.
fn rebuild_while_down(hosts: &Hosts, standby: &str, primary: &str) {
    let (unit, data) = (hosts.layout(standby).unit(), hosts.layout(standby).data_directory());
    let postmaster = format!("$(head -n 1 {data}/postmaster.pid)");
    let crash = format!("pid={postmaster}; kill -QUIT $pid; tail --pid=$pid -s 0.01 -f /dev/null");
    let (stop, rebuild) = (format!("systemctl stop {unit}"), format!("pgfo rejoin {standby} --rebuild"));
    let assert_in_unit = || {
        hosts.await_run(primary, "healthy after a rebuild", "pgfo status", HEALTHY_WITHIN);
        hosts.run(standby, &format!("grep -F {unit} /proc/{postmaster}/cgroup"));
    };
    for script in [format!("{crash}; runuser -u postgres -- {rebuild}"), format!("{stop}; {rebuild}")] {
        hosts.run(standby, &format!("cd /; {script}"));
        assert_in_unit();
    }
    // The daemon, which runs the command for another host, may not start a unit.
    hosts.run(standby, &stop);
    refused(hosts, primary, &rebuild, 6, &format!("run `systemctl start {unit}"));
    hosts.run(standby, &format!("systemctl start {unit}"));
    assert_in_unit();
    crate::contents::assert_same_contents(hosts, &[primary, standby]);
}

#[test]
#[ignore = "takes ten minutes: run `make test-long`"]
fn a_cluster_that_is_set_up_by_the_quick_start_recovers_after_each_failure() {
    let dir = tempfile::tempdir().unwrap();
    let [deb, rpm] = [Layout::Debian, Layout::Rpm].map(|layout| layout.package(dir.path(), None));
    let mut hosts = Hosts::boot_layouts(&[
        ("node1", Layout::Debian, &deb),
        ("node2", Layout::Rpm, &rpm),
        ("witness1", Layout::Debian, &deb),
        ("node3", Layout::Debian, &deb),
    ]);
    let observed = set_up_and_fail_over(&mut hosts, &["node3"]);
    // node2 has taken over the answer that node1 gave to `pgfo init`.
    refused(&hosts, "witness1", "pgfo config set deadlock_timeout=9s", 5, "a witness may not");
    hosts.run("node1", "pgfo config set deadlock_timeout=9s");
    assert_eq!(hosts.sql("node2", "show deadlock_timeout").as_deref(), Some("9s"));
    hosts.run("node1", "pgfo config reset deadlock_timeout");
    hosts.run("node2", "journalctl -u pgfo | grep 'changed a PostgreSQL setting.*on node1'");
    hosts.run("node2", &format!("echo '[typo]' >> {CONFIG} && ! systemctl reload pgfo"));
    hosts.await_run(
        "node1",
        "told of the refusal",
        "pgfo status --json | grep reload-refused",
        HEALTHY_WITHIN,
    );
    hosts.run("node2", &format!("sed -i '$d' {CONFIG} && systemctl reload pgfo"));
    hosts.await_run("node2", "healthy after a reload", "pgfo status", HEALTHY_WITHIN);

    // A third data member replaces the witness.
    hosts.run("node3", "apt install ./pgfo_*.deb");
    // Another tool can provide the base backup.
    let copy = "--copy-command 'PGPASSFILE=/etc/pgfo/pgpass pg_basebackup -h 10.0.0.1 -p 5433 -U pgfo -c fast -D %d'";
    invite(&hosts, "node3", copy);
    hosts.run("node2", "pgfo member remove witness1");
    await_healthy(&hosts, "the members changed");
    assert_eq!(primary(&hosts, &NODES), "node2");
    hosts.run("node1", "pgfo switchover --to node1");
    await_healthy(&hosts, "node1 took over again");
    hosts.sql("node1", "create table kept (what text)").unwrap();

    kill_postmaster(&hosts, "node1");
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
    let reported = hosts.run(past, &format!("cat {}.pgfo/*/lost.json", hosts.layout(past).data_directory()));
    assert!(reported.contains("public.lost"), "{reported}");

    // The runbook's step after a drill, without which a third crash would not move the primary.
    for host in NODES {
        hosts.run(host, "systemctl restart pgfo");
    }
    await_healthy(&hosts, "the daemons were restarted");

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
    // Base backups and pg_rewind have copied files between the layouts. Each member must still behave like the first primary.
    for host in NODES {
        if host != primary(&hosts, &NODES) {
            hosts.run(host, &format!("pgfo switchover --to {host}"));
            await_healthy(&hosts, &format!("{host} took over"));
        }
        observed.assert_same_on(&hosts, host);
    }

    // Planned maintenance: a standby becomes the primary, and the former primary follows it.
    let gives = primary(&hosts, &NODES);
    let reported = hosts.run(gives, "pgfo switchover");
    assert!(reported.contains("is the primary of term"), "{reported}");
    await_healthy(&hosts, "a switchover");
    assert_ne!(primary(&hosts, &NODES), gives);
    hosts.run(gives, "pgfo restart --all");
    await_healthy(&hosts, "all were restarted");
    let stays = primary(&hosts, &NODES);
    let unit = hosts.layout(stays).unit();
    hosts.run(
        stays,
        &format!("pgfo pause --for 10m --reason \"new kernel\" && systemctl restart {unit} && pgfo resume"),
    );
    await_healthy(&hosts, "PostgreSQL was restarted within a pause");
    assert_eq!(primary(&hosts, &NODES), stays);

    // Run the commands that Debian's package scripts run when `apt` upgrades PostgreSQL.
    if stays == "node2" {
        hosts.run(stays, "pgfo switchover --to node1");
        await_healthy(&hosts, "a Debian host took over");
    }
    let fourth = primary(&hosts, &NODES);
    hosts.run(fourth, "deb-systemd-invoke stop 'postgresql@15-*'");
    hosts.run(fourth, "systemctl daemon-reload; invoke-rc.d postgresql start");
    await_healthy(&hosts, "PostgreSQL was upgraded");

    // Upgrade pgfo member by member. PostgreSQL keeps running, and the primary stays the same.
    let leads = primary(&hosts, &NODES);
    for host in NODES {
        upgrade(&hosts, host, dir.path());
        await_healthy(&hosts, &format!("pgfo was upgraded on {host}"));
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
    crate::contents::assert_same_contents(&hosts, &NODES);
}
