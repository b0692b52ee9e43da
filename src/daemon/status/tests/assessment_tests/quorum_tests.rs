//! Assesses a cluster with quorum commit, as its primary `n1` or its standby `n2` sees it.

use super::*;
use pgfo_api::replication::Mode;
use pgfo_events::{SyncObstacle, SyncPolicy, SyncRule, SyncStanding, SyncState, SyncVersion};
use pgfo_postgres::Awaited;
use pgfo_system::runbook::Heading;

const POLICY: SyncPolicy = SyncPolicy { standbys: 1, strict: false, other_location: false, edition: 0 };
const VERSION: SyncVersion = SyncVersion { term: TERM, number: 4 };

impl Case {
    /// Returns the view of `n2`. The primary's setting and the state have `count` and `named`, and these standbys keep up.
    fn quorum(count: u8, named: &[MemberId], confirming: &[MemberId]) -> Self {
        let mut case = Self { published: Published::by("n2", 60_000), ..Self::healthy() };
        let (view, rule) = (&mut case.published.view, SyncRule::any(count, named.to_vec()));
        view.membership.roster.incarnations = vec![Some(view.process.incarnation); 3];
        view.primary_status.primary_lsn = Some((TERM, Lsn(LSN)));
        view.settings.extensions.sync_policy = POLICY;
        view.quorum_commit.flushed = VERSION;
        view.quorum_commit.setting.applied = Some((SyncRule::Blocked, Lsn(0)));
        view.quorum_commit.state = Some(Arc::new(SyncState {
            version: VERSION,
            primary: N1,
            policy: POLICY,
            rule: rule.clone(),
            floor: None,
            reached: count,
            lossless_since: TERM,
        }));
        let primary = &mut view.peers[usize::from(N1.0)];
        primary.capabilities = Some(pgfo_events::Capabilities::CURRENT);
        primary.readiness = Some(Arc::new(pgfo_events::Readiness::new(1, "n1", Vec::new())));
        let standing =
            |applied| SyncStanding { version: VERSION, policy: POLICY, applied, ..SyncStanding::default() };
        case.with(N1, |it| {
            it.postgres = Some(PostgresState { in_recovery: Some(false), ..standby(0, false) });
            it.extensions.sync =
                SyncStanding { confirming: confirming.to_vec(), ..standing(Some(rule.clone())) };
        })
        .with(N3, |it| {
            (it.postgres, it.extensions.sync) = (Some(standby(0, true)), standing(Some(SyncRule::Blocked)))
        })
    }

    fn status(&self) -> StatusReport {
        report::status(
            &Snapshot::new(self.published.view.clone(), PUBLISHED),
            &self.published.config,
            &self.inputs,
        )
    }

    fn fault(&self, heading: Heading) -> Option<String> {
        self.status()
            .faults
            .into_iter()
            .find(|fault| fault.heading() == Some(heading))
            .map(|fault| fault.what)
    }

    fn alerts(&self, heading: Heading) -> Option<Level> {
        let problems = self.assessed().problems;
        problems.iter().find(|problem| problem.fault.kind == heading.kind()).map(|problem| problem.level)
    }

    fn lasting(mut self, heading: Heading) -> Self {
        self.inputs.sync.lasting.push(heading);
        self
    }

    fn primary_lost(mut self) -> Self {
        self.published.view.primary_status.verdict = Verdict::Unreachable;
        self.without(N1).with(N3, |it| it.verdict = Verdict::Unreachable)
    }
}

#[test]
fn a_standby_reports_the_copies_and_a_failover_without_loss() {
    let case = Case::quorum(1, &[N2, N3], &[N2, N3]).with(N3, |it| it.postgres = Some(standby(900, true)));
    let replication = case.status().replication;
    let commits = replication.commits;
    assert_eq!((commits.mode, commits.copies, commits.commits_wait), (Mode::Quorum, Some(2), false));
    assert!(replication.settled && replication.confirming == ["n2", "n3"], "{replication:?}");
    let failover = case.assessed().failover;
    assert!(failover.sentence().ends_with("and lose no acknowledged commit"), "{failover:?}");
    assert_eq!(failover.loss_bytes, Some(0));
    assert!(!Case::healthy().assessed().failover.lossless);

    let mut unchecked = case;
    unchecked.published.view.peers[usize::from(N1.0)].readiness = None;
    let failover = unchecked.assessed().failover;
    assert!(!failover.lossless && failover.sentence().contains("lose no confirmed commit"), "{failover:?}");
}

#[test]
fn a_single_copy_is_a_fault_at_once_and_an_alert_if_it_lasts() {
    let alone = || Case::quorum(0, &[], &[]);
    assert!(alone().fault(Heading::CopiesMissing).unwrap().contains("only 1 copy instead of 2"));
    assert_eq!(alone().status().replication.failover_needs, ["n1"]);
    let failover = alone().assessed().failover;
    assert_eq!((failover.possible, failover.lossless), (false, false));
    assert_eq!(alone().alerts(Heading::CopiesMissing), None);
    let lasting = || alone().lasting(Heading::CopiesMissing);
    assert_eq!(lasting().alerts(Heading::CopiesMissing), Some(Level::Warning));
    assert_eq!(lasting().assessed().problems[0].fault.kind, "failover-impossible");

    assert_eq!(lasting().announced(N3, WorkKind::Restart, false).alerts(Heading::CopiesMissing), None);
    assert!(lasting().announced(N3, WorkKind::Restart, true).alerts(Heading::CopiesMissing).is_some());
    let mut excluded = lasting();
    excluded.inputs.sync.excluded.push(N3);
    assert_eq!(excluded.alerts(Heading::CopiesMissing), None);
}

#[test]
fn waiting_commits_are_critical_even_during_planned_work() {
    let busy = Case::quorum(1, &[N2, N3], &[N2]).with(N1, |it| it.extensions.sync.waiting = 9);
    assert_eq!(busy.fault(Heading::CommitsWait), None);
    assert!(busy.status().hints.iter().any(|hint| hint.starts_with("n3 does not confirm commits")));
    let waiting = || Case::quorum(1, &[N3], &[]).stopped(N3).lasting(Heading::CommitsWait);
    assert!(waiting().fault(Heading::CommitsWait).unwrap().contains("its PostgreSQL is not running"));
    let restarting = waiting().announced(N3, WorkKind::Restart, false);
    assert_eq!(restarting.alerts(Heading::CommitsWait), Some(Level::Critical));
    let unmanaged = waiting().without(N1);
    assert!(unmanaged.fault(Heading::CommitsWait).unwrap().contains("start the daemon of n1"));
}

#[test]
fn a_synchronous_standby_whose_position_proves_nothing_is_named() {
    let restored = || {
        let case = Case::quorum(1, &[N2, N3], &[N2, N3]);
        case.with(N3, |it| it.extensions.sync.obstacle = Some(SyncObstacle::MayHaveGoneBack))
    };
    assert!(restored().fault(Heading::FailoverWouldWait).unwrap().contains("only on n1 and n3"));
    assert_eq!(restored().assessed().failover.blocker.unwrap().kind, BlockerKind::MemberNeeded);
    let waiting = restored().primary_lost();
    assert_eq!(waiting.status().replication.needed, ["n1", "n3"]);
    assert!(waiting.fault(Heading::MemberNeeded).unwrap().contains("--accept-data-loss"));
    assert!(!waiting.fault(Heading::PrimaryDown).unwrap().contains("automatically"));

    let mut ordinary = Case::quorum(1, &[N2, N3], &[N2, N3]).primary_lost();
    assert_eq!(ordinary.fault(Heading::MemberNeeded), None);
    ordinary.inputs.sync.unproven =
        Some(pgfo_operator::Unproven { needed: vec![N1, N3], ..Default::default() });
    assert!(ordinary.fault(Heading::MemberNeeded).unwrap().contains("could not be read or fetched"));
    ordinary.inputs.fetch = Some((N2, N3));
    assert!(ordinary.fault(Heading::PrimaryDown).unwrap().contains("n2 is fetching WAL from n3"));
    let at =
        |seconds: u64, mb: u64| (pgfo_core::BootNanos(seconds * 1_000_000_000), pgfo_events::Lsn(mb << 20));
    let progress = crate::reports::fetch::FetchProgress::new(at(10, 100), at(12, 200), at(0, 600).1);
    ordinary.inputs.fetch_progress = Some(progress);
    assert!(
        ordinary.fault(Heading::PrimaryDown).unwrap().contains("100 MB of 500 MB, and needs about 8 s more")
    );
    assert!(ordinary.status().faults.iter().all(|fault| !fault.what.contains("pgfo adopt")));
}

#[test]
fn a_mode_that_is_configured_and_not_in_force_is_a_fault() {
    let edited = Case::healthy().with(N2, |it| it.extensions.sync.policy = POLICY).without(N3);
    let what = edited.fault(Heading::ModeNotInForce).unwrap();
    for part in ["is configured on n2", "n1 is configured for asynchronous", "n3 is unreachable"] {
        assert!(what.contains(part), "{what}");
    }
    let mut outdated =
        Case::quorum(1, &[N2, N3], &[N2, N3]).with(N3, |it| it.extensions.sync.policy.standbys = 0);
    assert!(outdated.fault(Heading::ModeNotInForce).is_some());
    Arc::make_mut(outdated.published.view.quorum_commit.state.as_mut().unwrap()).policy.edition = 1;
    assert_eq!(outdated.fault(Heading::ModeNotInForce), None);
}

#[test]
fn without_fencing_no_failover_is_called_lossless() {
    let mut case = Case::quorum(1, &[N2, N3], &[N2, N3]);
    case.published.view.settings.fencing = Fencing::Off;
    assert!(case.fault(Heading::GuaranteeAtRisk).is_some() && !case.assessed().failover.lossless);
}

#[test]
fn one_failed_probe_does_not_show_a_streaming_standby_as_stopped() {
    let silent = |streaming| {
        let postgres = PostgresState { alive: false, sealed: true, ..standby(0, streaming) };
        Case::healthy().with(N2, move |it| it.postgres = Some(postgres))
    };
    assert_eq!(silent(true).status().members[1].state.label(), "not answering");
    assert_eq!(silent(true).alerts(Heading::PostgresDown), None);
    let mut lasting = silent(true);
    lasting.inputs.long_silent.push(N2);
    assert_eq!(lasting.alerts(Heading::PostgresDown), Some(Level::Warning));
}

#[test]
fn a_commit_that_was_seen_to_wait_is_reported_with_its_cause_in_either_mode() {
    let seen = |mut case: Case, seconds, awaited| {
        let (setting, lasted) = ("ANY 1 (n3)".to_owned(), Some(Duration::from_secs(seconds)));
        case.inputs.commits_waiting =
            Some(pgfo_actors::CommitsWaiting { primary: N1, setting, sessions: 2, lasted, awaited });
        case
    };
    let replay =
        || Awaited::Standbys { absent: vec![], not_flushing: vec![], not_replaying: vec!["n3".to_owned()] };
    let quorum = || Case::quorum(1, &[N3], &[N3]);
    let held = seen(quorum(), 1, replay());
    assert!(held.fault(Heading::CommitsWait).unwrap().contains("remote_apply requires, by n3"));
    assert!(held.status().replication.commits.commits_wait);
    assert_eq!(held.alerts(Heading::CommitsWait), Some(Level::Warning));
    assert_eq!(seen(quorum(), 7, replay()).alerts(Heading::CommitsWait), Some(Level::Critical));
    assert_eq!(seen(Case::healthy(), 1, replay()).alerts(Heading::CommitsWait), Some(Level::Critical));
    let writing = seen(Case::quorum(1, &[N3], &[]), 1, Awaited::Checkpointer);
    assert!(writing.fault(Heading::CommitsWait).unwrap().contains("they wait for the checkpointer"));
}

#[test]
fn maintenance_hides_neither_the_failure_of_another_standby_nor_an_outage() {
    let alone = || Case::quorum(0, &[], &[]).lasting(Heading::CopiesMissing);
    assert_eq!(alone().maintained(N2).alerts(Heading::CopiesMissing), Some(Level::Warning));
    assert_eq!(alone().maintained(N2).maintained(N3).alerts(Heading::CopiesMissing), None);
    let mut survivor = alone().maintained(N2).primary_lost().without(N3);
    let view = &mut survivor.published.view;
    view.started_at = BootNanos(0);
    assert!(view.now.0 > 15_000_000_000, "the daemon is past its start");
    assert_eq!(survivor.alerts(Heading::OutOfTouch), Some(Level::Critical));
}
