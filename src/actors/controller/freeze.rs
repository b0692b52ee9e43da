//! Freezes the local PostgreSQL instance, and saves the settings that the freeze clears (E2). An instance is reported as frozen
//! only if it was observed to have stopped receiving WAL.

use super::operations::Tools;
use super::saved_upstream;
use pgfo_events::{FreezeOutcome, Observation, Term};
use pgfo_postgres::{ConnInfo, UpstreamSettings};
use tokio::time::timeout_at;

impl Tools {
    pub(super) async fn freeze(&self, term: Term) {
        let outcome = self.freeze_now().await;
        if outcome == FreezeOutcome::NothingRuns {
            self.report_wal_end().await;
        }
        self.observer.report(Observation::FreezeCompleted { term, outcome }).await;
    }

    pub(super) async fn freeze_now(&self) -> FreezeOutcome {
        if self.runs_not() {
            return FreezeOutcome::NothingRuns;
        }
        let deadline = self.until(self.config.freeze_timeout);
        // The holder of the session may be waiting for a disk.
        let Ok(mut session) = timeout_at(deadline, self.session.lock()).await else {
            return self
                .not_frozen("timed out waiting for pgfo's PostgreSQL session to become free".to_owned());
        };
        match session.read_upstream_settings(deadline).await {
            Ok(settings) => {
                if let Err(why) = self.record_upstream(settings).await {
                    return FreezeOutcome::NotObserved { why };
                }
            }
            Err(why) => return self.not_frozen(why.to_string()),
        }
        match session.freeze(deadline).await {
            Ok(frozen) => {
                // The data directory may have been replaced since the last probe.
                let system_id = session.system_id(deadline).await;
                drop(session);
                let received = self.records.of(frozen.replay, frozen.receive, deadline).await;
                match system_id {
                    Ok(system_id) => FreezeOutcome::FrozenAt {
                        lsn: received.max(frozen.replay),
                        received: frozen.receive.is_some(),
                        settled: frozen.startup_wait.has_replayed_local_wal(),
                        system_id,
                        timeline: frozen.timeline,
                    },
                    Err(why) => self.not_frozen(format!("could not read the system identifier: {why}")),
                }
            }
            Err(why) => self.not_frozen(why.to_string()),
        }
    }

    fn not_frozen(&self, why: String) -> FreezeOutcome {
        // PostgreSQL may have exited in the meantime. In that case it cannot receive anything.
        if self.runs_not() { FreezeOutcome::NothingRuns } else { FreezeOutcome::NotObserved { why } }
    }

    /// E2: the old value is recorded first, because it may be the only copy. The record contains no password. The file next to
    /// the event log does contain it, and is readable only by its owner.
    async fn record_upstream(&self, mut settings: UpstreamSettings) -> Result<(), String> {
        if settings.are_untied() {
            // Already frozen: the saved settings remain the correct ones.
            return Ok(());
        }
        if let Some(saved) = &*self.upstream.borrow() {
            // An interrupted freeze has already cleared some of the settings.
            settings.keep_where_untied(saved);
        }
        self.save_upstream(&settings).await?;
        let conninfo = settings.primary_conninfo.value.clone();
        let environment = pgfo_postgres::Environment::of_process();
        let redacted = ConnInfo::parse(&conninfo, &environment)
            .map_or_else(|_| "(not readable)".to_owned(), |c| c.redacted());
        *self.upstream.borrow_mut() = Some(settings);
        self.observer.report(Observation::UpstreamRecorded { primary_conninfo: redacted }).await;
        Ok(())
    }

    /// Writes the settings to a file next to the event log, unless this process has already written the same settings.
    pub(super) async fn save_upstream(&self, settings: &UpstreamSettings) -> Result<(), String> {
        // The receiver's timeline is not saved. It changes with the primary, and a failover must not wait for the disk because
        // of it.
        let settings = &UpstreamSettings { received_timeline: None, ..settings.clone() };
        // If the instance is already frozen or is a primary, the settings saved earlier are the only copy.
        if settings.are_untied() || self.saved.borrow().as_ref() == Some(settings) {
            return Ok(());
        }
        let dir = self.config.log_dir.clone();
        let copy = settings.clone();
        let written = tokio::task::spawn_blocking(move || saved_upstream::save(&dir, &copy)).await;
        let written = written.map_err(std::io::Error::other).and_then(|written| written);
        written.map_err(|e| {
            format!("could not save the upstream settings in {}: {e}", self.config.log_dir.display())
        })?;
        *self.saved.borrow_mut() = Some(settings.clone());
        Ok(())
    }
}
