//! The guard suspends a real PostgreSQL instance at the end of its lease, and resumes or kills it (L14).

use crate::guard_support::{Bed, Daemon, ask, expect_notice, now, status};
use pgfo_postgres::guard::protocol::{Notice, Refusal, Reply, Request};
use pgfo_postgres::guard::{GuardEvents, seal};
use pgfo_replay::BootNanos;
use rustix::process::Signal;

pub(crate) fn after(millis: u64) -> BootNanos {
    now().plus_nanos(millis * 1_000_000)
}

/// Waits for the suspension, and returns when it began.
pub(crate) async fn suspended(daemon: &Daemon, events: &mut GuardEvents) -> BootNanos {
    let notice =
        expect_notice(events, |n| matches!(n, Notice::Suspended { .. } | Notice::FenceStarted { .. })).await;
    let Notice::Suspended { since, .. } = notice else { panic!("{notice}") };
    assert_eq!(
        ask(&daemon.client, Request::KeepSuspended { until: after(500_000) }).await.unwrap(),
        Reply::Ok
    );
    since
}

#[tokio::test]
async fn sessions_survive_a_suspension_and_get_no_answer_after_the_deadline() {
    let bed = Bed::with_postgres();
    bed.sql("create table load (i int)");
    let settings = || std::fs::read_to_string(bed.data_dir().join("postgresql.auto.conf")).unwrap();
    let (before, writers) = (settings(), bed.start_writers(4).await);
    let (daemon, mut events) = Daemon::start(&bed, 1).await;
    assert_eq!(daemon.arm(1, after(1_500)).await, Reply::Ok);
    let first = suspended(&daemon, &mut events).await;
    assert_eq!(daemon.arm(1, after(60_000)).await, Reply::Refused(Refusal::Suspended));

    let (resumed, deadline) = (now(), after(2_500));
    let resume =
        async |deadline| ask(&daemon.client, Request::Resume { since: first, deadline }).await.unwrap();
    assert_eq!(resume(deadline).await, Reply::Ok);
    expect_notice(&mut events, |n| matches!(n, Notice::Resumed { .. })).await;
    assert!(!seal::is_sealed(&bed.data_dir()).unwrap() && settings() == before);

    suspended(&daemon, &mut events).await;
    assert_eq!(resume(after(60_000)).await, Reply::Refused(Refusal::NotSuspended));
    let until = after(1_500);
    ask(&daemon.client, Request::KeepSuspended { until }).await.unwrap();
    for writer in writers {
        let last = writer.await.unwrap().1.unwrap();
        assert!(resumed < last && last < deadline && until <= now());
    }
    expect_notice(&mut events, |n| matches!(n, Notice::Fenced { .. })).await;
    assert!(settings().contains("restore_command"), "the fence blocks the archive");
}

#[tokio::test]
async fn any_interference_with_a_suspended_primary_kills_it() {
    let bed = Bed::with_postgres();
    let (daemon, mut events) = Daemon::start(&bed, 1).await;
    let signals = [(Signal::CONT, false), (Signal::CONT, true), (Signal::INT, true), (Signal::KILL, true)];
    for (term, signal) in (1..).zip(signals.map(Some).into_iter().chain([None])) {
        assert_eq!(daemon.arm(term, after(1_200)).await, Reply::Ok);
        suspended(&daemon, &mut events).await;
        let postmaster = status(&daemon.client).await.postmaster.unwrap().pid;
        let child = bed.processes().into_iter().find(|pid| *pid != postmaster).unwrap();
        match signal {
            Some((signal, to_postmaster)) => bed.kill(if to_postmaster { postmaster } else { child }, signal),
            None => while !seal::unseal(&bed.data_dir()).unwrap() {},
        }
        expect_notice(&mut events, |n| matches!(n, Notice::Fenced { outcome } if outcome.is_complete()))
            .await;
        assert!(bed.processes().is_empty());
        daemon.stand_down().await;
        assert!(seal::unseal(&bed.data_dir()).unwrap());
        bed.start_postgres();
    }
}
