//! V4: no standby is refused whose data is on the primary's timeline history, as far as its log can know that. Such a standby
//! would be rebuilt needlessly, and the cluster would have one copy less until then.

use super::{Fact, Invariant, REST, World};
use crate::postgres::{Fit, Process};
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Decision, MemberId};

pub(super) fn invariant() -> Invariant {
    Invariant::new("V4", REST, "no standby that could follow the primary is refused", |world, fact| {
        let Fact::Decided { member, decision: Decision::FollowRefused { term, .. } } = fact else {
            return Ok(());
        };
        // A role that failed on a record knows less than its log.
        let known = world.node(*member).daemon.as_ref().map(|d| d.roles.promoter_view());
        if known.is_some_and(|view| knows_its_line(world, view) && streams(world, *member, view)) {
            let refuses = format!("m{} refuses to follow the winner of term {}", member.0, term.0);
            return Err(format!("{refuses}, although it could follow"));
        }
        Ok(())
    })
}

/// Returns whether the member can know its timeline history (E3). It cannot while its own promotion may have taken effect, or
/// while no peer can report the winners that it missed.
fn knows_its_line(world: &World, view: &MemberView) -> bool {
    let whole = |m: MemberId| {
        view.heartbeat(m).is_some() && world.node(m).view().is_some_and(|p| !p.misses_winners())
    };
    let past = world.past.of(view.me());
    past.knows_its_data()
        && !past.was_promoting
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
