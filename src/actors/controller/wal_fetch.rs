//! Fetches the WAL that a candidate lacks, and has it replayed (E7, Q9). The WAL comes from the source's daemon, so it is verified
//! before it is written, the source's PostgreSQL need not be reachable, and the candidate stays frozen. Each step has
//! its own timeout, which progress renews, so a fetch of any size completes.

use super::operations::{QUERY_TIMEOUT, Tools};
use super::slots::Slot;
use super::wal_reader::WalReader;
use super::wal_source::StoredWal;
use super::written_wal::Written;
use pgfo_events::{FollowOutcome, FreezeOutcome, Lsn, MemberId, Observation, Term};
use pgfo_postgres::{Connector, ImportStart, OperationError, Outcome, WalImport};
use slog::info;
use std::io;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

/// More WAL than this is streamed if possible, because streamed WAL counts before it has been replayed.
const STREAMED_BYTES_MIN: u64 = 16 << 20;
/// A stream that delivers nothing for this long is given up in favor of the source's daemon.
const STREAM_STALL_MAX: Duration = Duration::from_secs(2);
const STREAMS: &str = "streaming the missing WAL, because the source's daemon did not deliver it";

fn failed(why: impl std::fmt::Display) -> OperationError {
    OperationError::Failed(format!("could not fetch WAL: {why}"))
}

impl Tools {
    pub(super) async fn catch_up(&self, term: Term, from: MemberId, until: Lsn) {
        let mut slot = Slot::Kept;
        let mut outcome = match self.fetch(from, until, &mut slot).await {
            Ok(outcome) => outcome,
            Err(OperationError::Failed(why)) => FollowOutcome::Failed { why },
            Err(OperationError::Unknown(why)) => FollowOutcome::Unknown { why },
        };
        if let FreezeOutcome::NotObserved { why } = self.freeze_now().await {
            outcome = FollowOutcome::Unknown { why };
        }
        self.observer.report(Observation::CatchUpCompleted { term, outcome }).await;
        if let Slot::Made(name) = slot {
            // The next operation, such as the promotion, neither waits for this task nor aborts it.
            let tools = self.clone();
            actix::spawn(async move { tools.drop_slot_at(from, &name).await });
        }
    }

    /// Returns the deadline of a step that begins, or has made progress, now.
    pub(super) fn step_deadline(&self) -> Instant {
        self.until(self.config.follow_timeout)
    }

    async fn fetch(&self, from: MemberId, until: Lsn, slot: &mut Slot) -> Outcome<FollowOutcome> {
        // Only a witness has no conninfo.
        let has_postgres = self.config.upstreams.contains_key(&from);
        let source = match self.describe_source(from).await {
            Err(why) if has_postgres && self.damage.get().is_none() => {
                info!(self.logger, "{}", STREAMS; "why" => %why);
                return Ok(self.stream_from(from, until, slot).await);
            }
            other => other?,
        };
        // A data member describes its WAL as of its last probe.
        if !has_postgres && source.end.lsn < until {
            return Err(failed(format!("the WAL store ends before {until}")));
        }
        let mut may_stream = has_postgres && !source.is_damaged;
        loop {
            // The local WAL includes that of an import that was interrupted.
            if self.damage.get().is_none() {
                self.await_replay(None).await?;
            }
            let found = self.find_damage(&mut *self.session.lock().await, self.step_deadline()).await?;
            if let Some((wal, mut damage)) = found {
                self.repair(&wal, &mut damage, (from, &source), until, self.step_deadline()).await?;
                let state = self.session.lock().await.replay_state(self.step_deadline()).await?;
                // The next freeze counts received WAL without its replay, which may be delayed.
                if damage.at >= until && state.received >= Some(damage.at) {
                    return Ok(FollowOutcome::Streaming { timeline: state.timeline, lsn: Some(damage.at) });
                }
                self.await_replay(Some(damage.at)).await?;
            }
            let replayed = self.await_replay(None).await?.replayed;
            let is_far = until.bytes_since(replayed) > STREAMED_BYTES_MIN;
            // Imported WAL counts only when it has been replayed, but streamed WAL counts when it has been received.
            let is_delayed = self.session.lock().await.replay_delay(self.step_deadline()).await? > 0;
            if !(may_stream && (is_far || is_delayed) && self.accepts_connections(from).await) {
                match self.import((from, &source), until).await {
                    Err(why) if may_stream => info!(self.logger, "{}", STREAMS; "why" => %why),
                    other => return other,
                }
            }
            may_stream = false;
            tokio::select! {
                outcome = self.stream_from(from, until, slot) => if let FollowOutcome::Streaming { .. } = outcome {
                    return Ok(outcome);
                },
                () = self.await_stall() => {}
            }
            if let FreezeOutcome::NotObserved { why } = self.freeze_now().await {
                return Err(OperationError::Unknown(why));
            }
        }
    }

    async fn accepts_connections(&self, member: MemberId) -> bool {
        let connector =
            self.config.upstreams.get(&member).map(|(_, conninfo)| Connector::new(conninfo.clone()));
        let Some(Ok(connector)) = connector else { return false };
        connector.open(None, self.until(QUERY_TIMEOUT)).await.is_ok()
    }

    /// Returns when the standby has stopped receiving WAL, or cannot be queried.
    async fn await_stall(&self) {
        let (mut session, mut last) = (self.second_session(), None);
        loop {
            let now =
                session.replay_state(self.until(STREAM_STALL_MAX)).await.ok().map(|state| state.received);
            if last.replace(now) == Some(now) {
                return;
            }
            sleep(STREAM_STALL_MAX).await;
        }
    }

    /// Asks a member for its WAL, which must belong to the history of the announced winners (E3).
    pub(super) async fn describe_source(&self, from: MemberId) -> Outcome<StoredWal> {
        let source = (self.fetcher.describe)(from).await.map_err(failed)?;
        let (layout, lineage) = (&source.layout, source.end.lineage);
        let is_known = self.winner().is_some_and(|winner| {
            // An earlier winner may have used the same timeline ID.
            let is_twin = lineage.timeline == winner.lineage.timeline && lineage != winner.lineage;
            winner.system_id == layout.system_id && lineage.opened <= winner.lineage.opened && !is_twin
        });
        (layout.is_valid() && is_known)
            .then_some(source)
            .ok_or_else(|| failed("the source has another timeline history"))
    }

    /// Appends the source's WAL to the local WAL, and has it replayed.
    async fn import(&self, (from, source): (MemberId, &StoredWal), until: Lsn) -> Outcome<FollowOutcome> {
        let (StoredWal { layout, begin, .. }, state) = (source, self.await_replay(None).await?);
        let (replayed, timeline) = (state.replayed, state.timeline);
        if !layout.timelines.iter().any(|span| span.timeline == timeline) {
            return Err(failed(format!("the source does not continue this standby's WAL up to {until}")));
        }
        // The standby may have the first part of a record that it cannot replay yet.
        if Some(*begin) > state.received && begin.bytes_since(replayed) > layout.segment_bytes {
            return Err(failed(format!(
                "the source begins at {begin}, but this standby's WAL ends at {replayed}"
            )));
        }
        let archives = self.session.lock().await.archives_always(self.step_deadline()).await?;
        // If the startup process is not visible, received WAL may still await its replay.
        let unreplayed = state.received.filter(|_| !state.wait.has_replayed_local_wal());
        let start = ImportStart { end: unreplayed.unwrap_or(replayed), timeline, archives };
        let wal = self.read_wal(layout.system_id, timeline, self.step_deadline(), Ok).await?;
        let proof =
            self.prove_continuation((wal, replayed), (from, source), until, self.step_deadline()).await?;
        let mut import = WalImport::new(proof, start, until);
        if import.needs() < *begin {
            import.begin_with_segment(*begin);
        }
        let timeline = import.timeline();
        let verified = self.replay_during(self.copy((from, source), import, until, until)).await?;
        let lsn = self.await_replay(Some(verified.min(until))).await?.replayed;
        if lsn < until {
            // Streaming would only copy the damage.
            return Ok(FollowOutcome::Failed { why: format!("the source has no intact WAL at {verified}") });
        }
        Ok(FollowOutcome::Streaming { timeline, lsn: Some(lsn) })
    }

    /// Copies WAL before `until`, and returns the end of the verified records. It stops when that end has reached `enough`, or at
    /// an invalid record.
    pub(super) async fn copy(
        &self,
        (from, source): (MemberId, &StoredWal),
        mut import: WalImport,
        enough: Lsn,
        until: Lsn,
    ) -> Outcome<Lsn> {
        let lineage = source.end.lineage;
        // A repair must not rely on what was written before.
        let earlier = self.fetched.take().filter(|_| enough == until);
        let written = Written::resume(earlier.as_ref().map(|it| it.0), lineage, import.needs());
        if let Some((_, progress)) = earlier.filter(|it| it.0 == written) {
            import.resume(progress);
        }
        let (mut reader, mut is_valid) =
            (WalReader::new(&self.fetcher, (from, source), import.needs()..until), true);
        while is_valid && import.needs() < until && (enough == until || import.verified() < enough) {
            let at = import.needs();
            self.fetched.set(import.progress().map(|progress| (Written { until: at, ..written }, progress)));
            // The parts that arrive during one flush share the next one.
            let bytes = reader.next().await.map_err(failed)?;
            let reads_ahead = Lsn(at.0 + bytes.len() as u64) < enough;
            let writing = spawn_blocking(move || import.append(&bytes).map(|is_valid| (import, is_valid)));
            let appended = tokio::select! {
                appended = timeout(self.config.follow_timeout, writing) => appended,
                never = reader.read_ahead(), if reads_ahead => match never {},
            };
            let appended = appended
                .map_err(|_| OperationError::Unknown("pg_wal could not be written in time".to_owned()))?;
            let unwritten = |why| OperationError::Failed(format!("could not write to pg_wal: {why}"));
            (import, is_valid) = appended.map_err(io::Error::from).flatten().map_err(unwritten)?;
        }
        // If replay rejects this WAL, the next attempt fetches all of it again.
        self.fetched.set(None);
        Ok(import.verified())
    }
}
