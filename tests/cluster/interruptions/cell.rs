//! Plays one cell of the matrix. The product halts before the step (`PGFO_HALT`), and `disk.c` then holds it inside that step.

use super::operations::{Operation, boot, work};
use crate::support::{self, within};
use pgfo_lab::testbed::{Client, ClientOptions, Cluster, Deadline, Node, Signal, mixed};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

/// The number of slow writes after which a replay is well under way.
const REPLAY_WRITES: u64 = 15;
/// The disk stays slow after the fault, so that the replay does not overtake a shutdown that was requested too early.
const STAYS_SLOW: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// The work stands still for longer than its timeouts, and then continues.
    Stall,
    /// The daemon or the rejoin that performs the step is killed. The programs that it has started keep running.
    Kill,
    /// The host that performs the step loses power, and boots.
    PowerCut,
}

/// The point in a step at which the fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// The step need not write to the data, so the process itself is held at its beginning.
    Own,
    /// A process of the member has made this many writes to the data.
    Writes(usize),
    /// In this step or a later one, PostgreSQL has reached a consistent state and has more WAL to replay.
    Replay,
}

/// A step of an operation.
pub(super) struct Row {
    pub(super) operation: Operation,
    pub(super) step: &'static str,
    pub(super) member: &'static str,
    pub(super) work: Work,
    pub(super) stall_secs: u64,
}

impl Row {
    pub(super) fn play(&self, fault: Fault) {
        let library = compile_disk();
        let builder = support::cluster_with_daemons().daemon_environment("PGFO_HALT", "@{dir}/halt");
        let builder = builder.daemon_environment("LD_PRELOAD", library.to_str().unwrap());
        let cluster = &self.operation.build(builder);
        let _evidence = Evidence(cluster);
        let (interval, probe_interval) = (Duration::from_millis(250), Duration::from_secs(2));
        let statement_within = Duration::from_secs(10);
        let options =
            ClientOptions { interval, probe_interval, statement_within, ..ClientOptions::default() };
        let client = Client::start(cluster, options).unwrap();
        let _open = self.operation.prepare(cluster);

        let node = cluster.node(self.member);
        request_halt(cluster, node, self.first_halt());
        let command = self.operation.begin(cluster);
        self.interrupt(cluster, node, fault);

        if let Some(mut command) = command {
            let ended = supervise(cluster, "the command to end", || {
                command.try_wait().unwrap().ok_or_else(String::new)
            });
            if self.operation == Operation::Rebuild && !ended.success() {
                crate::rejoin::await_notified_of(cluster, node, cluster.node("node1"));
                support::expect(node, "rejoin --rebuild", 0);
            }
        }
        self.judge(cluster, client);
    }

    fn first_halt(&self) -> &str {
        if self.operation == Operation::RewindAfterCrash { "Step::Stop" } else { self.step }
    }

    fn interrupt(&self, cluster: &Cluster, node: &Node, fault: Fault) {
        let pid = self.enter_step(cluster, node);
        match fault {
            Fault::Stall => {
                let secs = std::env::var("PGFO_TEST_STALL").map_or(self.stall_secs, |it| it.parse().unwrap());
                std::thread::sleep(Duration::from_secs(secs));
            }
            // The rejoin may have ended before the replay does.
            Fault::Kill if self.work == Work::Replay => {
                support::signal_all(&[pid], Signal::KILL);
                node.kill_postmaster().unwrap();
            }
            Fault::Kill => support::signal(pid, Signal::KILL),
            Fault::PowerCut => cluster.cut_power(node).unwrap(),
        }
        for node in cluster.nodes() {
            ["halt.pid", "stall"].iter().for_each(|file| remove(node, file));
        }
        if self.work == Work::Replay {
            std::thread::sleep(STAYS_SLOW);
        }
        remove(node, "slow");
        if matches!(fault, Fault::PowerCut) {
            boot(cluster, node);
        }
    }

    /// Returns the process that performs the step, once its work stands still.
    fn enter_step(&self, cluster: &Cluster, node: &Node) -> u32 {
        let read =
            |node: &Node, file: &str| fs::read_to_string(node.dir().join(file)).map_err(|it| it.to_string());
        let halted =
            || cluster.wait_until(self.step, within(30), || read(node, "halt.pid")).unwrap().parse().unwrap();
        let mut pid = halted();
        if self.operation == Operation::RewindAfterCrash {
            node.kill_postmaster().unwrap();
            request_halt(cluster, node, self.step);
            remove(node, "halt.pid");
            pid = halted();
        }
        let writes = match self.work {
            Work::Own => return pid,
            Work::Writes(writes) => writes,
            Work::Replay => {
                let count = || fs::metadata(node.dir().join("slow")).unwrap().len();
                let enough = count() + REPLAY_WRITES;
                remove(node, "halt.pid");
                crate::histories::eventually(cluster, "the replay to be under way", || {
                    // A rejoin that replays nothing before the rewind gets something to replay after it.
                    cluster
                        .node("node1")
                        .query("UPDATE batch SET turn = turn + 1; SELECT pg_sleep(0.5)")
                        .unwrap();
                    count() >= enough
                });
                0
            }
        };
        cluster.sandbox().write(&node.dir().join("stall"), &".".repeat(writes)).unwrap();
        remove(node, "halt.pid");
        cluster.wait_until("a write in the step", within(15), || read(node, "stalled")).unwrap();
        pid
    }

    fn judge(&self, cluster: &Cluster, client: Client) {
        let acknowledged = client.acked();
        supervise(cluster, "commits to resume", || {
            (client.acked() > acknowledged + 3).then_some(()).ok_or_else(String::new)
        });
        if let Some(lost) = self.operation.lost() {
            boot(cluster, cluster.node(lost));
        }
        let primary = supervise(cluster, "the cluster to heal", || {
            // This check costs much less than the status of every member.
            let streams = "SELECT count(*) FROM pg_stat_wal_receiver WHERE status = 'streaming'";
            if !cluster.data_nodes().any(|node| node.query_one(streams).is_ok_and(|it| it == "1")) {
                return Err("no standby streams".to_owned());
            }
            cluster.wait_healthy(Deadline::secs(0)).map_err(|_| "the status is not healthy".to_owned())
        });
        let primary = cluster.node(&primary.primary.unwrap());
        if self.operation != Operation::Salvage {
            assert_eq!(client.lost(primary).unwrap(), []);
        }
        drop(client);
        work(primary, 3);
        support::assert_same_contents(cluster);
        cluster.data_nodes().try_for_each(mixed::verify).unwrap();
        support::finish(cluster);
    }
}

/// Waits for a condition, and meanwhile restarts the daemons that have exited, as systemd would.
fn supervise<T>(cluster: &Cluster, what: &str, mut check: impl FnMut() -> Result<T, String>) -> T {
    let has_exited = |node: &&Node| node.daemon_pid().is_none() && node.reach(node.dir()).is_ok();
    let reached = cluster.wait_until(what, within(40), || {
        cluster.nodes().iter().filter(has_exited).for_each(|node| node.start_daemon().unwrap());
        check()
    });
    reached.unwrap()
}

pub(super) fn request_halt(cluster: &Cluster, node: &Node, step: &str) {
    cluster.sandbox().write(&node.dir().join("halt"), step).unwrap();
}

pub(super) fn remove(node: &Node, file: &str) {
    pgfo_system::os::if_there(fs::remove_file(node.dir().join(file))).unwrap();
}

pub(super) fn compile_disk() -> tempfile::TempPath {
    let library = tempfile::Builder::new().prefix("pgfo-disk-").tempfile().unwrap().into_temp_path();
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/interruptions/disk.c");
    assert!(
        Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status().unwrap().success()
    );
    fs::set_permissions(&library, fs::Permissions::from_mode(0o755)).unwrap();
    library
}

/// Prints the status and keeps the files of a cell that fails.
struct Evidence<'a>(&'a Cluster);

impl Drop for Evidence<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for node in self.0.nodes() {
            println!(
                "{} reports: {:?}",
                node.name(),
                node.status().map(|it| it.raw["complaints"].to_string())
            );
        }
        let sandbox = self.0.sandbox();
        println!("the logs and the disks are kept in {:?}", sandbox.keep().map(|()| sandbox.root()));
    }
}
