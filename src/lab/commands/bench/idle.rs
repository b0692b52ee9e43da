//! Measures the cost of an idle cluster of three members: the CPU time and memory of each daemon, guard and HTTP server, and the growth
//! rate of the event log.

use super::phases::records;
use super::{Bench, Measured, checker, healthy, word};
use crate::testbed::Node;
use pgfo_system::os;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The warm-up time. The first connections, the adoption and the first memory allocations are not typical of normal operation.
const SETTLING: Duration = Duration::from_secs(30);
/// The limit for each process, in megabytes of private memory. Pages of the executable are shared, and the kernel can reclaim them.
const PRIVATE_MAX_MB: f64 = 10.0;
/// The limit for the daemon of a member that answers health checks, in megabytes of private memory.
const WITH_HTTP_MAX_MB: f64 = 15.0;
/// The unit of CPU time in `/proc`: `USER_HZ`, which is part of the kernel's interface.
const TICKS_A_SECOND: f64 = 100.0;
const SECONDS_A_DAY: f64 = 86_400.0;

/// The kernel's counters for a process.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counted {
    cpu_ticks: u64,
    switches: u64,
    pub(super) threads: usize,
    pub(super) descriptors: usize,
    pub(super) resident_kib: u64,
    private_kib: u64,
}

/// A process that is being measured.
struct Watched<'a> {
    member: &'a str,
    role: &'static str,
    process: &'static str,
    pid: u32,
    before: Counted,
}

/// Builds a cluster, lets it warm up, and measures it. With `http`, every member is checked ten times a second.
pub(super) fn measure(bench: &Bench, length: Duration, http: bool) -> anyhow::Result<Measured> {
    bench.say("idle: warming up a cluster of three members");
    // Members that shared one executable would also share its pages, and appear smaller than on hosts of their own.
    let (cluster, primary) =
        if http { healthy(bench.builder(0).http().own_programs())? } else { bench.cluster(0)? };
    let wait = |length| {
        if http {
            return checker::check_for(&cluster, &primary, length);
        }
        std::thread::sleep(length);
        Ok(())
    };
    // The primary's server may learn its role a moment after the members have agreed.
    std::thread::sleep(SETTLING / 10);
    wait(SETTLING - SETTLING / 10)?;
    let mut watched = Vec::new();
    for node in cluster.nodes() {
        let role = if node.name() == primary { "primary" } else { "standby" };
        let daemon = node.daemon_pid().map(|pid| ("daemon", pid));
        let guards = node.guard_pids().into_iter().map(|pid| ("guard", pid));
        for (process, pid) in daemon.into_iter().chain(guards).chain(node.http_pid().map(|pid| ("http", pid)))
        {
            watched.push(Watched { member: node.name(), role, process, pid, before: count(pid)? });
        }
    }
    bench.say(&format!("idle: measuring {} processes for {} s", watched.len(), length.as_secs()));
    let begun = os::boot_now();
    wait(length)?;
    let seconds = os::boot_now().nanos_since(begun) as f64 / 1e9;
    let mut text = format!(
        "idle for {seconds:.0} s{:>28}{:>13}{:>14}{:>12}{:>9}\n",
        "CPU s/min", "private MB", "resident MB", "wakeups/s", "threads"
    );
    let (mut processes, mut reached, mut cpu_total) = (Vec::new(), true, 0.0);
    let together = proportional_mb(&watched)?;
    for Watched { member, role, process, pid, before } in watched {
        let now = count(pid)?;
        let cpu_s = (now.cpu_ticks - before.cpu_ticks) as f64 / TICKS_A_SECOND;
        let (cpu_s_a_minute, resident_mb) = (cpu_s * 60.0 / seconds, now.resident_kib as f64 * 1024.0 / 1e6);
        cpu_total += cpu_s_a_minute;
        let private_mb = now.private_kib as f64 * 1024.0 / 1e6;
        // How often the threads of the process yielded the processor voluntarily.
        let wakeups_a_second = now.switches.saturating_sub(before.switches) as f64 / seconds;
        reached &= match http {
            true => process != "daemon" || private_mb < WITH_HTTP_MAX_MB,
            false => private_mb < PRIVATE_MAX_MB,
        };
        let name = format!("{member} ({role}) {process}");
        text += &format!("{name:<30}{cpu_s_a_minute:>10.3}{private_mb:>13.1}{resident_mb:>14.1}");
        text += &format!("{wakeups_a_second:>12.1}{:>9}\n", now.threads);
        processes.push(json!({
            "member": member, "role": role, "process": process, "cpu_s_a_minute": cpu_s_a_minute,
            "private_mb": private_mb, "resident_mb": resident_mb, "wakeups_a_second": wakeups_a_second,
            "threads": now.threads,
        }));
    }
    text += &format!("{:<30}{cpu_total:>10.3}\n", "all processes");
    let ended = os::boot_now();
    // The rate of the fastest-growing event log.
    let mut records_a_day = 0;
    for node in cluster.nodes() {
        stop(node)?;
        let counted = records(node)?.iter().filter(|r| r.boot >= begun && r.boot < ended).count();
        let span = ended.nanos_since(begun) as f64 / 1e9;
        records_a_day = records_a_day.max((counted as f64 / span * SECONDS_A_DAY) as u64);
    }
    let within = word(reached);
    if http {
        let largest = together.values().copied().fold(0.0, f64::max);
        text += &format!("each daemon below {WITH_HTTP_MAX_MB} MB of private memory: {within}\n");
        text += &format!("daemon, guard and server together (PSS): at most {largest:.1} MB\n");
    } else {
        text += &format!("each process below {PRIVATE_MAX_MB} MB of private memory: {within}\n");
    }
    text += &format!("the event log grows by {records_a_day} records per day\n");
    let json = json!({
        "seconds": seconds, "processes": processes, "cpu_s_a_minute": cpu_total,
        "private_max_mb": if http { WITH_HTTP_MAX_MB } else { PRIVATE_MAX_MB },
        "log": { "records_a_day": records_a_day }, "reached": reached,
        "http": http, "proportional_mb": together,
    });
    Ok(Measured { json, text, reached })
}

/// Returns the proportional set size of each member's processes together. It divides each page among the processes that share it.
fn proportional_mb<'a>(watched: &[Watched<'a>]) -> anyhow::Result<BTreeMap<&'a str, f64>> {
    let mut members = BTreeMap::new();
    for Watched { member, pid, .. } in watched {
        let rollup = pgfo_system::limited::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
        *members.entry(*member).or_default() += named(&rollup, "Pss:") as f64 * 1024.0 / 1e6;
    }
    Ok(members)
}

/// Stops a daemon cleanly, so that its event log is complete.
pub(super) fn stop(node: &Node) -> anyhow::Result<()> {
    if node.daemon_pid().is_some() && node.stop_daemon().is_err() {
        // The daemon keeps running because no quorum agrees to a pause. The records that it has flushed must suffice.
        node.kill_daemon()?;
    }
    Ok(())
}

pub(super) fn count(pid: u32) -> anyhow::Result<Counted> {
    let dir = format!("/proc/{pid}");
    let dir = Path::new(&dir);
    let stat = pgfo_system::proc::stat(pid)?.ok_or_else(|| anyhow::anyhow!("process {pid} has ended"))?;
    let mut counted = Counted { cpu_ticks: pgfo_system::proc::cpu_ticks(&stat), ..Counted::default() };
    let status = pgfo_system::limited::read_to_string(dir.join("status"))?;
    counted.resident_kib = named(&status, "VmRSS:");
    counted.private_kib = named(&status, "RssAnon:");
    counted.descriptors = std::fs::read_dir(dir.join("fd"))?.count();
    for task in std::fs::read_dir(dir.join("task"))? {
        let status = pgfo_system::limited::read_to_string(task?.path().join("status")).unwrap_or_default();
        counted.switches += named(&status, "voluntary_ctxt_switches:");
        counted.threads += 1;
    }
    Ok(counted)
}

fn named(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|text| text.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_this_process() {
        let counted = count(std::process::id()).unwrap();
        assert!(counted.threads > 0 && (1..counted.resident_kib).contains(&counted.private_kib));
    }
}
