//! The checks of the operator's commands, the advice, and the ranking, on the view of one member.

use crate::member_support::quorum::{Host, healthy, streaming};
use crate::member_support::{A, B, C, Member, announcement, lineage};
use pgfo_events::{Lsn, NoSwitchover, Observation, OperatorRequest, SyncObstacle, Verdict};
use pgfo_operator::{
    Action, Adoption, Answers, Blocker, Checked, Facts, NoChange, NoRejoin, PlannedWork, Problem, Purpose,
    Query, Refusal, Remedy, check, diagnose, forecast, successors,
};

/// Returns a standby of `A`, which works.
fn standby() -> Member {
    let mut b = Member::new(B, false);
    b.led_by_a();
    b.probe_own(streaming(0x200));
    b
}

fn checked(member: &Member, action: &Action) -> Result<Checked, Refusal> {
    check(&member.view, &Facts::default(), &Answers::default(), action)
}

fn lose(member: &mut Member, lost: pgfo_events::MemberId) {
    member.see(Observation::PeerDisconnected { member: lost, refused: false });
}

#[test]
fn a_working_primary_is_not_replaced_by_an_adoption() {
    let b = standby();
    assert_eq!(checked(&b, &Action::Adopt(Adoption::of(A))), Ok(Checked::Done));
    assert_eq!(
        checked(&b, &Action::Adopt(Adoption::of(B))),
        Err(Refusal::PrimaryLives { primary: A, named: B })
    );
    let forced = Adoption { replaces_history: true, ..Adoption::of(C) };
    assert_eq!(checked(&b, &Action::Adopt(forced)), Err(Refusal::NotLocal(C)));
}

#[test]
fn a_rejoin_needs_a_reachable_standby() {
    let mut b = standby();
    let rejoin = |member| Action::Rejoin { member, rebuild: false };
    assert_eq!(checked(&b, &rejoin(C)), Ok(Checked::Rejoin(vec![C])));
    assert_eq!(checked(&b, &rejoin(A)), Err(Refusal::NoRejoin(A, NoRejoin::IsPrimary)));
    lose(&mut b, C);
    assert_eq!(checked(&b, &rejoin(C)), Err(Refusal::NoRejoin(C, NoRejoin::Unreachable)));
}

#[test]
fn a_switchover_needs_a_standby_that_can_take_over() {
    let mut b = standby();
    assert_eq!(checked(&b, &Action::SwitchOver(Some(B))), Ok(Checked::SwitchOver(B)));
    assert_eq!(
        checked(&b, &Action::SwitchOver(Some(A))),
        Err(Refusal::NoSwitchover(NoSwitchover::IsPrimary))
    );
    lose(&mut b, C);
    assert_eq!(checked(&b, &Action::SwitchOver(None)), Ok(Checked::SwitchOver(B)));
    assert_eq!(Remedy::run(&b.view, &Facts::default(), Action::SwitchOver(Some(C))).command(), None);
    assert_eq!(checked(&Member::new(B, false), &Action::SwitchOver(None)), Err(Refusal::NoPrimaryToSwitch));
}

#[test]
fn a_removal_needs_the_primary_and_a_quorum_of_the_remaining_voters() {
    let mut b = standby();
    assert_eq!(checked(&b, &Action::Remove(A)), Err(Refusal::NoChange(NoChange::IsPrimary(A))));
    lose(&mut b, C);
    assert_eq!(checked(&b, &Action::Remove(C)), Ok(Checked::Remove(C)));
    let no_quorum = NoChange::NoQuorum { voters: 2, reachable: 1 };
    assert_eq!(checked(&b, &Action::Remove(B)), Err(Refusal::NoChange(no_quorum)));
    lose(&mut b, A);
    assert_eq!(checked(&b, &Action::Remove(C)), Err(Refusal::NoChange(NoChange::NoPrimary)));
}

#[test]
fn with_quorum_commit_an_adoption_needs_a_proof_or_consent() {
    let mut b = Host::standby(false, healthy());
    lose(&mut b, A);
    (b.verdict, b.electable) = (Verdict::Unreachable, Ok(()));
    b.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    b.a_is_silent();
    let plain = Action::Adopt(Adoption::of(B));
    assert_eq!(checked(&b, &plain), Ok(Checked::Need(Query::Provable(B))));
    let answered = |is_provable| {
        check(
            &b.view,
            &Facts::default(),
            &Answers { is_provable: Some(is_provable), ..Answers::default() },
            &plain,
        )
    };
    assert_eq!(answered(true), Ok(Checked::Request(vec![OperatorRequest::Adopt { member: B }])));
    assert_eq!(answered(false), Err(Refusal::Unprovable(B)));

    // The position of C proves nothing if its data may have gone back.
    b.hear_again(C, |heartbeat| heartbeat.extensions.sync.obstacle = Some(SyncObstacle::MayHaveGoneBack));
    let facts = Facts::default();
    let diagnosis = diagnose(&b.view, &facts).remove(0);
    assert_eq!(diagnosis.problem, Problem::MemberNeeded(vec![A, C]));
    let advice = diagnosis.remedy.command().unwrap();
    assert!(matches!(advice.action, Action::Adopt(Adoption { accepts_data_loss: true, .. })), "{advice:?}");
    assert!(advice.can_discard_commits && matches!(checked(&b, &advice.action), Ok(Checked::Request(_))));
}

#[test]
fn the_forecast_needs_a_quorum_without_the_primary() {
    let mut b = standby();
    lose(&mut b, C);
    assert_eq!(forecast(&b.view, &Facts::default(), &PlannedWork::default()), Err(Blocker::NoQuorum(1)));
    let work = PlannedWork { daemons: vec![C], ..PlannedWork::default() };
    assert_eq!(forecast(&b.view, &Facts::default(), &work), Ok(B));
}

#[test]
fn a_takeover_prefers_the_archive_and_then_the_position_to_the_priority() {
    let mut a = Member::of_four(A);
    let d = pgfo_events::MemberId(3);
    a.learn_that_a_is_primary();
    a.priority = 200;
    a.hear_heartbeat(C, Some(announcement(1, A, lineage(1, 1))), 1);
    a.hear_of_postgres(d, |postgres| postgres.received = Some(Lsn(0x300)));
    let ranked = |facts: &Facts, purpose| successors(&a.view, facts, purpose, [B, C, d]);
    assert_eq!(ranked(&Facts::default(), Purpose::Switchover), [C, B, d]);
    let lagging = Facts { lags: [(B, 0), (C, 9), (d, 0)].into(), ..Facts::default() };
    assert_eq!(ranked(&lagging, Purpose::Switchover), [B, d, C]);
    assert_eq!(ranked(&Facts::default(), Purpose::Takeover), [d, C, B]);
    assert_eq!(ranked(&Facts { archive_readers: vec![B], ..Facts::default() }, Purpose::Takeover), [B, d, C]);
}

#[test]
fn a_takeover_passes_over_a_passive_standby_whose_promotion_would_fail() {
    let mut a = Member::new(A, false);
    a.electable = Err(pgfo_events::Unelectable::Passive);
    a.learn_that_a_is_primary();
    assert_eq!(successors(&a.view, &Facts::default(), Purpose::Takeover, [B, C]), [B, C]);
    let facts = Facts { unpromotable: vec![B], ..Facts::default() };
    assert_eq!(successors(&a.view, &facts, Purpose::Takeover, [B, C]), [C, B]);
}

#[test]
fn a_member_without_a_quorum_names_itself_as_the_survivor() {
    let mut b = Host::standby(false, healthy());
    lose(&mut b, A);
    lose(&mut b, C);
    assert_eq!(diagnose(&b.view, &Facts::default())[0].remedy.command(), None, "the primary still answers");
    b.a_is_silent();
    let diagnosis = diagnose(&b.view, &Facts::default()).remove(0);
    assert_eq!((&diagnosis.problem, &diagnosis.remedy.bring_back), (&Problem::OutOfTouch, &vec![A, C]));
    let advice = diagnosis.remedy.command().unwrap();
    let forced = Adoption { are_others_gone: true, accepts_data_loss: true, ..Adoption::of(B) };
    assert_eq!((advice.on, &advice.action, advice.can_discard_commits), (B, &Action::Adopt(forced), true));
}
