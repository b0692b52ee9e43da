//! Freezes the local PostgreSQL instance, and saves the settings that the freeze clears (E2). An instance is reported as frozen
//! only if it was observed to have stopped receiving WAL.

use super::operations::Tools;
use super::saved_upstream;
use super::wal_repair::has_replayed_all;
use pgfo_events::{FreezeOutcome, Lsn, Observation, SystemId, Term};
use pgfo_postgres::{
    ConnInfo, Frozen, OperationError, Outcome, ReplayWatch, Session, StartupWait, UpstreamSettings, WalDamage,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// A startup process that stays awake for this long has read the next record, and is held up by something else.
const AWAKE_MIN: Duration = Duration::from_millis(100);
/// An election that has no winner after this time needs every member.
const NEEDED_AFTER: Duration = Duration::from_secs(3);

impl Tools {
    pub(super) async fn freeze(&self, term: Term) {
        let announced = self.announced_term();
        if term > announced && self.election_since.get().is_none_or(|(of, _)| of != announced) {
            self.election_since.set(Some((announced, Instant::now())));
        }
        let outcome = self.freeze_now().await;
        if outcome == FreezeOutcome::NothingRuns {
            self.report_wal_end(false).await;
        }
        self.observer.report(Observation::FreezeCompleted { term, outcome }).await;
    }

    fn announced_term(&self) -> Term {
        self.winner().map_or(Term(0), |winner| winner.term)
    }

    /// Returns whether an election needs this member: it is the only standby, or the others have not succeeded without it.
    fn is_needed(&self) -> bool {
        let is_only = self.config.upstreams.keys().filter(|it| **it != self.config.me).count() <= 1;
        let election = self.election_since.get().filter(|(of, _)| *of == self.announced_term());
        election.is_some_and(|(_, since)| is_only || since.elapsed() >= NEEDED_AFTER)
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
        session.keeps_rejected_lines = !self.is_needed();
        let frozen = async {
            loop {
                let frozen = session.freeze(deadline).await?;
                // The data directory may have been replaced since the last probe.
                let system_id = session.system_id(deadline).await?;
                if let Some(outcome) = self.position(&mut session, &frozen, system_id, deadline).await? {
                    return Outcome::Ok(outcome);
                }
            }
        };
        frozen.await.unwrap_or_else(|why| self.not_frozen(why.to_string()))
    }

    /// E18: determines where the WAL of a frozen standby ends, and whether replay has stopped before that. Returns `None` if the
    /// startup process was only asleep, so that the observation is outdated.
    async fn position(
        &self,
        session: &mut Session,
        frozen: &Frozen,
        system_id: SystemId,
        deadline: Instant,
    ) -> Outcome<Option<FreezeOutcome>> {
        let Frozen { receive, replay, timeline, startup_wait, .. } = *frozen;
        let ends_at = |lsn: Option<Lsn>| {
            let settled = startup_wait.has_replayed_local_wal() && replay >= lsn;
            Some(FreezeOutcome::FrozenAt { lsn, received: receive.is_some(), settled, system_id, timeline })
        };
        let Some(replayed) = replay else { return Ok(ends_at(receive)) };
        let sleeps = startup_wait == StartupWait::RetrieveRetryInterval;
        // Replay that is paused or delayed has not reached the damage that was found.
        let known = self.damage.get().filter(|damage| damage.at >= replayed && !sleeps);
        self.damage.set(known);
        if known.is_none() && has_replayed_all(replayed, receive) {
            return Ok(ends_at(replay));
        }
        let at = known.map_or(replayed, |damage| damage.at);
        // A startup process that pgfo's role cannot see may have stopped at damage, so the files decide.
        let is_replaying = !startup_wait.has_replayed_local_wal() && startup_wait != StartupWait::NotVisible;
        let read = self.read_wal(system_id, timeline, deadline, move |wal| {
            if is_replaying && known.is_none() {
                return Ok((wal.received_end(at, receive.unwrap_or(at))?, true));
            }
            let end = wal.end(at, receive)?;
            Ok((end, end == at || wal.continues_at(at)?))
        });
        let (end, is_readable) = match read.await {
            Ok(read) => read,
            Err(why @ OperationError::Unknown(_)) if receive <= replay => return Err(why),
            // All received WAL then counts, and a winner has to replay it.
            Err(why) => {
                self.wal_trouble.say("could not determine where the last complete WAL record ends", &why);
                (receive.unwrap_or(at).max(at), true)
            }
        };
        if is_readable && (!sleeps || end == replayed) {
            self.damage.set(None);
            // The known damage may have been that of data that was replaced since.
            return Ok(ends_at(Some(end)).filter(|_| known.is_none()));
        }
        if is_readable && !stays_at(session, replayed, deadline).await? {
            return Ok(None);
        }
        self.damage.set(Some(WalDamage { at, end }));
        Ok(Some(FreezeOutcome::Damaged { replayed: at, end, system_id, timeline }))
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

/// Wakes the startup process, and returns whether it rejects the record at `replayed`.
async fn stays_at(session: &mut Session, replayed: Lsn, deadline: Instant) -> Outcome<bool> {
    let (mut watch, mut slept) = (ReplayWatch::default(), Instant::now());
    loop {
        let state = session.replay_state(deadline).await?;
        if state.may_be_idle() {
            slept = Instant::now();
        }
        if state.replayed != replayed || slept.elapsed() >= AWAKE_MIN || watch.has_stalled(&state) {
            return Ok(watch.has_stalled(&state));
        }
        session.wake_replay(&state, &mut watch, deadline).await?;
    }
}
