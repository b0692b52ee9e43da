//! Helpers for the tests with real PostgreSQL. They must contain no expectations of their own, except that every event log
//! replays and that copies are equal.
#![allow(dead_code, reason = "every test file compiles this and uses a part of it")]

pub(crate) mod delay;
pub(crate) mod history;
pub(crate) mod http;
pub(crate) mod log_messages;
pub(crate) mod pooled;
pub(crate) mod rejoin;
pub(crate) mod repmgr;
pub(crate) mod switchover;
pub(crate) mod tools;
pub(crate) mod watch;
pub(crate) mod watch_demo;

use pgfo_lab::testbed::{
    Builder, Client, ClientOptions, Cluster, Deadline, LogMark, Node, PostgresBin, SandboxOptions, Signal,
    Status,
};
use serde_json::Value;
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

/// The time from the start until the members agree on a primary, on a loaded machine.
const HEALTHY_WITHIN_SECS: u64 = 40;

/// The timeout of a pgfo command, which may be a restart of all members.
const COMMAND_MAX: Duration = Duration::from_secs(180);

/// If `PGFO_TEST_KEEP` is set, the cluster's directory is kept.
pub(crate) fn sandbox_options() -> SandboxOptions {
    SandboxOptions { keep: std::env::var_os("PGFO_TEST_KEEP").is_some(), ..SandboxOptions::default() }
}

/// Returns a builder whose cluster waits for a free slot.
pub(crate) fn cluster() -> Builder {
    Cluster::builder().slots(crate::slots::clusters_max()).sandbox(sandbox_options())
}

/// Returns a builder whose members run this build's daemon.
pub(crate) fn cluster_with_daemons() -> Builder {
    cluster().pgfo(env!("CARGO_BIN_EXE_pgfo"))
}

/// Returns the programs of another major version, from PGDG's package or from the cache that `make setup` fills.
pub(crate) fn postgres(major: u32) -> PostgresBin {
    let places = [
        format!("/usr/lib/postgresql/{major}/bin").into(),
        tools::cache().join(format!("conda-forge/postgresql-{major}/bin")),
        tools::cache().join(format!("debian/postgresql-{major}/bin")),
    ];
    let found = places.iter().find_map(|dir| PostgresBin::find(Some(dir)).ok());
    found.unwrap_or_else(|| panic!("PostgreSQL {major} is missing from {places:?}: run `make setup`, or install PGDG's packages of it"))
}

/// The factor by which deadlines exceed the time on an idle machine. Test hosts can stall, and a longer deadline does not slow
/// down a test that passes.
const SLOWER_MAX: u64 = 4;

/// Returns the deadline for something that takes up to `seconds` on an idle machine. A test that checks the time itself uses a
/// plain [`Deadline`] instead.
pub(crate) fn within(seconds: u64) -> Deadline {
    Deadline::secs(seconds * SLOWER_MAX)
}

/// Builds the cluster, and waits until every daemon reports it as healthy.
pub(crate) fn healthy(builder: Builder) -> Cluster {
    let cluster = builder.build().unwrap();
    cluster.wait_healthy(within(HEALTHY_WITHIN_SECS)).unwrap();
    cluster
}

/// Starts a client that writes to `cluster`, and waits until it does.
pub(crate) fn writing(cluster: &Cluster) -> Client {
    // The default load would take a fifth of a processor.
    let (interval, probe_interval) = (Duration::from_millis(20), Duration::from_millis(40));
    let options = ClientOptions { interval, probe_interval, ..ClientOptions::default() };
    let client = Client::start(cluster, options).unwrap();
    client.wait_acks(50, within(20)).unwrap();
    client
}

/// Lets the client write for the duration `lasts`, regardless of the disk's speed.
pub(crate) fn writes_for(client: &Client, lasts: Duration) {
    let begun = std::time::Instant::now();
    while begun.elapsed() < lasts {
        client.wait_acks(20, within(20)).unwrap();
    }
}

/// Returns the entry for `member` in the status of `node`.
pub(crate) fn member_status(node: &Node, member: &str) -> Result<Value, String> {
    let status = node.status().map_err(|error| error.to_string())?;
    let members = status.raw["members"].as_array().cloned().unwrap_or_default();
    let found = members.into_iter().find(|one| one["name"] == member);
    found.ok_or_else(|| format!("{} does not know {member}", node.name()))
}

/// Waits until the entry for `member` in the status of `node` satisfies `good`.
pub(crate) fn wait_member(
    cluster: &Cluster,
    (node, member): (&Node, &str),
    what: &str,
    deadline: Deadline,
    good: impl Fn(&Value) -> bool,
) -> Value {
    let what = format!("{}'s status to say that {member} is {what}", node.name());
    let found = cluster.wait_until(&what, deadline, || match member_status(node, member)? {
        status if good(&status) => Ok(status),
        status => Err(status.to_string()),
    });
    found.unwrap()
}

/// Waits until every standby that runs streams from `primary`, on its timeline.
pub(crate) fn wait_followed(cluster: &Cluster, primary: &Node, standbys: &[&str], deadline: Deadline) {
    let timeline = primary.timeline().unwrap();
    // A count of 0 would forbid the stream of a former primary that has already returned.
    if !standbys.is_empty() {
        cluster.wait_streaming(primary, standbys.len(), deadline).unwrap();
    }
    for name in standbys {
        let follows = cluster.wait_until(&format!("{name} to be on timeline {timeline}"), deadline, || {
            let found = cluster.node(name).timeline().map_err(|error| error.to_string())?;
            if found == timeline { Ok(()) } else { Err(format!("it is on {found}")) }
        });
        follows.unwrap();
    }
}

/// Settings that detect a dead primary in half the default time. The lease is not shortened, because a healthy primary would
/// lose it when the machine stalls.
const QUICK: &str = "[heartbeat]\ninterval = \"500ms\"\ntimeout = \"400ms\"\n\
    [lease]\nduration = \"5s\"\n[election]\nretry_interval = \"500ms\"\n[fencing]\nsuspend_max = \"2s\"\n";

/// Longer than a lease plus several election attempts. An event that has not happened by then will not happen.
pub(crate) const LONG_ENOUGH: Duration = Duration::from_secs(9);

/// Returns whether the postmaster with this process ID still runs the PostgreSQL of `node`. It returns false for a fenced
/// postmaster, even if a new one has started.
pub(crate) fn is_run_by(node: &Node, postmaster: u32) -> bool {
    node.is_postgres_running() && named_postmaster(node) == Some(postmaster)
}

fn named_postmaster(node: &Node) -> Option<u32> {
    let file = node.reach(&node.data_directory().unwrap().join("postmaster.pid")).unwrap();
    std::fs::read_to_string(file).ok()?.lines().next()?.trim().parse().ok()
}

/// Waits until this postmaster no longer runs the PostgreSQL of `node`. The daemon may start a new one immediately.
pub(crate) fn await_end(cluster: &Cluster, node: &Node, postmaster: u32) {
    let gone = || if is_run_by(node, postmaster) { Err("it runs".to_owned()) } else { Ok(()) };
    let what = format!("postmaster {postmaster} of {} to end", node.name());
    cluster.wait_until(&what, within(30), gone).unwrap();
}

/// Returns a builder whose members run this build's daemon with [`QUICK`] settings.
pub(crate) fn quick_cluster() -> Builder {
    cluster_with_daemons().toml(QUICK)
}

/// Waits until a line after `since` in the daemon's log contains `words`.
pub(crate) fn await_said(cluster: &Cluster, node: &Node, since: LogMark, words: &str) {
    let found = cluster.wait_log(node, since, words, within(20), |line| line.to_string().contains(words));
    found.unwrap_or_else(|e| panic!("{e}"));
}

/// Waits until all daemons report the same primary in a term above `above`, and that primary accepts writes. With `restart`,
/// daemons that exit are restarted, as systemd would do.
pub(crate) fn await_primary_above(
    cluster: &Cluster,
    above: u64,
    restart: bool,
    deadline: Deadline,
) -> Status {
    let what = format!("one primary in a term above {above}");
    let found = cluster.wait_until(&what, deadline, || {
        if restart {
            cluster.start_daemons().map_err(|e| e.to_string())?;
        }
        let mut first: Option<Status> = None;
        for node in cluster.nodes().iter().filter(|n| restart || n.is_daemon_running()) {
            let status = node.status().map_err(|e| e.to_string())?;
            let seen = format!("{}: {}", node.name(), status.summary());
            let agreed =
                first.as_ref().is_none_or(|f| (&f.primary, f.term) == (&status.primary, status.term));
            if !agreed || status.term.0 <= above || status.primary.is_none() {
                return Err(seen);
            }
            first.get_or_insert(status);
        }
        let status = first.ok_or("no daemon runs")?;
        let primary = cluster.node(status.primary.as_deref().unwrap_or_default());
        match primary.is_in_recovery() {
            Ok(false) => Ok(status),
            other => Err(format!("{}: in recovery: {other:?}", primary.name())),
        }
    });
    found.unwrap_or_else(|e| panic!("{e}"))
}

/// Waits until the daemon of every standby has confirmed that it is on the primary's timeline history.
pub(crate) fn await_followers(cluster: &Cluster, since: &[LogMark], status: &Status) {
    for (node, mark) in cluster.nodes().iter().zip(since) {
        if !node.is_witness() && Some(node.name()) != status.primary.as_deref() {
            await_follower(cluster, node, *mark, status.term.0);
        }
    }
}

/// Waits until the daemon of a standby confirms, after `since`, a timeline history that was started in `term` or earlier. A
/// primary that is elected again continues the history that it started before (E9).
pub(crate) fn await_follower(cluster: &Cluster, node: &Node, since: LogMark, term: u64) {
    let opened = |line: &serde_json::Value| line["term"].as_u64().is_some_and(|opened| opened <= term);
    let follows = |line: &serde_json::Value| line["kind"] == "lineage confirmed" && opened(line);
    let found = cluster.wait_log(node, since, "that it follows", within(30), follows);
    found.unwrap_or_else(|e| panic!("{e}"));
}

/// Revokes superuser status from the role `pgfo`, and grants it the privileges in `docs/privileges.md` instead.
pub(crate) fn least_privilege(primary: &Node) {
    primary.query(&pgfo_lab::testbed::grants(primary).unwrap()).unwrap();
}

/// Appends a recovery target in the distant past, and `more`, to the settings of `node`, as backup tools do after a restore.
pub(crate) fn leave_target(node: &Node, more: &str) {
    let path = node.data_directory().unwrap().join("postgresql.auto.conf");
    let mut file = std::fs::OpenOptions::new().append(true).open(path).unwrap();
    writeln!(file, "recovery_target_time = '2024-01-01 00:00:00+00'\n{more}").unwrap();
}

/// Restarts a standby with a recovery target, at which it stops replaying with the next commit.
pub(crate) fn restart_with_target(cluster: &Cluster, primary: &Node, standby: &Node) {
    // The standby must reach a consistent state before it stops at a commit.
    primary.query("CHECKPOINT").unwrap();
    let written = primary.query_one("SELECT pg_current_wal_flush_lsn()").unwrap();
    let replayed = cluster.wait_until("the checkpoint to be replayed", within(10), || {
        match standby.query_one(&format!("SELECT pg_last_wal_replay_lsn() >= '{written}'")) {
            Ok(yes) if yes == "t" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    replayed.unwrap();
    leave_target(standby, "");
    standby.restart_postgres().unwrap();
}

/// Starts a node that was killed. PostgreSQL starts read-only, as it does after the check in the packaged units.
pub(crate) fn boot(node: &Node) {
    let data = node.data_directory().unwrap();
    let owner = std::fs::metadata(data).map(|it| (it.uid(), it.gid())).unwrap();
    pgfo_system::os::write_whole_for(Some(owner), &data.join("standby.signal"), b"", 0o600).unwrap();
    node.start_postgres().unwrap();
    node.start_daemon().unwrap();
}

/// Replaces the data of a stopped instance with that of a standby from another `initdb`.
pub(crate) fn replace_with_other_system(cluster: &Cluster, node: &Node) {
    // This cluster does not wait for a slot: waiting for a second slot while holding one could deadlock.
    let other = Cluster::builder().slots(u16::MAX).data(1).own_system_id().build().unwrap();
    other.node("node1").stop_postgres(pgfo_lab::testbed::StopMode::Fast).unwrap();
    let (from, to) = (other.node("node1").data_directory().unwrap(), node.data_directory().unwrap());
    delete_data(cluster, node);
    assert!(std::process::Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
    std::fs::write(to.join("standby.signal"), "").unwrap();
}

/// Rebuilds `node` as a standby of `primary` from a new base backup. Does nothing if `node` is that primary: a killed primary
/// that restarts with all WAL may win the election itself.
pub(crate) fn rebuild(node: &Node, primary: &Node) {
    if node.name() == primary.name() {
        return;
    }
    if node.is_postgres_running() {
        node.stop_postgres(pgfo_lab::testbed::StopMode::Immediate).unwrap();
    }
    let data = node.data_directory().unwrap();
    // A guard that has fenced this instance recreates its seal until `PG_VERSION` is deleted, and the daemon may be about to start
    // PostgreSQL. Each of them can write one more file into the empty directory, which `pg_basebackup` then refuses.
    for attempts_left in (0..3).rev() {
        while remove_entries(data) > 0 {}
        match node.base_backup_from(primary) {
            Err(_) if attempts_left > 0 && !data.join("PG_VERSION").exists() => {}
            copied => return copied.unwrap(),
        }
    }
}

/// Deletes the data directory of a running instance, which keeps writing files in the meantime.
pub(crate) fn delete_data(cluster: &Cluster, node: &Node) {
    let delete = || match std::fs::remove_dir_all(node.data_directory().unwrap()) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.to_string()),
        Ok(()) | Err(_) => Ok(()),
    };
    cluster.wait_until("its data to be gone", within(10), delete).unwrap();
}

/// Removes all entries of a directory, and returns their number.
pub(crate) fn remove_entries(dir: &std::path::Path) -> usize {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let remove = |path: std::path::PathBuf| {
        let is_dir = path.is_dir() && !path.is_symlink();
        // A guard renames its seal into place meanwhile, and a daemon may be starting PostgreSQL.
        if let Err(e) = if is_dir { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) } {
            use std::io::ErrorKind::{DirectoryNotEmpty, NotFound};
            assert!(matches!(e.kind(), NotFound | DirectoryNotEmpty), "{e}");
        }
    };
    entries.map(remove).count()
}

/// Runs `pgfo` as the member's user and returns its exit code and all it printed.
pub(crate) fn pgfo(node: &Node, arguments: &[&str]) -> (i32, String) {
    let output = node.pgfo(arguments, COMMAND_MAX).unwrap();
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    (output.status.code().unwrap_or(-1), text.into_owned())
}

/// Runs a `pgfo` command line with the member's configuration, checks its exit code, and returns all it printed.
#[track_caller]
pub(crate) fn expect(node: &Node, line: &str, exit: i32) -> String {
    let config = node.config_file().display().to_string();
    let (code, text) = pgfo(node, &Vec::from_iter(line.split_whitespace().chain(["--config", &config])));
    assert_eq!(
        code,
        exit,
        "pgfo {line} on {}: {text}\n{}",
        node.name(),
        pgfo(node, &["status", "--config", &config]).1
    );
    text
}

/// Sends a signal to a process of the cluster.
pub(crate) fn signal(pid: u32, signal: Signal) {
    let pid = rustix::process::Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

/// Signals those of `pids` that still exist. A test that measures time lists a node's processes beforehand, because the search for
/// them can take seconds on a busy machine.
pub(crate) fn signal_all(pids: &[u32], signal: Signal) {
    for pid in pids {
        let pid = rustix::process::Pid::from_raw(i32::try_from(*pid).unwrap()).unwrap();
        let sent = rustix::process::kill_process(pid, signal);
        assert!(matches!(sent, Ok(()) | Err(rustix::io::Errno::SRCH)), "{pid}: {sent:?}");
    }
}

/// Returns how far `node` has received WAL, in bytes.
pub(crate) fn receive_lsn(node: &Node) -> u64 {
    let sql = "SELECT pg_wal_lsn_diff(pg_last_wal_receive_lsn(), '0/0')";
    node.query_one(sql).unwrap().parse().unwrap()
}

/// Waits until the standby has received what the primary has written so far.
pub(crate) fn wait_received(cluster: &Cluster, primary: &Node, standby: &Node) {
    let sql = "SELECT pg_wal_lsn_diff(pg_current_wal_flush_lsn(), '0/0')";
    let written: u64 = primary.query_one(sql).unwrap().parse().unwrap();
    let caught_up = cluster.wait_until("the standby to receive all", within(10), || {
        let received = receive_lsn(standby);
        if received >= written { Ok(()) } else { Err(format!("{received} of {written}")) }
    });
    caught_up.unwrap();
}

/// Makes both members begin their next recovery at the current position.
pub(crate) fn checkpoint(primary: &Node, standby: &Node) {
    let end = primary.query_one("CHECKPOINT; SELECT pg_current_wal_flush_lsn()").unwrap();
    pgfo_lab::testbed::contents::await_replay(standby, &end, within(20)).unwrap();
    standby.query("CHECKPOINT").unwrap();
}

/// Returns the process ID of the postmaster.
pub(crate) fn postmaster_pid(node: &Node) -> u32 {
    assert!(node.is_postgres_running(), "{} has no postmaster", node.name());
    named_postmaster(node).expect("postmaster.pid names a process")
}

/// Checks that every running standby has the primary's contents. Each test that rewinds, rebuilds or upgrades a member does so.
#[track_caller]
pub(crate) fn assert_same_contents(cluster: &Cluster) {
    cluster.compare_contents(within(30)).unwrap();
}

/// Ends a test: kills every daemon, as a power failure would, and audits every event log. Each recorded decision must follow
/// from the recorded observations.
pub(crate) fn finish(cluster: impl std::borrow::Borrow<Cluster>) {
    finish_but(cluster, None);
}

/// As [`finish`], for a test that has deleted the log of `forgetful`.
pub(crate) fn finish_but(cluster: impl std::borrow::Borrow<Cluster>, forgetful: Option<&str>) {
    let cluster = cluster.borrow();
    for node in cluster.nodes().iter().filter(|n| n.daemon_pid().is_some()) {
        node.kill_daemon().unwrap();
    }
    history::check(cluster, forgetful);
    for outcome in cluster.replay_all().unwrap() {
        assert_eq!(outcome.exit_code, 0, "the log of {} replays:\n{}", outcome.node, outcome.output);
    }
}

/// Lets a failover give up the WAL of a killed primary, as it does if the primary's host is lost (E20).
pub(crate) fn without_salvage(node: &Node) {
    expect(node, "set failover.salvage_timeout=0s", 0);
}
