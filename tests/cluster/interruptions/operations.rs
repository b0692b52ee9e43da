//! Brings a cluster into the hardest state for an operation, and sets the operation off.

use crate::histories::eventually;
use crate::support::{self, switchover, within};
use pgfo_lab::testbed::{Builder, Cluster, Node, Session, Signal, mixed};
use pgfo_replay::simulation::Draws;
use std::process::Child;
use std::time::Duration;

/// The timeouts are short, so that a stall can be. The lease is long, because several cells share the processors.
pub(super) const TIMING: &str = "[lease]\nduration = '8s'\n[fencing]\nsuspend_max = '5s'\n\
    [failover]\nmode = 'automatic'\npromote_timeout = '15s'\nfollow_timeout = '15s'";
/// A table with one row on each of far more pages than there are buffers.
const BULK: &str =
    "CREATE TABLE bulk WITH (fillfactor = 10) AS SELECT generate_series(1, 1500), repeat('x', 400)";
const QUERY_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// node2 has become the primary, and is lost before its first checkpoint, with uncommitted changes in its files. It boots with
    /// a slow disk, and rejoins automatically.
    Rewind,
    /// The same without DDL after the fork, for which the loss report would replay the old WAL once more.
    RewindOfRows,
    /// The same, and PostgreSQL crashes just before the rejoin stops it.
    RewindAfterCrash,
    /// The operator rebuilds node2.
    Rebuild,
    /// node1 is lost during a batch. node2 needs commits that only the witness has.
    Promotion,
    /// node1 is lost during a batch. node2 has received more WAL than it has replayed.
    Backlog,
    /// PostgreSQL crashes on node1 during a batch, with asynchronous replication. node2 fetches the last commits from its files.
    Salvage,
    /// The operator switches over to node2 during a batch.
    Switchover,
}

impl Operation {
    pub(super) fn build(self, builder: Builder) -> Cluster {
        let builder = builder.data(2).witness(1).networks().own_hosts().as_installed().small_wal_segments();
        let builder = builder.setting(mixed::SETTINGS).setting("wal_recycle = off");
        // The checkpoint after a promotion takes 100 ms for each dirty buffer, and has to outlast the preparation.
        let builder = builder.setting(if self.rewinds() {
            "shared_buffers = 6MB\nbgwriter_lru_maxpages = 0"
        } else {
            mixed::FEW_BUFFERS
        });
        let builder = builder.toml(TIMING).toml("[rejoin]\nmode = 'rewind'\nloss_span_max = '1h'");
        let cluster = if self == Self::Salvage {
            support::healthy(builder)
        } else {
            let cluster = builder
                .wal_store("")
                .toml("[replication]\nmode = 'quorum'\npolicy = 'strict'")
                .build()
                .unwrap();
            cluster.wait_quorum(2, within(40)).unwrap();
            cluster
        };
        cluster.node("node1").query(mixed::CREATE).unwrap();
        work(cluster.node("node1"), 0);
        cluster
    }

    /// Returns a session whose transaction has to stay open.
    pub(super) fn prepare(self, cluster: &Cluster) -> Session {
        let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
        if self.rewinds() {
            let tables = if self == Self::RewindOfRows { &[] } else { mixed::TABLES };
            return lose_new_primary(cluster, first, second, &[mixed::ROWS, tables].concat());
        }
        let mut batch = first.session().unwrap();
        // A new copy would grant no session for as long as the batch stays open.
        batch.query(if self == Self::Rebuild { "BEGIN" } else { mixed::OPEN_BATCH }, QUERY_WITHIN).unwrap();
        support::checkpoint(first, second);
        match self {
            Self::Promotion | Self::Salvage => {
                let sender =
                    first.query_one("SELECT pid FROM pg_stat_replication WHERE application_name = 'node2'");
                support::signal(sender.unwrap().parse().unwrap(), Signal::STOP);
            }
            Self::Backlog => _ = second.query("SELECT pg_wal_replay_pause()").unwrap(),
            Self::Switchover => _ = switchover::ready(first, "node2"),
            _ => {}
        }
        batch.query("DELETE FROM batch", QUERY_WITHIN).unwrap();
        work(first, 1);
        // Unlike the workload, this commit waits for a second copy.
        first.query("INSERT INTO journal DEFAULT VALUES").unwrap();
        if self == Self::Backlog {
            // Otherwise the witness may be ahead, and the replay would be a part of the fetch.
            let sender =
                first.query_one("SELECT pid FROM pg_stat_replication WHERE application_name = 'witness1'");
            support::signal(sender.unwrap().parse().unwrap(), Signal::STOP);
            support::wait_received(cluster, first, second);
        }
        batch
    }

    /// Sets the operation off, and returns the operator's command if there is one.
    pub(super) fn begin(self, cluster: &Cluster) -> Option<Child> {
        let [first, second] = ["node1", "node2"].map(|name| cluster.node(name));
        let spawn = |node: &Node, line: &str| {
            let config = node.config_file().display().to_string();
            Some(node.spawn_pgfo(&Vec::from_iter(line.split(' ').chain(["--config", &config]))).unwrap())
        };
        match self {
            Self::Rewind | Self::RewindOfRows | Self::RewindAfterCrash => boot(cluster, second),
            Self::Promotion | Self::Backlog => cluster.cut_power(first).unwrap(),
            Self::Salvage => first.kill_postmaster().unwrap(),
            Self::Rebuild => return spawn(second, "rejoin --rebuild"),
            Self::Switchover => return spawn(cluster.node("witness1"), "switchover --to node2 --drain 0s"),
        }
        None
    }

    pub(super) const fn rewinds(self) -> bool {
        matches!(self, Self::Rewind | Self::RewindOfRows | Self::RewindAfterCrash)
    }

    /// Returns the member that stays without power until another one has taken over.
    pub(super) fn lost(self) -> Option<&'static str> {
        matches!(self, Self::Promotion | Self::Backlog).then_some("node1")
    }
}

fn lose_new_primary(cluster: &Cluster, first: &Node, second: &Node, scripts: &[mixed::Script]) -> Session {
    first.query(BULK).unwrap();
    // Recovery must not restore the table's pages by creating it again.
    support::checkpoint(first, second);
    first.query("UPDATE batch SET turn = 1").unwrap();
    switchover::ready(first, "node2");
    support::expect(first, "switchover --to node2 --drain 0s", 0);
    cluster.wait_quorum(2, within(40)).unwrap();
    let mut open = second.session().unwrap();
    second.signal_titled(&["checkpointer", "walsender"], Signal::STOP).unwrap();
    assert_eq!(second.query_one("SELECT timeline_id FROM pg_control_checkpoint()").unwrap(), "1");
    open.query("BEGIN; DELETE FROM bulk", QUERY_WITHIN).unwrap();
    run(second, scripts, 1);
    second.flush_disk().unwrap();
    cluster.cut_power(second).unwrap();
    eventually(cluster, "node1 to take over", || matches!(first.is_in_recovery(), Ok(false)));
    run(first, scripts, 2);
    // The disk slows the replay down only when the buffers are full.
    let file = second.dir().join("node.conf");
    cluster.sandbox().write(&file, &(std::fs::read_to_string(&file).unwrap() + mixed::FEW_BUFFERS)).unwrap();
    cluster.sandbox().write(&second.dir().join("slow"), "").unwrap();
    open
}

/// Runs each short script of the mixed workload once.
pub(super) fn work(primary: &Node, seed: u64) {
    run(primary, &[mixed::ROWS, mixed::TABLES].concat(), seed);
}

fn run(primary: &Node, scripts: &[mixed::Script], seed: u64) {
    let mut session = primary.session().unwrap();
    for (number, script) in (0_u64..).zip(scripts) {
        mixed::run(&mut session, script, Draws::new(seed).draw(number, &[])).unwrap();
    }
}

/// Undoes a power cut.
pub(super) fn boot(cluster: &Cluster, node: &Node) {
    node.power_on().unwrap();
    cluster.reconnect(node.name()).unwrap();
    node.start_services().unwrap();
}
