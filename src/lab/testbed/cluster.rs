//! A running cluster: its nodes, and functions that wait until the nodes agree. This module infers nothing itself: the state
//! comes from `pgfo status` and PostgreSQL.

use super::daemon::{LogFollower, LogMark};
use super::error::{DemoError, Result};
use super::networks::{Filter, Networks};
use super::node::Node;
use super::sandbox::Sandbox;
use super::status::Status;
use super::wait::{Deadline, poll};
use serde_json::Value;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval at which `pgfo status` is run while waiting. Each poll starts one process per member.
const STATUS_PAUSE: Duration = Duration::from_millis(100);
/// The audit of a demo's log takes well under a second. The audit of a long benchmark takes longer.
const REPLAY_WITHIN: Duration = Duration::from_secs(120);

/// A temporary cluster on the loopback interface. Dropping it kills its processes and removes its directory.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    networks: Option<Networks>,
    sandbox: Arc<Sandbox>,
    _slot: Option<File>,
}

/// The result of `pgfo replay` for one member's log.
#[derive(Clone, Debug)]
pub struct ReplayOutcome {
    pub node: String,
    /// 0 identical, 1 diverged, 2 usage, 3 unreadable, 4 diverged under another core revision.
    pub exit_code: i32,
    /// Standard output, then standard error.
    pub output: String,
}

impl Cluster {
    pub(super) fn new(
        nodes: Vec<Node>,
        networks: Option<Networks>,
        sandbox: Arc<Sandbox>,
        slot: Option<File>,
    ) -> Self {
        Self { nodes, networks, sandbox, _slot: slot }
    }

    /// Returns the sandbox in which the cluster runs.
    pub fn sandbox(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Cuts the link between two nodes. Packets between them are dropped silently.
    pub fn cut(&self, one: &str, other: &str) -> Result<()> {
        self.networks()?.cut(one, other)
    }

    /// Undoes [`Self::cut`].
    pub fn restore_link(&self, one: &str, other: &str) -> Result<()> {
        self.networks()?.restore_link(one, other)
    }

    /// Cuts every link of `node`.
    pub fn isolate(&self, node: &str) -> Result<()> {
        self.others(node).try_for_each(|other| self.cut(node, other))
    }

    /// Restores every link of `node`.
    pub fn reconnect(&self, node: &str) -> Result<()> {
        self.others(node).try_for_each(|other| self.restore_link(node, other))
    }

    /// Kills all processes of `node` at once. With network namespaces its links are cut as well, so that it falls silent like a
    /// host without power. Writes that were not flushed are lost only if the node has its own host.
    pub fn cut_power(&self, node: &Node) -> Result<()> {
        node.freeze_node()?;
        if self.has_networks() {
            self.isolate(node.name())?;
        }
        node.power_off()
    }

    /// Undoes [`Self::cut_power`]. It starts only the daemon.
    pub fn restore_power(&self, node: &Node) -> Result<()> {
        if self.has_networks() {
            self.reconnect(node.name())?;
        }
        node.power_on()?;
        node.start_daemon()
    }

    /// Returns whether every member has its own network namespace.
    pub const fn has_networks(&self) -> bool {
        self.networks.is_some()
    }

    /// Returns how many bytes `node` has received from the other nodes, or `None` without network namespaces.
    pub fn received(&self, node: &str) -> Result<Option<u64>> {
        self.networks.as_ref().map(|networks| networks.received(node)).transpose()
    }

    /// Drops this percentage of the packets to every node. 0 ends the packet loss. Requires `nftables`.
    pub fn lose(&self, percent: u8) -> Result<()> {
        self.networks()?.lose(percent)
    }

    /// Adds a packet filter to `node`, or removes it. Requires `nftables`.
    pub fn filter(&self, node: &str, filter: Filter<'_>, is_active: bool) -> Result<()> {
        self.networks()?.filter(node, filter, is_active)
    }

    fn others(&self, node: &str) -> impl Iterator<Item = &str> {
        self.nodes.iter().map(Node::name).filter(move |other| *other != node)
    }

    fn networks(&self) -> Result<&Networks> {
        let none = || DemoError::State("this cluster was built without network namespaces".into());
        self.networks.as_ref().ok_or_else(none)
    }

    /// Returns every member, data members first.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the members that have a PostgreSQL instance.
    pub fn data_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !node.is_witness())
    }

    /// Returns the member called `name`.
    ///
    /// # Panics
    /// Panics if there is no such member. The names are hard-coded in the tests.
    pub fn node(&self, name: &str) -> &Node {
        match self.nodes.iter().find(|node| node.name() == name) {
            Some(node) => node,
            None => panic!("no member {name:?} in this cluster"),
        }
    }

    /// Starts every daemon that is not running. Does nothing if the cluster has no daemons.
    pub fn start_daemons(&self) -> Result<()> {
        let stopped = self.nodes.iter().filter(|node| node.pgfo.is_some() && node.daemon_pid().is_none());
        stopped.into_iter().try_for_each(Node::start_daemon)
    }

    /// Waits until `check` returns `Ok`. An `Err` describes the state that was seen instead.
    ///
    /// # Errors
    /// Returns an error if the deadline passes. The error quotes the last state seen and the last lines of all logs.
    pub fn wait_until<T>(
        &self,
        what: &str,
        deadline: Deadline,
        check: impl FnMut() -> Result<T, String>,
    ) -> Result<T> {
        poll(deadline, check).map_err(|seen| DemoError::timed_out(what, deadline, seen, self.evidence()))
    }

    /// Waits until `standbys` standbys stream from `primary`, or none if that is 0.
    pub fn wait_streaming(&self, primary: &Node, standbys: usize, deadline: Deadline) -> Result<()> {
        let what = format!("{standbys} standbys to stream from {}", primary.name());
        self.wait_until(&what, deadline, || {
            let sql = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' \
                       AND application_name <> 'pg_basebackup'";
            let count = primary.query_one(sql).map_err(|e| e.to_string())?;
            // A standby that was killed restarts automatically and also streams.
            let enough = count
                .parse()
                .is_ok_and(|count: usize| if standbys == 0 { count == 0 } else { count >= standbys });
            if enough { Ok(()) } else { Err(format!("{count} are streaming")) }
        })
    }

    /// Waits until every running daemon's status is healthy, with the same primary and a term of at least 1. Returns the first
    /// daemon's status.
    pub fn wait_healthy(&self, deadline: Deadline) -> Result<Status> {
        let is_ready = |status: &Status| status.is_restored() && status.knows_every_history();
        self.wait_agreed("all daemons to be healthy and agree", deadline, is_ready)
    }

    /// Like [`Self::wait_healthy`], and waits until `confirming` members are synchronous standbys and the primary reports that each
    /// commit has a second copy.
    pub fn wait_quorum(&self, confirming: usize, deadline: Deadline) -> Result<Status> {
        let sql =
            format!("SELECT count(*) >= {confirming} FROM pg_stat_replication WHERE sync_state = 'quorum'");
        self.wait_until(&format!("{confirming} members to confirm commits"), deadline, || {
            let confirmed = |node: &&Node| node.query_one(&sql).is_ok_and(|enough| enough == "t");
            let primary = self.data_nodes().find(confirmed).ok_or("too few standbys are synchronous")?;
            let status = primary.status().map_err(|error| error.to_string())?;
            let replication = &status.raw["replication"];
            let is_settled = replication["settled"] == true && replication["copies"].as_u64() >= Some(2);
            if is_settled { Ok(()) } else { Err(replication.to_string()) }
        })?;
        self.wait_healthy(deadline)
    }

    /// Waits until every running daemon reports the same primary, other than `excluding`, and that member's PostgreSQL is not
    /// in recovery. Without daemons, only PostgreSQL is checked.
    pub fn wait_primary(&self, excluding: Option<&str>, deadline: Deadline) -> Result<&Node> {
        let what = match excluding {
            Some(name) => format!("a primary other than {name}"),
            None => "a primary".to_owned(),
        };
        if self.nodes.iter().any(|node| node.pgfo.is_some()) {
            self.wait_agreed(&what, deadline, |s| s.primary.is_some() && s.primary.as_deref() != excluding)?;
        }
        self.wait_until(&what, deadline, || {
            let others = self.data_nodes().filter(|node| Some(node.name()) != excluding);
            let mut seen = Vec::new();
            for node in others {
                match node.is_in_recovery() {
                    Ok(false) => return Ok(node),
                    Ok(true) => seen.push(format!("{} is in recovery", node.name())),
                    Err(error) => seen.push(error.to_string()),
                }
            }
            Err(seen.join("; "))
        })
    }

    /// Returns the data members whose PostgreSQL responds and is not in recovery. More than one means split brain.
    pub fn writable_nodes(&self) -> Vec<&Node> {
        self.data_nodes().filter(|node| matches!(node.is_in_recovery(), Ok(false))).collect()
    }

    /// Waits until a line of `node`'s daemon log, written after `since`, satisfies `predicate`. Lines that are not JSON are
    /// skipped.
    pub fn wait_log(
        &self,
        node: &Node,
        since: LogMark,
        what: &str,
        deadline: Deadline,
        mut predicate: impl FnMut(&Value) -> bool,
    ) -> Result<Value> {
        let mut follower = LogFollower::since(node.daemon_log(), since);
        self.wait_until(&format!("{what} in the log of {}", node.name()), deadline, || {
            let lines = follower.new_lines();
            let mut values = lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            values.find(|value| predicate(value)).ok_or_else(|| "no such line".to_owned())
        })
    }

    /// Runs `pgfo replay` on every member's log, one by one.
    pub fn replay_all(&self) -> Result<Vec<ReplayOutcome>> {
        self.nodes.iter().map(|node| self.replay(node, &[&node.event_log()])).collect()
    }

    /// Runs `pgfo replay` on `logs` with the program and user of `node`.
    pub fn replay(&self, node: &Node, logs: &[&Path]) -> Result<ReplayOutcome> {
        let logs: Vec<String> = logs.iter().map(|log| log.to_string_lossy().into_owned()).collect();
        let mut arguments = vec!["replay"];
        arguments.extend(logs.iter().map(String::as_str));
        let output = node.pgfo(&arguments, REPLAY_WITHIN)?;
        let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        let exit_code = output.status.code().unwrap_or(-1);
        Ok(ReplayOutcome { node: node.name().to_owned(), exit_code, output: text.into_owned() })
    }

    /// Returns the last lines of every node's logs, for an error message.
    pub fn evidence(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            for (log, end) in [("daemon", node.daemon_log_tail()), ("PostgreSQL", node.postgres_log_tail())] {
                if !end.is_empty() {
                    text.push_str(&format!("--- {} {log} ---\n{end}\n", node.name()));
                }
            }
        }
        text
    }

    fn wait_agreed(&self, what: &str, deadline: Deadline, good: impl Fn(&Status) -> bool) -> Result<Status> {
        let mut polled_at = None::<Instant>;
        let mut seen = String::new();
        self.wait_until(what, deadline, || {
            if polled_at.is_some_and(|at| at.elapsed() < STATUS_PAUSE) {
                return Err(seen.clone());
            }
            let answer = self.agreed(&good);
            polled_at = Some(Instant::now());
            answer.inspect_err(|what_was_seen| seen.clone_from(what_was_seen))
        })
    }

    fn agreed(&self, good: impl Fn(&Status) -> bool) -> Result<Status, String> {
        let mut first: Option<Status> = None;
        for node in self.nodes.iter().filter(|node| node.is_daemon_running()) {
            let status = node.status().map_err(|error| error.to_string())?;
            let seen = format!("{}: {}", node.name(), status.summary());
            if status.primary.is_none() || status.term.0 == 0 || !good(&status) {
                return Err(seen);
            }
            match &first {
                Some(other) if (&other.primary, other.term) != (&status.primary, status.term) => {
                    return Err(format!("{seen}, but another member reports {}", other.summary()));
                }
                Some(_) => {}
                None => first = Some(status),
            }
        }
        first.ok_or_else(|| "no daemon is running".to_owned())
    }
}
