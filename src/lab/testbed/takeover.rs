//! Measures one takeover. One client writes continuously to the old primary, while other clients try every standby each
//! millisecond over connections that are already open. The same clients measure every method of promotion, so that the methods
//! can be compared. A restart counts as a takeover by the primary's next postmaster. This module promotes no standby.

use super::cluster::Cluster;
use super::error::{DemoError, Result};
use super::node::Node;
use super::processes::{self, Signal};
use super::session::Session;
use super::wait::Deadline;
use pgfo_replay::BootNanos;
use pgfo_system::os;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The number of commits before the kill, so that the old primary is busy when it dies.
const WARM_UP_COMMITS: u64 = 100;
/// The pause between two write attempts on a standby, which is also the resolution of the measurement. Without a pause, the
/// client would keep a core busy and slow down the promotion.
const TRY_PAUSE: Duration = Duration::from_millis(1);
/// The pause after a connection has failed. Each attempt makes the postmaster start a process.
const RECONNECT_PAUSE: Duration = Duration::from_millis(5);

/// The way in which the old primary is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverFault {
    /// SIGKILL to the postmaster only.
    Postmaster,
    /// SIGKILL to the postmaster, and then to each of its children.
    Instance,
    /// SIGKILL to all processes of the node at once: PostgreSQL, daemon and guard.
    Node,
    /// Like `Node`, and the host no longer responds at all. The cluster must have network namespaces.
    Host,
    /// Nothing is killed. `pgfo switchover` is sent to a standby's daemon.
    Switchover,
    /// Nothing is killed. Two checkpoints are followed by a fast shutdown.
    Stop,
    /// `pgfo restart` is sent to the primary's daemon.
    Restart,
    /// Like `Stop`, and `pg_ctl` then starts the instance again.
    StopAndStart,
}

impl TakeoverFault {
    /// Returns whether the old primary accepts writes again afterwards.
    pub const fn is_restart(self) -> bool {
        matches!(self, Self::Restart | Self::StopAndStart)
    }

    const fn is_planned(self) -> bool {
        self.is_restart() || matches!(self, Self::Switchover | Self::Stop)
    }
}

/// The timeout for a checkpoint, or for a command that includes checkpoints.
const PLANNED_WITHIN: Duration = Duration::from_secs(900);

/// The measurements of one takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The time from the last commit acknowledged before the kill to the first commit acknowledged by the new primary.
    pub outage: Duration,
    /// From the kill to the first commit acknowledged by the new primary.
    pub kill_to_first_ack: Duration,
    /// The number of acknowledged commits that the new primary does not have.
    pub lost: usize,
    /// When the kill was sent.
    pub killed: BootNanos,
    pub new_primary: String,
}

/// Creates the table that [`measure`] writes to, and waits until every standby has it.
pub fn prepare(cluster: &Cluster, old: &Node) -> Result<()> {
    old.query("CREATE TABLE takeover (id bigint PRIMARY KEY)")?;
    for standby in standbys(cluster, old) {
        cluster.wait_until("the table to be on every standby", Deadline::secs(10), || {
            standby.query("SELECT 1 FROM takeover").map(drop).map_err(|error| error.to_string())
        })?;
    }
    Ok(())
}

/// Clients that write to the old primary periodically, until it is gone.
pub(super) struct Crowd(Vec<JoinHandle<()>>);

/// The time between two writes of one such client.
const THINKS: Duration = Duration::from_millis(100);

impl Crowd {
    pub(super) fn start(old: &Node, clients: u16, within: Duration) -> Result<Self> {
        let begin = |number: u16| {
            let mut session = old.session()?;
            // Each client has its own range of ids, below the ids of the clients that try the standbys.
            let first = -1_000_000 * (i64::from(number) + 1);
            Ok(std::thread::spawn(move || {
                for row in 0.. {
                    let sql = format!("INSERT INTO takeover VALUES ({})", first - row);
                    if session.query(&sql, within).is_err() {
                        return;
                    }
                    std::thread::sleep(THINKS);
                }
            }))
        };
        (0..clients).map(begin).collect::<Result<_>>().map(Self)
    }

    pub(super) fn finish(self) -> Result<()> {
        let ended = self.0.into_iter().all(|client| client.join().is_ok());
        if ended { Ok(()) } else { Err(DemoError::State("a client panicked".into())) }
    }
}

/// Kills `old` under load, calls `at_the_kill` immediately, and measures the time until writes are accepted again.
pub fn measure(
    cluster: &Cluster,
    old: &Node,
    fault: TakeoverFault,
    clients: u16,
    within: Duration,
    at_the_kill: impl FnOnce() -> Result<()>,
) -> Result<Takeover> {
    let (found, first) = channel();
    let stop = Arc::new(AtomicBool::new(false));
    let successors = if fault.is_restart() { vec![old] } else { standbys(cluster, old).collect() };
    let trying: Vec<_> = successors
        .into_iter()
        .map(|node| try_to_write(node, fault.is_restart(), found.clone(), Arc::clone(&stop), within))
        .collect::<Result<_>>()?;
    if matches!(fault, TakeoverFault::Switchover | TakeoverFault::Restart) {
        let command = if fault.is_restart() { "restart" } else { "switchover" };
        // The primary decides from the heartbeats that it has received, and a member that has just started has reported little
        // about itself.
        // Without an estimate, the dry run leaves the buffers dirty.
        let how = &["--dry-run", "--no-estimate"];
        cluster.wait_until(&format!("a {command} to be possible"), Deadline::secs(30), || {
            order(cluster, old, command, how).map_err(|why| why.to_string())
        })?;
    }
    let crowd = Crowd::start(old, clients, within)?;
    let writer = Writer::start(old.session()?, within);
    writer.await_commits(WARM_UP_COMMITS)?;
    let none = || DemoError::State("there is no standby to send the request to".into());
    let asked = standbys(cluster, old).next().ok_or_else(none)?;
    let instance = if fault == TakeoverFault::Instance { old.instance()? } else { Vec::new() };
    let (killed_at, killed) = (Instant::now(), os::boot_now());
    match fault {
        TakeoverFault::Postmaster => drop(old.signal_postmaster_kill()?),
        TakeoverFault::Instance => {
            instance.into_iter().try_for_each(|pid| processes::send(pid, Signal::KILL))?
        }
        TakeoverFault::Node => old.kill_node()?,
        TakeoverFault::Host => cluster.cut_power(old)?,
        TakeoverFault::Switchover => order(cluster, asked, "switchover", &["--drain", "0"])?,
        TakeoverFault::Stop => shut_down(old)?,
        TakeoverFault::Restart => order(cluster, old, "restart", &[])?,
        TakeoverFault::StopAndStart => shut_down(old).and_then(|()| old.launch_after_shutdown())?,
    }
    at_the_kill()?;
    let deadline = Deadline::after(within);
    let first = first.recv_timeout(within);
    stop.store(true, Ordering::Relaxed);
    let (new_primary, first_ack) = first.map_err(|why| {
        DemoError::timed_out("a member to accept writes", deadline, why.to_string(), cluster.evidence())
    })?;
    for one in trying {
        one.join().map_err(|_| DemoError::State("a client panicked".into()))?;
    }
    let acked = writer.finish()?;
    crowd.finish()?;
    // A busy backend outlives its postmaster and keeps acknowledging commits that will be lost. That does not count as
    // service, so the outage begins with the last commit before the kill.
    let counts = |at: Instant| at <= killed_at || fault.is_planned();
    let last_ack = acked.iter().rev().find(|(_, at)| counts(*at)).map_or(killed_at, |(_, at)| *at);
    let rows = cluster.node(&new_primary).query("SELECT id FROM takeover")?;
    let present: BTreeSet<&str> = rows.iter().filter_map(|row| row.first()?.as_deref()).collect();
    let lost = acked.iter().filter(|(id, _)| !present.contains(&*id.to_string())).count();
    Ok(Takeover {
        outage: first_ack.saturating_duration_since(last_ack),
        kill_to_first_ack: first_ack.saturating_duration_since(killed_at),
        lost,
        killed,
        new_primary,
    })
}

/// Stops a primary with the shortest outage: the second checkpoint writes what became dirty during the first.
fn shut_down(primary: &Node) -> Result<()> {
    primary.session()?.query("CHECKPOINT; CHECKPOINT", PLANNED_WITHIN)?;
    primary.stop_postmaster()
}

fn order(cluster: &Cluster, asked: &Node, command: &str, how: &[&str]) -> Result<()> {
    let config = asked.config_file().to_string_lossy().into_owned();
    let arguments = [&[command, "--config", &config], how].concat();
    let output = asked.pgfo(&arguments, PLANNED_WITHIN)?;
    if output.status.success() {
        return Ok(());
    }
    let said =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    let evidence = cluster.evidence();
    Err(DemoError::State(format!("pgfo {command} failed with {}: {said}\n{evidence}", output.status)))
}

fn standbys<'a>(cluster: &'a Cluster, old: &'a Node) -> impl Iterator<Item = &'a Node> {
    cluster.data_nodes().filter(|node| node.name() != old.name())
}

/// Tries to write to one member until the write succeeds. With `awaits_restart`, the running postmaster gets no write.
fn try_to_write(
    node: &Node,
    awaits_restart: bool,
    found: Sender<(String, Instant)>,
    stop: Arc<AtomicBool>,
    within: Duration,
) -> Result<JoinHandle<()>> {
    let mut session = node.session()?;
    let (name, conninfo) =
        (node.name().to_owned(), node.require_postgres()?.access.superuser("pgfo_harness"));
    // Use a unique negative id, so that it cannot collide with the old primary's rows.
    let row = 0 - i64::from(node.postgres_port()?);
    let sql = if awaits_restart {
        let started = node.query_one("SELECT pg_postmaster_start_time()")?;
        format!(
            "INSERT INTO takeover SELECT {row} WHERE pg_postmaster_start_time() > '{started}' RETURNING id"
        )
    } else {
        format!("INSERT INTO takeover VALUES ({row}) RETURNING id")
    };
    Ok(std::thread::spawn(move || {
        while !stop.load(Ordering::Relaxed) {
            match session.query(&sql, within) {
                Ok(rows) if !rows.is_empty() => {
                    // Only the first result is received.
                    let _ignored = found.send((name, Instant::now()));
                    return;
                }
                Err(_) if awaits_restart => {
                    std::thread::sleep(RECONNECT_PAUSE);
                    session = Session::open(&name, &conninfo, within).unwrap_or(session);
                }
                _ => std::thread::sleep(TRY_PAUSE),
            }
        }
    }))
}

/// Writes to the old primary continuously until the connection breaks.
struct Writer {
    thread: JoinHandle<Vec<(u64, Instant)>>,
    progress: Receiver<u64>,
}

impl Writer {
    fn start(mut session: Session, within: Duration) -> Self {
        let (sender, progress) = channel();
        let thread = std::thread::spawn(move || {
            let mut acked = Vec::new();
            for id in 1.. {
                if session.query(&format!("INSERT INTO takeover VALUES ({id})"), within).is_err() {
                    break;
                }
                acked.push((id, Instant::now()));
                // Progress is only read during the warm-up.
                let _ignored = sender.send(id);
            }
            acked
        });
        Self { thread, progress }
    }

    fn await_commits(&self, commits: u64) -> Result<()> {
        while self.progress.recv().map_err(|_| DemoError::State("the old primary refused a write".into()))?
            < commits
        {}
        Ok(())
    }

    fn finish(self) -> Result<Vec<(u64, Instant)>> {
        drop(self.progress);
        self.thread.join().map_err(|_| DemoError::State("the writer panicked".into()))
    }
}
