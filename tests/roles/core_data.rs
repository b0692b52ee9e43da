//! Enumerates short sequences of promotion, crash, restore, damage and rejoin, and compares the view's assessment of the local data
//! with a WAL that this test keeps itself (E16, E18, Q5, R3, R4).

use crate::member_support::quorum::{ALONE, Folds, Host, at, healthy, restart, state, streaming};
use crate::member_support::{B, C, SYSTEM, announcement, ask, frozen_on, lineage};
use pgfo_core::instances::divergence_of;
use pgfo_core::{MemberView, Nanos, Origin, Plant, Planting, Trust};
use pgfo_events::loss::{DiscardVerdict, Divergence, Limit};
use pgfo_events::rejoin::{News, Outcome, RejoinReport, RunId};
use pgfo_events::{
    Announcement, Answer, CandidacyKind, Decision, FenceReason, FreezeOutcome, HistoryCheck, Lsn,
    Observation, Position, PromotionOutcome, SyncRule, SyncState, Term, Timeline, VoteAsk, VoteExtensions,
};
use pgfo_replay::WallNanos;
use std::sync::Arc;

/// `B` has confirmed the WAL of the first timeline up to here, and no later commit was acknowledged.
const CONFIRMED: u64 = 0x200;
/// Backups end here, and damage begins here.
const EARLIER: u64 = 0x100;
const LENGTH: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Move {
    PromotionFails,
    CrashBeforeFork,
    CrashAfterFork,
    /// The promoted instance answers a probe after the end of its lease.
    LeaseEndsAfterFork,
    Reboot,
    Restore,
    /// A backup is recovered onto a new timeline, which then grows past the confirmed position.
    RestoreAndPromote,
    Damage,
}

const MOVES: [Move; 8] = [
    Move::PromotionFails,
    Move::CrashBeforeFork,
    Move::CrashAfterFork,
    Move::LeaseEndsAfterFork,
    Move::Reboot,
    Move::Restore,
    Move::RestoreAndPromote,
    Move::Damage,
];

/// The true WAL of `B`.
#[derive(Clone, Debug)]
struct Wal {
    /// The end of each timeline, beginning with timeline 1.
    ends: Vec<u64>,
    is_damaged: bool,
    /// Whether a server wrote it that no member elected.
    is_foreign: bool,
}

impl Wal {
    fn timeline(&self) -> u32 {
        self.ends.len().try_into().unwrap()
    }

    fn end(&self) -> u64 {
        *self.ends.last().unwrap()
    }

    fn replayed(&self) -> u64 {
        if self.is_damaged { EARLIER } else { self.end() }
    }

    /// Returns how much of the cluster's history can be replayed.
    fn shared(&self) -> u64 {
        self.ends[0].min(self.replayed())
    }

    fn history(&self) -> Vec<(Timeline, Lsn)> {
        (1..self.timeline()).map(Timeline).zip(self.ends.iter().copied().map(Lsn)).collect()
    }
}

#[derive(Clone)]
struct Case {
    view: MemberView,
    wal: Wal,
    is_quorum: bool,
    term: u64,
    postmaster: i64,
}

impl Case {
    fn new(is_quorum: bool) -> Self {
        let host =
            if is_quorum { Host::standby(false, healthy()) } else { Host::asynchronous_standby(false) };
        let wal = Wal { ends: vec![CONFIRMED], is_damaged: false, is_foreign: false };
        let mut case = Self { view: host.view.clone(), wal, is_quorum, term: 1, postmaster: 100 };
        case.start();
        case.read_history();
        case
    }

    fn answer(&self) -> Answer {
        Answer {
            timeline: Some(Timeline(self.wal.timeline())),
            received: None,
            streaming: false,
            receiver: false,
            waits_for_wal: true,
            postmaster_started: self.postmaster,
            ..streaming(self.wal.replayed())
        }
    }

    /// Restarts PostgreSQL as a standby, and freezes it for the next election.
    fn start(&mut self) {
        (self.postmaster, self.term) = (self.postmaster + 1, self.term + 1);
        let (term, answer, view, wal) = (Term(self.term), self.answer(), &mut self.view, &self.wal);
        view.observes(Observation::PostmasterGone { sealed: true });
        view.waits(60_000);
        view.observes(Observation::PostmasterSeen { pid: 2, sealed: true });
        view.probes(B, answer);
        if let Some(unchanged) = view.lineage_after_undone_promotion() {
            view.decides(Decision::LineageConfirmed(unchanged));
        }
        view.decides(Decision::FreezePromised { term, candidate: B, nonce: 1 });
        let outcome = if wal.is_damaged {
            FreezeOutcome::Damaged {
                replayed: Lsn(EARLIER),
                end: Lsn(wal.end()),
                system_id: SYSTEM,
                timeline: Timeline(wal.timeline()),
            }
        } else {
            frozen_on(wal.end(), wal.timeline())
        };
        view.observes(Observation::FreezeCompleted { term, outcome });
    }

    fn read_history(&mut self) {
        if let Some(fork) = self.view.history_fork(&self.wal.history()) {
            self.view.observes(Observation::HistoryChecked(HistoryCheck::Forked(fork)));
        }
    }

    /// Returns the position with which the member would run for election.
    fn bid(&self) -> Option<Position> {
        self.view.electable().ok()?;
        self.view.frozen_position(Term(self.term)).or(self.view.unannounced_promotion())
    }

    fn promote(&mut self, how: Move) {
        let (term, kind, position) = (Term(self.term), CandidacyKind::Failover, Some(at(CONFIRMED)));
        let (ask, extensions) = (ask(B, self.term, self.term, 1), VoteExtensions::default());
        let asked =
            VoteAsk { kind, ask, position, system_id: SYSTEM, roster: None, accepts_loss: false, extensions };
        self.view.decides(Decision::VoteRequested(Box::new(asked)));
        let until = self.view.after(Nanos::from_millis(1_000));
        self.view.decides(Decision::ElectionWon {
            term,
            voters: vec![B, C],
            until,
            kind,
            loss_bytes_max: None,
        });
        if self.is_quorum {
            let rule = if self.wal.timeline() == 1 { SyncRule::Blocked } else { ALONE };
            self.view.adopts(SyncState { floor: position, ..state(self.term, 9, B, rule) });
        }
        self.view.decides(Decision::PromotionOrderedOf { term, postmaster_started: self.postmaster });
        match how {
            Move::PromotionFails => {
                let outcome = PromotionOutcome::Failed { why: String::new() };
                self.view.observes(Observation::PromotionCompleted { term, outcome, commands: vec![] });
            }
            Move::CrashBeforeFork => {}
            _ => self.wal.ends.push(self.wal.end() + 48),
        }
        if how == Move::LeaseEndsAfterFork {
            self.view.probes(B, Answer { in_recovery: false, ..self.answer() });
            self.view.decides(Decision::FenceOrdered { term, why: FenceReason::NoLease });
        }
        self.view.decides(Decision::LeaseReleased { term, last_number: 99 });
    }

    /// Returns the case after a move, if that move is possible.
    fn after(&self, next: Move) -> Option<Self> {
        let mut case = self.clone();
        match next {
            Move::Reboot => case.view.observes(restart(&case.view, true)),
            Move::Restore => case.wal = Wal { ends: vec![EARLIER], is_damaged: false, is_foreign: false },
            Move::RestoreAndPromote => {
                case.wal = Wal { ends: vec![EARLIER, 0x900], is_damaged: false, is_foreign: true }
            }
            _ if self.wal.shared() < CONFIRMED => return None,
            Move::Damage => case.wal.is_damaged = true,
            how => case.promote(how),
        }
        case.start();
        Some(case)
    }

    fn check_trust(&self) -> Result<(), &'static str> {
        let is_true = |bid: Position| bid == at(self.wal.shared()) && !self.wal.is_foreign;
        require(self.bid().is_none_or(is_true), "it runs with a position that it does not have")?;
        let bound = self.view.sync_position(Term(self.term));
        require(
            !self.is_quorum || bound.is_none_or(|it| it >= at(CONFIRMED)),
            "it denies a commit that it has confirmed",
        )?;
        require(
            !self.view.has_all_commits_as_primary() || self.wal.shared() == CONFIRMED,
            "it can be adopted without the operator's consent to a loss",
        )
    }

    /// Lets `C` win, with the timeline ID that `B` may have used too, and checks that `B` becomes its standby.
    fn check_remedy(mut self, fork: u64) -> Result<(), &'static str> {
        let (line, view, wal) = (lineage(self.term, 2), &mut self.view, &self.wal);
        let winner =
            Announcement { forked: Some((lineage(1, 1), Lsn(fork))), ..announcement(self.term, C, line) };
        view.decides(Decision::AnnouncementAdopted(winner));
        if self.is_quorum {
            view.adopts(SyncState { floor: Some(at(fork)), ..state(self.term, 9, C, SyncRule::Blocked) });
        }
        let Some(&(_, timeline_begin)) = wal.history().last() else {
            return require(view.past_fork_bytes() == Some(0), "it refuses a primary that it can follow");
        };
        require(view.electable().is_err(), "it stays electable beside a newer timeline")?;
        require(divergence_of(view, B).is_some() && view.needs_rejoin(), "it starts no rejoin")?;
        let found = Divergence {
            system_id: SYSTEM,
            timeline: Timeline(wal.timeline()),
            timeline_begin,
            fork: Lsn(wal.ends[0]),
            committed_bytes: 48,
            transactions: 1,
            commit_times: Some((WallNanos(0), WallNanos(0))),
            complete: true,
        };
        let allows =
            |bytes| view.discard_verdict(&found, Limit { bytes, span: Nanos(1) }) == DiscardVerdict::Allowed;
        require(allows(48) != wal.is_foreign, "the verdict does not match the author of the WAL")?;
        require(
            allows(47) == (self.is_quorum && !wal.is_foreign),
            "the limit does not match the acknowledged commits",
        )?;

        let result = News::Result(Outcome { streams: true, ..Outcome::default() });
        view.observes(Observation::RejoinReported(Arc::new(RejoinReport::new(RunId(1), result))));
        require(view.origin() == Origin::Unknown, "it remembers the replaced data")?;
        view.decides(Decision::FollowOrdered { term: winner.term, primary: C });
        view.decides(Decision::LineageConfirmed(line));
        let caught_up = Answer { timeline: Some(line.timeline), ..streaming(0xA00) };
        view.probes(C, Answer { in_recovery: false, ..caught_up });
        view.probes(B, caught_up);
        require(
            (view.origin(), view.trust(), view.electable())
                == (Origin::Announced(line), Trust::Intact, Ok(())),
            "the rejoin does not help",
        )
    }

    fn check(&mut self) -> Result<(), &'static str> {
        self.check_trust()?;
        self.read_history();
        self.check_trust()?;
        require(self.wal.shared() < CONFIRMED || self.bid().is_some(), "complete data is not electable")?;
        [CONFIRMED, CONFIRMED + 8].into_iter().try_for_each(|fork| self.clone().check_remedy(fork))
    }

    /// Checks every continuation of `moves`, and returns their number.
    fn explore(&self, moves: &[Move]) -> Result<usize, String> {
        let mut count = 0;
        for next in MOVES {
            let Some(mut case) = self.after(next) else { continue };
            let moves = [moves, &[next]].concat();
            case.check().map_err(|why| format!("{why} after {moves:?}, with {:?}", case.wal))?;
            count += 1 + if moves.len() < LENGTH { case.explore(&moves)? } else { 0 };
        }
        Ok(count)
    }
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(otherwise) }
}

#[test]
fn with_quorum_commit_the_assessment_matches_the_true_wal() {
    assert!(Case::new(true).explore(&[]).unwrap() > 9_000);
}

#[test]
fn with_asynchronous_replication_the_assessment_matches_the_true_wal() {
    assert!(Case::new(false).explore(&[]).unwrap() > 9_000);
}

#[test]
fn the_enumeration_finds_planted_bugs() {
    for plant in [
        Plant::FailedPromotionErasesEarlier,
        Plant::InterruptedPromotionDiverges,
        Plant::GoneBackCounts,
        Plant::HistoryFileIgnored,
        Plant::DivergedFollows,
    ] {
        let _planting = Planting::of(Some(plant));
        assert!(Case::new(true).explore(&[]).is_err(), "{}", plant.name());
    }
}

#[test]
fn a_promotion_that_an_earlier_release_ordered_stays_known() {
    let mut case = Case::new(true);
    let upgrade = restart(&case.view, false);
    case.view.revision = pgfo_core::Revision::new(17);
    case.view.data.state.apply(pgfo_core::Transition::Proven { term: Term(case.term), at: at(CONFIRMED) });
    let mut case = case.after(Move::CrashAfterFork).unwrap();
    case.view.observes(upgrade);
    case.start();
    case.check().unwrap();
    case.explore(&[Move::CrashAfterFork, Move::Reboot]).unwrap();
}
