//! What a member makes of records that come late, twice, or from a member that is wrong: one condition at a time.

use member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, ask, fence_is_over, freezes, frozen_on, lineage,
    process, roster, vote_ask, vote_asked, voted,
};
use pgfo_core::{
    BootNanos, CORE_REVISION, Effect, Lease, MemberView, Nanos, Transition, Watch, assert_allowed, effects,
};
use pgfo_events::{
    Actor, Announcement, Answer, CandidacyKind, Deadline, Decision, Event, FenceReason, GuardReport,
    Heartbeat, Incarnation, Lineage, LogFound, Lsn, MemberId, Message, Observation, OperatorRequest, PauseId,
    Position, PostgresIdentity, ProbeFailure, ProbeKind, ProbeReport, ProcessIdentity, ProcessStart,
    PromotionOutcome, Readiness, Record, Refusal, Roster, Service, SignOfLife, Term, Timeline, Unelectable,
    Verdict, VoteAsk,
};
use pgfo_replay::{Seq, WallNanos};
use std::sync::Arc;

use crate::member_support;

pub(crate) fn decided(seq: u64, decision: Decision) -> Record {
    let (boot, wall, actor) = (BootNanos(seq), WallNanos(0), Actor::Voter.number());
    Record { seq: Seq(seq), boot, wall, actor, cause: Some(Seq(0)), event: Event::Decided(decision) }
}

/// What `B` knows after these decisions, which its log may hold in any order.
pub(crate) fn folded(decisions: impl IntoIterator<Item = Decision>) -> MemberView {
    let mut view = MemberView::new(member_support::settings(B));
    for (seq, decision) in (1..).zip(decisions) {
        view.evolve(&decided(seq, decision));
    }
    view
}

fn sent_heartbeat(member: &mut Member) -> Arc<Heartbeat> {
    let sent = member.flushed().into_iter().find_map(|d| match d {
        Decision::HeartbeatSent(h) => Some(h),
        _ => None,
    });
    sent.expect("a heartbeat")
}

fn fenced(decisions: &[Decision]) -> Option<FenceReason> {
    decisions.iter().find_map(|d| match d {
        Decision::FenceOrdered { why, .. } => Some(*why),
        _ => None,
    })
}

/// `B`, a standby of `A`, which is gone, wins and waits for its guard: its term.
pub(crate) fn elected(b: &mut Member) -> Term {
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let asked = vote_asked(&b.c_reports(term, 0x200));
    let said = b.hear(C, Message::VoteGranted(asked.expect("it asks for votes")));
    assert!(said.iter().any(|d| matches!(d, Decision::ElectionWon { .. })), "{said:?}");
    term
}

pub(crate) fn armed(member: &mut Member, term: Term) -> Vec<Decision> {
    let until = member.now.plus_nanos(4 * SECOND);
    member.see(Observation::GuardReported(GuardReport::Armed { term, until }))
}

pub(crate) fn promotes(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. }))
}

// ---- leases ---------------------------------------------------------------------------------

#[test]
fn a_lease_is_valid_in_its_own_term_until_it_ends() {
    let is_valid = |tenure: Option<u64>, lease: Option<(u64, u64)>| {
        let mut view = folded([]);
        view.now = BootNanos(10);
        view.leadership.tenure = tenure.map(Term);
        view.leadership.lease =
            lease.map(|(term, until)| Lease { term: Term(term), until: BootNanos(until) });
        view.lease_is_valid()
    };
    assert!(is_valid(Some(2), Some((2, 11))));
    assert!(!is_valid(Some(2), Some((2, 10))), "it is over");
    assert!(!is_valid(Some(2), Some((1, 11))), "another term's");
    assert!(!is_valid(Some(2), None));
    assert!(!is_valid(None, Some((2, 11))));
}

/// E9: the only voter asks for its next lease and for a higher term with the same heartbeat.
#[test]
fn the_only_voter_keeps_its_lease_while_it_runs_in_a_higher_term() {
    let mut a = Member::new(A, false);
    a.reload(|s| {
        for standby in [B, C] {
            s.members[usize::from(standby.0)].votes = false;
        }
    });
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    for peer in a.peers() {
        a.hear_heartbeat(peer, None, 0);
    }
    a.flushed();
    armed(&mut a, Term(1));
    a.flushed();
    a.now = a.now.plus_nanos(SECOND);
    // A member without a vote stood in vain.
    a.term_seen = Term(5);
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    let said = a.flushed();
    let above = |d: &Decision| matches!(d, Decision::ElectionWon { kind: CandidacyKind::Incumbent, .. });
    assert!(said.iter().any(above), "{said:?}");
    assert_eq!(fenced(&a.probe_own(answer(false, 5))), None, "{said:?}");
    assert!(a.view.lease_is_valid());
}

#[test]
fn a_log_that_may_have_forgotten_grants_no_lease() {
    let granted = Decision::LeaseGranted { to: A, ask: ask(A, 3, 1, 1), until: BootNanos(0), first: true };
    let mut view = folded([]);
    assert_eq!(assert_allowed(&view, &granted), Ok(()));
    view.membership.forgetful = true;
    assert_eq!(assert_allowed(&view, &granted).map_err(|why| why.invariant), Err("S8"));
}

/// L8: what ends a candidacy ends the promise that came with the vote for it, and no other.
#[test]
fn the_end_of_a_candidacy_ends_no_other_promise() {
    // C voted for B in term 2, with request 1.
    let holder = |happens: fn(&mut Member), nonce: u64, asks: MemberId| {
        let mut c = Member::new(C, true);
        c.led_by_a();
        c.a_confirms_down();
        assert!(voted(&c.hear(B, vote_ask(B, 2))));
        happens(&mut c);
        c.hear(B, Message::CandidacyEnded { term: Term(2), nonce });
        let said = c.hear(asks, vote_ask(asks, 9));
        said.iter().find_map(|d| match d {
            Decision::VoteRefused { why: Refusal::PromiseValid { holder, .. }, .. } => Some(*holder),
            _ => None,
        })
    };
    fn leads(c: &mut Member, primary: MemberId, term: u64, number: u64) {
        c.now = c.now.plus_nanos(60 * SECOND);
        c.hear(primary, Message::PrimaryAnnounced(announcement(term, primary, lineage(1, 1))));
        let said = c.hear(primary, Message::LeaseRequested(ask(primary, term, number, 1)));
        assert!(said.iter().any(|d| matches!(d, Decision::LeaseGranted { .. })), "{said:?}");
    }
    let nonce = process(B).nonce;
    assert_eq!(holder(|_| {}, nonce, A), None);
    assert_eq!(holder(|_| {}, nonce + 1, A), Some(B), "another process of it stood");
    assert_eq!(holder(|c| leads(c, A, 2, 1), nonce, B), Some(A), "another won that term");
    assert_eq!(holder(|c| leads(c, B, 3, 1), nonce, A), Some(B), "it leads in a later one");
    assert_eq!(holder(|c| leads(c, B, 2, 2), nonce, A), Some(B), "it won, and asked for a lease since");
}

// ---- winners (E8) ---------------------------------------------------------------------------

/// Announcements come in any order.
#[test]
fn who_won_gives_way_to_later_winners_only() {
    let goes_on = |winner: u64| {
        let mut b = Member::new(B, false);
        b.term_seen = Term(4);
        let term = elected(&mut b);
        assert_eq!(term, Term(5));
        let said = b.hear(C, Message::PrimaryAnnounced(announcement(winner, C, lineage(winner, 2))));
        assert_eq!(fenced(&said), None, "it was not promoted yet");
        promotes(&armed(&mut b, term))
    };
    assert!(goes_on(3));
    assert!(!goes_on(7));
}

/// Who was away hears of the newest winner first.
#[test]
fn what_is_known_of_the_newest_winner_outlasts_the_news_of_earlier_ones() {
    let verdict = |winner: u64| {
        let mut b = Member::new(B, false);
        b.hear(C, Message::PrimaryAnnounced(announcement(2, C, lineage(2, 2))));
        let boot_id = process(C).boot_id;
        b.hear(C, Message::ConfirmedDown { term: Term(2), boot_id, postmaster_started: 1 });
        b.hear(A, Message::PrimaryAnnounced(announcement(winner, A, lineage(winner, 1))));
        sent_heartbeat(&mut b).verdict
    };
    assert_eq!(verdict(1), Verdict::ConfirmedDown);
    assert_eq!(verdict(3), Verdict::Unknown);
}

/// M3: a role that failed on the news of a winner is rebuilt without it, and hears of others.
#[test]
fn a_pause_is_over_once_a_member_won_after_it() {
    let pause = PauseId { term: Term(5), number: 1, primary: A };
    let paused = |winner: u64| {
        let won = announcement(winner, A, lineage(1, 1));
        folded([Decision::PauseAgreed(pause), Decision::AnnouncementAdopted(won)]).pauses.paused
    };
    assert_eq!(paused(3), Some(pause));
    assert_eq!(paused(5), Some(pause));
    assert_eq!(paused(6), None);
}

/// E2: only a winner of the promised term or above is followed.
#[test]
fn a_freeze_ends_with_a_winner_of_its_term() {
    let frozen = |winner: u64| {
        let promised = Decision::FreezePromised { term: Term(3), candidate: C, nonce: 1 };
        let follows = Decision::FollowOrdered { term: Term(winner), primary: A };
        folded([promised, follows]).voting.freeze.is_some()
    };
    assert!(frozen(2));
    assert!(!frozen(3));
    assert!(!frozen(4));
}

/// M1: a roster may be told more than once, and late.
#[test]
fn only_a_later_roster_takes_the_place_of_another() {
    let taken = |number: u32| {
        let other = Roster { incarnations: vec![None; 3], ..roster(number) };
        let mut b = member_support::Member::new(B, false);
        for reported in [roster(2), other.clone()] {
            b.hear(A, pgfo_events::Message::RosterCommitted(reported));
        }
        assert!([&roster(2), &other].contains(&&b.view.membership.roster));
        b.view.membership.roster == other
    };
    assert!(!taken(1));
    assert!(!taken(2), "one content a number");
    assert!(taken(3));
}

/// A hand turns to a winner once, whatever it is told after it.
#[test]
fn a_winner_that_is_reported_again_is_not_turned_to_again() {
    let winner = |term| announcement(term, C, lineage(term, 2));
    let mut watch = Watch::new(Some(winner(2)));
    assert!(!watch.turn_to(winner(1)));
    assert!(!watch.turn_to(winner(2)));
    assert!(watch.turn_to(winner(3)));
    assert_eq!(watch.winner(), Some(&winner(3)));
}

/// E8: what a crash may take back is told to nobody, and who knows nothing has nothing to tell.
#[test]
fn history_is_shared_once_it_is_flushed() {
    let shares = |member: &mut Member| {
        let said = member.hear(B, Message::HistoryRequested);
        said.iter().any(|d| matches!(d, Decision::HistoryShared { to: B, .. }))
    };
    let (mut a, asked) = Member::first_candidate();
    assert!(!shares(&mut a));
    a.hear(B, Message::VoteGranted(asked));
    let said = armed(&mut a, Term(1));
    assert!(said.iter().any(|d| matches!(d, Decision::PrimaryAnnounced(_))), "{said:?}");
    assert!(!shares(&mut a));
    a.flushed();
    assert!(shares(&mut a));
}

// ---- promotions (E8) ------------------------------------------------------------------------

fn ends(b: &mut Member, term: Term, outcome: PromotionOutcome) -> Vec<Decision> {
    b.see(Observation::PromotionCompleted { term, outcome, commands: Vec::new() })
}

/// Another postmaster runs than the one that was to be promoted.
#[test]
fn who_was_found_in_its_place_is_fenced_unless_it_is_known_to_be_a_standby() {
    let released = |found: i64| {
        let mut b = Member::new(B, false);
        let term = elected(&mut b);
        assert!(promotes(&armed(&mut b, term)));
        let said = ends(&mut b, term, PromotionOutcome::Refused { asked: 4, found });
        let releases = said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. }));
        assert_eq!(fenced(&said), (!releases).then_some(FenceReason::PromotionFailed), "{said:?}");
        releases
    };
    assert!(released(5), "it has answered");
    assert!(!released(9), "nothing was seen of it yet");
}

#[test]
fn how_an_earlier_promotion_ended_says_nothing_of_the_one_under_way() {
    let why = || "no".to_owned();
    let outcomes = [
        PromotionOutcome::Refused { asked: 4, found: 5 },
        PromotionOutcome::Vetoed { why: why() },
        PromotionOutcome::Failed { why: why() },
    ];
    for outcome in outcomes {
        let mut b = Member::new(B, false);
        let term = elected(&mut b);
        assert!(promotes(&armed(&mut b, term)));
        ends(&mut b, Term(term.0 - 1), outcome.clone());
        b.now = b.now.plus_nanos(600 * SECOND);
        let said = b.see(Observation::DeadlinePassed(Deadline::PromotionEnds));
        assert_eq!(fenced(&said), Some(FenceReason::PromotionUnknown), "{outcome:?}: {said:?}");
    }
}

/// Logs of earlier revisions name no postmaster.
#[test]
fn a_promotion_is_of_the_postmaster_that_was_named() {
    let promoted = |decision| {
        let mut out = Vec::new();
        effects(&decided(1, decision), &member_support::settings(B), 1, &mut out);
        out
    };
    let term = Term(3);
    let named = promoted(Decision::PromotionOrderedOf { term, postmaster_started: 5 });
    assert_eq!(named, [Effect::Promote { term, postmaster_started: Some(5) }]);
    let unnamed = promoted(Decision::PromotionOrdered { term });
    assert_eq!(unnamed, [Effect::Promote { term, postmaster_started: None }]);
}

/// E3: its promotion was ordered in term 3, and its tenure is over.
#[test]
fn data_is_off_the_history_unless_its_promotion_was_announced() {
    let diverged = |tenure: Option<u64>, line: Lineage, winner: Option<(u64, MemberId)>| {
        let mut view = folded([]);
        view.data.state.apply(Transition::Confirmed(line));
        view.data.state.apply(Transition::PromotionOrdered { term: Term(3), claimed: None, postmaster: 5 });
        view.leadership.tenure = tenure.map(Term);
        // It was a primary before, and went on with its line.
        view.winners.history.extend(winner.map(|(term, primary)| announcement(term, primary, line)));
        view.diverged()
    };
    let first = lineage(1, 1);
    assert!(diverged(None, first, None));
    assert!(diverged(None, first, Some((3, C))), "another won");
    assert!(diverged(None, first, Some((2, B))), "it won before");
    assert!(!diverged(None, first, Some((3, B))));
    assert!(
        !diverged(None, lineage(3, 2), None),
        "that winner is forgotten, but not the line that it opened"
    );
    assert!(!diverged(Some(3), first, None), "it is under way");
}

/// E3: its data is on the line that was opened in term 5, on timeline 3, and it is seen on timeline 4. Two winners made that.
#[test]
fn a_new_timeline_is_known_only_from_a_later_winner() {
    let known = |attached: Option<u64>| {
        let mut view = folded([]);
        view.data.state.apply(Transition::Confirmed(lineage(5, 3)));
        let lines = [lineage(3, 4), lineage(5, 3), lineage(6, 4)];
        view.winners.history.extend(lines.map(|line| announcement(line.opened.0, C, line)));
        view.data.attached = attached.map(Term);
        view.local.answer = Some(Answer { timeline: Some(Timeline(4)), ..answer(true, 5) });
        !view.diverged()
    };
    assert!(known(Some(6)));
    assert!(!known(Some(3)), "what it made was left behind since");
    assert!(!known(None), "it may come from anybody");
}

// ---- the local PostgreSQL -------------------------------------------------------------------

/// E3: how long ago its receiver was last seen when it was asked to freeze.
#[test]
fn whose_line_was_streamed_counts_for_two_heartbeats() {
    let winner =
        Announcement { forked: Some((lineage(1, 1), Lsn(0x300))), ..announcement(2, C, lineage(2, 2)) };
    let position = |seen_before: u64| {
        let mut b = Member::new(B, false);
        let streams = Answer { streaming: true, receiver: true, ..answer(true, 5) };
        b.led_by_a();
        b.probe_own(streams);
        b.hear_heartbeat(C, Some(winner), 1);
        b.see(Observation::ReceiverSeen { from: Some(C) });
        b.probe_own(streams);
        let boot_id = process(C).boot_id;
        b.hear(C, Message::ConfirmedDown { term: winner.term, boot_id, postmaster_started: 1 });
        b.now = b.view.instance.answered_at.plus_nanos(seen_before - SECOND / 1_000);
        let request = Message::FreezeRequested { term: Term(3), nonce: process(A).nonce, roster_number: 1 };
        assert!(freezes(&b.hear(A, request)));
        b.probe_own(answer(true, 5));
        let said = b.see(Observation::FreezeCompleted { term: Term(3), outcome: frozen_on(0x400, 2) });
        let reported = said.iter().find_map(|d| match d {
            Decision::FreezeReported { position, .. } => Some(*position),
            _ => None,
        });
        reported.expect("a report")
    };
    assert_eq!(position(2 * SECOND), Some(Position { lineage: winner.lineage, lsn: Lsn(0x400) }));
    assert_eq!(position(2 * SECOND + 1), None, "its upstream may have been rebuilt since");
}

/// I1: what runs next may be another. One that was seen elsewhere may still run there.
#[test]
fn a_postgres_that_could_not_be_checked_is_forgotten_with_its_end() {
    let after_its_end = |identity: PostgresIdentity| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(answer(true, 5));
        b.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
        assert_eq!(sent_heartbeat(&mut b).electable, Err(Unelectable::PostgresNotShown));
        b.see(Observation::PostmasterGone { sealed: true });
        sent_heartbeat(&mut b).electable
    };
    let why = || "no".to_owned();
    assert_eq!(after_its_end(PostgresIdentity::Unknown { why: why() }), Err(Unelectable::PostgresDown));
    for seen in
        [PostgresIdentity::Elsewhere { directory: why() }, PostgresIdentity::OutOfSight { why: why() }]
    {
        assert_eq!(after_its_end(seen), Err(Unelectable::PostgresNotShown));
    }
}

/// The guard tells one fence more than once, and PostgreSQL may have been started again between.
#[test]
fn a_fence_ends_what_ran_when_it_began() {
    let runs = |begun_again: bool| {
        let mut a = Member::new(A, false);
        a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
        a.see(Observation::PostmasterGone { sealed: true });
        a.see(Observation::PostmasterSeen { pid: 2, sealed: true });
        if begun_again {
            a.see(Observation::GuardReported(GuardReport::FenceBegun { lease_over: false }));
        }
        a.see(fence_is_over(true));
        a.view.local.runs
    };
    assert_eq!(runs(true), Some(false));
    assert_eq!(runs(false), Some(true), "it was started after that fence");
}

/// E5: `failover.lag_max` is how far behind one may be that is promoted.
#[test]
fn who_lags_by_more_than_allowed_is_not_promoted() {
    let electable = |lsn: u64| {
        let mut b = Member::new(B, false);
        b.reload(|s| s.lag_bytes_max = Some(0x100));
        // A writes at 0x200.
        b.led_by_a();
        let (received, replayed) = (Some(Lsn(lsn)), Some(Lsn(lsn)));
        b.probe_own(Answer { streaming: true, received, replayed, ..answer(true, 5) });
        sent_heartbeat(&mut b).electable
    };
    assert_eq!(electable(0x100), Ok(()));
    assert_eq!(electable(0xff), Err(Unelectable::Lagging { behind_bytes: 0x101 }));
}

/// E3: a receiver may wait for an upstream that is gone.
#[test]
fn only_who_streams_is_on_its_upstreams_line() {
    let confirmed = |streaming: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.probe_own(Answer { streaming: true, receiver: true, ..answer(true, 5) });
        b.see(Observation::ReceiverSeen { from: Some(C) });
        let timeline = Some(Timeline(2));
        b.probe_own(Answer { timeline, streaming, receiver: true, ..answer(true, 5) });
        let said = b.hear_heartbeat(C, Some(announcement(2, C, lineage(2, 2))), 1);
        said.iter().any(|d| matches!(d, Decision::LineageConfirmed(_)))
    };
    assert!(confirmed(true));
    assert!(!confirmed(false));
}

// ---- what others say ------------------------------------------------------------------------

/// I2: a daemon that would not fence what answers beside it can't tell that the primary lives.
#[test]
fn a_daemon_confirms_nothing_that_it_would_not_fence() {
    let suspected = |electable: Unelectable| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        c.electable = Err(electable);
        (0..90).any(|_| {
            c.now = c.now.plus_nanos(SECOND);
            c.hear_heartbeat(A, Some(announcement(1, A, lineage(1, 1))), 1);
            let report = ProbeReport::Alive(SignOfLife::TooManyClients);
            let kind = ProbeKind::Heartbeat;
            let said = c.probe_as(A, kind, report);
            said.iter().any(|d| matches!(d, Decision::SuspicionRaised { .. }))
        })
    };
    assert!(!suspected(Unelectable::Primary));
    assert!(suspected(Unelectable::PostgresNotShown));
}

/// D4: the results of massages may be lost, but they need time.
#[test]
fn a_member_that_is_suspected_is_suspected_again_once_all_results_are_overdue() {
    let again = |massages: u8, after_s: u64| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        let suspects = |c: &mut Member| {
            let report = ProbeReport::Failed(ProbeFailure::TimedOut);
            let kind = ProbeKind::Heartbeat;
            let said = c.probe_as(A, kind, report);
            said.iter().any(|d| matches!(d, Decision::SuspicionRaised { .. }))
        };
        assert!(suspects(&mut c));
        for _ in 1..massages {
            c.pass(Deadline::MassageDue);
        }
        c.now = c.now.plus_nanos(after_s * SECOND);
        suspects(&mut c)
    };
    assert!(again(3, 3));
    assert!(!again(3, 1), "the last one may be under way");
    assert!(!again(2, 3), "another is due");
}

#[test]
fn readiness_findings_are_known_of_who_said_it_over_an_open_connection() {
    let mut b = Member::new(B, false);
    let found = |name| Arc::new(Readiness::new(1, name, Vec::new()));
    b.see(Observation::ReadinessChecked(found("b")));
    b.hear(C, Message::ReadinessChecked(found("c")));
    let said = |b: &Member, member| b.view.readiness_of(member).map(|f| f.streams_as.clone());
    assert_eq!([A, B, C].map(|m| said(&b, m)), [None, Some("b".to_owned()), Some("c".to_owned())]);
    b.see(Observation::PeerDisconnected { member: C, refused: false });
    assert_eq!([B, C].map(|m| said(&b, m)), [Some("b".to_owned()), None]);
}

/// I4: what a recovery took before is no time for the next one, which stands still.
#[test]
fn a_second_recovery_is_bounded_from_the_first_sign_on() {
    let mut a = Member::new(A, false);
    a.led_by_a();
    let mut sees = |service, allowed: u64| {
        a.now = a.now.plus_nanos(5 * SECOND);
        a.see(Observation::ServiceSeen { service, allowed: Nanos(allowed * SECOND) });
        a.view.instance.unserved.unwrap()
    };
    let starts = Service::Refused(SignOfLife::StartingUp);
    sees(starts, 300);
    sees(Service::NoCommit, 10);
    let again = sees(starts, 10);
    assert_eq!(again.ends(), again.since.plus_nanos(10 * SECOND));
}

/// I4: a PostgreSQL that lives without serving is left alone where nobody would take over.
#[test]
fn a_primary_that_fails_to_serve_is_stopped_only_if_it_would_be_replaced() {
    type Change = fn(&mut Heartbeat);
    let ends =
        |stalls: bool, unreachable_member: Option<MemberId>, without_vote: Option<MemberId>, say: Change| {
            let mut a = Member::new(A, false);
            a.adopt_first();
            a.renew();
            a.reload(|s| without_vote.into_iter().for_each(|m| s.members[usize::from(m.0)].votes = false));
            if stalls {
                a.see(Observation::LogStalled { why: "full".to_owned() });
            }
            let seen = |a: &mut Member| {
                for peer in [B, C].into_iter().filter(|m| Some(*m) != unreachable_member) {
                    let incarnation = process(peer).incarnation;
                    let mut heartbeat =
                        Heartbeat { incarnation, electable: Ok(()), ..(*sent_heartbeat(a)).clone() };
                    say(&mut heartbeat);
                    a.hear(peer, Message::Heartbeat(Arc::new(heartbeat)));
                }
                a.see(Observation::ServiceSeen { service: Service::NoCommit, allowed: Nanos(10 * SECOND) })
            };
            assert_eq!(fenced(&seen(&mut a)), None);
            a.now = a.now.plus_nanos(11 * SECOND);
            let why = fenced(&seen(&mut a));
            assert!(why.is_none_or(|why| why == FenceReason::NotServing), "{why:?}");
            why.is_some()
        };
    let stopped = |unreachable_member, without_vote, say| ends(false, unreachable_member, without_vote, say);
    assert!(stopped(None, None, |_| {}));
    assert!(!ends(true, Some(C), None, |h| h.able = Ok(())), "B alone would elect nobody");
    assert!(stopped(Some(C), None, |_| {}), "B votes for itself, and A for B");
    assert!(!stopped(Some(C), Some(B), |_| {}), "B has no vote, though it does not know that yet");
    assert!(!stopped(None, None, |h| h.able = Err(Refusal::LogStalled)), "A alone can vote");
    assert!(!stopped(None, None, |h| h.electable = Err(Unelectable::Unsettled)), "nobody can be promoted");
    let elsewhere: Change = |h| h.announced = None;
    assert!(!stopped(None, None, elsewhere), "they do not know of this primary");
}

// ---- members without a history (S8, L9, E10) ------------------------------------------------

/// `B`, which has looked at its own PostgreSQL, or not, hears this from `C`.
fn new_beside(checked: bool, announced: Option<Announcement>) -> Member {
    let mut b = Member::new(B, false);
    if checked {
        b.probe_own(answer(true, 5));
    }
    b.hear_heartbeat(A, None, 0);
    b.hear_heartbeat(C, announced, 0);
    b
}

/// Its settings may name members that this one does not know: it does not believe in that winner, and `C` does.
/// E3: what is asked of history is where lines forked off.
#[test]
fn a_full_history_forgets_first_who_went_on_with_a_line() {
    let mut b = Member::new(B, false);
    for term in 1..=65 {
        let opened = if term == 30 { 29 } else { term };
        let line = lineage(opened, u32::try_from(opened).unwrap());
        b.hear(A, Message::PrimaryAnnounced(announcement(term, A, line)));
    }
    let terms: Vec<u64> = b.view.winners.history.iter().map(|a| a.term.0).collect();
    assert_eq!(terms, (1..=65).filter(|term| *term != 30).collect::<Vec<_>>());
}

#[test]
fn a_winner_that_is_no_member_is_a_history_all_the_same() {
    let unknown = Some(announcement(1, MemberId(3), lineage(1, 1)));
    for (announced, new) in [(None, true), (unknown, false)] {
        let mut b = new_beside(true, announced);
        assert_eq!(b.view.no_member_knows_a_primary(), new);
        let said = b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
        let refused = Decision::AdoptionRefused { why: Refusal::HistoryExists };
        assert_eq!(said.contains(&refused), !new, "{said:?}");
    }
    let mut b = Member::new(B, false);
    b.hear_heartbeat(A, None, 0);
    assert!(!b.view.no_member_knows_a_primary(), "C may know one");
}

/// Its own PostgreSQL may accept writes.
#[test]
fn a_member_that_has_not_checked_votes_for_no_first_primary() {
    let said = |checked: bool| {
        let request = VoteAsk {
            kind: CandidacyKind::OperatorAdoption,
            ask: ask(A, 1, 1, 0),
            position: None,
            system_id: SYSTEM,
            roster: Some(roster(1)),
            accepts_loss: false,
            extensions: pgfo_events::VoteExtensions::default(),
        };
        new_beside(checked, None).hear(A, Message::VoteRequested(Box::new(request)))
    };
    assert!(voted(&said(true)));
    let why = said(false).into_iter().find_map(|d| match d {
        Decision::VoteRefused { why, .. } => Some(why),
        _ => None,
    });
    assert_eq!(why, Some(Refusal::PostgresUnknown { member: B }));
}

/// M1: a log that was rolled back is found so until it has another incarnation.
#[test]
fn a_log_of_another_incarnation_has_forgotten_nothing() {
    let found_again = |incarnation: Incarnation| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        b.heard = Seq(10_000);
        let leads = Some(announcement(1, A, lineage(1, 1)));
        let finds = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::RollbackDetected { .. }));
        assert!(finds(&b.hear_heartbeat(C, leads, 1)));
        b.see(Observation::ProcessStarted(Box::new(ProcessStart {
            version: "0".to_owned(),
            core_revision: CORE_REVISION,
            settings: b.settings.clone(),
            configuration_digest: String::new(),
            process: ProcessIdentity { incarnation, ..process(B) },
            log: LogFound::Intact,
        })));
        b.heard = Seq(0);
        finds(&b.hear_heartbeat(C, leads, 1))
    };
    assert!(found_again(process(B).incarnation));
    assert!(!found_again(Incarnation(77)));
}
