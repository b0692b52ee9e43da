//! Simulates PostgreSQL's synchronous replication: which commits wait, which confirmations reach the primary, and which commits
//! clients see. Every simulated write is a commit. Scenarios without quorum commit do not track commits.

use super::delays::RECEIVER_TIMEOUT;
use super::fact::{Commit, Fact};
use super::postgres::Postgres;
use super::queue::{Event, Run};
use super::time::SimNanos;
use super::world::World;
use pgfo_core::Nanos;
use pgfo_events::{Lsn, MemberId, SyncRule};
use std::collections::VecDeque;

/// The interval at which a confirmation is retransmitted over a cut link.
const CONFIRM_AGAIN: Nanos = Nanos::from_millis(100);

/// A WAL sender of a primary.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    pub member: MemberId,
    pub stream: Run,
    /// The position up to which the receiver has this primary's WAL.
    pub flushed: Lsn,
    /// The position that the receiver has reported, which is all that PostgreSQL goes by.
    pub claimed: Lsn,
    pub heard_at: SimNanos,
}

/// The synchronous replication of one PostgreSQL instance.
#[derive(Clone, Debug)]
pub struct Commits {
    /// `synchronous_standby_names`. The operator's own value is always empty.
    pub setting: SyncRule,
    /// Whether the operator has emptied a value that pgfo wrote.
    pub is_emptied: bool,
    /// Whether commits wait at all. Only the checkpointer updates this flag from the setting.
    pub waits: bool,
    pub checkpointer_stopped_until: SimNanos,
    pub senders: Vec<Sender>,
    /// No commit up to this position waits. The position never decreases while the instance runs.
    released_until: Lsn,
    /// The same position, if it was reached through a receiver that reported WAL of another timeline.
    falsely_until: Lsn,
    /// The commits that wait for a confirmation, with the times at which they began to wait.
    pub waiting: VecDeque<(Lsn, SimNanos)>,
    /// The time of the last acknowledgement.
    pub acknowledged_at: SimNanos,
}

impl Default for Commits {
    fn default() -> Self {
        Self {
            setting: SyncRule::Unmanaged,
            is_emptied: false,
            waits: false,
            checkpointer_stopped_until: SimNanos(0),
            senders: Vec::new(),
            released_until: Lsn(0),
            falsely_until: Lsn(0),
            waiting: VecDeque::new(),
            acknowledged_at: SimNanos(0),
        }
    }
}

impl Commits {
    /// Returns whether the setting names a standby.
    pub fn names_standbys(&self) -> bool {
        self.setting == SyncRule::Blocked || self.setting.count() > 0
    }

    /// Returns the position that enough listed receivers have reached.
    fn reached(&self, position: impl Fn(&Sender) -> Lsn) -> Lsn {
        let named =
            || self.senders.iter().filter(|s| self.setting.standbys().contains(&s.member)).map(&position);
        let suffices =
            |lsn: &Lsn| named().filter(|at| at >= lsn).count() >= usize::from(self.setting.count());
        named().filter(suffices).max().unwrap_or_default()
    }

    /// Returns the position up to which commits are acknowledged.
    fn release(&mut self) -> Lsn {
        let claimed = self.reached(|sender| sender.claimed);
        if claimed > self.released_until.max(self.reached(|sender| sender.flushed)) {
            self.falsely_until = claimed;
        }
        self.released_until = self.released_until.max(claimed);
        if self.waits { self.released_until } else { Lsn(u64::MAX) }
    }
}

impl World {
    /// Lets the commit that a primary has just written wait for its confirmations.
    pub(super) fn commit(&mut self, id: MemberId) {
        if !self.tracks_commits {
            return;
        }
        let now = self.now();
        // A backend without a postmaster never ends its wait with an acknowledgement.
        self.at_postgres(id, |p| {
            if p.is_writable() || !p.commits.waits {
                p.commits.waiting.push_back((p.lsn, now));
            }
        });
        self.release_commits(id);
    }

    /// Acknowledges the commits that have enough confirmations.
    pub(super) fn release_commits(&mut self, id: MemberId) {
        let now = self.now();
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        let released = p.commits.release();
        let count = p.commits.waiting.partition_point(|(lsn, _)| *lsn <= released);
        let Some(last) = count.checked_sub(1) else { return };
        let (lsn, waited) = (p.commits.waiting[last].0, now.since(p.commits.waiting[0].1));
        p.commits.waiting.drain(..count);
        p.commits.acknowledged_at = now;
        let confirmations = if p.commits.waits { p.commits.setting.count() } else { 0 };
        let commit = Commit { member: id, branch: p.branch, lsn, by_hand: p.commits.is_emptied };
        let is_false = p.commits.waits && lsn <= p.commits.falsely_until;
        self.fact(Fact::Acknowledged { commit, confirmations, waited, is_false });
    }

    /// Handles an instance that begins to accept connections. A primary shows all of its commits from now on, including those
    /// that no standby has confirmed.
    pub(super) fn open_for_commits(&mut self, id: MemberId) {
        let tracks = self.tracks_commits;
        let Some(p) = self.node_mut(id).postgres.as_mut().filter(|_| tracks) else { return };
        p.commits.senders.clear();
        (p.commits.released_until, p.commits.falsely_until) = (Lsn(0), Lsn(0));
        p.commits.waiting.clear();
        let commit = Commit { member: id, branch: p.branch, lsn: p.lsn, by_hand: p.commits.is_emptied };
        if p.is_writable() {
            self.fact(Fact::Shown(commit));
        }
    }

    /// Sends a receiver's flush position to its source.
    pub(super) fn confirm(
        &mut self,
        from: MemberId,
        source: MemberId,
        stream: Run,
        flushed: Lsn,
        claimed: Lsn,
    ) {
        let primary = self.node(source).postgres.as_ref().filter(|p| self.tracks_commits && p.is_writable());
        let Some(run) = primary.map(|p| p.run) else { return };
        let number = self.network.number(from, source);
        let latency = self.network.latency(self.now(), from, source, number);
        let sender = Sender { member: from, stream, flushed, claimed, heard_at: self.now() };
        self.queue.after(latency, Event::Confirmed(source, run, Box::new(sender)));
    }

    /// Handles a confirmation that arrives at a primary. It counts even if its sender has frozen or died in the meantime.
    pub(super) fn confirmed(&mut self, id: MemberId, run: Run, sender: Box<Sender>) {
        let now = self.now();
        if self.node(id).postgres.as_ref().is_none_or(|p| p.run != run) {
            return;
        }
        if now.since(sender.heard_at) >= RECEIVER_TIMEOUT && !self.is_streaming(id, &sender) {
            return;
        }
        if !self.network.reaches(sender.member, id) {
            return self.queue.after(CONFIRM_AGAIN, Event::Confirmed(id, run, sender));
        }
        self.end_senders(id);
        self.at_postgres(id, |p| {
            let senders = &mut p.commits.senders;
            let is_newer = |s: &Sender| (s.stream, s.flushed) > (sender.stream, sender.flushed);
            if !senders.iter().any(|s| s.member == sender.member && is_newer(s)) {
                senders.retain(|s| s.member != sender.member);
                senders.push(Sender { heard_at: now, ..*sender });
            }
        });
        self.release_commits(id);
    }

    /// Ends the WAL senders whose receivers are gone. The sender of an unreachable receiver remains until it times out.
    pub(super) fn end_senders(&mut self, id: MemberId) {
        let now = self.now();
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        let mut senders = std::mem::take(&mut p.commits.senders);
        senders.retain(|sender| {
            let is_silent = !self.node(sender.member).runs(now) || !self.network.reaches(sender.member, id);
            self.is_streaming(id, sender) || is_silent && now.since(sender.heard_at) < RECEIVER_TIMEOUT
        });
        self.at_postgres(id, |p| p.commits.senders = senders);
    }

    fn is_streaming(&self, source: MemberId, sender: &Sender) -> bool {
        let node = self.node(sender.member);
        let standby = node.postgres.as_ref().and_then(|p| p.receiver);
        let receiver = standby.or_else(|| node.store.as_ref()?.receiver);
        receiver.is_some_and(|r| r.source == source && r.run == sender.stream)
    }

    /// Gives a member the setting of `source`, as a base backup and `pg_rewind` do.
    pub(super) fn copy_setting(&mut self, id: MemberId, source: MemberId) {
        let setting = self.node(source).postgres.as_ref().map(|p: &Postgres| p.commits.setting.clone());
        self.at_postgres(id, |p| p.commits.setting = setting.unwrap_or(SyncRule::Unmanaged));
    }
}
