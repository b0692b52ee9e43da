//! The life of the daemon: it recovers from the event log, starts its parts, runs until it is stopped, and shuts down cleanly.

use super::background;
use super::parts::Parts;
use super::recovery::recover;
use super::signals::Running;
use super::start_timeout::extending_start_timeout;
use crate::event_feed::serve::EventServer;
use crate::handle::Daemon;
use crate::listen::{self, Listening};
use crate::logging::LogFlusher;
use crate::requests::answers;
use crate::requests::commands::Commands;
use crate::requests::registry::Requests;
use crate::settings;
use crate::status::{LastRefresh, Status};
use crate::tasks::http::server_directory;
use anyhow::Context as _;
use pgfo_actors::{GetLog, spawn_vital};
use pgfo_config::Config;
use pgfo_events::{Actor, Event};
use pgfo_host::exit::Exit;
use pgfo_host::last_role;
use pgfo_log::EventLog;
use pgfo_log::retention::{INCIDENTS_DIR, Keeper, KeeperConfig};
use pgfo_system::control::{CONTROL_SOCKET, ControlServer};
use pgfo_system::names;
use pgfo_system::os;
use slog::{Logger, info, warn};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

/// The file in the log directory that caches the IP addresses of the members' host names.
const ADDRESSES_NAME: &str = "addresses";

/// Runs the member until it stops.
pub(crate) async fn serve(
    mut config: Config,
    path: PathBuf,
    mut listening: Listening,
    logger: Logger,
    text: LogFlusher,
) -> anyhow::Result<Exit> {
    let address = config.this_member().address.clone();
    let recovery = match extending_start_timeout(|| recover(&mut config, &logger))? {
        ControlFlow::Continue(recovery) => recovery,
        ControlFlow::Break(exit) => return Ok(exit),
    };
    if config.this_member().address != address {
        listening = listen::listening(&config);
    }
    let run_directories =
        Vec::from_iter(server_directory().into_iter().chain([config.node.run_directory.clone()]));
    run_directories
        .iter()
        .try_for_each(|dir| last_role::remove(dir))
        .context("could not remove the previous daemon's role")?;
    cache_addresses(&config, logger.clone());
    let keeper = start_keeper(&config, recovery.log.clone(), logger.clone())?;
    let (parts, mut inputs) = Parts::start(&config, path, listening, recovery, &logger).await?;

    super::handlers::register(&parts);
    make_run_directory(&config.node.run_directory)?;
    // A shadow has no guard, and runs none of the tasks of `background::manage`. Its controller drops the roles' effects.
    if config.shadow {
        super::shadow::start(&parts, &config, &inputs.postgres).await;
    } else {
        background::guard_postgres(&parts, &config, inputs.guard_lost).await?;
    }
    background::watch_postgres(&parts, &config, inputs.postgres);
    background::observe(&parts, &config, inputs.events);
    background::keep_wal(&parts, &config, inputs.wal_store_orders);
    let control_path = config.node.run_directory.join(CONTROL_SOCKET);
    let api = new_api(&parts)?;
    crate::check_socket::start(parts.configured.subscribe(), parts.view.clone(), api.clone(), &logger).await;
    let _control = serve_control_socket(&parts, &config, api.clone(), &control_path)?;
    background::keep_http_server(&parts);
    background::watch_vip(&parts);
    background::drive_poolers(&parts);
    background::check_readiness(&parts, &keeper);
    if !config.shadow {
        background::manage(&parts, &config, api, inputs.rejoin_orders, inputs.rejoin_jobs)?;
    }
    background::supervise(&parts);
    // The notification fails without systemd, which is harmless.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    info!(logger, "running"; "version" => env!("CARGO_PKG_VERSION"), "control" => %control_path.display());
    actix::spawn(background::release_unused_memory());

    let running = Running { parts: &parts, config: &config, keeper: &keeper, text: &text };
    let exit = running
        .until_stop_signal(&mut inputs.orders, &mut inputs.reloads, &mut inputs.offers, &logger)
        .await?;
    stop_keeper(&parts, keeper).await?;
    // Handlers hold the event log, which flushes its last records only when it is dropped.
    parts.calls.close();
    if let Some(role) = parts.publisher.last_role()
        && let Err(why) = run_directories.iter().try_for_each(|dir| last_role::save(dir, role.clone()))
    {
        warn!(logger, "could not save the role for an HTTP server that starts before the next daemon"; "why" => %why);
    }
    Ok(exit)
}

/// Keeps the IP addresses of the members' host names in the log directory, for use during a DNS outage.
fn cache_addresses(config: &Config, logger: Logger) {
    names::keep_in(config.log.directory.join(ADDRESSES_NAME), move |why| {
        warn!(logger, "could not cache the other members' addresses for use during a DNS outage"; "why" => %why);
    });
}

fn start_keeper(config: &Config, log: Arc<EventLog<Event>>, logger: Logger) -> anyhow::Result<Keeper> {
    Keeper::start(KeeperConfig {
        log,
        settings: config.settings(),
        incidents: config.log.directory.join(INCIDENTS_DIR),
        limits: settings::limits(config),
        logger,
    })
    .context("could not start event log maintenance")
}

/// Creates the handle that all adapters share.
fn new_api(parts: &Parts) -> anyhow::Result<Daemon> {
    let status = Status {
        view: parts.view.clone(),
        config: parts.configured.subscribe(),
        guard: parts.guard.clone(),
        poolers: parts.poolers_seen.subscribe(),
        pooler_drivers: parts.poolers.clone(),
        peers: parts.peers.clone(),
        listening: parts.listening.subscribe(),
        notes: parts.notes.clone(),
        commits: parts.commits.clone(),
        reports: parts.reports.clone(),
        claims: parts.claims.clone(),
        rejoins: parts.rejoins.clone(),
        start_checks: parts.start_checks.clone(),
        readiness: parts.readiness.subscribe(),
        comparer: parts.comparer.clone(),
        check_now: parts.check_now.clone(),
        last_refresh: LastRefresh::default(),
        notices: parts.notices.clone(),
        monitored: tokio::sync::Notify::new(),
    };
    let status = Rc::new(status);
    spawn_vital("checks for monitors", &parts.logger, Rc::clone(&status).check_for_monitors());
    Ok(Daemon { status, records: parts.records.clone(), requests: Rc::new(start_requests(parts)?) })
}

/// Answers requests on the control socket until the returned server is dropped.
fn serve_control_socket(
    parts: &Parts,
    config: &Config,
    api: Daemon,
    path: &Path,
) -> anyhow::Result<Vec<ControlServer>> {
    let (server, asked) = ControlServer::start(path)
        .with_context(|| format!("could not listen on the control socket {}", path.display()))?;
    link_to_control(&config.log.directory, path, &parts.logger);
    let around = answers::Around {
        incidents: crate::incidents::Incidents::new(api.clone(), parts.log.clone()),
        api,
        calls: parts.calls.clone(),
        publisher: parts.publisher.clone(),
        details: parts.details.clone(),
        events: EventServer::new(parts.log.clone()),
        keys: parts.peers.keys(),
        config: parts.configured.subscribe(),
        start_checks: parts.start_checks.clone(),
        reloads: parts.reloads.clone(),
    };
    let (around, mut servers) = (Rc::new(around), vec![server]);
    let answer = |asked, admits| {
        let answering = answers::answer(
            asked,
            admits,
            parts.sequencer.clone(),
            parts.observer(Actor::Daemon),
            around.clone(),
        );
        spawn_vital("control socket", &parts.logger, answering);
    };
    answer(asked, |_| true);
    // A failover must not depend on the HTTP server. The status reports a server that does not subscribe.
    match server_directory().map(|directory| ControlServer::start_for_group(&directory.join(CONTROL_SOCKET)))
    {
        Some(Ok((server, asked))) => {
            servers.push(server);
            answer(asked, answers::is_for_http);
        }
        Some(Err(why)) => {
            warn!(parts.logger, "could not create the socket for the HTTP server"; "why" => %why)
        }
        None => {}
    }
    Ok(servers)
}

fn start_requests(parts: &Parts) -> anyhow::Result<Requests> {
    let commands = Commands {
        comparer: parts.comparer.clone(),
        sequencer: parts.sequencer.clone(),
        config: parts.configured.subscribe(),
        peers: parts.peers.clone(),
        calls: parts.calls.clone(),
        claims: parts.claims.clone(),
        start_checks: parts.start_checks.clone(),
    };
    let boot = pgfo_system::os::boot_id().context("could not read the kernel's boot ID")?;
    let (feed, rejoins) = (parts.request_feed.clone(), parts.rejoins.clone());
    Ok(Requests::start(commands, parts.observer(Actor::Daemon), feed, rejoins, boot, parts.logger.clone()))
}

/// Passes the remaining records to the event log, and waits until its maintenance has processed them. The log flushes and closes
/// when the actors that hold it are dropped.
async fn stop_keeper(parts: &Parts, keeper: Keeper) -> anyhow::Result<()> {
    // The request for the log releases the records that the sequencer holds back. A sequencer that has stopped holds none.
    let _released = parts.sequencer.send(GetLog).await;
    tokio::task::spawn_blocking(|| keeper.stop()).await.context("could not stop event log maintenance")
}

fn make_run_directory(path: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).with_context(|| format!("could not create the run directory {}", path.display()))
}

/// Creates the link by which `pgfo replay` finds the daemon that has this log open.
fn link_to_control(log_dir: &Path, control: &Path, logger: &Logger) {
    let link = log_dir.join(pgfo_system::control::LIVE_LOG_LINK);
    let removed = os::if_there(std::fs::remove_file(&link));
    if let Err(why) = removed.and_then(|_| std::os::unix::fs::symlink(control, &link)) {
        warn!(logger, "could not create the link from the log directory to the control socket"; "link" => %link.display(), "why" => %why);
    }
}
