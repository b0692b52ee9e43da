//! The Sequencer: stamps observations, delivers them to every role in lock-step, appends each batch
//! to the log, and lets the I/O actors act once it is as durable as it must be (S5). It decides nothing.

use super::appender::{Appender, Waiting};
use super::clock::ClockHandle;
use super::dispatcher::EffectDispatcher;
use super::emergency::{end_at_once, spawn_vital};
#[cfg(feature = "fault-injection")]
use super::injected::{Doom, Step};
#[cfg(not(feature = "fault-injection"))]
use super::not_injected::{Doom, Step};
use super::observer::Observe;
use super::role_shell::{Answer, Deliver, Ping, Rebuild, RoleShell};
use crate::core::{Effect, MemberView, Remedy, Urgency, assert_allowed, effects, is_sweep, remedy, urgency};
use crate::events::{Actor as ActorName, Decision, Event, Observation, Record, Settings};
use crate::log::{AppendError, Durability, EventLog};
use crate::os;
use actix::prelude::*;
use pgfo_replay::{Batch, Seq};
use slog::{Logger, error};
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Batches whose effects wait for the disk. A stalled disk holds them back, for as long as the log's own queue
/// has room.
const WAITING_MAX: usize = crate::log::QUEUE_BATCHES_MAX;

/// Tells records to people.
pub type Teller = Box<dyn FnMut(&Record, &Settings)>;

/// What does this member know?
#[derive(Message)]
#[rtype(result = "MemberView")]
pub struct GetLedger;

/// The log, to read from.
#[derive(Message)]
#[rtype(result = "Arc<EventLog<Event>>")]
pub struct GetLog;

/// What the sequencer works with.
pub struct SequencerConfig {
    pub log: Arc<EventLog<Event>>,
    /// The number of the next record.
    pub next: Seq,
    /// The roles, in the order of delivery.
    pub roles: Vec<(ActorName, Addr<RoleShell>)>,
    /// What this member knows, folded from the log.
    pub view: MemberView,
    pub clock: ClockHandle,
    pub logger: Logger,
    /// Tells each record to people.
    pub teller: Teller,
}

/// The actor.
pub struct Sequencer {
    with: SequencerConfig,
    dispatcher: EffectDispatcher,
    appender: Appender,
    stored: watch::Receiver<Seq>,
    /// A first grant whose flush is awaited: until then no renewal overtakes it (L5).
    grant_pending: Option<Seq>,
    /// The last batch whose effects had to wait until it is stored.
    last_ordered: Seq,
}

impl Sequencer {
    /// Starts the sequencer; `dispatcher` are told afterwards, since they need its address.
    pub fn start(
        with: SequencerConfig,
        dispatcher: impl FnOnce(Addr<Self>) -> EffectDispatcher,
    ) -> Addr<Self> {
        Self::create(move |ctx| {
            let dispatcher = dispatcher(ctx.address());
            let (waiting, queue) = mpsc::channel(WAITING_MAX);
            let (stored_in, stored) = watch::channel(Seq(with.next.0 - 1));
            let appender = Appender::new(with.log.clone(), waiting, with.logger.clone());
            let performing = perform_in_order(queue, stored_in, dispatcher.clone(), with.logger.clone());
            spawn_vital("queue of effects", &with.logger, performing);
            Self { with, dispatcher, appender, stored, grant_pending: None, last_ordered: Seq(0) }
        })
    }

    /// Appends a batch and arranges its effects.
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
            self.with.view.evolve(record);
            let settings = &self.with.view.settings;
            (self.with.teller)(record, settings);
            let nonce = self.with.view.process.nonce;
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
        // A fence is safe whether it is remembered or not (E11): a stalled disk must not delay it.
        let none_waits = *self.stored.borrow() >= self.last_ordered;
        if self.with.view.log_stalled || none_waits && batch.iter().any(|record| is_sweep(&batch, record)) {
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
        self.appender.append(batch, durability, ordered, doom);
        if beat {
            self.appender.release();
        }
        doom.strike(Step::Appended);
    }

    /// Nothing of a batch is stored or done that holds a decision which no code may make: the process ends, and the log
    /// restores it as it was before. Whoever is a primary then is fenced at its lease's end, at the latest.
    fn assert_allowed(&self, record: &Record) {
        if let Event::Decided(decision) = &record.event
            && let Err(why) = assert_allowed(&self.with.view, decision)
        {
            let what = "a decision breaks an invariant, and nothing of it is done";
            end_at_once(&self.with.logger, what, &format_args!("{why}: {decision:?}"));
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

/// Performs effects in order, each batch's once it is as durable as it must be.
async fn perform_in_order(
    mut queue: mpsc::Receiver<Waiting>,
    stored: watch::Sender<Seq>,
    dispatcher: EffectDispatcher,
    logger: Logger,
) {
    while let Some(Waiting { receipt, effects, doom }) = queue.recv().await {
        match receipt.await {
            Ok(seq) => {
                doom.strike(Step::Stored);
                // Nobody listens at shutdown.
                let _ = stored.send(seq);
                for effect in effects {
                    dispatcher.perform(effect, seq);
                }
                doom.strike(Step::After);
            }
            Err(AppendError::Closed) => {
                error!(logger, "the log is closed; effects are not performed any more")
            }
            Err(why) => {
                // Everything after it would fail as well, unseen: the log restores what is stored.
                end_at_once(&logger, "a batch can't be stored", &why);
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

/// Delivers a batch to every role in a fixed order, until nobody decides anything more.
async fn deliver(
    mut batch: Batch<Event>,
    roles: Vec<(ActorName, Addr<RoleShell>)>,
    log: Arc<EventLog<Event>>,
    appender: Appender,
    logger: Logger,
) -> (Vec<Record>, Vec<(crate::events::Deadline, pgfo_replay::BootNanos)>) {
    let mut deadlines = Vec::new();
    while let Some(record) = batch.current().cloned() {
        let record = Arc::new(record);
        deadlines.clear();
        for (name, addr) in &roles {
            let answer = match addr.send(Deliver(record.clone())).await {
                Ok(answer) => answer,
                Err(gone) => {
                    // The guardian notices, too; a member without this role must not go on.
                    end_at_once(&logger, &format!("the {} is gone", name.name()), &gone);
                }
            };
            let Answer { decisions, deadlines: waits, failed } = answer;
            batch.answer(name.number(), decisions);
            deadlines.extend(waits);
            if failed {
                appender.release();
                rebuild(*name, addr, &batch, record.seq, &log, &logger).await;
            }
        }
        batch.advance();
    }
    (batch.finish(), deadlines)
}

async fn rebuild(
    name: ActorName,
    addr: &Addr<RoleShell>,
    batch: &Batch<Event>,
    without: Seq,
    log: &Arc<EventLog<Event>>,
    logger: &Logger,
) {
    if let Err(why) = log.shown().await {
        end_at_once(logger, &format!("the {} can't be rebuilt", name.name()), &why);
    }
    let Remedy::Rebuild { records, failed } = remedy(batch.records(), name, without) else {
        end_at_once(logger, &format!("the {} failed", name.name()), &"on the start of the process");
    };
    let rebuilt = addr.send(Rebuild { log: log.clone(), batch: records.to_vec(), failed }).await;
    match rebuilt {
        Ok(Ok(folded)) => slog::warn!(logger, "a role failed and was rebuilt from the log";
            "role" => name.name(), "record" => without.0, "folded" => folded),
        // A silent role would not be seen in the log: the process ends, to be started anew from it.
        Ok(Err(why)) => {
            end_at_once(logger, &format!("the {} can't be rebuilt", name.name()), &why);
        }
        Err(gone) => {
            end_at_once(logger, &format!("the {} is gone", name.name()), &gone);
        }
    }
}

impl Handler<GetLedger> for Sequencer {
    type Result = MessageResult<GetLedger>;

    fn handle(&mut self, _: GetLedger, _: &mut Context<Self>) -> Self::Result {
        let mut view = self.with.view.clone();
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
