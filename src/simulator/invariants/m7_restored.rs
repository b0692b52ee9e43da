//! M7: a primary that was restored from a snapshot accepts no writes until it is promoted again.

use super::{Fact, Invariant, REST};
use pgfo_events::Fencing;
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    let mut restored = BTreeSet::new();
    let says = "a primary that was restored from a snapshot accepts no writes until it is promoted again";
    Invariant::new("M7", REST, says, move |world, fact| {
        match fact {
            Fact::SnapshotRestored { member } if world.node(*member).settings.fencing != Fencing::Off => {
                restored.insert(*member);
            }
            Fact::Promoted { member, .. } => {
                restored.remove(member);
            }
            Fact::WritabilityChanged => {
                if let Some(member) = restored.iter().find(|member| world.node(**member).writes(world.now()))
                {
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
