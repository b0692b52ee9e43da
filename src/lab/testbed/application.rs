//! Measures the outage that an application sees: one client writes continuously, and reconnects after each error.

use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::Node;
use super::session::Session;
use super::takeover::Crowd;
use super::wait::Deadline;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

/// The number of commits before the kill, so that the old primary is busy when it dies.
const WARM_UP_COMMITS: usize = 100;
/// The pause after every host has failed once. Each attempt on a standby forks a backend, which competes with the promotion.
const ROUND_PAUSE: Duration = Duration::from_millis(10);
/// The timeout of a connection attempt or a statement. A proxy may hold either until there is a new primary.
const STEP_WITHIN: Duration = Duration::from_secs(10);

/// What the client saw of one failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The time from the last commit before the kill to the first commit on the new primary.
    pub outage: Duration,
    /// The number of connection attempts and statements that failed in that time.
    pub errors: usize,
}

/// When a step of the client ended, and the name of the member that committed or the error.
type Step = (Instant, Result<String>);

/// Returns the superuser's connection string for a proxy or a virtual address.
pub fn conninfo(host: &str, port: u16) -> String {
    format!("host={host} port={port} user=postgres dbname=postgres application_name=pgfo_client")
}

/// Returns the superuser's connection string for each data member.
pub fn direct(cluster: &Cluster) -> Vec<String> {
    cluster.data_nodes().filter_map(|node| Some(node.postgres()?.access.superuser("pgfo_client"))).collect()
}

/// Kills the postmaster of `old` while a client writes to the first of `conninfos` that accepts writes. The table of
/// [`super::takeover::prepare`] must exist. The client's thread inherits the network namespace of the calling thread.
pub fn measure(old: &Node, conninfos: &[String], clients: u16, within: Duration) -> Result<Seen> {
    let crowd = Crowd::start(old, clients, within)?;
    let stop = AtomicBool::new(false);
    let (report, steps) = channel();
    let seen = std::thread::scope(|scope| {
        scope.spawn(|| write(conninfos, &report, &stop));
        let seen = watch(old, &steps, within);
        stop.store(true, Ordering::Relaxed);
        seen
    })?;
    crowd.finish().map(|()| seen)
}

fn watch(old: &Node, steps: &Receiver<Step>, within: Duration) -> Result<Seen> {
    let deadline = Deadline::after(within);
    let (mut last_commit, mut killed_at) = (Instant::now(), None);
    let (mut commits, mut errors, mut last_error) = (0, 0, String::new());
    while let Some((at, outcome)) = steps.recv_timeout(within).ok().filter(|_| !deadline.has_passed()) {
        match outcome {
            Err(why) => {
                errors += usize::from(killed_at.is_some());
                last_error = why.to_string();
            }
            Ok(member) if member != old.name() && killed_at.is_some() => {
                return Ok(Seen { outage: at - last_commit, errors });
            }
            // A backend that outlives its postmaster acknowledges commits that will be lost. They do not count as service.
            Ok(_) if killed_at.is_some_and(|killed_at| at > killed_at) => {}
            Ok(_) => (last_commit, commits) = (at, commits + 1),
        }
        if commits == WARM_UP_COMMITS && killed_at.is_none() {
            killed_at = Some(Instant::now());
            old.signal_postmaster_kill()?;
        }
    }
    let what = if killed_at.is_some() { "a commit on the new primary" } else { "commits on the old primary" };
    Err(DemoError::timed_out(what, deadline, last_error, old.daemon_log_tail()))
}

fn write(conninfos: &[String], report: &Sender<Step>, stop: &AtomicBool) {
    // The receiver outlives this thread.
    let report = |outcome| drop(report.send((Instant::now(), outcome)));
    let mut id = 0_u64;
    let mut write_until_error = |conninfo: &str| -> Result<()> {
        let mut session = Session::open("client", conninfo, STEP_WITHIN)?;
        while !stop.load(Ordering::Relaxed) {
            id += 1;
            let sql = format!("INSERT INTO takeover VALUES ({id}) RETURNING current_setting('cluster_name')");
            report(Ok(session.query(&sql, STEP_WITHIN)?.into_iter().flatten().flatten().collect()));
        }
        Ok(())
    };
    loop {
        for conninfo in conninfos {
            match write_until_error(conninfo) {
                Err(why) if !stop.load(Ordering::Relaxed) => report(Err(why)),
                _stopped => return,
            }
        }
        std::thread::sleep(ROUND_PAUSE);
    }
}
