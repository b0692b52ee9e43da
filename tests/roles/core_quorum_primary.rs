//! The steps by which a primary, a standby and a WAL store follow the policy of quorum commit (Q4, Q6, Q7, Q9).

use crate::core_departures::{plans, stops};
use crate::core_membership::{newcomer, proposed, requested_list};
use crate::member_support::quorum::Step::{Checks, Records, Sets};
use crate::member_support::quorum::{
    ALONE, ASYNCHRONOUS, AVAILABLE, Host, STRICT, any, at, healthy, keeper, senders, state, steps, store,
    streaming, sync_decisions, version,
};
use crate::member_support::{A, B, C, Member, SECOND, announcement, answer, lineage};
use pgfo_core::Nanos;
use pgfo_events::SyncRule::{Blocked, Unmanaged};
use pgfo_events::{
    Answer, Decision, FenceReason, Fencing, GuardReport, ListedMember, ListedRoster, LogFound, Lsn, Message,
    Observation, OperatorRequest, PauseId, PostgresIdentity, ProbeReport, RequestId, RequestRefusal, Roster,
    Switchover, SyncDecision, SyncMessage, SyncPolicy, SyncRule, SyncState, SystemId, Term,
};
use std::sync::Arc;

fn both() -> SyncRule {
    any(1, &[B, C])
}

#[test]
fn quorum_commit_is_switched_on_by_recording_the_weakest_state_first() {
    let mut a = Host::configured(AVAILABLE);
    assert_eq!(steps(&a.flushed()), [Records(ALONE), Checks]);
    assert_eq!(a.state(), SyncState { reached: 0, ..state(1, 1, A, ALONE) });
    assert_eq!(steps(&a.performs()), [], "the state is not in force");
    assert_eq!(steps(&a.flushed()), [Records(ALONE)], "the proposal is repeated with each heartbeat");
    assert_eq!(a.state().version, version(1, 1));
    assert_eq!(steps(&a.accepted_by(B)), [Sets(both())]);
    assert_eq!(steps(&a.flushed()), [], "a change is in progress");
    assert_eq!(steps(&a.performs()), [Records(both())]);
    assert_eq!(a.state(), healthy());
    assert_eq!(steps(&a.accepted_by(B)), []);
    assert_eq!(steps(&a.flushed()), [Checks]);
    assert_eq!(steps(&a.flushed()), [], "a check is in progress");
    assert_eq!(a.pending().map(|order| order.number), Some(3));
}

#[test]
fn the_stronger_state_waits_until_enough_standbys_have_the_earlier_commits() {
    let mut a = Host::configured(SyncPolicy { standbys: 2, ..AVAILABLE });
    a.flushed();
    a.performs();
    assert_eq!(steps(&a.accepted_by(B)), [Sets(any(2, &[B, C]))]);
    a.postgres.wal_end = Lsn(0x300);
    assert_eq!(steps(&a.performs()), []);
    a.postgres.senders = senders(&[(B, 0x300), (C, 0x2FF)]);
    assert_eq!(a.beats(), [Checks]);
    a.postgres.wal_end = Lsn(0x400);
    a.postgres.senders = senders(&[(B, 0x300), (C, 0x300)]);
    assert_eq!(a.beats(), [Checks, Records(any(2, &[B, C]))], "later commits have waited for both");
}

#[test]
fn a_standby_that_shares_its_name_does_not_strengthen_a_strict_state() {
    let mut a = Host::primary(STRICT);
    a.postgres.senders.iter_mut().for_each(|sender| sender.is_ambiguous = true);
    assert_eq!(a.beats(), [Checks, Records(ALONE), Sets(both())]);
}

#[test]
fn a_first_strict_state_keeps_the_count_of_the_setting_that_it_finds() {
    let mut a = Host::configured(STRICT);
    a.postgres.setting = any(1, &[B]);
    a.postgres.senders.iter_mut().for_each(|sender| sender.is_ambiguous = true);
    assert!(!a.beats().contains(&Sets(ALONE)));
    assert_eq!((a.state().reached, a.postgres.setting.count()), (1, 1));
}

#[test]
fn a_name_is_removed_from_the_setting_first_and_added_to_the_state_first() {
    let mut a = Host::primary(AVAILABLE);
    let said = a.excludes(C, 60);
    assert_eq!(a.completes(&said), [Sets(any(1, &[B])), Records(any(1, &[B]))]);
    let said = a.excludes(C, 0);
    assert_eq!(steps(&said), [Records(both())]);
    assert_eq!(steps(&a.accepted_by(C)), [Sets(both())]);
    assert_eq!(steps(&a.performs()), []);
}

#[test]
fn the_setting_is_emptied_only_once_the_weaker_state_is_in_force() {
    let mut a = Host::primary(AVAILABLE);
    let said = a.excludes(C, 60);
    a.completes(&said);
    assert_eq!(steps(&a.excludes(B, 60)), [Records(ALONE)]);
    assert_eq!(a.state().reached, 1);
    assert_eq!(steps(&a.accepted_by(C)), [Sets(ALONE)]);
}

#[test]
fn a_change_replaces_a_pending_check_and_a_failed_change_waits_for_the_next_heartbeat() {
    let mut a = Host::primary(AVAILABLE);
    assert_eq!(steps(&a.flushed()), [Checks]);
    assert_eq!(steps(&a.excludes(C, 60)), [Sets(any(1, &[B]))]);
    assert_eq!(steps(&a.ends_order(Err("too many clients"))), []);
    assert_eq!(steps(&a.probe_own(answer(false, 5))), []);
    assert_eq!(steps(&a.flushed()), [Sets(any(1, &[B]))]);
    a.ends_order(Err("too many clients"));
    assert_eq!(steps(&a.excludes(C, 0)), [Sets(both())], "another value is tried at once");
}

#[test]
fn a_failed_first_check_is_not_repeated_at_once() {
    let mut a = Host::configured(AVAILABLE);
    a.flushed();
    assert_eq!(steps(&a.ends_order(Err("too many clients"))), []);
    assert_eq!(steps(&a.flushed()), [Checks]);
}

#[test]
fn a_check_writes_wal_only_while_the_daemon_of_a_synchronous_standby_is_silent() {
    let writes_wal = |a: &mut Host| {
        a.flushed();
        let order = a.pending().unwrap();
        a.performs();
        order.writes_wal
    };
    let mut a = Host::primary(AVAILABLE);
    assert!(!writes_wal(&mut a));
    a.see(Observation::PeerDisconnected { member: C, refused: false });
    assert!(writes_wal(&mut a));
}

#[test]
fn a_primary_that_finds_another_setting_records_that_it_is_alone_and_returns() {
    let mut a = Host::primary(AVAILABLE);
    a.postgres.setting = Unmanaged;
    assert_eq!(a.beats(), [Checks, Records(ALONE), Sets(both()), Records(both())]);
}

#[test]
fn a_pause_begins_only_once_the_primary_is_recorded_as_alone() {
    let is_confirmed = |said: &[Decision]| said.iter().any(|d| matches!(d, Decision::PauseConfirmed { .. }));
    for asks in [plans, stops] {
        let mut a = Host::primary(AVAILABLE);
        let pause = asks(&mut a);
        assert_eq!(a.state().rule, ALONE);
        assert!(!is_confirmed(&a.hear(B, Message::PauseAgreed(pause))));
        let said = a.accepted_by(B);
        assert!(is_confirmed(&said) && steps(&said).is_empty(), "the setting is left as it is");
        assert_eq!(a.beats(), [Checks]);
    }
}

#[test]
fn a_primary_whose_guard_was_ordered_to_stand_down_stays_alone() {
    let mut a = Host::primary(AVAILABLE);
    let pause = stops(&mut a);
    a.accepted_by(B);
    a.hear(B, Message::PauseAgreed(pause));
    a.decides_again(Decision::StopAllowed);
    a.decides_again(Decision::PauseEnded(PauseId { term: Term(2), number: 99, primary: B }));
    assert!(!a.view.is_pausing());
    assert_eq!(a.beats(), [Checks]);
}

#[test]
fn the_previous_voters_are_dropped_only_once_the_new_voters_have_the_state() {
    let settles = |accepts: bool| {
        let mut a = Host::primary(AVAILABLE);
        a.reload(|s| s.fencing = Fencing::Off);
        let mut list = requested_list(&a, |members| members[1].votes = false);
        list.voters_before = vec![A, B, C];
        let roster = Roster { number: 2, ..a.view.membership.roster.clone() };
        a.decides_again(Decision::MembersAdopted(Arc::new(ListedRoster { roster, list })));
        let listed = proposed(&a.flushed()).expect("the change is to be settled");
        a.has_learned(state(1, 9, A, ALONE));
        if accepts {
            [A, B].into_iter().for_each(|voter| drop(a.accepted_by(voter)));
        }
        let said = a.hear(B, Message::MembersAgreed { listed, voted: Term(1) });
        said.iter().any(|d| matches!(d, Decision::MembersCommitted(_)))
    };
    assert!(settles(true) && !settles(false));
}

#[test]
fn a_state_that_is_not_the_primary_alone_allows_no_pause() {
    let is_confirmed = |state: SyncState| {
        let mut a = Host::primary(AVAILABLE);
        let pause = plans(&mut a);
        a.has_learned(state.clone());
        a.decides_again(Decision::QuorumCommit(SyncDecision::Accepted { to: A, version: state.version }));
        // The primary takes no step of its own while its log is stalled.
        a.see(Observation::LogStalled { why: "full".to_owned() });
        a.accepted_by(B);
        a.see(Observation::LogRecovered);
        a.hear(B, Message::PauseAgreed(pause)).iter().any(|d| matches!(d, Decision::PauseConfirmed { .. }))
    };
    assert!(is_confirmed(state(1, 9, A, ALONE)));
    assert!(!is_confirmed(state(1, 9, A, both())) && !is_confirmed(state(2, 9, B, ALONE)));
}

#[test]
fn the_state_stays_weak_throughout_a_pause_and_the_setting_is_verified_again_afterwards() {
    let mut a = Host::primary(AVAILABLE);
    let pause = plans(&mut a);
    a.accepted_by(B);
    a.hear(B, Message::PauseAgreed(pause));
    a.flushed();
    a.performs();
    assert!(a.see(Observation::GuardReported(GuardReport::StoodDown)).contains(&Decision::PauseBegun(pause)));
    assert_eq!(a.beats(), [Checks]);
    a.decides_again(Decision::PauseEnded(pause));
    assert_eq!(a.beats(), [Sets(both()), Records(both())]);
}

#[test]
fn a_new_policy_is_recorded_before_the_setting_follows_it() {
    let two = SyncPolicy { standbys: 2, strict: true, other_location: false, edition: 1 };
    let mut a = Host::primary(AVAILABLE);
    a.reload(|s| s.extensions.sync_policy = two);
    assert_eq!(a.beats(), [Records(both()), Sets(any(2, &[B, C])), Records(any(2, &[B, C]))]);
    assert_eq!((a.state().policy, a.state().reached), (two, 2));
    a.reload(|s| s.extensions.sync_policy = SyncPolicy { edition: 2, ..STRICT });
    assert_eq!(a.beats(), [Records(any(2, &[B, C])), Records(both()), Sets(both())]);
    assert_eq!(a.state().reached, 1);
}

#[test]
fn the_setting_is_returned_to_the_operator_once_the_asynchronous_state_is_in_force() {
    let off = SyncPolicy { edition: 1, ..ASYNCHRONOUS };
    let mut a = Host::primary(AVAILABLE);
    a.reload(|s| s.extensions.sync_policy = off);
    assert_eq!(steps(&a.flushed()), [Records(Unmanaged)]);
    assert_eq!(a.state(), SyncState { policy: off, ..state(1, 3, A, Unmanaged) });
    assert_eq!(steps(&a.flushed()), [Records(Unmanaged)]);
    assert_eq!(a.state().version, version(1, 3));
    assert_eq!(steps(&a.accepted_by(B)), [Sets(Unmanaged)]);
    a.performs();
    assert_eq!(a.beats(), [], "nothing runs in asynchronous mode");
}

#[test]
fn a_primary_replaces_the_state_of_an_earlier_term() {
    let after = |policy, known: SyncState| {
        let mut a = Host::configured(policy);
        a.has_learned(known);
        (steps(&a.flushed()).first().cloned(), a.state())
    };
    let own = SyncState { floor: Some(at(1)), lossless_since: Term(0), ..state(0, 4, A, both()) };
    assert_eq!(
        after(AVAILABLE, own.clone()),
        (Some(Records(both())), SyncState { version: version(1, 5), ..own.clone() })
    );
    let replaced = SyncState { reached: 1, ..state(1, 5, A, ALONE) };
    assert_eq!(
        after(AVAILABLE, SyncState { primary: B, reached: 2, ..own }),
        (Some(Records(ALONE)), replaced)
    );
    assert_eq!(after(AVAILABLE, state(0, 4, A, Unmanaged)).1, state(1, 5, A, ALONE));
    assert_eq!(
        after(ASYNCHRONOUS, state(0, 4, A, Unmanaged)),
        (Some(Records(Unmanaged)), state(1, 5, A, Unmanaged))
    );
    assert_eq!(after(ASYNCHRONOUS, state(0, 4, B, both())).1, state(1, 5, A, Unmanaged));
    assert_eq!(after(ASYNCHRONOUS, state(0, 4, B, Unmanaged)).0, Some(Sets(Unmanaged)));
    assert_eq!(after(AVAILABLE, state(0, 4, B, Unmanaged)).1, state(1, 5, A, ALONE));
    assert_eq!(after(AVAILABLE, state(2, 4, B, both())).0, None, "another member has won since");
}

/// Puts a changed list of members in force.
fn lists(member: &mut Member, change: impl FnOnce(&mut Vec<ListedMember>)) {
    let list = requested_list(member, change);
    let mut roster = Roster { number: 2, ..member.view.membership.roster.clone() };
    roster.incarnations.resize(list.members.len(), None);
    roster.vote_floor.resize(list.members.len(), Term(0));
    member.decides_again(Decision::MembersAdopted(Arc::new(ListedRoster { roster, list })));
}

/// Returns whether `A` switches quorum commit on, when its own file has this edition.
fn switches_on(edition: u32, happens: impl FnOnce(&mut Host)) -> bool {
    let mut a = Host::configured(AVAILABLE);
    a.reload(|s| s.extensions.sync_policy.edition = edition);
    happens(&mut a);
    let taken = steps(&a.flushed());
    assert_eq!(taken.is_empty(), a.view.sync_state().is_none());
    !taken.is_empty()
}

fn differs(a: &mut Host) {
    a.hear_again(C, |h| h.extensions.sync.policy = STRICT);
}

fn is_away(a: &mut Host) {
    a.see(Observation::PeerDisconnected { member: C, refused: false });
}

#[test]
fn a_policy_from_the_files_needs_every_data_member_and_a_command_overrides_them() {
    assert!(switches_on(0, |_| {}) && !switches_on(0, differs) && switches_on(1, differs));
    assert!(switches_on(0, |a| {
        differs(a);
        a.reload(|s| s.members[2].witness = true);
    }));
    assert!(
        switches_on(0, |a| lists(a, |members| members.push(newcomer(4)))),
        "a member that has not joined"
    );
    let mut a = Host::primary(SyncPolicy { edition: 2, ..AVAILABLE });
    a.reload(|s| s.extensions.sync_policy = SyncPolicy { edition: 1, ..STRICT });
    a.hears_peers(STRICT);
    assert_eq!(a.beats(), [Checks], "files that have missed the last command change nothing");
}

#[test]
fn quorum_commit_is_switched_on_only_if_every_voter_is_known_to_support_it() {
    assert!(!switches_on(1, is_away));
    assert!(switches_on(1, |a| {
        is_away(a);
        a.reload(|s| s.members[2].votes = false);
    }));
    assert!(
        switches_on(1, |a| {
            is_away(a);
            let mut list = requested_list(a, |members| members[2].removed = true);
            list.voters_before = vec![A, B, C];
            let roster = a.view.membership.roster.clone();
            a.decides_again(Decision::MembersAdopted(Arc::new(ListedRoster { roster, list })));
        }),
        "no quorum consists of removed members"
    );
    let mut a = Host::primary(AVAILABLE);
    is_away(&mut a);
    a.reload(|s| s.extensions.sync_policy = SyncPolicy { edition: 1, ..STRICT });
    a.beats();
    assert!(a.state().policy.strict, "a mode that is in force can be changed without that member");
}

#[test]
fn a_primary_whose_data_or_role_is_in_question_takes_no_step() {
    let step_after = |happens: fn(&mut Host)| {
        let mut a = Host::primary(AVAILABLE);
        happens(&mut a);
        steps(&a.flushed())
    };
    assert_eq!(step_after(|_| {}), [Checks]);
    let obstacles: [fn(&mut Host); 7] = [
        |a| a.decides_again(Decision::FenceOrdered { term: Term(1), why: FenceReason::LeaseExpired }),
        |a| drop(a.see(Observation::LogStalled { why: "full".to_owned() })),
        |a| a.decides_again(Decision::AnnouncementAdopted(announcement(2, B, lineage(2, 2)))),
        |a| drop(a.reload(|s| s.members[0].witness = true)),
        |a| {
            a.decides_again(Decision::SwitchoverConfirmed(Switchover {
                term: Term(1),
                to: B,
                length_max: Nanos(SECOND),
            }))
        },
        |a| drop(a.probe_own(answer(true, 6))),
        |a| {
            let pause = plans(a);
            a.accepted_by(B);
            a.hear(B, Message::PauseAgreed(pause));
            a.probe_own(Answer { system_id: SystemId(8), ..answer(false, 6) });
        },
    ];
    for (number, obstacle) in obstacles.into_iter().enumerate() {
        assert_eq!(step_after(obstacle), [], "{number}");
    }
}

#[test]
fn planned_work_is_refused_only_if_strict_commits_would_wait_for_the_member() {
    let asks = |host: &mut Host, member, seconds| {
        let command = OperatorRequest::ExcludeFromSync { member, lasts: Nanos(seconds * SECOND) };
        let said = host.see(Observation::RequestSubmitted { id: RequestId(4), command });
        let is_excluded = sync_decisions(&said).iter().any(|d| matches!(d, SyncDecision::Excluded { .. }));
        let answer = said.iter().find_map(|d| {
            if let Decision::RequestAnswered { answer, .. } = d { Some(*answer) } else { None }
        });
        answer.unwrap().map(|()| is_excluded)
    };
    let mut a = Host::primary(STRICT);
    assert_eq!(asks(&mut a, C, 60), Ok(true));
    assert_eq!(asks(&mut a, B, 60), Err(RequestRefusal::NeededForCommits { member: B }));
    assert_eq!((asks(&mut a, C, 60), asks(&mut a, B, 0)), (Ok(true), Ok(true)));
    assert_eq!(asks(&mut Host::configured(ASYNCHRONOUS), B, 60), Ok(false));
    a.decides_again(Decision::LeaseReleased { term: Term(1), last_number: 99 });
    assert_eq!(asks(&mut a, C, 60), Err(RequestRefusal::NotPrimary));
}

// ---- standbys ----

#[test]
fn a_standby_keeps_the_blocking_setting_exactly_while_quorum_commit_is_on() {
    let mut b = Host::asynchronous_standby(false);
    b.reload(|s| s.extensions.sync_policy = AVAILABLE);
    assert_eq!(b.beats(), [], "a setting that pgfo never managed is the operator's");
    let said = b.learns(healthy());
    assert_eq!(b.completes(&said), [Sets(Blocked)]);
    assert_eq!(b.beats(), [Checks]);
    b.postgres.setting = ALONE;
    assert_eq!(b.beats(), [Checks, Sets(Blocked)]);
    let said = b.learns(state(1, 3, A, Unmanaged));
    assert_eq!(b.completes(&said), [Sets(Unmanaged)]);
    assert_eq!(b.beats(), []);
}

#[test]
fn a_removed_standby_gets_the_operators_setting_back() {
    let mut b = Host::standby(false, healthy());
    lists(&mut b, |members| members[1].removed = true);
    assert_eq!(b.beats(), [Sets(Unmanaged)]);
}

#[test]
fn only_records_that_can_enable_a_step_lead_to_one() {
    let step_on = |happens: fn(&mut Host) -> Vec<Decision>| {
        let mut b = Host::asynchronous_standby(false);
        b.has_learned(healthy());
        steps(&happens(&mut b)) == [Sets(Blocked)]
    };
    assert!(
        step_on(|b| b.flushed())
            && step_on(|b| b.probe_own(streaming(0x200)))
            && step_on(|b| b.accepted_by(C))
    );
    assert!(!step_on(|b| b.probe(A, ProbeReport::Answered(answer(false, 1)))));
    assert!(!step_on(|b| b.hear_again(C, |_| {})) && !step_on(|b| b.see(Observation::LogRecovered)));
    assert!(!step_on(
        |b| b.hear_sync(A, SyncMessage::Proposed { state: Arc::new(healthy()), roster_number: 1 })
    ));
    assert!(!step_on(|b| b.probe_own(answer(false, 5))), "an instance that was promoted by hand");
    assert!(!step_on(|b| [b.see(Observation::PostmasterGone { sealed: false }), b.flushed()].concat()));
    assert!(!step_on(|b| {
        let identity = PostgresIdentity::Unknown { why: "no such process".to_owned() };
        [b.see(Observation::PostgresIdentified { postmaster_started: 5, identity }), b.flushed()].concat()
    }));
}

// ---- the WAL store ----

#[test]
fn the_wal_store_receives_from_the_newest_winner_unless_it_is_frozen_for_a_later_term() {
    let receives = |said: &[Decision], term: u64| {
        sync_decisions(said)
            .iter()
            .any(|d| matches!(d, SyncDecision::ReceivingOrdered(winner) if winner.term == Term(term)))
    };
    let mut c = keeper();
    assert!(receives(&c.learns(healthy()), 1));
    assert_eq!(sync_decisions(&c.flushed()), []);
    c.start(LogFound::Intact);
    assert!(receives(&c.flushed(), 1), "a new process receives nothing until it is ordered to");
    c.decides_again(Decision::FreezePromised { term: Term(1), candidate: B, nonce: 1 });
    assert!(receives(&c.flushed(), 1), "every freeze stops the store");
    c.decides_again(Decision::FreezePromised { term: Term(3), candidate: B, nonce: 1 });
    assert_eq!(sync_decisions(&c.flushed()), []);
    assert!(!receives(&c.hear(B, Message::PrimaryAnnounced(announcement(2, B, lineage(2, 2)))), 2));
    assert!(receives(&c.hear(B, Message::PrimaryAnnounced(announcement(3, B, lineage(2, 2)))), 3));

    let mut c = keeper();
    c.start(LogFound::PutAside { path: String::new(), why: String::new() });
    assert!(!receives(&c.learns(healthy()), 1), "a lost log may have promised to freeze");
}

#[test]
fn the_wal_store_is_emptied_once_quorum_commit_is_off() {
    let discards = |said: Vec<Decision>| sync_decisions(&said).contains(&SyncDecision::DiscardOrdered);
    let mut c = keeper();
    c.reload(|s| s.extensions.sync_policy = AVAILABLE);
    c.see(store(Some(at(0x200)), None));
    assert!(!discards(c.flushed()), "a new log does not know the mode yet");
    c.see(store(None, None));
    c.learns(healthy());
    assert!(discards(c.learns(state(1, 3, A, Unmanaged))));
    assert!(!discards(c.flushed()));
    c.see(store(None, None));
    assert!(!discards(c.flushed()));
    c.see(store(Some(at(0x200)), None));
    assert!(discards(c.flushed()) && !discards(c.flushed()), "WAL that an earlier process left");

    let mut c = keeper();
    c.learns(healthy());
    lists(&mut c, |members| members[2].removed = true);
    assert!(discards(c.flushed()));
}
