//! The definition of one act of the demo: a cluster layout and a fault.

use super::cluster::Cluster;
use super::error::Result;
use super::node::Node;
use super::processes::Signal;

/// The fault that is injected into the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemoFault {
    /// SIGKILL to the postmaster only. The daemon keeps running.
    PostmasterKilled,
    /// SIGKILL to PostgreSQL, daemon and guard at once.
    NodeKilled,
    /// The primary reaches no other member, while its clients keep writing to it. The cluster uses quorum commit. Without network
    /// namespaces, the daemon and the WAL senders are frozen instead.
    Isolated,
}

impl DemoFault {
    /// Returns the fault's name in the JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PostmasterKilled => "postmaster_killed",
            Self::NodeKilled => "node_killed",
            Self::Isolated => "isolated",
        }
    }

    pub(super) fn describe(self, cluster: &Cluster, node: &str) -> String {
        match self {
            Self::PostmasterKilled => format!("kill -9 of the postmaster of {node}"),
            Self::NodeKilled => format!("kill -9 of everything on {node}: PostgreSQL, daemon, guard"),
            Self::Isolated if cluster.has_networks() => {
                format!("{node} is cut off from the network, while clients write to it")
            }
            Self::Isolated => format!("{node} is cut off by freezing its daemon and its WAL senders"),
        }
    }

    pub(super) fn inject(self, cluster: &Cluster, node: &Node) -> Result<()> {
        match self {
            Self::PostmasterKilled => node.signal_postmaster_kill().map(drop),
            Self::NodeKilled => node.kill_node(),
            Self::Isolated if cluster.has_networks() => cluster.isolate(node.name()),
            Self::Isolated => {
                node.freeze_daemon().and_then(|()| node.signal_titled(&["walsender"], Signal::STOP)).map(drop)
            }
        }
    }

    /// Ends an isolation. The other faults last until the end of the act.
    pub(super) fn heal(self, cluster: &Cluster, node: &Node) -> Result<()> {
        match self {
            Self::PostmasterKilled | Self::NodeKilled => Ok(()),
            Self::Isolated if cluster.has_networks() => cluster.reconnect(node.name()),
            Self::Isolated => node.thaw_node(),
        }
    }
}

/// One act: the layout of a cluster and the fault for its primary.
#[derive(Clone, Copy, Debug)]
pub struct Act {
    pub data: u8,
    pub witness: u8,
    pub fault: DemoFault,
}

impl Act {
    /// Returns whether the cluster uses quorum commit.
    pub const fn is_quorum(self) -> bool {
        matches!(self.fault, DemoFault::Isolated)
    }
}
