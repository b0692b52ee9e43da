//! Stops the local PostgreSQL for a planned restart, forces a shutdown that hangs, and reports a server that does not come back
//! (M8). The start itself is a separate decision.

use super::operations::{POLL_INTERVAL, Tools};
use crate::actors::stop_progress::{Pace, Stopping};
use crate::events::{Observation, RestartNotice, StartCheck};
use crate::postgres::{Postmaster, ServerLog, check_start, is_shutdown_busy, signal_children};
use rustix::process::Signal;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The timeout for asking PostgreSQL which postmaster is running.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A fast shutdown that makes no progress for this long is considered hung.
const HANGS_AFTER: Duration = Duration::from_secs(2);
/// The time allowed when only the archiver is left. The archiver continues after the next start.
const ARCHIVER_MAX: Duration = Duration::from_millis(500);
/// A process that computes or waits for the disk shows no progress. An immediate shutdown would only add crash recovery to that wait.
const SYNC_MAX: Duration = Duration::from_secs(60);
/// How long processes may take to exit after SIGQUIT or SIGKILL.
const EXIT_MAX: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Keepalive messages do not count as progress.
const WORK_LEAST: u64 = 64 * 1024;
/// A postmaster should exist after this time, whether pgfo or a systemd unit starts it.
const POSTMASTER_EXPECTED: Duration = Duration::from_secs(10);
/// How long a start is watched; crash recovery takes minutes.
const WATCH_MAX: Duration = Duration::from_secs(600);

impl Tools {
    /// Stops PostgreSQL for a restart. The postmaster watch reports that PostgreSQL has exited.
    pub(super) async fn restart(&self, postmaster_started: i64) {
        let stopped = async {
            let answer = self.query_status(self.until(ANSWER_MAX)).await?;
            if answer.postmaster_started != postmaster_started {
                return Ok(None);
            }
            let postmaster = Postmaster::open(&self.config.data_dir).map_err(|e| e.to_string())?;
            let log = ServerLog::file_of(postmaster.pid());
            self.shut_down(&postmaster).await.map_err(|e| e.to_string())?;
            Ok::<_, String>(Some(log))
        };
        match stopped.await {
            Ok(Some(log)) => {
                self.held.server_log.replace(log.map(ServerLog::from_now));
                self.watch_start().await;
            }
            Ok(None) => {}
            Err(why) => slog::warn!(self.logger, "could not stop PostgreSQL for the restart: {}", why),
        }
    }

    /// Each step is taken only if the one before hangs. The first two keep the shutdown clean, and with it the unlogged tables.
    async fn shut_down(&self, postmaster: &Postmaster) -> io::Result<()> {
        let data_dir = &self.config.data_dir;
        postmaster.signal(Signal::INT)?;
        if self.exits_by_itself(postmaster).await? {
            return Ok(());
        }
        // A WAL sender waits until its client has confirmed everything. The client resumes from its slot after the restart.
        if signal_children(data_dir, postmaster, "walsender", Signal::TERM)? > 0 {
            slog::warn!(self.logger, "the fast shutdown hangs: terminating the WAL senders");
            if self.exits_by_itself(postmaster).await? {
                return Ok(());
            }
        }
        slog::warn!(self.logger, "the fast shutdown hangs: requesting an immediate shutdown");
        postmaster.signal(Signal::QUIT)?;
        if exits_within(postmaster, EXIT_MAX).await? {
            return Ok(());
        }
        slog::warn!(self.logger, "the immediate shutdown hangs: killing the remaining processes");
        signal_children(data_dir, postmaster, "", Signal::KILL)?;
        if exits_within(postmaster, EXIT_MAX).await? {
            return Ok(());
        }
        postmaster.signal(Signal::KILL)
    }

    /// Waits for as long as the shutdown makes progress; returns whether the postmaster has exited.
    async fn exits_by_itself(&self, postmaster: &Postmaster) -> io::Result<bool> {
        let mut pace = Pace::begin(Instant::now(), WORK_LEAST);
        let mut seen_at = Instant::now();
        while !exits_within(postmaster, PROGRESS_INTERVAL).await? {
            let hangs = match timeout(SYNC_MAX, Stopping::inspect(&self.config.data_dir)).await {
                Ok(Ok(seen)) => {
                    if is_shutdown_busy(postmaster)? && seen_at.elapsed() < SYNC_MAX {
                        pace = Pace::begin(Instant::now(), WORK_LEAST);
                        continue;
                    }
                    seen_at = Instant::now();
                    pace.idle(seen, seen_at)
                        >= if seen == Stopping::Archives { ARCHIVER_MAX } else { HANGS_AFTER }
                }
                // A failed check is not evidence, but the outage must end.
                Ok(Err(_)) | Err(_) => seen_at.elapsed() >= SYNC_MAX,
            };
            if hangs {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A unit retries a failed start silently, so the result is watched here, whatever starts PostgreSQL.
    async fn watch_start(&self) {
        let stopped = Instant::now();
        while stopped.elapsed() < WATCH_MAX {
            sleep(PROGRESS_INTERVAL * 2).await;
            if !self.runs_not() {
                if self.query_status(self.until(ANSWER_MAX)).await.is_ok() {
                    self.held.server_log.take();
                    return;
                }
            } else if stopped.elapsed() >= POSTMASTER_EXPECTED {
                let unexplained = || {
                    "no postmaster is running; see PostgreSQL's log and the journal of its unit".to_owned()
                };
                return self.report_failed_start(self.start_error().await.unwrap_or_else(unexplained)).await;
            }
        }
    }

    /// Returns PostgreSQL's own reason for not starting: from the log that it had before a restart, or from a trial start.
    pub(super) async fn start_error(&self) -> Option<String> {
        let (bin_dir, data_dir) = (self.config.bin_dir.clone(), self.config.data_dir.clone());
        let log = self.held.server_log.borrow().clone();
        let found = tokio::task::spawn_blocking(move || {
            log.and_then(|log| log.start_error()).or_else(|| match check_start(&bin_dir, &data_dir, true) {
                StartCheck::Failed(why) => Some(why),
                StartCheck::Passed | StartCheck::Unknown(_) => None,
            })
        });
        found.await.ok().flatten()
    }

    pub(super) async fn report_failed_start(&self, why: String) {
        let notice = RestartNotice::StartFailed { why }.bounded();
        self.observer.report(Observation::RestartNoticed(Arc::new(notice))).await;
    }
}

async fn exits_within(postmaster: &Postmaster, limit: Duration) -> io::Result<bool> {
    let deadline = Instant::now() + limit;
    while !postmaster.has_died()? {
        if Instant::now() >= deadline {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}
