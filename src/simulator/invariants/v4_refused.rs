//! V4: no standby is refused whose data is on the primary's timeline history, as far as its log can know that. Such a standby
//! would be rebuilt needlessly, and the cluster would have one copy less until then.

use super::{Fact, Invariant, REST, World, is_named};
use crate::postgres::{Fit, Process};
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Decision, MemberId};
use std::collections::BTreeSet;

pub(super) fn invariant() -> Invariant {
    // The members that lost records, or all members if every log was lost. Such a member does not know where its data came
    // from.
    let mut forgot = BTreeSet::new();
    Invariant::new("V4", REST, "no standby that could follow the primary is refused", move |world, fact| {
        match fact {
            Fact::LogLost { member, .. } => {
                forgot.insert(*member);
            }
            Fact::EveryLogLost => forgot.extend(world.nodes.iter().map(|n| n.id)),
            // A member that the operator names may not know which history it forks from (E10).
            Fact::Decided { member, decision: Decision::FollowRefused { term, .. } }
                if !forgot.contains(member) && !is_named(world) =>
            {
                // A role that failed on a record knows less than its log.
                let known = world.node(*member).daemon.as_ref().map(|d| d.roles.promoter_view());
                if known.is_some_and(|view| knows_its_line(world, view) && streams(world, *member, view)) {
                    let refuses = format!("m{} refuses to follow the winner of term {}", member.0, term.0);
                    return Err(format!("{refuses}, although it could follow"));
                }
            }
            _ => {}
        }
        Ok(())
    })
}

/// Returns whether the member knows its timeline history (E3). It does not after a promotion with an unknown outcome, after a
/// fence while it accepted writes, or while no peer can report the winners that it missed.
fn knows_its_line(world: &World, view: &MemberView) -> bool {
    let whole = |m: MemberId| {
        view.heartbeat(m).is_some() && world.node(m).view().is_some_and(|p| !p.misses_winners())
    };
    view.lineage().is_some()
        && !view.has_strayed()
        && view.promotion_ordered().is_none()
        && (!view.misses_winners() || view.settings.others().any(whole))
}

/// Whether PostgreSQL would stream from the announced primary, which accepts writes.
fn streams(world: &World, member: MemberId, view: &MemberView) -> bool {
    let Some(winner) = view.announced() else { return false };
    let of = |m: MemberId| world.node(m).postgres.as_ref();
    let Some((own, primary)) = of(member).zip(of(winner.primary)) else { return false };
    let writes = primary.process == Process::Up && !primary.in_recovery;
    let announced = world.histories.get(primary.branch).timeline == winner.lineage.timeline;
    // The member can attribute a newer timeline number to a history only if its WAL receiver streams from the winner that
    // created that timeline (E3).
    let timeline = world.histories.get(own.branch).timeline;
    let opened = |a: &Announcement| a.lineage.timeline == timeline && view.sender() == Some(a.primary);
    let newer = view.lineage().is_some_and(|mine| mine.timeline < timeline);
    let reported = !newer || view.winners.history.iter().any(opened);
    // The data of a stopped instance may have been replaced since its daemon last saw it.
    writes
        && own.process == Process::Up
        && announced
        && reported
        && world.histories.fit(own.branch, own.lsn, primary.branch, primary.lsn) == Fit::Streams
}
