//! Applies one disturbance to one cluster, whose first member is the primary, and ends it.

use super::kinds::Kind;
use crate::ordered_parallel::all_in_order;
use crate::testbed::{
    Cluster, ControlGroup, DemoError, Limit, Node, Reversible, SandboxOptions, Session, check_hosts,
};
use anyhow::{Result, anyhow, ensure};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, setpriority_process};
use std::time::{Duration, Instant};

/// Clients that repeat a query on a primary with limited resources.
struct Load {
    limit: Limit,
    clients: usize,
    sql: &'static str,
}

const OVERLOAD: Load = Load {
    limit: Limit::Cpu(25),
    clients: 30,
    sql: "SELECT count(*) FROM (SELECT generate_series(1, 100000)) numbers",
};
/// The clients hold half of the memory, and their temporary files exceed the rest, so that the kernel has to reclaim pages
/// continually. More memory would make the kernel kill a backend, which ends all sessions even without pgfo.
const MEMORY_PRESSURE: Load = Load {
    limit: Limit::Memory(128),
    clients: 4,
    sql: "SET work_mem = '16MB'; \
          WITH wide AS MATERIALIZED (SELECT repeat('x', 8000) FROM generate_series(1, 6000)) \
          SELECT pg_sleep(0.5) FROM (SELECT count(*) FROM wide) counted",
};
/// The priority with which links are cut and restored.
const NICE: i32 = -15;
const QUERY_WITHIN: Duration = Duration::from_secs(60);

/// Checks that this machine has the disks or the control groups that `kind` needs.
pub(super) fn check(kind: Kind, sandbox: &SandboxOptions) -> Result<(), DemoError> {
    match kind {
        Kind::Overload => ControlGroup::new(OVERLOAD.limit).map(drop),
        Kind::MemoryPressure => ControlGroup::new(MEMORY_PRESSURE.limit).map(drop),
        _ if kind.needs_disks() => check_hosts(sandbox),
        _ => Ok(()),
    }
}

/// Returns when the disturbance is over.
pub(super) fn disturb(cluster: &Cluster, kind: Kind, length: Duration) -> Result<()> {
    let (nodes, primary) = (cluster.nodes(), &cluster.nodes()[0]);
    match kind {
        Kind::AllLinks => cut_links(cluster, &nodes[..nodes.len() - 1], &[], length),
        Kind::PrimaryLink => cut_links(cluster, &nodes[..1], &[], length),
        Kind::PrimaryHost => cut_links(cluster, &nodes[..1], &primary.processes(), length),
        Kind::AllDisks => stall_disks(nodes, length),
        Kind::PrimaryDisk => stall_disks(&nodes[..1], length),
        Kind::VoterStopped => {
            for voter in nodes[1..].iter().rev().filter(|node| node.is_daemon_running()) {
                let status = voter.stop_daemon()?;
                ensure!(status.success(), "the daemon of {} did not stop cleanly: {status}", voter.name());
            }
            std::thread::sleep(length);
            Ok(cluster.start_daemons()?)
        }
        Kind::Overload => OVERLOAD.run(primary, length),
        Kind::MemoryPressure => MEMORY_PRESSURE.run(primary, length),
    }
}

/// Isolates `nodes`, and stops the processes `frozen` for the same time. A thread with a raised priority does that, because a busy
/// machine would otherwise stretch a tolerated stall beyond the limit.
fn cut_links(cluster: &Cluster, nodes: &[Node], frozen: &[u32], length: Duration) -> Result<()> {
    let stall = || {
        match setpriority_process(Some(rustix::thread::gettid()), NICE) {
            // Root may lack that right in a container. The length is then less exact.
            Err(Errno::ACCESS) => {}
            raised => raised?,
        }
        // Ending a stall takes about as long as beginning it, so the time counts from now.
        let begun = Instant::now();
        signal(frozen, Signal::STOP)?;
        nodes.iter().try_for_each(|node| cluster.isolate(node.name()))?;
        std::thread::sleep(length.saturating_sub(begun.elapsed()));
        nodes.iter().try_for_each(|node| cluster.reconnect(node.name()))?;
        signal(frozen, Signal::CONT)
    };
    std::thread::scope(|scope| scope.spawn(stall).join()).map_err(|_| anyhow!("a thread panicked"))?
}

/// Sends a signal to processes. A process that has already exited is not an error.
pub(super) fn signal(processes: &[u32], signal: Signal) -> Result<()> {
    for pid in processes.iter().filter_map(|process| Pid::from_raw(process.cast_signed())) {
        match kill_process(pid, signal) {
            Err(Errno::SRCH) => {}
            sent => sent?,
        }
    }
    Ok(())
}

fn stall_disks(nodes: &[Node], length: Duration) -> Result<()> {
    // A file system flushes before it freezes, so one disk must not wait for another.
    let stalls = all_in_order(nodes.len(), nodes.iter(), Node::stall_disk, || ());
    let mut stalls = stalls.into_iter().collect::<Result<Vec<_>, _>>()?;
    std::thread::sleep(length);
    Ok(stalls.iter_mut().try_for_each(Reversible::undo)?)
}

impl Load {
    fn run(&self, primary: &Node, length: Duration) -> Result<()> {
        let mut sessions = (0..self.clients).map(|_| primary.session()).collect::<Result<Vec<_>, _>>()?;
        sessions[0].query(self.sql, QUERY_WITHIN)?;
        let mut limit = ControlGroup::new(self.limit)?.confine(primary)?;
        let end = Instant::now() + length;
        // The query has worked once. If the primary is ended now, the observer's own session reports that.
        let repeat = |session: &mut Session| {
            while Instant::now() < end && session.query(self.sql, QUERY_WITHIN).is_ok() {}
        };
        all_in_order(self.clients, sessions.iter_mut(), repeat, || ());
        Ok(limit.undo()?)
    }
}
