//! M6: once a membership change is settled, the cluster remembers it, whichever logs are lost. Otherwise the members would
//! disagree about the set of voters. While there is no primary, a rolled-back log may be the newest remaining one; the members'
//! files then preserve the list (M6).

use super::{Fact, Hearing, Invariant};
use pgfo_events::{Decision, MemberId};
use std::collections::BTreeMap;

const CHANGES: &[Hearing] = &[Hearing::Rest, Hearing::Ended];

pub(super) fn invariant() -> Invariant {
    let mut settled = 0;
    // The proposer may lose its log before any other member has learned that the change is in force.
    let mut heard: Option<(u32, MemberId)> = None;
    // The newest settled list that each member's file has held.
    let mut filed: BTreeMap<MemberId, u32> = BTreeMap::new();
    Invariant::new(
        "M6",
        CHANGES,
        "a settled membership change survives the loss of any event log",
        move |world, fact| {
            for node in world.nodes.iter().filter(|_| settled > 0) {
                if node.kept.as_ref().is_some_and(|list| list.edition == settled) {
                    filed.insert(node.id, settled);
                }
            }
            match fact {
                Fact::Decided { member, decision: Decision::MembersAdopted(listed) }
                    if listed.list.voters_before.is_empty() =>
                {
                    let edition = listed.list.edition;
                    if heard.is_some_and(|(known, by)| known == edition && by != *member) {
                        settled = settled.max(edition);
                    }
                    heard = Some((edition, *member));
                }
                Fact::Ended if world.writers().is_empty() => {
                    for (member, had) in &filed {
                        let has = world.node(*member).kept.as_ref().map_or(0, |list| list.edition);
                        if has < *had {
                            return Err(format!(
                                "m{} replaced the settled member list {had} with list {has}",
                                member.0
                            ));
                        }
                    }
                }
                Fact::Ended => {
                    let newest = world
                        .nodes
                        .iter()
                        .filter_map(|n| n.view())
                        .max_by_key(|view| view.membership.roster.number);
                    // A member that knows no roster yet uses the list in its file.
                    let Some(newest) = newest.filter(|view| view.membership.roster.number > 0) else {
                        return Ok(());
                    };
                    let known = newest.membership.listed.as_ref().map_or(0, |listed| listed.list.edition);
                    if known < settled {
                        return Err(format!(
                            "member list {settled} was settled, but list {known} is in force"
                        ));
                    }
                }
                _ => {}
            }
            Ok(())
        },
    )
}
