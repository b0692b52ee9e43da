//! A snapshot of the primary's host that is taken and restored during a pause (M7).

use super::fact::Fact;
use super::node::Node;
use super::postgres::BranchId;
use super::queue::Event;
use super::time::SimNanos;
use super::world::World;
use pgfo_events::{FlushedMark, Incarnation, Lsn, MemberId, PauseId, Term};
use pgfo_replay::Seq;

/// The disk of a host at one instant.
#[derive(Clone, Copy, Debug)]
pub(super) struct Snapshot {
    /// The index of the fault that took the snapshot.
    fault: usize,
    member: MemberId,
    records: usize,
    promises: Promises,
    data: (BranchId, Lsn, bool),
}

/// The binding part of a log: its pause, incarnation, highest term and roster number.
type Promises = (PauseId, Incarnation, Term, u32);

/// Returns the promises of a primary whose pause is in force.
fn promises(node: &Node) -> Option<Promises> {
    let view = node.view().filter(|view| view.pause_protects() && view.leadership.tenure.is_some())?;
    Some((view.pauses.paused?, node.log.incarnation, view.term_seen(), view.membership.roster.number))
}

impl World {
    /// Takes a snapshot of the paused primary, if there is one, and schedules its restore.
    pub(super) fn take_snapshot(&mut self, fault: usize, restore_at: SimNanos) {
        let snapshot = self.nodes.iter().find_map(|node| {
            let data = node.postgres.as_ref().map(|p| (p.branch, p.lsn, p.signal))?;
            Some(Snapshot {
                fault,
                member: node.id,
                records: node.log.records.len(),
                promises: promises(node)?,
                data,
            })
        });
        self.snapshots.extend(snapshot);
        self.queue.at(restore_at, Event::FaultEnds(fault));
    }

    /// Flushes the log while a snapshot exists. A real log is flushed every two seconds, but the simulator does that only when
    /// it matters: peers recognize a restore by the flushed position.
    pub(super) fn flush_for_snapshot(&mut self, id: MemberId) {
        if self.snapshots.is_empty() {
            return;
        }
        let node = self.node_mut(id);
        if let Some(daemon) = node.daemon.as_mut() {
            daemon.wanted = Seq(node.log.records.len() as u64);
        }
        self.flush(id);
    }

    /// Restores the snapshot and boots the host, provided that the pause is still in force and all peers can recognize the restore.
    pub(super) fn restore_snapshot(&mut self, fault: usize) {
        let Some(at) = self.snapshots.iter().position(|snapshot| snapshot.fault == fault) else { return };
        let Snapshot { member, records, promises: before, data, .. } = self.snapshots.remove(at);
        let is_later = |mark: FlushedMark| mark.incarnation == before.1 && mark.seq.0 > records as u64;
        let has_stored_later = |peer: &mut Node| {
            let stored = peer.log.fold(peer.log.flushed, &peer.settings);
            stored.view().peer(member).is_some_and(|p| is_later(p.flushed))
        };
        let unchanged = !self.healed && promises(self.node(member)) == Some(before);
        if !unchanged || !self.nodes.iter_mut().filter(|node| node.id != member).all(has_stored_later) {
            return;
        }
        self.log_line(|_| format!("-- m{} is restored from its snapshot", member.0));
        self.kill_host(member, self.now());
        let node = self.node_mut(member);
        // A crash since the snapshot may have replaced the log's tail, and a log holds only whole batches.
        let starts_batch = |at: &usize| node.log.records.get(*at).is_none_or(|record| record.cause.is_none());
        let records = (0..=records).rev().find(starts_batch).unwrap_or(0);
        node.log.records.truncate(records);
        node.log.flushed = node.log.records.len();
        self.at_postgres(member, |p| (p.branch, p.lsn, p.signal) = data);
        self.fact(Fact::LogLost { member, noticed: false });
        self.fact(Fact::SnapshotRestored { member });
    }
}
