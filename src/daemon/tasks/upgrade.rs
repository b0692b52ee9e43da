//! Serves the calls of `pgfo upgrade`, and reports an unfinished upgrade. Each step runs as a process of its own, because the
//! daemon restarts during the upgrade. This module makes no decisions.

use crate::calls::Calls;
use crate::claims::Claims;
use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pgfo_actors::{Poolers, sleep_about};
use pgfo_api::upgrade::{
    BeginStep, HoldPoolers, InspectUpgrade, Phase, Progress, ReadBundle, RestartForUpgrade,
};
use pgfo_config::Config;
use pgfo_host::credential_files::off_thread;
use pgfo_host::upgrade::{self, LOCK, OUTCOME, REQUEST, TRIGGER_VARIABLE};
use pgfo_set_up::systemd;
use pgfo_system::control::ControlError;
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::program::{Limit, Run as _};
use slog::{Logger, info};
use std::fs::{File, TryLockError};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// The most bytes of the bundle in one reply. Heartbeats share the connection, and wait for at most one reply.
const PART_BYTES_MAX: u64 = 512 << 10;
const REREAD: Duration = Duration::from_millis(500);

/// An inspection takes the lock of the steps for a moment, which a step that begins must not mistake for another step.
static PROBING: Mutex<()> = Mutex::new(());
static RESTART: Notify = Notify::const_new();
static IS_RESTARTING: AtomicBool = AtomicBool::new(false);

/// Returns when the daemon has to stop in order to execute itself again.
pub(crate) async fn restart_is_due() {
    RESTART.notified().await;
    IS_RESTARTING.store(true, Ordering::Relaxed);
}

pub(crate) fn is_restarting() -> bool {
    IS_RESTARTING.load(Ordering::Relaxed)
}

/// Registers the handlers, and reports the record for as long as the daemon runs. A witness takes no part.
pub(crate) async fn serve(
    calls: Calls,
    (config, path): (Config, std::path::PathBuf),
    poolers: Poolers,
    findings: Findings,
    claims: Claims,
    logger: Logger,
) {
    let (begun, own) = (Rc::new(Notify::new()), config.clone());
    let (notifier, names) = (Rc::clone(&begun), calls.clone());
    calls.serve(move |from, call: BeginStep| {
        info!(logger, "a step of a major upgrade begins"; "step" => %call.step, "caller" => names.name_of(from));
        let (config, path, notifier) = (own.clone(), path.clone(), Rc::clone(&notifier));
        async move { or_refuse(move || begin(&config, &path, &call)).await.inspect(|()| notifier.notify_one()) }
    });
    let own = config.clone();
    calls.serve(move |_, InspectUpgrade {}| {
        let config = own.clone();
        or_refuse(move || inspect(&config))
    });
    let bundle = upgrade::bundle_file(&config.log.directory);
    calls.serve(move |_, ReadBundle { offset }| {
        let bundle = bundle.clone();
        or_refuse(move || {
            let (mut file, mut part) = (File::open(bundle)?, Vec::new());
            file.seek(SeekFrom::Start(offset))?;
            file.take(PART_BYTES_MAX).read_to_end(&mut part)?;
            Ok(STANDARD.encode(part))
        })
    });
    calls.serve(move |_, HoldPoolers {}| {
        let poolers = poolers.clone();
        async move { poolers.pause().await.map_err(refusal) }
    });
    let own = config.clone();
    calls.serve(move |_, RestartForUpgrade {}| {
        let log_dir = own.log.directory.clone();
        or_refuse(move || {
            // The daemon stops without a pause for its absence, so no PostgreSQL may be running.
            let is_stopped = upgrade::record(&log_dir)?.is_some_and(|record| !record.phase.allows_start());
            anyhow::ensure!(is_stopped, "no upgrade has stopped its PostgreSQL");
            RESTART.notify_one();
            Ok(())
        })
    });
    loop {
        let own = config.clone();
        let progress = or_refuse(move || inspect(&own)).await;
        findings.set("upgrade", Vec::from_iter(finding(&config, &progress)));
        claims.note_upgrade(progress.as_ref().ok().and_then(|it| it.record.as_ref()));
        match progress {
            Ok(Progress { record: None, is_busy: false, .. }) => begun.notified().await,
            _ => sleep_about(REREAD).await,
        }
    }
}

fn finding(config: &Config, progress: &Result<Progress, ControlError>) -> Option<Finding> {
    let record = match progress {
        Ok(progress) => progress.record.as_ref()?,
        Err(why) => {
            return Some(Finding::new(Check::Upgrade, why.to_string(), "PostgreSQL cannot start until then"));
        }
    };
    let (what, remedy) = record.describe(&config.node.name);
    Some(
        Finding::new(Check::Upgrade, what, remedy)
            .hint_if(matches!(record.phase, Phase::Checked | Phase::Complete)),
    )
}

fn refusal(why: String) -> ControlError {
    ControlError::new("upgrade", why, "see major-upgrade.md")
}

async fn or_refuse<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<T, ControlError> {
    off_thread(work).await.map_err(|why| refusal(format!("{why:#}")))
}

/// Returns the lock of the steps, unless a step holds it.
fn free_lock(config: &Config) -> anyhow::Result<Option<File>> {
    let file =
        File::options().create(true).read(true).append(true).open(config.node.run_directory.join(LOCK))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(why)) => Err(why).context("could not lock the steps of an upgrade"),
    }
}

fn inspect(config: &Config) -> anyhow::Result<Progress> {
    let is_busy = {
        let _turn = PROBING.lock().unwrap_or_else(PoisonError::into_inner);
        // A child that this process forks at this moment would keep a lock that is only closed.
        free_lock(config)?.map(|lock| lock.unlock()).transpose()?.is_none()
    };
    Ok(Progress {
        is_busy,
        outcome: upgrade::read(&config.node.run_directory.join(OUTCOME))?,
        record: upgrade::record(&config.log.directory)?,
        data_directory: config.postgres.as_ref().map(|it| it.data_directory.clone()).unwrap_or_default(),
    })
}

fn begin(config: &Config, path: &Path, call: &BeginStep) -> anyhow::Result<()> {
    let _turn = PROBING.lock().unwrap_or_else(PoisonError::into_inner);
    let lock = free_lock(config)?.context("another step of an upgrade is running")?;
    upgrade::write(&config.node.run_directory.join(REQUEST), call, 0o600)?;
    let mut command = Command::new("setsid");
    command.arg("--fork").arg(std::env::current_exe()?).args(["upgrade", "--step", "--config"]).arg(path);
    if !systemd::runs_this_process() {
        command.env_remove(TRIGGER_VARIABLE);
    }
    // The step holds the lock as its standard input.
    let status =
        command.env_remove("NOTIFY_SOCKET").stdin(lock).stdout(Stdio::null()).run_attached(Limit::BRIEF);
    anyhow::ensure!(status.context("could not run setsid")?.success(), "could not start the step");
    Ok(())
}
