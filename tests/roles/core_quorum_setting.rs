//! What a view knows of the synchronous state, of its acceptances, and of the local setting (Q2, Q4, Q6).

use crate::core_membership::{D, newcomer, requested_list};
use crate::member_support::quorum::{
    ALONE, AVAILABLE, FOLDED, Folds, Host, any, at, healthy, keeper, report, restart, state, store, version,
};
use crate::member_support::{A, B, C, SECOND, announcement, leads, lineage, pause_request};
use pgfo_core::{MemberView, Nanos};
use pgfo_events::SyncRule::{Blocked, Unmanaged};
use pgfo_events::loss::{Count, LostCommits};
use pgfo_events::{
    Announcement, Decision, ListedRoster, Lsn, MemberId, Message, Observation, OperatorRequest, PauseId,
    SyncDecision, SyncMessage, SyncObservation, SyncOrder, SyncReport, SyncRule, SyncState, SyncVersion,
    Term,
};
use pgfo_replay::Seq;
use std::sync::Arc;

fn primary() -> MemberView {
    Host::primary(AVAILABLE).view.clone()
}

fn both() -> SyncRule {
    any(1, &[B, C])
}

#[test]
fn a_member_that_never_used_quorum_commit_records_nothing_about_it() {
    let mut view = leads().view;
    view.finds(None, report(ALONE));
    view.quorum_commit.setting.orders = 0;
    view.quorum_commit.setting.pending = None;
    view.decides(Decision::CandidacyOpened {
        term: Term(2),
        kind: pgfo_events::CandidacyKind::Failover,
        roster_number: 1,
    });
    assert_eq!(view.quorum_commit, Default::default());
}

#[test]
fn only_a_newer_state_replaces_the_known_one() {
    let mut view = primary();
    view.adopts(state(1, 2, A, ALONE));
    view.adopts(state(1, 1, A, ALONE));
    assert_eq!(view.sync_state().map(|state| (**state).clone()), Some(healthy()));
    assert!(view.sync_state_is_in_force());
    view.adopts(state(1, 3, A, Unmanaged));
    assert!(view.sync_state().is_none() && !view.sync_state_is_in_force());
}

#[test]
fn a_state_binds_candidates_until_another_member_has_been_the_primary() {
    let binds = |term, primary| {
        let mut view = Host::standby(false, state(2, 5, C, ALONE)).view.clone();
        view.decides(Decision::AnnouncementAdopted(announcement(term, primary, lineage(2, 2))));
        view.binding_sync_state().is_some()
    };
    assert!(binds(2, C) && binds(3, C) && !binds(3, A));
}

fn accepts(view: &mut MemberView, by: MemberId, version: SyncVersion) {
    view.receives(by, Message::QuorumCommit(SyncMessage::Accepted(version)));
}

#[test]
fn each_voter_accepts_the_newest_state_once() {
    let mut view = primary();
    view.adopts(state(1, 3, A, ALONE));
    accepts(&mut view, B, version(1, 2));
    view.decides_sync(SyncDecision::Accepted { to: B, version: version(1, 3) });
    assert_eq!(view.quorum_commit.accepted_by, []);
    accepts(&mut view, C, version(1, 3));
    accepts(&mut view, C, version(1, 3));
    assert!(!view.sync_state_is_in_force());
    view.decides_sync(SyncDecision::Accepted { to: A, version: version(1, 3) });
    assert_eq!(view.quorum_commit.accepted_by, [A, C]);
    assert!(view.sync_state_is_in_force());
}

#[test]
fn a_change_of_voters_needs_a_blocking_set_of_each_list() {
    let is_in_force = |accepted: &[MemberId]| {
        let a = Host::primary(AVAILABLE);
        let mut list = requested_list(&a, |members| {
            members[1].votes = false;
            members.push(newcomer(4));
        });
        list.voters_before = vec![A, B, C];
        let mut view = a.view.clone();
        let roster = view.membership.roster.clone();
        view.decides(Decision::MembersAdopted(Arc::new(ListedRoster { roster, list })));
        view.adopts(state(1, 3, A, ALONE));
        accepted.iter().for_each(|by| accepts(&mut view, *by, version(1, 3)));
        view.sync_state_is_in_force()
    };
    assert!(is_in_force(&[A, C]) && is_in_force(&[A, B, D]));
    assert!(!is_in_force(&[A, B]) && !is_in_force(&[A, D]));
}

#[test]
fn a_heartbeat_names_a_state_only_once_it_is_flushed() {
    let mut view = primary();
    view.observes(Observation::HeartbeatDue { flushed: Seq(FOLDED.0 - 1) });
    view.adopts(state(1, 3, A, ALONE));
    view.observes(Observation::HeartbeatDue { flushed: Seq(FOLDED.0 - 1) });
    assert_eq!(view.sync_standing().version, version(1, 2));
    view.observes(Observation::HeartbeatDue { flushed: FOLDED });
    assert_eq!(view.sync_standing().version, version(1, 3));
}

#[test]
fn a_pause_counts_from_its_plan_or_from_its_agreement() {
    let mut a = leads();
    let pause = PauseId { term: Term(1), number: 9, primary: A };
    let mut view = a.view.clone();
    assert!(!view.is_pausing());
    view.decides(Decision::PauseAgreed(pause));
    assert!(view.is_pausing());
    a.see(Observation::OperatorRequested(OperatorRequest::Pause(pause_request(60))));
    a.view.pauses.paused = None;
    assert!(a.view.is_pausing());
}

#[test]
fn a_new_process_keeps_only_the_state_the_postmaster_and_the_doubt() {
    let mut view = primary();
    view.adopts(state(1, 3, A, both()));
    accepts(&mut view, B, version(1, 3));
    view.decides_sync(SyncDecision::Excluded { member: B, lasts: Nanos(SECOND) });
    view.finds(None, report(ALONE));
    view.observes(restart(&view, false));
    let own = &view.quorum_commit;
    assert_eq!((own.flushed, own.accepted_by.len(), own.setting.postmaster), (version(1, 3), 0, 5));
    assert!(own.setting.is_in_doubt && own.setting.report.is_none() && own.setting.orders == 0);
    assert_eq!(own.standbys, Default::default());

    let mut c = keeper();
    c.learns(healthy());
    c.see(store(Some(at(0x200)), Some(2)));
    c.view.observes(restart(&c.view, false));
    assert_eq!((c.view.quorum_commit.store, c.view.quorum_commit.receives_from), (None, None));
}

fn orders(view: &mut MemberView, change: Option<SyncRule>) {
    view.decides_sync(SyncDecision::Ordered(SyncOrder { number: 9, change, writes_wal: false }));
}

fn ends(view: &mut MemberView, number: u64, outcome: Result<SyncReport, &str>) {
    let outcome = outcome.map(Arc::new).map_err(str::to_owned);
    view.observes(Observation::QuorumCommit(SyncObservation::Checked { number, outcome }));
}

#[test]
fn a_change_counts_only_if_its_own_report_verifies_it() {
    let after = |number, outcome| {
        let mut view = primary();
        orders(&mut view, Some(any(1, &[B])));
        ends(&mut view, number, outcome);
        let setting = view.quorum_commit.setting;
        (setting.applied, setting.failure, setting.pending.is_some())
    };
    let done = report(any(1, &[B]));
    let unverified = (None, Some("PostgreSQL was not seen to use the new value".to_owned()), false);
    assert_eq!(after(9, Ok(done.clone())), (Some((any(1, &[B]), Lsn(0x200))), None, false));
    assert_eq!(after(8, Ok(done.clone())), (None, None, true));
    assert_eq!(after(9, Ok(SyncReport { verified: false, ..done })), unverified);
    assert_eq!(after(9, Ok(report(both()))), unverified);
    assert_eq!(after(9, Err("refused")), (None, Some("refused".to_owned()), false));
}

#[test]
fn an_order_without_a_report_fails_after_two_freeze_timeouts() {
    let mut view = primary();
    orders(&mut view, Some(ALONE));
    let is_pending = |view: &mut MemberView, millis| {
        view.waits(millis);
        view.observes(Observation::HeartbeatDue { flushed: FOLDED });
        view.quorum_commit.setting.pending.is_some()
    };
    assert!(is_pending(&mut view, 3_999) && !is_pending(&mut view, 2));
    assert!(view.quorum_commit.setting.failure.is_some());
    orders(&mut view, None);
    assert!(view.quorum_commit.setting.failure.is_some(), "a check changes nothing");
    orders(&mut view, Some(ALONE));
    assert_eq!(view.quorum_commit.setting.failure, None);
}

#[test]
fn nothing_is_known_of_the_setting_of_another_postmaster() {
    for seen in
        [Observation::PostmasterSeen { pid: 2, sealed: false }, Observation::PostmasterGone { sealed: false }]
    {
        let mut view = primary();
        orders(&mut view, None);
        view.observes(seen);
        let setting = view.quorum_commit.setting;
        assert_eq!(
            (setting.applied, setting.report, setting.ordered, setting.pending),
            (None, None, None, None)
        );
    }
}

#[test]
fn only_the_end_of_its_own_pause_makes_a_member_verify_its_setting_again() {
    for (primary_of_pause, is_kept) in [(A, false), (B, true)] {
        let mut view = primary();
        view.decides(Decision::PauseEnded(PauseId { term: Term(1), number: 9, primary: primary_of_pause }));
        assert_eq!(view.quorum_commit.applied().is_some(), is_kept);
    }
}

/// Returns whether the primary is in doubt after a report, and whether its setting still counts as applied.
fn after_report(state: SyncState, change: impl FnOnce(&mut SyncReport)) -> (bool, bool) {
    let (mut view, mut found) = (primary(), report(both()));
    view.adopts(state);
    change(&mut found);
    view.finds(None, found);
    (view.quorum_commit.setting.is_in_doubt, view.quorum_commit.applied().is_some())
}

#[test]
fn a_restart_a_second_receiver_or_a_weaker_setting_puts_the_primary_in_doubt() {
    assert_eq!(after_report(healthy(), |_| {}), (false, true));
    assert_eq!(after_report(healthy(), |r| r.postmaster_started = 6), (true, false));
    assert_eq!(after_report(healthy(), |r| r.senders[1].is_ambiguous = true), (true, false));
    assert_eq!(after_report(healthy(), |r| r.setting = Unmanaged), (true, false));
    assert_eq!(after_report(healthy(), |r| r.setting = Blocked), (false, false));
    let unnamed = |r: &mut SyncReport| (r.setting, r.senders[1].is_ambiguous) = (any(1, &[B]), true);
    assert!(!after_report(healthy(), unnamed).0, "commits do not wait for that name");
    let restarted = |r: &mut SyncReport| r.postmaster_started = 6;
    assert!(!after_report(state(1, 3, A, ALONE), restarted).0, "this state holds in any case");
    assert!(!after_report(state(2, 3, B, both()), restarted).0, "the state of another member");
    assert!(!after_report(healthy(), |r| (r.postmaster_started, r.in_recovery) = (6, true)).0);
}

#[test]
fn doubt_ends_only_with_a_state_that_relies_on_no_standby() {
    let mut view = primary();
    view.finds(None, report(ALONE));
    view.finds(None, report(both()));
    view.adopts(state(1, 3, A, both()));
    assert!(view.quorum_commit.setting.is_in_doubt);
    view.adopts(state(1, 4, A, ALONE));
    assert!(!view.quorum_commit.setting.is_in_doubt);
}

#[test]
fn wal_after_the_fork_of_a_proven_election_is_no_loss_for_the_operator() {
    let is_closed = |known: SyncState, forks: &[(u64, u64)], was_closed| {
        let mut view = Host::asynchronous_standby(false).view.clone();
        for (term, fork) in forks {
            let forked = Some((lineage(1, 1), Lsn(*fork)));
            view.winners.history.push(Announcement { forked, ..announcement(*term, C, lineage(*term, 2)) });
        }
        let (count, acknowledged) = (Count::Uncounted, was_closed);
        view.winners.losses =
            vec![LostCommits { member: A, fork: Lsn(0x100), term: Term(3), bytes: 8, count, acknowledged }];
        view.adopts(known);
        view.winners.losses[0].acknowledged
    };
    let known = SyncState { lossless_since: Term(2), ..state(4, 9, C, ALONE) };
    assert_eq!(
        [2, 3, 4, 5].map(|term| is_closed(known.clone(), &[(term, 0x100)], false)),
        [false, true, true, false]
    );
    assert!(is_closed(known.clone(), &[(2, 0x80), (3, 0x100)], false));
    assert!(
        !is_closed(known.clone(), &[(2, 0x100), (3, 0x100)], false),
        "either election may have caused the loss"
    );
    assert!(!is_closed(known.clone(), &[(3, 0x80)], false), "the election is unknown");
    assert!(is_closed(known, &[], true), "the operator's acknowledgement stays");
    assert!(!is_closed(state(4, 9, C, Unmanaged), &[(3, 0x100)], false));
}
