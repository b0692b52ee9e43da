//! The PostgresController freezes, promotes, repoints and fences the local PostgreSQL instance as the roles decided, and
//! reports what it observed. It never makes decisions. A call that timed out has an unknown outcome.

pub(super) mod archive_access;
mod commands;
pub(super) mod config;
mod fence;
mod follow;
mod freeze;
mod guard_link;
mod housekeeping;
pub(super) mod identity;
pub(super) mod operations;
pub(crate) mod planned_shutdown;
pub(crate) mod poolers;
mod promotion;
mod promotion_attempt;
mod promotion_outcome;
pub(super) mod receiver_password;
pub(super) mod replay;
mod repoint;
mod restart;
mod salvage;
mod saved_upstream;
pub(super) mod shadow;
pub(crate) mod slots;
mod start;
mod switchover;
mod synchronize;
pub(super) mod unguarded;
mod wal_end;
mod wal_fetch;
mod wal_reader;
mod wal_repair;
pub(super) mod wal_source;
mod written_wal;

use self::planned_shutdown::PlannedShutdown;
use self::poolers::Poolers;
use super::peers::Envelope;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use crate::watches::held::Held;
use actix::prelude::*;
use config::ControllerConfig;
use fence::{Fence, judged};
use guard_link::{GUARD_ANSWER_MAX, ask, stand_down};
use operations::{Notes, Tools};
use pgfo_core::{BootNanos, Effect, Watch};
use pgfo_events::{Announcement, FenceDate, FenceReason, GuardReport, Observation, Term};
use pgfo_peer::PeerHandle;
use pgfo_postgres::Session;
use pgfo_postgres::guard::protocol::{GuardState, Notice, Reply, Request};
use pgfo_postgres::guard::{GuardClient, GuardError, GuardEvent, GuardEvents, describe, kept};
use pgfo_story::fence_reason;
use promotion::Order;
use slog::{Logger, error, info, warn};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use synchronize::Synchronizer;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use unguarded::GuardSeen;

/// Perform an effect.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Perform(pub Effect);

/// A connection to a guard was established.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GuardReached(pub GuardClient, pub GuardEvents);

/// New commands, timeouts and members after a configuration reload or a change of the member list.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reconfigure(pub ControllerConfig);

/// The state that the controller shares with the rest of the daemon.
pub struct ControllerShared {
    pub process: pgfo_events::Incarnation,
    /// Notified whenever a guard is needed and none is connected.
    pub lost_guard: tokio::sync::mpsc::Sender<()>,
    /// The postmaster that is being watched.
    pub postmaster: Held,
    /// The term of the last promotion for which the event log has an order but no known outcome.
    pub promotion_ordered: Option<Term>,
    /// The controller's findings about its configuration.
    pub notes: Notes,
    /// Publishes whether a guard is connected.
    pub guard: watch::Sender<GuardSeen>,
    pub poolers: Poolers,
    pub shutdown: PlannedShutdown,
    pub fetcher: wal_source::WalFetcher,
    /// In shadow mode only: whether another member's PostgreSQL accepts writes.
    pub shadow: Option<watch::Receiver<bool>>,
}

/// Asks the prober for the state that an operation has left, so that the next heartbeat already reports it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ProbeLocal;

/// The actor that operates the local PostgreSQL instance.
pub struct PostgresController {
    tools: Tools,
    /// Passes each new configuration to the housekeeping, which has its own copy of the tools.
    reconfigured: watch::Sender<ControllerConfig>,
    guard: Option<GuardClient>,
    /// Counts the connections to guards. Events from an older connection are ignored.
    connection: Rc<Cell<u64>>,
    process: pgfo_events::Incarnation,
    /// The freeze, promotion or follow operation in progress. Only one runs at a time: a new operation aborts the current one.
    under_way: Option<JoinHandle<()>>,
    starting: Option<JoinHandle<()>>,
    synchronizer: Synchronizer,
    /// The highest term that the guard was asked to arm for.
    armed: Rc<Cell<Term>>,
    /// The term of the promotion, if the operation in progress is a promotion.
    promoting: Option<Term>,
    /// The term of the last order to promote, given by this process or the previous one.
    ordered: Option<Term>,
    lost_guard: tokio::sync::mpsc::Sender<()>,
    seen: Rc<watch::Sender<GuardSeen>>,
    /// The PostgreSQL processes that are known to be running.
    postmaster: Held,
    /// In shadow mode the controller only observes and changes nothing; see [`ControllerShared::shadow`].
    shadow: Option<watch::Receiver<bool>>,
}

impl PostgresController {
    /// Starts the controller.
    pub fn start(
        config: ControllerConfig,
        winner: Option<Announcement>,
        shared: ControllerShared,
        observer: Observer,
        prober: Recipient<ProbeLocal>,
        peers: PeerHandle<Envelope>,
        logger: Logger,
    ) -> Addr<Self> {
        let ControllerShared {
            process,
            lost_guard,
            postmaster,
            promotion_ordered,
            notes,
            guard,
            poolers,
            shutdown,
            fetcher,
            shadow,
        } = shared;
        Self::create(move |_| {
            let measures = replay::record_measures(config.name.clone(), observer.clone(), logger.clone());
            let session = Session::new(config.local.clone(), &config.data_dir).reporting_to(measures);
            if let Some(winner) = winner {
                postmaster.answering.led_by(winner, config.me);
            }
            if shadow.is_some() {
                // In shadow mode, the tool that manages PostgreSQL is responsible for stopping it, even if its data directory
                // is gone.
                postmaster.leased(BootNanos(u64::MAX));
            }
            // The settings that a freeze removed before this process started.
            let upstream = saved_upstream::load(&config.log_dir).unwrap_or_else(|why| {
                warn!(logger, "could not read the saved upstream settings"; "why" => %why);
                None
            });
            Self {
                reconfigured: watch::Sender::new(config.clone()),
                tools: Tools {
                    damage: Rc::default(),
                    election_since: Rc::default(),
                    wal_trouble: Rc::new(Complaint::new(logger.clone())),
                    config: Rc::new(config),
                    session: Rc::new(Mutex::new(session)),
                    upstream: Rc::new(RefCell::new(upstream)),
                    saved: Rc::default(),
                    watch: Rc::new(RefCell::new(Watch::new(winner))),
                    attempt: Rc::default(),
                    fetched: Rc::default(),
                    observer,
                    prober,
                    peers,
                    poolers,
                    shutdown,
                    fetcher,
                    notes,
                    unseen_targets: Rc::new(Complaint::new(logger.clone())),
                    archive_access: Rc::new(Complaint::new(logger.clone())),
                    left_slots: Rc::new(Complaint::new(logger.clone())),
                    slot_sync: Rc::new(Complaint::new(logger.clone())),
                    held: postmaster.clone(),
                    logger,
                },
                guard: None,
                connection: Rc::default(),
                process,
                under_way: None,
                starting: None,
                synchronizer: Synchronizer::default(),
                armed: Rc::default(),
                promoting: None,
                ordered: promotion_ordered,
                lost_guard,
                seen: Rc::new(guard),
                postmaster,
                shadow,
            }
        })
    }

    /// Like [`Self::begin`], and records that the operation is the promotion of `term`.
    pub(super) fn begin_promoting(&mut self, term: Term, operation: impl Future<Output = ()> + 'static) {
        self.begin(operation);
        self.promoting = Some(term);
    }

    /// Returns the term of a promotion that is still in progress.
    pub(super) fn promotes_still(&self) -> Option<Term> {
        let waits = self.under_way.as_ref().is_some_and(|under_way| !under_way.is_finished());
        self.promoting.filter(|_| waits)
    }

    fn shared_tools(&self) -> Tools {
        self.tools.clone()
    }

    pub(super) fn begin(&mut self, operation: impl Future<Output = ()> + 'static) {
        self.promoting = None;
        if let Some(old) = self.under_way.take() {
            old.abort();
        }
        self.under_way = Some(actix::spawn(operation));
    }

    /// Begins an operation that can be postponed. Does nothing, and returns false, while another operation on the standby is in
    /// progress.
    fn begin_if_free<F: Future<Output = ()> + 'static>(
        &mut self,
        operation: impl FnOnce(Tools) -> F,
    ) -> bool {
        let busy = self.under_way.as_ref().is_some_and(|under_way| !under_way.is_finished());
        if !busy {
            self.begin(operation(self.tools.clone()));
        }
        !busy
    }

    fn ask_guard(
        &self,
        request: Request,
        within: Duration,
        then: impl FnOnce(Result<Reply, String>) -> Option<Observation> + 'static,
    ) {
        let guard = self.guard.clone();
        let observer = self.tools.observer.clone();
        let lost = self.lost_guard.clone();
        actix::spawn(async move {
            let answer = ask(guard, request, within, &lost).await;
            if let Some(observation) = then(answer) {
                observer.report(observation).await;
            }
        });
    }

    fn arm(&self, term: Term, until: BootNanos) {
        self.postmaster.leased(until);
        self.armed.set(self.armed.get().max(term));
        let incarnation = self.process;
        let logger = self.tools.logger.clone();
        let say = self.say(term, until);
        self.ask_guard(
            Request::Arm { term, deadline: until, incarnation },
            GUARD_ANSWER_MAX,
            move |answer| {
                Some(Observation::GuardReported(match answer {
                    Ok(Reply::Ok) => GuardReport::Armed { term, until },
                    Ok(Reply::Refused(why)) => {
                        warn!(logger, "the guard refused a lease deadline"; "why" => %why);
                        GuardReport::Refused { term }
                    }
                    Ok(_) | Err(_) => {
                        say();
                        GuardReport::Lost
                    }
                }))
            },
        );
    }

    /// L14: the guard reports the outcome in a notice.
    fn order_in_suspension(&self, request: Request) {
        let logger = self.tools.logger.clone();
        self.ask_guard(request, GUARD_ANSWER_MAX, move |answer| {
            if answer != Ok(Reply::Ok) {
                warn!(logger, "an order for the suspended primary has failed"; "answer" => describe::answer(&answer));
            }
            answer.is_err().then_some(Observation::GuardReported(GuardReport::Lost))
        });
    }

    /// L6: returns a closure that saves a deadline for the next guard, for use when the current guard is gone.
    fn say(&self, term: Term, until: BootNanos) -> impl FnOnce() + use<> {
        let (run_dir, incarnation) = (self.tools.config.run_dir.clone(), self.process);
        let logger = self.tools.logger.clone();
        move || {
            // The directory may be on a disk that hangs.
            tokio::task::spawn_blocking(move || {
                if let Err(why) = kept::say(&run_dir, term, incarnation, until) {
                    warn!(logger, "could not save the lease deadline for the next guard"; "why" => %why);
                }
            });
        }
    }

    fn release(&mut self, term: Term) {
        // An operation that the tenure started must not outlive the tenure.
        if let Some(old) = self.under_way.take_if(|_| self.promoting == Some(term)) {
            old.abort();
            self.tools.take_back(term);
        }
        // After a fence, the guard keeps the seal. Without a fence, PostgreSQL is a standby and keeps running.
        let guard = self.guard.clone();
        let armed = self.armed.clone();
        let logger = self.tools.logger.clone();
        let say = self.say(term, BootNanos(0));
        let guarded = self.tools.config.guarded;
        actix::spawn(async move {
            let Some(guard) = guard else {
                if guarded {
                    say();
                }
                return;
            };
            let released = guard.request(Request::Release { term }, GUARD_ANSWER_MAX).await;
            if matches!(released, Err(GuardError::Disconnected { .. })) {
                return say();
            }
            // The deadline of a later term must not be cancelled.
            if !matches!(released, Ok(Reply::Ok)) && armed.get() <= term {
                let why = format!("the primary role of term {} ended without a fence", term.0);
                if let Err(e) = guard.request(Request::StandDown { why }, GUARD_ANSWER_MAX).await {
                    warn!(logger, "could not notify the guard that the lease was released"; "why" => %e);
                    say();
                }
            }
        });
    }

    fn stand_down(&self) {
        let why = "a quorum agreed to pause failover while the daemon is stopped".to_owned();
        let Tools { logger, observer, config, .. } = self.tools.clone();
        let (guard, lost) = (self.guard.clone(), self.lost_guard.clone());
        actix::spawn(async move {
            let answer = stand_down(guard, &config.run_dir, &why, &lost).await;
            observer
                .report(Observation::GuardReported(match answer {
                    Ok(Reply::Ok) => GuardReport::StoodDown,
                    other => {
                        error!(logger, "the guard did not cancel its deadline"; "answer" => describe::answer(&other));
                        GuardReport::Lost
                    }
                }))
                .await;
        });
    }

    fn fence(&mut self, why: FenceReason) {
        self.tools.poolers.revoke();
        if !matches!(why, FenceReason::PostmasterGone | FenceReason::FoundDown | FenceReason::SwitchedOver) {
            self.tools.shutdown.note_forced(&fence_reason(&why));
        }
        for old in [self.under_way.take(), self.starting.take()].into_iter().flatten() {
            old.abort();
        }
        if !self.tools.config.guarded {
            let tools = self.tools.clone();
            actix::spawn(async move { tools.sweep_only(why).await });
            return;
        }
        let fence = Fence {
            guard: self.guard.clone(),
            lost: self.lost_guard.clone(),
            dir: self.tools.config.data_dir.clone(),
            held: self.postmaster.clone(),
            logger: self.tools.logger.clone(),
        };
        let tools = self.tools.clone();
        actix::spawn(async move { tools.report_fence(fence.make(fence_reason(&why)).await).await });
    }
}

impl Actor for PostgresController {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.set_mailbox_capacity(64);
        // The session is opened in advance, so that a failover needs no new connection. In shadow mode nothing is cleaned up.
        if self.shadow.is_none() {
            actix::spawn(self.tools.clone().keep_session_open(self.reconfigured.subscribe()));
            if self.tools.config.guarded {
                self.seen.send_replace(GuardSeen::Gone { since: Instant::now() });
            }
        }
    }
}

impl Handler<Reconfigure> for PostgresController {
    type Result = ();

    fn handle(&mut self, Reconfigure(config): Reconfigure, _: &mut Context<Self>) {
        if config.promote_command != self.tools.config.promote_command {
            self.tools.notes.borrow_mut().remove("promote_command");
        }
        self.reconfigured.send_replace(config.clone());
        self.tools.config = Rc::new(config);
    }
}

impl Handler<GuardReached> for PostgresController {
    type Result = ();

    fn handle(&mut self, GuardReached(client, mut events): GuardReached, _: &mut Context<Self>) {
        // The previous connection closes with its last request. A guard accepts only a few connections and drops the oldest.
        self.guard = Some(client.clone());
        self.seen.send_replace(GuardSeen::Connected(client.clone()));
        let seen = self.seen.clone();
        let number = self.connection.get() + 1;
        self.connection.set(number);
        let connection = self.connection.clone();
        let incarnation = self.process;
        let observer = self.tools.observer.clone();
        let logger = self.tools.logger.clone();
        let lost = self.lost_guard.clone();
        let held = self.postmaster.clone();
        let dir = self.tools.config.data_dir.clone();
        let tools = self.tools.clone();
        held.awaits_guard.set(true);
        actix::spawn(async move {
            let hello = client.request(Request::Hello { incarnation }, GUARD_ANSWER_MAX).await;
            let status = client.request(Request::Status, GUARD_ANSWER_MAX).await;
            match (hello, status) {
                (Ok(_), Ok(Reply::Status(status))) => {
                    let armed = match status.state {
                        GuardState::Armed { term, deadline, .. } => Some((term, deadline)),
                        _ => None,
                    };
                    observer.report(Observation::GuardReported(GuardReport::Present { armed })).await;
                    if let GuardState::Fenced { term, outcome: Some(outcome), .. } = status.state
                        && outcome.is_complete()
                    {
                        let (began, took) = (outcome.started, outcome.took);
                        let date = FenceDate { began, took, complete: true };
                        observer.report(Observation::FenceDated(date)).await;
                        observer.report(Observation::GuardReported(GuardReport::Fenced { term })).await;
                    }
                }
                (hello, status) => {
                    warn!(logger, "unexpected response from the guard";
                        "hello" => describe::answer(&hello), "status" => describe::answer(&status))
                }
            }
            held.awaits_guard.set(false);
            drop(client);
            while let Some(event) = events.recv().await {
                if connection.get() != number {
                    return info!(
                        logger,
                        "closed a connection to the guard that a newer connection replaced"
                    );
                }
                match event {
                    GuardEvent::Notice(Notice::Fenced { outcome }) => {
                        let (dir, held) = (dir.clone(), held.clone());
                        let (tools, logger) = (tools.clone(), logger.clone());
                        // The daemon's own fence may wait for a disk. It runs in a separate task, so that further notices from
                        // the guard are still received.
                        actix::spawn(async move {
                            tools.report_fence(judged(&outcome, dir, &held, &logger).await).await;
                        });
                    }
                    GuardEvent::Notice(Notice::FenceStarted { why }) => {
                        warn!(logger, "the guard is fencing PostgreSQL: {}", why; "why" => %why);
                        let lease_over =
                            matches!(why, pgfo_postgres::guard::protocol::FenceReason::Deadline { .. });
                        let begun = GuardReport::FenceBegun { lease_over };
                        observer.report(Observation::GuardReported(begun)).await;
                    }
                    GuardEvent::Notice(Notice::Suspended { term, since, why }) => {
                        warn!(logger, "the guard has suspended PostgreSQL: {}", why; "why" => %why);
                        tools.poolers.revoke();
                        observer
                            .report(Observation::GuardReported(GuardReport::Suspended { term, since }))
                            .await;
                    }
                    GuardEvent::Notice(Notice::Resumed { term, since }) => {
                        observer
                            .report(Observation::GuardReported(GuardReport::Resumed { term, since }))
                            .await;
                    }
                    GuardEvent::Notice(notice) => info!(logger, "{}", notice; "what" => %notice),
                    GuardEvent::Lagged { missed } => {
                        warn!(logger, "some notices from the guard were lost"; "missed" => missed)
                    }
                    GuardEvent::Disconnected { why } => {
                        warn!(logger, "lost the connection to the guard"; "why" => why);
                        seen.send_replace(GuardSeen::Gone { since: Instant::now() });
                        observer.report(Observation::GuardReported(GuardReport::Lost)).await;
                        let _ = lost.try_send(());
                        return;
                    }
                }
            }
        });
    }
}

impl Handler<Perform> for PostgresController {
    type Result = ();

    fn handle(&mut self, Perform(effect): Perform, ctx: &mut Context<Self>) {
        if let Some(taken) = &self.shadow
            && !matches!(effect, Effect::WatchPrimary(_))
        {
            return self.observe_instead(effect, taken.clone());
        }
        let tools = self.tools.clone();
        match effect {
            Effect::WatchPrimary(winner) => {
                self.tools.watch.borrow_mut().turn_to(winner);
                self.postmaster.answering.led_by(winner, self.tools.config.me);
                self.tools.poolers.check_primary();
            }
            Effect::Freeze { term } => self.begin(async move { tools.freeze(term).await }),
            Effect::Promote { term, postmaster_started } => {
                let order = Order {
                    term,
                    named: postmaster_started,
                    repeated: self.ordered.replace(term) == Some(term),
                    checked: self.tools.config.guarded,
                    guard: self.guard.clone(),
                };
                // For a repeated order, the state of the data before the first order is unknown.
                if !order.repeated {
                    tools.begin_attempt(term);
                }
                self.begin_promoting(term, async move { tools.promote(order).await });
            }
            Effect::Salvage(order) => self.begin(async move { tools.salvage(&order).await }),
            Effect::Replay { term, until } => {
                self.begin_promoting(term, async move { tools.replay(term, until).await });
            }
            Effect::Follow { term, primary } => self.begin(async move { tools.follow(term, primary).await }),
            Effect::CatchUp { term, from, until } => {
                self.begin(async move { tools.catch_up(term, from, until).await });
            }
            Effect::Synchronize(order) => self.synchronize(order, ctx.address()),
            Effect::Repoint { upstream } => self.repoint(upstream),
            Effect::Fence { why } => self.fence(why),
            Effect::PrepareSwitchover { to, drain } => {
                self.begin(async move { tools.prepare_switchover(to, Duration::from_nanos(drain.0)).await });
            }
            Effect::Restart { postmaster_started } => {
                self.begin(async move { tools.restart(postmaster_started).await });
            }
            Effect::SwitchOver { to, until } => self.begin(async move { tools.switch_over(to, until).await }),
            Effect::Start { unit } => {
                let held = self.postmaster.clone();
                self.starting = Some(actix::spawn(async move { tools.start(unit, held).await }));
            }
            Effect::ArmGuard { term, until } if self.tools.config.guarded => self.arm(term, until),
            Effect::ReleaseGuard { term } if self.tools.config.guarded => self.release(term),
            Effect::KeepSuspended { until } => self.order_in_suspension(Request::KeepSuspended { until }),
            Effect::Resume { since, until, .. } => {
                self.order_in_suspension(Request::Resume { since, deadline: until })
            }
            Effect::StandDownGuard => self.stand_down(),
            Effect::ArmGuard { .. } | Effect::ReleaseGuard { .. } => {}
            Effect::Send { .. }
            | Effect::Massage { .. }
            | Effect::Stop
            | Effect::StayRunning
            | Effect::RestartWithNewLog
            | Effect::WalStore(_)
            | Effect::Rejoin(_)
            | Effect::RunRejoinJob(_)
            | Effect::AnswerRejoin { .. }
            | Effect::ChangeMembers(_) => {}
        }
    }
}
