//! The life of the server process: it takes its lock, follows the daemon, and exits when it is no longer needed.

use super::connection::Shared;
use super::handover::Inherited;
use super::origin::Origin;
use super::settings::Settings;
use super::source::Source;
use anyhow::Context as _;
use pgfo_events::ClientAccess;
use pgfo_host::exit::Exit;
use pgfo_host::http_lock::HttpLock;
use pgfo_host::http_settings::ServerSettings;
use pgfo_host::subscription::{self, LocalRole};
use pgfo_system::control::Subscriber;
use pgfo_system::journal::{self, Priority};
use pgfo_system::os;
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, watch};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

/// The interval at which the server notifies systemd's watchdog and checks whether it is still needed.
const TICK: Duration = Duration::from_secs(1);
/// How long a detached server outlives both the daemon and PostgreSQL. A restarted daemon is back by then.
const ORPHAN_GRACE: Duration = Duration::from_secs(2);
/// How long a new server waits for its role before it answers without one.
const ROLE_WAIT_MAX: Duration = Duration::from_millis(300);
/// How often, and at which interval, the lock is tried. The daemon holds it for a moment when it looks for a server.
const LOCK_ATTEMPTS: u32 = 10;
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Serves `[http]` of `config`, which comes from `origin`, until the process is terminated or the section is removed. A server that is
/// `detached` also exits once neither the daemon nor PostgreSQL is running.
pub fn run(config: ServerSettings, origin: Origin, detached: bool) -> anyhow::Result<Exit> {
    let place = origin.arguments()[1].display();
    let http = config.http.clone().with_context(|| format!("{place}: http.listen is not set"))?;
    os::go_to_root_directory().context("could not change to the root directory")?;
    let inherited = Inherited::take().context("could not take over from the previous server")?;
    if detached && inherited.is_none() {
        rustix::process::setsid().context("could not detach from the session")?;
    }
    let run_dir = config.run_directory.clone();
    let lock = match take_lock(&run_dir) {
        Ok(Some(lock)) => Some(lock),
        Ok(None) => {
            let holder = HttpLock::path(&run_dir);
            let message =
                format!("pgfo: an HTTP server is already running; {} has its process ID", holder.display());
            journal::report(Priority::Error, message);
            return Ok(Exit::Refused);
        }
        // The unit may write only below /run. systemd runs one instance of it anyway.
        Err(why) if !detached && why.kind() == std::io::ErrorKind::ReadOnlyFilesystem => None,
        Err(why) => {
            return Err(why)
                .with_context(|| format!("could not lock {}", HttpLock::path(&run_dir).display()));
        }
    };
    let (listener, role) = match inherited {
        Some(Inherited { listener, role }) => (listener, role),
        None => (None, LocalRole::left_by_daemon(&run_dir)),
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let tasks = LocalSet::new();
    let ended = tasks.block_on(&runtime, async {
        let own = config.own.clone();
        let source = Rc::new(Source::new(config));
        source.role.send_replace(role);
        let shared = Rc::new(Shared::new(Rc::clone(&source)));
        let settings = Settings::new(shared, (http, own), origin, detached, listener)?;
        serve(&source, settings, lock.as_ref().filter(|_| detached)).await
    });
    drop(tasks);
    // A thread may be blocked on a hung disk.
    runtime.shutdown_background();
    journal::report(Priority::Info, format_args!("pgfo: the HTTP server exits, because {}", ended?));
    Ok(Exit::Ok)
}

fn take_lock(run_dir: &Path) -> std::io::Result<Option<HttpLock>> {
    for _ in 1..LOCK_ATTEMPTS {
        if let Some(lock) = HttpLock::take(run_dir)? {
            return Ok(Some(lock));
        }
        std::thread::sleep(LOCK_RETRY);
    }
    HttpLock::take(run_dir)
}

/// Runs the server's tasks, and returns the reason to exit. `detached` is the lock of a detached server.
async fn serve(
    source: &Rc<Source>,
    settings: Settings,
    detached: Option<&HttpLock>,
) -> anyhow::Result<&'static str> {
    let mut terminate = signal(SignalKind::terminate()).context("SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("SIGINT")?;
    let mut hang_up = signal(SignalKind::hangup()).context("SIGHUP")?;
    // The daemon's start must not wait for this server, and a port that is taken is reported in the status. Without systemd the
    // notification fails, which is harmless.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);

    let (control, reload) = (source.control_socket(), Notify::new());
    let follower = Rc::clone(source);
    spawn_local(async move {
        subscription::follow(&follower.control_socket(), Subscriber::Http, &follower.role).await
    });
    let problems = watch::Sender::default();
    let serving = async {
        await_role(source).await;
        settings.keep(&reload, &problems).await;
    };
    let signalled = async {
        while hang_up.recv().await.is_some() {
            reload.notify_one();
        }
    };
    // Only `pgfo vip` knows whether clients can reach this member.
    let (_, no_access) = watch::channel(ClientAccess::Unknown);
    Ok(tokio::select! {
        () = serving => "http.listen is no longer set",
        reason = until_orphaned(source, detached) => reason,
        never = subscription::keep_reporting(&control, Subscriber::Http, source.role.subscribe(), problems.subscribe(), no_access) => match never {},
        never = follow_reloads(source.role.subscribe(), &reload) => match never {},
        () = signalled => "it no longer receives signals",
        _ = terminate.recv() => "it received SIGTERM",
        _ = interrupt.recv() => "it received SIGINT",
    })
}

/// Waits briefly until the role is known, so that the first check of a restarted server does not find the primary unavailable.
async fn await_role(source: &Source) {
    let is_witness = source.config.is_witness;
    let mut role = source.role.subscribe();
    let known = role.wait_for(|role| role.postgres_is_running() || is_witness && role.is_connected());
    // PostgreSQL or the daemon may be down.
    drop(timeout(ROLE_WAIT_MAX, known).await);
}

/// Requests a reload whenever a daemon has started or has reloaded its configuration.
async fn follow_reloads(mut role: watch::Receiver<LocalRole>, reload: &Notify) -> Infallible {
    let mut seen = None;
    while role.changed().await.is_ok() {
        let role = role.borrow_and_update();
        let reloads = role.routing().filter(|_| role.is_connected()).map(|routing| routing.reloads);
        if std::mem::replace(&mut seen, reloads) != reloads && reloads.is_some() {
            reload.notify_one();
        }
    }
    std::future::pending().await
}

/// Notifies systemd's watchdog. Returns when a detached server has become useless, so that it does not keep the port.
async fn until_orphaned(source: &Source, detached: Option<&HttpLock>) -> &'static str {
    let mut needed_at = Instant::now();
    loop {
        sleep(TICK).await;
        let Some(lock) = detached else {
            // Without systemd the notification fails, which is harmless.
            let _ = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]);
            continue;
        };
        let role = source.role.borrow();
        if lock.is_removed() {
            return "its lock file was removed";
        } else if role.is_connected() || role.postgres_is_running() {
            needed_at = Instant::now();
        } else if needed_at.elapsed() > ORPHAN_GRACE {
            return "neither the daemon nor PostgreSQL is running";
        }
    }
}
