//! Simulates PostgreSQL failures: crash recovery under the same postmaster, a full disk, and a partial promotion. This module
//! makes no failover decisions.

use super::fact::Fact;
use super::postgres::Process;
use super::queue::{Event, Happening, Run};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::{Nanos, Plant, planted};
use pgfo_events::{MemberId, PromotionOutcome, SyncRule};

impl World {
    /// Crashes a backend. The postmaster terminates all other processes, including the WAL receiver, and runs crash recovery.
    /// The postmaster keeps its process and its start time.
    pub(super) fn backend_crashes(&mut self, id: MemberId) {
        let now = self.now();
        let run = self.fresh();
        let ready = self.takes_us(id, 50_000, 3_000_000);
        // A promotion is requested through a file, which the startup process may find when it restarts.
        let found_again = self.takes_us(id, 0, 1_000).0 < 500_000;
        let node = self.node_mut(id);
        if node.guard.fencing {
            return;
        }
        let Some(p) = node.postgres.as_mut().filter(|p| p.process == Process::Up && !p.is_halted(now)) else {
            return;
        };
        // Q8: with quorum commit, a primary has `restart_after_crash = off`.
        let is_managed = p.commits.setting != SyncRule::Unmanaged || p.commits.is_emptied;
        if is_managed && !p.in_recovery && !planted(Plant::ReopensInPlace) {
            let running = p.run;
            return self.postgres_killed(id, running);
        }
        let promoting = node.promoting.take();
        p.process = Process::Starting;
        p.run = run;
        p.replayed = false;
        p.received = false;
        // A pending configuration change takes effect at once.
        p.held |= std::mem::take(&mut p.freezes);
        if p.receiver.take().is_some() {
            self.for_daemon(id, Nanos(200_000), Happening::ReceiverEnded);
        }
        self.fact(Fact::WritabilityChanged);
        self.log_line(|_| format!("m{} PostgreSQL recovers from a crash", id.0));
        self.lose_streams(id);
        self.queue.after(ready, Event::PostgresReady(id, run));
        if let Some((term, _, turn)) = promoting {
            let outcome = PromotionOutcome::Unknown { why: "the connection was lost".to_owned() };
            self.for_daemon(
                id,
                Nanos(10_000_000),
                Happening::PromotionEnded { turn, term, outcome: Box::new(outcome) },
            );
            if found_again {
                self.queue.after(Nanos(ready.0 + 1_000_000), Event::PostgresPromoted(id, run));
            }
        }
    }

    /// Gives every standby that streams from `source` a part of the record in which that primary is about to die.
    pub(super) fn tear_record(&mut self, source: MemberId, bytes: u64) {
        for id in self.scenario.ids() {
            let streams = |p: &super::postgres::Postgres| p.receiver.is_some_and(|r| r.source == source);
            if self.node(id).postgres.as_ref().is_some_and(streams) {
                let part = self.takes_us(id, 8, bytes).0 / 1_000;
                if let Some(p) = self.node_mut(id).postgres.as_mut() {
                    p.torn = part.next_multiple_of(8);
                }
            }
        }
    }

    /// Fills PostgreSQL's disk. A WAL receiver exits at once, and a primary fails at its next write.
    pub(super) fn postgres_disk_full(&mut self, id: MemberId, until: SimNanos) {
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        p.full_until = until;
        if let Some(stream) = p.receiver.map(|r| r.run) {
            self.receiver_lost(id, stream);
        }
    }

    /// Kills an instance that has to write while its disk is full. Returns whether the instance was killed.
    pub(super) fn dies_of_full_disk(&mut self, id: MemberId, run: Run) -> bool {
        let now = self.now();
        let full = |p: &super::postgres::Postgres| p.run == run && p.lives() && now < p.full_until;
        if !self.node(id).postgres.as_ref().is_some_and(full) {
            return false;
        }
        self.log_line(|_| format!("m{} PostgreSQL crashes because its disk is full", id.0));
        self.postgres_killed(id, run);
        true
    }

    /// Kills PostgreSQL after a promotion has removed the seal and before the new branch exists.
    pub(super) fn half_promoted(&mut self, id: MemberId, run: Run) {
        let Some(p) = self.node_mut(id).postgres.as_mut().filter(|p| p.run == run) else { return };
        if p.process != Process::Up || !p.in_recovery {
            return;
        }
        p.signal = false;
        self.log_line(|_| format!("m{} PostgreSQL crashes during its promotion", id.0));
        self.postgres_killed(id, run);
    }
}
