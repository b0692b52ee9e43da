//! L5: if a blocking set kept a primary writable, no member is elected that lacks the history of that primary.
//!
//! Only granted renewals count. A primary requests them after its announcement is flushed and sent; before that, the voters
//! cannot know the history. Grants of a member that has since lost its log do not count (M1). Neither does a history that the
//! operator abandoned by naming a primary (E10), or one that a proven candidate skips, for which Q3 and Q8 apply instead (Q13).

use super::{ALL, Fact, Invariant, World};
use crate::postgres::BranchId;
use pgfo_core::Quorum;
use pgfo_events::{CandidacyKind, Decision, MemberId, Message, SyncDecision, Term};
use std::collections::{BTreeMap, BTreeSet};

/// An announced primary.
struct Announced {
    holder: MemberId,
    branch: BranchId,
    /// The first renewal request, and the process that sent it.
    renewed: Option<(u64, u64)>,
    granted: BTreeSet<MemberId>,
    /// The highest number of grants that the primary needed to stay writable. The voters may have changed since (M6).
    blocking: usize,
}

/// The announced primaries, by term.
type Primaries = BTreeMap<Term, Announced>;

pub(super) fn invariant() -> Invariant {
    // A winner that crashes at once has no view that would show its proof.
    let (mut primaries, mut proven) = (Primaries::new(), BTreeSet::new());
    let says = "if a blocking set kept a primary writable, no member is elected that lacks the history of that primary";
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
                // E10: the operator's choice replaces the comparison, including the comparison with earlier primaries.
                if kind.is_by_name() {
                    primaries.clear();
                } else if *kind == CandidacyKind::Failover && proven.contains(&(*member, *term)) {
                    let tip = world.node(*member).postgres.as_ref().map(|p| p.branch).unwrap_or_default();
                    primaries.retain(|_, a| world.histories.shared(a.branch, tip).is_some());
                } else if *kind == CandidacyKind::Failover {
                    return judge(&primaries, world, *member, *term);
                }
            }
            Fact::Sent { from, message: Message::RenewalRequested(ask), .. } => {
                if let Some(a) = primaries.get_mut(&ask.term).filter(|a| a.holder == *from) {
                    // The primary's own grant counts from now on too, because a crash can no longer undo the announcement.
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
            Fact::Decided { member, decision: Decision::QuorumCommit(SyncDecision::Proven(proof)) } => {
                proven.insert((*member, proof.term));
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
            "m{} won term {term} without the history of m{}, whose lease in term {t} was granted by {:?}",
            winner.0, a.holder.0, a.granted
        )),
        _ => Ok(()),
    }
}
