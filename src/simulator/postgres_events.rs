//! Simulates the layer below the daemon: PostgreSQL's processes and WAL, the guard, and the clients.

use super::delays::{FENCE_RETRY, GUARD_CHECK_INTERVAL, RECEIVER_RETRY, RECEIVER_TIMEOUT};
use super::draw::Domain;
use super::fact::Fact;
use super::fault::Moment;
use super::guard::GuardState;
use super::postgres::{Fit, Postgres, Process, Receiver};
use super::queue::{Event, Happening, Run};
use super::sessionless::LOCK_FILE_EARLY;
use super::time::SimNanos;
use super::transcript::HostEvent;
use super::world::World;
use pgfo_core::{MemberView, Nanos, Plant, planted};
use pgfo_events::{FenceOutcome, Fencing, GuardReport, Lsn, MemberId, PromotionOutcome, Term};
use pgfo_replay::BootNanos;

/// A larger bulk write in a scenario file is limited to this size, so that positions cannot overflow.
const BULK_BYTES_MAX: u64 = 1 << 40;

const SEGMENT_BYTES: u64 = 16 << 20;

impl World {
    // ---- guard ------------------------------------------------------------------------------

    pub(super) fn arm_guard(&mut self, id: MemberId, term: Term, until: BootNanos) {
        let now = self.now();
        let node = self.node_mut(id);
        if !node.guard.reached {
            node.guard.say(term, until, node.log.incarnation);
            return self.for_daemon(id, Nanos(200_000), Happening::GuardReplied(GuardReport::Lost));
        }
        let boot = node.boot(now);
        let reserve = node.settings.fence_reserve;
        let held = node.guard.arm(boot, reserve, term, until, node.log.incarnation);
        if held {
            self.await_deadline(id);
        }
        let report = if held { GuardReport::Armed { term, until } } else { GuardReport::Refused { term } };
        self.for_daemon(id, Nanos(200_000), Happening::GuardReplied(report));
    }

    /// Schedules the guard's fence at its deadline minus the reserve, or at the limit of a suspension.
    pub(super) fn await_deadline(&mut self, id: MemberId) {
        let now = self.now();
        let node = self.node(id);
        let reserve = node.guard.armed().map_or(0, |_| node.settings.fence_reserve.0);
        if let GuardState::Armed { until, .. } | GuardState::Suspended { until, .. } = node.guard.state {
            let due = BootNanos(until.0.saturating_sub(reserve));
            let deadline = Event::GuardDeadline(id, node.guard.run, until);
            let at = node.clock.instant(due).max(now);
            self.queue.at(at, deadline);
        }
    }

    pub(super) fn guard_deadline(&mut self, id: MemberId, run: Run, until: BootNanos) {
        if planted(Plant::WritesWithoutLease) || planted(Plant::GuardForgets) {
            return;
        }
        let guard = &self.node(id).guard;
        if guard.run == run
            && matches!(guard.state, GuardState::Armed { until: u, .. } | GuardState::Suspended { until: u, .. } if u == until)
        {
            // The event for the deadline minus the reserve may have been queued twice.
            if guard.suspended().is_none() || self.now() >= self.node(id).clock.instant(until) {
                self.suspend_or_fence(id);
            }
        }
    }

    /// Handles a wall clock that has jumped ahead of the boot-time clock. A guard that holds a deadline notices the jump at its
    /// next clock check.
    pub(super) fn wall_set_forward(&mut self, id: MemberId) {
        let guard = &self.node(id).guard;
        if guard.armed().is_some() {
            let run = guard.run;
            let check_delay = self.takes_us(id, 0, GUARD_CHECK_INTERVAL.0 / 1_000);
            self.queue.after(check_delay, Event::GuardChecksClocks(id, run));
        }
    }

    /// L7: a wall clock that jumped ahead may have been corrected after the host was suspended, and no other clock reveals such
    /// a suspension.
    pub(super) fn guard_checks_clocks(&mut self, id: MemberId, run: Run) {
        let guard = &self.node(id).guard;
        if guard.run == run && guard.armed().is_some() {
            self.log_line(|_| format!("m{} guard interprets the clock jump as a suspended host", id.0));
            self.suspend_or_fence(id);
        }
    }

    /// Fences the instance. L7: seal first, then kill, then scan.
    pub(super) fn fence(&mut self, id: MemberId, by_guard: bool) {
        if self.fences_blindly(id) {
            return self.fence_blindly(id);
        }
        let now = self.now();
        let was_writable = self.node(id).writes(now) || self.node(id).guard.suspended().is_some();
        let reserve_us = self.node(id).settings.fence_reserve.0 / 1_000;
        let kill = self.takes_us(id, 3_000, (reserve_us * 7 / 10).clamp(3_001, 350_000));
        self.fact(Fact::FenceBegan { member: id, by_guard, was_writable });
        self.transcribe_host(id, HostEvent::FenceBegan { by_guard });
        self.log_line(|_| format!("m{} FENCE by {}", id.0, if by_guard { "guard" } else { "daemon" }));
        if by_guard && self.node(id).guard.reached {
            let lease_over = self.node(id).is_lease_over(now);
            self.for_daemon(
                id,
                Nanos(200_000),
                Happening::GuardReplied(GuardReport::FenceBegun { lease_over }),
            );
        }
        let node = self.node_mut(id);
        let stubborn = node.stubborn_until;
        let open = node.guard.fencing;
        if by_guard || node.guard.reached {
            node.guard.begin_fence();
            node.guard.asked |= !by_guard;
        } else {
            node.guard.begin_fence_beside();
        }
        let fence = (node.guard.run, node.guard.fences);
        let Some(p) = node.postgres.as_mut() else { return };
        p.signal = true;
        let lives = p.lives() || now < p.orphans_until;
        let took = if lives { kill } else { Nanos(3_000_000) };
        if lives {
            let pg_run = p.run;
            self.queue.after(kill, Event::PostgresKilled(id, pg_run));
        }
        if now < stubborn && (lives || open) {
            let outcome = FenceOutcome {
                sealed: true,
                nothing_left: false,
                killed: 1,
                took,
                trouble: Some("a process is in uninterruptible sleep".to_owned()),
            };
            self.for_daemon(id, Nanos(took.0 + 1_000_000), Happening::FenceEnded(Box::new(outcome)));
            let done = stubborn.max(now.plus(took)).plus(FENCE_RETRY);
            self.queue.at(done, Event::FenceDone(id, fence, took));
        } else {
            self.queue.after(Nanos(took.0 + 2_000_000), Event::FenceDone(id, fence, took));
        }
    }

    pub(super) fn fence_done(&mut self, id: MemberId, fence: (Run, u64), took: Nanos) {
        let node = self.node_mut(id);
        if (node.guard.run, node.guard.fences) != fence {
            return;
        }
        (node.guard.fencing, node.guard.asked) = (false, false);
        if let Some(p) = node.postgres.as_mut() {
            p.orphans_until = SimNanos(0);
        }
        self.for_daemon(id, Nanos(500_000), Happening::FenceEnded(Box::new(Self::fenced(1, took))));
        self.settle_attempt(id);
    }

    // ---- processes --------------------------------------------------------------------------

    /// Handles the exit of the postmaster. Its backends exit too, unless only the postmaster was killed.
    pub(super) fn postgres_killed(&mut self, id: MemberId, run: Run) {
        let now = self.now();
        let fresh = self.fresh();
        let restart = self.scenario.postgres_restart_ms;
        let node = self.node_mut(id);
        let fencing = node.guard.fencing;
        let promoting = node.promoting.take();
        let Some(p) = node.postgres.as_mut().filter(|p| p.run == run) else { return };
        let was = p.lives();
        // L7: the seal is checked again, because a promotion may have removed it in the meantime.
        p.signal |= fencing;
        p.end(fresh);
        let stopped = p.stopped_until;
        if !was {
            return;
        }
        self.fact(Fact::WritabilityChanged);
        self.transcribe_host(id, HostEvent::PostgresExited);
        self.log_line(|_| format!("m{} PostgreSQL exited", id.0));
        self.for_daemon(id, Nanos(200_000), Happening::PostmasterGone);
        if let Some((term, _, turn)) = promoting {
            let outcome = Box::new(PromotionOutcome::Unknown { why: "the connection was lost".to_owned() });
            self.for_daemon(id, Nanos(10_000_000), Happening::PromotionEnded { turn, term, outcome });
        }
        self.lose_streams(id);
        self.doubt_suspension(id);
        if let Some(ms) = restart {
            let at = now.plus(Nanos::from_millis(ms)).max(stopped);
            if !std::mem::replace(&mut self.node_mut(id).start_queued, true) {
                self.queue.at(at, Event::StartPostgres(id));
            }
        }
    }

    /// Disconnects the standbys that stream from `source`, either at once or after their timeout.
    pub(super) fn lose_streams(&mut self, source: MemberId) {
        let powered = self.node(source).powered;
        for id in self.scenario.ids() {
            let Some(r) = self.node(id).postgres.as_ref().and_then(|p| p.receiver) else { continue };
            if r.source == source {
                let soon = powered && self.network.both_ways(source, id);
                let after = if soon { Nanos(1_500_000) } else { RECEIVER_TIMEOUT };
                self.queue.after(after, Event::ReceiverLost(id, r.run));
            }
        }
    }

    /// Starts PostgreSQL after the check that `pgfo guard` makes (L9). If the check cannot query the daemon, it seals the data.
    pub(super) fn start_postgres(&mut self, id: MemberId) {
        let now = self.now();
        let run = self.fresh();
        let ready = self.takes_us(id, 200_000, 2_000_000);
        let node = self.node_mut(id);
        node.start_queued = false;
        let boot = node.boot(now);
        let reserve = node.settings.fence_reserve.0;
        let leased = node.guard.armed().is_some_and(|(_, until)| until.0.saturating_sub(reserve) > boot.0);
        let (marked, fencing, powered) = (node.guard.marked, node.guard.fencing, node.powered);
        let daemon = node.view().filter(|_| now >= node.daemon_frozen_until());
        // Q8: a restart shows the commits that no standby has confirmed.
        let may_reopen = |view: &MemberView| view.sync_state().is_none() || planted(Plant::ReopensInPlace);
        let allowed = daemon.is_some_and(|view| {
            !marked && view.no_member_knows_a_primary()
                || leased && view.lease_allows_start() && !view.is_copy() && may_reopen(view)
                || view.pause_allows_start()
        });
        let awaits_peers =
            node.settings.fencing != Fencing::Off && daemon.is_some_and(MemberView::start_awaits_peers);
        let may = node.settings.fencing == Fencing::Off || allowed;
        let Some(p) = node.postgres.as_mut() else { return };
        if !powered || p.lives() {
            return;
        }
        if now < p.stopped_until || fencing || now < p.orphans_until || awaits_peers && !p.signal {
            let at = p.stopped_until.max(p.orphans_until).max(now.plus(Nanos::from_millis(500)));
            node.start_queued = true;
            return self.queue.at(at, Event::StartPostgres(id));
        }
        if !p.signal && !may && !planted(Plant::StartsUnsealed) {
            p.signal = true;
        }
        p.process = Process::Starting;
        p.run = run;
        p.started = Postgres::start_micros(run);
        p.sessionless = (p.sessionless.is_some() || now < p.sessionless_until).then_some(LOCK_FILE_EARLY);
        p.in_recovery = true;
        p.received = false;
        p.replayed = false;
        // A freeze that had not taken effect applied only to the previous processes.
        p.freezes = false;
        let sealed = p.signal;
        self.queue.after(ready, Event::PostgresReady(id, run));
        let how = if sealed { "as a standby" } else { "as a primary" };
        self.transcribe_host(id, HostEvent::PostgresStarted { as_primary: !sealed });
        self.log_line(|_| format!("m{} PostgreSQL starts {how}", id.0));
        if let Some(daemon) = self.node(id).daemon_run() {
            self.queue.after(Nanos(1_000_000), Event::PostmasterSeen(id, daemon));
        }
    }

    pub(super) fn postgres_ready(&mut self, id: MemberId, run: Run) {
        // The end of recovery writes a checkpoint, but a standby can start without one.
        if !self.node(id).postgres.as_ref().is_some_and(|p| p.signal) && self.dies_of_full_disk(id, run) {
            return;
        }
        let replay = self.takes_us(id, 1_000, 3_000_000);
        let Some(p) = self.node_mut(id).postgres.as_mut().filter(|p| p.run == run) else { return };
        p.process = Process::Up;
        p.in_recovery = p.signal;
        p.sessionless.take_if(|_| !p.signal);
        p.commits.waits = p.commits.names_standbys();
        if p.in_recovery {
            self.queue.after(replay, Event::PostgresReplayed(id, run));
            self.queue.after(Nanos(replay.0 + 20_000_000), Event::ReceiverStarts(id, run));
        } else {
            (p.replayed, p.lsn, p.damage) = (true, p.intact_until(), None);
            self.fact(Fact::WritabilityChanged);
        }
        self.open_for_commits(id);
    }

    pub(super) fn postgres_promoted(&mut self, id: MemberId, run: Run) {
        let backlog =
            self.node(id).postgres.as_ref().and_then(|p| p.slow_replay.filter(|(at, _)| *at < p.lsn));
        if let Some((_, until)) = backlog.filter(|(_, until)| self.now() < *until) {
            return self.queue.at(until, Event::PostgresPromoted(id, run));
        }
        if self.dies_of_full_disk(id, run) {
            return;
        }
        let node = &mut self.nodes[usize::from(id.0)];
        let promoting = node.promoting.take();
        let Some(p) = node.postgres.as_mut().filter(|p| p.run == run) else { return };
        if p.process != Process::Up || !p.in_recovery {
            return;
        }
        (p.lsn, p.damage) = (p.intact_until(), None);
        let (from, at) = (p.branch, p.lsn);
        p.branch = match self.scenario.archive && !planted(Plant::ArchiveUnasked) {
            true => self.histories.fork_archived(from, at),
            false => self.histories.fork(from, at),
        };
        p.in_recovery = false;
        p.signal = false;
        p.receiver = None;
        p.held = false;
        (p.upstream, p.slow_replay, p.sessionless) = (None, None, None);
        let (timeline, system_id) = (self.histories.get(p.branch).timeline, p.system_id());
        self.promotions += 1;
        self.reach_moment(Moment::NewTimeline, id);
        self.fact(Fact::Promoted { member: id, at });
        self.fact(Fact::WritabilityChanged);
        self.open_for_commits(id);
        self.transcribe_host(id, HostEvent::Promoted);
        self.log_line(|_| format!("m{} PROMOTED to timeline {timeline} at {at}", id.0));
        if let Some((term, daemon, turn)) = promoting {
            let outcome = Box::new(PromotionOutcome::Promoted { timeline, switched_at: at, system_id });
            let ended = Happening::PromotionEnded { turn, term, outcome };
            self.queue.after(Nanos(4_000_000), Event::Daemon(id, daemon, ended));
        }
    }

    // ---- WAL --------------------------------------------------------------------------------

    pub(super) fn receiver_starts(&mut self, id: MemberId, run: Run) {
        let now = self.now();
        let stream = self.fresh();
        let Some(p) = &self.node(id).postgres else { return };
        let wants = p.run == run && p.process == Process::Up && p.in_recovery && !p.held;
        let Some(source) = p.upstream.filter(|s| wants && p.receiver.is_none() && *s != id) else { return };
        let there = self.node(source);
        let serves = now >= p.full_until
            && there.runs(now)
            && !p.is_stuck()
            && self.network.connects(now, id, source)
            && there
                .postgres
                .as_ref()
                .is_some_and(|s| s.process == Process::Up && !s.is_halted(now) && s.sessionless.is_none());
        // A standby may be ahead of a new (M11) or restored upstream, which rejects it until it has caught up.
        let lags = |s: &&super::postgres::Postgres| {
            (self.scenario.repoints || self.tracks_commits)
                && s.in_recovery
                && s.branch == p.branch
                && s.lsn < p.lsn
        };
        let Some(s) = there.postgres.as_ref().filter(|s| serves && p.replayed && !lags(s)) else {
            return self.queue.after(RECEIVER_RETRY, Event::ReceiverStarts(id, run));
        };
        let fit = self.histories.fit(p.branch, p.lsn, s.branch, s.lsn);
        let loops = fit == Fit::PastFork;
        // The standby first searches the archive for the timeline number that it has to follow.
        let restores = self.scenario.archive && p.branch != s.branch && !loops;
        let wrongly =
            fit == Fit::StreamsWrongly || restores && self.histories.is_archived_as_another(s.branch);
        if let Some(p) = self.node_mut(id).postgres.as_mut() {
            p.receiver = Some(Receiver { source, run: stream, loops, on_its_way: None });
            p.received = true;
            p.spoilt |= wrongly;
        }
        if wrongly {
            self.fact(Fact::Spoilt { member: id, source });
        }
        self.stream(id);
        self.confirm_flushed(id);
    }

    /// Reports a standby's flush position to its upstream. Only a primary acknowledges commits because of it. A receiver
    /// begins at the start of its last segment. If the fork lies in that segment, a standby past the fork is accepted, and reports
    /// its position on the old timeline.
    fn confirm_flushed(&mut self, id: MemberId) {
        let Some(p) = &self.node(id).postgres else { return };
        let Some((r, source)) = p.receiver.and_then(|r| Some((r, self.node(r.source).postgres.as_ref()?)))
        else {
            return;
        };
        let fork = self.fork_between(p.branch, p.lsn, source.branch);
        // The source rejects a timeline ID that is not in its history, whatever the position is.
        let is_known = self.histories.fit(p.branch, Lsn(0), source.branch, source.lsn) != Fit::PastFork;
        let is_near = p.lsn.0 / SEGMENT_BYTES <= fork.0 / SEGMENT_BYTES;
        if !r.loops || p.branch != source.branch && is_known && is_near {
            self.confirm(id, r.source, r.run, if r.loops { fork } else { p.lsn }, p.lsn);
        }
    }

    pub(super) fn receiver_lost(&mut self, id: MemberId, stream: Run) {
        let Some(p) = self.node_mut(id).postgres.as_mut() else { return };
        if p.receiver.is_some_and(|r| r.run == stream) {
            p.receiver = None;
            let run = p.run;
            self.for_daemon(id, Nanos(200_000), Happening::ReceiverEnded);
            self.queue.after(RECEIVER_RETRY, Event::ReceiverStarts(id, run));
        }
    }

    /// Sends a standby its missing WAL, unless WAL is already in transit.
    fn stream(&mut self, id: MemberId) {
        let number = self.fresh();
        let Some(p) = &self.node(id).postgres else { return };
        let Some(r) = p.receiver.filter(|r| !r.loops && r.on_its_way.is_none()) else { return };
        let Some(s) = &self.node(r.source).postgres else { return };
        // The source must not deliver commits after its death, because that would hide their loss.
        if self.tracks_commits && !s.lives() {
            return;
        }
        // A standby sends only WAL that it has received since its start, or has replayed.
        let there = (s.branch, if s.received { s.lsn } else { s.intact_until() });
        if there == (p.branch, p.lsn) || (there.0 == p.branch && there.1 < p.lsn) {
            return;
        }
        let draw = self.draws.draw(Domain::Stream, &[u64::from(id.0), number]);
        let delay = Nanos(draw.between(200, 20_000) * 1_000);
        if let Some(r) = self.node_mut(id).postgres.as_mut().and_then(|p| p.receiver.as_mut()) {
            r.on_its_way = Some(there);
        }
        self.queue.after(delay, Event::WalArrives(id, r.run));
    }

    pub(super) fn wal_arrives(&mut self, id: MemberId, stream: Run) {
        let now = self.now();
        let Some(p) = &self.node(id).postgres else { return };
        let Some(r) = p.receiver.filter(|r| r.run == stream) else { return };
        if now < p.full_until {
            return self.receiver_lost(id, stream);
        }
        // Only replay switches to another timeline.
        if p.damage.is_some() && r.on_its_way.is_some_and(|(branch, _)| branch != p.branch) {
            self.reach_damage(id);
            return self.wal_arrives(id, stream);
        }
        if now < p.lags_until || !self.network.streams(now, id, r.source) {
            let again = Nanos::from_millis(100);
            return self.queue.after(again, Event::WalArrives(id, stream));
        }
        let is_cascaded = self.node(r.source).postgres.as_ref().is_some_and(|source| source.in_recovery);
        let is_unseen = || {
            let node = self.node(id);
            node.daemon.is_none()
                || now < node.daemon_frozen_until()
                || !matches!(p.probed(now, &self.histories), Some(pgfo_events::ProbeReport::Answered(_)))
        };
        if r.on_its_way.is_some_and(|(branch, _)| branch != p.branch) && (is_cascaded || is_unseen()) {
            self.fact(Fact::MovedToTimeline { member: id });
        }
        if let Some(p) = self.node_mut(id).postgres.as_mut() {
            if let Some((branch, lsn)) = r.on_its_way {
                (p.branch, p.lsn, p.torn) = (branch, lsn, 0);
                p.sessionless.take_if(|_| now >= p.sessionless_until);
            }
            if let Some(r) = &mut p.receiver {
                r.on_its_way = None;
            }
        }
        self.confirm_flushed(id);
        self.stream(id);
        self.stream_from(id);
    }

    pub(super) fn stream_from(&mut self, source: MemberId) {
        for id in self.scenario.ids() {
            let from = self.node(id).postgres.as_ref().and_then(|p| p.receiver).map(|r| r.source);
            if from == Some(source) {
                self.stream(id);
            }
            if self
                .node(id)
                .store
                .as_ref()
                .and_then(|store| store.receiver)
                .is_some_and(|r| r.source == source)
            {
                self.stream_to_store(id);
            }
        }
    }

    pub(super) fn write_bulk(&mut self, bytes: u64) {
        let now = self.now();
        for id in self.scenario.ids() {
            if self.node(id).writes(now) {
                self.at_postgres(id, |p| p.lsn = Lsn(p.lsn.0.saturating_add(bytes.min(BULK_BYTES_MAX))));
                self.commit(id);
                self.stream_from(id);
            }
        }
    }

    /// Lets the clients write to every PostgreSQL instance that accepts writes.
    pub(super) fn write(&mut self) {
        let number = self.fresh();
        self.replay_slowly();
        for id in self.scenario.ids() {
            if !self.node(id).writes(self.now()) {
                continue;
            }
            let run = self.node(id).postgres.as_ref().filter(|p| p.is_writable()).map(|p| p.run);
            if run.is_some_and(|run| self.dies_of_full_disk(id, run)) {
                continue;
            }
            let now = self.now();
            if self.node(id).postgres.as_ref().is_some_and(|p| p.unserving(now).is_some()) {
                continue;
            }
            let bytes = self.draws.draw(Domain::Write, &[u64::from(id.0), number]).between(64, 16_384);
            if let Some(p) = self.nodes[usize::from(id.0)].postgres.as_mut() {
                p.lsn = Lsn(p.lsn.0 + bytes);
                self.past.note_write(p.branch, p.lsn);
            }
            self.commit(id);
            self.stream_from(id);
        }
        self.queue.after(Nanos::from_millis(self.scenario.write_every_ms), Event::Write);
    }
}
