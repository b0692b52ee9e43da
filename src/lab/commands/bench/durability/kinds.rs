//! The kinds of faults, and how a fault is drawn. This module is pure.

use pgfo_replay::simulation::Draw;

/// A kind of fault. docs/benchmarks.md describes each.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in super::super) enum Kind {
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
    DataRestored,
    ReplaySlowed,
    ConnectionsExhausted,
    StoreFull,
    StoreDiskFull,
    Switchover,
    Restart,
    Rebuild,
    Pause,
    Adopt,
    TimingChanged,
    PolicyChanged,
    WalDamaged,
    PortBlocked,
    LargePacketsLost,
}

/// The members that a fault can hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Any,
    Data,
    Primary,
    Standby,
    Witness,
}

/// Each kind with its name, its weight and its target.
const KINDS: [(Kind, &str, u64, Target); 26] = [
    (Kind::Isolated, "isolated", 3, Target::Any),
    (Kind::LinkCut, "link cut", 2, Target::Any),
    (Kind::PowerCut, "power cut", 4, Target::Any),
    (Kind::PostmasterKilled, "postmaster killed", 1, Target::Data),
    (Kind::ProcessCrashed, "process crashed", 1, Target::Data),
    (Kind::DaemonKilled, "daemon killed", 1, Target::Any),
    (Kind::HostFrozen, "host frozen", 1, Target::Any),
    (Kind::DaemonFrozen, "daemon frozen", 1, Target::Any),
    (Kind::PostmasterFrozen, "postmaster frozen", 1, Target::Data),
    (Kind::CheckpointerFrozen, "checkpointer frozen", 1, Target::Data),
    (Kind::ReplicationFrozen, "replication frozen", 1, Target::Data),
    (Kind::DataRestored, "data restored", 2, Target::Data),
    (Kind::ReplaySlowed, "replay slowed", 1, Target::Standby),
    (Kind::ConnectionsExhausted, "connections exhausted", 1, Target::Data),
    (Kind::StoreFull, "store full", 1, Target::Standby),
    (Kind::StoreDiskFull, "store disk full", 1, Target::Witness),
    (Kind::Switchover, "switchover", 2, Target::Any),
    (Kind::Restart, "restart", 1, Target::Data),
    (Kind::Rebuild, "rebuild", 1, Target::Standby),
    (Kind::Pause, "pause", 1, Target::Any),
    (Kind::Adopt, "adopt", 1, Target::Standby),
    (Kind::TimingChanged, "timing changed", 1, Target::Any),
    (Kind::PolicyChanged, "policy changed", 1, Target::Any),
    (Kind::WalDamaged, "wal damaged", 1, Target::Standby),
    (Kind::PortBlocked, "port blocked", 1, Target::Data),
    (Kind::LargePacketsLost, "large packets lost", 1, Target::Data),
];

/// The pairs that are hardest on a cluster, and that chance would rarely produce. The first fault hits a standby, and the second
/// the primary. The flag says whether the primary is healed first.
pub(super) const HARD_PAIRS: [(Kind, Kind, bool); 9] = [
    (Kind::PowerCut, Kind::DataRestored, true),
    (Kind::PowerCut, Kind::PowerCut, false),
    (Kind::WalDamaged, Kind::PowerCut, false),
    (Kind::ReplaySlowed, Kind::PowerCut, true),
    (Kind::StoreFull, Kind::PostmasterKilled, true),
    (Kind::ConnectionsExhausted, Kind::PowerCut, true),
    (Kind::PowerCut, Kind::Restart, false),
    (Kind::StoreFull, Kind::PowerCut, false),
    (Kind::DataRestored, Kind::PowerCut, false),
];

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    pub(super) const fn target(self) -> Target {
        KINDS[self as usize].3
    }

    /// Returns whether the member's daemon cannot vote. If this happens to the primary, another member must take over.
    pub(super) const fn ends_lease(self) -> bool {
        matches!(self, Self::Isolated | Self::DaemonKilled | Self::DaemonFrozen)
            || self.cuts_power()
            || self.freezes_host()
    }

    pub(super) const fn cuts_power(self) -> bool {
        matches!(self, Self::PowerCut | Self::DataRestored)
    }

    /// A store fills up only while a standby takes no WAL, so that fault freezes a standby.
    pub(super) const fn freezes_host(self) -> bool {
        matches!(self, Self::HostFrozen | Self::StoreFull)
    }

    pub(super) fn draw(draw: Draw, kinds: &[Self]) -> Self {
        let weighted = |kind: &Self| std::iter::repeat_n(*kind, KINDS[*kind as usize].2 as usize);
        let kinds: Vec<Self> = kinds.iter().flat_map(weighted).collect();
        kinds[draw.below(kinds.len() as u64) as usize]
    }
}

/// The members of a cluster, by their indexes. The data members come first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Roles {
    pub(super) members: usize,
    pub(super) data: usize,
    pub(super) primary: usize,
}

/// A fault. Members are identified by their indexes in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) member: usize,
    /// The other end of a link that is cut or loses packets.
    pub(super) peer: usize,
}

impl Fault {
    /// Draws the member that a fault hits. Half of the faults that can hit the primary do so, because they matter most there.
    pub(super) fn aim(kind: Kind, target: Target, draw: Draw, roles: Roles) -> Self {
        let other = |than: usize, of: usize, draw: Draw| (than + 1 + draw.below(of as u64 - 1) as usize) % of;
        let place = draw.again();
        let member = match target {
            Target::Primary => roles.primary,
            Target::Any | Target::Data if draw.happens(500) => roles.primary,
            Target::Any => other(roles.primary, roles.members, place),
            Target::Data | Target::Standby => other(roles.primary, roles.data, place),
            Target::Witness => roles.members - 1,
        };
        Self { kind, member, peer: other(member, roles.members, place.again()) }
    }

    /// Returns whether WAL cannot stream from `sender` to `receiver`, although their daemons may still talk.
    pub(super) fn stalls(self, sender: usize, receiver: usize) -> bool {
        match self.kind {
            Kind::ReplicationFrozen => [sender, receiver].contains(&self.member),
            Kind::PortBlocked => sender == self.member,
            Kind::LargePacketsLost => Self { kind: Kind::LinkCut, ..self }.cuts(sender, receiver),
            _ => false,
        }
    }

    pub(super) fn cuts(self, one: usize, other: usize) -> bool {
        let ends = [one, other];
        match self.kind {
            Kind::LinkCut => ends.contains(&self.member) && ends.contains(&self.peer),
            kind => (kind == Kind::Isolated || kind.cuts_power()) && ends.contains(&self.member),
        }
    }
}

/// Returns whether one of the `active` faults on `member` is of such a kind.
pub(super) fn has(active: &[Fault], member: usize, such: impl Fn(Kind) -> bool) -> bool {
    active.iter().any(|fault| fault.member == member && such(fault.kind))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum as _;
    use pgfo_replay::simulation::Draws;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_hits_every_member_that_it_can() {
        assert_eq!(KINDS.map(|(kind, ..)| kind), Kind::value_variants());
        let draw = |n| {
            let draw = Draws::new(1).draw(1_u64, &[n]);
            let kind = Kind::draw(draw, Kind::value_variants());
            Fault::aim(kind, kind.target(), draw.again(), Roles { members: 3, data: 2, primary: 1 })
        };
        let faults: Vec<Fault> = (0..3_000).map(draw).collect();
        assert!(faults.iter().all(|fault| fault.peer != fault.member && fault.peer < 3));
        for (kind, name, _, target) in KINDS {
            let hit: BTreeSet<usize> = faults.iter().filter(|f| f.kind == kind).map(|f| f.member).collect();
            let expected: &[usize] = match target {
                Target::Any => &[0, 1, 2],
                Target::Data => &[0, 1],
                Target::Primary => &[1],
                Target::Standby => &[0],
                Target::Witness => &[2],
            };
            assert!(hit.iter().eq(expected), "{name} hit {hit:?}");
            assert_eq!(kind.to_possible_value().unwrap().get_name(), name.replace(' ', "-"));
        }
    }
}
