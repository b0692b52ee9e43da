//! Who can't give over, and who is still to take over: one condition at a time (G1, G4, G5).

use crate::member_support;

use crate::core_candidate::streaming;
use crate::core_departures::{fences, guard_says, stops};
use crate::core_switchover::{ask, primary, refused};
use member_support::{
    A, B, C, Member, SECOND, announcement, answer, fence_is_over, lineage, process, vote_asked,
};
use pgfo_core::Nanos;
use pgfo_events::{
    Answer, Decision, FenceReason, GuardReport, LogFound, MemberId, Message, NoSwitchover, Observation,
    PostgresIdentity, Switchover, SwitchoverFailure, Term,
};

fn begun(to: MemberId) -> Message {
    Message::SwitchoverBegun(Switchover { term: Term(1), to, length_max: Nanos(60 * SECOND) })
}

/// `B`, a standby of `A`, which gives over to that one.
fn below_a(to: MemberId) -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.hear(A, begun(to));
    b
}

#[test]
fn a_member_that_can_not_switch_over_says_why() {
    let refusal = |happens: fn(&mut Member)| {
        let mut a = primary();
        happens(&mut a);
        refused(&ask(&mut a, Some(B)))
    };
    assert_eq!(refusal(|_| {}), None);
    assert_eq!(refusal(|a| drop(a.probe_own(answer(true, 5)))), Some(NoSwitchover::NotPrimary));
    let elsewhere = |a: &mut Member| {
        let identity = PostgresIdentity::Elsewhere { directory: "/else".to_owned() };
        a.see(Observation::PostgresIdentified { postmaster_started: 5, identity });
    };
    assert_eq!(refusal(elsewhere), Some(NoSwitchover::NotPrimary), "another one would be stopped");
    let fenced = |a: &mut Member| drop(guard_says(a, GuardReport::FenceBegun { lease_over: false }));
    assert_eq!(refusal(fenced), Some(NoSwitchover::Ending));
    let ends = |a: &mut Member| {
        let pause = stops(a);
        a.hear(B, Message::PauseAgreed(pause));
        assert!(guard_says(a, GuardReport::StoodDown).contains(&Decision::StopAllowed));
    };
    assert_eq!(refusal(ends), Some(NoSwitchover::Ending));
}

/// It was stopped, as the process before had decided, and the successor is about to lead.
#[test]
fn an_old_primary_that_is_back_as_a_standby_has_switched_over() {
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    a.start(LogFound::Intact);
    let said = a.probe_own(answer(true, 9));
    assert!(!said.iter().any(|d| matches!(d, Decision::SwitchoverGivenUp { .. })), "{said:?}");
}

/// G5: what hung was fenced meanwhile, and runs again as a standby.
#[test]
fn a_stop_that_is_said_to_hang_too_late_fences_nothing() {
    let mut a = primary();
    ask(&mut a, Some(B));
    a.see(Observation::SwitchoverPrepared);
    a.see(Observation::PostmasterGone { sealed: true });
    a.see(fence_is_over(true));
    assert_eq!(a.view.leadership.tenure, None);
    let hangs = SwitchoverFailure::Hangs { why: "an archiver".to_owned() };
    assert!(!fences(&a.see(Observation::SwitchoverFailed(hangs))));
}

/// `pgfo status` tells why it was fenced.
#[test]
fn a_successor_that_dies_has_not_switched_over() {
    let mut b = below_a(B);
    let term = b.run_for_election();
    b.frozen(term, 0x200);
    let asked = vote_asked(&b.c_reports(term, 0x200)).expect("it asks for votes");
    b.hear(C, Message::VoteGranted(asked));
    assert_eq!((b.view.leadership.tenure, b.view.successor()), (Some(term), Some(B)));
    let said = b.see(Observation::PostmasterGone { sealed: true });
    let why = FenceReason::PostmasterGone;
    assert!(said.contains(&Decision::FenceOrdered { term, why }), "{said:?}");
}

/// G4: whom the successor gave way to need not wait for it.
#[test]
fn a_member_that_is_asked_to_run_for_election_does_not_wait_for_the_successor() {
    let waits = |yields: bool| {
        let mut b = below_a(C);
        if yields {
            b.hear(C, Message::CandidacyYielded { term: Term(2) });
        }
        let said = b.plan();
        let at = said.iter().find_map(|d| match d {
            Decision::ElectionPlanned { at, .. } => Some(at.nanos_since(b.now)),
            _ => None,
        });
        at.expect("it plans to stand") >= b.settings.retry_interval.0
    };
    assert!(waits(false) && !waits(true));
}

/// A switchover is bounded by the boot-time clock, which begins anew.
#[test]
fn a_successor_whose_host_boots_is_one_no_more() {
    let mut b = below_a(B);
    b.reboot();
    assert_eq!(b.view.successor(), None);
}

/// Only the primary knows whether it still gives over.
#[test]
fn a_standby_notifies_no_member_of_a_switchover() {
    let mut b = below_a(C);
    let said = b.see(Observation::PeerConnected { member: C, process: process(C) });
    assert_eq!(b.view.successor(), Some(C));
    assert!(!said.iter().any(|d| matches!(d, Decision::SwitchoverNoticeSent { .. })), "{said:?}");
}

/// E9: it went over to a line of its own, so it was promoted anew: nothing is left of what it had begun.
#[test]
fn a_primary_that_was_promoted_again_switches_over_no_more() {
    let successor = |line| {
        let mut b = below_a(C);
        b.hear(A, Message::PrimaryAnnounced(announcement(2, A, line)));
        b.view.successor()
    };
    assert_eq!(successor(lineage(1, 1)), Some(C));
    assert_eq!(successor(lineage(2, 2)), None);
}

/// `pgfo switchover` without a name, asked beside a standby.
#[test]
fn a_standby_ranks_itself_by_its_own_priority() {
    let best = |priority: u32| {
        let mut b = Member::new(B, false);
        b.electable = Ok(());
        b.led_by_a();
        b.probe_own(Answer { waits_for_wal: true, ..streaming(1) });
        b.reload(|s| s.priority = priority);
        b.view.successor_for(None)
    };
    assert_eq!((best(150), best(50)), (Ok(B), Ok(C)));
}
