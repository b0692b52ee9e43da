//! Starts the parts of a member (event log, roles, I/O actors and supervision) and shuts them down cleanly.

use super::shutdown::ask_to_end;
use crate::actors::{
    Clock, ControllerShared, DaemonOrder, EffectDispatcher, Envelope, GetLog, GuardSeen, HeartbeatProber,
    Held, IdentityWatch, Notes, Observer, PoolerDrivers, Poolers, PoolersSeen, PostgresController,
    ReadinessConfig, ReceiverWatch, Reconfigure, Retime, RoleShell, Sequencer, SequencerConfig, Watchdog,
    beat, end_at_once, listen_to_peers, run_readiness_checks, spawn_vital, watch_postmaster,
};
use crate::config::{Config, reload_changes};
use crate::control::ControlServer;
use crate::core::CORE_REVISION;
use crate::daemon::health::components::{OwnParts, check_units};
use crate::daemon::health::obstacles::Obstacles;
use crate::daemon::health::rejoin::Rejoins;
use crate::daemon::health::renumbered::{removed_primary, renumbered};
use crate::daemon::listen::Listening;
use crate::daemon::logging::LogFlusher;
use crate::daemon::member_list::Change;
use crate::daemon::requests::answers;
use crate::daemon::tasks::archive_gap::ArchiveGapWatch;
use crate::daemon::tasks::disk::watch_the_disk;
use crate::daemon::tasks::guard::keep_guard;
use crate::daemon::tasks::history::HistoryWatch;
use crate::daemon::tasks::rejoin::Rejoining;
use crate::daemon::tasks::shadow::{suppose_a_guard, watch_others};
use crate::daemon::tasks::start_checks::StartChecks;
use crate::daemon::tasks::{cascade, preference};
use crate::daemon::{certificate, member_list, settings};
use crate::events::{Actor, Incarnation, LogFound, Observation, ProcessIdentity, ProcessStart};
use crate::exit::Exit;
use crate::log::{Condition, HEAD_NAME, LogOptions};
use crate::names;
use crate::os;
use crate::peer::{
    Hello, LinkConfig, LinkTiming, PeerLink, PeerMember, ProcessNonce, Security, TlsPaths, software,
};
use crate::pooler::Pooler;
use crate::retention::{INCIDENTS_DIR, Keeper, KeeperConfig, open_log};
use actix::Addr;
use anyhow::Context as _;
use pgfo_replay::Seq;
use slog::{Logger, crit, error, info, warn};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, watch};

/// Capacity of the daemon's order queues.
const ORDERS_MAX: usize = 8;
/// The file in the log directory that caches the IP addresses of the members' host names.
const ADDRESSES_NAME: &str = "addresses";
/// The file in the log directory that records the addresses from which the other members last connected.
const ORIGINS_NAME: &str = "origins.json";
/// After a second stop signal within this time, the daemon exits even if no quorum agreed to pause.
const SECOND_SIGNAL_WITHIN: Duration = Duration::from_secs(120);

/// Runs the member until it stops.
pub(crate) async fn serve(
    config: Config,
    path: PathBuf,
    listening: Listening,
    logger: Logger,
    text: LogFlusher,
) -> anyhow::Result<Ended> {
    let core_settings = settings::settings(&config);
    // Recovery: a single fold from the newest checkpoint restores every role and the sequencer's view.
    let (opened, recovered) = match open_log(&config.log.directory, LogOptions::default(), &core_settings) {
        Ok(opened) => opened,
        Err(why) => {
            crit!(logger, "{}", why);
            return Ok(Ended::With(Exit::Unreadable));
        }
    };
    // M6, M10: if the member list file is newer than the event log, the roles are informed.
    let newer_list =
        config.membership.list().filter(|list| recovered.states.view.is_older_than(list)).cloned();
    if member_list::settle(&config, &recovered.states.view)? {
        info!(
            logger,
            "the member list in the event log differs from the members file; restarting with the list from the log"
        );
        return Ok(Ended::ToRestart);
    }
    member_list::keep(&config, &logger);
    if let Some(why) = renumbered(&recovered.states, &core_settings) {
        crit!(logger, "{}", why);
        return Ok(Ended::With(Exit::Usage));
    }
    if let Some(why) = removed_primary(&recovered.states.view, &core_settings) {
        warn!(logger, "{}", why);
    }
    for (record, why) in &recovered.unused {
        warn!(logger, "a checkpoint was not used"; "record" => record.0, "why" => why);
    }
    let complaining = logger.clone();
    names::keep_in(config.log.directory.join(ADDRESSES_NAME), move |why| {
        warn!(complaining, "could not cache the other members' addresses for use during a DNS outage"; "why" => %why);
    });
    let log = Arc::new(opened.log);
    let process = ProcessIdentity {
        incarnation: opened.incarnation,
        boot_id: os::boot_id().context("could not read the kernel's boot ID")?,
        nonce: rand::random(),
    };
    let shell = |name| RoleShell::start(name, core_settings.clone(), &recovered.states);
    let roles = Actor::ROLES.map(|name| (name, shell(name))).to_vec();
    let view = recovered.states.view;
    let next = opened.last.map_or(Seq(1), |(seq, _)| seq.next());
    info!(logger, "recovered from the log"; "records" => next.0 - 1, "condition" => ?opened.condition,
        "checkpoint" => recovered.from.map(|seq| seq.0), "folded" => recovered.folded);
    let keeper = Keeper::start(KeeperConfig {
        log: log.clone(),
        settings: core_settings.clone(),
        incidents: config.log.directory.join(INCIDENTS_DIR),
        limits: settings::limits(&config),
        logger: logger.clone(),
    })
    .context("could not start event log maintenance")?;

    let (orders_in, mut orders) = mpsc::channel(ORDERS_MAX);
    let (rejoin_orders_in, rejoin_orders) = mpsc::channel(ORDERS_MAX);
    let rejoins = Rejoins::new();
    let start_checks = StartChecks::new();
    let verdicts = rejoins.verdict_sender();
    let (lost_guard, guard_lost) = mpsc::channel(1);
    let (guard_in, guard) = watch::channel(GuardSeen::default());
    let (peers, peer_events) = PeerLink::start::<Envelope>(link_config(&config, &process, listening.address))
        .context("could not listen for the other members")?;
    let links = peers.clone();
    let targets = settings::targets(&config)?;
    let operator_config = settings::operator(&config)?;
    let (clock, clock_hand) = Clock::new();
    let winner = view.announced().copied();
    let (unit, promotion_ordered) = (view.instance.unit.clone(), view.leadership.promotion_ordered);
    let data_dir = config.postgres.as_ref().map(|p| p.data_directory.clone());
    let held = Held::default();
    let notes = Notes::default();
    let poolers = Poolers::default();
    let (taken_in, taken) = watch::channel(false);
    let shared = ControllerShared {
        process: process.incarnation,
        lost_guard,
        postmaster: held.clone(),
        promotion_ordered: view.leadership.promotion_ordered,
        notes: notes.clone(),
        guard: guard_in,
        poolers: poolers.clone(),
        shadow: config.shadow.then_some(taken),
    };
    let mut parts = None;
    let sequencer = {
        let (logger, parts) = (logger.clone(), &mut parts);
        let operator_config = operator_config.clone();
        Sequencer::start(
            SequencerConfig {
                log: log.clone(),
                next,
                roles: roles.clone(),
                view,
                clock,
                logger: logger.clone(),
                record_logger: answers::new_record_logger(
                    logger.clone(),
                    rejoins.clone(),
                    start_checks.clone(),
                ),
            },
            move |address| {
                let observer = |actor| Observer::new(actor, address.clone().recipient());
                let identities = data_dir.clone().map(|dir| {
                    let observer = observer(Actor::HeartbeatProber);
                    Rc::new(IdentityWatch::new(dir, observer, shared.postmaster.clone()))
                });
                let receivers = data_dir
                    .map(|dir| ReceiverWatch::new(dir, observer(Actor::PostgresController), logger.clone()));
                let prober = HeartbeatProber::start(
                    targets,
                    winner,
                    observer(Actor::HeartbeatProber),
                    receivers,
                    identities,
                    logger.clone(),
                );
                let operator = operator_config.map(|c| {
                    let seen = observer(Actor::PostgresController);
                    PostgresController::start(c, winner, shared, seen, peers.clone(), logger.clone())
                });
                *parts = Some((prober.clone(), operator.clone()));
                EffectDispatcher {
                    peers,
                    prober,
                    operator,
                    daemon: orders_in,
                    rejoins: rejoin_orders_in,
                    verdicts,
                    logger,
                }
            },
        )
    };
    let (prober, operator) = parts.context("the I/O actors did not start")?;
    let daemon = Observer::new(Actor::Daemon, sequencer.clone().recipient());
    daemon
        .report(Observation::ProcessStarted(Box::new(ProcessStart {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            core_revision: CORE_REVISION,
            settings: core_settings,
            configuration_digest: settings::digest(&config),
            process,
            log: found(&opened.condition),
        })))
        .await;
    if let Some(list) = newer_list {
        daemon.report(Observation::MembersKept(list)).await;
    }

    make_run_directory(&config.node.run_directory)?;
    if let (Some(operator), Some(postgres)) = (&operator, &config.postgres) {
        if config.shadow {
            let seen = Observer::new(Actor::PostgresController, sequencer.clone().recipient());
            suppose_a_guard(&seen, promotion_ordered).await;
            let others = watch_others(sequencer.clone(), daemon.clone(), taken_in);
            spawn_vital("shadow observer", &logger, others);
        } else {
            keep_guard(&config, &path, operator.clone(), guard_lost, logger.clone()).await?;
        }
        let seen = Observer::new(Actor::PostgresController, sequencer.clone().recipient());
        let watching = watch_postmaster(postgres.data_directory.clone(), unit, seen, held, logger.clone());
        spawn_vital("postmaster monitor", &logger, watching);
    }
    let (interval_in, interval) = watch::channel(config.heartbeat.interval);
    let ticking = Observer::new(Actor::Clock, sequencer.clone().recipient());
    spawn_vital("clock", &logger, clock_hand.run(ticking.clone()));
    spawn_vital("heartbeat", &logger, beat(interval, log.clone(), ticking, prober.clone()));
    let names = config.membership.members().iter().map(|m| m.name.clone()).collect();
    let heard = Observer::new(Actor::PeerLink, sequencer.clone().recipient());
    spawn_vital("peer link", &logger, listen_to_peers(peer_events, heard, logger.clone(), names));
    let disk = watch_the_disk(log.clone(), opened.conditions, daemon.clone(), logger.clone());
    spawn_vital("event log disk monitor", &logger, disk);
    let control_path = config.node.run_directory.join(crate::control::CONTROL_SOCKET);
    let (_control, asked) = ControlServer::start(&control_path)
        .with_context(|| format!("could not listen on the control socket {}", control_path.display()))?;
    link_to_control(&config.log.directory, &control_path, &logger);
    let obstacles = Obstacles::new(&config, notes)?;
    let (readiness, readiness_settings) = watch::channel(settings::readiness_config(&config)?);
    let check_now = Arc::new(Notify::new());
    let ahead = Observer::new(Actor::HeartbeatProber, sequencer.clone().recipient());
    let (configured, config_now) = watch::channel(config.clone());
    let (driven, driven_now) = watch::channel(settings::poolers(&config)?);
    let (poolers_in, poolers_seen) = watch::channel(PoolersSeen::new());
    let drivers = PoolerDrivers {
        poolers,
        sequencer: sequencer.clone(),
        observer: Observer::new(Actor::PostgresController, sequencer.clone().recipient()),
        seen: poolers_in,
        logger: logger.clone(),
    };
    spawn_vital("pooler drivers", &logger, drivers.run(driven_now));
    let own_parts = OwnParts {
        config: config_now,
        guard: guard.clone(),
        upkeep: keeper.trouble(),
        storage: crate::actors::StorageWatch::default(),
        poolers: poolers_seen.clone(),
        units: check_units(&config, &path)?,
        peers: links.clone(),
        sequencer: sequencer.clone(),
        observer: Observer::new(Actor::PostgresController, sequencer.clone().recipient()),
    };
    let (own_in, own) = watch::channel(Vec::new());
    spawn_vital("self-checks", &logger, own_parts.watch(own_in));
    let check_task =
        run_readiness_checks(readiness_settings, own, check_now.clone(), sequencer.clone(), ahead);
    spawn_vital("readiness checks", &logger, check_task);
    if config.postgres.is_some() && !config.shadow {
        let rejoining = Rc::new(Rejoining {
            config: configured.subscribe(),
            path: path.clone(),
            sequencer: sequencer.clone(),
            observer: Observer::new(Actor::PostgresController, sequencer.clone().recipient()),
            rejoins: rejoins.clone(),
        });
        spawn_vital("rejoin on request", &logger, Rc::clone(&rejoining).obey(rejoin_orders));
        spawn_vital("rejoin", &logger, rejoining.watch());
        let checking = start_checks.clone().serve(configured.subscribe(), sequencer.clone(), daemon.clone());
        spawn_vital("configuration checks", &logger, checking);
    }
    if config.postgres.is_some() {
        let observer = Observer::new(Actor::Daemon, sequencer.clone().recipient());
        let preferring = preference::watch(configured.subscribe(), sequencer.clone(), observer);
        spawn_vital("preferred location", &logger, preferring);
    }
    if let Some((controller, postgres)) =
        operator.clone().zip(config.postgres.as_ref()).filter(|_| !config.shadow)
    {
        let (data_dir, logger) = (postgres.data_directory.clone(), logger.clone());
        let history = HistoryWatch {
            config: configured.subscribe(),
            data_dir: data_dir.clone(),
            sequencer: sequencer.clone(),
            controller,
            observer: Observer::new(Actor::PostgresController, sequencer.clone().recipient()),
            logger: logger.clone(),
        };
        spawn_vital("standby history check", &logger, history.run());
        let (config, sequencer, recheck) = (configured.subscribe(), sequencer.clone(), check_now.clone());
        let gap = ArchiveGapWatch { config, data_dir, sequencer, recheck, logger: logger.clone() };
        spawn_vital("WAL archive check", &logger, gap.run());
    }
    if let Some(operator) = operator.clone().filter(|_| !config.shadow) {
        let attaching = cascade::watch(configured.subscribe(), sequencer.clone(), operator);
        spawn_vital("standby upstream check", &logger, attaching);
    }
    let around = answers::Around {
        config: configured.subscribe(),
        peers: links.clone(),
        obstacles,
        listening,
        guard,
        rejoins,
        start_checks,
        poolers: poolers_seen,
    };
    let answering = answers::answer(asked, sequencer.clone(), daemon.clone(), around, check_now);
    spawn_vital("control socket", &logger, answering);
    spawn_vital("certificate monitor", &logger, certificate::watch(links.clone(), logger.clone()));
    let watchdog = Watchdog {
        sequencer: sequencer.clone(),
        roles: roles.iter().map(|(n, a)| (n.name(), a.clone())).collect(),
        prober: prober.clone(),
        logger: logger.clone(),
    };
    spawn_vital("watchdog", &logger, watchdog.run());
    // The notification fails without systemd, which is harmless.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    info!(logger, "running"; "version" => env!("CARGO_PKG_VERSION"), "control" => %control_path.display());

    let running = Running {
        path,
        config,
        keeper,
        sequencer,
        prober,
        operator,
        interval: interval_in,
        readiness,
        configured,
        driven,
        text,
        daemon,
        links,
    };
    let ended = running.until_stop_signal(&mut orders, &logger).await?;
    // The request for the log flushes the records that the sequencer holds back. A sequencer that has stopped holds none.
    let _released = running.sequencer.send(GetLog).await;
    let Running { keeper, .. } = running;
    tokio::task::spawn_blocking(|| keeper.stop()).await.context("could not stop event log maintenance")?;
    if let Some(log) = Arc::into_inner(log)
        && let Err(why) = log.close()
    {
        warn!(logger, "the log was not closed cleanly"; "why" => %why);
    }
    Ok(ended)
}

/// The parts of a running member that signal handling needs.
struct Running {
    path: PathBuf,
    config: Config,
    keeper: Keeper,
    sequencer: Addr<Sequencer>,
    prober: Addr<HeartbeatProber>,
    operator: Option<Addr<PostgresController>>,
    interval: watch::Sender<crate::core::Nanos>,
    readiness: watch::Sender<ReadinessConfig>,
    configured: watch::Sender<Config>,
    driven: watch::Sender<Vec<Pooler>>,
    text: LogFlusher,
    daemon: Observer,
    links: certificate::Peers,
}

impl Running {
    async fn until_stop_signal(
        &self,
        orders: &mut mpsc::Receiver<DaemonOrder>,
        logger: &Logger,
    ) -> anyhow::Result<Ended> {
        let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
        let mut hang_up = signal(SignalKind::hangup()).context("SIGHUP")?;
        let mut reported: Option<Instant> = None;
        let mut config = self.config.clone();
        // Set while a restart for a changed member list waits for a valid configuration.
        let mut waits = false;
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hang_up.recv() => {
                    certificate::reload(&self.links, logger);
                    if waits && Config::load(&self.path).is_ok() {
                        return Ok(Ended::ToRestart);
                    }
                    if let Some(new) = self.reload(&config, logger).await {
                        config = new;
                        match settings::poolers(&config) {
                            Ok(new) => {
                                self.driven.send_replace(new);
                            }
                            Err(e) => warn!(logger, "could not reload the pooler settings; the previous ones remain in use: {:#}", e),
                        }
                    }
                    // An operator who fixed something wants to know whether it helped, so all checks run again.
                    self.configured.send_replace(config.clone());
                    match settings::readiness_config(&config) {
                        Ok(new) => {
                            self.readiness.send_replace(new);
                        }
                        Err(e) => warn!(logger, "could not reload the readiness check settings; the previous ones remain in use: {:#}", e),
                    }
                    continue;
                }
                order = orders.recv() => match order {
                    Some(DaemonOrder::Stop) | None => break,
                    Some(DaemonOrder::RestartWithNewLog) => {
                        // A log without its head file gets a new incarnation when it is next opened (M1).
                        let head = self.config.log.directory.join(HEAD_NAME);
                        crit!(logger, "the event log was rolled back: restarting so that the other members can register it again");
                        std::fs::remove_file(&head)
                            .with_context(|| format!("could not remove the event log's head file {}", head.display()))?;
                        return Ok(Ended::With(Exit::Internal));
                    }
                    Some(DaemonOrder::ChangeMembers(listed)) => {
                        match member_list::adopt(&config, listed.as_ref().map(|listed| &listed.list))? {
                            Change::Nothing => {}
                            Change::OfSettings => {
                                if let Some(new) = self.reload(&config, logger).await {
                                    self.configured.send_replace(new.clone());
                                    config = new;
                                    member_list::keep(&config, logger);
                                }
                            }
                            Change::OfLinks if Config::load(&self.path).is_ok() => {
                                info!(logger, "the member list changed: restarting the daemon to connect to the members");
                                return Ok(Ended::ToRestart);
                            }
                            // A restarted daemon would exit immediately, and PostgreSQL would be fenced when the lease
                            // expires.
                            Change::OfLinks => {
                                error!(logger, "the member list changed, but the daemon cannot restart because the configuration is \
                                     invalid; fix the configuration and reload pgfo");
                                waits = true;
                            }
                        }
                        continue;
                    }
                    Some(DaemonOrder::StayRunning) => {
                        warn!(logger, "shutdown refused: no quorum agreed to pause, and without the daemon the guard would stop \
                             PostgreSQL when the lease expires; send the signal again within two minutes to force the \
                             shutdown");
                        continue;
                    }
                },
            }
            // A signal long after a refused one is a new request, and must not stop the daemon without a pause.
            if reported.replace(Instant::now()).is_some_and(|before| before.elapsed() < SECOND_SIGNAL_WITHIN)
            {
                warn!(logger, "received a second shutdown request: exiting immediately");
                return Ok(Ended::With(Exit::Forced));
            }
            info!(logger, "received a shutdown request");
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
            if self.config.shadow {
                // A shadow protects nothing, so it needs no pause. The other shadows must keep observing what happens on this
                // host.
                break;
            }
            let data_dir = self.config.postgres.as_ref().map(|p| p.data_directory.clone());
            // Not awaited here, so that a second signal is still handled.
            actix::spawn(ask_to_end(self.sequencer.clone(), data_dir, logger.clone()));
        }
        info!(logger, "shutting down cleanly");
        Ok(Ended::With(Exit::Ok))
    }

    /// Reloads the configuration, either completely or not at all, and logs the changes.
    async fn reload(&self, old: &Config, logger: &Logger) -> Option<Config> {
        let new = match Config::load(&self.path) {
            Ok((new, warnings)) => {
                for warning in warnings {
                    warn!(logger, "{}", warning);
                }
                let new = new.keeping_default_lease(old);
                if old.shadow { new.into_shadow() } else { new }
            }
            Err(errors) => {
                warn!(logger, "the configuration was not reloaded: {}", errors);
                return None;
            }
        };
        let changes = match reload_changes(old, &new) {
            Ok(changes) => changes,
            Err(refused) => {
                warn!(logger, "the configuration was not reloaded: {}", refused);
                return None;
            }
        };
        if changes.is_empty() {
            info!(logger, "the configuration was reloaded: nothing changed");
            // The configuration can still differ in the members that count until a membership change is settled.
            return Some(new).filter(|new| new != old);
        }
        let (targets, operator) = match (settings::targets(&new), settings::operator(&new)) {
            (Ok(targets), Ok(operator)) => (targets, operator),
            (Err(e), _) | (_, Err(e)) => {
                warn!(logger, "the configuration was not reloaded: {:#}", e);
                return None;
            }
        };
        for change in &changes {
            info!(logger, "configuration changed"; "key" => &change.key, "old" => change.old.as_deref().unwrap_or("-"), "new" => change.new.as_deref().unwrap_or("-"));
        }
        self.text.set_level(new.log.level);
        self.keeper.set_limits(settings::limits(&new));
        self.interval.send_replace(new.heartbeat.interval);
        let retimed = self.prober.send(Retime(targets)).await.is_ok();
        let reconfigured = match (&self.operator, operator) {
            (Some(actor), Some(operator)) => actor.send(Reconfigure(operator)).await.is_ok(),
            _ => true,
        };
        if !(retimed && reconfigured) {
            end_at_once(logger, "an actor has stopped", &"it did not accept the new configuration");
        }
        let settings = Box::new(settings::settings(&new));
        let configuration_digest = settings::digest(&new);
        self.daemon.report(Observation::SettingsChanged { settings, configuration_digest }).await;
        Some(new)
    }
}

fn found(condition: &Condition) -> LogFound {
    match condition {
        Condition::Fresh => LogFound::Fresh,
        Condition::Intact => LogFound::Intact,
        Condition::TailLost { head, .. } => LogFound::TailLost { head: *head },
        Condition::HeadLost { last } => LogFound::TailLost { head: *last },
        Condition::PutAside { path, why } => {
            LogFound::PutAside { path: path.display().to_string(), why: why.clone() }
        }
    }
}

fn make_run_directory(path: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).with_context(|| format!("could not create the run directory {}", path.display()))
}

/// Creates the link by which `pgfo replay` finds the daemon that has this log open.
fn link_to_control(log_dir: &Path, control: &Path, logger: &Logger) {
    let link = log_dir.join(crate::control::LIVE_LOG_LINK);
    let removed = os::if_there(std::fs::remove_file(&link));
    if let Err(why) = removed.and_then(|_| std::os::unix::fs::symlink(control, &link)) {
        warn!(logger, "could not create the link from the log directory to the control socket"; "link" => %link.display(), "why" => %why);
    }
}

/// Returns the configuration of the peer link, which listens on `listen`.
pub(crate) fn link_config(config: &Config, process: &ProcessIdentity, listen: SocketAddr) -> LinkConfig {
    let me = config.this_member();
    let security = match &config.tls {
        None => Security::PlainLoopback,
        Some(tls) => Security::Tls(TlsPaths {
            ca: tls.ca.clone(),
            certificate: tls.certificate.clone(),
            key: tls.key.clone(),
        }),
    };
    let members = config.membership.members().iter();
    let idle = settings::length(config.heartbeat.interval) * 3;
    LinkConfig {
        hello: Hello {
            cluster: config.cluster.name.clone(),
            membership: config.membership_digest(),
            member: me.name.clone(),
            incarnation: Incarnation(process.incarnation.0),
            boot: process.boot_id,
            process: ProcessNonce(process.nonce),
            software: software(
                env!("CARGO_PKG_VERSION"),
                config.shadow,
                member_list::known(&config.membership),
            ),
        },
        me: config.me(),
        members: members
            .map(|m| PeerMember { name: m.name.clone(), address: m.address.to_string(), removed: m.removed })
            .collect(),
        listen,
        security,
        timing: LinkTiming { idle_timeout: idle, ..LinkTiming::default() },
        origins: Some(config.log.directory.join(ORIGINS_NAME)),
    }
}

/// How the daemon's main loop ended.
pub(crate) enum Ended {
    With(Exit),
    /// The member list changed, so the daemon has to restart.
    ToRestart,
}
