//! Starts the tasks that run beside the actors for as long as the daemon runs.

use super::parts::{EventSources, Parts, PostgresInputs};
use crate::certificate;
use crate::credentials::access::AccessTask;
use crate::handle::Daemon;
use crate::health::components::{OwnParts, check_units};
use crate::health::saved_config::SavedConfig;
use crate::hooks::HookParts;
use crate::overrides;
use crate::plans::{PlanStore, Planner};
use crate::reports::Reports;
use crate::tasks::archive_watch::ArchiveWatch;
use crate::tasks::blocked_replay::BlockedReplay;
use crate::tasks::clients::ClientWatch;
use crate::tasks::collations::CollationWatch;
use crate::tasks::commit_guard::CommitGuardTask;
use crate::tasks::default_mode::DefaultMode;
use crate::tasks::disk::watch_the_disk;
use crate::tasks::failover_slots::FailoverSlotWatch;
use crate::tasks::guard::keep_guard;
use crate::tasks::health_checks;
use crate::tasks::history::HistoryWatch;
use crate::tasks::http::HttpKeeper;
use crate::tasks::member_slots::MemberSlots;
use crate::tasks::own_database::OwnDatabase;
use crate::tasks::own_settings;
use crate::tasks::places;
use crate::tasks::protection::ProtectionTask;
use crate::tasks::rejoin::Rejoining;
use crate::tasks::reserve::ReserveTask;
use crate::tasks::restartpoints::Restartpoints;
use crate::tasks::restore::RestoreTask;
use crate::tasks::runner::{Context, Task};
use crate::tasks::slot_sync::SlotSyncTask;
use crate::tasks::stall_history;
use crate::tasks::standby_settings;
use crate::tasks::start_failure::StartFailureWatch;
use crate::tasks::subscriptions::SubscriptionTask;
use crate::tasks::{cpu_priority, vip, vip_clients};
use crate::verification::Verifier;
use crate::wal_store::{self, LoginChecks, OwnWal, SharedFiles, StoreParts, StoreTask};
use crate::warming::Warmer;
use pgfo_actors::{
    PoolerDrivers, Watchdog, beat, listen_to_peers, run_readiness_checks, sleep_about, spawn_vital,
    watch_postmaster,
};
use pgfo_api::call::CallError;
use pgfo_config::Config;
use pgfo_core::{RejoinJob, WalStoreOrder};
use pgfo_events::rejoin::RejoinRequest;
use pgfo_events::{Actor, MemberId};
use pgfo_log::retention::Keeper;
use pgfo_postgres::WalFiles;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Connects to the guard, and keeps the CPU priority of PostgreSQL.
pub(super) async fn guard_postgres(
    parts: &Parts,
    config: &Config,
    lost: mpsc::Receiver<()>,
) -> anyhow::Result<()> {
    let (Some(operator), Some(postgres)) = (&parts.operator, &config.postgres) else { return Ok(()) };
    let logger = &parts.logger;
    keep_guard(config, &parts.path, operator.clone(), lost, parts.reserve.subscribe(), logger.clone())
        .await?;
    maintain(parts, |_| ReserveTask::new(parts.guard.clone()));
    Ok(cpu_priority::start(postgres.data_directory.clone(), parts.configured.subscribe(), logger.clone())?)
}

/// Watches the CPU time and the postmaster. A witness has only the first.
pub(super) fn watch_postgres(parts: &Parts, config: &Config, inputs: PostgresInputs) {
    maintain(parts, |_| cpu_priority::PriorityWatch::default());
    let Some(postgres) = &config.postgres else { return };
    let (data_dir, seen) = (postgres.data_directory.clone(), parts.observer(Actor::PostgresController));
    let watching = watch_postmaster(data_dir, inputs.unit, seen, inputs.postmaster, parts.logger.clone());
    spawn_vital("postmaster monitor", &parts.logger, watching);
}

/// Reports deadlines, heartbeats, the messages of the other members and the state of the event log's disk.
pub(super) fn observe(parts: &Parts, config: &Config, sources: EventSources) {
    let (logger, ticking) = (&parts.logger, parts.observer(Actor::Clock));
    spawn_vital("clock", logger, sources.clock.run(ticking.clone()));
    let first = config.membership.members().first().map(|it| it.address.to_string());
    let phase = BuildHasherDefault::<DefaultHasher>::default().hash_one(first) as u32;
    let beating = beat(phase, parts.interval.subscribe(), parts.log.clone(), ticking, parts.prober.clone());
    spawn_vital("heartbeat", logger, beating);
    let heard = parts.observer(Actor::PeerLink);
    let calls = parts.calls.clone();
    let on_call = move |member, frame| calls.receive(member, frame);
    spawn_vital("joining hosts", logger, parts.calls.clone().serve_visitors());
    let (exchange, reports) = (parts.exchange.clone(), parts.reports.clone());
    let on_connection = move |member| {
        reports.note_connection(member);
        exchange.note_connection(member);
    };
    let (view, check_now) = (parts.view.clone(), parts.check_now.clone());
    let listening =
        listen_to_peers(sources.peers, heard, logger.clone(), view, check_now, on_connection, on_call);
    spawn_vital("peer link", logger, listening);
    let announcing = parts.notices.clone().announce_own(parts.calls.clone(), parts.view.clone());
    spawn_vital("announcement of planned work", logger, announcing);
    let findings = parts.findings.clone();
    let watching = parts.notices.sync.clone().run(parts.reports.clone(), parts.view.clone(), findings);
    spawn_vital("quorum commit monitor", logger, watching);
    let publishing = crate::shutdown::publish(parts.shutdown.clone(), parts.reports.clone());
    spawn_vital("progress of planned shutdowns", logger, publishing);
    inform_members(parts);
    if std::env::var_os(pgfo_system::os::BOOT_VARIABLE).is_some() {
        let reporting =
            crate::tasks::supervisor::report(config.node.run_directory.clone(), parts.findings.clone());
        spawn_vital("findings of the supervisor", logger, reporting);
    }
    let keeping = stall_history::keep(
        parts.stalls.clone(),
        config.log.directory.clone(),
        parts.reports.clone(),
        parts.view.clone(),
        logger.clone(),
    );
    spawn_vital("history of stalls", logger, keeping);
    spawn_vital("credentials", logger, Rc::clone(&parts.credentials).run());
    let disk = watch_the_disk(parts.log.clone(), sources.disk, parts.observer(Actor::Daemon), logger.clone());
    spawn_vital("event log disk monitor", logger, disk);
}

/// Passes the state that needs no quorum to the other members.
fn inform_members(parts: &Parts) {
    spread(parts, "member report", parts.reports.own_changes(), parts.reports.clone(), Reports::deliver);
    let credentials = &parts.credentials;
    spread(parts, "keys", credentials.offers_due(), Rc::clone(credentials), async |it, to| {
        it.exchange_with(to).await
    });
}

/// Offers `state` to the members that have not been removed.
fn spread<T: 'static, S: Clone + 'static>(
    parts: &Parts,
    name: &'static str,
    due: watch::Receiver<T>,
    state: S,
    offer: impl AsyncFn(&S, MemberId) -> Result<(), CallError> + Copy + 'static,
) {
    let view = parts.view.clone();
    let offering = async move |member| {
        let has_left = |member| view.borrow().has_left(member);
        let me = view.borrow().me();
        if has_left(member) || has_left(me) { Ok(()) } else { offer(&state, member).await }
    };
    spawn_vital(name, &parts.logger, parts.exchange.clone().spread(due, offering));
}

/// Runs the WAL store of a witness that has one (Q9).
pub(super) fn keep_wal(parts: &Parts, config: &Config, orders: mpsc::UnboundedReceiver<WalStoreOrder>) {
    let Some(store) = config.active_wal_store() else { return };
    let files = SharedFiles::new(WalFiles::new(&store.directory, &config.log.directory));
    wal_store::serve(&parts.calls, &files);
    let (config, view, findings) = (parts.configured.subscribe(), parts.view.clone(), parts.findings.clone());
    let checks = LoginChecks { config: config.clone(), view: view.clone(), findings: findings.clone() };
    spawn_vital("WAL store login checks", &parts.logger, checks.run());
    let (observer, logger) = (parts.observer(Actor::PostgresController), parts.logger.clone());
    let task =
        StoreTask::new(StoreParts { files, config, view, observer, findings, logger }, parts.recovered_term);
    spawn_vital("WAL store", &parts.logger, task.run(orders));
}

/// Points the connection poolers at this member while it is the primary.
pub(super) fn drive_poolers(parts: &Parts) {
    let drivers = PoolerDrivers {
        poolers: parts.poolers.clone(),
        sequencer: parts.sequencer.clone(),
        observer: parts.observer(Actor::PostgresController),
        seen: parts.poolers_seen.clone(),
        findings: parts.findings.clone(),
        logger: parts.logger.clone(),
    };
    spawn_vital("pooler drivers", &parts.logger, drivers.run(parts.driven.subscribe()));
}

/// Keeps the HTTP server running, and reports its problems.
pub(super) fn keep_http_server(parts: &Parts) {
    let keeper = HttpKeeper {
        path: parts.path.clone(),
        config: parts.configured.subscribe(),
        refused_reload: parts.refused_reload.subscribe(),
        publisher: parts.publisher.clone(),
        findings: parts.findings.clone(),
        logger: parts.logger.clone(),
    };
    spawn_vital("HTTP server monitor", &parts.logger, keeper.run());
    let (config, view) = (parts.configured.subscribe(), parts.view.clone());
    let comparing = health_checks::compare(config, view, parts.reports.clone(), parts.findings.clone());
    spawn_vital("health check monitor", &parts.logger, comparing);
}

/// Reports the problems of the process that holds the virtual address.
pub(super) fn watch_vip(parts: &Parts) {
    let (findings, observer) = (parts.findings.clone(), parts.observer(Actor::Daemon));
    let watching = vip::watch(parts.publisher.clone(), findings, observer, parts.logger.clone());
    spawn_vital("virtual address monitor", &parts.logger, watching);
    let (config, reports) = (parts.configured.subscribe(), parts.reports.clone());
    let sharing = vip_clients::share(config, parts.view.clone(), reports, parts.logger.clone());
    spawn_vital("clients of the virtual address", &parts.logger, sharing);
}

/// Runs the readiness checks, and the checks of pgfo's own parts.
pub(super) fn check_readiness(parts: &Parts, keeper: &Keeper) {
    let logger = &parts.logger;
    let own_parts = OwnParts {
        config: parts.configured.subscribe(),
        guard: parts.guard.clone(),
        refused_reload: parts.refused_reload.subscribe(),
        saved_config: SavedConfig::new(&parts.path),
        unrunnable: Vec::new(),
        upkeep: keeper.trouble(),
        poolers: parts.poolers_seen.subscribe(),
        peers: parts.peers.clone(),
        credentials: Rc::clone(&parts.credentials),
        sequencer: parts.sequencer.clone(),
        observer: parts.observer(Actor::PostgresController),
    };
    spawn_vital("self-checks", logger, own_parts.watch(parts.findings.clone()));
    let checking = run_readiness_checks(
        parts.readiness.subscribe(),
        parts.findings.clone(),
        parts.check_now.clone(),
        crate::trial::instance_of(parts.calls.clone()),
        parts.sequencer.clone(),
        parts.observer(Actor::HeartbeatProber),
    );
    spawn_vital("readiness checks", logger, checking);
    spawn_vital("comparison of the members", logger, parts.comparer.clone().run(logger.clone()));
    spawn_vital("details of the members", logger, parts.details.clone().run(logger.clone()));
    let (config, findings) = (parts.configured.subscribe(), parts.findings.clone());
    let renewing = crate::tasks::renewed_files::watch(config, parts.peers.clone(), findings, logger.clone());
    spawn_vital("monitor of renewed files", logger, renewing);
    spawn_vital("certificate monitor", logger, certificate::watch(parts.peers.clone(), logger.clone()));
}

/// Starts the tasks that change this host or the cluster, and those that check what pgfo has set up.
pub(super) fn manage(
    parts: &Parts,
    config: &Config,
    api: Daemon,
    rejoin_orders: mpsc::Receiver<RejoinRequest>,
    rejoin_jobs: mpsc::Receiver<RejoinJob>,
) -> anyhow::Result<()> {
    parts.reports.publish(|own| &mut own.boot, format!("{:032x}", { pgfo_system::os::boot_id()?.0 }));
    if config.postgres.is_some() {
        let store = PlanStore::new(parts.calls.clone(), parts.view.clone(), parts.configured.subscribe());
        maintain(parts, |_| Planner::new(store, api.clone(), parts.reports.clone(), parts.path.clone()));
    }
    run_hooks(parts, api);
    check_units(config, &parts.path, &parts.findings)?;
    let reporting = overrides::report(parts.configured.subscribe(), parts.findings.clone());
    spawn_vital("settings", &parts.logger, reporting);
    let (calls, stored) = (parts.calls.clone(), parts.protected.clone());
    maintain(parts, |context| ProtectionTask::new(context, calls, parts.operator.clone(), stored));
    maintain_postgres(parts, config, rejoin_orders, rejoin_jobs);
    Ok(())
}

/// Starts the tasks of a data member, most of which maintain its PostgreSQL instance.
fn maintain_postgres(
    parts: &Parts,
    config: &Config,
    rejoin_orders: mpsc::Receiver<RejoinRequest>,
    rejoin_jobs: mpsc::Receiver<RejoinJob>,
) {
    let (Some(controller), Some(postgres)) = (&parts.operator, &config.postgres) else { return };
    let Parts { logger, sequencer, configured, .. } = parts;

    let sources = (parts.calls.clone(), configured.subscribe());
    let offer = async |(calls, config): &(_, _), to| overrides::offer(calls, config, to).await;
    spread(parts, "overrides", configured.subscribe(), sources, offer);

    let (local, host, log) =
        (postgres.clone(), config.this_member().address.host().to_owned(), logger.clone());
    tokio::task::spawn_blocking(move || own_settings::put_in_place(&local, &host, &log));

    let rejoining = Rc::new(Rejoining {
        config: configured.subscribe(),
        path: parts.path.clone(),
        observer: parts.observer(Actor::PostgresController),
        rejoins: parts.rejoins.clone(),
        prober: parts.prober.clone().recipient(),
    });
    spawn_vital("rejoin on request", logger, Rc::clone(&rejoining).obey(rejoin_orders));
    spawn_vital("automatic rejoin", logger, rejoining.run_jobs(rejoin_jobs));
    let (calls, poolers, findings) = (parts.calls.clone(), parts.poolers.clone(), parts.findings.clone());
    let upgrading = crate::tasks::upgrade::serve(
        calls,
        (config.clone(), parts.path.clone()),
        poolers,
        findings,
        parts.claims.clone(),
        logger.clone(),
    );
    spawn_vital("major upgrade", logger, upgrading);
    maintain(parts, |context| {
        RestoreTask::new(context, parts.path.clone(), parts.calls.clone(), parts.claims.clone())
    });
    let recording = standby_settings::record(configured.subscribe(), parts.observer(Actor::Daemon));
    spawn_vital("standby settings", logger, recording);

    let daemon = parts.observer(Actor::Daemon);
    let checking = parts.start_checks.clone().serve(configured.subscribe(), sequencer.clone(), daemon);
    spawn_vital("configuration checks", logger, checking);
    let repairing =
        crate::tasks::start_repair::run(configured.subscribe(), parts.view.clone(), logger.clone());
    spawn_vital("repair of the start", logger, repairing);
    maintain(parts, |_| OwnDatabase::default());
    let observer = parts.observer(Actor::PostgresController);
    maintain(parts, |context| BlockedReplay::new(context, parts.commits.clone(), observer));

    let (data_dir, state_dir) = (postgres.data_directory.clone(), config.log.directory.clone());
    let recording = places::record(data_dir, state_dir, parts.view.clone(), logger.clone());
    spawn_vital("places of the data", logger, recording);

    let history = HistoryWatch {
        config: configured.subscribe(),
        data_dir: postgres.data_directory.clone(),
        view: parts.view.clone(),
        controller: controller.clone(),
        observer: parts.observer(Actor::PostgresController),
        findings: parts.findings.clone(),
        logger: logger.clone(),
    };
    spawn_vital("standby history check", logger, history.run());

    let wal = Rc::new(OwnWal::new(&postgres.data_directory, parts.view.clone()));
    wal_store::serve_own(&parts.calls, &wal);
    spawn_vital("check for damaged WAL", logger, wal.watch(parts.findings.clone(), logger.clone()));

    let archive = ArchiveWatch {
        data_dir: postgres.data_directory.clone(),
        log_dir: config.log.directory.clone(),
        recheck: parts.check_now.clone(),
        findings: parts.findings.clone(),
        observer: parts.observer(Actor::Daemon),
    };
    archive.serve(&parts.calls);
    maintain(parts, |_| archive.gap_task());
    maintain(parts, |_| archive.proof_task());

    let access = Rc::new(AccessTask::new(
        Rc::clone(&parts.credentials),
        parts.view.clone(),
        parts.findings.clone(),
        logger.clone(),
    ));
    access.serve(&parts.calls);
    spawn_vital("access rules and roles", logger, access.run());
    let repairing =
        Rc::clone(&parts.credentials).repair_consoles(parts.findings.clone(), parts.poolers.clone());
    spawn_vital("passwords of the poolers", logger, repairing);

    let (names, slot_names) = watch::channel(std::collections::BTreeSet::new());
    maintain(parts, |context| MemberSlots::new(context, names));
    let data_dir = postgres.data_directory.clone();
    let (slot_seen, has_slot) = watch::channel(false);
    maintain(parts, |context| SlotSyncTask::new(context, data_dir, slot_names, has_slot, controller.clone()));
    maintain(parts, |context| FailoverSlotWatch::new(context, parts.observer(Actor::Daemon), slot_seen));
    maintain(parts, |_| Restartpoints::new(&postgres.data_directory));
    maintain(parts, |_| SubscriptionTask::default());
    maintain(parts, |_| CollationWatch::default());
    maintain(parts, |_| ClientWatch::default());
    maintain(parts, StartFailureWatch::new);
    maintain(parts, |context| {
        Verifier::new(context, parts.calls.clone(), parts.reports.clone(), parts.observer(Actor::Daemon))
    });
    maintain(parts, |context| Warmer::new(context, parts.calls.clone(), parts.reports.clone()));
    maintain(parts, |_| DefaultMode::new(parts.calls.clone(), parts.claims.clone()));
    maintain(parts, |_| CommitGuardTask::new(&parts.path, &postgres.data_directory, &config.log.directory));
}

/// Starts a maintenance task with a runner of its own.
fn maintain<T: Task + 'static>(parts: &Parts, task: impl FnOnce(&Context) -> T) {
    let context = Context {
        config: parts.configured.subscribe(),
        view: parts.view.clone(),
        findings: parts.findings.clone(),
        logger: parts.logger.clone(),
        links: Default::default(),
        local: Default::default(),
    };
    let task = task(&context);
    spawn_vital(T::NAME, &parts.logger, context.run(task));
}

/// Runs the commands in `[hooks]`.
fn run_hooks(parts: &Parts, api: Daemon) {
    let hooks = HookParts {
        api,
        calls: parts.calls.clone(),
        reports: parts.reports.clone(),
        log: parts.log.clone(),
        first_record: parts.first_record,
        config: parts.configured.subscribe(),
        view: parts.view.clone(),
        observer: parts.observer(Actor::HookRunner),
        findings: parts.findings.clone(),
        logger: parts.logger.clone(),
    };
    spawn_vital("hook runner", &parts.logger, hooks.run());
}

/// Releases memory regularly, because the start, a failover and each command use heap that an idle daemon does not.
pub(super) async fn release_unused_memory() {
    /// The start is complete once the members are connected and the first checks have run.
    const START: Duration = Duration::from_secs(15);
    const INTERVAL: Duration = Duration::from_secs(300);
    sleep_about(START).await;
    loop {
        pgfo_system::allocator::release_free_heap();
        sleep_about(INTERVAL).await;
    }
}

/// Exits the process if an actor stops or hangs.
pub(super) fn supervise(parts: &Parts) {
    let watchdog = Watchdog {
        sequencer: parts.sequencer.clone(),
        roles: parts.roles.clone(),
        prober: parts.prober.clone(),
        view: parts.view.clone(),
        logger: parts.logger.clone(),
    };
    spawn_vital("watchdog", &parts.logger, watchdog.run());
}
