//! The records of an earlier release leave the state that it had, although today's rules would read them differently. Each case
//! names the last core revision that needs the correction.

use crate::member_support::quorum::{Folds as _, restart};
use crate::member_support::*;
use pgfo_core::{MemberView, Revision, Transition, Trust};
use pgfo_events::{
    Answer, DataChange, Decision, FenceReason, Message, Observation, ProbeKind, ProbeReport, Term, Timeline,
};

/// Returns what `ask` finds after `steps`, in a log of the revision `last` and in one of the next revision.
fn around<T>(
    last: u32,
    member: &Member,
    steps: impl Fn(&mut MemberView),
    ask: impl Fn(&MemberView) -> T,
) -> [T; 2] {
    [last, last + 1].map(|revision| {
        let mut view = MemberView { revision: Revision::new(revision), ..member.view.clone() };
        steps(&mut view);
        ask(&view)
    })
}

fn answers(view: &mut MemberView, answer: Answer) {
    let (report, took) = (ProbeReport::Answered(answer), Default::default());
    view.observes(Observation::ProbeCompleted {
        target: view.me(),
        kind: ProbeKind::Heartbeat,
        report,
        took,
        stalled: took,
    });
}

fn has_strayed(view: &MemberView) -> bool {
    view.origin().departure().is_unelected
}

#[test]
fn a_later_winner_ends_the_tenure_if_no_fence_follows() {
    let learns = |term| {
        move |view: &mut MemberView| {
            view.decides(Decision::AnnouncementAdopted(announcement(term, B, lineage(term, 2))))
        }
    };
    let has_tenure = |view: &MemberView| view.leadership.tenure.is_some();
    let after_restart = |view: &mut MemberView| {
        view.observes(restart(view, true));
        learns(2)(view);
    };
    assert_eq!(around(17, &leads(), after_restart, has_tenure), [false, true]);
    let forced = |view: &mut MemberView| {
        view.observes(Observation::PostmasterGone { sealed: true });
        learns(1_000_001)(view);
    };
    assert_eq!(around(15, &leads(), forced, has_tenure), [false, true]);
    assert_eq!(
        around(17, &leads(), learns(2), has_tenure),
        [true, true],
        "a writable instance was always fenced"
    );
}

#[test]
fn an_order_to_promote_ends_no_doubt() {
    let mut member = leads();
    member.view.data.state.apply(Transition::Doubted { now: member.now });
    let mut view = MemberView { revision: Revision::new(17), ..member.view };
    view.decides(Decision::PromotionOrdered { term: Term(2) });
    assert_eq!((view.trust(), view.promotion_ordered()), (Trust::MayHaveGoneBack, Some(Term(2))));
}

#[test]
fn another_timeline_stays_replaced_data_in_a_log_that_has_lost_records() {
    let steps = |view: &mut MemberView| {
        view.membership.forgetful = true;
        view.observes(Observation::PostmasterGone { sealed: false });
        answers(view, Answer { timeline: Some(Timeline(2)), ..answer(false, 6) });
    };
    assert_eq!(around(17, &leads(), steps, |view| view.adoption.changed), [Some(DataChange::Timeline), None]);
}

#[test]
fn an_instance_that_was_fenced_without_a_lease_stays_diverged() {
    let fence = || Decision::FenceOrdered { term: Term(1), why: FenceReason::NoLease };
    let winner = || Decision::AnnouncementAdopted(announcement(2, B, lineage(2, 2)));
    let interrupted = |view: &mut MemberView| {
        view.decides(winner());
        view.observes(Observation::PostmasterGone { sealed: true });
        view.decides(fence());
    };
    assert_eq!(around(17, &leads(), interrupted, has_strayed), [true, false]);
    let released = |view: &mut MemberView| {
        view.decides(Decision::LeaseReleased { term: Term(1), last_number: u64::MAX });
        view.decides(winner());
        view.decides(fence());
    };
    assert_eq!(around(18, &leads(), released, has_strayed), [true, false]);
}

#[test]
fn a_release_from_another_boot_has_ended_the_promise() {
    let mut voter = Member::new(B, false);
    voter.led_by_a();
    let steps = |view: &mut MemberView| {
        let (ask, until) = (ask(A, 1, 9, 1), view.after(view.settings.lease_duration));
        view.decides(Decision::LeaseGranted { to: A, ask, until, first: false });
        let mut rebooted = process(A);
        rebooted.boot_id.0 += 1;
        view.observes(Observation::PeerConnected { member: A, process: rebooted });
        let message = Message::LeaseReleased { term: Term(1), last_number: 9 };
        view.observes(Observation::MessageReceived { from: A, sent_by: Default::default(), message });
    };
    assert_eq!(around(5, &voter, steps, |view| view.voting.promise.is_some()), [false, true]);
}
