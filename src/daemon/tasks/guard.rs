//! Keeps the daemon connected to a guard: connects to it, starts it if necessary, and reconnects (L6). This module does not arm
//! the guard.

use actix::Addr;
use anyhow::Context as _;
use pgfo_actors::{GuardReached, GuardSeen, PostgresController};
use pgfo_config::{Config, FencingMode};
use pgfo_core::Nanos;
use pgfo_postgres::guard::protocol::Request;
use pgfo_postgres::guard::{self, GuardClient, GuardError, GuardEvents};
use pgfo_system::wait::{Expired, Wait};
use slog::{Logger, info, warn};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// How long a guard may take to start.
const START_MAX: Duration = Duration::from_secs(5);
/// Delay before the next attempt to find a guard.
const RETRY: Duration = Duration::from_millis(500);
/// How long to wait for the restart of a guard that this daemon did not start. `POLL_INTERVAL` is the poll interval.
const RESTART_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the guard of a systemd unit takes to serve once the previous guard has exited.
const ROOM_MAX: Duration = Duration::from_millis(300);
/// How long to wait for a newly connected guard to answer, which shows that it is not exiting.
const ANSWER_MAX: Duration = Duration::from_millis(200);
/// Replaces `RESTART_MAX` under a service manager. The daemon waits longer so that its own guard does not displace the guard of
/// the unit. Such a unit may not exist.
const UNIT_MAX: Duration = Duration::from_secs(30);

/// How long a change of the timing waits for the guard.
const RESERVE_ANSWER_MAX: Duration = Duration::from_secs(2);

/// Connects to the guard and starts it if necessary. Reconnects whenever `lost` signals a lost connection. The run directory
/// must exist.
pub(crate) async fn keep_guard(
    config: &Config,
    path: &Path,
    operator: Addr<PostgresController>,
    mut lost: mpsc::Receiver<()>,
    reserves: watch::Receiver<Nanos>,
    logger: Logger,
) -> anyhow::Result<()> {
    let Some(postgres) = config.postgres.clone() else { return Ok(()) };
    let reserve = config.fencing.reserve;
    match config.fencing.mode {
        FencingMode::Off => Ok(()),
        FencingMode::Daemon => {
            warn!(logger, "fencing.mode = \"daemon\": a dead daemon leaves PostgreSQL unguarded");
            let (client, events) =
                guard::inline::start(&postgres.data_directory, reserve, guard::log::stderr())?;
            operator
                .send(GuardReached(client, events))
                .await
                .context("the PostgreSQL controller did not start")
        }
        FencingMode::Guard => {
            let exe = std::env::current_exe().context("could not determine the path of this program")?;
            let args =
                vec!["guard".into(), "--config".into(), path.into(), "--serve".into(), "--detach".into()];
            let run_dir = config.node.run_directory.clone();
            // systemd sets this variable for the processes that it starts.
            let managed = std::env::var_os("INVOCATION_ID").is_some();
            let mut finder = Finder { exe, args, run_dir, own: false, managed };
            // A daemon that exited here would leave the pause of its predecessor in force, and the primary without any fence.
            let mut is_lost = match finder.first().await {
                Ok((client, events)) => {
                    finder.align_reserve(reserve, &logger).await;
                    let reached = operator.send(GuardReached(client, events)).await;
                    reached.map(|()| false).context("the PostgreSQL controller did not start")?
                }
                Err(why) => {
                    warn!(logger, "could not connect to a guard or start one"; "why" => %why);
                    true
                }
            };
            actix::spawn(async move {
                while std::mem::take(&mut is_lost) || lost.recv().await.is_some() {
                    let (client, events) = finder.find(&logger).await;
                    let reserve = *reserves.borrow();
                    finder.align_reserve(reserve, &logger).await;
                    // The watchdog detects a controller that has stopped.
                    let _ = operator.send(GuardReached(client, events)).await;
                    sleep(RETRY).await;
                }
            });
            Ok(())
        }
    }
}

/// Gives this member's guard, if it has one, the time to reserve for a fence.
pub(crate) async fn set_reserve(config: &Config, seen: &GuardSeen, reserve: Nanos) -> anyhow::Result<()> {
    let set = match (config.fencing.mode, seen) {
        _ if config.postgres.is_none() || config.shadow => Ok(()),
        (FencingMode::Off, _) => Ok(()),
        (FencingMode::Daemon, GuardSeen::Connected(client)) => {
            client.set_reserve(reserve, RESERVE_ANSWER_MAX).await
        }
        (FencingMode::Daemon, _) => {
            anyhow::bail!("the guard inside the daemon is not running: restart the daemon")
        }
        (FencingMode::Guard, _) => {
            send_reserve(&config.node.run_directory, reserve, RESERVE_ANSWER_MAX).await
        }
    };
    set.context("the guard does not accept another fencing.reserve")
}

/// Uses a connection of its own, because the controller may not have reached the guard yet.
async fn send_reserve(run_dir: &Path, reserve: Nanos, within: Duration) -> Result<(), GuardError> {
    let (client, _events) = GuardClient::connect(run_dir).await?;
    client.set_reserve(reserve, within).await
}

/// Reconnects to a lost guard or starts a new one.
struct Finder {
    exe: PathBuf,
    args: Vec<OsString>,
    run_dir: PathBuf,
    /// Whether this daemon started the most recent guard.
    own: bool,
    /// Whether a service manager runs this daemon.
    managed: bool,
}

impl Finder {
    /// The guard read the configuration at another time than this daemon, so its reserve may belong to another preset.
    async fn align_reserve(&self, reserve: Nanos, logger: &Logger) {
        if let Err(why) = send_reserve(&self.run_dir, reserve, ANSWER_MAX).await {
            info!(logger, "the guard keeps the fencing.reserve that it started with"; "why" => %why);
        }
    }

    /// Connects to a running guard, or starts one.
    async fn first(&mut self) -> Result<(GuardClient, GuardEvents), GuardError> {
        match self.reconnect(if self.managed { RESTART_MAX } else { Duration::ZERO }).await {
            Some(reached) => Ok(reached),
            None => match self.spawn().await {
                // A guard that is being reloaded holds its lock, and does not listen for a moment.
                Err(why) => self.reconnect(RESTART_MAX).await.ok_or(why),
                spawned => spawned,
            },
        }
    }

    async fn find(&mut self, logger: &Logger) -> (GuardClient, GuardEvents) {
        loop {
            // Only this daemon restarts a guard that it started. That guard may have exited to make way for the guard of the
            // unit.
            let patience = match (self.own, self.managed) {
                (true, false) => Duration::ZERO,
                (true, true) => ROOM_MAX,
                (false, true) => UNIT_MAX,
                (false, false) => RESTART_MAX,
            };
            if let Some(reached) = self.reconnect(patience).await {
                // This may be the guard of the unit, which systemd restarts.
                self.own = false;
                return reached;
            }
            match self.spawn().await {
                Ok(reached) => return reached,
                Err(why) => warn!(logger, "could not connect to a guard or start one"; "why" => %why),
            }
            sleep(RETRY).await;
        }
    }

    async fn spawn(&mut self) -> Result<(GuardClient, GuardEvents), GuardError> {
        let reached = guard::spawn(&self.exe, &self.args, &self.run_dir, START_MAX).await?;
        self.own = true;
        Ok(reached)
    }

    /// Waits for a guard that another process starts.
    async fn reconnect(&self, within: Duration) -> Option<(GuardClient, GuardEvents)> {
        let mut wait = Wait::within(within, POLL_INTERVAL);
        loop {
            if let Ok((client, events)) = GuardClient::connect(&self.run_dir).await {
                // An exiting guard still accepts connections, and a request to disarm would be lost with it. A guard that
                // hangs still counts as a guard.
                let answer = client.request(Request::Status, ANSWER_MAX).await;
                if !matches!(answer, Err(GuardError::Disconnected { .. })) {
                    return Some((client, events));
                }
            }
            if let Err(Expired) = wait.pause_async().await {
                return None;
            }
        }
    }
}
