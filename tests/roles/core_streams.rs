//! Whom a standby is attached to, and where its data stands: one condition at a time (E2 to E4, M11).

use crate::member_support;

use crate::core_candidate::{elsewhere, named, streaming};
use crate::core_departures::{fences, guard_says};
use crate::core_lines::{confirmed, follows, winner};
use crate::core_view::folded;
use member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, fence_is_over, freezes, frozen_on, leads, lineage,
    process, roster,
};
use pgfo_core::{Freeze, MemberView, Nanos, Transition};
use pgfo_events::{
    Announcement, Answer, Deadline, Decision, GuardReport, Lineage, LogFound, Lsn, Message, Observation,
    PauseId, PostgresIdentity, ProbeReport, SystemId, Term, Timeline,
};

/// `B`, which streams from `A`.
fn attached() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.see(Observation::ReceiverSeen { from: Some(A) });
    b.probe_own(streaming(1));
    b
}

fn is_notified(said: &[Decision]) -> bool {
    freezes(said) || follows(said).is_some()
}

// ---- following (E2, E3, M11) -----------------------------------------------------------------

/// It is on its way to the newest, and would stand still once more.
#[test]
fn a_winner_that_was_missed_changes_nothing_of_following_the_newest() {
    let newest = Announcement { term: Term(3), lineage: lineage(3, 2), ..winner() };
    let mut b = attached();
    assert!(freezes(&b.hear_heartbeat(C, Some(newest), 1)));
    let said = b.see(Observation::FreezeCompleted { term: Term(3), outcome: frozen_on(0x200, 1) });
    assert_eq!(follows(&said), Some(true), "{said:?}");
    let said = b.hear(A, Message::PrimaryAnnounced(announcement(2, A, lineage(1, 1))));
    assert!(
        said.iter().any(|d| matches!(d, Decision::AnnouncementAdopted(_))) && !is_notified(&said),
        "{said:?}"
    );
}

/// Somebody put another cluster's PostgreSQL in its place.
#[test]
fn a_standby_of_another_cluster_is_asked_to_follow_no_member() {
    let reported = |system_id: SystemId| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(Answer { system_id, ..streaming(1) });
        is_notified(&b.hear_heartbeat(C, Some(winner()), 1))
    };
    assert!(reported(SYSTEM) && !reported(SystemId(8)));
}

/// L8: its fence left something, and it runs again. Nobody has released what it led.
#[test]
fn an_old_primary_follows_no_member_before_its_tenure_is_over() {
    let mut a = leads();
    assert!(fences(&a.hear_heartbeat(C, Some(winner()), 1)));
    a.see(fence_is_over(false));
    a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
    a.probe_own(answer(true, 9));
    a.now = a.now.plus_nanos(30 * SECOND);
    a.hear_heartbeat(C, Some(winner()), 1);
    let said = a.probe_own(answer(true, 9));
    assert!(a.view.leadership.tenure.is_some() && !is_notified(&said), "{said:?}");
}

/// E2: it promised to receive nothing but from a winner of that term or later.
#[test]
fn who_froze_for_a_later_term_is_not_attached_to_an_earlier_winner() {
    let attaches = |frozen_for: u64| {
        let mut b = attached();
        b.a_confirms_down();
        let (term, nonce) = (Term(frozen_for), process(C).nonce);
        assert!(freezes(&b.hear(C, Message::FreezeRequested { term, nonce, roster_number: 1 })));
        b.see(Observation::FreezeCompleted { term, outcome: frozen_on(0x200, 1) });
        follows(&b.hear_heartbeat(C, Some(winner()), 1)) == Some(true)
    };
    assert!(attaches(2) && !attaches(5));
}

/// E3: a log that was lost does not know whose data it is. It streams, but not what the newest winner writes.
#[test]
fn who_streams_an_older_timeline_is_not_on_the_newest_line() {
    let mut b = Member::new(B, false);
    b.hear(A, Message::RosterCommitted(roster(1)));
    b.hear_heartbeat(C, Some(winner()), 1);
    b.hear(C, Message::PrimaryAnnounced(announcement(1, A, lineage(1, 1))));
    assert!(!confirmed(&b.probe_own(streaming(1))));
}

/// E3: its log says that it went over to the line of `C`. That the first primary leads again brings it back to nobody's.
#[test]
fn who_left_the_first_line_is_not_back_on_it_by_its_number() {
    let mut b = attached();
    b.hear_heartbeat(C, Some(winner()), 1);
    b.decides_again(Decision::FollowOrdered { term: Term(2), primary: C });
    b.decides_again(Decision::LineageConfirmed(winner().lineage));
    b.see(Observation::ReceiverSeen { from: Some(C) });
    assert!(!confirmed(&b.hear_heartbeat(A, Some(announcement(3, A, lineage(1, 1))), 1)));
}

/// Whoever knows the missing winner may need a moment to tell, however often heartbeats are.
#[test]
fn a_standby_in_doubt_is_left_alone_for_ten_seconds_at_least() {
    let mut b = Member::new(B, false);
    b.reload(|s| s.heartbeat_interval = Nanos::from_millis(100));
    b.hear(A, Message::RosterCommitted(roster(1)));
    b.heard = pgfo_replay::Seq(1);
    let reported_after = (0..200).find(|_| {
        b.now = b.now.plus_nanos(SECOND / 10);
        b.hear_heartbeat(C, Some(winner()), 1);
        b.flushed();
        b.heard = b.view.flushed;
        is_notified(&b.probe_own(answer(true, 5)))
    });
    assert!(reported_after.is_some_and(|tenths| tenths >= 95), "{reported_after:?}");
}

/// M11: whoever does not see the primary, or was asked to pause, changes nothing of a standby that has lost its stream.
#[test]
fn a_standby_without_a_stream_is_attached_to_a_primary_that_it_sees() {
    let attaches = |sees: bool, pauses: bool| {
        let mut b = attached();
        b.see(Observation::ReceiverEnded);
        b.start(LogFound::Intact);
        b.learn_that_a_is_primary();
        b.probe_own(answer(true, 5));
        b.now = b.now.plus_nanos(120 * SECOND);
        b.learn_that_a_is_primary();
        if sees {
            b.probe(A, ProbeReport::Answered(answer(false, 1)));
        }
        if pauses {
            b.hear(A, Message::PauseRequested(PauseId { term: Term(1), number: 9, primary: A }));
        }
        follows(&b.probe_own(answer(true, 5))) == Some(true)
    };
    assert!(attaches(true, false));
    assert!(!attaches(false, false));
    assert!(!attaches(true, true));
}

/// E10: the operator named it, and the old primary comes back while the others vote.
#[test]
fn a_candidate_is_not_attached_to_the_old_primary() {
    let attaches = |is_named: bool| {
        let mut b = attached();
        b.reload(|s| s.automatic = false);
        b.see(Observation::ReceiverEnded);
        b.probe_own(answer(true, 5));
        b.a_confirms_down();
        b.now = b.now.plus_nanos(120 * SECOND);
        b.learn_that_a_is_primary();
        // What it asked the others by itself comes to nothing: it is manual.
        b.pass(Deadline::PreVoteEnds);
        if is_named {
            let said = b.see(named(B));
            assert!(said.iter().any(|d| matches!(d, Decision::VoteRequested(_))), "{said:?}");
        }
        b.probe(A, ProbeReport::Answered(answer(false, 9)));
        follows(&b.probe_own(answer(true, 5))) == Some(true)
    };
    assert!(attaches(false) && !attaches(true));
}

// ---- positions (E3 to E5, E12) --------------------------------------------------------------

/// I2, E3: what is off the announced history, or was never shown to be this member's, is nobody's position.
#[test]
fn what_can_not_be_compared_has_no_position() {
    let has = |change: fn(&mut MemberView)| {
        let mut view = attached().view;
        change(&mut view);
        (view.last_position().is_some(), view.past_fork_bytes().is_some())
    };
    assert_eq!(has(|_| {}), (true, true));
    assert_eq!(has(|view| view.data.state.apply(Transition::Strayed)), (false, false));
    let mut unidentified = attached();
    unidentified.see(elsewhere());
    assert_eq!(unidentified.view.last_position(), None);
}

/// E5: others wait for it, since what it last had is on its disk.
#[test]
fn a_standby_that_is_restarted_reports_its_position() {
    let reported = |runs: bool| {
        let mut b = attached();
        b.see(Observation::PostmasterGone { sealed: true });
        b.now = b.now.plus_nanos(60 * SECOND);
        if runs {
            b.see(Observation::PostmasterSeen { pid: 2, sealed: true });
        }
        b.flushed();
        b.view.reported_position().map(|p| p.lsn)
    };
    assert_eq!((reported(true), reported(false)), (Some(Lsn(0x200)), None));
}

/// E12: where a killed PostgreSQL stood counts once it may be started, and not if it was stopped in order or can't be promoted.
#[test]
fn a_fenced_primary_reports_its_position_while_it_is_about_to_start() {
    let reported = |fenced: bool, clean_shutdown: bool| {
        let mut a = leads();
        a.probe_own(answer(false, 5));
        // Its lease ran out.
        guard_says(&mut a, GuardReport::FenceBegun { lease_over: true });
        a.see(Observation::PostmasterGone { sealed: true });
        if fenced {
            a.see(fence_is_over(true));
        }
        let end = Some(Lsn(0x900));
        a.see(Observation::PostgresLeft { clean_shutdown, end });
        a.view
    };
    assert_eq!(reported(true, false).reported_position().map(|p| p.lsn), Some(Lsn(0x900)));
    assert_eq!(reported(true, true).reported_position(), None, "the operator wants it down");
    assert_eq!(reported(false, false).reported_position(), None, "something of it may write");
    let mut failed = reported(true, false);
    failed.leadership.promotion_failed_at = Some(failed.now);
    assert_eq!(failed.reported_position(), None);
}

/// E2: it stood still for one term, and may have gone on since.
#[test]
fn a_frozen_position_counts_for_its_own_term() {
    let mut b = attached();
    b.a_confirms_down();
    b.hear(C, Message::FreezeRequested { term: Term(2), nonce: process(C).nonce, roster_number: 1 });
    b.frozen(Term(2), 0x200);
    assert!(b.view.frozen_position(Term(2)).is_some());
    assert_eq!(b.view.frozen_position(Term(3)), None);
}

/// `B` is on the first line; `C` has won on timeline 2, and `B` was told to follow it.
fn ordered_to_follow() -> MemberView {
    let mut view = attached().view;
    view.winners.history.push(Announcement { forked: Some((lineage(1, 1), Lsn(0x100))), ..winner() });
    view.data.attached = Some(winner().term);
    view
}

/// E3: its timeline's number is the winner's, and no more than that.
#[test]
fn who_strayed_is_not_on_the_winners_line_though_it_streams_that_number() {
    let mut view = ordered_to_follow();
    view.local.answer = Some(streaming(2));
    assert!(view.streams_line_of(&winner()));
    view.data.state.apply(Transition::Strayed);
    assert!(!view.streams_line_of(&winner()));
}

/// E3: PostgreSQL went over to the winner's timeline after it answered last.
#[test]
fn where_a_standby_was_frozen_reports_more_than_its_last_answer() {
    let mut view = ordered_to_follow();
    assert_eq!(view.past_fork_bytes(), Some(0x100));
    let (term, candidate, nonce) = (Term(3), A, 1);
    view.voting.freeze = Some(Freeze { term, candidate, nonce, outcome: Some(frozen_on(0x200, 2)) });
    assert_eq!(view.past_fork_bytes(), Some(0));
}

/// E3: what it streams from another standby is not the winner's, whatever its number.
#[test]
fn who_catches_up_is_attached_to_no_winner() {
    let mut b = attached();
    b.decides_again(Decision::FollowOrdered { term: Term(1), primary: A });
    assert_eq!(b.view.data.attached, Some(Term(1)));
    b.decides_again(Decision::CatchUpOrdered { term: Term(2), from: C, until: Lsn(0x300) });
    assert_eq!(b.view.data.attached, None);
}

/// E3: timeline numbers say something only up to where the first promotion under pgfo left off.
#[test]
fn before_any_fork_is_what_the_first_winner_left() {
    let is_before = |first: Announcement, seen: u32| {
        let mut view = folded([]);
        view.winners.history.push(first);
        view.local.answer = Some(Answer { timeline: Some(Timeline(seen)), ..answer(true, 5) });
        view.before_any_fork()
    };
    let adopted = announcement(1, A, lineage(1, 1));
    assert!(is_before(adopted, 1) && !is_before(adopted, 2));
    let elected_again = announcement(3, A, lineage(1, 1));
    assert!(!is_before(elected_again, 1), "those before are not known");
    let from = Lineage { opened: Term(0), timeline: Timeline(4) };
    let promoted = Announcement { forked: Some((from, Lsn(0x100))), ..announcement(1, A, lineage(1, 5)) };
    assert!(is_before(promoted, 4) && !is_before(promoted, 5));
}

/// `failover.lag_max` is about what the primary of today writes.
#[test]
fn no_member_lags_behind_a_primary_of_another_term() {
    let behind = |of: u64| {
        let mut view = attached().view;
        view.primary_status.primary_lsn = Some((Term(of), Lsn(0x900)));
        view.behind_bytes()
    };
    assert_eq!((behind(1), behind(2)), (Some(0x700), None));
    // It was the primary, and streams by now.
    let mut b = attached();
    b.hear_of_postgres(A, |p| (p.in_recovery, p.received) = (Some(true), Some(Lsn(0x900))));
    assert_eq!(b.view.behind_bytes(), Some(0));
}

/// I2: it may be anybody's.
#[test]
fn a_postgresql_that_could_not_be_checked_has_no_position() {
    let mut b = attached();
    assert!(b.view.reported_position().is_some());
    let identity = PostgresIdentity::Unknown { why: "no permission".to_owned() };
    b.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
    assert_eq!(b.view.reported_position(), None);
}
