//! The virtual IP address that follows the lease (L13). It is held by a process of its own, so that only this process needs the
//! capabilities for the network, and so that the address stays while the daemon is stopped or upgraded.
//!
//! The process leaves the address in place when it exits. Its successor takes the address over, and otherwise the kernel removes it
//! at the end of its lifetime.

mod checks;
mod decision;
mod frames;
mod holder;
mod interfaces;
mod iproute;
mod link;
mod monitor;
mod readable;
mod tickle;
mod withdrawal;

use anyhow::Context as _;
use checks::Checks;
use holder::{Holder, log};
use monitor::Monitor;
use pgfo_api::vip::{CLIENTS_FILE, VipSettings};
use pgfo_config::{Config, Vip};
use pgfo_events::ClientAccess;
use pgfo_host::subscription::{self, LocalRole};
use pgfo_system::control::{CONTROL_SOCKET, Subscriber, SubscriberProblem};
use pgfo_system::journal::Priority;
use std::path::Path;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// The interval between two readings of a file that does not have the daemon's settings.
const REREAD_INTERVAL: Duration = Duration::from_secs(3);

fn runtime() -> anyhow::Result<Runtime> {
    Builder::new_current_thread().enable_all().build().context("could not start the runtime")
}

/// Serves the virtual address of the configuration file `path`, until a signal stops the process or a reload removes `[vip]`.
pub fn run(config: Config, path: &Path) -> anyhow::Result<()> {
    let path = std::path::absolute(path)?;
    pgfo_system::os::go_to_root_directory().context("could not leave the working directory")?;
    let run_dir = config.node.run_directory.clone();
    let control = run_dir.join(CONTROL_SOCKET);
    let role = watch::Sender::new(LocalRole::left_by_daemon(&run_dir));
    let (problems, access) = (watch::Sender::default(), watch::Sender::default());
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        let (mut terminate, mut interrupt) =
            (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let reporting = subscription::keep_reporting(
            &control,
            Subscriber::Vip,
            role.subscribe(),
            problems.subscribe(),
            access.subscribe(),
        );
        tokio::select! {
            never = subscription::follow(&control, Subscriber::Vip, &role) => match never {},
            never = reporting => match never {},
            served = serve(config, &path, &role, &problems, &access) => served,
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        }
    });
    // A thread may be waiting for a hung disk.
    runtime.shutdown_background();
    result
}

/// Serves one configuration after the other, as long as they have a virtual address.
async fn serve(
    mut config: Config,
    path: &Path,
    role: &watch::Sender<LocalRole>,
    problems: &watch::Sender<Vec<SubscriberProblem>>,
    access: &watch::Sender<ClientAccess>,
) -> anyhow::Result<()> {
    let monitor = Monitor::open()?;
    while let Some((vip, settings)) = config.active_vip().zip(VipSettings::of(&config)) {
        log(Priority::Info, &format!("{} follows the lease of {}", vip.address.ip, config.node.name));
        let (observed, failure) = (watch::Sender::new(monitor::observe().await), watch::Sender::default());
        // The daemon publishes its role with each heartbeat, and its timing preset may change while this process runs.
        let role_age_max =
            config.lease.duration.max(pgfo_core::Nanos(2 * config.longest_heartbeat_interval().0));
        let clients = settings.port.map(|port| (port, config.node.run_directory.join(CLIENTS_FILE)));
        let mut holder =
            Holder::new(&vip, clients, role_age_max, role.subscribe(), observed.subscribe(), &failure);
        let checks = Checks {
            vip: &vip,
            settings: &settings,
            role_age_max,
            role: role.subscribe(),
            observed: observed.subscribe(),
            failure: failure.subscribe(),
        };
        config = tokio::select! {
            never = monitor.run(vip.address.ip, &observed) => match never {},
            never = holder.run() => match never {},
            never = checks.run(problems, access) => match never {},
            reloaded = reloaded(path, &settings, role.subscribe()) => reloaded?,
        };
        // With another interface, the address stays on the old one until its lifetime ends, and no connection breaks.
        if config.active_vip().is_none_or(|new| new.address.ip != vip.address.ip) {
            holder.release("the configuration has changed").await;
        }
    }
    Ok(())
}

/// Waits until the daemon has loaded other settings than `current`, and returns the configuration once the file has them too.
async fn reloaded(
    path: &Path,
    current: &VipSettings,
    mut role: watch::Receiver<LocalRole>,
) -> anyhow::Result<Config> {
    let published =
        |role: &LocalRole| role.routing().filter(|_| role.is_connected()).map(|it| it.vip.clone());
    loop {
        let differs = |role: &LocalRole| published(role).is_some_and(|it| it.as_ref() != Some(current));
        let wanted = published(&*role.wait_for(differs).await?).flatten();
        let path = path.to_owned();
        // The checks report the difference for as long as the file is invalid or has other settings.
        if let Ok((config, _)) =
            tokio::task::spawn_blocking(move || Config::load_or_last_valid(&path)).await?
            && VipSettings::of(&config) == wanted
        {
            return Ok(config);
        }
        tokio::time::sleep(REREAD_INTERVAL).await;
    }
}

/// Returns what would keep this host from serving an address that is not in use yet. It changes nothing, and requires root.
pub fn obstacles(vip: &Vip) -> anyhow::Result<Vec<SubscriberProblem>> {
    runtime()?.block_on(async {
        let host = match monitor::observe().await {
            Ok(host) => host,
            Err(problem) => return Ok(vec![problem]),
        };
        let mut problems = host.problems(vip);
        if let (Ok(interface), true) = (host.chosen(vip), problems.is_empty()) {
            let other = link::other_holder(&host, interface, vip.address).await?;
            problems.extend(other.map(|mac| checks::foreign_holder(vip.address.ip, mac)));
        }
        Ok(problems)
    })
}
