//! Which members confirm commits, and the setting that follows from that (Q1, Q7).

use crate::core_membership::requested_list;
use crate::member_support::quorum::{
    ALONE, ASYNCHRONOUS, AVAILABLE, Folds, Host, STRICT, any, at, healthy, keeper, report, senders, state,
    store, version,
};
use crate::member_support::{A, B, C, Member, SECOND, announcement, lineage};
use pgfo_core::{MemberView, Nanos, Transition};
use pgfo_events::SyncObstacle::{
    Cascades, Delayed, Diverged, FsyncOff, KeepsNoWal, MayHaveGoneBack, OptedOut, StoreFails,
};
use pgfo_events::SyncRule::{Blocked, Unmanaged};
use pgfo_events::{
    Decision, Heartbeat, ListedRoster, Lsn, MemberId, Observation, StandbySettings, SyncDecision,
    SyncObstacle, SyncPolicy, SyncReport, SyncRule, SyncStanding, SyncState, Term, Unelectable,
};
use std::sync::Arc;

fn primary(policy: SyncPolicy) -> MemberView {
    Host::primary(policy).view.clone()
}

/// After `millis`, a check finds the end of the WAL and the standbys' positions. Returns the members that commits should wait for.
fn after(view: &mut MemberView, millis: u64, wal_end: u64, flushed: &[(MemberId, u64)]) -> Vec<MemberId> {
    view.waits(millis);
    // The renewals that these tests omit are no blip (Q14).
    view.disturbances = MemberView::new(view.settings.clone()).disturbances;
    let setting = view.quorum_commit.setting.report.as_ref().map_or(Blocked, |report| report.setting.clone());
    view.finds(None, SyncReport { wal_end: Lsn(wal_end), senders: senders(flushed), ..report(setting) });
    confirming(view)
}

fn confirming(view: &MemberView) -> Vec<MemberId> {
    view.confirming_standbys(view.sync_state().unwrap())
}

fn wanted(view: &MemberView) -> SyncRule {
    view.wanted_sync_rule(view.quorum_commit.state.as_ref().unwrap())
}

/// The primary's setting and state name only `B`.
fn drops_c(view: &mut MemberView) {
    view.quorum_commit.setting.ordered = Some(any(1, &[B]));
    view.adopts(SyncState { policy: view.quorum_commit.policy(), ..state(1, 3, A, any(1, &[B])) });
}

fn obstacle(view: &mut MemberView, member: MemberId, why: SyncObstacle) {
    view.heartbeat_mut(member).extensions.sync.obstacle = Some(why);
}

fn excludes(view: &mut MemberView, member: MemberId) {
    view.decides_sync(SyncDecision::Excluded { member, lasts: Nanos(SECOND) });
}

#[test]
fn a_standby_fails_once_it_has_been_behind_without_progress_for_a_fifth_of_the_lease() {
    let mut view = primary(AVAILABLE);
    assert_eq!(after(&mut view, 5_000, 0x200, &[(B, 0x200), (C, 0x200)]), [B, C]);
    assert_eq!(after(&mut view, 5_000, 0x200, &[(B, 0x200), (C, 0x200)]), [B, C], "an idle cluster");
    assert_eq!(after(&mut view, 0, 0x300, &[(B, 0x200), (C, 0x200)]), [B, C]);
    assert_eq!(after(&mut view, 999, 0x300, &[(B, 0x200), (C, 0x200)]), [B, C]);
    assert_eq!(after(&mut view, 2, 0x300, &[(B, 0x201), (C, 0x200)]), [B], "any progress counts");
    assert_eq!(view.sync_standing().confirming, [B]);
}

#[test]
fn a_standby_that_advances_too_slowly_fails_after_three_leases_unless_the_policy_is_strict() {
    for (policy, remains) in [(AVAILABLE, vec![]), (STRICT, vec![B, C])] {
        let mut view = primary(policy);
        let mut trickles = |step: u64| after(&mut view, 500, 0x900, &[(B, 0x200 + step), (C, 0x200 + step)]);
        assert!((0..30).all(|step| trickles(step) == [B, C]));
        assert_eq!(trickles(30), remains);
        assert_eq!(wanted(&view).standbys(), remains);
        assert_eq!(view.rule_kept_for_stall(view.sync_state().unwrap()), None);
    }
}

#[test]
fn a_stall_of_the_primarys_daemon_is_not_held_against_a_standby() {
    let mut view = primary(AVAILABLE);
    view.waits(1);
    view.health.awake_since = view.now;
    let mut stalled = view.clone();
    after(&mut view, 0, 0x300, &[(B, 0x300), (C, 0x200)]);
    assert_eq!(after(&mut view, 1_001, 0x300, &[(B, 0x300), (C, 0x200)]), [B]);
    after(&mut stalled, 0, 0x300, &[(B, 0x300), (C, 0x200)]);
    stalled.health.awake_since = stalled.after(Nanos(SECOND));
    assert_eq!(after(&mut stalled, 1_001, 0x300, &[(B, 0x300), (C, 0x200)]), [B, C]);
}

#[test]
fn a_standby_that_was_disconnected_returns_at_once_and_one_that_stalled_after_a_lease() {
    let mut view = primary(AVAILABLE);
    assert_eq!(after(&mut view, 0, 0x200, &[(B, 0x200)]), [B, C]);
    assert_eq!(view.sync_standing().confirming, [B]);
    assert_eq!(after(&mut view, 1_001, 0x300, &[(B, 0x300)]), [B]);
    drops_c(&mut view);
    assert_eq!(
        after(&mut view, 0, 0x400, &[(B, 0x400), (C, 0x2FF)]),
        [B],
        "it has not reached the previous end"
    );
    assert_eq!(after(&mut view, 0, 0x500, &[(B, 0x500), (C, 0x400)]), [B, C]);

    assert_eq!(after(&mut view, 1_001, 0x500, &[(B, 0x500), (C, 0x400)]), [B]);
    assert_eq!(after(&mut view, 0, 0x500, &[(B, 0x500), (C, 0x500)]), [B]);
    assert_eq!(after(&mut view, 4_999, 0x500, &[(B, 0x500), (C, 0x500)]), [B]);
    assert_eq!(after(&mut view, 2, 0x500, &[(B, 0x500), (C, 0x500)]), [B, C]);
}

#[test]
fn the_quiet_time_of_a_shared_name_begins_when_the_second_receiver_is_gone() {
    let mut view = primary(AVAILABLE);
    drops_c(&mut view);
    let mut found = report(any(1, &[B]));
    found.senders[1].is_ambiguous = true;
    view.finds(None, found);
    assert_eq!(after(&mut view, 5_001, 0x200, &[(B, 0x200), (C, 0x200)]), [B]);
}

#[test]
fn a_report_from_recovery_says_nothing_about_the_standbys() {
    let mut view = primary(AVAILABLE);
    let before = view.quorum_commit.standbys.clone();
    view.finds(None, SyncReport { in_recovery: true, senders: vec![], waiting: 3, ..report(Blocked) });
    assert_eq!(view.quorum_commit.standbys, before);
    assert_eq!((view.sync_standing().confirming, view.sync_standing().waiting), (vec![], 0));
}

/// `A` was promoted again at 0x200, with the blocking setting. The others froze there for its election.
fn just_promoted(policy: SyncPolicy, rule: SyncRule, happens: impl FnOnce(&mut MemberView)) -> MemberView {
    let mut view = primary(policy);
    view.data.state.apply(Transition::Proven { term: Term(2), at: at(0x200) });
    let evidence = &mut view.quorum_commit.evidence;
    evidence.term = Term(2);
    evidence.reported = vec![(B, Some(at(0x200))), (C, Some(at(0x200)))];
    happens(&mut view);
    view.adopts(SyncState { policy, reached: 1, ..state(2, 3, A, rule) });
    view.finds(Some(Blocked), SyncReport { in_recovery: true, ..report(Blocked) });
    let mut winner = announcement(2, A, lineage(2, 2));
    winner.forked = Some((lineage(1, 1), Lsn(0x200)));
    view.decides(Decision::PrimaryAnnounced(winner));
    view
}

#[test]
fn a_new_primary_gives_reachable_standbys_a_lease_but_at_least_three_seconds_to_attach() {
    for (lease, allowed) in [(5_000, 5_000), (1_000, 3_000)] {
        let mut view = just_promoted(AVAILABLE, Blocked, |view| {
            view.settings.lease_duration = Nanos::from_millis(lease)
        });
        assert!(view.quorum_commit.standbys.progress.is_empty());
        view.quorum_commit.setting.ordered = Some(any(1, &[B, C]));
        after(&mut view, 0, 0x200, &[]);
        view.peers[2].connected = false;
        assert_eq!(after(&mut view, allowed - 1, 0x200, &[]), [B]);
        assert_eq!(after(&mut view, 2, 0x200, &[]), []);
    }
}

#[test]
fn a_re_elected_primary_keeps_what_it_knows_of_its_standbys() {
    let mut view = primary(AVAILABLE);
    let before = view.quorum_commit.standbys.clone();
    view.decides(Decision::PrimaryAnnounced(announcement(2, A, lineage(1, 1))));
    assert_eq!(view.quorum_commit.standbys, before);
}

#[test]
fn a_new_primary_names_the_members_that_are_about_to_follow() {
    let with_c = |change: fn(&mut Heartbeat)| {
        wanted(&just_promoted(AVAILABLE, Blocked, |view| change(view.heartbeat_mut(C))))
    };
    assert_eq!(with_c(|_| {}), any(1, &[B, C]));
    let unfit: [fn(&mut Heartbeat); 5] = [
        |h| h.postgres.as_mut().unwrap().alive = false,
        |h| h.postgres.as_mut().unwrap().in_recovery = None,
        |h| h.postgres.as_mut().unwrap().received = Some(Lsn(0x201)),
        |h| h.electable = Err(Unelectable::Diverged),
        |h| h.postgres = None,
    ];
    assert_eq!(unfit.map(with_c), [(); 5].map(|()| any(1, &[B])));
    for frozen in [None, Some(at(0x201))] {
        let view =
            just_promoted(AVAILABLE, Blocked, |view| view.quorum_commit.evidence.reported[1].1 = frozen);
        assert_eq!(wanted(&view), any(1, &[B]), "only a position before the fork proves the history");
    }
    let has_store = |view: &mut MemberView| {
        (view.settings.members[2].witness, view.heartbeat_mut(C).postgres) = (true, None)
    };
    assert_eq!(wanted(&just_promoted(AVAILABLE, Blocked, has_store)), any(1, &[B, C]));
    let has_no_state = |view: &mut MemberView| {
        has_store(view);
        view.heartbeat_mut(C).extensions.sync.version = version(0, 0);
    };
    assert_eq!(wanted(&just_promoted(AVAILABLE, Blocked, has_no_state)), any(1, &[B]));
}

#[test]
fn a_winner_that_is_recorded_as_alone_waits_for_standbys_only_if_the_policy_is_strict() {
    let is_down = |view: &mut MemberView| view.heartbeat_mut(C).postgres = None;
    assert_eq!(wanted(&just_promoted(AVAILABLE, ALONE, is_down)), ALONE);
    assert_eq!(wanted(&just_promoted(STRICT, ALONE, is_down)), any(1, &[B]));
}

#[test]
fn the_names_of_the_state_count_while_the_setting_is_unknown() {
    let mut view = primary(AVAILABLE);
    view.quorum_commit.standbys = Default::default();
    view.quorum_commit.setting.ordered = None;
    view.adopts(state(1, 3, A, any(1, &[C])));
    assert_eq!(confirming(&view), [B, C], "the last report has the setting");
    view.quorum_commit.setting.report = None;
    assert_eq!(confirming(&view), [], "no standby is proven before the primary has seen its receiver");
    view.quorum_commit.standbys.progress.entry(C).or_default().flushed = Some(Lsn(0x200));
    assert_eq!(confirming(&view), [C]);
}

#[test]
fn a_named_standby_stays_until_there_is_a_reason_against_it() {
    let stays = |happens: fn(&mut MemberView)| {
        let mut view = primary(AVAILABLE);
        happens(&mut view);
        confirming(&view).contains(&C)
    };
    assert!(stays(|view| view.peers[2].connected = false), "its daemon is stopped");
    assert!(stays(|view| obstacle(view, C, MayHaveGoneBack)));
    assert!(
        !stays(|view| obstacle(view, C, Cascades)) && !stays(|view| view.settings.members[2].votes = false)
    );
    assert!(!stays(|view| excludes(view, C)));
    assert!(stays(|view| {
        excludes(view, C);
        view.waits(1_001);
    }));
    let a = Host::primary(AVAILABLE);
    let (mut view, mut list) = (a.view.clone(), requested_list(&a, |members| members[2].removed = true));
    list.edition = 2;
    view.membership.listed_agreed =
        Some(Arc::new(ListedRoster { roster: view.membership.roster.clone(), list }));
    assert_eq!(confirming(&view), [B], "it is being removed");
}

#[test]
fn a_standby_is_added_only_if_its_daemon_knows_a_state_and_no_obstacle() {
    let is_added = |happens: fn(&mut MemberView)| {
        let mut view = primary(AVAILABLE);
        drops_c(&mut view);
        happens(&mut view);
        confirming(&view).contains(&C)
    };
    assert!(is_added(|_| {}));
    assert!(
        !is_added(|view| view.peers[2].connected = false)
            && !is_added(|view| obstacle(view, C, MayHaveGoneBack))
    );
    assert!(!is_added(|view| view.heartbeat_mut(C).extensions.sync.version = version(0, 0)));
}

#[test]
fn a_strict_policy_keeps_the_count_that_it_has_reached_as_far_as_the_members_allow() {
    let least = |standbys, reached, happens: fn(&mut MemberView)| {
        let mut view = primary(STRICT);
        view.settings.members[2].witness = true;
        happens(&mut view);
        view.sync_count_min(&SyncState { policy: SyncPolicy { standbys, ..STRICT }, reached, ..healthy() })
    };
    assert_eq!(
        [least(2, 2, |_| {}), least(2, 1, |_| {}), least(1, 2, |_| {}), least(3, 3, |_| {})],
        [2, 1, 1, 2]
    );
    assert_eq!(least(2, 2, |view| obstacle(view, C, KeepsNoWal)), 1);
    assert_eq!(least(2, 2, |view| view.peers[2].heartbeat = None), 2, "silence lowers no count");
    assert_eq!(primary(AVAILABLE).sync_count_min(&healthy()), 0);
}

#[test]
fn the_available_policy_lowers_the_count_and_the_strict_policy_keeps_names() {
    let without = |policy: SyncPolicy, members: &[MemberId]| {
        let mut view = primary(policy);
        members.iter().for_each(|member| excludes(&mut view, *member));
        wanted(&view)
    };
    let two = |policy| SyncPolicy { standbys: 2, ..policy };
    assert_eq!((without(two(AVAILABLE), &[C]), without(two(AVAILABLE), &[B, C])), (any(1, &[B]), ALONE));
    assert_eq!((without(STRICT, &[C]), without(STRICT, &[B, C])), (any(1, &[B]), any(1, &[B, C])));
    assert_eq!(without(two(STRICT), &[C]), any(2, &[B, C]));
    assert_eq!(primary(AVAILABLE).wanted_sync_rule(&state(1, 3, A, Unmanaged)), Unmanaged);
}

#[test]
fn a_strict_policy_prefers_the_present_names_and_takes_a_member_that_declines_last() {
    let with = |happens: fn(&mut MemberView)| {
        let mut view = primary(STRICT);
        drops_c(&mut view);
        excludes(&mut view, B);
        excludes(&mut view, C);
        happens(&mut view);
        wanted(&view)
    };
    assert_eq!(with(|_| {}), any(1, &[B]));
    assert_eq!(with(|view| obstacle(view, B, OptedOut)), any(1, &[C]));
    assert_eq!(with(|view| view.settings.members[1].votes = false), any(1, &[C]));
    assert_eq!(with(|view| [B, C].into_iter().for_each(|m| obstacle(view, m, Delayed))), any(1, &[B, C]));

    let mut view = primary(SyncPolicy { standbys: 2, ..STRICT });
    view.quorum_commit.setting.ordered = Some(any(1, &[B]));
    excludes(&mut view, C);
    assert_eq!(wanted(&view), any(2, &[B, C]), "a name counts once");
}

#[test]
fn a_silent_witness_is_taken_last_unless_the_state_names_it() {
    let with = |is_witness, is_named: bool| {
        let mut view = primary(STRICT);
        if !is_named {
            drops_c(&mut view);
        }
        (view.settings.members[2].witness, view.peers[2].heartbeat) = (is_witness, None);
        obstacle(&mut view, B, OptedOut);
        excludes(&mut view, C);
        wanted(&view)
    };
    assert_eq!(
        [with(false, false), with(true, true), with(true, false)],
        [any(1, &[]), any(1, &[C]), any(1, &[B, C])],
        "a silent standby that has left the list is not proven to be on the primary's history"
    );
}

#[test]
fn a_member_reports_why_it_cannot_confirm() {
    let of_standby = |happens: fn(&mut MemberView)| {
        let mut view = Host::standby(false, healthy()).view.clone();
        happens(&mut view);
        view.sync_standing().obstacle
    };
    fn found() -> SyncReport {
        SyncReport { in_recovery: true, ..report(Blocked) }
    }
    assert_eq!(of_standby(|_| {}), None);
    assert_eq!(of_standby(|view| view.settings.extensions.nosync = true), Some(OptedOut));
    assert_eq!(of_standby(|view| view.finds(None, SyncReport { fsync: false, ..found() })), Some(FsyncOff));
    assert_eq!(of_standby(|view| view.finds(None, SyncReport { delayed: true, ..found() })), Some(Delayed));
    assert_eq!(of_standby(|view| view.finds(None, SyncReport { delayed: true, ..report(Blocked) })), None);
    assert_eq!(of_standby(|view| view.data.state.apply(Transition::Strayed)), Some(Diverged));
    assert_eq!(of_standby(|view| view.decides_sync(SyncDecision::DiscardOrdered)), Some(MayHaveGoneBack));
    assert_eq!(of_standby(|view| view.settings.members[1].witness = true), Some(KeepsNoWal));

    let mut c = keeper();
    c.learns(healthy());
    c.see(store(Some(at(0x200)), None));
    assert_eq!(
        (c.view.sync_obstacle(), c.view.sync_standing().stored),
        (None, Some((Lsn(0x80), Lsn(0x200))))
    );
    Arc::make_mut(c.view.quorum_commit.store.as_mut().unwrap()).failure = Some("the disk is full".to_owned());
    assert_eq!(c.view.sync_obstacle(), Some(StoreFails));
}

#[test]
fn a_standby_leaves_for_its_upstream_only_once_that_upstream_can_replace_it() {
    let cascades = |upstream: MemberId, rule: SyncRule, happens: fn(&mut MemberView)| {
        let mut view = Host::asynchronous_standby(false).view.clone();
        let standby = StandbySettings { rejoin: None, upstreams: vec![None, Some(upstream), None] };
        view.observes(Observation::StandbyConfigured(standby.into()));
        view.adopts(state(1, 2, A, rule));
        happens(&mut view);
        view.sync_obstacle() == Some(Cascades)
    };
    let (both, only_b) = (|| any(1, &[B, C]), || any(1, &[B]));
    assert!(cascades(C, both(), |_| {}) && !cascades(C, only_b(), |_| {}));
    assert!(!cascades(C, both(), |view| view.heartbeat_mut(C).postgres.as_mut().unwrap().streaming = false));
    assert!(cascades(C, only_b(), |view| obstacle(view, C, Delayed)), "that upstream never confirms");
    assert!(cascades(C, only_b(), |view| view.settings.members[2].votes = false));
    assert!(!cascades(C, only_b(), |view| obstacle(view, C, MayHaveGoneBack)));
    assert!(!cascades(A, both(), |view| obstacle(view, A, OptedOut)), "the upstream is the primary");
}

#[test]
fn a_standing_has_details_only_while_quorum_commit_is_on() {
    let mut view = primary(AVAILABLE);
    view.observes(Observation::HeartbeatDue { flushed: pgfo_replay::Seq(u64::MAX) });
    view.finds(None, SyncReport { waiting: 3, ..report(any(1, &[B, C])) });
    let basic = SyncStanding {
        version: version(1, 2),
        policy: AVAILABLE,
        applied: Some(any(1, &[B, C])),
        ..SyncStanding::default()
    };
    assert_eq!(
        view.sync_standing_of(A),
        Some(SyncStanding { confirming: vec![B, C], waiting: 3, ..basic.clone() })
    );
    assert_eq!(view.sync_standing_of(B).map(|standing| standing.version), Some(version(1, 1)));
    view.adopts(state(1, 3, A, Unmanaged));
    assert_eq!(view.sync_standing(), basic);
    assert_eq!(
        Member::new(C, true).view.sync_standing(),
        SyncStanding { policy: ASYNCHRONOUS, ..SyncStanding::default() }
    );
}

#[test]
fn a_member_in_maintenance_confirms_only_if_strict_commits_would_otherwise_wait() {
    for (policy, last_resort) in [(AVAILABLE, vec![]), (STRICT, vec![C])] {
        let mut view = primary(policy);
        view.settings.extensions.in_maintenance = vec![C];
        assert_eq!(after(&mut view, 5_000, 0x200, &[(B, 0x200), (C, 0x200)]), [B]);
        after(&mut view, 0, 0x300, &[(B, 0x200), (C, 0x300)]);
        assert_eq!(after(&mut view, 1_001, 0x300, &[(B, 0x200), (C, 0x300)]), last_resort);
    }
}
