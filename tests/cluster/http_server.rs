//! A load balancer keeps the primary whatever happens to its daemon, and while slow clients flood its HTTP server.

use crate::support::{self, finish, http, signal, within};
use pgfo_http::CONNECTIONS_MAX;
use pgfo_lab::testbed::{Cluster, Node, Signal};
use std::collections::VecDeque;
use std::io::Write as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const LEASE: Duration = Duration::from_secs(8);

/// Ends the clients, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Checks the primary until `stop`, and returns the number of checks and those that failed.
fn poll(primary: &Node, stop: &AtomicBool) -> (usize, Vec<String>) {
    let (begun, mut checks, mut failures) = (Instant::now(), 0, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        checks += 1;
        match http::request(primary, "OPTIONS", "/primary", &[]) {
            Ok(response) if response.status == 200 => {}
            other => failures.push(format!("after {:?}: {other:?}", begun.elapsed())),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    (checks, failures)
}

/// Keeps more unfinished requests open than the server admits.
fn flood(primary: &Node, stop: &AtomicBool) {
    let mut open = VecDeque::new();
    while !stop.load(Ordering::Relaxed) {
        let mut stream = primary.connect_http().unwrap();
        stream.write_all(b"GET /status HTTP/1.1\r\nSlow: ").unwrap();
        open.push_back(stream);
        if open.len() > CONNECTIONS_MAX + 50 {
            open.pop_front();
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn run(node: &Node, arguments: &[&str]) -> (i32, String) {
    support::pgfo(node, &[arguments, &["--config", node.config_file().to_str().unwrap()]].concat())
}

fn wait_faults(cluster: &Cluster, node: &Node, words: &str) {
    let found =
        cluster.wait_until(words, within(20), || match node.status().map_err(|why| why.to_string())? {
            status if status.raw.to_string().contains(words) => Ok(()),
            status => Err(status.raw.to_string()),
        });
    found.unwrap();
}

#[test]
fn no_check_fails_while_the_daemon_stops_crashes_or_is_upgraded() {
    // The long lease gives a daemon time to restart on a loaded machine.
    let lease = format!("[lease]\nduration = '{}s'", LEASE.as_secs());
    let builder = support::cluster_with_daemons().data(2).witness(1).own_programs().http().toml(&lease);
    let cluster = support::healthy(builder);
    let (primary, standby) = (cluster.node("node1"), cluster.node("node2"));
    http::wait_status(&cluster, primary, "/primary", 200);
    let server = primary.http_pid().unwrap();
    let healthy = || assert_eq!(cluster.wait_healthy(within(30)).unwrap().primary.as_deref(), Some("node1"));

    let stop = AtomicBool::new(false);
    let (checks, failures) = std::thread::scope(|scope| {
        let stopper = Stop(&stop);
        let poller = scope.spawn(|| poll(primary, &stop));
        scope.spawn(|| flood(primary, &stop));

        primary.kill_daemon().unwrap();
        primary.start_daemon().unwrap();
        healthy();

        // The lease that the daemon leaves behind ends during its absence.
        primary.install_pgfo(Path::new(env!("CARGO_BIN_EXE_pgfo"))).unwrap();
        assert!(primary.stop_daemon().unwrap().success());
        std::thread::sleep(LEASE);
        primary.start_daemon().unwrap();
        let upgraded = cluster.wait_until("the server to execute the new program", within(20), || {
            let program = std::fs::read_link(format!("/proc/{server}/exe")).unwrap().display().to_string();
            if program.ends_with("(deleted)") { Err(program) } else { Ok(()) }
        });
        upgraded.unwrap();
        healthy();

        // The checks also pass during a change of the member list.
        let mark = primary.log_mark();
        let conninfo = format!("conninfo={} connect_timeout=9", standby.conninfo().unwrap());
        let (code, said) = run(primary, &["member", "set", "node2", &conninfo]);
        assert_eq!(code, 0, "{said}");
        support::await_said(&cluster, primary, mark, "applied the new member list");
        healthy();
        drop(stopper);
        poller.join().unwrap()
    });
    assert!(checks > 100 && failures.is_empty(), "of {checks} checks: {failures:#?}\n{}", cluster.evidence());
    assert_eq!(primary.http_pid(), Some(server));

    // A server that starts while the daemon is stopped finds the role, which the next daemon withdraws.
    assert!(primary.stop_daemon().unwrap().success());
    signal(server, Signal::KILL);
    let mut restarted =
        primary.spawn_pgfo(&["http", "--config", primary.config_file().to_str().unwrap()]).unwrap();
    http::wait_status(&cluster, primary, "/primary", 200);
    primary.start_daemon().unwrap();
    healthy();
    assert!(!primary.dir().join("run/last-role.json").exists());
    restarted.kill().and_then(|()| restarted.wait()).unwrap();
    http::wait_status(&cluster, primary, "/primary", 200);

    // Every member reports a standby whose server cannot work, and one that has no server.
    let text = std::fs::read_to_string(standby.config_file()).unwrap();
    let listen = format!("[http]\nlisten = \"{}\"\n", standby.http_address());
    let taken = format!("[http]\nlisten = \"{}\"\n", primary.http_address());
    for (section, words) in
        [(taken.as_str(), "node2: the HTTP server cannot listen"), ("", "http.listen differs")]
    {
        cluster.sandbox().write(&standby.config_file(), &text.replace(&listen, section)).unwrap();
        assert_eq!(run(standby, &["reload"]).0, 0);
        wait_faults(&cluster, primary, words);
        assert_eq!(run(primary, &["status"]).0, 1);
    }
    cluster.sandbox().write(&standby.config_file(), &text).unwrap();
    assert_eq!(run(standby, &["reload"]).0, 0);
    healthy();
    finish(cluster);
}
