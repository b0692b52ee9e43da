//! The guard suspends, resumes and fences an instance with many sessions.

use crate::guard_support::{Bed, Daemon, ask, expect_notice, now, status};
use crate::guard_suspension::{after, suspended};
use pgfo_core::Nanos;
use pgfo_postgres::guard::SuspensionCost;
use pgfo_postgres::guard::procs::MANY_PROCESSES;
use pgfo_postgres::guard::protocol::{Notice, ProcessId, Reply, Request};
use pgfo_system::proc;
use pgfo_system::wait::Wait;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// Suspends and resumes the sessions, and then fences them, after a crash or while the postmaster is running.
async fn suspend_and_fence(count: usize, crashes: bool) {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    let bed = Bed::with_connections(count + 10);
    let (daemon, mut events) = Daemon::start(&bed, 1).await;
    expect_notice(&mut events, |n| matches!(n, Notice::PostmasterSeen { .. })).await;
    let postmaster = status(&daemon.client).await.postmaster.unwrap().pid;
    let cost = || SuspensionCost::measure(&bed.data_dir(), postmaster).unwrap();
    assert_eq!(cost(), None);
    let mut sessions = Vec::new();
    for _ in 0..count {
        sessions.push(bed.connect().await);
    }
    let cost = cost().unwrap();
    assert!(cost.processes > count && cost.takes.0 > 0, "{cost:?}");

    // The reserve is long, so that a busy host does not fail the test.
    daemon.client.set_reserve(Nanos::from_millis(8_000), Duration::from_secs(60)).await.unwrap();
    assert_eq!(daemon.arm(1, after(9_000)).await, Reply::Ok);
    let since = suspended(&daemon, &mut events).await;
    println!("the suspension took {}, and the estimate was {}", Nanos(now().nanos_since(since)), cost.takes);
    for pid in bed.processes() {
        // A process with a pending SIGSTOP is runnable, or waits for the disk.
        assert!(proc::stat(pid).unwrap().is_none_or(|stat| stat.state != 'S'), "{pid} was not stopped");
    }
    let resume = Request::Resume { since, deadline: after(500_000) };
    assert_eq!(ask(&daemon.client, resume).await.unwrap(), Reply::Ok);
    for session in &sessions {
        session.batch_execute("").await.unwrap();
    }

    if crashes {
        bed.kill(postmaster, Signal::KILL);
        expect_notice(&mut events, |n| matches!(n, Notice::PostmasterGone { .. })).await;
    }
    let began = now();
    let fenced = ask(&daemon.client, Request::Fence { why: "test".into() }).await.unwrap();
    let Reply::Fenced(first) = fenced else { panic!("{fenced:?}") };
    expect_notice(&mut events, |n| matches!(n, Notice::Fenced { outcome } if outcome.is_complete())).await;
    println!("the fence took {}; its first pass: {first:?}", Nanos(now().nanos_since(began)));
    assert!(bed.processes().is_empty());
    assert!(crashes || first.killed as usize > count, "{first:?}");
    // A pass waits up to 0.1 ms for each remaining process before it scans again.
    assert!(count < 2_000 || first.scans < 100, "{first:?}");
}

#[tokio::test]
async fn many_sessions_are_suspended_resumed_and_fenced() {
    suspend_and_fence(MANY_PROCESSES, false).await;
}

/// Returns the pipes that a process has opened itself.
fn pipes_of(pid: ProcessId) -> BTreeSet<PathBuf> {
    let open = (3..100).filter_map(|number| std::fs::read_link(format!("/proc/{pid}/fd/{number}")).ok());
    open.filter(|target| target.to_string_lossy().starts_with("pipe:")).collect()
}

/// The sessions are stopped, so that none exits by itself.
#[tokio::test]
async fn the_sessions_of_a_dying_primary_are_killed_before_the_fence() {
    let bed = Bed::with_connections(50);
    let (daemon, mut events) = Daemon::start(&bed, 1).await;
    expect_notice(&mut events, |n| matches!(n, Notice::PostmasterSeen { .. })).await;
    let postmaster = status(&daemon.client).await.postmaster.unwrap().pid;
    let mut sessions = Vec::new();
    for _ in 0..40 {
        sessions.push(bed.connect().await);
    }
    assert_eq!(daemon.arm(1, after(500_000)).await, Reply::Ok);
    let holds_pipe = || !pipes_of(bed.guard_pid()).is_disjoint(&pipes_of(postmaster));
    Wait::within(Duration::from_secs(60), Duration::from_millis(20))
        .poll(|| holds_pipe().then_some(()))
        .unwrap();
    bed.processes().into_iter().for_each(|pid| bed.kill(pid, Signal::STOP));
    bed.kill(postmaster, Signal::KILL);
    bed.wait_until_gone(postmaster);
}

#[tokio::test]
#[ignore = "long: starts 2,000 sessions"]
async fn two_thousand_sessions_are_fenced() {
    suspend_and_fence(2_000, false).await;
}

#[tokio::test]
#[ignore = "long: starts 2,000 sessions"]
async fn two_thousand_sessions_are_fenced_after_a_crash() {
    suspend_and_fence(2_000, true).await;
}
