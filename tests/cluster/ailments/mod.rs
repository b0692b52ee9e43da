//! The forecast must come true on a host that has an ailment. Each row of `table` applies an ailment, reads the forecast, causes an
//! event, and compares the outcome. It then applies the cure, follows the advice of the status, and expects a healthy cluster.

mod clients;
mod table;

use crate::rejoin_layouts::Mounted;
use crate::support::{self, within};
use pgfo_lab::testbed::{Auth, Client, ClientOptions, Cluster, Deadline, Node, SandboxOptions, StopMode};
use serde_json::Value;
use std::net::TcpListener;
use std::time::Duration;

/// A finding that may be temporary is reported after 15 s.
const NOTICED_WITHIN: Duration = Duration::from_secs(22);
/// All members have completed a round of checks this long after the first fault.
const ROUND: Duration = Duration::from_secs(5);
/// What has not happened after this time will not happen.
const NEVER: Duration = Duration::from_secs(20);
const SETTINGS: &str = "[replication]\nmode = \"quorum\"\n[rejoin]\nmode = \"rewind\"\n";
/// The functions that a row may use. Its commands run as PostgreSQL's user in the data directory. `$SILENT` is a port that
/// accepts connections and never answers.
const SHELL: &str = r#"set -e
sql() { psql -XAtq "$CONNINFO user=postgres" -c "$1"; }
sql_in() { PGOPTIONS='-c event_triggers=off' psql -XAtq "$CONNINFO user=postgres dbname=$1" -c "$2"; }
on_login() { sql_in "$1" "CREATE FUNCTION ailment() RETURNS event_trigger LANGUAGE plpgsql AS \$\$ BEGIN $2; END \$\$;
  CREATE EVENT TRIGGER ailment ON login EXECUTE FUNCTION ailment()"; }
hba() { sed -i "1i $1 # ailment" pg_hba.conf; reload; }
unhba() { sed -i '/# ailment$/d' pg_hba.conf; reload; }
end_sessions() { sql "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE $1 AND pid <> pg_backend_pid()"; }
reload() { pg_ctl -s -D . reload || true; }
conf() { printf '%s # ailment\n' "$@" >> postgresql.conf; reload; }
unconf() { sed -i '/# ailment$/d' postgresql.conf; reload; }
auto() { sql "ALTER SYSTEM SET $1 = '$2'"; reload; }
unauto() { sed -i "/^$1 = '$2'/d" postgresql.auto.conf; reload; }
"#;

/// Where an ailment is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum On {
    Primary,
    Standby,
    Both,
    /// The standby of a cluster with data checksums.
    Pages,
    /// The standby, whose `pg_wal` is a small file system.
    WalDisk,
    /// The primary, whose data directory is a small file system.
    DataDisk,
    /// A second standby, which takes the place of the witness. The election needs its vote.
    Voter,
    /// The system catalogs, which only the current primary can change.
    Catalog,
    /// The catalogs of an application's database. The version of PostgreSQL has login triggers.
    Shop,
    /// The host that the event stops, before it boots again.
    Stopped,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Event {
    PrimaryLost,
    StandbyLost,
    Switchover,
    /// The primary's postmaster gets SIGTERM while a client keeps its session.
    SmartShutdown,
    /// Both hosts reboot.
    PowerCut,
    /// The application cannot log in or write. The status says so, and no failover follows.
    Outage,
    /// The same, and a switchover ends the outage.
    OutageUntilSwitchover,
    /// The application keeps working, so the status reports no outage.
    NoOutage,
    /// The operator switches over to leave the host, which cannot follow until the cure.
    Evacuation,
    /// The forecast promises no failover, although an old session of pgfo may still allow one.
    NoPromise,
    /// The standby crashes and fails to start. The status gives PostgreSQL's reason, which has these words.
    FailedStart(&'static str),
}

struct Ailment {
    on: On,
    event: Event,
    apply: &'static str,
    cure: &'static str,
}

impl Ailment {
    fn play(&self) {
        // SCRAM logins are expensive, and matter only for the ailments of the role.
        let auth = if self.on == On::Catalog { Auth::Scram } else { Auth::Trust };
        let mut builder = support::cluster_with_daemons();
        if self.on == On::Shop {
            builder = builder.sandbox(SandboxOptions {
                postgres_bin: Some(support::postgres(17).program("")),
                ..support::sandbox_options()
            });
        }
        let cluster = if self.on == On::Pages { builder.checksums() } else { builder }
            .data(if self.on == On::Voter { 3 } else { 2 })
            .witness(if self.on == On::Voter { 0 } else { 1 })
            .as_installed()
            .auth(auth)
            .toml(SETTINGS)
            .build()
            .unwrap();
        cluster.wait_quorum(1, within(40)).unwrap();
        let (mut primary, mut standby) = (cluster.node("node1"), cluster.node("node2"));
        let _disk = match self.on {
            On::WalDisk => Some(small_disk(&cluster, standby, "pg_wal", "160m,nr_inodes=100")),
            On::DataDisk => Some(small_disk(&cluster, standby, "", "512m,nr_inodes=2000")),
            _ => None,
        };
        if self.on == On::DataDisk {
            support::expect(primary, "switchover", 0);
            cluster.wait_quorum(1, within(40)).unwrap();
            (primary, standby) = (standby, primary);
        }
        let is_of_clients =
            matches!(self.event, Event::Outage | Event::OutageUntilSwitchover | Event::NoOutage);
        let application = is_of_clients.then(|| clients::Application::start(primary));
        // The daemon has to see the application before its ailment, and nothing shows that it has.
        std::thread::sleep(if is_of_clients { ROUND } else { Duration::ZERO });
        primary.query("CREATE TABLE probe ()").unwrap();
        let rarely = Duration::from_millis(200);
        let client = Client::start(
            &cluster,
            ClientOptions { interval: rarely, probe_interval: rarely, ..ClientOptions::default() },
        )
        .unwrap();
        let hosts = match self.on {
            On::Primary | On::Catalog | On::Shop | On::DataDisk => vec![primary],
            On::Standby | On::Pages | On::WalDisk => vec![standby],
            On::Both => vec![primary, standby],
            On::Voter => vec![cluster.node("node3")],
            On::Stopped => Vec::new(),
        };
        let (silent, term) = (TcpListener::bind("127.0.0.1:0").unwrap(), primary.status().unwrap().term.0);
        for node in &hosts {
            shell(&cluster, node, &format!("SILENT={}\n{}", silent.local_addr().unwrap().port(), self.apply));
        }
        let forecast = forecast(&cluster, !hosts.is_empty() && !is_of_clients);
        self.compare(&cluster, (primary, standby), term, &forecast);
        drop(silent);

        let hosts = if matches!((self.on, self.event), (On::Catalog, _) | (On::Shop, Event::PrimaryLost)) {
            vec![cluster.wait_primary(None, within(20)).unwrap()]
        } else {
            hosts
        };
        for node in hosts {
            shell(&cluster, node, self.cure);
        }
        follow_advice(&cluster);
        drop(application);
        assert!(!is_of_clients || cluster.data_nodes().any(clients::writes));
        client.wait_acks(5, within(20)).unwrap();
        assert_eq!(client.lost(cluster.wait_primary(None, within(20)).unwrap()).unwrap(), []);
        drop(client.stop());
        support::assert_same_contents(&cluster);
        support::finish(&cluster);
    }

    fn compare(&self, cluster: &Cluster, (primary, standby): (&Node, &Node), term: u64, forecast: &Value) {
        let comes_true = |what: &str, is_foreseen: bool, happens: &dyn Fn() -> bool| {
            let deadline = if is_foreseen { within(15) } else { Deadline::after(NEVER) };
            let mut happened = happens();
            while !happened && !deadline.has_passed() {
                // Each attempt costs a login.
                std::thread::sleep(Duration::from_millis(500));
                happened = happens();
            }
            assert_eq!(
                happened,
                is_foreseen,
                "{what}; the forecast was {forecast}\n{}",
                pgfo(cluster, "status").1
            );
        };
        let boots = |node: &Node| {
            if self.on == On::Stopped {
                shell(cluster, node, self.apply);
            }
            let stays_down = forecast["would_not_start"]
                .as_array()
                .is_some_and(|names| names.contains(&node.name().into()));
            boot(node);
            comes_true("PostgreSQL starts again", !stays_down, &|| node.session().is_ok());
        };
        match self.event {
            Event::PrimaryLost => {
                primary.kill_node().unwrap();
                comes_true("a standby takes over", forecast["possible"] == true, &|| {
                    cluster.data_nodes().skip(1).any(commits)
                });
                boots(primary);
            }
            Event::StandbyLost => {
                standby.kill_node().unwrap();
                comes_true("commits resume", forecast["needs_standbys"] != true, &|| commits(primary));
                boots(standby);
            }
            Event::Switchover => {
                let is_allowed = pgfo(cluster, "switchover --dry-run").0 == 0;
                let (exit, said) = pgfo(cluster, "switchover");
                assert_eq!(exit == 0, is_allowed, "{said}");
                let is_followed = |node: &Node| {
                    node.query_one("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'")
                        .is_ok_and(|count| count == "1")
                };
                let expected = if is_allowed { standby } else { primary };
                comes_true("the primary commits and has its standby", true, &|| {
                    commits(expected) && is_followed(expected)
                });
            }
            Event::SmartShutdown => {
                let _pooled = primary.session().unwrap();
                primary.signal_postmaster(rustix::process::Signal::TERM).unwrap();
                comes_true("the standby takes over", forecast["possible"] == true, &|| commits(standby));
            }
            Event::PowerCut => {
                cluster.data_nodes().for_each(|node| node.kill_node().unwrap());
                cluster.data_nodes().for_each(boot);
                comes_true("commits resume", true, &|| cluster.data_nodes().any(commits));
            }
            Event::Outage => {
                clients::await_outage(cluster);
                assert!(!clients::writes(primary));
                clients::assert_no_failover(cluster, term, true);
            }
            Event::OutageUntilSwitchover => {
                clients::await_outage(cluster);
                support::expect(standby, "switchover --drain 0", 0);
                comes_true("the application writes", true, &|| clients::writes(standby));
            }
            Event::NoOutage => {
                clients::assert_no_failover(cluster, term, false);
                assert!(clients::writes(primary));
            }
            Event::Evacuation => {
                support::expect(primary, "switchover", 0);
                comes_true("the standby commits", true, &|| commits(standby));
            }
            Event::NoPromise => {
                let words = "no automatic failover is possible";
                comes_true(words, true, &|| pgfo_on(cluster.node("witness1"), "check").1.contains(words));
            }
            Event::FailedStart(reason) => {
                standby.kill_node().unwrap();
                shell(cluster, standby, self.apply);
                boot(standby);
                await_first_fault(cluster, cluster.node("witness1"), reason);
                println!("{}", pgfo(cluster, "status").1);
                shell(cluster, standby, self.cure);
            }
        }
    }
}

fn small_disk(cluster: &Cluster, standby: &Node, part: &str, size: &str) -> Mounted {
    standby.stop_postgres(StopMode::Fast).unwrap();
    let disk = Mounted::on(
        &standby.data_directory().unwrap().join(part).components().collect::<std::path::PathBuf>(),
    );
    disk.resize(size);
    standby.start_postgres().unwrap();
    cluster.wait_healthy(within(40)).unwrap();
    disk
}

/// Starts the daemon and PostgreSQL. The caller finds out whether PostgreSQL runs.
fn boot(node: &Node) {
    if let Err(why) = node.start_services() {
        println!("{} did not start: {why}", node.name());
    }
}

fn shell(cluster: &Cluster, node: &Node, commands: &str) {
    let path = format!("{}:/usr/bin:/bin", cluster.sandbox().postgres().program("").display());
    let script = format!("{SHELL}cd '{}'\n{commands}", node.data_directory().unwrap().display());
    let prepare = |shell: &mut std::process::Command| {
        _ = shell.args(["-c", &script]).env("PATH", path).env("CONNINFO", node.conninfo().unwrap())
    };
    cluster.sandbox().run(None, "/bin/sh", prepare).unwrap();
}

/// Runs a command on a data member whose daemon runs.
fn pgfo(cluster: &Cluster, line: &str) -> (i32, String) {
    pgfo_on(cluster.data_nodes().find(|node| node.is_daemon_running()).unwrap(), line)
}

fn pgfo_on(node: &Node, line: &str) -> (i32, String) {
    let config = node.config_file().display().to_string();
    support::pgfo(node, &Vec::from_iter(line.split_whitespace().chain(["--config", &config])))
}

/// Returns whether a new session gets a commit acknowledged.
fn commits(node: &Node) -> bool {
    node.session()
        .and_then(|mut it| it.query("INSERT INTO probe DEFAULT VALUES", Duration::from_secs(2)))
        .is_ok()
}

/// Returns the faults that the members report. Each request makes its daemon repeat its checks.
fn faults(cluster: &Cluster) -> Vec<String> {
    std::thread::sleep(Duration::from_secs(2));
    let of = |node: &Node| {
        node.status().map_or_else(
            |why| vec![why.to_string()],
            |it| serde_json::from_value(it.raw["complaints"].clone()).unwrap(),
        )
    };
    cluster.nodes().iter().flat_map(of).collect()
}

fn forecast(cluster: &Cluster, has_ailment: bool) -> Value {
    if has_ailment {
        // A harmless ailment causes no event that could be awaited.
        let deadline = Deadline::after(NOTICED_WITHIN);
        while faults(cluster).is_empty() && !deadline.has_passed() {}
        let round = Deadline::after(ROUND);
        while !faults(cluster).is_empty() && !round.has_passed() {}
    }
    // One late probe on a busy machine changes the forecast for a heartbeat.
    let read = || serde_json::from_str::<Value>(&pgfo(cluster, "check --json").1).unwrap();
    let steady = || {
        let (before, faults, report) = (read(), faults(cluster), read());
        let is_steady = before["failover"]["blocker"]["kind"] == report["failover"]["blocker"]["kind"];
        is_steady.then_some((report, faults)).ok_or_else(|| before.to_string())
    };
    let (report, faults) = cluster.wait_until("a steady forecast", within(10), steady).unwrap();
    println!("{}\n{:#?}", report["summary"], faults.into_iter().collect::<std::collections::BTreeSet<_>>());
    report["failover"].clone()
}

/// Returns the host and the arguments of the first command that a status gives as data.
fn first_remedy(cluster: &Cluster) -> Option<(String, String)> {
    cluster.nodes().iter().find_map(|node| {
        let report = node.status().ok()?.raw;
        let remedy = report["faults"].as_array()?.iter().find_map(|fault| fault.get("remedy"))?;
        let arguments: Vec<String> = serde_json::from_value(remedy["arguments"].clone()).unwrap();
        Some((remedy["host"].as_str()?.to_owned(), arguments.join(" ")))
    })
}

/// Lets pgfo work for a while, then runs the commands that the status advises, and repeats that until the cluster is healthy.
fn follow_advice(cluster: &Cluster) {
    let (deadline, mut patience) = (within(30), Deadline::after(NEVER));
    loop {
        let advice = faults(cluster).join("\n");
        if advice.is_empty() {
            return;
        }
        assert!(!deadline.has_passed(), "the advice has not healed the cluster:\n{advice}");
        if !patience.has_passed() {
            continue;
        }
        if let Some((host, command)) = first_remedy(cluster) {
            println!("pgfo {command}: {:?}", pgfo_on(cluster.node(&host), &command));
        }
        for node in cluster.data_nodes() {
            let name = node.name();
            // A readiness finding gives its remedy only as text.
            let advised = advice
                .contains(&format!("`pgfo rejoin {name} --rebuild`"))
                .then(|| format!("rejoin {name} --rebuild"));
            let needs_restart = advice.lines().any(|it| {
                it.starts_with(name)
                    && (it.contains(&format!("`pgfo restart --on {name}"))
                        || it.contains("restart its PostgreSQL")
                        || it.contains("restart PostgreSQL"))
            });
            if let Some(command) = advised.or_else(|| needs_restart.then(|| format!("restart {name}"))) {
                println!("pgfo {command}: {:?}", pgfo(cluster, &command));
            } else if !node.is_postgres_running()
                && (advice.contains("run `pgfo postgres start") || advice.contains("start it manually"))
            {
                boot(node);
            }
        }
        patience = Deadline::after(NEVER);
    }
}

/// Waits until the first fault that `node` reports contains `words`.
fn await_first_fault(cluster: &Cluster, node: &Node, words: &str) {
    let first = || {
        let faults = &node.status().map_err(|why| why.to_string())?.raw["complaints"];
        faults[0].to_string().contains(words).then_some(()).ok_or_else(|| faults.to_string())
    };
    cluster.wait_until(words, within(20), first).unwrap();
}

#[test]
fn a_test_commit_with_an_unexpected_error_is_a_fault_and_causes_no_failover() {
    let cluster = support::healthy(
        support::quick_cluster().data(2).witness(1).toml("[escalation]\nproof_interval = '1s'\n"),
    );
    let primary = cluster.node("node1");
    let postmaster = support::postmaster_pid(primary);
    primary.query("ALTER FUNCTION pg_current_xact_id RENAME TO renamed").unwrap();
    await_first_fault(&cluster, cluster.node("node2"), "this primary cannot commit");
    primary.query("ALTER FUNCTION renamed RENAME TO pg_current_xact_id").unwrap();
    cluster.wait_healthy(within(20)).unwrap();
    assert!(support::is_run_by(primary, postmaster));
}

#[test]
fn the_first_fault_of_an_outage_says_why_the_last_attempt_failed() {
    let cluster = support::healthy(support::quick_cluster().data(2).witness(1));
    let standby = cluster.node("node2");
    shell(&cluster, standby, r#"conf "include 'gone.conf'""#);
    cluster.node("node1").kill_node().unwrap();
    await_first_fault(
        &cluster,
        cluster.node("witness1"),
        "the last election could not stop this member's WAL receiver",
    );
    shell(&cluster, standby, "unconf");
    cluster.wait_primary(Some("node1"), within(20)).unwrap();
}
