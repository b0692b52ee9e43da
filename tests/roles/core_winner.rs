//! The winner and who follows it: what each makes of an answer, one condition at a time. Stepped record by record.

use member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, fence_is_over, frozen_on, lineage, process,
    roster, vote_asked,
};
use pgfo_events::{
    Announcement, Answer, Deadline, Decision, Fencing, FollowOutcome, GuardReport, LeaseAsk, Lineage,
    LogFound, Lsn, MemberId, Message, Observation, ProbeReport, PromotionOutcome, Roster, Term, Timeline,
    Unelectable,
};

use crate::member_support;

use crate::core_candidate::{
    announced, answers_pre_vote, catch_panics, elsewhere, named, opened, orphan, promotes, streaming, wins,
};

// ---- promoting (E8, E11) --------------------------------------------------------------------

/// A standby is elected by all whom it hears: its term.
fn is_elected(member: &mut Member, asked: &[Decision], timeline: u32) -> Term {
    let heard = |p: &MemberId| member.view.peer(*p).is_some_and(|p| p.connected);
    let others: Vec<MemberId> = member.peers().into_iter().filter(heard).collect();
    for other in &others {
        answers_pre_vote(member, *other, asked, |_| {});
    }
    let term = opened(&member.pass(Deadline::CandidacyDue));
    let mut said = member.see(Observation::FreezeCompleted { term, outcome: frozen_on(0x400, timeline) });
    for other in &others {
        said.extend(member.reports(*other, term, 0x200, Err(Unelectable::PriorityZero), 0));
    }
    let ask = vote_asked(&said);
    let ask = ask.unwrap_or_else(|| panic!("it does not ask for votes: {said:?}"));
    let won: Vec<_> = others.iter().flat_map(|o| member.hear(*o, Message::VoteGranted(ask))).collect();
    assert!(wins(&won), "{won:?}");
    term
}

fn promoted(member: &mut Member, term: Term, timeline: u32) -> Vec<Decision> {
    let (timeline, switched_at, system_id) = (Timeline(timeline), Lsn(0x400), SYSTEM);
    let outcome = PromotionOutcome::Promoted { timeline, switched_at, system_id };
    member.see(Observation::PromotionCompleted { term, outcome, commands: Vec::new() })
}

fn lease_asked(member: &mut Member) -> LeaseAsk {
    let said = member.flushed();
    let asked = said.iter().find_map(|d| match d {
        Decision::LeaseRequested(ask) => Some(*ask),
        _ => None,
    });
    asked.unwrap_or_else(|| panic!("it asks for no lease: {said:?}"))
}

/// `C` grants what it is asked for with the next heartbeat.
pub(crate) fn is_leased(b: &mut Member) {
    let ask = lease_asked(b);
    b.hear(C, Message::LeaseGranted(ask));
}

/// E11: the daemon of a winner was restarted before it ordered anything. It goes on once it has looked at PostgreSQL.
#[test]
fn a_restarted_winner_promotes_only_under_a_lease_of_its_own_and_a_guard() {
    type Case = (&'static str, fn(&mut Member, Term), bool);
    let under_both = |b: &mut Member, term| {
        is_leased(b);
        catch_panics(b, term);
    };
    let cases: [Case; 6] = [
        ("it has both", under_both, true),
        ("no guard", |b, _| is_leased(b), false),
        ("the lease is what the process before had", |b, term| drop(catch_panics(b, term)), false),
        (
            "its guard fences",
            |b, term| {
                is_leased(b);
                catch_panics(b, term);
                b.see(Observation::GuardReported(GuardReport::FenceBegun { lease_over: false }));
            },
            false,
        ),
        (
            "what answers is another PostgreSQL",
            |b, term| {
                is_leased(b);
                catch_panics(b, term);
                b.see(elsewhere());
            },
            false,
        ),
        (
            "a grant that came during a fence was not told to the guard, whose deadline is over",
            |b, term| {
                is_leased(b);
                catch_panics(b, term);
                b.now = b.now.plus_nanos(2 * SECOND);
                let ask = lease_asked(b);
                b.see(Observation::GuardReported(GuardReport::FenceBegun { lease_over: false }));
                b.hear(C, Message::LeaseGranted(ask));
                b.see(fence_is_over(false));
                b.now = b.now.plus_nanos(3 * SECOND);
            },
            false,
        ),
    ];
    for (why, happens, expected) in cases {
        let (mut b, asked) = orphan();
        let term = is_elected(&mut b, &asked, 1);
        b.start(LogFound::Intact);
        happens(&mut b, term);
        let said = b.probe_own(Answer { replayed: Some(Lsn(0x400)), ..answer(true, 5) });
        assert_eq!(promotes(&said), expected, "{why}: {said:?}");
        assert!(!promotes(&b.probe_own(answer(true, 5))), "once is enough");
    }
}

/// L6: what the guard says of an older tenure comes late.
#[test]
fn a_winner_gives_up_if_its_guard_refuses_its_own_term() {
    let (mut b, asked) = orphan();
    let term = is_elected(&mut b, &asked, 1);
    let mut gives_up = |term| {
        let said = b.see(Observation::GuardReported(GuardReport::Refused { term }));
        said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. }))
    };
    assert!(!gives_up(Term(1)));
    assert!(gives_up(term));
}

#[test]
fn who_hears_of_an_older_winner_before_it_is_guarded_is_promoted_all_the_same() {
    let (mut b, asked) = orphan();
    b.term_seen = Term(2);
    b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    let term = is_elected(&mut b, &asked, 1);
    assert_eq!(term, Term(3));
    let older =
        Announcement { forked: Some((lineage(1, 1), Lsn(0x300))), ..announcement(2, C, lineage(2, 2)) };
    let said = b.hear(A, Message::PrimaryAnnounced(older));
    assert!(said.contains(&Decision::AnnouncementAdopted(older)), "{said:?}");
    assert!(promotes(&catch_panics(&mut b, term)));
}

#[test]
fn a_promotion_is_announced_only_under_the_lease_that_it_was_ordered_under() {
    type Case = (&'static str, fn(&mut Member, &mut Term), bool);
    let cases: [Case; 4] = [
        ("nothing happened", |_, _| {}, true),
        ("it was another term's", |_, term| term.0 -= 1, false),
        (
            "its guard fences",
            |b, _| drop(b.see(Observation::GuardReported(GuardReport::FenceBegun { lease_over: false }))),
            false,
        ),
        ("its lease is over", |b, _| b.now = b.now.plus_nanos(60 * SECOND), false),
    ];
    for (why, happens, expected) in cases {
        let (mut b, asked) = orphan();
        let mut term = is_elected(&mut b, &asked, 1);
        assert!(promotes(&catch_panics(&mut b, term)));
        happens(&mut b, &mut term);
        let said = promoted(&mut b, term, 2);
        assert_eq!(announced(&said).is_some(), expected, "{why}: {said:?}");
    }
}

// ---- whose line it writes (E3) --------------------------------------------------------------

/// `A` led, was and is started as a standby.
fn fenced_and_started(a: &mut Member) {
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(true));
    a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
}

/// `A`, the first primary, is elected again after its PostgreSQL died.
fn a_again() -> (Member, Term) {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    fenced_and_started(&mut a);
    a.probe_own(answer(true, 9));
    a.now = a.now.plus_nanos(10 * SECOND);
    let asked = a.flushed();
    let term = is_elected(&mut a, &asked, 1);
    (a, term)
}

/// `A` led first, then `C` on timeline 2, which `A` followed; now it is elected again.
fn a_after_c() -> (Member, Term) {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    let won = Announcement { forked: Some((lineage(1, 1), Lsn(0x300))), ..announcement(2, C, lineage(2, 2)) };
    a.hear_heartbeat(C, Some(won), 1);
    fenced_and_started(&mut a);
    a.see(Observation::ReceiverSeen { from: Some(C) });
    a.probe_own(Answer { postmaster_started: 9, ..streaming(2) });
    assert_eq!(a.view.lineage(), Some(won.lineage));
    let boot_id = process(C).boot_id;
    a.see(Observation::PeerDisconnected { member: C, refused: false });
    let mut asked = a.hear(C, Message::ConfirmedDown { term: Term(2), boot_id, postmaster_started: 1 });
    a.see(Observation::PeerDisconnected { member: C, refused: false });
    a.now = a.now.plus_nanos(10 * SECOND);
    asked.extend(a.flushed());
    let term = is_elected(&mut a, &asked, 2);
    (a, term)
}

fn b_after_a() -> (Member, Term) {
    let (mut b, asked) = orphan();
    let term = is_elected(&mut b, &asked, 1);
    (b, term)
}

/// The operator may have started it as a primary meanwhile, which makes no timeline: it goes on with its own line, and never
/// with another's of that number.
#[test]
fn a_winner_opens_a_line_unless_it_writes_its_own_again() {
    type Case = (fn() -> (Member, Term), u32, Option<Lineage>);
    let (first, second) = (lineage(1, 1), lineage(2, 2));
    let cases: [Case; 5] = [
        (a_again, 1, None),
        (a_again, 2, Some(first)),
        (b_after_a, 1, Some(first)),
        (b_after_a, 2, Some(first)),
        (a_after_c, 2, Some(second)),
    ];
    for (n, (wins, timeline, left)) in cases.into_iter().enumerate() {
        let (mut winner, term) = wins();
        catch_panics(&mut winner, term);
        let said = promoted(&mut winner, term, timeline);
        let reported = announced(&said).unwrap_or_else(|| panic!("case {n}: {said:?}"));
        let expected = left.map_or(first, |_| Lineage { opened: term, timeline: Timeline(timeline) });
        assert_eq!(reported.lineage, expected, "case {n}");
        assert_eq!(reported.forked, left.map(|line| (line, Lsn(0x400))), "case {n}");
    }
}

/// Only the first primary's line came off one that was there before all terms.
#[test]
fn a_member_that_is_promoted_by_name_from_a_line_that_no_member_knows_forked_off_all_the_same() {
    let forked = |led_before: bool| {
        let mut b = Member::new(B, false);
        if led_before {
            b.led_by_a();
            b.a_confirms_down();
        } else {
            b.hear_heartbeat(A, None, 0);
            b.hear_heartbeat(C, None, 0);
        }
        b.probe_own(answer(true, 5));
        assert_eq!(b.view.lineage(), None);
        let said = b.see(named(B));
        let ask = vote_asked(&said);
        let ask = ask.unwrap_or_else(|| panic!("it does not stand: {said:?}"));
        assert!(wins(&b.hear(C, Message::VoteGranted(ask))));
        catch_panics(&mut b, ask.term);
        let reported = announced(&promoted(&mut b, ask.term, 2));
        (ask.term, reported.expect("it is announced").forked)
    };
    let (_, first) = forked(false);
    assert_eq!(first, Some((lineage(0, 1), Lsn(0x400))));
    let (term, later) = forked(true);
    assert_eq!(later, Some((Lineage { opened: term, timeline: Timeline(1) }, Lsn(0x400))));
}

/// L10, E10: nothing fences it here, and the operator names who writes. A number alone is nobody's line.
#[test]
fn a_running_primary_that_is_named_goes_on_with_its_own_line_only() {
    let cases = [(A, 1, true), (A, 2, false), (B, 1, false)];
    for (me, timeline, is_its_own) in cases {
        let mut writer = Member::new(me, false);
        writer.reload(|s| s.fencing = Fencing::Off);
        if me == A {
            writer.adopt_first();
            fenced_and_started(&mut writer);
        } else {
            writer.led_by_a();
            writer.a_confirms_down();
        }
        writer.probe_own(Answer { timeline: Some(Timeline(timeline)), ..answer(false, 9) });
        let said = writer.see(named(me));
        let ask = vote_asked(&said);
        let ask = ask.unwrap_or_else(|| panic!("{me:?} does not stand: {said:?}"));
        let said = writer.hear(C, Message::VoteGranted(ask));
        let reported = announced(&said).unwrap_or_else(|| panic!("{me:?} does not lead: {said:?}"));
        let opened = if is_its_own { Term(1) } else { ask.term };
        assert_eq!(reported.lineage, Lineage { opened, timeline: Timeline(timeline) }, "{me:?}");
    }
}

// ---- following (E3) -------------------------------------------------------------------------

/// `B`, which streamed from `A`, has heard that `C` won term 2, at 0x300 of its line.
fn below_c() -> (Member, Announcement) {
    let won = Announcement { forked: Some((lineage(1, 1), Lsn(0x300))), ..announcement(2, C, lineage(2, 2)) };
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.see(Observation::ReceiverSeen { from: Some(A) });
    b.probe_own(streaming(1));
    b.hear_heartbeat(C, Some(won), 1);
    (b, won)
}

fn refuses_to_follow(said: &[Decision], winner: u64) -> bool {
    said.iter().any(|d| matches!(d, Decision::FollowRefused { term, .. } if *term == Term(winner)))
}

#[test]
fn what_kept_a_standby_from_an_older_winner_is_not_reported() {
    let reports = |term: u64| {
        let (mut b, _) = below_c();
        let outcome = FollowOutcome::Diverged { why: "requested starting point".to_owned() };
        let said = b.see(Observation::FollowCompleted { term: Term(term), outcome, commands: Vec::new() });
        refuses_to_follow(&said, term)
    };
    assert!(reports(2));
    assert!(!reports(1));
}

/// E3: two winners may bear the same timeline number.
#[test]
fn a_standby_that_streamed_an_older_winner_is_not_on_the_newest_ones_line() {
    let confirms = |term: u64| {
        let (mut b, _) = below_c();
        let again =
            Announcement { forked: Some((lineage(1, 1), Lsn(0x300))), ..announcement(3, A, lineage(3, 2)) };
        b.hear_heartbeat(A, Some(again), 1);
        let outcome = FollowOutcome::Streaming { timeline: Timeline(2), lsn: None };
        let said = b.see(Observation::FollowCompleted { term: Term(term), outcome, commands: Vec::new() });
        said.contains(&Decision::LineageConfirmed(lineage(3, 2)))
    };
    assert!(confirms(3));
    assert!(!confirms(2));
}

/// M11: a log that is new was told for which terms the one before may have frozen.
#[test]
fn who_may_have_frozen_for_a_later_term_is_not_attached_to_an_older_primary() {
    let attaches = |floor: u64| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(streaming(1));
        b.decides_again(Decision::RosterAdopted(Roster { incarnations: vec![None; 3], ..roster(2) }));
        b.decides_again(Decision::RosterAdopted(Roster { vote_floor: vec![Term(floor); 3], ..roster(3) }));
        (0..40).any(|_| {
            b.now = b.now.plus_nanos(5 * SECOND);
            b.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 3);
            let back = b.probe(A, ProbeReport::Answered(answer(false, 5)));
            let said = [back, b.probe_own(answer(true, 5))].concat();
            said.iter().any(|d| matches!(d, Decision::FollowOrdered { .. }))
        })
    };
    assert!(attaches(1));
    assert!(!attaches(2));
}

/// It could not be attached, and its own configuration had it stream from the old primary once more.
#[test]
fn a_standby_that_got_past_the_fork_after_it_was_to_follow_is_refused_once() {
    let (mut b, won) = below_c();
    let said = b.see(Observation::FreezeCompleted { term: Term(2), outcome: frozen_on(0x200, 1) });
    assert!(said.contains(&Decision::FollowOrdered { term: Term(2), primary: C }), "{said:?}");
    let further = Some(Lsn(0x400));
    let alone = Answer { received: further, replayed: further, ..answer(true, 5) };
    for _ in 0..2 {
        b.now = b.now.plus_nanos(5 * SECOND);
        b.hear_heartbeat(C, Some(won), 1);
        assert!(!member_support::freezes(&b.probe_own(alone)), "it is about to be attached");
    }
    let outcome = FollowOutcome::Failed { why: "no connection".to_owned() };
    b.see(Observation::FollowCompleted { term: Term(2), outcome, commands: Vec::new() });
    let mut refused = 0;
    for _ in 0..10 {
        b.now = b.now.plus_nanos(5 * SECOND);
        b.hear_heartbeat(C, Some(won), 1);
        let mut said = b.probe_own(alone);
        if member_support::freezes(&said) {
            said = b.see(Observation::FreezeCompleted { term: Term(2), outcome: frozen_on(0x400, 1) });
        }
        refused += usize::from(refuses_to_follow(&said, 2));
    }
    assert_eq!(refused, 1);
}
