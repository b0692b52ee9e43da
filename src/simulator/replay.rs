//! Simulates damaged WAL, its repair, and the replay that precedes a promotion (E18). This module makes no decisions.

use super::dispatcher::POLL;
use super::fact::Fact;
use super::operation_slot::Turn;
use super::postgres::{BranchId, Histories, Postgres, Process};
use super::queue::Happening;
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Actor, FreezeOutcome, Lsn, MemberId, Observation, ReplayOutcome, Term};

/// The unflushed WAL of which a part survives a power cut.
const UNFLUSHED_BYTES: u64 = 16_384;
/// A real daemon flushes every record within this time. Only a flushed record can reveal a faulty disk.
const LOG_UNFLUSHED_MAX: Nanos = Nanos::from_millis(2_000);

/// A damaged record in a standby's WAL.
#[derive(Clone, Copy, Debug)]
pub struct Damage {
    /// The position at which the record begins.
    at: Lsn,
    /// Whether replay has tried to read the record. Until then, the standby only seems to replay late.
    is_reached: bool,
}

impl Postgres {
    /// Returns the end of the WAL that can be replayed.
    pub fn intact_until(&self) -> Lsn {
        self.damage.map_or(self.lsn, |damage| damage.at.min(self.lsn))
    }

    /// Returns whether replay has stopped at a damaged record. PostgreSQL then ends each WAL receiver at once.
    pub fn is_stuck(&self) -> bool {
        self.damage.is_some_and(|damage| damage.is_reached)
    }

    /// Lets replay advance to the damaged record, if that record has arrived.
    pub(super) fn reach_damage(&mut self) {
        self.damage =
            self.damage.filter(|damage| damage.at < self.lsn).map(|it| Damage { is_reached: true, ..it });
    }

    /// Returns what a freeze finds on this standby.
    pub(super) fn frozen_outcome(&self, histories: &Histories) -> FreezeOutcome {
        let (answer, system_id, timeline) =
            (self.answer(histories), self.system_id(), histories.timeline_read(self.branch));
        if self.is_stuck() && answer.waits_for_wal {
            return FreezeOutcome::Damaged {
                replayed: self.intact_until(),
                end: self.lsn,
                system_id,
                timeline,
            };
        }
        FreezeOutcome::FrozenAt {
            lsn: answer.lsn(),
            received: self.received,
            settled: answer.waits_for_wal,
            system_id,
            timeline,
        }
    }
}

impl World {
    pub(super) fn damage_wal(&mut self, id: MemberId) {
        self.at_postgres(id, |p| {
            if p.receiver.is_some_and(|receiver| !receiver.loops) {
                p.damage.get_or_insert(Damage { at: p.lsn, is_reached: false });
            }
        });
        if self.node(id).postgres.as_ref().is_some_and(|p| p.damage.is_some()) {
            self.fact(Fact::Impaired { member: id });
        }
    }

    pub(super) fn tear_wal(&mut self, flushed_bytes: u64, until: SimNanos) {
        let [id] = self.writers()[..] else { return };
        let now = self.node(id).boot(self.now());
        let log = &mut self.node_mut(id).log;
        let recent = log
            .records
            .iter()
            .skip(log.flushed)
            .position(|it| it.cause.is_none() && now.nanos_since(it.boot) < LOG_UNFLUSHED_MAX.0);
        if flushed_bytes > 0 {
            log.flushed += recent.unwrap_or(0);
        }
        self.kill_host(id, until);
        self.at_postgres(id, |p| {
            p.damage = Some(Damage { at: Lsn(p.lsn.0.saturating_sub(flushed_bytes)), is_reached: true });
            p.lsn.0 += UNFLUSHED_BYTES;
        });
        if flushed_bytes > 0 {
            self.fact(Fact::Impaired { member: id });
        }
    }

    pub(super) fn reach_damage(&mut self, id: MemberId) {
        self.at_postgres(id, Postgres::reach_damage);
        if let Some(receiver) =
            self.node(id).postgres.as_ref().filter(|p| p.is_stuck()).and_then(|p| p.receiver)
        {
            self.receiver_lost(id, receiver.run);
        }
    }

    /// Returns the end of the intact WAL that a member has from `at` on, if its history contains that position of the branch.
    pub(super) fn intact_after(
        &self,
        member: MemberId,
        branch: BranchId,
        at: Lsn,
    ) -> Option<(BranchId, Lsn)> {
        let node = self.node(member);
        let (tip, end) = match (&node.store, &node.postgres) {
            (Some(store), _) => {
                store.wal.filter(|wal| wal.begin <= at).map(|wal| (wal.branch, wal.end.lsn))?
            }
            (_, Some(p)) if p.process == Process::Up => {
                (p.branch, if at > p.intact_until() { p.lsn } else { p.intact_until() })
            }
            _ => return None,
        };
        (self.histories.shared(branch, tip)?.min(end) >= at).then_some((tip, end))
    }

    /// Returns the WAL that a running standby can get from another member's daemon now.
    pub(super) fn importable(&self, id: MemberId, from: MemberId) -> Option<(BranchId, Lsn)> {
        let (now, source, p) = (self.now(), self.node(from), self.node(id).postgres.as_ref()?);
        let answers = source.daemon.is_some()
            && now >= source.daemon_frozen_until()
            && self.network.carries_wal(now, id, from);
        let replays = p.process == Process::Up
            && p.in_recovery
            && now >= p.frozen.until.max(p.full_until)
            && p.slow_replay.is_none();
        if answers && replays { self.intact_after(from, p.branch, p.intact_until()) } else { None }
    }

    /// Overwrites a damaged record with the copy of another member.
    pub(super) fn repair_wal(&mut self, id: MemberId, from: MemberId) {
        self.reach_damage(id);
        let Some(p) = self.node(id).postgres.as_ref().filter(|p| p.is_stuck()) else { return };
        let Some((branch, end)) = self.importable(id, from).filter(|(_, end)| *end > p.intact_until()) else {
            return;
        };
        // Replay leaves the timeline at the source's fork, and never reads the local WAL after it.
        let fork = self.histories.shared(p.branch, branch).unwrap_or(end);
        self.at_postgres(id, |p| (p.damage, p.lsn) = (None, p.lsn.min(fork)));
    }

    pub(super) fn replay(&mut self, id: MemberId, term: Term, until: Lsn) {
        let turn = self.begin_turn(id, Some(term));
        self.reach_damage(id);
        self.for_daemon(id, Nanos::from_millis(1), Happening::ReplayPoll { turn, term, until });
    }

    pub(super) fn replay_poll(&mut self, id: MemberId, turn: Turn, term: Term, until: Lsn) {
        let Some(p) = &self.node(id).postgres else { return };
        let answer = p.answer(&self.histories);
        let outcome = match answer.replayed.filter(|_| p.process == Process::Up) {
            None => ReplayOutcome::Unknown { why: "PostgreSQL is not running as a standby".to_owned() },
            Some(at) if at >= until => ReplayOutcome::Reached,
            Some(at) if answer.waits_for_wal => ReplayOutcome::Stopped { at },
            Some(_) => return self.for_daemon(id, POLL, Happening::ReplayPoll { turn, term, until }),
        };
        self.observe(id, Actor::PostgresController, Observation::ReplayCompleted { term, outcome });
    }
}
