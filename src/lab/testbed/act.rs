//! The definition of one act of the demo: a cluster layout and a fault.

use super::error::Result;
use super::node::Node;

/// The fault that is injected into the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DemoFault {
    /// SIGKILL to the postmaster only. The daemon keeps running.
    PostmasterKilled,
    /// SIGKILL to PostgreSQL, daemon and guard at once.
    NodeKilled,
}

impl DemoFault {
    /// Returns the fault's name in the JSON output.
    pub const fn name(self) -> &'static str {
        match self {
            Self::PostmasterKilled => "postmaster_killed",
            Self::NodeKilled => "node_killed",
        }
    }

    pub(super) fn describe(self, node: &str) -> String {
        match self {
            Self::PostmasterKilled => format!("kill -9 of the postmaster of {node}"),
            Self::NodeKilled => format!("kill -9 of everything on {node}: PostgreSQL, daemon, guard"),
        }
    }

    pub(super) fn inject(self, node: &Node) -> Result<()> {
        match self {
            Self::PostmasterKilled => node.signal_postmaster_kill().map(drop),
            Self::NodeKilled => node.kill_node(),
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
