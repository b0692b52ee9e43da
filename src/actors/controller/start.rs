//! Restarts the local PostgreSQL instance when ordered to, either with the configured command or in the same way as `pgfo
//! postgres start`. PostgreSQL is never started unsealed without a valid lease (L9). It is not started if its data has been
//! changed since it stopped (E12).

use super::config::Starter;
use super::operations::{POLL_INTERVAL, Tools};
use crate::support::complaint::Complaint;
use crate::watches::held::Held;
use crate::watches::postmaster::note_remains;
use pgfo_events::{Observation, StartOutcome};
use pgfo_postgres::rejoin::StartLock;
use pgfo_postgres::{CommandEnd, Postmaster, Remains, START_LOG, ServerLog, start_error};
use std::convert::Infallible;
use std::time::Duration;

/// Crash recovery takes minutes.
const START_MAX: Duration = Duration::from_secs(600);
/// The maximum number of characters of PostgreSQL's error message that are reported.
const WORDS_MAX: usize = 700;

impl Tools {
    pub(super) async fn start(&self, unit: Option<String>, held: Held) {
        let outcome = self.start_now(unit, &held).await.unwrap_or_else(|why| StartOutcome::Failed { why });
        let failure = match &outcome {
            StartOutcome::Runs => None,
            StartOutcome::Touched { why } | StartOutcome::Failed { why } => Some(why.clone()),
        };
        self.observer.report(Observation::StartCompleted { outcome }).await;
        match failure {
            Some(why) => self.report_failed_start(why).await,
            None => self.prober.do_send(super::ProbeLocal),
        }
    }

    fn runs(&self) -> bool {
        Postmaster::open(&self.config.data_dir).is_ok()
    }

    async fn start_now(&self, unit: Option<String>, held: &Held) -> Result<StartOutcome, String> {
        if self.runs() {
            return Ok(StartOutcome::Runs);
        }
        if let Some(pid) = held.orphan.get() {
            return Err(format!(
                "process {pid} of the last postmaster is still running; end it if it does not exit"
            ));
        }
        let dir = self.config.data_dir.clone();
        let checked = tokio::task::spawn_blocking(move || Remains::inspect(&dir)).await;
        let now = checked
            .map_err(|e| e.to_string())?
            .map_err(|e| format!("could not read the data directory: {e}"))?;
        if now.is_none() || now != held.left() {
            let why =
                "its data has been changed since it stopped; start it manually when that work is finished"
                    .to_owned();
            return Ok(StartOutcome::Touched { why });
        }
        let Starter { control, configured, state_dir, decide } = self.config.starter.clone();
        if let Some(unit) = unit.filter(|_| !configured) {
            return Err(match self.start_error().await {
                Some(why) => format!("{unit} cannot start it: {why}"),
                None => format!(
                    "it is managed by {unit}, which did not start it; start that unit, and set Restart=always in it"
                ),
            });
        }
        let decided = tokio::task::spawn_blocking(move || (StartLock::take(&state_dir), decide())).await;
        let (lock, how) = decided.map_err(|e| e.to_string())?;
        let how = how?;
        // A full disk under the event log must not keep PostgreSQL from starting.
        if let Err(why) = &lock {
            slog::warn!(self.logger, "could not prevent a rejoin during the start of PostgreSQL: {}", why);
        }
        slog::info!(self.logger, "starting PostgreSQL: {}", how);
        let log = self.config.data_dir.join(START_LOG);
        let log =
            tokio::task::spawn_blocking(|| ServerLog::from_now(log)).await.map_err(|e| e.to_string())?;
        let unlock = async move {
            while !self.runs() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            drop(lock);
            std::future::pending::<Infallible>().await
        };
        let report = tokio::select! {
            report = control.start(self.until(START_MAX)) => report.map_err(|e| e.to_string())?,
            never = unlock => match never {},
        };
        // Another process may have started PostgreSQL first, or recovery takes longer than the command waits.
        if report.end == CommandEnd::Exited(0) || self.runs() {
            return Ok(StartOutcome::Runs);
        }
        // A failed start removes the PID file and may have begun recovery. The next attempt must not take that for an operator's work.
        note_remains(&self.config.data_dir, held, &Complaint::new(self.logger.clone())).await;
        let logged =
            tokio::task::spawn_blocking(move || log.start_error()).await.map_err(|e| e.to_string())?;
        let reason = match logged.or_else(|| start_error(&report.output_tail)) {
            Some(reason) => Some(reason),
            None => self.start_error().await,
        };
        let last_line =
            || report.output_tail.lines().map(str::trim).rfind(|line| !line.is_empty()).map(str::to_owned);
        let reason = reason.or_else(last_line).unwrap_or_else(|| format!("the start command {}", report.end));
        Err(reason.chars().take(WORDS_MAX).collect())
    }
}
