//! Simulates the actor that changes and checks `synchronous_standby_names` (Q4), and the checkpointer that applies the setting.
//! This module makes no decisions.

use super::postgres::{Postgres, Process};
use super::queue::{Event, Happening, Run};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{
    Actor, Lsn, MemberId, Observation, SyncObservation, SyncOrder, SyncReport, SyncRule, SyncSender,
};
use std::sync::Arc;

/// The range of durations, in microseconds, of one query.
const QUERY_US: (u64, u64) = (500, 8_000);
/// The range of delays, in microseconds, after which the checkpointer has applied a reload.
const CHECKPOINTER_US: (u64, u64) = (100, 60_000);
/// The interval at which the actor checks whether a change is in effect.
const VERIFY_AGAIN: Nanos = Nanos::from_millis(20);
/// The size of the WAL record that an order writes.
const RECORD_BYTES: u64 = 64;

impl World {
    /// Queues an order. Orders are performed one at a time.
    pub(super) fn synchronize(&mut self, id: MemberId, order: SyncOrder) {
        let Some(daemon) = self.node_mut(id).daemon.as_mut() else { return };
        daemon.sync_orders.push_back(order);
        if daemon.sync_orders.len() == 1 {
            self.begin_sync_order(id);
        }
    }

    fn begin_sync_order(&mut self, id: MemberId) {
        let (started, takes) = (self.now(), self.takes_us(id, QUERY_US.0, QUERY_US.1));
        self.for_daemon(id, takes, Happening::SyncPoll { started, session: None });
    }

    /// Continues the first order. `session` is the run of PostgreSQL that has received it, if any.
    pub(super) fn sync_poll(&mut self, id: MemberId, started: SimNanos, session: Option<Run>) {
        let (now, node) = (self.now(), self.node(id));
        let order = node.daemon.as_ref().and_then(|daemon| daemon.sync_orders.front().cloned());
        let Some((order, p)) = order.zip(node.postgres.as_ref()) else { return };
        let is_late = now.since(started) >= node.settings.freeze_timeout;
        let again = |session| Happening::SyncPoll { started, session };
        let is_refused = now < p.locked_until || now < node.no_descriptors_until || p.of_other_system;
        if p.process != Process::Up || is_refused || session.is_some_and(|run| run != p.run) {
            return self.end_sync_order(id, Err("PostgreSQL does not accept the connection"));
        }
        if p.is_halted(now) {
            return match is_late {
                true => self.end_sync_order(id, Err("PostgreSQL did not answer in time")),
                false => self.for_daemon(id, VERIFY_AGAIN, again(session)),
            };
        }
        let (run, writes) = (p.run, p.is_writable() && p.unserving(now).is_none() && now >= p.full_until);
        if session.is_none() {
            if order.writes_wal && writes {
                self.at_postgres(id, |p| p.lsn = Lsn(p.lsn.0 + RECORD_BYTES));
                self.stream_from(id);
            }
            if let Some(rule) = order.change.clone() {
                self.reload_setting(id, rule, false);
            }
        }
        let applies = |p: &Postgres| p.commits.waits == p.commits.names_standbys();
        let verified = order.change.is_some() && self.node(id).postgres.as_ref().is_some_and(applies);
        if order.change.is_some() && !verified && !is_late {
            return self.for_daemon(id, VERIFY_AGAIN, again(Some(run)));
        }
        self.end_senders(id);
        if let Some(report) = self.node(id).postgres.as_ref().map(|p| report_of(p, verified)) {
            self.end_sync_order(id, Ok(report));
        }
    }

    fn end_sync_order(&mut self, id: MemberId, outcome: Result<SyncReport, &str>) {
        let Some(daemon) = self.node_mut(id).daemon.as_mut() else { return };
        let Some(order) = daemon.sync_orders.pop_front() else { return };
        if !daemon.sync_orders.is_empty() {
            self.begin_sync_order(id);
        }
        let outcome = outcome.map(Arc::new).map_err(str::to_owned);
        let checked = SyncObservation::Checked { number: order.number, outcome };
        self.observe(id, Actor::PostgresController, Observation::QuorumCommit(checked));
    }

    /// Changes the setting. The WAL senders use it at once, and the checkpointer a moment later.
    pub(super) fn reload_setting(&mut self, id: MemberId, setting: SyncRule, by_hand: bool) {
        let (now, takes) = (self.now(), self.takes_us(id, CHECKPOINTER_US.0, CHECKPOINTER_US.1));
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        p.commits.setting = setting;
        // The effect of the operator's change lasts until the checkpointer has applied the next one.
        p.commits.is_emptied = by_hand || p.commits.is_emptied && !p.commits.waits;
        let (run, at) = (p.run, now.plus(takes).max(p.commits.checkpointer_stopped_until));
        self.queue.at(at, Event::CheckpointerReloads(id, run));
        self.release_commits(id);
    }

    pub(super) fn checkpointer_reloads(&mut self, id: MemberId, run: Run) {
        let now = self.now();
        let Some(p) = self.node_mut(id).postgres.as_mut().filter(|p| p.run == run) else { return };
        let stopped_until = p.commits.checkpointer_stopped_until;
        if now < stopped_until {
            return self.queue.at(stopped_until, Event::CheckpointerReloads(id, run));
        }
        p.commits.waits = p.commits.names_standbys();
        p.commits.is_emptied &= p.commits.setting == SyncRule::Unmanaged;
        self.release_commits(id);
    }
}

fn report_of(p: &Postgres, verified: bool) -> SyncReport {
    let senders = p.commits.senders.iter().filter(|_| p.is_writable());
    SyncReport {
        postmaster_started: p.name(),
        in_recovery: p.in_recovery,
        setting: p.commits.setting.clone(),
        verified,
        wal_end: if p.in_recovery { Lsn(0) } else { p.lsn },
        senders: senders
            .map(|s| SyncSender { member: s.member, flushed: s.flushed, is_ambiguous: false })
            .collect(),
        waiting: u32::try_from(p.commits.waiting.len()).unwrap_or(u32::MAX),
        fsync: true,
        delayed: false,
    }
}
