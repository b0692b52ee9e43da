//! The cluster under test with its clients, and the questions that the rounds ask about it.

use super::bound::Quorum;
use super::history::{Lists, key_of, missing};
use super::kinds::{Kind, Roles};
use super::operator;
use super::workload::{Workload, read_lists};
use crate::testbed::{Cluster, Deadline, LogFollower, LogMark, Node, mixed};
use anyhow::{bail, ensure};
use pgfo_replay::simulation::Draws;
use std::time::{Duration, Instant};

/// The timeout for the recovery after a round, including a rebuild.
pub(super) const RECOVERED_WITHIN: Duration = Duration::from_secs(120);
const STATUS_WITHIN: Duration = Duration::from_secs(10);
const STILL_WRITING: &str =
    "SELECT query FROM pg_stat_activity WHERE application_name = 'pgfo_harness' AND backend_xid IS NOT NULL";

pub(super) struct Arena<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) workload: &'a Workload,
    pub(super) draws: Draws,
    /// The kinds of faults that are drawn. There is at least one.
    pub(super) kinds: Vec<Kind>,
    pub(super) lease: Duration,
    pub(super) quorum: Quorum,
    /// Whether the cluster is in quorum mode. Otherwise no bound applies.
    pub(super) is_quorum: bool,
    pub(super) begun: Instant,
}

impl Arena<'_> {
    /// Returns the members, with the one that acknowledged the latest commit as the primary.
    pub(super) fn roles(&self) -> Roles {
        let primary = self.workload.history().acknowledging(self.begun).next().unwrap_or_default();
        Roles { members: self.cluster.nodes().len(), data: self.cluster.data_nodes().count(), primary }
    }

    /// Waits until a primary acknowledges commits that were sent after `since`, all members follow it, and every daemon reports
    /// the cluster as healthy. Returns the term. The wait ends early if `watch` fails.
    pub(super) fn recover(
        &self,
        since: Instant,
        deadline: Deadline,
        mut watch: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let cluster = self.cluster;
        let (condition, wanted) = match self.is_quorum {
            true => ("sync_state = 'quorum'", self.quorum.holders - 1),
            false => ("state = 'streaming'", cluster.data_nodes().count() - 1),
        };
        let sql = format!("SELECT count(*) >= {wanted} FROM pg_stat_replication WHERE {condition}");
        let mut is_sound = || {
            let exited = cluster.nodes().iter().find(|node| node.daemon_pid().is_none()).map(Node::name);
            ensure!(exited.is_none(), "the daemon of {} exited unexpectedly", exited.unwrap_or_default());
            watch()
        };
        // These checks come first, because they cost much less than `pgfo status` on every member.
        cluster.wait_until("all members to follow a primary that commits", deadline, || {
            if let Err(error) = is_sound() {
                return Ok(Err(error));
            }
            let primary = self.workload.history().acknowledging(since).next();
            let primary = &cluster.nodes()[primary.ok_or("no commit was acknowledged")?];
            match primary.query_one(&sql).map_err(|error| error.to_string())?.as_str() {
                "t" => Ok(Ok(())),
                _ => Err(format!("fewer than {wanted} members have {condition} on {}", primary.name())),
            }
        })??;
        let term = cluster.wait_healthy(deadline)?.term.0;
        is_sound().map(|()| term)
    }

    /// Checks that all data members have the same contents and valid indexes. A standby with wrong data may still stream.
    pub(super) fn check_contents(&self) -> anyhow::Result<()> {
        let _paused = self.workload.pause();
        // A statement whose client has given up may still run.
        let primary = &self.cluster.nodes()[self.roles().primary];
        self.cluster.wait_until(
            "the clients' statements to end",
            Deadline::after(RECOVERED_WITHIN),
            || match primary.query_one(STILL_WRITING).map_err(|error| error.to_string())? {
                statement if statement.is_empty() => Ok(()),
                statement => Err(statement),
            },
        )?;
        self.cluster.compare_contents(Deadline::after(RECOVERED_WITHIN))?;
        self.cluster.data_nodes().try_for_each(mixed::verify)?;
        self.workload.corruption().map_or(Ok(()), |error| bail!("a client has met corrupt data: {error}"))
    }

    /// Checks that pgfo's own comparison completes while the clients write, and that it has never reported a difference.
    pub(super) fn check_verification(&self) -> anyhow::Result<()> {
        let ran = operator::run(&self.cluster.nodes()[self.roles().primary], "verify", RECOVERED_WITHIN);
        ensure!(ran.has_succeeded(), "the comparison did not find the data equal\n{ran}");
        for node in self.cluster.data_nodes() {
            let mut lines = LogFollower::since(node.daemon_log(), LogMark::START).new_lines().into_iter();
            if let Some(alarm) = lines.find(|line| line.contains("the data differs from the primary's")) {
                bail!("{} has reported a difference: {alarm}", node.name());
            }
        }
        Ok(())
    }

    /// Counts the acknowledged commits from the value `first` on that the primary lacks.
    pub(super) fn lost_since(&self, first: u64) -> anyhow::Result<usize> {
        // The history is copied before the lists are read, so that a commit in between cannot appear lost.
        let acknowledged = self.workload.history().acknowledged(first);
        Ok(missing(&acknowledged, &self.lists(key_of(first), RECOVERED_WITHIN)?).len())
    }

    /// Reads the lists from the key `first` on, on the writable primary.
    pub(super) fn lists(&self, first: u64, within: Duration) -> anyhow::Result<Lists> {
        let clause = format!("WHERE key >= {first}");
        let read = |node: &Node| read_lists(&mut node.session().ok()?, &clause).ok()?;
        Ok(self.cluster.wait_until("the lists of a writable primary", Deadline::after(within), || {
            match <[Lists; 1]>::try_from(self.cluster.data_nodes().filter_map(read).collect::<Vec<_>>()) {
                Ok([lists]) => Ok(lists),
                Err(all) => Err(format!("{} members are writable", all.len())),
            }
        })?)
    }

    /// Returns the output of `pgfo status` on every member whose daemon runs.
    pub(super) fn statuses(&self) -> String {
        let running = self.cluster.nodes().iter().filter(|node| node.is_daemon_running());
        running.map(|node| operator::run(node, "status", STATUS_WITHIN).to_string()).collect()
    }
}
