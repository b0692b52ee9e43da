//! Keeps an HTTP server running while `[http]` is configured. The packaged systemd unit has `pgfo-http.service` for that; everywhere
//! else the daemon starts the server itself. Nothing here may delay or end the daemon.

use crate::routing::Publisher;
use crate::subscribers::Expected;
use anyhow::Context as _;
use pgfo_actors::sleep_about;
use pgfo_api::reload::NotApplied;
use pgfo_config::Config;
use pgfo_config::Unit;
use pgfo_host::credential_files::off_thread;
use pgfo_host::http_lock::HttpLock;
use pgfo_host::http_settings::ServerSettings;
use pgfo_set_up::systemd;
use pgfo_system::control::{Subscriber, SubscriberProblem};
use pgfo_system::finding::{Check, Finding, Findings};
use slog::{Logger, warn};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// `pgfo.service` sets this variable to a file. `pgfo-http.path` starts the server's unit whenever that file is written.
const TRIGGER_VARIABLE: &str = "PGFO_HTTP_TRIGGER";
/// `pgfo.service` sets this variable to the directory that the daemon shares with the server.
const DIRECTORY_VARIABLE: &str = "PGFO_HTTP_DIRECTORY";
/// The interval at which the server is given its renewed files.
const REREAD: Duration = Duration::from_secs(5);

/// The delay before the next attempt to start the server.
const RETRY: Duration = Duration::from_secs(1);

/// Returns the directory of a server that runs as a user of its own, if systemd has created one.
pub(crate) fn server_directory() -> Option<PathBuf> {
    let directory = std::env::var_os(DIRECTORY_VARIABLE).filter(|_| systemd::runs_this_process());
    directory.map(PathBuf::from).filter(|directory| directory.is_dir())
}

pub(crate) struct HttpKeeper {
    /// The configuration file.
    pub(crate) path: PathBuf,
    pub(crate) config: watch::Receiver<Config>,
    /// Why the last reload was refused. It is set before `config` announces that reload.
    pub(crate) refused_reload: watch::Receiver<Option<NotApplied>>,
    pub(crate) publisher: Publisher,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
}

impl HttpKeeper {
    pub(crate) async fn run(self) {
        let is_packaged =
            systemd::runs_this_process() && self.path == self.config.borrow().placement.config();
        let trigger = std::env::var_os(TRIGGER_VARIABLE).filter(|_| is_packaged).map(PathBuf::from);
        let (config, subscribers) = (self.config.clone(), self.publisher.subscribers.clone());
        let watching =
            self.expected(trigger.is_some()).watch(config, subscribers, self.findings.clone(), drop);
        let starting = async {
            if trigger.is_none() {
                self.keep_running().await;
            }
        };
        tokio::join!(watching, starting, self.follow_reloads(trigger.as_deref()));
    }

    fn expected(&self, has_unit: bool) -> Expected {
        let lock = HttpLock::path(&self.config.borrow().node.run_directory);
        let kill = format!("kill -9 $(cat {})", lock.display());
        let placement = self.config.borrow().placement.clone();
        let restart = format!("run {} there", placement.systemctl("restart", Unit::Http));
        let (start, restart) = match has_unit {
            true => {
                (format!("{restart}; {} shows why it stopped", placement.journalctl(Unit::Http)), restart)
            }
            false => (
                format!("the daemon's log shows why it cannot start; if a server hangs, run `{kill}` there"),
                format!("run `{kill}` there; the daemon then starts a new server"),
            ),
        };
        let problem = |state: &str, remedy| SubscriberProblem {
            what: format!("the HTTP server {state}, so this member's health checks fail"),
            remedy,
        };
        Expected {
            subscriber: Subscriber::Http,
            check: Check::Http,
            is_configured: |config| config.http.is_some(),
            missing: problem("is not running", start),
            silent: problem("hangs", restart),
        }
    }

    /// Tells the subscribers about each accepted reload, and starts the unit in case the reload has added `[http]`.
    async fn follow_reloads(&self, trigger: Option<&Path>) {
        let (mut config, mut before) = (self.config.clone(), None);
        loop {
            let now = config.borrow_and_update().clone();
            let is_renewed = self.hand_over(&now).await;
            let is_reloaded = before.replace(now.http.clone()).is_some_and(|before| {
                // A server that reads the file itself would apply a section that the daemon has refused.
                self.refused_reload.borrow().is_none() || before != now.http
            });
            if is_reloaded || is_renewed {
                self.publisher.reloads.send_modify(|count| *count += 1);
            }
            self.findings.set("http.listen", Vec::from_iter(loopback_hint(&now)));
            if let Some(trigger) = trigger.filter(|_| now.http.is_some())
                && let Err(why) = tokio::fs::write(trigger, "").await
            {
                warn!(self.logger, "could not ask systemd to start the HTTP server"; "why" => %why);
            }
            let renewing = async {
                while now.http.is_some() && server_directory().is_some() {
                    sleep_about(REREAD).await;
                    if self.hand_over(&now).await {
                        self.publisher.reloads.send_modify(|count| *count += 1);
                    }
                }
                std::future::pending().await
            };
            tokio::select! {
                changed = config.changed() => if changed.is_err() { return },
                () = renewing => {}
            }
        }
    }

    /// Gives a server that runs as a user of its own its settings, and returns whether they have changed.
    async fn hand_over(&self, config: &Config) -> bool {
        let Some(directory) = server_directory() else { return false };
        let (restart, config) = (config.placement.systemctl("restart", Unit::Http), config.clone());
        let handing = off_thread(move || {
            // A server of an earlier release keeps its user when it executes the new program.
            let is_privileged = HttpLock::is_held(&config.node.run_directory)?;
            Ok((ServerSettings::hand_over(&config, &directory)?, is_privileged))
        });
        let (has_changed, finding) = match handing.await {
            Ok((has_changed, is_privileged)) => {
                let what = "the HTTP server runs as the daemon's user, and so can read this member's key";
                let remedy = format!("run {restart} there while that member is a standby");
                (has_changed, is_privileged.then(|| Finding::new(Check::Privileges, what, remedy)))
            }
            Err(why) => {
                let what = format!("the daemon could not give the HTTP server its settings: {why:#}");
                (
                    false,
                    Some(Finding::new(Check::Http, what, "check the free space in /run, and restart pgfo")),
                )
            }
        };
        self.findings.set("HTTP settings", Vec::from_iter(finding));
        has_changed
    }

    /// Starts the server whenever it is configured and no process holds its lock.
    async fn keep_running(&self) {
        // After an upgrade, the kernel reports the path of the replaced file.
        let exe = match std::env::current_exe() {
            Ok(exe) => exe,
            Err(why) => {
                return warn!(self.logger, "could not determine the path of this program"; "why" => %why);
            }
        };
        let (mut config, mut states) = (self.config.clone(), self.publisher.subscribers.subscribe());
        let mut logged = String::new();
        loop {
            let is_subscribed =
                states.borrow_and_update().get(&Subscriber::Http).is_some_and(|it| it.subscriptions > 0);
            if config.borrow_and_update().http.is_none() || is_subscribed {
                tokio::select! {
                    Ok(()) = config.changed() => {}
                    // The publisher holds the sender, so the channel stays open.
                    _ = states.changed() => {}
                }
                continue;
            }
            let (exe, path, run_dir) =
                (exe.clone(), self.path.clone(), config.borrow().node.run_directory.clone());
            let started = spawn_blocking(move || start(&exe, &path, &run_dir)).await;
            match started.unwrap_or_else(|why| Err(why.into())) {
                // A server that ends soon after its start has logged why. One that ran for longer is replaced at once.
                Ok(Some(mut child)) => match timeout(RETRY, child.wait()).await {
                    Ok(_ended) => sleep(RETRY * 5).await,
                    Err(_) => {
                        if let Err(why) = child.wait().await {
                            warn!(self.logger, "could not wait for the HTTP server"; "why" => %why);
                        }
                    }
                },
                Ok(None) => sleep(RETRY).await,
                Err(why) => {
                    let why = format!("{why:#}");
                    if why != logged {
                        warn!(self.logger, "could not start the HTTP server"; "why" => &why);
                        logged = why;
                    }
                    sleep(RETRY).await;
                }
            }
        }
    }
}

/// Starts a server that outlives the daemon, unless one is running.
fn start(exe: &Path, config: &Path, run_dir: &Path) -> anyhow::Result<Option<Child>> {
    if HttpLock::is_held(run_dir).context("could not check the HTTP server's lock file")? {
        return Ok(None);
    }
    let mut command = Command::new(exe);
    command.args(["http", "--detach", "--config"]).arg(config).stdin(Stdio::null()).stdout(Stdio::null());
    // The server must not answer systemd's watchdog in the daemon's place.
    command.env_remove("NOTIFY_SOCKET");
    command.spawn().map(Some).with_context(|| format!("could not run {}", exe.display()))
}

/// Returns a hint rather than a fault, because a monitoring agent on the same host needs no other address.
fn loopback_hint(config: &Config) -> Option<Finding> {
    (config.postgres.is_some() && config.http_is_loopback_only()).then(|| {
        let what = "http.listen is a loopback address, so a load balancer on another host cannot check this member";
        let remedy = "listen on an address that other hosts reach, or set http.connect_address if a proxy forwards to it";
        Finding::new(Check::Http, what, remedy).hint_if(true)
    })
}
