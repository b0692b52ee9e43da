//! Decides what a standby that follows the primary may restore from the WAL archive (E13). With the operator's own
//! `restore_command`, PostgreSQL switches to the newest timeline in the archive whenever its stream breaks. So that command is in
//! effect only while the archive has no timeline after the primary's; otherwise the standby restores only the cluster's timelines.

use super::PostgresController;
use super::operations::{POLL_INTERVAL, QUERY_TIMEOUT, Tools};
use actix::prelude::*;
use pgfo_events::{ArchiveAction, Lsn, Observation, Timeline};
use pgfo_postgres::{UpstreamSettings, archived_history, local_history, remove_unused_histories};
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::wait::{Expired, Wait};

/// Requests an adjustment of the standby's `restore_command`. The result is false if another operation is in progress.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct AdjustArchiveAccess {
    /// The primary's timeline.
    pub timeline: Timeline,
    /// Whether the standby streams that timeline.
    pub streams: bool,
    /// Where the result is reported.
    pub findings: Findings,
}

impl AdjustArchiveAccess {
    /// The name under which the findings are published.
    pub const FINDINGS: &str = "archive timelines";
}

/// Only a history file that was read proves a timeline to be foreign. A command that fails proves nothing.
fn finding(stray: &Result<Option<Timeline>, String>) -> Option<Finding> {
    let (what, remedy) = match stray {
        Ok(None) => return None,
        Ok(Some(Timeline(stray))) => (
            format!(
                "the WAL archive has a timeline that the cluster never had, number {stray}, for example from a trial restore or a \
                 drill; pgfo limits this standby's restore_command to the cluster's timelines"
            ),
            "if this cluster is a copy of another one, the timeline is that cluster's: remove the copy's restore_command; otherwise \
             set archive_mode = off in trial restores, and give each restore the cluster's timeline in recovery_target_timeline",
        ),
        Err(why) => (
            format!("this standby cannot read the timelines of the WAL archive: {why}"),
            "run restore_command in the data directory of this member to see its error; a backup tool may expect another directory",
        ),
    };
    Some(Finding::new(Check::ArchiveTimeline, what, remedy))
}

impl Handler<AdjustArchiveAccess> for PostgresController {
    type Result = bool;

    fn handle(&mut self, request: AdjustArchiveAccess, _: &mut Context<Self>) -> bool {
        self.begin_if_free(|tools| async move {
            match tools.adjust_archive_access(&request).await {
                Ok(()) => tools.archive_access.clear(),
                Err(why) => tools.archive_access.say("could not check or adjust restore_command", &why),
            }
        })
    }
}

impl Tools {
    async fn adjust_archive_access(&self, request: &AdjustArchiveAccess) -> Result<(), String> {
        let current = self.upstream_settings().await?;
        if current.are_untied() {
            return Ok(());
        }
        let mut own = current.clone();
        if current.has_retry_interval_of_a_freeze() {
            // An order to follow was interrupted before it restored the settings.
            own.keep_where_untied(&self.upstream.borrow().clone().unwrap_or_default());
        }
        let command = self.session.lock().await.own_restore_command(&own, self.until(QUERY_TIMEOUT)).await;
        let command = command.map_err(|why| why.to_string())?;
        // The WAL receiver fetches the history file when it connects.
        let (dir, timeline) = (self.config.data_dir.clone(), request.timeline);
        let read = tokio::task::spawn_blocking(move || local_history(&dir, timeline)).await;
        let Some(history) = read.map_err(|why| why.to_string())? else { return Ok(()) };
        let found = match &command {
            Some(command) => self.stray_timeline(&command.value, request.timeline, &history).await,
            None => Ok(None),
        };
        request.findings.set(AdjustArchiveAccess::FINDINGS, Vec::from_iter(finding(&found)));
        let stray = found.clone().unwrap_or_default();
        let limited = stray.is_some() || current.archive_is_shut() && (found.is_err() || !request.streams);
        let lines = history.iter().map(|(timeline, _)| *timeline).chain([request.timeline]);
        let lines: Vec<Timeline> = lines.filter(|timeline| Some(*timeline) != stray).collect();
        let (mut session, deadline) = (self.session.lock().await, self.until(QUERY_TIMEOUT));
        // The operator may have changed a setting while the archive was being queried.
        let now = session.read_upstream_settings(deadline).await.map_err(|why| why.to_string())?;
        if now.restore_command != current.restore_command {
            return Ok(());
        }
        let command = command.filter(|_| limited);
        let action = if command.is_some() {
            ArchiveAction::RestoreLimited { stray }
        } else {
            ArchiveAction::RestoreReleased
        };
        let changed = match command {
            Some(command) => session.limit_archive(&own, &command, &lines, deadline).await,
            None if current.archive_is_shut() => {
                session.restore_recovery_settings(&own, deadline).await.map(|()| true)
            }
            None => Ok(false),
        };
        drop(session);
        if changed.map_err(|why| why.to_string())? {
            self.observer.report(Observation::ArchiveHandled(action)).await;
            self.save_changed_settings(&current).await?;
        }
        if found?.is_some() {
            let (dir, keep) = (self.config.data_dir.clone(), request.timeline);
            let removed = tokio::task::spawn_blocking(move || remove_unused_histories(&dir, keep)).await;
            removed.map_err(|why| why.to_string())?.map_err(|why| why.to_string())?;
        }
        Ok(())
    }

    /// Returns a timeline in the archive that PostgreSQL would mistake for the cluster's: the timeline after the primary's, or
    /// a different timeline with the primary's number. A primary without `restore_command` does not avoid the numbers that are
    /// in the archive.
    async fn stray_timeline(
        &self,
        command: &str,
        timeline: Timeline,
        history: &[(Timeline, Lsn)],
    ) -> Result<Option<Timeline>, String> {
        let (dir, next) = (&self.config.data_dir, Timeline(timeline.0.saturating_add(1)));
        if timeline.0 > 1
            && archived_history(dir, command, timeline).await?.is_some_and(|other| other != history)
        {
            return Ok(Some(timeline));
        }
        Ok(archived_history(dir, command, next).await?.map(|_| next))
    }

    async fn upstream_settings(&self) -> Result<UpstreamSettings, String> {
        let settings = self.session.lock().await.read_upstream_settings(self.until(QUERY_TIMEOUT)).await;
        settings.map_err(|why| why.to_string())
    }

    /// Saves the settings once the reload has taken effect, so that a freeze need not write them.
    async fn save_changed_settings(&self, before: &UpstreamSettings) -> Result<(), String> {
        self.forget_upstream();
        let mut wait = Wait::until(self.until(QUERY_TIMEOUT), POLL_INTERVAL);
        loop {
            let settings = self.upstream_settings().await?;
            if settings.restore_command != before.restore_command {
                return self.save_upstream(&settings).await;
            }
            if let Err(Expired) = wait.pause_async().await {
                // The earlier settings are forgotten, so the next freeze reads and saves them itself.
                return Ok(());
            }
        }
    }
}
