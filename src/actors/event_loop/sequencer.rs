//! The Sequencer stamps observations, delivers them to every role in lock-step, and appends each batch to the event log. It
//! lets the I/O actors act once the batch is as durable as required (S5). It decides nothing.

use super::appender::{Appender, Waiting};
use super::clock::ClockHandle;
use super::dispatcher::EffectDispatcher;
use super::records::DurableRecords;
use crate::role_shell::{Answer, Deliver, Ping, Rebuild, RoleAddress};
use crate::support::emergency::{end_at_once, spawn_vital};
#[cfg(feature = "fault-injection")]
use crate::support::injected::{Doom, Step, hang_if_requested};
#[cfg(not(feature = "fault-injection"))]
use crate::support::not_injected::{Doom, Step, hang_if_requested};
use crate::support::observer::Observe;
use actix::prelude::*;
use pgfo_core::{Effect, MemberView, Remedy, Urgency, assert_allowed, effects, is_sweep, remedy, urgency};
use pgfo_events::{Decision, Event, Observation, Record};
use pgfo_log::{AppendError, Durability, EventLog};
use pgfo_replay::{Batch, Seq};
use pgfo_system::os;
use slog::{Logger, error};
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// The maximum number of batches whose effects wait for the disk. A stalled disk holds them back for as long as the log's own
/// queue has room.
const WAITING_MAX: usize = pgfo_log::QUEUE_BATCHES_MAX;

/// Writes records to the text log.
pub type RecordLogger = Box<dyn FnMut(&Record, &MemberView)>;

/// Requests this member's current view.
#[derive(Message)]
#[rtype(result = "MemberView")]
pub struct GetView;

/// Requests the event log, for reading.
#[derive(Message)]
#[rtype(result = "Arc<EventLog<Event>>")]
pub struct GetLog;

/// The sequencer's dependencies and initial state.
pub struct SequencerConfig {
    pub log: Arc<EventLog<Event>>,
    /// The number of the next record.
    pub next: Seq,
    /// The roles, in the order of delivery.
    pub roles: Vec<RoleAddress>,
    /// This member's view, folded from the event log. The sequencer folds it in place, so publishing it copies nothing. A
    /// reader must not hold its borrow across an `await`.
    pub view: watch::Sender<MemberView>,
    pub records: DurableRecords,
    pub clock: ClockHandle,
    pub logger: Logger,
    /// Writes each record to the text log.
    pub record_logger: RecordLogger,
}

/// The actor that orders all records.
pub struct Sequencer {
    with: SequencerConfig,
    dispatcher: EffectDispatcher,
    appender: Appender,
    stored: watch::Receiver<Seq>,
    /// A first grant that is waiting for its flush. No renewal may overtake it until then (L5).
    grant_pending: Option<Seq>,
    /// The last batch whose effects had to wait until it was stored.
    last_ordered: Seq,
}

impl Sequencer {
    /// Starts the sequencer. `dispatcher` is called afterwards, because the I/O actors need the sequencer's address.
    pub fn start(
        with: SequencerConfig,
        dispatcher: impl FnOnce(Addr<Self>) -> EffectDispatcher,
    ) -> Addr<Self> {
        Self::create(move |ctx| {
            let dispatcher = dispatcher(ctx.address());
            let (waiting, queue) = mpsc::channel(WAITING_MAX);
            let (stored_in, stored) = watch::channel(Seq(with.next.0 - 1));
            let appender = Appender::new(with.log.clone(), waiting, with.logger.clone());
            let (log, records) = (with.log.clone(), with.records.clone());
            let performing =
                perform_in_order(queue, stored_in, dispatcher.clone(), log, records, with.logger.clone());
            spawn_vital("effect queue", &with.logger, performing);
            Self { with, dispatcher, appender, stored, grant_pending: None, last_ordered: Seq(0) }
        })
    }

    /// Appends a batch and schedules its effects.
    fn commit(&mut self, batch: Vec<Record>) {
        let Some(last) = batch.last().map(|r| r.seq) else { return };
        self.with.next = last.next();
        let mut highest = Urgency::Overtakes;
        let mut now = Vec::new();
        let mut ordered = Vec::new();
        if self.grant_pending.is_some_and(|seq| *self.stored.borrow() >= seq) {
            self.grant_pending = None;
        }
        for record in &batch {
            self.assert_allowed(record);
            // Readers borrow the view. They are woken only if the primary or the role of the local instance changes.
            let roles = |view: &MemberView| {
                let local = view.answer().map(|it| (it.in_recovery, it.postmaster_started, it.streaming));
                (view.primary(), view.announced_term(), view.local.runs, view.is_unidentified(), local)
            };
            self.with.view.send_if_modified(|view| {
                let before = roles(view);
                view.evolve(record);
                roles(view) != before
            });
            let view = self.with.view.borrow();
            let settings = &view.settings;
            (self.with.record_logger)(record, &view);
            let nonce = view.process.nonce;
            let how = urgency(&record.event);
            let overtakes = how == Urgency::Overtakes && !self.held_back(record);
            effects(record, settings, nonce, if overtakes { &mut now } else { &mut ordered });
            if record.cause.is_some() || how == Urgency::Durable {
                highest = highest.max(how);
            }
            if matches!(
                record.event,
                Event::Decided(Decision::LeaseGranted { first: true, .. } | Decision::ElectionWon { .. })
            ) {
                self.grant_pending = Some(last);
            }
        }
        // A fence is safe whether or not its record is stored (E11), so a stalled disk must not delay it.
        let none_waits = *self.stored.borrow() >= self.last_ordered;
        if self.with.view.borrow().health.log_stalled
            || none_waits && batch.iter().any(|record| is_sweep(&batch, record))
        {
            let (fences, rest) = ordered.into_iter().partition(|e| matches!(e, Effect::Fence { .. }));
            now.extend::<Vec<Effect>>(fences);
            ordered = rest;
        }
        if !ordered.is_empty() {
            self.last_ordered = last;
        }
        let durability = if highest == Urgency::Durable { Durability::Flushed } else { Durability::Buffered };
        let beat = matches!(batch.first(), Some(r) if matches!(r.event, Event::Observed(Observation::HeartbeatDue { .. })));
        let doom = Doom::of(&batch);
        doom.strike(Step::Before);
        for effect in now {
            self.dispatcher.perform(effect, last);
        }
        self.with.records.appended(&batch);
        self.appender.append(batch, durability, ordered, doom);
        if beat {
            self.appender.release();
        }
        doom.strike(Step::Appended);
    }

    /// Exits the process if the record is a decision that no code may make. Nothing in that batch is stored or performed, and
    /// the next process restores the previous state from the log. If this member is the primary, it is fenced when its lease
    /// expires at the latest.
    fn assert_allowed(&self, record: &Record) {
        if let Event::Decided(decision) = &record.event
            && let Err(why) = assert_allowed(&self.with.view.borrow(), decision)
        {
            let what = "a decision violates an invariant and was not carried out";
            let decision = serde_json::to_string(decision).unwrap_or_else(|error| error.to_string());
            end_at_once(&self.with.logger, what, &format_args!("{why}: {decision}"));
        }
    }

    fn held_back(&self, record: &Record) -> bool {
        self.grant_pending.is_some()
            && matches!(
                record.event,
                Event::Decided(Decision::LeaseGranted { .. } | Decision::LeaseExtended { .. })
            )
    }
}

/// Performs effects in order. The effects of each batch are performed once the batch is as durable as required. Afterwards,
/// the records that the log has flushed are published. Every heartbeat releases a batch, so that needs no timer.
async fn perform_in_order(
    mut queue: mpsc::Receiver<Waiting>,
    stored: watch::Sender<Seq>,
    dispatcher: EffectDispatcher,
    log: Arc<EventLog<Event>>,
    records: DurableRecords,
    logger: Logger,
) {
    while let Some(Waiting { receipt, effects, doom }) = queue.recv().await {
        match receipt.await {
            Ok(seq) => {
                doom.strike(Step::Stored);
                // There is no receiver during shutdown.
                let _ = stored.send(seq);
                for effect in effects {
                    dispatcher.perform(effect, seq);
                }
                records.flushed(log.flushed());
                doom.strike(Step::After);
            }
            Err(AppendError::Closed) => {
                error!(logger, "the event log is closed; no further actions are performed")
            }
            Err(why) => {
                // All later batches would fail too, unnoticed. The next process restores the stored state from the log.
                end_at_once(&logger, "could not write a batch to the event log", &why);
            }
        }
    }
}

impl Actor for Sequencer {
    type Context = Context<Self>;
}

impl Handler<Observe> for Sequencer {
    type Result = AtomicResponse<Self, ()>;

    fn handle(&mut self, message: Observe, _: &mut Context<Self>) -> Self::Result {
        let (with, event) = (&self.with, Event::Observed(message.observation));
        let batch = Batch::begin(with.next, os::boot_now(), os::wall_now(), message.actor.number(), event);
        let work =
            deliver(batch, with.roles.clone(), with.log.clone(), self.appender.clone(), with.logger.clone());
        AtomicResponse::new(Box::pin(work.into_actor(self).map(|(batch, deadlines), this, _| {
            this.commit(batch);
            this.with.clock.wait_for(deadlines);
        })))
    }
}

/// Delivers a batch to every role and takes their decisions in a fixed order, until no role makes any further decision.
async fn deliver(
    mut batch: Batch<Event>,
    roles: Vec<RoleAddress>,
    log: Arc<EventLog<Event>>,
    appender: Appender,
    logger: Logger,
) -> (Vec<Record>, Vec<(pgfo_events::Deadline, pgfo_replay::BootNanos)>) {
    hang_if_requested().await;
    let mut deadlines = Vec::new();
    while let Some(record) = batch.current().cloned() {
        let record = Arc::new(record);
        deadlines.clear();
        // The roles are independent of each other. Sending the record to all of them first wakes the sequencer only once.
        let answers: Vec<_> = roles.iter().map(|role| role.deliver.send(Deliver(record.clone()))).collect();
        for (role, answer) in roles.iter().zip(answers) {
            let name = role.name;
            let answer = match answer.await {
                Ok(answer) => answer,
                Err(gone) => {
                    // The watchdog also detects this. A member must not continue without one of its roles.
                    end_at_once(&logger, &format!("the {} has stopped", name.name()), &gone);
                }
            };
            let Answer { decisions, deadlines: waits, failed } = answer;
            batch.answer(name.number(), decisions);
            deadlines.extend(waits);
            if failed {
                appender.release();
                rebuild(role, &batch, record.seq, &log, &logger).await;
            }
        }
        batch.advance();
    }
    (batch.finish(), deadlines)
}

async fn rebuild(
    role: &RoleAddress,
    batch: &Batch<Event>,
    without: Seq,
    log: &Arc<EventLog<Event>>,
    logger: &Logger,
) {
    let name = role.name;
    if let Err(why) = log.shown().await {
        end_at_once(logger, &format!("could not rebuild the {} from the event log", name.name()), &why);
    }
    let Remedy::Rebuild { records, failed } = remedy(batch.records(), name, without) else {
        end_at_once(
            logger,
            &format!("the {} failed", name.name()),
            &"the failure occurred while the process was starting",
        );
    };
    let rebuilt = role.rebuild.send(Rebuild { log: log.clone(), batch: records.to_vec(), failed }).await;
    match rebuilt {
        Ok(Ok(folded)) => slog::warn!(logger, "a role failed and was rebuilt from the event log";
            "role" => name.name(), "record" => without.0, "folded" => folded),
        // A role that makes no decisions would not show up in the log. The process exits, so that it is restarted and recovers
        // from the log.
        Ok(Err(why)) => {
            end_at_once(logger, &format!("could not rebuild the {} from the event log", name.name()), &why);
        }
        Err(gone) => {
            end_at_once(logger, &format!("the {} has stopped", name.name()), &gone);
        }
    }
}

impl Handler<GetView> for Sequencer {
    type Result = MessageResult<GetView>;

    fn handle(&mut self, _: GetView, _: &mut Context<Self>) -> Self::Result {
        let mut view = self.with.view.borrow().clone();
        view.now = os::boot_now();
        MessageResult(view)
    }
}

impl Handler<GetLog> for Sequencer {
    type Result = MessageResult<GetLog>;

    fn handle(&mut self, _: GetLog, _: &mut Context<Self>) -> Self::Result {
        self.appender.release();
        MessageResult(self.with.log.clone())
    }
}

impl Handler<Ping> for Sequencer {
    type Result = ();

    fn handle(&mut self, _: Ping, _: &mut Context<Self>) {}
}
