//! The settings of quorum commit on a real PostgreSQL: what is verified, what is reported, and what is restored.

use crate::support_pg::{Cluster, as_postgres, bin, deadline};
use pgfo_events::{Lsn, MemberId, SyncOrder, SyncReport, SyncRule};
use pgfo_postgres::{
    BLOCKED, Connector, Needs, ReadinessChecker, SyncMarker, SyncSession, Synchronized, included,
};
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};

const MEMBERS: [&str; 3] = ["node1", "node-2", "any"];
const SETTINGS: &str =
    "SELECT current_setting('synchronous_standby_names'), current_setting('restart_after_crash')";

fn any(count: u8, numbers: &[u8]) -> SyncRule {
    SyncRule::any(count, numbers.iter().copied().map(MemberId).collect())
}

/// Returns a primary with the role of docs/privileges.md.
fn primary() -> Cluster {
    let cluster = Cluster::primary();
    let page = include_str!("../../docs/privileges.md");
    match cluster.sql("SHOW server_version_num").starts_with("14") {
        true => cluster.sql("CREATE ROLE pgfo LOGIN REPLICATION SUPERUSER"),
        false => cluster.sql(page.split("```sql").nth(1).and_then(|rest| rest.split("```").next()).unwrap()),
    };
    cluster
}

fn session(cluster: &Cluster, name: &str) -> SyncSession {
    SyncSession::new(Connector::new(cluster.conninfo("user=pgfo")).unwrap(), &cluster.data(), name)
}

async fn perform(session: &mut SyncSession, change: Option<&SyncRule>) -> Synchronized {
    let order = SyncOrder { number: 1, change: change.cloned(), writes_wal: false };
    session.perform(&order, &MEMBERS.map(str::to_owned), deadline(20_000)).await.unwrap()
}

async fn check(session: &mut SyncSession) -> SyncReport {
    perform(session, None).await.report
}

/// Repeats the check until its report is as expected.
async fn await_report(session: &mut SyncSession, is_expected: impl Fn(&SyncReport) -> bool) -> SyncReport {
    let began = Instant::now();
    loop {
        let report = check(session).await;
        if is_expected(&report) {
            return report;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{report:?}");
    }
}

/// Repeats a change until it is verified, as the core does.
async fn apply(session: &mut SyncSession, rule: &SyncRule) -> Synchronized {
    let began = Instant::now();
    loop {
        let done = perform(session, Some(rule)).await;
        assert_eq!(done.report.setting, *rule);
        if done.report.verified {
            return done;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{rule:?} was never verified");
    }
}

fn signal(cluster: &Cluster, condition: &str, signal: Signal) {
    let pid = cluster.sql(&format!("SELECT pid FROM pg_stat_activity WHERE {condition}"));
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), signal).unwrap();
}

#[tokio::test]
async fn a_value_counts_only_once_the_checkpointer_uses_it_and_the_operator_gets_theirs_back() {
    let cluster = primary();
    let mut sync = session(&cluster, "node1");
    assert_eq!(check(&mut sync).await.setting, SyncRule::Unmanaged, "an empty value is not pgfo's");
    cluster.set("synchronous_standby_names", "ANY 1 (node1)");
    apply(&mut sync, &SyncRule::Unmanaged).await;
    assert_eq!(cluster.sql(SETTINGS), "ANY 1 (node1)|on");

    apply(&mut sync, &SyncRule::ALONE).await;
    assert_eq!(cluster.sql(SETTINGS), "|off");
    let rule = any(1, &[1, 2]);
    signal(&cluster, "backend_type = 'checkpointer'", Signal::STOP);
    for _ in 0..2 {
        let report = perform(&mut sync, Some(&rule)).await.report;
        assert_eq!((&report.setting, report.verified), (&rule, false));
    }
    signal(&cluster, "backend_type = 'checkpointer'", Signal::CONT);
    apply(&mut sync, &rule).await;
    assert_eq!(cluster.sql(SETTINGS), r#"ANY 1 ("node-2", "any")|off"#);

    let reloads = || cluster.log().matches("received SIGHUP").count();
    let (before, mut sync) = (reloads(), session(&cluster, "node1"));
    apply(&mut sync, &rule).await;
    assert_eq!(reloads(), before, "a new process recognizes the value");

    for (name, value) in [("synchronous_standby_names", ""), ("restart_after_crash", "on")] {
        cluster.set(name, value);
        assert_eq!(check(&mut sync).await.setting, SyncRule::Unmanaged, "{name}");
        apply(&mut sync, &rule).await;
    }
    apply(&mut sync, &SyncRule::Blocked).await;
    assert_eq!(cluster.sql(SETTINGS), format!("{BLOCKED}|on"));
    apply(&mut sync, &rule).await;
    apply(&mut sync, &SyncRule::Unmanaged).await;
    assert_eq!(cluster.sql(SETTINGS), "ANY 1 (node1)|on");
    assert_eq!(SyncMarker::load(&cluster.data()).unwrap(), None);
}

#[tokio::test]
async fn commits_wait_after_a_restart_but_not_on_a_host_without_pgfo() {
    let (cluster, rule) = (primary(), any(1, &[1]));
    let (mut sync, anchor) = (session(&cluster, "node1"), cluster.data().with_file_name("pgfo"));
    let altered =
        || std::fs::read_to_string(cluster.data().join("postgresql.auto.conf")).unwrap().lines().count() - 2;
    apply(&mut sync, &SyncRule::ALONE).await;
    check(&mut sync).await;
    assert_eq!(altered(), 2, "ALTER SYSTEM serves until the file is included");
    std::fs::create_dir(&anchor).unwrap();
    cluster.configure(&included::directive(&anchor, &cluster.data().join(included::QUORUM_COMMIT)));
    for changed in [&SyncRule::Blocked, &rule] {
        apply(&mut sync, changed).await;
        assert_eq!((&check(&mut sync).await.setting, altered()), (changed, 0));
    }
    cluster.set("restart_after_crash", "on");
    apply(&mut sync, &rule).await;
    assert_eq!((&check(&mut sync).await.setting, altered()), (&rule, 0));

    cluster.stop("immediate");
    cluster.start();
    assert_eq!(cluster.sql(SETTINGS), r#"ANY 1 ("node-2")|off"#);
    cluster.stop("immediate");
    std::fs::remove_dir(&anchor).unwrap();
    cluster.start();
    assert_eq!(cluster.sql(&format!("CREATE TABLE restored (); {SETTINGS}")), "|on");
}

#[tokio::test]
async fn waiting_commits_are_released_at_once_and_only_unique_names_count() {
    let cluster = primary();
    let standby = Cluster::standby_of(&cluster);
    standby.set("wal_receiver_status_interval", "1h");
    standby.session().stream_as("legacy", deadline(20_000)).await.unwrap();
    standby.wait_for("SELECT 1 WHERE current_setting('primary_conninfo') ~ 'legacy'");
    let (mut sync, mut standby_sync) = (session(&cluster, "node1"), session(&standby, "node-2"));
    let blocked = apply(&mut standby_sync, &SyncRule::Blocked).await;
    assert!(blocked.report.in_recovery && blocked.report.fsync && !blocked.report.delayed);
    standby.session().stream_as(&blocked.rename_to.unwrap(), deadline(20_000)).await.unwrap();
    cluster.wait_for(
        "SELECT 1 FROM pg_stat_replication WHERE application_name = 'node-2' AND flush_lsn IS NOT NULL",
    );
    assert_eq!(perform(&mut standby_sync, None).await.rename_to, None);

    for before in [SyncRule::Blocked, any(2, &[1, 2])] {
        apply(&mut sync, &before).await;
        let client = cluster.connector().open(None, deadline(20_000)).await.unwrap();
        let commit = client.rows("SELECT pg_logical_emit_message(true, 'test', '')", deadline(60_000));
        let release = async {
            await_report(&mut sync, |r| r.waiting == 1 && r.senders.iter().any(|it| it.flushed >= r.wal_end))
                .await;
            apply(&mut sync, &any(1, &[1])).await;
            Instant::now()
        };
        let (committed, changed) = tokio::join!(commit, release);
        assert!(committed.is_ok() && changed.elapsed() < Duration::from_secs(5), "{committed:?}");
    }

    // A stopped WAL sender would still release commits after its name is gone, or with too few confirmations.
    signal(&cluster, "backend_type = 'walsender'", Signal::STOP);
    for rule in [any(1, &[2]), any(2, &[1, 2])] {
        assert!(!perform(&mut sync, Some(&rule)).await.report.verified, "{rule:?}");
    }
    signal(&cluster, "backend_type = 'walsender'", Signal::CONT);
    apply(&mut sync, &any(2, &[1, 2])).await;

    let wal = tempfile::tempdir().unwrap();
    let conninfo = format!("{} application_name=NODE-2", cluster.conninfo_text());
    let mut second = std::process::Command::new(bin("pg_receivewal"));
    let mut second = second.args(["-n", "-d", &conninfo, "-D"]).arg(wal.path()).spawn().unwrap();
    cluster.wait_for("SELECT 1 FROM pg_stat_replication WHERE application_name = 'NODE-2'");
    let senders = check(&mut sync).await.senders;
    second.kill().unwrap();
    second.wait().unwrap();
    assert!(senders.len() == 1 && senders[0].member == MemberId(1) && senders[0].is_ambiguous, "{senders:?}");

    let ended = apply(&mut standby_sync, &SyncRule::Unmanaged).await;
    assert_eq!((ended.rename_to.as_deref(), &*standby.sql(SETTINGS)), (Some("legacy"), "|on"));
}

#[tokio::test]
async fn a_standby_that_does_not_replay_has_not_confirmed_a_commit_that_waits_for_replay() {
    let cluster = primary();
    let standby = Cluster::standby_of(&cluster);
    standby.session().stream_as("node-2", deadline(20_000)).await.unwrap();
    cluster.wait_for(
        "SELECT 1 FROM pg_stat_replication WHERE application_name = 'node-2' AND state = 'streaming'",
    );
    cluster.set("primary_conninfo", "host=/nonexistent application_name=any");
    let mut sync = session(&cluster, "node1");
    apply(&mut sync, &any(1, &[1])).await;
    cluster.wait_for("SELECT 1 WHERE current_setting('primary_conninfo') = ''");

    standby.sql("SELECT pg_wal_replay_pause()");
    standby.wait_for("SELECT 1 WHERE pg_get_wal_replay_pause_state() = 'paused'");
    let lsn = |of: &Cluster, function: &str| of.sql(&format!("SELECT {function}()")).parse::<Lsn>().unwrap();
    cluster.sql("CREATE TABLE flushed ()");
    let paused_at = lsn(&standby, "pg_last_wal_replay_lsn");
    assert!(check(&mut sync).await.senders[0].flushed > paused_at, "no commit waits for replay");

    let client = cluster.connector().open(None, deadline(20_000)).await.unwrap();
    client.rows("SET synchronous_commit = remote_apply", deadline(20_000)).await.unwrap();
    let release = async {
        await_report(&mut sync, |report| report.senders[0].flushed <= paused_at).await;
        apply(&mut sync, &SyncRule::ALONE).await;
    };
    let (committed, ()) =
        tokio::join!(client.rows("CREATE TABLE public.applied ()", deadline(60_000)), release);
    committed.unwrap();
    let senders = check(&mut sync).await.senders;
    assert!(senders.iter().all(|it| it.flushed <= paused_at), "the standby stays out until it replays");
    standby.sql("SELECT pg_wal_replay_resume()");
    let end = lsn(&cluster, "pg_current_wal_flush_lsn");
    await_report(&mut sync, |report| report.senders.iter().any(|it| it.flushed >= end)).await;
}

/// A standby that was started once without `standby.signal` has WAL of its own under the primary's timeline ID.
#[tokio::test]
async fn a_standby_with_other_wal_on_the_same_timeline_confirms_nothing() {
    let cluster = primary();
    cluster.sql("SELECT pg_switch_wal()");
    let twin = Cluster::standby_of(&cluster);
    twin.session().stream_as("node-2", deadline(20_000)).await.unwrap();
    let mut sync = session(&cluster, "node1");
    apply(&mut sync, &SyncRule::ALONE).await;
    await_report(&mut sync, |report| report.senders.len() == 1).await;

    let signal_file = twin.data().join("standby.signal");
    twin.stop("fast");
    std::fs::remove_file(&signal_file).unwrap();
    twin.start();
    twin.sql("SELECT pg_logical_emit_message(true, 'own', repeat('x', 200000))");
    twin.stop("fast");
    assert!(as_postgres(&["touch", signal_file.to_str().unwrap()]).status.success());
    twin.start();
    cluster.wait_for("SELECT 1 FROM pg_stat_replication WHERE flush_lsn > pg_current_wal_flush_lsn()");
    assert_eq!(check(&mut sync).await.senders, []);

    // If its name is listed all the same, commits wait again once the report has exposed it.
    let claimed = cluster.sql("SELECT flush_lsn FROM pg_stat_replication");
    let first = perform(&mut sync, Some(&any(1, &[1]))).await.report;
    if first.senders.is_empty() {
        await_report(&mut sync, |report| report.senders.iter().any(|it| it.is_ambiguous)).await;
    } else {
        assert!(first.senders[0].is_ambiguous, "{first:?}");
    }
    assert_eq!(cluster.sql(&format!("SELECT pg_current_wal_insert_lsn() > '{claimed}'")), "t");
}

#[tokio::test]
async fn the_readiness_checks_name_what_breaks_the_guarantee() {
    let cluster = primary();
    let findings = async |quorum_commit| {
        let mut checker = ReadinessChecker::new(Connector::new(cluster.conninfo("user=pgfo")).unwrap());
        let needs = Needs { quorum_commit, ..Needs::default() };
        let found = checker.check_readiness(needs, deadline(20_000)).await.unwrap().found.into_iter();
        let found = found.filter(|finding| finding.check.name().contains("commit"));
        found.map(|f| (f.is_hint(), f.to_string())).collect::<Vec<_>>()
    };
    cluster.sql("ALTER ROLE pgfo SET synchronous_commit = 'TRUE'");
    assert_eq!(findings(true).await, []);

    cluster.set("synchronous_commit", "remote_write");
    cluster.sql(
        "ALTER ROLE ALL SET synchronous_commit = local; ALTER DATABASE postgres SET synchronous_commit = off; \
         CREATE ROLE \"Loader\"; ALTER ROLE \"Loader\" IN DATABASE template1 SET synchronous_commit = local; \
         CREATE FUNCTION fast() RETURNS int LANGUAGE sql SET synchronous_commit = off AS 'SELECT 1'",
    );
    assert_eq!(findings(false).await, []);
    let found = findings(true).await;
    for (hint, words) in [
        (false, "remote_write for the whole server"),
        (false, "ALTER ROLE ALL sets synchronous_commit=local"),
        (true, "lowered for 3 of the roles, databases and functions"),
    ] {
        assert!(found.iter().any(|f| f.0 == hint && f.1.contains(words)), "{words}: {found:?}");
    }

    if !cluster.sql("SHOW server_version_num").starts_with("14") {
        cluster.sql("REVOKE ALTER SYSTEM ON PARAMETER restart_after_crash FROM pgfo");
        for quorum_commit in [false, true] {
            let grant = "GRANT ALTER SYSTEM ON PARAMETER restart_after_crash TO pgfo";
            assert!(
                findings(quorum_commit).await.iter().any(|f| f.0 != quorum_commit && f.1.contains(grant))
            );
        }
    }
}
