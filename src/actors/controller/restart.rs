//! Stops the local PostgreSQL for a restart, forces a shutdown that hangs, and reports a server that does not come back
//! (M8). The start itself is a separate decision.

use super::operations::Tools;
use pgfo_events::{Observation, RestartNotice, StartCheck};
use pgfo_postgres::{Postmaster, ServerLog, Shutdown, ShutdownLimits, check_start, lock_file_time};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The timeout for asking PostgreSQL which postmaster is running.
const ANSWER_MAX: Duration = Duration::from_secs(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A postmaster should exist after this time, whether pgfo or a systemd unit starts it.
const POSTMASTER_EXPECTED: Duration = Duration::from_secs(10);
/// How long a start is watched. A postmaster that fails later is reported like any other that exits.
const WATCH_MAX: Duration = Duration::from_secs(600);

impl Tools {
    /// Stops PostgreSQL for a restart. The postmaster watch reports that PostgreSQL has exited.
    pub(super) async fn restart(&self, postmaster_started: i64) {
        let stopped = async {
            let is_named = match self.query_status(self.until(ANSWER_MAX)).await {
                Ok(answer) => answer.postmaster_started == postmaster_started,
                // I4: the instance may accept no session. A successor of the named postmaster has a later lock file.
                Err(why) => {
                    lock_file_time(&self.config.data_dir).map_err(|e| format!("{why}; {e}"))?
                        <= postmaster_started
                }
            };
            if !is_named {
                return Ok(None);
            }
            let postmaster = Postmaster::open(&self.config.data_dir).map_err(|e| e.to_string())?;
            let log = ServerLog::file_of(postmaster.pid());
            self.held.is_restarting.set(true);
            let limits = self.shutdown.limits(ShutdownLimits::RESTART);
            let shutdown = Shutdown::request(&self.config.data_dir, &postmaster, limits);
            let warn = |step| slog::warn!(self.logger, "{}", step);
            let completing = async {
                let forced = shutdown?.complete(warn).await?;
                forced.iter().for_each(|why| self.shutdown.note_forced(why));
                std::io::Result::Ok(())
            };
            self.shutdown.stopping(completing).await.map_err(|e| e.to_string())?;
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

    /// A unit retries a failed start silently, so the result is watched here, whatever starts PostgreSQL.
    async fn watch_start(&self) {
        let stopped = Instant::now();
        while stopped.elapsed() < WATCH_MAX {
            sleep(START_POLL_INTERVAL).await;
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
                StartCheck::Failed(why) | StartCheck::BelowPrimary(why) => Some(why),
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
