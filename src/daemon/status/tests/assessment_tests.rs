//! Assesses the view of the primary `n1`, whose standbys `n2` and `n3` stream.

mod quorum_tests;

use super::*;
use crate::assessment::notices::{NoticeSeen, NoticesSeen};
use crate::health::rejoin::UnderWay;
use pgfo_api::assessment::{BlockerKind, Level, WorkKind};
use pgfo_events::rejoin::Step;
use pgfo_events::{Lsn, PlannedPause, PostgresState, Refusal, Unelectable};
use pgfo_postgres::Obstacle;
use pgfo_replay::WallNanos;

const N2: MemberId = MemberId(1);
const N3: MemberId = MemberId(2);
const LSN: u64 = 50_000_000;
const MINUTE: i64 = 60_000_000_000;

struct Case {
    published: Published,
    inputs: StatusInputs,
    notices: NoticesSeen,
    wall: WallNanos,
}

impl Case {
    fn healthy() -> Self {
        let mut published = Published::by("n1", 60_000);

        published.view.membership.roster.incarnations = vec![Some(published.view.process.incarnation); 3];
        published.view.primary_status.primary_lsn = Some((TERM, Lsn(LSN)));
        let case = Self {
            published,
            inputs: StatusInputs::default(),
            notices: NoticesSeen::default(),
            wall: WallNanos(0),
        };
        case.both(|heartbeat| heartbeat.postgres = Some(standby(0, true)))
    }

    fn with(mut self, member: MemberId, change: impl Fn(&mut Heartbeat)) -> Self {
        change(Arc::make_mut(self.published.view.peers[usize::from(member.0)].heartbeat.as_mut().unwrap()));
        self
    }

    fn both(self, change: impl Fn(&mut Heartbeat)) -> Self {
        self.with(N2, &change).with(N3, &change)
    }

    fn without(mut self, member: MemberId) -> Self {
        self.published.view.peers[usize::from(member.0)].connected = false;
        self
    }

    fn stopped(self, member: MemberId) -> Self {
        self.with(member, |heartbeat| {
            heartbeat.postgres = Some(PostgresState { alive: false, in_recovery: None, ..standby(0, false) });
            heartbeat.electable = Err(Unelectable::PostgresDown);
        })
    }

    fn announced(mut self, member: MemberId, kind: WorkKind, is_late: bool) -> Self {
        self.notices.notices.push(NoticeSeen { member, kind, is_late });
        self
    }

    /// Declares a member away for one minute.
    fn maintained(mut self, member: MemberId) -> Self {
        let settings = &mut self.published.view.settings;
        settings.extensions.in_maintenance.push(member);
        let declared = pgfo_config::Maintenance {
            until: 60,
            by: "dba".to_owned(),
            reason: String::new(),
            boot: None,
            was_down: false,
        };
        self.inputs.plans.set_maintenance(settings.name(member), Some(declared));
        self
    }

    /// Pauses the cluster for one minute.
    fn paused(mut self) -> Self {
        let (pause, pauses) =
            (PauseId { term: TERM, number: 1, primary: N1 }, &mut self.published.view.pauses);
        (pauses.paused, pauses.pause_confirmed) = (Some(pause), Some(pause));
        let (since, until, by, why) = (WallNanos(0), WallNanos(MINUTE), "dba".to_owned(), String::new());
        pauses.planned_pause = Some(Arc::new(PlannedPause { pause, since, until, by, why }));
        self.both(|it| (it.able, it.electable) = (Err(Refusal::Paused), Err(Unelectable::Paused)))
    }

    fn assessed(&self) -> Assessment {
        let snapshot = Snapshot::new(self.published.view.clone(), PUBLISHED);
        let status = report::status(&snapshot, &self.published.config, &self.inputs);
        assess(&snapshot.view, &status, &self.inputs, &self.notices, self.wall)
    }

    fn successor(&self) -> Option<String> {
        self.assessed().failover.successor
    }

    #[track_caller]
    fn is(&self, level: Level, blocker: Option<BlockerKind>, problems: &[&str]) {
        let found = self.assessed();
        let kinds: Vec<&str> = found.problems.iter().map(|problem| problem.fault.kind.as_str()).collect();
        let found_blocker = found.failover.blocker.as_ref().map(|blocker| blocker.kind);
        assert_eq!((found.level, found_blocker, kinds.as_slice()), (level, blocker, problems), "{found:#?}");
    }
}

fn standby(lag: u64, streaming: bool) -> PostgresState {
    let received = Some(Lsn(LSN - lag));
    let (system_id, timeline, replayed) = (Some(SystemId(1)), None, received);
    PostgresState {
        alive: true,
        in_recovery: Some(true),
        sealed: false,
        streaming,
        system_id,
        timeline,
        received,
        replayed,
    }
}

#[test]
fn the_successor_is_ranked_by_wal_then_location_then_priority_then_name() {
    Case::healthy().is(Level::Ok, None, &[]);
    assert_eq!(Case::healthy().assessed().summary, "a failover would promote n2 and lose no WAL");
    let preferred = || Case::healthy().with(N3, |it| it.priority = 9);
    assert_eq!(preferred().successor().unwrap(), "n3");
    assert_eq!(preferred().with(N2, |it| it.extensions.location_rank = 1).successor().unwrap(), "n2");
    assert_eq!(preferred().with(N3, |it| it.postgres = Some(standby(100, false))).successor().unwrap(), "n2");
    let older_heartbeat = preferred().with(N3, |it| it.postgres = Some(standby(100, true)));
    assert_eq!(older_heartbeat.successor().unwrap(), "n3");
}

#[test]
fn the_loss_is_that_of_the_most_advanced_standby_even_if_another_is_elected() {
    let case = Case::healthy().with(N2, |it| it.postgres = Some(standby(900, true))).with(N3, |it| {
        (it.postgres, it.electable) = (Some(standby(40, true)), Err(Unelectable::PriorityZero))
    });
    assert_eq!(case.assessed().summary, "a failover would promote n2 and lose 40 B of WAL");
}

#[test]
fn an_impossible_failover_is_never_ok_even_if_the_status_is_healthy() {
    let all = |why| Case::healthy().both(|it| it.electable = Err(why));
    let impossible = ["failover-impossible"];
    all(Unelectable::PriorityZero).is(Level::Critical, Some(BlockerKind::NoStandby), &impossible);
    all(Unelectable::Manual).is(Level::Warning, Some(BlockerKind::Manual), &impossible);
    all(Unelectable::Lagging { behind_bytes: 9 }).is(Level::Critical, Some(BlockerKind::LagMax), &impossible);
    Case::healthy().without(N3).is(
        Level::Critical,
        Some(BlockerKind::NoQuorum),
        &[impossible[0], "not-heard"],
    );
    Case::healthy().stopped(N3).is(Level::Warning, None, &["postgres-down"]);
}

#[test]
fn a_standby_whose_promotion_would_fail_is_no_successor() {
    let mut case = Case::healthy();
    case.inputs.obstacles.insert(N2, Obstacle::Target("recovery_target_name".to_owned()));
    assert_eq!(case.successor().unwrap(), "n3");
    let problems = ["failover-impossible", "cannot-be-promoted", "postgres-down"];
    case.stopped(N3).is(Level::Critical, Some(BlockerKind::NoStandby), &problems);
}

#[test]
fn a_pause_hides_neither_other_faults_nor_its_own_expiry() {
    let paused = || Case::healthy().paused();
    paused().is(Level::Ok, Some(BlockerKind::Paused), &[]);
    assert!(paused().assessed().summary.starts_with("planned work: the cluster is paused by dba until"));
    paused().stopped(N3).is(Level::Warning, Some(BlockerKind::Paused), &["postgres-down"]);
    paused().without(N3).is(
        Level::Critical,
        Some(BlockerKind::NoQuorum),
        &["failover-impossible", "not-heard"],
    );
    paused().both(|it| it.priority = 0).is(
        Level::Critical,
        Some(BlockerKind::NoStandby),
        &["failover-impossible"],
    );
    let expired = Case { wall: WallNanos(2 * MINUTE), ..paused() };
    expired.is(
        Level::Critical,
        Some(BlockerKind::Paused),
        &["failover-impossible", "planned-work-overdue", "paused"],
    );
}

#[test]
fn work_explains_only_the_faults_of_its_member_and_only_for_a_time() {
    let restarting = |is_late| Case::healthy().stopped(N2).announced(N2, WorkKind::Restart, is_late);
    restarting(false).is(Level::Ok, None, &[]);
    restarting(false).stopped(N3).is(Level::Warning, Some(BlockerKind::NoStandby), &["postgres-down"]);
    restarting(false).without(N2).is(
        Level::Critical,
        Some(BlockerKind::NoQuorum),
        &["failover-impossible", "not-heard"],
    );
    restarting(true).is(Level::Warning, None, &["planned-work-overdue", "postgres-down"]);
    let mut failed = restarting(false);
    failed.inputs.start_failures.insert(N2, "bad setting".to_owned());
    failed.is(Level::Warning, None, &["planned-work-overdue", "postgres-down"]);
    Case::healthy().announced(N2, WorkKind::Restart, true).is(Level::Ok, None, &[]);

    let upgrading = |is_late| Case::healthy().without(N2).announced(N2, WorkKind::DaemonRestart, is_late);
    upgrading(false).is(Level::Ok, Some(BlockerKind::NoQuorum), &[]);
    let problems = ["failover-impossible", "planned-work-overdue", "not-heard"];
    upgrading(true).is(Level::Critical, Some(BlockerKind::NoQuorum), &problems);
}

#[test]
fn a_rejoin_is_planned_work_until_it_is_stuck() {
    let mut case = Case::healthy().stopped(N2);
    case.inputs.rejoins.under_way.insert(N2, UnderWay { step: Step::Rewind, progress: None });
    case.is(Level::Ok, None, &[]);
    case.inputs.rejoins.stuck.insert(N2);
    case.is(Level::Warning, None, &["planned-work-overdue", "cannot-follow"]);
}

#[test]
fn a_membership_change_is_planned_work_until_it_has_waited_too_long() {
    let mut case = Case::healthy();
    (case.inputs.pending_change, case.notices.proposed_for) =
        (Some("x".to_owned()), Some(Duration::from_secs(1)));
    case.is(Level::Ok, None, &[]);
    case.notices.proposed_for = Some(Duration::from_secs(31));
    case.is(Level::Warning, None, &["planned-work-overdue", "change-pending"]);
}

#[test]
fn a_replay_backlog_is_a_fault_only_for_the_successor() {
    const MB: u64 = 1 << 20;
    // The standby has 40 MB left, and has replayed `speed` in each of the last four seconds.
    let behind = |mut case: Case, member, speed: u64| {
        let at = |second: u64| PostgresState {
            replayed: Some(Lsn(LSN - 40 * MB - (4 - second) * speed)),
            ..standby(0, true)
        };
        (0..=4)
            .for_each(|second| case.inputs.replay.hear(member, Some(&at(second)), after_ms(second * 1_000)));
        case.with(member, move |it| it.postgres = Some(at(4)))
    };
    let status = |case: &Case| {
        report::status(
            &Snapshot::new(case.published.view.clone(), PUBLISHED),
            &case.published.config,
            &case.inputs,
        )
    };
    let time = |case: &Case| status(case).failover_time.unwrap().sentence();
    let one = behind(Case::healthy(), N2, MB);
    one.is(Level::Ok, None, &[]);
    assert_eq!(time(&one), "expected failover time: about 4 s; n3 has a replay backlog of 0 B");
    assert!(status(&one).hints[0].starts_with("n2 has 40 MB of WAL to replay, which takes about 40 s"));
    let both = behind(one, N3, MB);
    both.is(Level::Warning, None, &["replay-backlog"]);
    assert_eq!(time(&both), "expected failover time: about 44 s; n2 has a replay backlog of 40 MB");
    let stalled = behind(behind(Case::healthy(), N2, 0), N3, 0);
    stalled.is(Level::Warning, None, &["replay-backlog"]);
    assert!(time(&stalled).starts_with("expected failover time: unknown"));
}

#[test]
fn a_stream_is_stalled_only_if_a_complete_record_does_not_arrive() {
    let is_stalled = |written: fn(u64) -> u64, postgres: fn(u64) -> PostgresState| {
        let mut case = Case::healthy();
        for second in 0..20 {
            case = case.with(N3, |it| it.postgres = Some(postgres(second)));
            case.inputs.stalls.see_primary(N1, Some(Lsn(written(second))));
            case.inputs.stalls.hear(N3, case.published.view.heartbeat(N3).unwrap(), after_ms(second * 1_000));
        }
        case.assessed().problems.iter().any(|it| it.fault.what.contains("the stream to n3 is stalled"))
    };
    assert!(is_stalled(|_| LSN, |_| standby(40, true)));
    assert!(is_stalled(|_| LSN, |second| standby(40, second % 2 == 0)), "it reconnects");
    assert!(is_stalled(|second| (10_000 + second) * 8_192, |_| standby(0, true)), "a bulk load");
    assert!(!is_stalled(|_| LSN, |_| standby(0, true)), "idle");
    assert!(!is_stalled(|_| LSN.next_multiple_of(8_192), |_| standby(0, true)), "an incomplete record");
    assert!(!is_stalled(|second| LSN + second * 999, |second| standby(99 - second / 10, true)), "slow");
    assert!(
        !is_stalled(|_| LSN, |_| PostgresState { replayed: Some(Lsn(1)), ..standby(0, true) }),
        "delayed"
    );
}

#[test]
fn maintenance_explains_only_the_absence_of_its_member_and_only_for_its_time() {
    let away = || Case::healthy().maintained(N2).without(N2);
    away().is(Level::Ok, Some(BlockerKind::NoQuorum), &[]);
    assert_eq!(Case::healthy().maintained(N2).successor().unwrap(), "n3");
    assert_eq!(away().without(N3).assessed().level, Level::Critical);
    assert_eq!(away().stopped(N3).assessed().level, Level::Warning);
    let mut late = away();
    late.inputs.unix_now = 60;
    assert_eq!(late.assessed().level, Level::Critical);
    Case::healthy().maintained(N1).is(Level::Warning, None, &["primary-in-maintenance"]);
}
