//! R4: what an automatic rejoin may discard. R5: lost commits stay on record until the operator acknowledges them.

use crate::core_view::decided;
use crate::member_support;

use member_support::quorum::{Folds, at, state};
use member_support::{A, B, C, Member, announcement, answer, leads, lineage, process};
use pgfo_core::{MemberView, Nanos, Urgency, urgency};
use pgfo_events::loss::{
    Count, DiscardVerdict, Divergence, LOSSES_MAX, Limit, LostCommits, Protection, UNKNOWN_FORK,
};
use pgfo_events::rejoin::RunId;
use pgfo_events::{
    Actor, Announcement, Answer, Decision, ElectedTimeline, Event, FenceDate, FenceReason, GuardReport,
    HistoryCheck, LogFound, Lsn, Message, Observation, OperatorRequest, Record, SyncRule, SyncState,
    SystemId, Term, Timeline, TimelineMark,
};
use pgfo_replay::{Seq, WallNanos};
use std::sync::Arc;

const SECOND: i64 = 1_000_000_000;
const LIMIT: Limit = Limit { bytes: 1000, span: Nanos::from_millis(1_000) };

/// A divergence of the first primary that is just within the limit.
fn small(member: &Member) -> Divergence {
    let now = WallNanos(i64::try_from(member.view.now.0).unwrap());
    Divergence {
        system_id: member.view.system_id().unwrap(),
        timeline: Timeline(1),
        timeline_begin: Lsn(0),
        fork: Lsn(500),
        committed_bytes: LIMIT.bytes,
        transactions: 7,
        commit_times: Some((WallNanos(now.0 - SECOND), now)),
        complete: true,
    }
}

fn measured(found: Divergence, limit: Option<Limit>) -> Observation {
    Observation::DivergenceMeasured { run: RunId(7), found: Arc::new(found), limit }
}

fn protection(member: &mut Member, found: Divergence) -> Option<Protection> {
    let decisions = member.see(measured(found, Some(LIMIT)));
    let Some(judged @ Decision::DiscardJudged { run: RunId(7), verdict }) = decisions.first() else {
        panic!("{decisions:?}");
    };
    assert_eq!(urgency(&Event::Decided(judged.clone())), Urgency::Durable);
    match verdict {
        DiscardVerdict::Allowed => None,
        DiscardVerdict::Protected(why) => Some(*why),
    }
}

fn fold_at(view: &mut MemberView, wall: WallNanos, seen: Observation) {
    let (boot, actor, event) = (view.now, Actor::Daemon.number(), Event::Observed(seen));
    view.evolve(&Record { seq: Seq(9_000), boot, wall, actor, cause: None, event });
}

fn open(member: &Member) -> Vec<Count> {
    member.view.open_losses().map(|loss| loss.count).collect()
}

fn loss(fork: u64, count: Count, acknowledged: bool) -> LostCommits {
    LostCommits { member: A, fork: Lsn(fork), term: Term(2), bytes: 9, count, acknowledged }
}

fn list(losses: &[LostCommits]) -> Message {
    Message::Losses(Arc::new(losses.to_vec()))
}

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b
}

#[test]
fn nothing_is_discarded_while_the_data_of_the_primary_differs() {
    let mut b = standby();
    crate::core_data_verdicts::hear_verdict(&mut b, A, pgfo_events::DataVerdict::Differs);
    let found = small(&b);
    assert_eq!(protection(&mut b, found), Some(Protection::PrimaryDiffers));
}

#[test]
fn only_a_known_small_amount_that_an_elected_primary_wrote_may_be_discarded() {
    let mut a = leads();
    let small = small(&a);
    let (first, last) = small.commit_times.unwrap();
    let (longer, late) = (WallNanos(first.0 - 1), WallNanos(last.0 + 60 * SECOND));
    for (found, expected) in [
        (small, None),
        (
            Divergence { committed_bytes: 1001, ..small },
            Some(Protection::TooLarge { bytes: 1001, max: 1000 }),
        ),
        (
            Divergence { commit_times: Some((longer, last)), ..small },
            Some(Protection::TooLong { span: Nanos(LIMIT.span.0 + 1), max: LIMIT.span }),
        ),
        (Divergence { complete: false, ..small }, Some(Protection::UnknownAmount)),
        (Divergence { system_id: SystemId(4711), ..small }, Some(Protection::OtherSystem)),
        (
            Divergence { timeline: Timeline(2), commit_times: None, ..small },
            Some(Protection::UnelectedTimeline(Timeline(2))),
        ),
        (Divergence { commit_times: Some((late, late)), ..small }, Some(Protection::UnelectedCommits)),
    ] {
        assert_eq!(protection(&mut a, found), expected, "{found:?}");
    }
}

#[test]
fn a_winners_report_of_its_timeline_explains_no_commit_after_a_manual_start() {
    let mut b = standby();
    let mark = TimelineMark { timeline: Timeline(2), begin: Lsn(500), checksum: 17 };
    let found = Divergence { timeline: mark.timeline, timeline_begin: mark.begin, ..small(&b) };
    let opened = ElectedTimeline { mark, fork: found.fork, elected_until: WallNanos(i64::MAX) };
    b.hear_again(A, |it| it.extensions.opened_timelines = vec![opened]);
    b.see(Observation::HistoryChecked(HistoryCheck::Reached(mark)));
    assert_eq!(protection(&mut b, found), None);
    b.see(Observation::HistoryChecked(HistoryCheck::CommittedAfterStartAt(Lsn(0))));
    assert_eq!(protection(&mut b, found), Some(Protection::UnelectedTimeline(mark.timeline)));
}

#[test]
fn a_lease_explains_only_a_start_before_the_position_that_it_has_seen() {
    let seen = leads().view.answer().and_then(Answer::lsn).unwrap();
    let unelected = Some(Protection::UnelectedCommits);
    for (start, expected) in [(Lsn(seen.0 - 1), None), (seen, unelected), (Lsn(seen.0 + 1), unelected)] {
        let mut a = leads();
        let found = small(&a);
        assert_eq!(protection(&mut a, found), None, "without a start");
        a.see(Observation::HistoryChecked(HistoryCheck::CommittedAfterStartAt(start)));
        assert_eq!(protection(&mut a, found), expected, "{start}");
    }
}

#[test]
fn a_pause_explains_no_commit_after_a_reboot_without_a_lease() {
    for (reboots, expected) in [(false, None), (true, Some(Protection::UnelectedCommits))] {
        let (mut a, _) = crate::core_pause::paused();
        let (found, later) = (small(&a), a.now.plus_nanos(60 * member_support::SECOND));
        if reboots {
            a.reboot();
        }
        a.now = later;
        a.flushed();
        let now = WallNanos(i64::try_from(a.now.0).unwrap());
        assert_eq!(protection(&mut a, Divergence { commit_times: Some((now, now)), ..found }), expected);
    }
}

#[test]
fn a_log_that_does_not_know_the_timeline_of_its_data_allows_nothing() {
    let mut b = Member::new(B, false);
    b.learn_that_a_is_primary();
    let found = small(&b);
    assert_eq!(protection(&mut b, found), Some(Protection::UnelectedTimeline(Timeline(1))));
}

#[test]
fn a_standby_may_discard_what_it_streamed_and_nothing_that_was_written_later() {
    let mut b = standby();
    b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 1) });
    b.flushed();
    let streamed = small(&b);
    assert_eq!(protection(&mut b, streamed), None);
    // A power cut can take the next two heartbeats from the log.
    let last = WallNanos(streamed.commit_times.unwrap().1.0 + 5 * SECOND / 2);
    assert_eq!(protection(&mut b, Divergence { commit_times: Some((last, last)), ..streamed }), None);
    let late = WallNanos(last.0 + SECOND);
    let written = Divergence { commit_times: Some((late, late)), ..streamed };
    assert_eq!(protection(&mut b, written), Some(Protection::UnelectedCommits));
}

/// A power cut takes up to 2 s from the end of the log, which is longer than the lease of the fast preset.
#[test]
fn short_timings_still_cover_the_unflushed_end_of_the_log() {
    for mut member in [leads(), standby()] {
        member.reload(|settings| {
            settings.heartbeat_interval = Nanos::from_millis(150);
            settings.lease_duration = Nanos::from_millis(700);
        });
        if member.view.leadership.tenure.is_none() {
            member.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 1) });
        }
        member.flushed();
        let found = small(&member);
        for (after, expected) in [(3 * SECOND / 2, None), (3 * SECOND, Some(Protection::UnelectedCommits))] {
            let at = WallNanos(found.commit_times.unwrap().1.0 + after);
            assert_eq!(
                protection(&mut member, Divergence { commit_times: Some((at, at)), ..found }),
                expected
            );
        }
    }
}

/// The daemon was killed, its last lease extensions were lost, and the guard fenced at the deadline that it held.
#[test]
fn commits_before_the_guards_fence_were_written_under_the_lease() {
    let unelected = Some(Protection::UnelectedCommits);
    for (fenced_after, committed_after, expected) in [(6, 5, None), (6, 7, unelected), (50, 40, unelected)] {
        let mut a = leads();
        let found = small(&a);
        let began = a.now.plus_nanos(fenced_after * SECOND.unsigned_abs());
        a.now = a.now.plus_nanos(60 * SECOND.unsigned_abs());
        a.start(LogFound::Intact);
        a.see(Observation::FenceDated(FenceDate { began, took: Nanos(0), complete: true }));
        let at = WallNanos(found.commit_times.unwrap().1.0 + committed_after * SECOND);
        assert_eq!(protection(&mut a, Divergence { commit_times: Some((at, at)), ..found }), expected);
    }
}

#[test]
fn the_guards_fence_also_counts_if_the_successor_is_heard_of_first() {
    let mut a = leads();
    let (found, first) = (small(&a), *a.view.announced().unwrap());
    let began = a.now.plus_nanos(6 * SECOND.unsigned_abs());
    a.now = a.now.plus_nanos(60 * SECOND.unsigned_abs());
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterGone { sealed: true });
    let lineage = pgfo_events::Lineage { opened: Term(2), timeline: Timeline(2) };
    let second = Announcement {
        term: Term(2),
        primary: B,
        lineage,
        forked: Some((first.lineage, found.fork)),
        ..first
    };
    a.hear(B, Message::PrimaryAnnounced(second));
    assert_eq!(a.view.leadership.tenure, None);
    a.see(Observation::FenceDated(FenceDate { began, took: Nanos(0), complete: true }));
    let at = WallNanos(found.commit_times.unwrap().1.0 + 11 * SECOND / 2);
    assert_eq!(protection(&mut a, Divergence { commit_times: Some((at, at)), ..found }), None);
}

/// The lease is 4 s, and a power cut can take 3 s of its extensions from the log. Only the first reboot has ended a lease.
#[test]
fn a_reboot_allows_once_for_the_extensions_that_the_log_has_lost() {
    // Each start has the number of its boot and its time in seconds.
    for (starts, allowed) in
        [(&[(1, 60)][..], 7), (&[(1, 60), (1, 70), (2, 80)], 7), (&[(1, 5)], 5), (&[(0, 60)], 4)]
    {
        let mut a = leads();
        a.reload(|settings| settings.lease_duration = Nanos::from_millis(4_000));
        a.flushed();
        let (found, mut view) = (small(&a), a.view.clone());
        let at = |second: i64| WallNanos(found.commit_times.unwrap().1.0 + second * SECOND);
        for &(boot, second) in starts {
            let mut start = a.process_start(LogFound::Intact, process(A));

            start.process.boot_id.0 += boot;
            // A fence in a later boot has stopped an instance that somebody started there.
            let fence = FenceDate { began: a.now, took: Nanos(0), complete: true };
            let fenced = (boot > 0).then_some(Observation::FenceDated(fence));
            for seen in [Observation::ProcessStarted(Box::new(start))].into_iter().chain(fenced) {
                fold_at(&mut view, at(second), seen);
            }
        }
        let verdict = |at| view.discard_verdict(&Divergence { commit_times: Some((at, at)), ..found }, LIMIT);
        assert_eq!(verdict(at(allowed)), DiscardVerdict::Allowed, "{starts:?}");
        let unelected = DiscardVerdict::Protected(Protection::UnelectedCommits);
        assert_eq!(verdict(WallNanos(at(allowed).0 + 1)), unelected, "{starts:?}");
    }
}

/// The primary is suspended from 0 to 30 s, and the log has no heartbeat after that.
#[test]
fn a_resumption_covers_the_new_lease_but_not_the_suspension() {
    let mut a = leads();
    a.flushed();
    let (found, mut view, term, since) = (small(&a), a.view.clone(), Term(1), a.now);
    let at = |second: i64| WallNanos(found.commit_times.unwrap().1.0 + second * SECOND);
    fold_at(&mut view, at(0), Observation::GuardReported(GuardReport::Suspended { term, since }));
    // The second report ends no suspension.
    for second in [30, 40] {
        view.now = since.plus_nanos(30 * SECOND.unsigned_abs());
        fold_at(&mut view, at(second), Observation::GuardReported(GuardReport::Resumed { term, since }));
    }
    let gap = pgfo_events::loss::Interval { from: at(0), to: at(30) };
    fold_at(&mut view, at(60), Observation::CommitGapMeasured(gap));
    let (allowed, unelected) =
        (DiscardVerdict::Allowed, DiscardVerdict::Protected(Protection::UnelectedCommits));
    for (first, last, expected) in
        [(33, 33, allowed), (-1, 30, allowed), (20, 20, unelected), (41, 41, unelected)]
    {
        let found = Divergence { commit_times: Some((at(first), at(last))), ..found };
        assert_eq!(view.discard_verdict(&found, LIMIT), expected, "{first} {last}");
    }
}

#[test]
fn the_time_for_which_the_host_was_frozen_does_not_count() {
    let too_long = |ms| Some(Protection::TooLong { span: Nanos::from_millis(ms), max: LIMIT.span });
    let unelected = Some(Protection::UnelectedCommits);
    // The daemon stands still from 0 to 30 s.
    for (commits, gap, restarts, expected) in [
        ((30, 30), None, false, None),
        ((-1, 30), Some((0, 30)), false, None),
        ((-1, 30), None, false, unelected),
        ((-1, 30), Some((10, 11)), false, unelected),
        ((20, 30), Some((20, 30)), false, unelected),
        ((-9, 30), Some((-9, 30)), false, too_long(9_000)),
        ((20, 20), None, false, unelected),
        ((33, 33), None, false, unelected),
        ((30, 30), None, true, unelected),
    ] {
        let mut a = leads();
        a.flushed();
        let found = small(&a);
        let at = |second: i64| WallNanos(found.commit_times.unwrap().1.0 + second * SECOND);
        a.now = a.now.plus_nanos(30 * SECOND.unsigned_abs());
        if restarts {
            a.start(LogFound::Intact);
        }
        if let Some((from, to)) = gap {
            a.see(Observation::CommitGapMeasured(pgfo_events::loss::Interval { from: at(from), to: at(to) }));
        }
        let found = Divergence { commit_times: Some((at(commits.0), at(commits.1))), ..found };
        assert_eq!(protection(&mut a, found), expected, "{commits:?} {gap:?}");
        // The release after the fence does not vouch for the time before the waking.
        let (mut view, verdict) = (a.view.clone(), a.view.discard_verdict(&found, LIMIT));
        let mut released = decided(9_000, Decision::LeaseReleased { term: Term(1), last_number: 9 });
        (released.boot, released.wall) = (a.now, at(30));
        view.evolve(&released);
        assert_eq!(view.discard_verdict(&found, LIMIT), verdict, "{commits:?} {gap:?}");
    }
}

/// PostgreSQL may have been started by hand between the reboot and the daemon's fence.
#[test]
fn a_release_after_a_reboot_does_not_cover_the_time_before_it() {
    let mut a = leads();
    let before = a.view.data.elected_until;
    a.reboot();
    let mut view = a.view.clone();
    view.evolve(&decided(9_000, Decision::LeaseReleased { term: Term(1), last_number: 9 }));
    assert_eq!(view.data.elected_until, before);
}

#[test]
fn a_loss_is_shared_and_stays_open_across_a_restart_until_it_is_acknowledged() {
    let (mut a, mut b) = (leads(), standby());
    let decisions = a.see(measured(small(&a), None));
    let [Decision::LossesShared { to: None, losses }] = &decisions[..] else { panic!("{decisions:?}") };
    assert_eq!(b.hear(A, list(losses)), [], "a list is not passed on");
    b.start(LogFound::Intact);
    assert_eq!(open(&b), [Count::Exactly(7)]);
    let greeted = b.see(Observation::PeerConnected { member: C, process: process(C) });
    assert!(greeted.iter().any(|d| matches!(d, Decision::LossesShared { to: Some(C), .. })), "{greeted:?}");

    let seen = vec![LostCommits { acknowledged: true, ..losses[0] }];
    let decisions = b.see(Observation::OperatorRequested(OperatorRequest::AcknowledgeLosses(Arc::new(seen))));
    let [Decision::LossesShared { to: None, losses: closed }] = &decisions[..] else {
        panic!("{decisions:?}")
    };
    a.hear(B, list(closed));
    b.hear(C, list(losses));
    a.see(measured(small(&a), None));
    assert_eq!((open(&a), open(&b)), (vec![], vec![]), "neither a stale list nor the same count reopens it");
    a.see(measured(Divergence { transactions: 8, ..small(&a) }, None));
    assert_eq!(open(&a), [Count::Exactly(8)]);
}

#[test]
fn a_successor_that_lacks_reported_wal_is_a_loss_until_a_count_finds_no_commit() {
    let mut b = standby();
    let mut view = b.view.clone();
    view.primary_status.primary_lsn = Some((Term(1), Lsn(900)));
    let winner =
        Announcement { forked: Some((lineage(1, 1), Lsn(500))), ..announcement(2, C, lineage(2, 2)) };
    view.evolve(&decided(9_000, Decision::AnnouncementAdopted(winner)));
    assert_eq!(view.winners.losses, [LostCommits { bytes: 400, ..loss(500, Count::Uncounted, false) }]);
    b.hear(C, list(&view.winners.losses));
    assert_eq!(open(&b), [Count::Uncounted]);
    b.hear(A, list(&[loss(500, Count::Exactly(0), false)]));
    b.hear(C, list(&view.winners.losses));
    assert_eq!(open(&b), []);
}

#[test]
fn data_without_a_known_fork_is_a_loss_only_if_it_left_the_history() {
    let mut b = standby();
    let unknown = Divergence { fork: UNKNOWN_FORK, ..Divergence::default() };
    b.see(measured(unknown, None));
    assert_eq!(open(&b), []);
    b.decides_again(Decision::FenceOrdered { term: Term(0), why: FenceReason::NoLease });
    b.see(measured(unknown, None));
    assert_eq!(open(&b), [Count::AtLeast(0)]);
}

#[test]
fn a_full_list_keeps_the_open_losses() {
    let mut b = standby();
    b.hear(A, list(&[loss(1, Count::Exactly(3), false)]));
    let closed: Vec<_> = (2..200).map(|fork| loss(fork, Count::Exactly(1), true)).collect();
    b.hear(A, list(&closed));
    assert_eq!((b.view.winners.losses.len(), open(&b)), (LOSSES_MAX, vec![Count::Exactly(3)]));
}

#[test]
fn the_stored_form_of_a_loss_stays() {
    let stored = r#"{"member":0,"fork":500,"term":2,"bytes":9,"count":{"AtLeast":3},"acknowledged":true}"#;
    let loss = loss(500, Count::AtLeast(3), true);
    assert_eq!(serde_json::from_str::<LostCommits>(stored).unwrap(), loss);
}

#[test]
fn an_incomplete_record_of_the_old_primary_is_no_loss() {
    let mut b = standby();
    b.electable = Err(pgfo_events::Unelectable::Restarting { wal_end: Lsn(500) });
    b.hear_heartbeat(A, b.view.announced().copied(), 1);
    b.view.primary_status.primary_lsn = Some((Term(1), Lsn(900)));
    let winner =
        Announcement { forked: Some((lineage(1, 1), Lsn(500))), ..announcement(2, C, lineage(2, 2)) };
    b.view.evolve(&decided(b.view.now.0, Decision::AnnouncementAdopted(winner)));
    assert_eq!(b.view.winners.losses, []);
}

#[test]
fn a_fork_before_the_proven_position_is_a_loss_also_after_the_next_election() {
    let winner =
        Announcement { forked: Some((lineage(1, 1), Lsn(500))), ..announcement(2, C, lineage(2, 2)) };
    for (floor, is_state_first) in [(500, true), (501, true), (501, false)] {
        let (mut b, is_short) = (standby(), floor > 500);
        b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 1) });
        let proven = SyncState { floor: Some(at(floor)), ..state(2, 3, C, SyncRule::Blocked) };
        if is_state_first {
            b.learns(proven.clone());
        }
        b.hear(C, Message::PrimaryAnnounced(winner));
        b.learns(proven);
        assert_eq!(!open(&b).is_empty(), is_short);
        let found = Divergence { commit_times: None, ..small(&b) };
        let earlier_in_file = Divergence { fork: Lsn(400), ..found };
        assert_eq!(protection(&mut b, earlier_in_file), Some(Protection::ShortFork));
        b.learns(state(3, 4, A, SyncRule::Blocked));
        assert_eq!(b.view.is_lossless_fork(Lsn(500)), !is_short);
        assert_eq!(protection(&mut b, found), is_short.then_some(Protection::ShortFork));
    }
}

#[test]
fn commits_may_span_the_replacement_of_their_primary_only_after_a_lossless_fork() {
    let mut b = standby();
    b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 1) });
    b.flushed();
    let found = small(&b);
    let last = found.commit_times.unwrap().1;
    let spanning = |span: Nanos| Divergence {
        commit_times: Some((WallNanos(last.0.saturating_sub_unsigned(span.0)), last)),
        ..found
    };
    let max = Nanos(10 * b.view.settings.lease_duration.0).max(Nanos::from_millis(30_000));
    let forked = Some((lineage(1, 1), found.fork));
    b.hear(C, Message::PrimaryAnnounced(Announcement { forked, ..announcement(2, C, lineage(2, 2)) }));
    assert_eq!(protection(&mut b, spanning(max)), Some(Protection::TooLong { span: max, max: LIMIT.span }));
    b.learns(SyncState { floor: Some(at(500)), ..state(2, 3, C, SyncRule::Blocked) });
    assert_eq!(protection(&mut b, spanning(max)), None);
    let span = Nanos(max.0 + 1);
    assert_eq!(protection(&mut b, spanning(span)), Some(Protection::TooLong { span, max }));
}

/// Returns a commit of this moment on a timeline that begins at `begin`.
fn on_timeline(member: &Member, timeline: u32, begin: u64) -> Divergence {
    Divergence { timeline: Timeline(timeline), timeline_begin: Lsn(begin), ..small(member) }
}

fn learns_fork(member: &mut Member, timeline: u32) {
    let forked = Some((lineage(1, 1), Lsn(400)));
    member.view.decides(Decision::AnnouncementAdopted(Announcement {
        forked,
        ..announcement(2, C, lineage(2, timeline))
    }));
}

fn allows(member: &Member, found: Divergence) -> bool {
    member.view.discard_verdict(&found, LIMIT) == DiscardVerdict::Allowed
}

#[test]
fn a_timeline_may_begin_after_its_announced_fork_only_if_another_can_lie_in_between() {
    let is_elected = |timeline, begin| {
        let mut b = standby();
        learns_fork(&mut b, timeline);
        b.view.decides(Decision::LineageConfirmed(lineage(2, timeline)));
        allows(&b, Divergence { commit_times: None, ..on_timeline(&b, timeline, begin) })
    };
    assert!(is_elected(2, 400) && is_elected(3, 448));
    assert!(!is_elected(2, 448) && !is_elected(3, 392));
}

#[test]
fn a_stream_counts_until_its_postmaster_exits() {
    for (started, is_elected) in [(5, true), (6, false)] {
        let mut b = standby();
        b.view.decides(Decision::LineageConfirmed(lineage(1, 1)));
        b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 5) });
        b.now = b.now.plus_nanos(60 * member_support::SECOND);
        b.start(LogFound::Intact);
        b.probe_own(Answer { streaming: false, receiver: false, ..answer(true, started) });
        assert_eq!(allows(&b, small(&b)), is_elected);
    }
}

#[test]
fn the_wal_that_a_rewind_has_copied_may_be_discarded_but_no_later_commit() {
    let mut a = leads();
    learns_fork(&mut a, 2);
    let at = |seconds| WallNanos(seconds * SECOND);
    let copied = on_timeline(&a, 2, 400);
    let commit = |seconds| Divergence { commit_times: Some((at(seconds), at(seconds))), ..copied };
    assert!(!allows(&a, copied));
    a.view.decides(Decision::DiscardJudged { run: RunId(7), verdict: DiscardVerdict::Allowed });
    fold_at(&mut a.view, at(9_000), Observation::LogRecovered);
    fold_at(
        &mut a.view,
        at(9_001),
        Observation::AutomaticRejoinCompleted { term: Term(2), succeeded: false },
    );
    fold_at(&mut a.view, at(9_100), Observation::LogRecovered);
    assert!(allows(&a, commit(9_000)) && !allows(&a, commit(9_050)));
}
