//! What a lease holder does with its lease, its guard and the end of its daemon, and how others' new logs are registered: each
//! condition is once the only one that fails.

use member_support::{A, B, C, Member, SECOND, announcement, answer, leads, lineage, process, vote_asked};
use pgfo_core::Nanos;
use pgfo_events::{
    Answer, Deadline, Decision, FenceOutcome, FenceReason, Fencing, FlushedMark, GuardReport, Heartbeat,
    Incarnation, LogFound, Lsn, MemberId, Message, NoElection, Observation, OperatorRequest, PauseId,
    PostgresIdentity, PreVoteResponse, ProbeFailure, ProbeKind, ProbeReport, PromotionOutcome, Refusal,
    Roster, Term, Unelectable, Verdict,
};
use pgfo_replay::Seq;
use std::sync::Arc;

use crate::member_support;

const D: MemberId = MemberId(3);

/// The same of four members, of whom `D` may have no vote.
pub(crate) fn leads_four(d_votes: bool) -> Member {
    let mut a = Member::of_four(A);
    a.reload(|s| s.members[usize::from(D.0)].votes = d_votes);
    a.see(Observation::PostmasterSeen { pid: 1, sealed: false });
    a.probe_own(answer(false, 5));
    for peer in a.peers() {
        a.hear_heartbeat(peer, None, 0);
    }
    let asked = vote_asked(&a.flushed()).expect("the first adoption");
    a.hear(B, Message::VoteGranted(asked));
    a.hear(C, Message::VoteGranted(asked));
    let until = a.now.plus_nanos(4 * SECOND);
    a.see(Observation::GuardReported(GuardReport::Armed { term: Term(1), until }));
    a.flushed();
    a
}

pub(crate) fn heartbeat(from: MemberId, change: impl FnOnce(&mut Heartbeat)) -> Message {
    let incarnation = process(from).incarnation;
    let mut heartbeat = Heartbeat {
        announced: Some(announcement(1, A, lineage(1, 1))),
        verdict: Verdict::Unknown,
        term_seen: Term(1),
        roster_number: 1,
        incarnation,
        flushed: FlushedMark { incarnation, seq: Seq(1) },
        heard_flushed: vec![FlushedMark::default(); 4],
        postgres: None,
        electable: Err(Unelectable::PostgresDown),
        priority: 100,
        able: Ok(()),
        paused: None,
        resumed: None,
        lease_left: None,
        extensions: Default::default(),
    };
    change(&mut heartbeat);
    Message::Heartbeat(Arc::new(heartbeat))
}

fn extends(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::LeaseExtended { .. }))
}

fn fences(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::FenceOrdered { .. }))
}

fn promotes(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PromotionOrderedOf { .. }))
}

fn guard_says(of: &mut Member, report: GuardReport) -> Vec<Decision> {
    of.see(Observation::GuardReported(report))
}

fn answers_from(of: &mut Member, identity: PostgresIdentity) {
    of.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
}

fn elsewhere() -> PostgresIdentity {
    PostgresIdentity::Elsewhere { directory: "/elsewhere".to_owned() }
}

// ---- the end of the daemon (L6, M3) ---------------------------------------------------------

/// What becomes of the request to end the daemon.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Waits,
    Allowed,
    Refused,
}

fn end(said: &[Decision]) -> End {
    let reported = |d: &Decision| match d {
        Decision::StopAllowed => Some(End::Allowed),
        Decision::StopRefused { .. } => Some(End::Refused),
        _ => None,
    };
    said.iter().find_map(reported).unwrap_or(End::Waits)
}

fn stop() -> Observation {
    Observation::OperatorRequested(OperatorRequest::Stop)
}

fn asked_for(said: &[Decision]) -> Option<PauseId> {
    said.iter().find_map(|d| match d {
        Decision::PauseRequested(pause) => Some(*pause),
        _ => None,
    })
}

/// The pause that it asks for as its daemon is to end.
fn stops(of: &mut Member) -> PauseId {
    let said = of.see(stop());
    asked_for(&said).expect("it asks for a pause")
}

fn confirms(said: &[Decision]) -> bool {
    said.iter().any(|d| matches!(d, Decision::PauseConfirmed { .. }))
}

/// A quorum agreed to the end of the daemon of `A`; its guard is not told yet.
fn paused() -> (Member, PauseId) {
    let mut a = leads();
    let pause = stops(&mut a);
    assert!(confirms(&a.hear(B, Message::PauseAgreed(pause))));
    (a, pause)
}

/// Another knows that this pause is over.
fn hears_the_end_of(a: &mut Member, pause: PauseId) {
    let said = a.hear(C, heartbeat(C, |h| h.resumed = Some(pause)));
    assert!(said.contains(&Decision::PauseEnded(pause)), "{said:?}");
}

#[test]
fn a_pause_takes_a_quorum_that_agreed_to_that_very_one() {
    let confirmed = |words: &[(MemberId, u64)]| {
        let mut a = leads_four(true);
        let pause = stops(&mut a);
        let agrees = |(from, later): &(MemberId, u64)| {
            a.hear(*from, Message::PauseAgreed(PauseId { number: pause.number + later, ..pause }))
        };
        words.iter().map(agrees).filter(|said| confirms(said)).count()
    };
    assert_eq!(confirmed(&[(B, 0)]), 0, "two of four");
    assert_eq!(confirmed(&[(B, 0), (B, 0)]), 0, "a message may come twice");
    assert_eq!(confirmed(&[(B, 0), (C, 1)]), 0, "another pause");
    assert_eq!(confirmed(&[(B, 0), (C, 0)]), 1);
    assert_eq!(confirmed(&[(B, 0), (C, 0), (D, 0)]), 1, "the guard is told once");
}

/// M3: who does not hold its own pause fences within it when it is back.
#[test]
fn a_pause_that_its_primary_does_not_hold_is_not_confirmed() {
    let mut a = leads();
    let pause = stops(&mut a);
    hears_the_end_of(&mut a, pause);
    assert!(!confirms(&a.hear(B, Message::PauseAgreed(pause))));
}

/// The guard is told behind the flush of the confirmation, and it may die before that.
#[test]
fn a_guard_has_time_to_stand_down_from_when_it_is_notified() {
    let ended = |reports: &[GuardReport], reported: bool, after_ms: u64| {
        let (mut a, _) = paused();
        for report in reports {
            assert_eq!(end(&guard_says(&mut a, *report)), End::Waits);
        }
        if reported {
            a.flushed();
        }
        a.now = a.now.plus_nanos(after_ms * SECOND / 1_000);
        end(&a.see(Observation::DeadlinePassed(Deadline::PauseEnds)))
    };
    let (lost, back) = (GuardReport::Lost, GuardReport::Present { armed: None });
    assert_eq!(ended(&[], false, 60_000), End::Waits, "the disk stands still");
    assert_eq!(ended(&[], true, 4_000), End::Waits);
    assert_eq!(ended(&[], true, 6_000), End::Refused);
    assert_eq!(ended(&[lost], true, 500), End::Waits, "it may be back in a moment");
    assert_eq!(ended(&[lost], true, 2_000), End::Refused);
    assert_eq!(ended(&[lost, back], true, 2_000), End::Waits);
}

#[test]
fn a_daemon_ends_once_its_guard_stood_down_if_nothing_is_left_unguarded() {
    let ended = |happens: fn(&mut Member, PauseId)| {
        let (mut a, pause) = paused();
        happens(&mut a, pause);
        end(&guard_says(&mut a, GuardReport::StoodDown))
    };
    assert_eq!(ended(|_, _| {}), End::Allowed);
    assert_eq!(ended(hears_the_end_of), End::Refused, "it leads without a pause");
    let replaced = |a: &mut Member, _| {
        a.see(Observation::PostmasterGone { sealed: false });
        a.hear(B, Message::PrimaryAnnounced(announcement(2, B, lineage(2, 2))));
        assert_eq!(a.view.leadership.tenure, None);
    };
    assert_eq!(ended(replaced), End::Allowed, "neither a pause nor a tenure");
}

#[test]
fn a_guard_that_stands_down_unasked_is_armed_again_unless_the_daemon_ends() {
    let mut a = leads();
    stops(&mut a);
    assert!(extends(&guard_says(&mut a, GuardReport::StoodDown)), "the pause is not agreed to yet");
    let (mut a, _) = paused();
    assert_eq!(end(&guard_says(&mut a, GuardReport::StoodDown)), End::Allowed);
    assert!(!extends(&guard_says(&mut a, GuardReport::StoodDown)), "it says so twice");
}

#[test]
fn a_second_request_to_end_the_daemon_changes_nothing() {
    let again = |mut a: Member| {
        let said = a.see(stop());
        asked_for(&said).is_none() && end(&said) == End::Waits
    };
    let mut asked = leads();
    stops(&mut asked);
    assert!(again(asked));
    assert!(again(paused().0));
    let (mut allowed, _) = paused();
    guard_says(&mut allowed, GuardReport::StoodDown);
    assert!(again(allowed));
}

/// `A` is back within its pause, and stands above a higher term that it heard of: it won, and nobody knows yet.
fn wins_within_its_pause() -> Member {
    let (mut a, _) = paused();
    a.start(LogFound::Intact);
    a.now = a.now.plus_nanos(20 * SECOND);
    a.probe_own(answer(false, 5));
    a.term_seen = Term(5);
    for peer in [B, C] {
        a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1);
    }
    let asked = vote_asked(&a.flushed()).expect("it stands above");
    for peer in [B, C] {
        a.hear(peer, Message::VoteGranted(asked));
    }
    assert_eq!(a.view.leadership.tenure, Some(Term(6)));
    assert!(a.view.pause_protects());
    a
}

/// Another pause would take the place of the one that protects before anybody agreed to it.
#[test]
fn a_daemon_that_ends_again_within_its_pause_asks_for_the_same_one() {
    let (mut a, pause) = paused();
    a.start(LogFound::Intact);
    assert_eq!(stops(&mut a), pause);
    let mut a = leads();
    let unconfirmed = stops(&mut a);
    a.start(LogFound::Intact);
    assert!(stops(&mut a) > unconfirmed, "nobody is known to have agreed to that one");
    assert_eq!(stops(&mut wins_within_its_pause()).term, Term(6), "it leads in another term by now");
}

/// M3, E11: a pause that protects nothing any more ends; an election that was won within it goes on.
#[test]
fn a_standby_within_its_own_pause_gives_its_tenure_up_unless_it_was_elected_again() {
    let releases = |mut a: Member| {
        a.start(LogFound::Intact);
        let said = a.probe_own(answer(true, 9));
        said.iter().any(|d| matches!(d, Decision::LeaseReleased { .. }))
    };
    assert!(releases(paused().0));
    assert!(!releases(wins_within_its_pause()));
}

// ---- the end of a tenure (L8, L9) -----------------------------------------------------------

/// A member that would not fence at the end of its lease need not be woken for it, and does nothing if it is.
#[test]
fn the_end_of_a_lease_matters_to_whom_it_can_fence() {
    let matters = |happens: fn(&mut Member)| {
        let mut a = leads();
        happens(&mut a);
        let waits = a.waits_for(Deadline::LeaseEnds);
        a.now = a.now.plus_nanos(60 * SECOND);
        let said = a.see(Observation::DeadlinePassed(Deadline::LeaseEnds));
        let expires = said.iter().any(|d| matches!(d, Decision::LeaseExpired { .. }));
        assert_eq!(waits, expires, "{said:?}");
        waits
    };
    assert!(matters(|_| {}));
    assert!(!matters(|a| drop(a.reload(|s| s.fencing = Fencing::Off))));
    assert!(!matters(|a| answers_from(a, PostgresIdentity::OutOfSight { why: "a container".to_owned() })));
    assert!(!matters(|a| drop(a.see(Observation::PostmasterGone { sealed: false }))), "it is being fenced");
    let pauses = |a: &mut Member| {
        let pause = stops(a);
        a.hear(B, Message::PauseAgreed(pause));
    };
    assert!(!matters(pauses));
}

/// E9: the win comes with its own vote, and the grant for the tenure before comes behind that.
#[test]
fn a_primary_that_alone_has_a_vote_runs_in_a_higher_term_without_a_fence() {
    let mut a = Member::that_alone_has_a_vote();
    a.flushed();
    a.term_seen = Term(5);
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    a.flushed();
    assert_eq!(a.view.leadership.tenure, Some(Term(6)));
    assert!(a.view.lease_is_valid());
    assert!(!fences(&a.probe_own(answer(false, 5))));
}

/// L9: the guard may hold a later deadline than this log knows of.
#[test]
fn a_restarted_daemon_asks_its_guard_before_it_fences() {
    let fenced = |armed_s: Option<Option<u64>>, after_s: u64| {
        let mut a = leads();
        a.now = a.now.plus_nanos(60 * SECOND);
        a.start(LogFound::Intact);
        if let Some(seconds) = armed_s {
            let armed = seconds.map(|s| (Term(1), a.now.plus_nanos(s * SECOND)));
            guard_says(&mut a, GuardReport::Present { armed });
        }
        a.now = a.now.plus_nanos(after_s * SECOND);
        fences(&a.probe_own(answer(false, 5)))
    };
    assert!(!fenced(None, 0), "it has not answered yet");
    assert!(fenced(None, 2));
    assert!(fenced(Some(None), 0), "it holds none");
    assert!(!fenced(Some(Some(10)), 2));
    assert!(fenced(Some(Some(10)), 11));
}

/// L9, S8: a log that knows of no primary may have been lost.
#[test]
fn a_postgresql_that_writes_without_a_lease_is_fenced_if_anybody_knows_a_primary() {
    let fenced = |primary: Option<MemberId>| {
        let mut b = Member::new(B, false);
        b.hear_heartbeat(C, primary.map(|p| announcement(5, p, lineage(5, 2))), 0);
        fences(&b.probe_own(answer(false, 5)))
    };
    assert!(!fenced(None));
    assert!(fenced(Some(A)));
    assert!(fenced(Some(MemberId(9))), "one that this member's own configuration lacks");
}

#[test]
fn a_fence_that_is_under_way_is_not_ordered_again() {
    let mut a = leads();
    assert!(fences(&a.see(Observation::PostmasterGone { sealed: false })));
    assert!(!fences(&guard_says(&mut a, GuardReport::FenceBegun { lease_over: false })));
}

/// I1: what starts behind a seal writes nothing, and tells soon who it is. Without a seal it may be what hangs.
#[test]
fn a_postgresql_that_starts_is_left_alone_only_behind_a_seal() {
    let stopped = |sealed: bool| {
        let mut a = leads();
        a.see(Observation::PostmasterGone { sealed });
        a.see(Observation::PostmasterSeen { pid: 2, sealed });
        let left =
            FenceOutcome { sealed: false, nothing_left: false, killed: 0, took: Nanos(1), trouble: None };
        a.see(Observation::FenceCompleted(left));
        answers_from(&mut a, elsewhere());
        a.verdict = Verdict::Unreachable;
        let report = ProbeReport::Failed(ProbeFailure::TimedOut);
        let kinds = std::iter::once(ProbeKind::Heartbeat).chain((1..=5).map(ProbeKind::Massage));
        let mut said = Vec::new();
        for kind in kinds {
            said.extend(a.probe_as(A, kind, report));
            for peer in [B, C] {
                said.extend(a.hear_heartbeat(peer, Some(announcement(1, A, lineage(1, 1))), 1));
            }
        }
        assert_eq!(a.view.primary_status.verdict, Verdict::Unreachable);
        let agrees = FenceReason::HungAndQuorumAgrees;
        said.iter().any(|d| matches!(d, Decision::FenceOrdered { why, .. } if *why == agrees))
    };
    assert!(stopped(false));
    assert!(!stopped(true));
}

// ---- the promotion (E8) ---------------------------------------------------------------------

/// `B`, a standby, won the election after `A`: its guard is not armed yet.
fn won() -> (Member, Term) {
    let mut b = Member::new(B, false);
    b.led_by_a();
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let asked = vote_asked(&b.c_reports(term, 0x200)).expect("it asks for votes");
    b.hear(C, Message::VoteGranted(asked));
    assert_eq!(b.view.leadership.tenure, Some(term));
    (b, term)
}

/// Its guard is armed, so it is promoted.
fn arms(b: &mut Member, term: Term) {
    let until = b.now.plus_nanos(4 * SECOND);
    assert!(promotes(&guard_says(b, GuardReport::Armed { term, until })));
}

/// I2: a primary that no fence would find is left alone, because nobody is elected beside it. That is so once it was announced.
#[test]
fn a_winner_that_is_out_of_sight_before_it_was_announced_gives_its_lease_up() {
    let (mut b, term) = won();
    arms(&mut b, term);
    answers_from(&mut b, PostgresIdentity::OutOfSight { why: "a container".to_owned() });
    b.now = b.now.plus_nanos(60 * SECOND);
    let said = b.see(Observation::DeadlinePassed(Deadline::LeaseEnds));
    assert!(said.iter().any(|d| matches!(d, Decision::LeaseExpired { .. })), "{said:?}");
}

/// L8: a guard that missed the end of a tenure is told once more, but not by whoever leads anew: that would end the lease
/// under which it is about to write.
#[test]
fn a_guard_that_speaks_of_an_earlier_tenure_does_not_end_the_next() {
    let armed = |b: &Member| GuardReport::Present { armed: Some((Term(1), b.now.plus_nanos(SECOND))) };
    let reports: [fn(&Member) -> GuardReport; 2] = [|_| GuardReport::Fenced { term: Term(1) }, armed];
    for report in reports {
        let released = |mut b: Member| {
            b.hear(A, Message::LeaseReleased { term: Term(1), last_number: 9 });
            let report = report(&b);
            over(&guard_says(&mut b, report))
        };
        let mut follows = Member::new(B, false);
        follows.led_by_a();
        assert_eq!(released(follows), Over::Released);
        assert_eq!(released(won().0), Over::Valid);
    }
}

/// L8: a promoter that failed, and was rebuilt, may release once more what was over before it won again.
#[test]
fn a_release_that_is_repeated_ends_no_later_tenure() {
    let (mut b, term) = won();
    b.decides_again(Decision::LeaseReleased { term: Term(1), last_number: 9 });
    assert_eq!(b.view.leadership.tenure, Some(term));
}

/// How a tenure ends.
#[derive(Debug, PartialEq, Eq)]
enum Over {
    Valid,
    Released,
    Fenced,
}

fn over(said: &[Decision]) -> Over {
    let reported = |d: &Decision| match d {
        Decision::LeaseReleased { .. } => Some(Over::Released),
        Decision::FenceOrdered { .. } => Some(Over::Fenced),
        _ => None,
    };
    said.iter().find_map(reported).unwrap_or(Over::Valid)
}

#[test]
fn a_winner_that_is_not_promoted_in_time_gives_up_and_is_fenced_if_it_may_yet_write() {
    let ends = |happens: fn(&mut Member, Term), after_s: u64| {
        let (mut b, term) = won();
        happens(&mut b, term);
        b.now = b.now.plus_nanos(after_s * SECOND);
        over(&b.see(Observation::DeadlinePassed(Deadline::PromotionEnds)))
    };
    assert_eq!(ends(|_, _| {}, 30), Over::Valid, "the word comes early");
    assert_eq!(ends(|_, _| {}, 61), Over::Released);
    assert_eq!(ends(arms, 61), Over::Fenced, "the promotion may be under way");
    assert_eq!(ends(|b, _| answers_from(b, elsewhere()), 61), Over::Fenced, "another one is the standby");

    // Who writes already waits for its guard alone: its lease bounds that.
    let (mut a, asked) = Member::first_candidate();
    a.hear(B, Message::VoteGranted(asked));
    assert_eq!(a.view.leadership.tenure, Some(Term(1)));
    a.now = a.now.plus_nanos(61 * SECOND);
    assert_eq!(over(&a.see(Observation::DeadlinePassed(Deadline::PromotionEnds))), Over::Valid);
}

/// E11: an order that the process before gave may yet be carried out, whatever becomes of the next one.
#[test]
fn a_veto_ends_a_tenure_without_a_fence_only_if_no_promotion_was_ordered_before() {
    let vetoed = |restarts: bool| {
        let (mut b, term) = won();
        arms(&mut b, term);
        if restarts {
            b.start(LogFound::Intact);
            b.probe_own(answer(true, 5));
            b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
            let said = b.flushed();
            let asked = said.iter().find_map(|d| match d {
                Decision::LeaseRequested(ask) => Some(*ask),
                _ => None,
            });
            b.hear(C, Message::LeaseGranted(asked.expect("it asks for fresh grants")));
            arms(&mut b, term);
        }
        let outcome = PromotionOutcome::Vetoed { why: "no".to_owned() };
        over(&b.see(Observation::PromotionCompleted { term, outcome, commands: Vec::new() }))
    };
    assert_eq!(vetoed(false), Over::Released);
    assert_eq!(vetoed(true), Over::Fenced);
}

/// The command failed behind the promotion: a fence would cost the last member that can lead, if it is the last.
#[test]
fn a_promotion_of_unknown_outcome_is_asked_for_again_by_the_last_that_can_lead() {
    let after = |happens: fn(&mut Member)| {
        let (mut b, term) = won();
        arms(&mut b, term);
        b.probe_own(answer(false, 5));
        b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
        happens(&mut b);
        let outcome = PromotionOutcome::Unknown { why: "exited with 1".to_owned() };
        let said = b.see(Observation::PromotionCompleted { term, outcome, commands: Vec::new() });
        (promotes(&said), fences(&said))
    };
    let (again, fenced, neither) = ((true, false), (false, true), (false, false));
    assert_eq!(after(|_| {}), again);
    assert_eq!(after(|b| drop(b.probe_own(answer(true, 5)))), fenced, "it may yet leave recovery");
    assert_eq!(after(|b| b.now = b.now.plus_nanos(60 * SECOND)), fenced, "its lease is over");
    let another = |b: &mut Member| {
        b.electable = Ok(());
        b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    };
    assert_eq!(after(another), fenced, "C can lead as well");
    let begins = |b: &mut Member| drop(guard_says(b, GuardReport::FenceBegun { lease_over: false }));
    assert_eq!(after(begins), neither, "the guard fences already");
}

// ---- rosters (M1) ---------------------------------------------------------------------------

/// `C` has a new log, and the lease holder asks the others to register it.
fn proposes(a: &mut Member) -> Roster {
    for _ in 0..20 {
        for peer in a.peers() {
            let log = if peer == C { Incarnation(77) } else { process(peer).incarnation };
            a.hear(peer, heartbeat(peer, |h| h.incarnation = log));
        }
        a.renew();
        let proposed = a.flushed().into_iter().find_map(|d| match d {
            Decision::RosterProposed(roster) => Some(roster),
            _ => None,
        });
        if let Some(roster) = proposed {
            return roster;
        }
        a.now = a.now.plus_nanos(SECOND);
    }
    panic!("nothing is proposed");
}

#[test]
fn a_new_log_is_registered_once_a_quorum_of_others_has_agreed() {
    let registered = |d_votes: bool, happens: fn(&mut Member), agree: &[(MemberId, u32)]| {
        let mut a = leads_four(d_votes);
        let roster = proposes(&mut a);
        happens(&mut a);
        agree.iter().any(|(from, later)| {
            let roster = Roster { number: roster.number + later, ..roster.clone() };
            let said = a.hear(*from, Message::RosterAgreed { roster, voted: Term(1) });
            said.iter().any(|d| matches!(d, Decision::RosterCommitted(_)))
        })
    };
    let nothing = |_: &mut Member| {};
    assert!(registered(true, nothing, &[(B, 0), (D, 0)]));
    assert!(!registered(true, nothing, &[(B, 0), (B, 0)]));
    assert!(!registered(true, nothing, &[(B, 0), (C, 0)]), "nobody registers itself");
    assert!(!registered(true, nothing, &[(B, 0), (D, 1)]), "another proposal");
    assert!(registered(false, nothing, &[(B, 0)]), "two of three votes");
    assert!(!registered(false, nothing, &[(D, 0)]), "it has no vote");
    let stalls = |a: &mut Member| drop(a.see(Observation::LogStalled { why: "full".to_owned() }));
    assert!(!registered(true, stalls, &[(B, 0), (D, 0)]));
    let ends = |a: &mut Member| a.now = a.now.plus_nanos(60 * SECOND);
    assert!(!registered(true, ends, &[(B, 0), (D, 0)]), "its lease is over");
}

// ---- after an outage of all (E12) -----------------------------------------------------------

pub(crate) fn waits_for_missing(said: &[Decision]) -> Option<MemberId> {
    said.iter().find_map(|d| match d {
        Decision::ElectionAbandoned { why: NoElection::NotAllBack { member }, .. } => Some(*member),
        _ => None,
    })
}

#[test]
fn a_member_that_the_operator_names_waits_for_no_member_that_is_missing() {
    let waits = |named: bool| {
        let mut b = Member::new(B, false);
        b.learn_that_a_is_primary();
        b.probe_own(Answer { streaming: true, ..answer(true, 5) });
        let asked = b.a_confirms_down();
        b.see(Observation::PeerDisconnected { member: A, refused: false });
        if named {
            b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
        }
        waits_for_missing(&b.answers_pre_vote(C, &asked, Verdict::ConfirmedDown))
    };
    assert_eq!(waits(false), Some(A));
    assert_eq!(waits(true), None);
}

/// E10: the operator saw how much `failover.lag_max` would have kept, and one refused vote does not end his word.
#[test]
fn a_member_that_the_operator_names_may_lag() {
    let asks_again = |named: bool| {
        let mut b = Member::new(B, false);
        b.reload(|s| s.lag_bytes_max = Some(0x10));
        b.led_by_a();
        let received = Some(Lsn(0x100));
        b.probe_own(Answer { streaming: true, received, replayed: received, ..answer(true, 5) });
        b.a_confirms_down();
        b.see(Observation::PeerDisconnected { member: A, refused: false });
        if named {
            let said = b.see(Observation::OperatorRequested(OperatorRequest::Adopt { member: B }));
            let refused = Box::new(vote_asked(&said).expect("it stands"));
            b.hear(C, Message::VoteRefused(refused, Refusal::LogStalled));
            b.pass(Deadline::CandidacyEnds);
        }
        b.now = b.now.plus_nanos(10 * SECOND);
        b.flushed().iter().any(|d| matches!(d, Decision::PreVoteAsked { .. }))
    };
    assert_eq!((asks_again(false), asks_again(true)), (false, true));
}

/// Whoever ended a pause takes another with the same number for that one.
#[test]
fn the_next_pause_has_a_number_of_its_own() {
    let (a, pause) = paused();
    assert_eq!(a.view.next_pause_number(0), pause.number + 1);
}

/// A daemon knows a second after its start what a PostgreSQL holds that does not run.
#[test]
fn a_daemon_that_just_started_counts_as_missing_until_it_has_checked() {
    let waits = |silent_ms: u64, electable| {
        let mut b = Member::new(B, false);
        b.learn_that_a_is_primary();
        b.probe_own(Answer { streaming: true, ..answer(true, 5) });
        let asked = b.a_confirms_down();
        b.answers_pre_vote(A, &asked, Verdict::ConfirmedDown);
        let number = asked.iter().find_map(|d| match d {
            Decision::PreVoteAsked { number, .. } => Some(*number),
            _ => None,
        });
        let response = PreVoteResponse {
            nonce: process(B).nonce,
            number: number.expect("it asks the others"),
            about: Term(1),
            verdict: Verdict::ConfirmedDown,
            promise: None,
            able: Err(Refusal::SilentAfterRestart { left: Nanos::from_millis(silent_ms) }),
            term_seen: Term(1),
            position: None,
            electable: Err(electable),
            priority: 100,
            roster_number: 1,
        };
        waits_for_missing(&b.hear(C, Message::PreVoteAnswered(Box::new(response))))
    };
    // Of a silence of five seconds.
    assert_eq!(waits(4_001, Unelectable::PostgresDown), Some(C));
    assert_eq!(waits(4_000, Unelectable::PostgresDown), None);
    assert_eq!(waits(4_001, Unelectable::PriorityZero), None, "it runs");
}

/// A start takes as long as crash recovery does; the report of its end may be lost.
#[test]
fn a_start_of_which_nothing_is_heard_is_ordered_again_after_a_quarter_of_an_hour() {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(answer(true, 5));
    b.see(Observation::PostmasterGone { sealed: true });
    b.see(Observation::PostgresLeft { clean_shutdown: false, end: Some(Lsn(0x300)) });
    let mut started = |after_s: u64| {
        b.now = b.now.plus_nanos(after_s * SECOND);
        b.flushed().iter().any(|d| matches!(d, Decision::StartOrdered { .. }))
    };
    assert!(started(3));
    assert!(!started(890));
    assert!(started(20));
}
