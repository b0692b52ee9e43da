//! What the operator keeps in order while PostgreSQL runs, so that a failover finds it so: an open session, the saved
//! upstream, no leftover recovery target or replication slot. It must never change what a recovery under way depends on.

use super::complaint::Complaint;
use super::operations::{LOOK_TIMEOUT, Tools};
use crate::postgres::{OperationError, Outcome, Session, UpstreamSettings};
use slog::warn;
use std::time::Duration;
use tokio::time::Instant;

/// How often the settings are looked at: they change with the configuration, or a restore.
const TIDY_INTERVAL: Duration = Duration::from_secs(60);

impl Tools {
    /// Keeps one connection to the local PostgreSQL open and warm, and what a freeze would have to save
    /// first saved: a failover has no time for either.
    pub(super) async fn keep_session_open(&self) {
        let stuck = Complaint::new(self.logger.clone());
        loop {
            let mut session = self.session.lock().await;
            let opened = session.ensure_open(self.until(LOOK_TIMEOUT)).await;
            // Failing is normal while PostgreSQL is down; the probes tell.
            if opened.is_err() {
                drop(session);
                tokio::time::sleep(LOOK_TIMEOUT).await;
                continue;
            }
            let settings = session.read_upstream_settings(self.until(LOOK_TIMEOUT)).await;
            drop(session);
            if let Ok(settings) = settings
                && let Err(why) = self.save_upstream(&settings).await
            {
                warn!(self.logger, "a freeze will have to save the upstream settings itself"; "why" => why);
            }
            self.tidy_until_it_ends(&stuck).await;
        }
    }

    async fn tidy_until_it_ends(&self, stuck: &Complaint) {
        loop {
            let mut session = self.session.lock().await;
            self.clear_targets(&mut session, false).await;
            match self.obstacle(&mut session, self.until(LOOK_TIMEOUT)).await {
                Ok(Some(why)) => stuck.say("this standby can't be promoted", &why),
                Ok(None) => stuck.clear(),
                // The next round tells.
                Err(_) => {}
            }
            self.open_archive(&mut session).await;
            let ended = session.ended();
            drop(session);
            self.drop_left_slots().await;
            if tokio::time::timeout(TIDY_INTERVAL, ended).await.is_ok() {
                return;
            }
        }
    }

    /// Puts back the `restore_command` of a primary whose promotion did not get as far as that. `archive_access.rs` looks after a
    /// standby's.
    async fn open_archive(&self, session: &mut Session) {
        let settings = session.read_upstream_settings(self.until(LOOK_TIMEOUT)).await.ok();
        let Some(mut settings) = settings.filter(UpstreamSettings::archive_is_shut) else { return };
        let leads = matches!(session.ask(self.until(LOOK_TIMEOUT)).await, Ok(seen) if !seen.in_recovery);
        if !leads {
            return;
        }
        settings.keep_where_untied(&self.upstream.borrow().clone().unwrap_or_default());
        match session.restore_recovery_settings(&settings, self.until(LOOK_TIMEOUT)).await {
            Ok(()) => self.forget_upstream(),
            Err(why) => warn!(self.logger, "restore_command was not put back"; "why" => %why),
        }
    }

    /// Returns why PostgreSQL itself would not survive a promotion with all that it has, if anything speaks against one.
    pub(super) async fn obstacle(&self, session: &mut Session, deadline: Instant) -> Outcome<Option<String>> {
        let found = session.obstacle(&self.config.bin_dir, deadline).await;
        found.map(|obstacle| obstacle.map(|obstacle| obstacle.to_string()))
    }

    /// Takes the recovery targets that an old restore left out of the configuration, and says which; of a standby only if it
    /// `follows` a primary from now on.
    pub(super) async fn clear_targets(&self, session: &mut Session, follows: bool) {
        match session.clear_recovery_targets(follows, self.until(LOOK_TIMEOUT)).await {
            Ok(cleared) if cleared.is_empty() => self.unseen_targets.clear(),
            Ok(cleared) => {
                warn!(self.logger, "took the recovery target of an old restore out of the configuration: the next start \
                    as a standby would have stopped replaying there"; "what" => cleared.join(", "));
            }
            Err(OperationError::Failed(why)) => {
                let what =
                    "can't take out recovery targets of an old restore; docs/privileges.md has the grants";
                self.unseen_targets.say(what, &why);
            }
            // The next round tells.
            Err(OperationError::Unknown(_)) => {}
        }
    }
}
