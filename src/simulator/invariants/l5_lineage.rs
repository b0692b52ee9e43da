//! L5: nobody is elected away from the history of a primary that a blocking set kept writing.
//!
//! Only grants of renewals count, which a primary asks for once its announcement is flushed and told: before, their
//! givers could not know the history.
//! Who lost its log since does not count either (M1), nor what an operator gave up by naming a primary (E10).

use super::{ALL, Fact, Invariant, World};
use crate::core::Quorum;
use crate::events::{CandidacyKind, Decision, MemberId, Message, Term};
use crate::simulator::postgres::BranchId;
use std::collections::{BTreeMap, BTreeSet};

/// An announced primary.
struct Announced {
    holder: MemberId,
    branch: BranchId,
    /// The first renewal that was asked for, and by which process.
    renewed: Option<(u64, u64)>,
    granted: BTreeSet<MemberId>,
    /// How many grants it took to go on writing, at the most: voters may have changed since (M6).
    blocking: usize,
}

/// The announced primaries, by term.
type Primaries = BTreeMap<Term, Announced>;

pub(super) fn invariant() -> Invariant {
    let mut primaries = Primaries::new();
    let says = "nobody is elected away from the history of a primary that a blocking set kept writing";
    Invariant::new("L5", ALL, says, move |world, fact| {
        match fact {
            Fact::Decided { member, decision: Decision::PrimaryAnnounced(a) } => {
                let node = world.node(*member);
                let Some(p) = &node.postgres else { return Ok(()) };
                let (branch, granted) = (p.branch, BTreeSet::new());
                let blocking = Quorum::of(&node.settings).blocking();
                primaries
                    .insert(a.term, Announced { holder: *member, branch, renewed: None, granted, blocking });
            }
            Fact::Decided { member, decision: Decision::ElectionWon { term, kind, .. } } => {
                // E10: the operator's word replaces the comparison, also with what came before.
                if kind.is_by_name() {
                    primaries.clear();
                } else if *kind == CandidacyKind::Failover {
                    return judge(&primaries, world, *member, *term);
                }
            }
            Fact::Sent { from, message: Message::RenewalRequested(ask), .. } => {
                if let Some(a) = primaries.get_mut(&ask.term).filter(|a| a.holder == *from) {
                    // Its own grant counts from here on, too: a crash takes no announcement back any more.
                    a.granted.insert(*from);
                    a.blocking = a.blocking.max(Quorum::of(&world.node(*from).settings).blocking());
                    a.renewed.get_or_insert((ask.process.nonce, ask.number));
                }
            }
            Fact::Sent { from, message: Message::LeaseGranted(ask), .. } => {
                if let Some(a) = primaries.get_mut(&ask.term)
                    && a.renewed
                        .is_some_and(|(nonce, first)| ask.process.nonce == nonce && ask.number >= first)
                {
                    a.granted.insert(*from);
                }
            }
            Fact::LogLost { member, .. } => {
                for a in primaries.values_mut() {
                    a.granted.remove(member);
                }
            }
            _ => {}
        }
        Ok(())
    })
}

fn judge(primaries: &Primaries, world: &World, winner: MemberId, term: Term) -> Result<(), String> {
    let node = world.node(winner);
    let Some(tip) = node.postgres.as_ref().map(|p| p.branch) else { return Ok(()) };
    let blocking = Quorum::of(&node.settings).blocking();
    let voters = |a: &Announced| a.granted.iter().filter(|m| node.settings.votes(**m)).count();
    match primaries.range(..term).rev().find(|(_, a)| voters(a) >= blocking.max(a.blocking)) {
        Some((t, a)) if world.histories.shared(a.branch, tip).is_none() => Err(format!(
            "m{} won term {term}, off the history of m{}, whose term {t} was granted by {:?}",
            winner.0, a.holder.0, a.granted
        )),
        _ => Ok(()),
    }
}
