//! Determines when a new primary began to acknowledge commits under quorum commit. No record states that time, so the checks of
//! its setting and of its standbys only bound it.

use super::clocks::tied;
use super::first_write::Beginning;
use super::gathered::{Gathered, Opening};
use pgfo_core::MemberView;
use pgfo_events::{
    Decision, Event, Heartbeat, Lsn, MemberId, Message, Observation, Record, SyncDecision, SyncObservation,
    SyncRule, Term,
};
use std::collections::BTreeMap;

/// Notes what a record says about the commits of the announced primary. `view` includes the record.
pub(super) fn note(openings: &mut BTreeMap<Term, Opening>, view: &MemberView, record: &Record) {
    let Some(winner) = view.announced() else { return };
    let (opening, own) = (openings.entry(winner.term).or_default(), &view.quorum_commit);
    let is_primary = view.leadership.tenure == Some(winner.term);
    let acknowledges = match &record.event {
        Event::Decided(Decision::QuorumCommit(SyncDecision::Ordered(order))) if is_primary => {
            opening.may_be_open |= !own.setting.report.as_ref().is_some_and(|it| blocks(&it.setting));
            if !opening.may_be_open {
                opening.blocked_until = Some(record.seq);
            }
            opening.may_be_open |= order.change.as_ref().is_some_and(|rule| !blocks(rule));
            false
        }
        Event::Observed(Observation::QuorumCommit(SyncObservation::Checked {
            outcome: Ok(report), ..
        })) => {
            let keeps_up =
                |member| own.standbys.progress.get(&member).is_some_and(|it| it.keeps_up_since.is_some());
            is_primary && !report.in_recovery && is_met(own.applied(), keeps_up)
        }
        Event::Observed(Observation::MessageReceived {
            from,
            message: Message::Heartbeat(heartbeat),
            ..
        }) => {
            let is_of_term =
                heartbeat.announced.is_some_and(|it| (it.primary, it.term) == (*from, winner.term));
            is_of_term && is_reported(opening, view, heartbeat)
        }
        Event::Observed(_) | Event::Decided(_) => false,
    };
    opening.open_by = opening.open_by.or(acknowledges.then_some(record.seq));
}

fn blocks(rule: &SyncRule) -> bool {
    *rule == SyncRule::Blocked || rule.lacks_standbys()
}

fn is_met(applied: Option<&SyncRule>, confirms: impl Fn(MemberId) -> bool) -> bool {
    applied.filter(|rule| !blocks(rule)).is_some_and(|rule| {
        rule.standbys().iter().filter(|member| confirms(**member)).count() >= usize::from(rule.count())
    })
}

/// Returns whether the primary's heartbeat shows that it acknowledges commits. It also lists a standby that is still catching up.
fn is_reported(opening: &mut Opening, view: &MemberView, heartbeat: &Heartbeat) -> bool {
    let primary = heartbeat.postgres.filter(|it| it.in_recovery == Some(false));
    let Some(written) = primary.and_then(|it| it.received.max(it.replayed)) else { return false };
    let (first, sync) = (*opening.first_written.get_or_insert(written), &heartbeat.extensions.sync);
    is_met(sync.applied.as_ref(), |member| {
        sync.confirming.contains(&member) && wal_end(view, member) >= Some(first)
    })
}

fn wal_end(view: &MemberView, member: MemberId) -> Option<Lsn> {
    if view.settings.is_witness(member) {
        view.sync_standing_of(member)?.stored.map(|(_, end)| end)
    } else if member == view.me() {
        view.answer()?.lsn()
    } else {
        view.heartbeat(member)?.postgres.and_then(|it| it.received.max(it.replayed))
    }
}

/// Returns the earliest and the latest common time at which commits were acknowledged again after a promotion, as far as the logs
/// of the clock group `number` show them. A later primary may have been the first to acknowledge one.
pub(super) fn resumption(
    logs: &[Gathered],
    number: usize,
    won: Term,
    promoted: Beginning,
) -> (Option<i64>, Option<i64>) {
    let blocked = tied(logs, number).filter_map(|log| Some(log.at(log.openings.get(&won)?.blocked_until?)));
    let open = tied(logs, number)
        .filter_map(|log| Some(log.at(log.openings.range(won..).find_map(|(_, it)| it.open_by)?)));
    let latest = open.min().map(|at| at.max(promoted.latest));
    let blocked = blocked.filter(|at| latest.is_none_or(|latest| *at <= latest));
    (promoted.earliest.map(|ordered| blocked.fold(ordered, i64::max)), latest)
}
