//! Starts the roles, the sequencer and the I/O actors, and holds the addresses and channels that the daemon's tasks share.

use super::link::link_config;
use super::recovery::Recovery;
use crate::assessment::notices::Notices;
use crate::calls::Calls;
use crate::certificate::Peers;
use crate::claims::Claims;
use crate::comparison::Comparer;
use crate::credentials::{CredentialParts, Credentials, stored_keys};
use crate::details::Collector;
use crate::exchange::Exchange;
use crate::health::rejoin::Rejoins;
use crate::listen::Listening;
use crate::member_state::StateReader;
use crate::overrides::Offered;
use crate::record_log::new_record_logger;
use crate::reports::Reports;
use crate::requests::feed::RequestFeed;
use crate::routing::Publisher;
use crate::settings;
use crate::tasks::stall_history::StallHistory;
use crate::tasks::start_checks::StartChecks;
use crate::trial::OfferedAddress;
use actix::Addr;
use anyhow::Context as _;
use pgfo_actors::{
    Clock, CommitWatch, ControllerConfig, ControllerShared, DaemonOrder, DurableRecords, EffectDispatcher,
    Envelope, EscalationTracker, GuardSeen, HeartbeatProber, Held, IdentityWatch, Notes, Observer,
    PlannedShutdown, Poolers, PoolersSeen, PostgresController, ProbeTargets, Promoter, ReadinessConfig,
    ReceiverWatch, Reconfigure, RoleAddress, Sequencer, SequencerConfig, Voter, Witness,
};
use pgfo_api::reload::{NotApplied, ReloadRequest};
use pgfo_config::Config;
use pgfo_core::{MemberView, Nanos, RejoinJob, WalStoreOrder};
use pgfo_events::rejoin::RejoinRequest;
use pgfo_events::{Actor, Announcement, Event, Observation, Term};
use pgfo_log::{EventLog, LogCondition};
use pgfo_peer::{LinkConfig, PeerEvent, PeerLink};
use pgfo_postgres::pooler::Pooler;
use pgfo_system::finding::Findings;
use slog::Logger;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, watch};

/// Capacity of the daemon's order queues.
const ORDERS_MAX: usize = 8;

/// The running actors, and the state that they share with the daemon's tasks.
pub(super) struct Parts {
    /// The configuration file.
    pub(super) path: PathBuf,
    pub(super) logger: Logger,
    pub(super) log: Arc<EventLog<Event>>,
    /// The first record of this process.
    pub(super) first_record: pgfo_replay::Seq,
    pub(super) sequencer: Addr<Sequencer>,
    /// The view that the sequencer publishes.
    pub(super) view: watch::Receiver<MemberView>,
    /// The term of the newest primary that the event log knew at the start.
    pub(super) recovered_term: Term,
    pub(super) records: DurableRecords,
    pub(super) roles: Vec<RoleAddress>,
    pub(super) prober: Addr<HeartbeatProber>,
    /// The controller of the local PostgreSQL instance; `None` on a witness.
    pub(super) operator: Option<Addr<PostgresController>>,
    pub(super) peers: Peers,
    pub(super) listening: watch::Sender<Listening>,
    pub(super) offered_address: OfferedAddress,
    pub(super) calls: Calls,
    pub(super) credentials: Rc<Credentials>,
    pub(super) comparer: Comparer,
    pub(super) guard: watch::Receiver<GuardSeen>,
    pub(super) notes: Notes,
    pub(super) commits: CommitWatch,
    pub(super) poolers: Poolers,
    pub(super) shutdown: PlannedShutdown,
    pub(super) poolers_seen: watch::Sender<PoolersSeen>,
    pub(super) findings: Findings,
    pub(super) rejoins: Rejoins,
    pub(super) stalls: StallHistory,
    pub(super) notices: Notices,
    pub(super) start_checks: StartChecks,
    pub(super) request_feed: RequestFeed,
    pub(super) publisher: Publisher,
    pub(super) details: Collector,
    /// Starts a round of readiness checks early.
    pub(super) check_now: Arc<Notify>,
    /// Notified when the stored names of the protected members have changed.
    pub(super) protected: Arc<Notify>,
    pub(super) reloads: mpsc::Sender<ReloadRequest>,
    pub(super) offers: mpsc::Sender<Offered>,
    pub(super) exchange: Exchange,
    pub(super) reports: Reports,
    pub(super) claims: Claims,
    /// Why the last reload was refused, if it was.
    pub(super) refused_reload: watch::Sender<Option<NotApplied>>,
    /// The current configuration. A reload or a new member list replaces it and the settings below.
    pub(super) configured: watch::Sender<Config>,
    pub(super) interval: watch::Sender<Nanos>,
    pub(super) reserve: watch::Sender<Nanos>,
    pub(super) readiness: watch::Sender<ReadinessConfig>,
    pub(super) driven: watch::Sender<Vec<Pooler>>,
}

/// The inputs that exactly one task consumes.
pub(super) struct Inputs {
    pub(super) orders: mpsc::Receiver<DaemonOrder>,
    pub(super) reloads: mpsc::Receiver<ReloadRequest>,
    pub(super) offers: mpsc::Receiver<Offered>,
    pub(super) rejoin_orders: mpsc::Receiver<RejoinRequest>,
    pub(super) rejoin_jobs: mpsc::Receiver<RejoinJob>,
    pub(super) wal_store_orders: mpsc::UnboundedReceiver<WalStoreOrder>,
    pub(super) guard_lost: mpsc::Receiver<()>,
    pub(super) postgres: PostgresInputs,
    pub(super) events: EventSources,
}

/// The inputs of the tasks that watch PostgreSQL.
pub(super) struct PostgresInputs {
    /// In shadow mode, publishes whether another member's PostgreSQL accepts writes.
    pub(super) taken: watch::Sender<bool>,
    pub(super) postmaster: Held,
    /// The systemd unit that last ran PostgreSQL.
    pub(super) unit: Option<String>,
    pub(super) promotion_ordered: Option<Term>,
}

/// The sources of observations about time, the other members and the event log's disk.
pub(super) struct EventSources {
    pub(super) clock: Clock,
    pub(super) peers: mpsc::Receiver<PeerEvent<Envelope>>,
    pub(super) disk: mpsc::Receiver<LogCondition>,
}

impl Parts {
    /// Starts the actors, and reports the start of the process to the roles.
    pub(super) async fn start(
        config: &Config,
        path: PathBuf,
        listening: Listening,
        recovery: Recovery,
        logger: &Logger,
    ) -> anyhow::Result<(Self, Inputs)> {
        let Recovery { log, conditions, states, next, process, first_observations } = recovery;
        // This is the order of delivery, which a replay repeats (`Actor::ROLES`).
        let roles = [EscalationTracker::start, Voter::start, Promoter::start, Witness::start]
            .map(|start| start(&config.settings(), &states))
            .to_vec();
        let (recovered_term, view) = (states.view.announced_term(), states.view);
        let link = LinkConfig {
            keys: stored_keys(config, logger),
            ..link_config(config, &process, listening.address)
        };
        let (peers, peer_events) =
            PeerLink::start::<Envelope>(link).context("could not listen for the other members")?;

        let (view_in, published_view) = watch::channel(view.clone());
        let calls = Calls::new(published_view.clone(), peers.clone(), logger.clone());
        let (wal_store, wal_store_orders) = mpsc::unbounded_channel();
        let (orders_in, orders) = mpsc::channel(ORDERS_MAX);
        let (reloads_in, reloads) = mpsc::channel(ORDERS_MAX);
        let (offers_in, offers) = mpsc::channel(ORDERS_MAX);
        let (rejoin_orders_in, rejoin_orders) = mpsc::channel(ORDERS_MAX);
        let (rejoin_jobs_in, rejoin_jobs) = mpsc::channel(ORDERS_MAX);
        let (lost_guard, guard_lost) = mpsc::channel(1);
        let (guard_in, guard) = watch::channel(GuardSeen::default());
        let (taken_in, taken) = watch::channel(false);
        let (clock_handle, clock) = Clock::new();
        let (rejoins, start_checks) = (Rejoins::new(), StartChecks::new());
        let (request_feed, findings) = (RequestFeed::new(), Findings::default());
        let (notices, stalls) = (Notices::default(), StallHistory::default());
        notices.recall(&config.node.run_directory, &config.settings(), logger);
        let (notes, poolers) = (Notes::default(), Poolers::default());
        let postgres = PostgresInputs {
            taken: taken_in,
            postmaster: Held::default(),
            unit: view.instance.unit.clone(),
            promotion_ordered: view.promotion_ordered(),
        };
        let (commits, shutdown) = (CommitWatch::default(), PlannedShutdown::new(&config.node.name));
        let io_actors = IoActors {
            commits: commits.clone(),
            findings: findings.clone(),
            targets: settings::targets(config)?,
            controller: settings::operator(config)?,
            data_dir: config.postgres.as_ref().map(|p| p.data_directory.clone()),
            winner: view.announced().copied(),
            shared: ControllerShared {
                process: process.incarnation,
                lost_guard,
                postmaster: postgres.postmaster.clone(),
                promotion_ordered: postgres.promotion_ordered,
                notes: notes.clone(),
                guard: guard_in,
                poolers: poolers.clone(),
                shutdown: shutdown.clone(),
                fetcher: crate::wal_store::fetcher(&calls, published_view.clone()),
                shadow: config.shadow.then_some(taken),
            },
        };
        let view = published_view;
        let records = DurableRecords::new(next);
        let sequencer_config = SequencerConfig {
            log: log.clone(),
            next,
            roles: roles.clone(),
            view: view_in,
            records: records.clone(),
            clock: clock_handle,
            logger: logger.clone(),
            record_logger: new_record_logger(
                logger.clone(),
                rejoins.clone(),
                notices.clone(),
                start_checks.clone(),
                request_feed.clone(),
                stalls.clone(),
                findings.clone(),
            ),
        };
        let mut started = None;
        let sequencer = Sequencer::start(sequencer_config, |address| {
            let (prober, operator) = io_actors.start(&address, &peers, logger);
            started = Some((prober.clone(), operator.clone()));
            EffectDispatcher {
                peers: peers.clone(),
                prober,
                operator,
                daemon: orders_in,
                rejoins: rejoin_orders_in,
                rejoin_jobs: rejoin_jobs_in,
                wal_store,
                logger: logger.clone(),
            }
        });
        let (prober, operator) = started.context("the I/O actors did not start")?;
        let daemon = Observer::new(Actor::Daemon, sequencer.clone().recipient());
        for observation in first_observations {
            daemon.report(observation).await;
        }

        let configured = watch::Sender::new(config.clone());
        let readiness = watch::Sender::new(settings::readiness_config(config)?);
        let credentials = Credentials::new(CredentialParts {
            file: path.clone(),
            config: configured.subscribe(),
            peers: peers.clone(),
            calls: calls.clone(),
            controller: operator.clone(),
            readiness: readiness.clone(),
            logger: logger.clone(),
        });
        let reports = Reports::new(config.membership.me(), &calls);
        let details =
            Collector { reports: reports.clone(), view: view.clone(), config: configured.subscribe() };
        let publisher = Publisher {
            view: view.clone(),
            records: request_feed.records.clone(),
            data_dir: config.postgres.as_ref().map(|postgres| postgres.data_directory.clone()),
            subscribers: watch::Sender::default(),
            reloads: watch::Sender::default(),
            last: watch::Sender::default(),
            config: configured.subscribe(),
            member: StateReader::new(configured.subscribe(), details.clone(), rejoins.clone()),
            logger: logger.clone(),
        };
        let parts = Self {
            details,
            recovered_term,
            claims: Claims::new(config, &calls, reports.clone(), peers.clone()),
            comparer: Comparer::new(calls.clone(), reports.clone(), view.clone()),
            path,
            logger: logger.clone(),
            log,
            first_record: next,
            sequencer,
            view,
            records,
            roles,
            prober,
            operator,
            calls,
            credentials,
            peers,
            listening: watch::Sender::new(listening),
            offered_address: OfferedAddress::default(),
            guard,
            notes,
            commits,
            poolers,
            shutdown,
            findings,
            poolers_seen: watch::Sender::new(PoolersSeen::new()),
            rejoins,
            notices,
            stalls,
            start_checks,
            request_feed,
            publisher,
            check_now: Arc::default(),
            protected: Arc::default(),
            configured,
            reloads: reloads_in,
            offers: offers_in,
            exchange: Exchange::default(),
            reports,
            reserve: watch::Sender::new(config.fencing.reserve),
            refused_reload: watch::Sender::new(None),
            interval: watch::Sender::new(config.heartbeat.interval),
            readiness,
            driven: watch::Sender::new(settings::poolers(config)?),
        };
        let events = EventSources { clock, peers: peer_events, disk: conditions };
        Ok((
            parts,
            Inputs {
                orders,
                reloads,
                offers,
                rejoin_orders,
                rejoin_jobs,
                wal_store_orders,
                guard_lost,
                postgres,
                events,
            },
        ))
    }

    /// Returns an observer that reports under the name `actor`.
    pub(super) fn observer(&self, actor: Actor) -> Observer {
        Observer::new(actor, self.sequencer.clone().recipient())
    }

    /// Gives the controller its new settings. A witness has neither. Returns false if the controller has stopped.
    pub(super) async fn reconfigure_controller(&self, config: Option<ControllerConfig>) -> bool {
        match (&self.operator, config) {
            (Some(actor), Some(config)) => actor.send(Reconfigure(config)).await.is_ok(),
            _ => true,
        }
    }

    /// Gives the roles the settings of `config`.
    pub(super) async fn record_settings(&self, config: &Config) {
        let (settings, configuration_digest) = (Box::new(config.settings()), settings::digest(config));
        self.observer(Actor::Daemon)
            .report(Observation::SettingsChanged { settings, configuration_digest })
            .await;
    }
}

/// The settings of the prober and the controller, which can start only when the sequencer has an address.
struct IoActors {
    targets: ProbeTargets,
    controller: Option<ControllerConfig>,
    data_dir: Option<PathBuf>,
    winner: Option<Announcement>,
    shared: ControllerShared,
    commits: CommitWatch,
    findings: Findings,
}

impl IoActors {
    fn start(
        self,
        sequencer: &Addr<Sequencer>,
        peers: &Peers,
        logger: &Logger,
    ) -> (Addr<HeartbeatProber>, Option<Addr<PostgresController>>) {
        let Self { targets, controller, data_dir, winner, shared, commits, findings } = self;
        let observer = |actor| Observer::new(actor, sequencer.clone().recipient());
        let (probed, controlled) = (observer(Actor::HeartbeatProber), observer(Actor::PostgresController));
        let identities = data_dir
            .clone()
            .map(|dir| Rc::new(IdentityWatch::new(dir, probed.clone(), shared.postmaster.clone())));
        let receivers = data_dir.map(|dir| ReceiverWatch::new(dir, controlled.clone(), logger.clone()));
        let prober = HeartbeatProber::start(
            targets,
            winner,
            probed,
            receivers.clone(),
            identities,
            (commits, findings),
            logger.clone(),
        );
        let is_shadow = shared.shadow.is_some();
        let operator = controller.map(|config| {
            PostgresController::start(
                config,
                winner,
                shared,
                controlled,
                prober.clone().recipient(),
                peers.clone(),
                logger.clone(),
            )
        });
        if let (Some(receivers), Some(operator), false) = (receivers, &operator, is_shadow) {
            receivers.reconnect_through(operator.clone().recipient());
        }
        (prober, operator)
    }
}
