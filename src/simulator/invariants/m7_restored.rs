//! M7: a primary that was restored from a snapshot accepts no writes until it is promoted again.

use super::{Fact, Invariant, REST, World};
use pgfo_events::{Event, Fencing, MemberId, Observation};
use pgfo_replay::Seq;
use std::collections::BTreeMap;

/// What the peers can recognize a restore by.
struct Restore {
    /// The length of the restored log.
    records: usize,
    /// The flushed positions of the former log that the peers remember.
    remembered: Vec<Seq>,
}

impl Restore {
    fn of(world: &World, member: MemberId) -> Self {
        let peers = world.nodes.iter().filter(|node| node.id != member).filter_map(|node| node.view());
        let remembered = peers.filter_map(|view| Some(view.peer(member)?.flushed.seq)).collect();
        Self { records: world.node(member).log.records.len(), remembered }
    }

    /// The protocol states this limit: the first heartbeat of the restored log reports exactly a position that a peer remembers.
    fn is_hidden(&self, world: &World, member: MemberId) -> bool {
        let mut later = world.node(member).log.records.iter().skip(self.records);
        let first = later.find_map(|record| match record.event {
            Event::Observed(Observation::HeartbeatDue { flushed }) => Some(flushed),
            _ => None,
        });
        first.is_some_and(|flushed| self.remembered.contains(&flushed))
    }
}

pub(super) fn invariant() -> Invariant {
    let mut restored = BTreeMap::new();
    let says = "a primary that was restored from a snapshot accepts no writes until it is promoted again";
    Invariant::new("M7", REST, says, move |world, fact| {
        match fact {
            Fact::SnapshotRestored { member } if world.node(*member).settings.fencing != Fencing::Off => {
                restored.insert(*member, Restore::of(world, *member));
            }
            Fact::Promoted { member, .. } => {
                restored.remove(member);
            }
            Fact::WritabilityChanged => {
                let mut writing = restored.iter().filter(|(m, _)| world.node(**m).writes(world.now()));
                if let Some((member, _)) = writing.find(|(m, restore)| !restore.is_hidden(world, **m)) {
                    return Err(format!(
                        "m{} accepts writes on data that was restored from its snapshot",
                        member.0
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    })
}
