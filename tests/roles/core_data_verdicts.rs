//! What the verdict on a member's data changes in an election, a switchover and a command (E22, G8, R8).

use crate::core_switchover::{ask, primary, refused};
use crate::member_support::quorum::streaming;
use crate::member_support::{A, B, C, Member, SECOND};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::{
    Capabilities, DataVerdict, Deadline, Decision, LogFound, Lsn, MemberId, Message, NoElection,
    NoSwitchover, Observation, OperatorRequest, Term, Unelectable, Verdict, WentOn, for_peer,
};
use pgfo_operator::{
    Action, Adoption, Answers, Facts, PlannedWork, Purpose, Refusal, Remedy, check, forecast, successors,
};

const DIFFERS: Observation = Observation::DataCompared { verdict: DataVerdict::Differs };

pub(crate) fn hear_verdict(member: &mut Member, from: MemberId, verdict: DataVerdict) {
    member.hear_again(from, |heartbeat| heartbeat.extensions.data_verdict = verdict);
}

fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.electable = Ok(());
    b.led_by_a();
    b.probe_own(streaming(0x200));
    b
}

#[test]
fn the_verdict_is_sent_at_once_and_survives_a_restart() {
    let mut b = standby();
    let is_sent = |d: &Decision| matches!(d, Decision::HeartbeatSent(it) if it.extensions.data_verdict == DataVerdict::Differs);
    assert!(b.see(DIFFERS).iter().any(is_sent));
    b.start(LogFound::Intact);
    let stored: MemberView = serde_json::from_str(&serde_json::to_string(&b.view).unwrap()).unwrap();
    assert_eq!(stored.data_verdict(B), DataVerdict::Differs);
}

#[test]
fn a_differing_member_waits_for_a_sound_one_for_a_bounded_time() {
    let mut b = standby();
    b.see(DIFFERS);
    b.hear_again(A, |heartbeat| heartbeat.electable = Err(Unelectable::Primary));
    let asked = b.a_confirms_down();
    b.answers_pre_vote(A, &asked, Verdict::ConfirmedDown);
    // Only the heartbeat of `C` shows that it is electable.
    b.now = b.now.plus_nanos(SECOND);
    let waits = Decision::ElectionAbandoned { term: None, why: NoElection::SoundMemberAwaited { member: C } };
    assert_eq!(b.see(Observation::DeadlinePassed(Deadline::PreVoteEnds)), [waits]);

    b.now = b.now.plus_nanos(7 * SECOND);
    let asked = b.pass(Deadline::ElectionDue);
    b.answers_pre_vote(A, &asked, Verdict::ConfirmedDown);
    b.now = b.now.plus_nanos(SECOND);
    hear_verdict(&mut b, C, DataVerdict::Unrefuted);
    let said = b.see(Observation::DeadlinePassed(Deadline::PreVoteEnds));
    assert!(matches!(said[..], [Decision::ElectionPlanned { .. }, ..]), "{said:?}");
}

#[test]
fn a_candidate_yields_to_better_data_despite_its_wal_and_priority() {
    for (own, theirs, yields) in [
        (DataVerdict::Unchecked, DataVerdict::Unrefuted, true),
        (DataVerdict::Differs, DataVerdict::Unchecked, true),
        (DataVerdict::Differs, DataVerdict::Differs, false),
    ] {
        let mut b = standby();
        b.see(Observation::DataCompared { verdict: own });
        hear_verdict(&mut b, C, theirs);
        let term = b.run_for_election();
        let said = [b.frozen(term, 0x300), b.reports(C, term, 0x200, Ok(()), 1)].concat();
        assert_eq!(
            said.iter().any(|d| matches!(d, Decision::CandidacyYielded { to: C, .. })),
            yields,
            "{said:?}"
        );
    }
}

#[test]
fn a_switchover_to_differing_data_needs_consent() {
    let mut a = primary();
    hear_verdict(&mut a, B, DataVerdict::Differs);
    assert_eq!(refused(&ask(&mut a, Some(B))), Some(NoSwitchover::DataDiffers { member: B }));
    assert_eq!(a.view.successor_for(None), Ok(C));
    hear_verdict(&mut a, C, DataVerdict::Differs);
    assert_eq!(refused(&ask(&mut a, None)), Some(NoSwitchover::DataDiffers { member: B }));

    a.see(Observation::OperatorRequested(OperatorRequest::SwitchOverWithDifference {
        to: Some(B),
        drain: Nanos(0),
    }));
    let said = a.see(Observation::SwitchoverPrepared);
    assert!(matches!(said[..], [Decision::SwitchoverConfirmed(it)] if it.to == B), "{said:?}");
}

#[test]
fn a_difference_that_is_found_during_the_drain_ends_the_switchover() {
    let mut a = primary();
    hear_verdict(&mut a, B, DataVerdict::Unchecked);
    assert_eq!(refused(&ask(&mut a, Some(B))), None);
    hear_verdict(&mut a, B, DataVerdict::Differs);
    let why = WentOn::Forbidden(NoSwitchover::DataDiffers { member: B });
    assert_eq!(a.see(Observation::SwitchoverPrepared), [Decision::SwitchoverGivenUp { term: Term(1), why }]);
}

#[test]
fn an_earlier_release_gets_a_refusal_that_it_knows() {
    let refusal = Message::SwitchoverRefused(NoSwitchover::DataDiffers { member: B });
    let sent = for_peer(refusal, Capabilities::BASELINE);
    assert_eq!(sent, Message::SwitchoverRefused(NoSwitchover::NoOtherStandby));
}

#[test]
fn an_earlier_release_gets_no_verdict() {
    let (decisions, earlier) = (standby().see(DIFFERS), Capabilities::BASELINE);
    let verdict_for = |to| {
        decisions.iter().find_map(|decision| {
            let Decision::HeartbeatSent(sent) = decision else { return None };
            let Message::Heartbeat(sent) = for_peer(Message::Heartbeat(sent.clone()), to) else {
                return None;
            };
            Some(sent.extensions.data_verdict)
        })
    };
    assert_eq!(verdict_for(Capabilities::CURRENT), Some(DataVerdict::Differs));
    assert_eq!(verdict_for(earlier), Some(DataVerdict::Unrefuted));
}

#[test]
fn every_ranking_puts_differing_data_last() {
    let (mut b, facts) = (standby(), Facts::default());
    b.see(DIFFERS);
    b.hear_again(C, |heartbeat| heartbeat.postgres.iter_mut().for_each(|it| it.received = Some(Lsn(0x200))));
    for purpose in [Purpose::Failover, Purpose::Switchover, Purpose::Takeover] {
        assert_eq!(successors(&b.view, &facts, purpose, [B, C]), [C, B], "{purpose:?}");
    }
    assert_eq!(forecast(&b.view, &facts, &PlannedWork::default()), Ok(C));
}

#[test]
fn an_adoption_of_differing_data_needs_consent() {
    let (mut b, facts) = (standby(), Facts::default());
    b.see(DIFFERS);
    b.a_confirms_down();
    let plain = Action::Adopt(Adoption::of(B));
    assert_eq!(check(&b.view, &facts, &Answers::default(), &plain), Err(Refusal::DataDiffers(B)));
    let advised = Remedy::run(&b.view, &facts, plain).command().map(|it| it.action.clone());
    assert_eq!(advised, Some(Action::Adopt(Adoption { accepts_difference: true, ..Adoption::of(B) })));
}

#[test]
fn a_rejoin_from_differing_data_is_advised_only_with_a_rebuild() {
    let (mut b, facts) = (standby(), Facts::default());
    hear_verdict(&mut b, A, DataVerdict::Differs);
    let rewind = Action::Rejoin { member: B, rebuild: false };
    assert_eq!(
        check(&b.view, &facts, &Answers::default(), &rewind),
        Err(Refusal::PrimaryDiffers { primary: A, member: B })
    );
    let advised = Remedy::run(&b.view, &facts, rewind).command().map(|it| it.action.clone());
    assert_eq!(advised, Some(Action::Rejoin { member: B, rebuild: true }));
}
