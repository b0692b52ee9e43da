//! What a member knows, forgets and passes on: one condition at a time.

use crate::member_support;

use crate::core_departures::{heartbeats, is_granted, operator};
use crate::core_lease::{heartbeat, leads_four};
use crate::core_view::{armed, decided, elected};
use crate::core_voter::leads_without_vote;
use member_support::{
    A, B, C, Member, SECOND, announcement, answer, ask, leads, lineage, pause_request, process, roster,
};
use pgfo_core::{Effect, MemberView, Nanos, Remedy, effects, remedy};
use pgfo_events::{
    Actor, Decision, Event, Incarnation, LogFound, MemberId, Message, Observation, OperatorRequest, PauseId,
    PlannedPause, PostgresIdentity, Readiness, Record, Refusal, Service, Term, Unelectable,
};
use pgfo_replay::{BootNanos, Seq, WallNanos};
use std::sync::Arc;

// ---- before there is a primary (E10, S8) ----------------------------------------------------

/// A log without a history may have lost it. That nobody ever led is believed only if all say so, and can vote.
#[test]
fn there_was_never_a_primary_only_if_no_member_may_have_forgotten_one() {
    type Case = (&'static str, fn(&mut Member), Option<Result<(), Refusal>>, bool);
    let cases: [Case; 5] = [
        ("all is new", |_| {}, Some(Ok(())), true),
        (
            "it may have forgotten",
            |b| b.view.membership.forgetful = true,
            Some(Err(Refusal::NotRegistered)),
            false,
        ),
        (
            "it is registered, though it knows no winner",
            |b| drop(b.hear(A, Message::RosterCommitted(roster(1)))),
            None,
            true,
        ),
        (
            "it knows a winner",
            |b| b.view.winners.history.push(announcement(1, A, lineage(1, 1))),
            None,
            false,
        ),
        (
            "another can't vote",
            |b| {
                b.able = Err(Refusal::LogStalled);
                b.hear_heartbeat(C, None, 0);
            },
            Some(Err(Refusal::LogStalled)),
            true,
        ),
    ];
    for (why, happens, remembered, unknown) in cases {
        let mut b = Member::new(B, false);
        for peer in [A, C] {
            b.hear_heartbeat(peer, None, 0);
        }
        happens(&mut b);
        assert_eq!(b.view.before_rosters().then(|| b.view.no_member_remembers()), remembered, "{why}");
        assert_eq!(b.view.no_member_knows_a_primary(), unknown, "{why}");
    }
}

// ---- roles that fail (L4) -------------------------------------------------------------------

fn failed(role: Actor, quarantined: bool) -> Decision {
    Decision::RoleFailed { role: role.number(), why: "a panic".to_owned(), quarantined }
}

/// Its grants need no flush, so a voter that is rebuilt may lack the last one.
#[test]
fn a_voter_that_failed_is_silent_as_long_as_it_may_have_promised() {
    let silence = |role: Actor| {
        let mut c = Member::new(C, true);
        c.led_by_a();
        let said = c.hear(A, Message::RenewalRequested(ask(A, 1, 5, 1)));
        assert!(said.iter().any(|d| matches!(d, Decision::LeaseGranted { .. })), "{said:?}");
        c.decides_again(failed(role, false));
        assert_eq!(c.view.health.role_failures.map(|f| (f.role, f.count)), Some((role.number(), 1)));
        c.view.silence_left()
    };
    assert_eq!((silence(Actor::Voter), silence(Actor::Promoter)), (Nanos(5 * SECOND), Nanos(0)));
}

/// It would fail on the next vote as well.
#[test]
fn a_member_with_a_quarantined_role_neither_votes_nor_runs_for_election() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(pgfo_events::Answer { streaming: true, ..answer(true, 5) });
    assert_eq!((b.view.ability(), b.view.electable()), (Ok(()), Ok(())));
    b.decides_again(failed(Actor::Promoter, true));
    b.decides_again(failed(Actor::Witness, false));
    assert_eq!(b.view.ability(), Err(Refusal::Quarantined));
    assert_eq!(b.view.electable(), Err(Unelectable::Quarantined));
    b.start(LogFound::Intact);
    assert!(!b.view.health.quarantined, "the next process tries again");
}

/// Without its start, a role would go on as the process before.
#[test]
fn a_role_that_fails_on_the_start_ends_the_process() {
    let b = Member::new(B, false);
    let start = pgfo_events::ProcessStart {
        version: "0".to_owned(),
        core_revision: pgfo_core::CORE_REVISION,
        settings: b.settings.clone(),
        configuration_digest: String::new(),
        process: b.view.process,
        log: LogFound::Intact,
    };
    let observed = |seq: u64, observation| Record {
        event: Event::Observed(observation),
        ..decided(seq, Decision::HistoryRequested)
    };
    let batch =
        [observed(5, Observation::ProcessStarted(Box::new(start))), decided(6, Decision::HistoryRequested)];
    assert_eq!(remedy(&batch, Actor::Voter, Seq(5)), Remedy::EndProcess);
    let Remedy::Rebuild { failed, .. } = remedy(&batch, Actor::Voter, Seq(6)) else {
        panic!("it is rebuilt")
    };
    assert_eq!(failed, [Seq(6)], "on what followed from it");
    let other = [observed(5, Observation::LogRecovered)];
    assert!(matches!(remedy(&other, Actor::Voter, Seq(5)), Remedy::Rebuild { .. }));
}

// ---- new logs (M1) --------------------------------------------------------------------------

/// After how many seconds `A` has the others register the new log of a member, while `B` grants.
fn registers(a: &mut Member, member: MemberId) -> Option<u64> {
    (1..100).find(|_| {
        a.now = a.now.plus_nanos(SECOND);
        for peer in a.peers() {
            let log = if peer == B { process(B).incarnation } else { Incarnation(70 + u64::from(peer.0)) };
            a.hear(peer, heartbeat(peer, |h| h.incarnation = log));
        }
        is_granted(a);
        a.flushed().iter().any(|d| match d {
            Decision::RosterProposed(roster) => {
                let log = roster.incarnations[usize::from(member.0)];
                log == Some(Incarnation(70 + u64::from(member.0)))
            }
            _ => false,
        })
    })
}

/// It may have promised what was asked for when leases were longer.
#[test]
fn a_new_log_is_registered_after_the_longest_promise_that_was_ever_asked_for() {
    let after = |mut a: Member, restarts: bool| {
        let lease = |a: &mut Member, seconds: u64| a.settings.lease_duration = Nanos(seconds * SECOND);
        lease(&mut a, 60);
        a.reload(|_| {});
        is_granted(&mut a);
        lease(&mut a, 5);
        match restarts {
            true => {
                a.start(LogFound::Intact);
                a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
                a.probe_own(answer(false, 5));
            }
            false => drop(a.reload(|_| {})),
        }
        registers(&mut a, C)
    };
    assert!(registers(&mut leads(), C).is_some_and(|seconds| seconds < 10));
    assert!(after(leads(), false).is_some_and(|seconds| seconds > 60));
    // It grants itself nothing, and the process that asked for the long lease is gone: the lease itself tells.
    assert!(after(leads_without_vote(), true).is_some_and(|seconds| seconds > 50));
}

/// What was owed by the second has passed meanwhile.
#[test]
fn two_new_logs_take_no_longer_than_one() {
    let mut a = leads_four(false);
    let d = MemberId(3);
    assert!(registers(&mut a, C).is_some());
    let roster = a.flushed().into_iter().find_map(|d| match d {
        Decision::RosterProposed(roster) => Some(roster),
        _ => None,
    });
    a.hear(B, Message::RosterAgreed { roster: roster.expect("it asks again"), voted: Term(1) });
    assert_eq!(a.view.membership.roster.number, 2);
    assert_eq!(registers(&mut a, d), Some(1));
}

// ---- what is over ---------------------------------------------------------------------------

/// The clock of the boot before says nothing of this one.
#[test]
fn what_was_timed_before_a_boot_is_forgotten() {
    let after = |boots: bool| {
        let mut a = leads();
        a.see(operator(OperatorRequest::Pause(pause_request(60))));
        a.see(Observation::ReadinessChecked(Arc::new(Readiness::new(1, "a", Vec::new()))));
        let identity = PostgresIdentity::Elsewhere { directory: "/else".to_owned() };
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
        a.view.leadership.promotion_failed_at = Some(a.now);
        match boots {
            true => a.reboot(),
            false => a.start(LogFound::Intact),
        }
        let v: MemberView = a.view;
        assert_eq!(v.health.readiness, None, "the next process looks itself");
        (
            v.leadership.promotion_failed_at.is_some(),
            v.instance.unidentified.is_some(),
            v.pauses.planned_at > BootNanos(0),
        )
    };
    assert_eq!(after(false), (true, true, true));
    assert_eq!(after(true), (false, false, false));
}

/// L8: what the holder asked for after that is another promise.
#[test]
fn a_release_ends_what_was_asked_for_before_it() {
    let runs = |last_number: u64| {
        let mut c = Member::new(C, true);
        c.led_by_a();
        c.hear(A, Message::RenewalRequested(ask(A, 1, 5, 1)));
        c.hear(A, Message::LeaseReleased { term: Term(1), last_number });
        c.view.voting.promise.is_some()
    };
    assert!(runs(4) && !runs(5));
}

/// M5: news of winners come in any order. Only a later one than its own primary ends a pause.
#[test]
fn a_planned_pause_outlives_the_news_of_earlier_winners() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let pause = PauseId { term: Term(3), number: 7, primary: C };
    let (since, until) = (WallNanos(0), WallNanos(i64::MAX));
    let planned = PlannedPause { pause, since, until, by: "dba".to_owned(), why: "kernel".to_owned() };
    b.hear(C, Message::PausePlanned(Arc::new(planned)));
    b.hear(A, Message::PrimaryAnnounced(announcement(2, A, lineage(1, 1))));
    assert!(b.view.pauses.planned_pause.is_some());
    b.hear(A, Message::PrimaryAnnounced(announcement(4, A, lineage(1, 1))));
    assert_eq!(b.view.pauses.planned_pause, None);
}

// ---- who could take over (I4) ---------------------------------------------------------------

/// Nobody has heard yet that it won, and it has only just been promoted.
#[test]
fn the_start_of_a_standby_is_not_taken_for_the_primarys() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let service = Service::Refused(pgfo_events::SignOfLife::StartingUp);
    b.see(Observation::ServiceSeen { service, allowed: Nanos(SECOND) });
    assert!(b.view.instance.unserved.is_none());
}

#[test]
fn a_winner_is_not_stopped_for_not_serving_before_it_is_announced() {
    let mut b = Member::new(B, false);
    let term = elected(&mut b);
    armed(&mut b, term);
    let seen = Observation::ServiceSeen { service: Service::NoCommit, allowed: Nanos(SECOND) };
    b.see(seen.clone());
    b.now = b.now.plus_nanos(2 * SECOND);
    b.electable = Ok(());
    for peer in [A, C] {
        b.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    assert!(b.view.can_be_replaced());
    let said = b.see(seen);
    assert!(!said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. })), "{said:?}");
}

#[test]
fn who_has_no_vote_is_not_counted_among_those_who_can_vote() {
    let mut a = leads();
    heartbeats(&mut a);
    assert_eq!(a.view.able_voters(), 3);
    a.reload(|s| s.members[usize::from(C.0)].votes = false);
    assert_eq!(a.view.able_voters(), 2);
}

// ---- what is passed on ----------------------------------------------------------------------

/// Whoever can't be reached is asked for nothing: the operator is told at once.
#[test]
fn a_request_is_passed_on_to_a_primary_that_is_connected() {
    let passed_on = |connected: bool| {
        let mut b = Member::new(B, false);
        b.led_by_a();
        if !connected {
            b.see(Observation::PeerDisconnected { member: A, refused: false });
        }
        let said = b.see(operator(OperatorRequest::Pause(pause_request(60))));
        member_support::forwarded(&said).is_some_and(|request| request.target == A)
    };
    assert!(passed_on(true) && !passed_on(false));
}

#[test]
fn a_restart_is_asked_for_beside_the_postgresql_that_is_meant() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let said = b.see(operator(OperatorRequest::Restart { member: C, postmaster_started: 5 }));
    let request = member_support::forwarded(&said).unwrap().clone();
    let mut out = Vec::new();
    effects(&decided(1, said[0].clone()), &member_support::settings(B), 1, &mut out);
    assert_eq!(out, [Effect::Send { to: MemberId(2), message: Message::Request(request.into()) }]);
}
