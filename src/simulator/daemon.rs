//! Simulates the daemon of a member. The daemon steps the roles, appends to the log, flushes it, performs the effects of
//! durable decisions, crashes and recovers. Append, flush and effect happen in the same order as in `actors::Sequencer`.

use super::delays::GUARD_RECONNECT_INTERVAL;
use super::draw::Domain;
use super::fact::{Fact, is_of_interest};
use super::fault::{CrashPoint, Moment};
use super::frozen::Frozen;
use super::marks::is_usual;
use super::node::{Daemon, Waiting};
use super::operation_slot::Turns;
use super::queue::{Event, Happening, Run};
use super::role_faults::coarse;
use super::shared_view::Team;
use super::time::SimNanos;
use super::transcript::TranscriptEvent;
use super::visibility::Sight;
use super::world::World;
use pgfo_core::{BootNanos, CORE_REVISION, Effect, Nanos, Urgency, Watch, effects, is_sweep, urgency};
use pgfo_events::{
    Actor, Decision, Event as LogEvent, Fencing, GuardReport, Incarnation, ListedRoster, LogFound, MemberId,
    Message, Observation, ProbeReport, ProcessIdentity, ProcessStart, Record, SyncDecision, SyncMessage,
    SyncObservation, SyncOrder,
};
use pgfo_replay::{Batch, Seq, WallNanos, step};
use std::collections::VecDeque;
use std::hash::Hasher;
use std::sync::Arc;

/// The wall clock time at the start of a run. No decision depends on this value.
const WALL_ORIGIN: i64 = 1_700_000_000_000_000_000;

/// Returns the value that each record contributes to the trace.
fn trace_word(now: SimNanos, id: MemberId) -> u64 {
    now.0 ^ u64::from(id.0)
}

/// Returns whether an effect binds this member, so that its record must be on disk first (S5). The answer depends on the effect
/// itself, not on the urgency that the core assigns to the decision.
fn binds(effect: &Effect) -> bool {
    match effect {
        Effect::Send { message, .. } => matches!(
            message,
            Message::VoteGranted(_)
                | Message::PauseAgreed(_)
                | Message::RosterAccepted { .. }
                | Message::RosterAgreed { .. }
                | Message::MembersAgreed { .. }
                | Message::ConfirmedDown { .. }
                | Message::LeaseReleased { .. }
                | Message::QuorumCommit(SyncMessage::Proposed { .. } | SyncMessage::Accepted(_))
        ),
        Effect::Freeze { .. }
        | Effect::Promote { .. }
        | Effect::Follow { .. }
        | Effect::CatchUp { .. }
        | Effect::RunRejoinJob(pgfo_core::RejoinJob::Rejoin { .. })
        | Effect::AnswerRejoin { .. }
        | Effect::StandDownGuard => true,
        _ => false,
    }
}

impl World {
    /// Delivers an observation to a member.
    pub(super) fn observe(&mut self, id: MemberId, actor: Actor, observation: Observation) {
        self.observe_event(id, actor, LogEvent::Observed(observation));
    }

    /// Like [`Self::observe`], for frequent events. The record is built directly in the batch that is stepped. If a value is
    /// moved twice within a few nanoseconds at different alignments, the second move stalls until the first has reached the
    /// cache.
    #[inline(always)]
    pub(super) fn observe_event(&mut self, id: MemberId, actor: Actor, event: LogEvent) {
        let (seq, boot, wall) = (Seq(0), BootNanos(0), WallNanos(0));
        self.scratch.batch.push(Record { seq, boot, wall, actor: actor.number(), cause: None, event });
        self.take_in(id);
    }

    /// Steps a member's roles with the pending observation, appends the batch to the log, and performs the effects that need
    /// not wait for a flush.
    fn take_in(&mut self, id: MemberId) {
        let now = self.now();
        // The batch is read repeatedly while it is stepped. It is therefore built in a scratch buffer that is in the CPU
        // cache, and is moved to the end of the log, which is not cached, only when it is complete.
        let mut batch = std::mem::take(&mut self.scratch.batch);
        let node = &mut self.nodes[usize::from(id.0)];
        let lost = !node.losing.is_empty() && batch.iter().any(|record| self.loses(id, record));
        let node = &mut self.nodes[usize::from(id.0)];
        if lost || node.daemon.is_none() {
            batch.clear();
            self.scratch.batch = batch;
            return;
        }
        let seq = Seq(node.log.records.len() as u64 + 1);
        if let Some(record) = batch.first_mut() {
            record.seq = seq;
            record.boot = node.clock.boot(now);
            record.wall = WallNanos(WALL_ORIGIN + i64::try_from(now.0).unwrap_or(0) + node.wall_off);
        }
        let batch = Batch::begun(batch);
        let poisoned = !node.poisons.is_empty() && node.is_poisoned(now);
        let Some(daemon) = node.daemon.as_mut() else { return };
        let mut batch = if poisoned {
            match self.step_poisoned(id, batch) {
                Some(batch) => batch,
                None => return,
            }
        } else {
            step(&mut daemon.roles, &mut self.scratch.answers, batch)
        };
        let node = &mut self.nodes[usize::from(id.0)];
        let Some(daemon) = node.daemon.as_mut() else { return };
        let last = Seq(seq.0 + batch.len() as u64 - 1);
        let contradiction = pgfo_core::assert_consistent(daemon.roles.view()).err();
        if let Some(why) = daemon.roles.forbidden.take().or(contradiction) {
            // A real daemon exits before it stores a forbidden decision. The simulator continues, so that the consequences are
            // checked too.
            if self.reports_facts {
                self.facts.push(Fact::Forbidden { member: id, why });
            }
        }
        self.batches += 1;
        if self.story.is_none()
            && matches!(&batch[..], [only] if is_usual(only) && urgency(&only.event) != Urgency::Durable)
        {
            // No role made a decision and the record is routine, so the record only has to be stored.
            self.trace.write_u64(trace_word(now, id));
            node.log.records.append(&mut batch);
            self.scratch.batch = batch;
            self.flush(id);
            return self.arm_deadlines(id);
        }

        let mut at_once = std::mem::take(&mut self.scratch.at_once);
        let mut out = std::mem::take(&mut self.scratch.effects);
        for record in &batch {
            let urgency = urgency(&record.event);
            if urgency == Urgency::Durable {
                daemon.wanted = last;
            }
            let before = out.len();
            effects(record, &node.settings, daemon.process.nonce, &mut out);
            let (sent_by, added) = (record.seq, out.len() - before);
            if added == 0 {
                continue;
            }
            match urgency {
                Urgency::Overtakes => at_once.push((sent_by, added)),
                Urgency::InOrder if daemon.waiting.is_empty() => at_once.push((sent_by, added)),
                Urgency::Durable
                    if self.scenario.sweeps_at_once
                        && daemon.waiting.is_empty()
                        && is_sweep(&batch, record) =>
                {
                    at_once.push((sent_by, added));
                }
                Urgency::InOrder | Urgency::Durable => {
                    let needs = if urgency == Urgency::Durable { last } else { Seq(0) };
                    let waiting = out.drain(before..).map(|effect| Waiting { needs, sent_by, effect });
                    daemon.waiting.extend(waiting);
                }
            }
        }
        for record in &batch {
            self.note(id, record);
        }
        if self.reports_facts {
            self.noted.examine(&self.nodes[usize::from(id.0)], &batch);
            self.node_mut(id).publish(now);
        }
        self.node_mut(id).log.records.append(&mut batch);
        self.scratch.batch = batch;
        self.flush(id);
        let binds = self.node(id).daemon.as_ref().is_some_and(|d| d.wanted == last);
        if binds && self.dies_at(id, CrashPoint::Appended) {
            return;
        }
        let mut rest = &mut out[..];
        for (sent_by, added) in at_once.drain(..) {
            let (now, later) = std::mem::take(&mut rest).split_at_mut(added);
            now.iter_mut().for_each(|effect| self.perform(id, sent_by, effect));
            rest = later;
        }
        out.clear();
        self.scratch.at_once = at_once;
        self.scratch.effects = out;
        self.arm_deadlines(id);
    }

    fn note(&mut self, id: MemberId, record: &Record) {
        self.trace.write_u64(trace_word(self.queue.now(), id));
        if let Some(narration) = &mut self.narration {
            narration.record(self.queue.now(), id, record, &self.nodes[usize::from(id.0)].settings);
        }
        let LogEvent::Decided(decision) = &record.event else {
            let LogEvent::Observed(o) = &record.event else { return };
            let is_routine = match o {
                Observation::ProbeCompleted { report, .. } => matches!(report, ProbeReport::Answered(_)),
                Observation::GuardReported(report) => matches!(report, GuardReport::Armed { .. }),
                Observation::QuorumCommit(SyncObservation::Checked { outcome, .. }) => {
                    outcome.as_ref().is_ok_and(|report| !report.verified)
                }
                Observation::QuorumCommit(SyncObservation::WalStoreChanged(store)) => {
                    store.stopped_for.is_none() && store.failure.is_none()
                }
                _ => is_usual(record),
            };
            if self.story.is_some() && !is_routine {
                let mut text = format!("{o:?}");
                text.truncate(300);
                self.print_machine_line(&format!("m{} saw {text}", id.0));
                self.transcribe(id, || TranscriptEvent::Observed(o.clone()));
            }
            return;
        };
        if let Some(course) = &mut self.course {
            course.digest(self.queue.now(), id, decision);
        }
        if matches!(
            decision,
            Decision::HeartbeatSent(_)
                | Decision::LeaseRequested(_)
                | Decision::RenewalRequested(_)
                | Decision::LeaseGranted { first: false, .. }
                | Decision::LeaseExtended { .. }
                | Decision::QuorumCommit(SyncDecision::Ordered(SyncOrder { change: None, .. }))
        ) {
            return;
        }
        self.hash_into_trace(decision);
        if let Some(course) = &mut self.course {
            course.decided(decision);
        }
        if self.story.is_some() {
            self.print_machine_line(&format!("m{} DECIDED {decision:?}", id.0));
            self.transcribe(id, || TranscriptEvent::Decided(decision.clone()));
        }
        if self.reports_facts && is_of_interest(decision) {
            self.fact(Fact::Decided { member: id, decision: decision.clone() });
        }
        match decision {
            Decision::RollbackDetected { remembered, .. } => {
                // The actor that monitors the log restarts the daemon with a new incarnation (M1).
                let head = *remembered;
                let fresh = Incarnation(self.identity(id));
                let node = self.node_mut(id);
                node.log.condition = LogFound::TailLost { head };
                node.log.incarnation = fresh;
                self.for_daemon(id, Nanos::from_millis(5), Happening::DaemonStops);
                self.queue.after(Nanos::from_millis(500), Event::StartDaemon(id));
            }
            Decision::CandidacyOpened { .. } => self.reach_moment(Moment::Election, id),
            Decision::PromotionOrderedOf { .. } => self.reach_moment(Moment::Promotion, id),
            Decision::SwitchoverOrdered { .. } => self.reach_moment(Moment::Switchover, id),
            Decision::FollowRefused { .. } => self.plan_rebuild(id),
            _ => {}
        }
    }

    /// Updates the members file, so that the next process starts with the current members even if its log is lost (M6). If the
    /// file lists the members of a change that was lost, the file is removed. The daemon keeps running in both cases.
    fn change_members(&mut self, id: MemberId, listed: Option<&ListedRoster>) {
        let node = self.node_mut(id);
        if let Some(listed) = listed {
            listed.list.put_into(&mut node.settings);
            node.kept = Some(listed.list.clone());
        } else if let Some(lost) = node.kept.take() {
            node.settings.members = lost.first;
        }
    }

    /// Starts a flush if one is needed and none is in progress.
    #[inline]
    pub(super) fn flush(&mut self, id: MemberId) {
        let node = self.node(id);
        let wanted = |d: &Daemon| !d.flushing && d.wanted.0 > node.log.flushed as u64;
        if node.daemon.as_ref().is_some_and(wanted) {
            self.begin_flush(id);
        }
    }

    #[inline(never)]
    fn begin_flush(&mut self, id: MemberId) {
        let now = self.now();
        let draws = self.draws;
        let node = self.node_mut(id);
        let total = Seq(node.log.records.len() as u64);
        let Some(daemon) = node.daemon.as_mut() else { return };
        daemon.flushing = true;
        let run = daemon.run;
        let draw = draws.draw(Domain::Flush, &[u64::from(id.0), total.0]);
        let mut takes = Nanos(draw.between(200, 3_000) * 1_000);
        if now < node.log.slow.0 {
            takes = Nanos::from_millis(node.log.slow.1);
            node.log.slow_flush_until = now.plus(takes);
        }
        let done = now.plus(takes).max(node.log.full_until);
        self.queue.at(done, Event::Daemon(id, run, Happening::Flushed { upto: total }));
    }

    /// Handles the end of a flush: performs the effects that waited for it, in order.
    pub(super) fn flushed(&mut self, id: MemberId, upto: Seq) {
        let mut ready = std::mem::take(&mut self.scratch.flushed);
        let node = self.node_mut(id);
        node.log.flushed = node.log.flushed.max(usize::try_from(upto.0).unwrap_or(usize::MAX));
        let flushed = node.log.flushed as u64;
        let Some(daemon) = node.daemon.as_mut() else { return };
        daemon.flushing = false;
        while daemon.waiting.front().is_some_and(|w| w.needs.0 <= flushed) {
            ready.extend(daemon.waiting.pop_front());
        }
        let any = !ready.is_empty();
        let mut died = any && self.dies_at(id, CrashPoint::Flushed);
        for mut waiting in ready.drain(..) {
            if died {
                break;
            }
            self.perform(id, waiting.sent_by, &mut waiting.effect);
            died = self.dies_at(id, CrashPoint::BetweenDeeds);
        }
        self.scratch.flushed = ready;
        if died {
            return;
        }
        if any && self.dies_at(id, CrashPoint::Done) {
            return;
        }
        self.flush(id);
    }

    /// Schedules every deadline that the clock does not know yet. Each pair of deadline and time is scheduled once.
    pub(super) fn arm_deadlines(&mut self, id: MemberId) {
        let node = &mut self.nodes[usize::from(id.0)];
        let Some(daemon) = node.daemon.as_mut() else { return };
        let mut strays = Vec::new();
        let stray = self.queue.now() < node.stray_until;
        let wanted = &mut self.scratch.deadlines;
        wanted.clear();
        daemon.roles.deadlines_into(wanted);
        if *wanted == daemon.armed {
            return;
        }
        daemon.armed.retain(|pair| wanted.contains(pair));
        for pair in wanted.drain(..) {
            if !daemon.armed.contains(&pair) {
                daemon.armed.push(pair);
                let at = coarse(node.grain, self.queue.now(), node.clock.instant(pair.1));
                self.queue.at(at, Event::Daemon(id, daemon.run, Happening::Deadline(pair.0, pair.1)));
                if stray {
                    strays.push((pair.0, at));
                }
            }
        }
        for (deadline, at) in strays {
            self.stray_deadline(id, deadline, at);
        }
    }

    // ---- crash and recovery -----------------------------------------------------------------

    /// Kills the daemon's process. Records that were not flushed may be lost.
    pub(super) fn crash_daemon(&mut self, id: MemberId) {
        let number = self.fresh();
        let draw = self.draws.draw(Domain::Crash, &[u64::from(id.0), number]);
        let powered = self.node(id).powered;
        let judged = self.reports_facts;
        let node = self.node_mut(id);
        let Some(daemon) = node.daemon.take() else { return };
        let batches: Vec<usize> = (node.log.flushed..node.log.records.len())
            .filter(|i| node.log.records[*i].cause.is_none())
            .collect();
        let kept = usize::try_from(draw.below(batches.len() as u64 + 1)).unwrap_or(0);
        let end = batches.get(kept).copied().unwrap_or(node.log.records.len());
        let run = daemon.run;
        // The surviving records are folded first, and the lost records are then folded on top of a copy, because S10 covers
        // all records. A repeated run skips this check, which the first run has already made.
        let differs = judged.then(|| {
            let mut folded = node.log.fold(end, &node.settings);
            folded.fold(&node.log.records[end..]);
            Team::difference(folded, daemon.roles)
        });
        node.log.records.truncate(end);
        node.log.flushed = node.log.records.len();
        node.promoting = None;
        node.store.iter_mut().for_each(super::wal_store::WalStore::end_process);
        if node.settings.fencing == Fencing::Daemon {
            // L10: with this fencing mode, the guard ends together with the daemon.
            node.guard.restart(daemon.run);
        }
        self.fact(Fact::DaemonEnded { member: id, differs: differs.flatten() });
        self.log_line(|_| format!("m{} daemon exited", id.0));
        self.doubt_suspension(id);
        for peer in self.scenario.ids().filter(|p| *p != id) {
            let known = self.node(peer).daemon.as_ref().and_then(|d| d.connected[usize::from(id.0)]);
            if known == Some(run) {
                let refused = powered && self.network.both_ways(id, peer);
                let after = Nanos::from_millis(if refused { 1 } else { 3_000 });
                self.for_daemon(peer, after, Happening::Disconnected { peer: id, refused });
            }
        }
    }

    /// Starts the daemon as systemd would. The daemon rebuilds its state by folding its log.
    pub(super) fn start_daemon(&mut self, id: MemberId) {
        let now = self.now();
        let node = self.node(id);
        if !node.powered || node.daemon.is_some() || now < node.daemon_down_until {
            return;
        }
        if node.guard.gone {
            // The daemon connects to its guard before it does anything else.
            return self.queue.after(GUARD_RECONNECT_INTERVAL, Event::StartDaemon(id));
        }
        let run = self.fresh();
        let nonce = self.identity(id);
        let node = self.node_mut(id);
        node.guard.reached = true;
        let roles = node.log.fold(node.log.records.len(), &node.settings);
        let is_log_older = node
            .kept
            .as_ref()
            .map_or(roles.view().membership.roster.number == 0, |kept| roles.view().is_older_than(kept));
        // This mirrors `settle` in the daemon's `members.rs`.
        if !is_log_older {
            // A list that was adopted but not flushed was not written to the file either.
            if let Some(before) = node.kept.take() {
                node.settings.members = before.first;
            }
            node.kept = roles.view().membership.listed.as_ref().map(|listed| listed.list.clone());
        }
        if let Some(kept) = &node.kept {
            kept.put_into(&mut node.settings);
        }
        let kept = node.kept.clone().filter(|_| is_log_older);
        let term_seen = roles.view().term_seen();
        let watch = Watch::new(roles.view().announced().copied());
        let turns = Turns::of_run(roles.view().promotion_ordered());
        let process = ProcessIdentity { incarnation: node.log.incarnation, boot_id: node.boot_id, nonce };
        let condition = std::mem::replace(&mut node.log.condition, LogFound::Intact);
        node.daemon = Some(Daemon {
            run,
            process,
            roles,
            waiting: VecDeque::new(),
            wanted: Seq(0),
            flushing: false,
            armed: Vec::new(),
            connected: vec![None; node.settings.members.len()],
            frozen: Frozen::default(),
            thawed_at: SimNanos(0),
            watch,
            reported_sender: None,
            reported_sight: None,
            budgets: Default::default(),
            turns,
            sync_orders: VecDeque::new(),
        });
        let start = ProcessStart {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            core_revision: CORE_REVISION,
            settings: node.settings.clone(),
            configuration_digest: String::new(),
            process,
            log: condition,
        };
        self.observe(id, Actor::Daemon, Observation::ProcessStarted(Box::new(start)));
        if let Some(kept) = kept {
            self.observe(id, Actor::Daemon, Observation::MembersKept(Arc::new(kept)));
        }
        if let Some(standby) = self.scenario.standby_settings().filter(|_| self.node(id).postgres.is_some()) {
            self.observe(id, Actor::Daemon, Observation::StandbyConfigured(Arc::new(standby)));
        }
        // Use the term that the daemon knows after it has started, not the term that its log implies.
        let term_seen = self.node(id).view().map_or(term_seen, pgfo_core::MemberView::term_seen);
        self.fact(Fact::DaemonStarted { member: id, term_seen });
        let node = self.node(id);
        let sees = node.sight == Sight::Whole;
        if let Some((lives, sealed)) = node.postgres.as_ref().map(|p| (p.lives(), p.signal)) {
            self.deliver_guard_reports(id);
            let seen = match lives {
                true => Observation::PostmasterSeen { pid: 1, sealed },
                false => Observation::PostmasterGone { sealed },
            };
            // A postmaster whose process is not visible still answers, so it is not reported as gone.
            if sees || !lives {
                self.observe(id, Actor::PostgresController, seen);
            }
            if lives && sees {
                self.report_unit(id);
            } else if !lives {
                self.report_remains(id);
            }
        }
        if now < self.node(id).log.full_until {
            let why = "no space left on device".to_owned();
            self.observe(id, Actor::Daemon, Observation::LogStalled { why });
        }
        self.report_client_link(id);
        self.report_verdict(id);
        self.load_wal_store(id);
        let late = self.draws.draw(Domain::Start, &[u64::from(id.0), run]).below(50_000_000);
        self.for_daemon(id, Nanos(late), Happening::Heartbeat);
        for peer in self.scenario.ids().filter(|p| *p != id) {
            self.connect(id, peer);
        }
    }

    /// Connects to a peer if both daemons run and can reach each other.
    pub(super) fn connect(&mut self, id: MemberId, peer: MemberId) {
        let (Some(mine), Some(theirs)) = (self.node(id).daemon_run(), self.node(peer).daemon_run()) else {
            return;
        };
        if !self.network.both_ways(id, peer) {
            return;
        }
        let number = self.network.number(id, peer);
        let there = self.network.latency(self.now(), id, peer, number);
        let back = self.network.latency(self.now(), peer, id, number);
        let both = Nanos(2 * (there.0 + back.0));
        let to_me = Happening::Connected { peer, peer_run: theirs };
        let to_it = Happening::Connected { peer: id, peer_run: mine };
        self.queue.after(both, Event::Daemon(id, mine, to_me));
        self.queue.after(Nanos(both.0 + there.0 / 2), Event::Daemon(peer, theirs, to_it));
    }

    pub(super) fn connected(&mut self, id: MemberId, peer: MemberId, peer_run: Run) {
        let process = match self.node(peer).daemon.as_ref() {
            Some(d) if d.run == peer_run && self.network.both_ways(id, peer) => d.process,
            _ => return,
        };
        let known = self.node(id).daemon.as_ref().and_then(|d| d.connected[usize::from(peer.0)]);
        if known == Some(peer_run) {
            return;
        }
        if known.is_some() {
            self.disconnected(id, peer, false);
        }
        if let Some(d) = self.node_mut(id).daemon.as_mut() {
            d.connected[usize::from(peer.0)] = Some(peer_run);
        }
        self.observe(id, Actor::PeerLink, Observation::PeerConnected { member: peer, process });
    }

    pub(super) fn disconnected(&mut self, id: MemberId, peer: MemberId, refused: bool) {
        let Some(daemon) = self.node_mut(id).daemon.as_mut() else { return };
        if daemon.connected[usize::from(peer.0)].take().is_some() {
            self.observe(id, Actor::PeerLink, Observation::PeerDisconnected { member: peer, refused });
        }
    }

    /// Returns the record that has to be durable before a binding effect of `sent_by` (S5): that record itself, or the confirmation
    /// of the pause whose stand-down it repeats (L12).
    fn justified_by(&self, id: MemberId, sent_by: Seq) -> Seq {
        let mut records = self.node(id).log.records.iter().rev().skip_while(|record| record.seq > sent_by);
        let Some(LogEvent::Decided(Decision::StandDownRepeated(repeated))) = records.next().map(|r| &r.event)
        else {
            return sent_by;
        };
        let confirms = |record: &&Record| matches!(&record.event, LogEvent::Decided(Decision::PauseConfirmed { pause, .. }) if pause == repeated);
        records.find(confirms).map_or(sent_by, |record| record.seq)
    }

    /// Performs an effect of a member. A message is moved out of `effect`.
    pub(super) fn perform(&mut self, id: MemberId, sent_by: Seq, effect: &mut Effect) {
        if binds(effect) && self.justified_by(id, sent_by).0 > self.node(id).log.flushed as u64 {
            self.fact(Fact::EffectTooEarly { member: id, what: format!("{effect:?}") });
        }
        match *effect {
            Effect::Send { to, ref mut message } => self.send(id, to, sent_by, message),
            Effect::Massage { target, attempt } => {
                self.probe(id, target, pgfo_events::ProbeKind::Massage(attempt));
            }
            Effect::WatchPrimary(winner) => {
                if let Some(daemon) = self.node_mut(id).daemon.as_mut() {
                    daemon.watch.turn_to(winner);
                }
            }
            // The restart is scheduled where its decision is processed.
            Effect::StayRunning | Effect::RestartWithNewLog => {}
            Effect::ChangeMembers(ref listed) => self.change_members(id, listed.as_deref()),
            Effect::Start { .. } => self.start_again(id),
            Effect::PrepareSwitchover { drain, .. } => self.prepare_switchover(id, drain),
            Effect::Restart { .. } => self.restart_cleanly(id),
            Effect::Rejoin(request) => self.rejoin_on_request(id, request.run),
            Effect::RunRejoinJob(job) => self.run_rejoin_job(id, job),
            Effect::Synchronize(ref order) => self.synchronize(id, order.clone()),
            Effect::WalStore(order) => self.order_wal_store(id, order),
            Effect::Repoint { upstream } => self.repoint(id, upstream),
            Effect::AnswerRejoin { run, verdict } => self.obey_verdict(id, run, verdict),
            Effect::SwitchOver { until, .. } => self.switch_over(id, until),
            Effect::Freeze { term } => self.freeze(id, term),
            Effect::Fence { .. } => {
                self.begin_turn(id, None);
                self.fence(id, false);
            }
            Effect::ArmGuard { .. } | Effect::ReleaseGuard { .. }
                if self.node(id).settings.fencing == Fencing::Off => {}
            Effect::ArmGuard { term, until } => self.arm_guard(id, term, until),
            Effect::KeepSuspended { until } => self.keep_suspended(id, until),
            Effect::Resume { since, until, .. } => self.resume_suspended(id, since, until),
            Effect::ReleaseGuard { term } => {
                self.end_promotion(id, term);
                let node = self.node_mut(id);
                if !node.guard.reached {
                    node.guard.say(term, BootNanos(0), node.log.incarnation);
                } else if let Some(p) = &node.postgres {
                    node.guard.release(term, p.signal, p.lives());
                }
            }
            Effect::StandDownGuard if !self.node(id).guard.reached => {
                let stood_down = self.node_mut(id).guard.stand_down_for_next();
                let reported = if stood_down { GuardReport::StoodDown } else { GuardReport::Lost };
                self.for_daemon(id, Nanos(200_000), Happening::GuardReplied(reported));
            }
            Effect::StandDownGuard => {
                if self.node_mut(id).guard.stand_down() {
                    let reported = Happening::GuardReplied(GuardReport::StoodDown);
                    self.for_daemon(id, Nanos(200_000), reported);
                }
            }
            Effect::Promote { term, postmaster_started } => {
                self.promote(id, term, postmaster_started);
            }
            Effect::Follow { term, primary } => self.follow(id, term, primary),
            Effect::Salvage(ref order) => self.salvage(id, order),
            Effect::Replay { term, until } => self.replay(id, term, until),
            Effect::CatchUp { term, from, until } => self.catch_up(id, term, from, until),
            Effect::Stop => self.for_daemon(id, Nanos(1_000_000), Happening::DaemonStops),
        }
    }
}
