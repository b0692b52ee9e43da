//! Draws faults, injects them and heals them. Several faults may be active at once, also on the same member.

use crate::lab::testbed::{Cluster, Node, Result, Signal};
use pgfo_replay::simulation::Draw;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Isolated,
    LinkCut,
    PowerCut,
    PostmasterKilled,
    ProcessCrashed,
    DaemonKilled,
    HostFrozen,
    DaemonFrozen,
    PostmasterFrozen,
    CheckpointerFrozen,
    ReplicationFrozen,
    Switchover,
}

/// Each kind with its name and its weight.
const KINDS: [(Kind, &str, u64); 12] = [
    (Kind::Isolated, "isolated", 3),
    (Kind::LinkCut, "link cut", 2),
    (Kind::PowerCut, "power cut", 3),
    (Kind::PostmasterKilled, "postmaster killed", 1),
    (Kind::ProcessCrashed, "process crashed", 1),
    (Kind::DaemonKilled, "daemon killed", 1),
    (Kind::HostFrozen, "host frozen", 1),
    (Kind::DaemonFrozen, "daemon frozen", 1),
    (Kind::PostmasterFrozen, "postmaster frozen", 1),
    (Kind::CheckpointerFrozen, "checkpointer frozen", 2),
    (Kind::ReplicationFrozen, "replication frozen", 1),
    (Kind::Switchover, "switchover", 2),
];

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    /// Returns whether another member must take over if this happens to the primary.
    pub(super) const fn ends_lease(self) -> bool {
        matches!(
            self,
            Self::Isolated | Self::PowerCut | Self::DaemonKilled | Self::HostFrozen | Self::DaemonFrozen
        )
    }

    /// Returns the titles of the PostgreSQL processes that this kind of fault freezes.
    const fn frozen_titles(self) -> &'static [&'static str] {
        match self {
            Self::CheckpointerFrozen => &["checkpointer"],
            Self::ReplicationFrozen => &["walsender", "walreceiver"],
            _ => &[],
        }
    }
}

/// A fault. Members are identified by their indexes in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) member: usize,
    /// The other end of a link that is cut.
    pub(super) peer: usize,
}

impl Fault {
    /// Draws a fault. Half of the faults hit the primary, because they matter most there.
    pub(super) fn draw(draw: Draw, primary: usize, members: usize) -> Self {
        let kinds: Vec<Kind> =
            KINDS.iter().flat_map(|(kind, _, weight)| (0..*weight).map(|_| *kind)).collect();
        let other = |than: usize, draw: Draw| (than + 1 + draw.below(members as u64 - 1) as usize) % members;
        let (side, place) = (draw.again(), draw.again().again());
        let member = if side.happens(500) { primary } else { other(primary, place) };
        Self {
            kind: kinds[draw.below(kinds.len() as u64) as usize],
            member,
            peer: other(member, place.again()),
        }
    }

    fn cuts(self, one: usize, other: usize) -> bool {
        let ends = [one, other];
        match self.kind {
            Kind::Isolated | Kind::PowerCut => ends.contains(&self.member),
            Kind::LinkCut => ends.contains(&self.member) && ends.contains(&self.peer),
            _ => false,
        }
    }
}

/// The active faults of a cluster.
pub(super) struct Faults<'a> {
    cluster: &'a Cluster,
    active: Vec<Fault>,
    cut: BTreeSet<(usize, usize)>,
    /// The members whose daemons were killed, and have not been started again.
    killed: BTreeSet<usize>,
}

impl<'a> Faults<'a> {
    pub(super) const fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, active: Vec::new(), cut: BTreeSet::new(), killed: BTreeSet::new() }
    }

    /// Injects a fault. Returns false, and does nothing, if the member lacks the process that the fault would hit. The caller
    /// requests a switchover itself.
    pub(super) fn inject(&mut self, fault: Fault) -> Result<bool> {
        let node = &self.cluster.nodes()[fault.member];
        let is_dark = self.has(fault.member, &[Kind::PowerCut]);
        let is_frozen = self.has(fault.member, &[Kind::HostFrozen]) && fault.kind != Kind::PowerCut;
        if is_dark || is_frozen || self.has(fault.member, &[fault.kind]) {
            return Ok(false);
        }
        let applies = match fault.kind {
            Kind::Isolated | Kind::LinkCut => true,
            Kind::PowerCut | Kind::HostFrozen => node.freeze_node().map(|()| true)?,
            Kind::PostmasterKilled => node.signal_postmaster(Signal::KILL)?,
            Kind::PostmasterFrozen => node.signal_postmaster(Signal::STOP)?,
            Kind::ProcessCrashed => node.signal_titled(&["background writer"], Signal::KILL)?,
            Kind::CheckpointerFrozen | Kind::ReplicationFrozen => {
                node.signal_titled(fault.kind.frozen_titles(), Signal::STOP)?
            }
            Kind::DaemonKilled => node.daemon_pid().is_some() && node.kill_daemon().map(|()| true)?,
            Kind::DaemonFrozen => node.is_daemon_running() && node.freeze_daemon().map(|()| true)?,
            Kind::Switchover => node.is_daemon_running(),
        };
        if applies {
            self.active.push(fault);
            self.update_links()?;
            if fault.kind == Kind::PowerCut {
                // The links were cut first, so that no peer learns of the closed connections.
                node.kill_node()?;
            }
            if matches!(fault.kind, Kind::PowerCut | Kind::DaemonKilled) {
                self.killed.insert(fault.member);
            }
        }
        Ok(applies)
    }

    /// Ends a fault. A host that has power again starts only the daemon, which must start PostgreSQL.
    pub(super) fn heal(&mut self, fault: Fault) -> Result<()> {
        let node: &Node = &self.cluster.nodes()[fault.member];
        self.active.retain(|active| *active != fault);
        self.update_links()?;
        // A frozen process may have been killed meanwhile.
        match fault.kind {
            Kind::HostFrozen => node.thaw_node()?,
            Kind::DaemonFrozen if node.daemon_pid().is_some() => node.thaw_daemon()?,
            Kind::PostmasterFrozen => _ = node.signal_postmaster(Signal::CONT)?,
            Kind::CheckpointerFrozen | Kind::ReplicationFrozen => {
                node.signal_titled(fault.kind.frozen_titles(), Signal::CONT)?;
            }
            _ => {}
        }
        let stays_down = self.has(fault.member, &[Kind::PowerCut, Kind::DaemonKilled, Kind::HostFrozen]);
        if !stays_down && self.killed.remove(&fault.member) {
            node.start_daemon()?;
        }
        Ok(())
    }

    fn has(&self, member: usize, kinds: &[Kind]) -> bool {
        self.active.iter().any(|fault| fault.member == member && kinds.contains(&fault.kind))
    }

    /// Cuts exactly those links that an active fault cuts.
    fn update_links(&mut self) -> Result<()> {
        let nodes = self.cluster.nodes();
        for (low, high) in (0..nodes.len()).flat_map(|high| (0..high).map(move |low| (low, high))) {
            let (one, other) = (nodes[low].name(), nodes[high].name());
            match self.active.iter().any(|fault| fault.cuts(low, high)) {
                true if self.cut.insert((low, high)) => self.cluster.cut(one, other)?,
                false if self.cut.remove(&(low, high)) => self.cluster.restore_link(one, other)?,
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_replay::simulation::Draws;

    #[test]
    fn every_kind_hits_every_member() {
        assert!(KINDS.iter().enumerate().all(|(at, (kind, ..))| *kind as usize == at));
        let faults: Vec<Fault> =
            (0..2_000).map(|n| Fault::draw(Draws::new(1).draw(1_u64, &[n]), 1, 3)).collect();
        let drawn: BTreeSet<_> = faults.iter().map(|fault| (fault.kind, fault.member)).collect();
        assert_eq!(drawn.len(), KINDS.len() * 3);
        assert!(faults.iter().all(|fault| fault.peer != fault.member && fault.peer < 3));
    }
}
