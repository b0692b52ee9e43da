//! What a primary, and whoever watches it, makes of what it sees: stepped record by record.

use member_support::{
    A, B, C, Member, SECOND, SYSTEM, announcement, answer, ask, fence_is_over, lineage, process, roster,
    vote_asked, voted,
};
use pgfo_core::Nanos;
use pgfo_events::{
    Announcement, Answer, CandidacyKind, CommandRun, Deadline, Decision, FenceReason, Fencing, FlushedMark,
    GuardReport, Heartbeat, Incarnation, LogFound, MemberId, Message, Observation, OperatorRequest, PauseId,
    PostgresState, ProbeFailure, ProbeKind, ProbeReport, PromotionOutcome, Refusal, Service, SignOfLife,
    Term, Unelectable, Verdict, VoteAsk,
};
use pgfo_replay::Seq;
use std::sync::Arc;

use crate::member_support;

fn extends(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::LeaseExtended { .. }))
}

/// `A` leads, and a quorum has agreed that its daemon ends.
fn pause_confirmed() -> Member {
    let mut a = Member::new(A, false);
    a.adopt_first();
    assert!(extends(&a.renew()));
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    let pause = said.iter().find_map(|d| match d {
        Decision::PauseRequested(pause) => Some(*pause),
        _ => None,
    });
    let said = a.hear(B, Message::PauseAgreed(pause.expect("it asks for a pause")));
    assert!(said.iter().any(|d| matches!(d, Decision::PauseConfirmed { .. })), "{said:?}");
    a
}

#[test]
fn a_guard_that_was_asked_to_stand_down_is_not_armed_again() {
    let mut a = pause_confirmed();
    a.now = a.now.plus_nanos(SECOND);
    assert!(!extends(&a.renew()), "while the guard stands down");
    let said = a.see(Observation::GuardReported(GuardReport::StoodDown));
    assert!(said.contains(&Decision::StopAllowed), "{said:?}");
    a.now = a.now.plus_nanos(SECOND);
    assert!(!extends(&a.renew()), "while the daemon ends");

    // A daemon that stays goes on at once: its lease may be over in a moment.
    let mut a = pause_confirmed();
    a.now = a.now.plus_nanos(2 * SECOND);
    a.renew();
    let said = a.see(Observation::GuardReported(GuardReport::Lost));
    assert!(said.iter().any(|d| matches!(d, Decision::StopRefused { .. })), "{said:?}");
    assert!(extends(&said), "{said:?}");
    a.now = a.now.plus_nanos(SECOND);
    assert!(extends(&a.renew()));
}

#[test]
fn a_member_that_may_have_forgotten_lets_no_member_write() {
    let writes = |log: LogFound| {
        let mut b = Member::new(B, false);
        b.start(log);
        let said = b.probe_own(answer(false, 5));
        let fence = |d: &Decision| matches!(d, Decision::FenceOrdered { why: FenceReason::NoLease, .. });
        !said.iter().any(fence)
    };
    assert!(writes(LogFound::Fresh), "a cluster that nobody has adopted yet");
    assert!(!writes(LogFound::PutAside { path: "aside".to_owned(), why: "damaged".to_owned() }));
    assert!(!writes(LogFound::TailLost { head: Seq(9) }));
}

fn heartbeat_of(member: MemberId, about_b: FlushedMark) -> Message {
    heartbeat_with(member, about_b, None)
}

fn heartbeat_with(member: MemberId, about_b: FlushedMark, resumed: Option<PauseId>) -> Message {
    let incarnation = process(member).incarnation;
    let mut heard_flushed = vec![FlushedMark::default(); 3];
    heard_flushed[1] = about_b;
    Message::Heartbeat(Arc::new(Heartbeat {
        announced: Some(announcement(1, A, lineage(1, 1))),
        verdict: Verdict::Unknown,
        term_seen: Term(0),
        roster_number: 1,
        incarnation,
        flushed: FlushedMark { incarnation, seq: Seq(1) },
        heard_flushed,
        postgres: None,
        electable: Err(Unelectable::Witness),
        priority: 100,
        able: Ok(()),
        paused: None,
        resumed,
        lease_left: None,
        extensions: Default::default(),
    }))
}

#[test]
fn a_rolled_back_log_that_was_not_renewed_is_found_again() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let finds = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::RollbackDetected { .. }));
    let remembered = FlushedMark { incarnation: process(B).incarnation, seq: Seq(10_000) };
    assert!(finds(&b.hear(C, heartbeat_of(C, remembered))));
    assert!(!finds(&b.hear(C, heartbeat_of(C, remembered))), "once is enough");
    // It ended before its log was given another incarnation; nobody need remember more by now.
    b.start(LogFound::Intact);
    assert!(finds(&b.hear(C, heartbeat_of(C, FlushedMark::default()))));
    assert!(!finds(&b.hear(C, heartbeat_of(C, FlushedMark::default()))));
    // Under another incarnation it waits to be registered.
    b.start(LogFound::TailLost { head: Seq(10_000) });
    assert!(!finds(&b.hear(C, heartbeat_of(C, FlushedMark::default()))));
}

/// A voter that failed may have failed on the record that told how far the log is flushed: the next heartbeat tells it again.
#[test]
fn a_voter_that_failed_finds_a_rolled_back_log_with_the_next_heartbeat() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let finds = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::RollbackDetected { .. }));
    let remembered = FlushedMark { incarnation: process(B).incarnation, seq: Seq(10_000) };
    let role = pgfo_events::Actor::Voter.number();
    b.decides_again(Decision::RoleFailed { role, why: "a panic".to_owned(), quarantined: false });
    assert!(!finds(&b.hear(C, heartbeat_of(C, remembered))));
    b.flushed();
    assert!(finds(&b.hear(C, heartbeat_of(C, remembered))));
}

fn suspects(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| matches!(d, Decision::SuspicionRaised { .. }))
}

#[test]
fn signs_of_life_are_bounded_whatever_comes_between() {
    let sign = ProbeReport::Alive(SignOfLife::TooManyClients);
    let mut c = Member::new(C, false);
    c.led_by_a();
    // Nobody vouches: its daemon was heard last long ago.
    c.now = c.now.plus_nanos(10 * SECOND);
    c.probe(A, sign);
    c.now = c.now.plus_nanos(30 * SECOND);
    assert!(suspects(&c.probe(A, ProbeReport::Failed(ProbeFailure::TimedOut))));
    assert!(!suspects(&c.probe(A, sign)), "it is alive");
    c.now = c.now.plus_nanos(31 * SECOND);
    assert!(suspects(&c.probe(A, sign)), "for more than a minute it has let nobody in");
    // An answer ends that.
    c.probe(A, ProbeReport::Answered(answer(false, 1)));
    assert!(!suspects(&c.probe(A, sign)));
    // A new primary does not inherit it.
    c.now = c.now.plus_nanos(61 * SECOND);
    c.hear(A, Message::PrimaryAnnounced(announcement(2, A, lineage(2, 2))));
    assert!(!suspects(&c.probe(A, sign)));
}

#[test]
fn only_a_daemon_that_sees_life_confirms_it() {
    let refuses = ProbeReport::Alive(SignOfLife::TooManyClients);
    let suspected = |alive: bool| {
        let mut c = Member::new(C, false);
        c.led_by_a();
        c.alive = alive;
        let leads = Some(announcement(1, A, lineage(1, 1)));
        let mut seconds = 0..90;
        seconds.any(|_| {
            c.now = c.now.plus_nanos(SECOND);
            c.hear_heartbeat(A, leads, 1);
            suspects(&c.probe(A, refuses))
        })
    };
    assert!(!suspected(true), "it is busy, whatever it refuses");
    assert!(suspected(false), "nobody says that it lives, and it has let nobody in for a minute");
}

/// M3: its log is lost, and with it its tenure; the others wait within its pause.
#[test]
fn within_a_forgotten_pause_only_what_hangs_is_stopped() {
    let dead = ProbeReport::Failed(ProbeFailure::TimedOut);
    let fences = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }));
    let mut a = Member::new(A, false);
    a.verdict = Verdict::Unreachable;
    a.paused = Some(PauseId { term: Term(1), number: 1, primary: A });
    a.led_by_a();
    assert!(!fences(&a.probe(A, dead)), "one probe that failed is a suspicion");
    let hangs = (1..=10).any(|attempt| {
        let kind = ProbeKind::Massage(attempt);
        fences(&a.probe_as(A, kind, dead))
    });
    assert!(hangs, "the others hold it down, too, and wait for its word");
}

/// M3: nothing is left that the pause protects, though a peer has not heard so.
#[test]
fn a_pause_of_a_tenure_that_is_over_stops_nothing() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.see(Observation::PostmasterGone { sealed: true });
    let said = a.see(fence_is_over(true));
    assert!(said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. })), "{said:?}");
    a.start(LogFound::Intact);
    a.see(Observation::PostmasterGone { sealed: true });
    a.paused = Some(PauseId { term: Term(1), number: 1, primary: A });
    a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
    let said = a.probe(A, ProbeReport::Failed(ProbeFailure::Refused));
    assert!(!said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })), "{said:?}");
}

#[test]
fn massages_whose_results_are_lost_are_given_again() {
    let dead = ProbeReport::Failed(ProbeFailure::TimedOut);
    let massages = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::MassageOrdered { .. }));
    let mut c = Member::new(C, false);
    c.led_by_a();
    assert!(massages(&c.probe(A, dead)));
    while massages(&c.pass(Deadline::MassageDue)) {}
    c.now = c.now.plus_nanos(10 * SECOND);
    assert!(massages(&c.probe(A, dead)), "or it would be suspected for ever, and never replaced");
}

#[test]
fn only_the_primary_of_the_term_says_which_postmaster_is_gone() {
    let mut c = Member::new(C, false);
    c.led_by_a();
    c.a_confirms_down();
    let boot_id = process(B).boot_id;
    c.hear(B, Message::ConfirmedDown { term: Term(1), boot_id, postmaster_started: 9 });
    c.hear(A, Message::ConfirmedDown { term: Term(0), boot_id, postmaster_started: 9 });
    let said = c.probe(A, ProbeReport::Answered(answer(false, 1)));
    let back = |d: &Decision| matches!(d, Decision::VerdictChanged { .. });
    assert!(!said.iter().any(back), "an orphan's late answer: {said:?}");
}

#[test]
fn a_new_log_is_registered_once_nothing_it_forgot_is_valid() {
    let mut a = Member::new(A, false);
    // Longer than what the other knows of.
    a.reload(|s| s.lease_duration = Nanos(30 * SECOND));
    a.adopt_first();
    let mut other = heartbeat_of(C, FlushedMark::default());
    if let Message::Heartbeat(h) = &mut other {
        Arc::make_mut(h).incarnation = Incarnation(77);
    }
    let mut proposed_after = None;
    for seconds in 0..40 {
        a.hear(C, other.clone());
        let said = a.renew();
        let proposes = said.iter().any(|d| matches!(d, Decision::RosterProposed(_)));
        if proposes || a.flushed().iter().any(|d| matches!(d, Decision::RosterProposed(_))) {
            proposed_after = Some(seconds);
            break;
        }
        a.now = a.now.plus_nanos(SECOND);
    }
    assert!(proposed_after.is_some_and(|s| (30..=32).contains(&s)), "{proposed_after:?}");
}

/// M1: its own acceptance is all that it waits for.
#[test]
fn a_primary_that_alone_has_a_vote_registers_a_new_log() {
    let mut a = Member::that_alone_has_a_vote();
    let mut other = heartbeat_of(C, FlushedMark::default());
    if let Message::Heartbeat(h) = &mut other {
        Arc::make_mut(h).incarnation = Incarnation(77);
    }
    let registered = (0..40).any(|_| {
        a.hear(C, other.clone());
        a.now = a.now.plus_nanos(SECOND);
        a.flushed().iter().any(|d| matches!(d, Decision::RosterCommitted(_)))
    });
    assert!(registered);
}

/// M3: its daemon is about to end, and the others wait for it.
#[test]
fn a_primary_that_hangs_within_its_pause_is_left_alone() {
    let fences = |mut a: Member| {
        a.verdict = Verdict::Unreachable;
        let leads = Some(announcement(1, A, lineage(1, 1)));
        let dead = ProbeReport::Failed(ProbeFailure::TimedOut);
        (0..=10).any(|attempt| {
            let kind = if attempt == 0 { ProbeKind::Heartbeat } else { ProbeKind::Massage(attempt) };
            let mut said = a.probe_as(A, kind, dead);
            for peer in [B, C] {
                said.extend(a.hear_heartbeat(peer, leads, 1));
            }
            said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }))
        })
    };
    let mut leads = Member::new(A, false);
    leads.adopt_first();
    leads.renew();
    assert!(fences(leads), "a quorum reports it as down");
    assert!(!fences(pause_confirmed()));
}

#[test]
fn the_first_roster_is_the_one_that_was_voted_on() {
    let (mut a, asked) = Member::first_candidate();
    // C has lost its log since, and with it its vote.
    let mut other = heartbeat_of(C, FlushedMark::default());
    if let Message::Heartbeat(h) = &mut other {
        let h = Arc::make_mut(h);
        h.announced = None;
        h.roster_number = 0;
        h.incarnation = Incarnation(77);
    }
    a.hear(C, other);
    let said = a.hear(B, Message::VoteGranted(asked));
    let committed = said.iter().find_map(|d| match d {
        Decision::RosterCommitted(r) => Some(r.incarnations.clone()),
        _ => None,
    });
    assert_eq!(committed, Some(roster(1).incarnations), "{said:?}");
}

/// The primary came back and ended its pause while this member's daemon was away; by now it may not know that any more.
#[test]
fn the_end_of_a_pause_is_heard_from_who_knows_it() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let pause = |number| PauseId { term: Term(1), number, primary: A };
    b.hear(A, Message::PauseRequested(pause(9)));
    let ends = |of: &mut Member, from, resumed| {
        let said = of.hear(from, heartbeat_with(from, FlushedMark::default(), Some(resumed)));
        said.iter().any(|d| matches!(d, Decision::PauseEnded(_)))
    };
    assert!(!ends(&mut b, C, pause(8)), "an older one");
    assert!(!ends(&mut b, C, PauseId { primary: C, ..pause(9) }), "another primary's");
    assert!(!ends(&mut b, A, pause(9)), "a heartbeat overtakes the flush of what it tells");
    assert!(ends(&mut b, C, pause(9)));
    assert!(!ends(&mut b, C, pause(9)), "once is enough");
}

#[test]
fn the_pause_of_a_primary_without_a_vote_outlives_its_daemon() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.settings.members[usize::from(A.0)].votes = false;
    let settings = Box::new(a.settings.clone());
    a.see(Observation::SettingsChanged { settings, configuration_digest: String::new() });
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    let asks = |d: &Decision| matches!(d, Decision::PauseRequested(_));
    assert!(said.iter().any(asks), "{said:?}");
    assert!(said.iter().any(|d| matches!(d, Decision::PauseAgreed(p) if p.primary == A)), "{said:?}");
}

#[test]
fn a_pause_protects_nothing_that_its_own_guard_has_fenced() {
    let mut a = pause_confirmed();
    // The daemon ended before its guard was told.
    a.start(LogFound::Intact);
    let mut is_over = |term: u64| {
        let said = a.see(Observation::GuardReported(GuardReport::Fenced { term: Term(term) }));
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. } | Decision::LeaseReleased { .. }))
    };
    assert!(!is_over(9), "that tenure was never its own");
    assert!(is_over(1));
}

/// M3: the guard does not fence at the end of its old lease, so that the votes are the lease that it will write under.
#[test]
fn a_member_that_runs_for_election_within_its_own_pause_waits_no_longer_than_its_votes_last() {
    let waits = |mut a: Member| {
        a.reload(|s| s.freeze_timeout = Nanos(60 * SECOND));
        a.flushed();
        a.see(Observation::GuardReported(GuardReport::Lost));
        a.term_seen = Term(5);
        a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        vote_asked(&a.flushed()).expect("it stands above that term");
        a.due(Deadline::CandidacyEnds).map(|ends_at| ends_at.nanos_since(a.now) / SECOND)
    };
    let mut leads = Member::new(A, false);
    leads.adopt_first();
    leads.renew();
    assert_eq!(waits(leads), Some(60));
    assert_eq!(waits(pause_confirmed()), Some(4));
}

/// L6: its daemon may end at once: there is nothing that a guard would stop.
#[test]
fn a_primary_that_does_not_run_needs_no_pause() {
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(false));
    let said = a.see(Observation::OperatorRequested(OperatorRequest::Stop));
    assert!(said.contains(&Decision::StopAllowed), "{said:?}");
}

/// L6: what it stops is guarded until it is stopped.
#[test]
fn a_guard_is_not_armed_again_while_it_fences() {
    let armed = |fences: bool| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        if fences {
            a.see(Observation::PostmasterGone { sealed: true });
        }
        extends(&a.see(Observation::GuardReported(GuardReport::Present { armed: None })))
    };
    assert!(armed(false));
    assert!(!armed(true));
}

/// A log without a roster may have lost it: nobody is named before all are heard, and none remembers a primary.
#[test]
fn the_operator_can_not_name_the_first_primary_while_a_member_may_remember_one() {
    let named = |reported: Option<(Option<Announcement>, u32)>, request: OperatorRequest| {
        let mut b = Member::new(B, false);
        b.probe_own(answer(true, 5));
        b.hear_heartbeat(A, None, 0);
        if let Some((announced, roster)) = reported {
            b.hear_heartbeat(C, announced, roster);
        }
        b.see(Observation::OperatorRequested(request))
    };
    let runs = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::CandidacyOpened { .. }));
    let refused = |d: &[Decision], why| d.contains(&Decision::AdoptionRefused { why });
    for request in [OperatorRequest::Adopt { member: B }, OperatorRequest::AdoptConfirmed { member: B }] {
        let without_heartbeat = named(None, request.clone());
        assert!(
            refused(&without_heartbeat, Refusal::MemberUnreachable { member: C })
                && !runs(&without_heartbeat),
            "{without_heartbeat:?}"
        );
        let remembers = named(Some((None, 1)), request.clone());
        assert!(refused(&remembers, Refusal::HistoryExists) && !runs(&remembers), "{remembers:?}");
        // Who hears of the winner itself knows a history, though no roster.
        let reported = Some(announcement(1, A, lineage(1, 1)));
        let remembers = named(Some((reported, 0)), request.clone());
        assert!(!runs(&remembers), "{remembers:?}");
        let new = named(Some((None, 0)), request);
        assert!(runs(&new), "{new:?}");
    }
}

/// Nor is it voted for: the candidate may have heard another than this member did.
#[test]
fn a_log_without_a_roster_votes_for_the_one_named_only_while_it_hears_all() {
    let votes = |hears_c: bool| {
        let mut b = Member::new(B, false);
        b.probe_own(answer(true, 5));
        b.hear_heartbeat(A, None, 0);
        if hears_c {
            b.hear_heartbeat(C, None, 0);
        }
        voted(&b.hear(
            A,
            Message::VoteRequested(Box::new(VoteAsk {
                kind: CandidacyKind::OperatorConfirmed,
                ask: ask(A, 1, 1, 0),
                position: None,
                system_id: SYSTEM,
                roster: Some(roster(1)),
                accepts_loss: false,
                extensions: pgfo_events::VoteExtensions::default(),
            })),
        ))
    };
    assert!(votes(true));
    assert!(!votes(false));
}

/// A PostgreSQL that its own daemon has not looked at yet, or that starts, may accept writes in a moment.
#[test]
fn the_operator_can_not_name_a_first_primary_before_every_daemon_has_checked() {
    let state = |alive, in_recovery| PostgresState {
        alive,
        in_recovery,
        sealed: false,
        streaming: false,
        system_id: None,
        timeline: None,
        received: None,
        replayed: None,
    };
    let said = |reported: Option<PostgresState>| {
        let mut b = Member::new(B, false);
        b.probe_own(answer(true, 5));
        b.hear_heartbeat(A, None, 0);
        let Message::Heartbeat(heard) = heartbeat_of(C, FlushedMark::default()) else { unreachable!() };
        let heard = Heartbeat { announced: None, roster_number: 0, postgres: reported, ..(*heard).clone() };
        b.hear(C, Message::Heartbeat(Arc::new(heard)));
        b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }))
    };
    let runs = |d: &[Decision]| d.iter().any(|d| matches!(d, Decision::CandidacyOpened { .. }));
    let refused = Decision::AdoptionRefused { why: Refusal::PostgresUnknown { member: C } };
    for unknown in [None, Some(state(true, None))] {
        let said = said(unknown);
        assert!(said.contains(&refused) && !runs(&said), "{unknown:?}: {said:?}");
    }
    for known in [state(false, None), state(true, Some(true))] {
        let said = said(Some(known));
        assert!(runs(&said), "{known:?}: {said:?}");
    }
}

/// Nobody was announced yet, so no lease bounds the one that writes: naming another would make two.
#[test]
fn the_operator_can_not_name_a_standby_beside_a_writer_that_no_member_leads() {
    let refuses = |in_recovery| {
        let mut b = Member::new(B, false);
        b.probe_own(answer(true, 5));
        let Message::Heartbeat(reported) = heartbeat_of(A, FlushedMark::default()) else { unreachable!() };
        let state = PostgresState {
            alive: true,
            in_recovery: Some(in_recovery),
            sealed: false,
            streaming: false,
            system_id: None,
            timeline: None,
            received: None,
            replayed: None,
        };
        let reported = Heartbeat { announced: None, postgres: Some(state), ..(*reported).clone() };
        b.hear(A, Message::Heartbeat(Arc::new(reported)));
        let said = b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
        let why = Refusal::SeesPrimary(Verdict::Reachable);
        said.contains(&Decision::AdoptionRefused { why })
    };
    assert!(refuses(false));
    assert!(!refuses(true));
}

#[test]
fn a_command_that_fails_behind_the_promotion_costs_no_last_member() {
    let after = |promoted: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        let term = b.run_for_election();
        b.frozen(term, 0x200);
        let asked = vote_asked(&b.c_reports(term, 0x200));
        b.hear(C, Message::VoteGranted(asked.expect("it asks for votes")));
        let until = b.now.plus_nanos(4 * SECOND);
        b.see(Observation::GuardReported(GuardReport::Armed { term, until }));
        b.probe_own(answer(!promoted, 5));
        let run = CommandRun {
            name: "promote_command".to_owned(),
            exit_code: Some(1),
            signal: None,
            timed_out: false,
            took: Nanos(1),
            output: String::new(),
        };
        let outcome = PromotionOutcome::Unknown { why: "exited with 1".to_owned() };
        b.see(Observation::PromotionCompleted { term, outcome, commands: vec![run] })
    };
    let fences = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }));
    let asks = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. }));
    // C may not be promoted.
    let said = after(true);
    assert!(asks(&said) && !fences(&said), "{said:?}");
    let said = after(false);
    assert!(!asks(&said) && fences(&said), "it may yet leave recovery: {said:?}");
}

#[test]
fn a_primary_that_hangs_is_fenced_once_at_a_time() {
    let dead = ProbeReport::Failed(ProbeFailure::TimedOut);
    let fences =
        |said: &[Decision]| said.iter().filter(|d| matches!(d, Decision::FenceOrdered { .. })).count();
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.verdict = Verdict::Unreachable;
    let mut ordered = 0;
    for attempt in 1..=10 {
        let kind = ProbeKind::Massage(attempt);
        ordered += fences(&a.probe(A, dead));
        ordered += fences(&a.probe_as(A, kind, dead));
        for peer in [B, C] {
            ordered += fences(&a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1));
        }
    }
    assert_eq!(ordered, 1);
}

/// M3: the others wait within a pause of its tenure that it does not hold: it answers once nothing of that runs unguarded.
#[test]
fn a_pause_that_a_primary_does_not_know_ends_once_its_guard_is_armed() {
    let ends = |report: GuardReport| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.see(Observation::GuardReported(report));
        a.paused = Some(PauseId { term: Term(1), number: 90, primary: A });
        let said = a.hear_heartbeat(B, Some(announcement(1, A, lineage(1, 1))), 1);
        said.iter().any(|d| matches!(d, Decision::PauseEnded(_)))
    };
    let until = pgfo_core::BootNanos(2_000 * SECOND);
    assert!(ends(GuardReport::Armed { term: Term(1), until }));
    assert!(!ends(GuardReport::Lost));
    assert!(!ends(GuardReport::Present { armed: None }));
}

/// D2: what its heartbeats say of its PostgreSQL is what was last seen of it.
#[test]
fn a_daemon_reports_on_its_postgres_what_it_sees() {
    let mut a = Member::new(A, false);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: true });
    let reported = |a: &mut Member| {
        let heartbeat = a.flushed().into_iter().find_map(|d| match d {
            Decision::HeartbeatSent(h) => Some(h),
            _ => None,
        });
        heartbeat.expect("a heartbeat").postgres.map(|p| (p.alive, p.in_recovery, p.sealed))
    };
    assert_eq!(reported(&mut a), None, "it has not answered yet");
    a.probe_own(answer(true, 5));
    assert_eq!(reported(&mut a), Some((true, Some(true), true)));
    a.probe_own(answer(false, 5));
    assert_eq!(reported(&mut a), Some((true, Some(false), false)), "who writes is not sealed any more");
    a.probe(A, ProbeReport::Failed(ProbeFailure::TimedOut));
    assert_eq!(reported(&mut a), Some((false, Some(false), false)), "it hangs");
    a.see(Observation::PostmasterGone { sealed: false });
    assert_eq!(reported(&mut a), Some((false, None, false)));
}

/// The clock's word may be under way when what it says no longer counts.
#[test]
fn the_end_of_a_lease_fences_no_member_that_a_pause_protects() {
    let ends = |mut a: Member| {
        a.now = a.now.plus_nanos(60 * SECOND);
        let said = a.see(Observation::DeadlinePassed(Deadline::LeaseEnds));
        said.iter().any(|d| matches!(d, Decision::LeaseExpired { .. } | Decision::FenceOrdered { .. }))
    };
    let leads = || {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        a
    };
    assert!(ends(leads()));
    assert!(!ends(pause_confirmed()));
    let mut without_leases = leads();
    without_leases.reload(|s| s.fencing = Fencing::Off);
    assert!(!ends(without_leases));
}

/// E3: who wrote as the primary that all know has its own line; who was promoted by hand beside another has one that nobody
/// knows.
#[test]
fn a_fence_for_want_of_a_lease_reports_whose_line_it_was() {
    let fenced = |said: &[Decision]| {
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { why: FenceReason::NoLease, .. }))
    };
    let mut a = Member::new(A, false);
    a.adopt_first();
    a.renew();
    a.now = a.now.plus_nanos(60 * SECOND);
    a.start(LogFound::Intact);
    a.now = a.now.plus_nanos(2 * SECOND);
    assert!(fenced(&a.probe_own(answer(false, 5))));
    assert!(!a.view.diverged());
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    assert!(!b.view.diverged());
    assert!(fenced(&b.probe_own(answer(false, 5))));
    assert!(b.view.diverged());
}

/// I4: what recovery took is no part of the time that a PostgreSQL may fail for afterwards, but it has no end of both.
#[test]
fn a_primary_that_has_just_recovered_is_given_time_to_serve() {
    let cases = [(60, 1, false), (60, 11, true), (295, 6, true)];
    for (recovers_s, fails_s, fenced) in cases {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        a.electable = Ok(());
        let mut seen = |service, allowed_s: u64, after_s: u64| {
            a.now = a.now.plus_nanos(after_s * SECOND);
            for standby in [B, C] {
                a.hear_heartbeat(standby, Some(announcement(1, A, lineage(1, 1))), 1);
            }
            let said = a.see(Observation::ServiceSeen { service, allowed: Nanos(allowed_s * SECOND) });
            let why = FenceReason::NotServing;
            said.iter().any(|d| matches!(d, Decision::FenceOrdered { why: found, .. } if *found == why))
        };
        assert!(!seen(Service::Refused(SignOfLife::StartingUp), 300, 0));
        assert!(!seen(Service::NoCommit, 10, recovers_s), "{recovers_s} s of recovery are allowed");
        assert_eq!(seen(Service::NoCommit, 10, fails_s), fenced, "{recovers_s} s, then {fails_s} s");
    }
}

/// I4: how long it did not serve while nobody looked is not known.
#[test]
fn a_restarted_daemon_gives_its_primary_time_to_serve() {
    let fails = |restarts: bool| {
        let mut a = Member::new(A, false);
        a.adopt_first();
        a.renew();
        a.electable = Ok(());
        let service = Service::NoCommit;
        let seen = Observation::ServiceSeen { service, allowed: Nanos(10 * SECOND) };
        a.see(seen.clone());
        a.now = a.now.plus_nanos(11 * SECOND);
        if restarts {
            a.start(LogFound::Intact);
            a.probe_own(answer(false, 5));
        }
        for standby in [B, C] {
            a.hear_heartbeat(standby, Some(announcement(1, A, lineage(1, 1))), 1);
        }
        a.see(seen);
        a.view.fails_to_serve()
    };
    assert!(fails(false));
    assert!(!fails(true));
}

/// L9: nobody has heard yet that it won, so nobody tells its log.
#[test]
fn a_first_winner_without_a_lease_is_fenced_though_it_was_not_announced() {
    let (mut a, asked) = Member::first_candidate();
    a.hear(B, Message::VoteGranted(asked));
    assert!(a.view.leadership.tenure.is_some() && a.view.announced().is_none());
    a.start_alone(LogFound::Intact);
    a.now = a.now.plus_nanos(60 * SECOND);
    assert!(fenced_for_want_of_a_lease(&a.probe_own(answer(false, 5))));
}

fn fenced_for_want_of_a_lease(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::FenceOrdered { why: FenceReason::NoLease, .. }))
}

#[test]
fn what_its_log_knows_is_enough_to_fence_whom_no_member_elected() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.start_alone(LogFound::Intact);
    assert!(fenced_for_want_of_a_lease(&b.probe_own(answer(false, 5))));
}

/// E3: whoever writes the announced line is on it, whatever his data had been before.
#[test]
fn the_announced_primary_is_on_its_own_line() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(Answer { streaming: true, ..answer(true, 5) });
    b.probe_own(answer(false, 5));
    assert!(b.view.diverged());
    b.decides_again(Decision::PrimaryAnnounced(announcement(2, B, lineage(2, 2))));
    assert!(!b.view.diverged());
}

/// What runs as a primary already is promoted by nobody: it waits for its guard alone.
#[test]
fn a_first_primary_has_no_deadline_to_be_promoted() {
    let (mut a, asked) = Member::first_candidate();
    let said = a.hear(B, Message::VoteGranted(asked));
    assert!(said.iter().any(|d| matches!(d, Decision::ElectionWon { .. })), "{said:?}");
    assert!(!a.waits_for(Deadline::PromotionEnds));
}
