//! Fetches the WAL that the local standby lacks from a witness's WAL store, and has it replayed (Q9). The standby stays frozen
//! meanwhile, so it receives nothing else.

use super::operations::Tools;
use super::wal_source::StoredWal;
use super::written_wal::Written;
use pgfo_events::{FollowOutcome, FreezeOutcome, Lsn, MemberId, Observation, ReplayOutcome, Term};
use pgfo_postgres::{OperationError, Outcome, WalImport};
use std::io;
use tokio::time::{Instant, timeout_at};

impl Tools {
    pub(super) async fn replay(&self, term: Term, until: Lsn) {
        let deadline = self.until(self.config.promote_timeout);
        let outcome = match self.session.lock().await.replay_import(until, deadline).await {
            Ok(_) => ReplayOutcome::Reached,
            Err(why) => ReplayOutcome::Unknown { why: why.to_string() },
        };
        self.observer.report(Observation::ReplayCompleted { term, outcome }).await;
    }

    pub(super) async fn catch_up_from_store(&self, term: Term, witness: MemberId, until: Lsn) {
        let deadline = self.until(self.config.follow_timeout);
        let fetched = timeout_at(deadline, self.fetch(witness, until, deadline)).await;
        let mut outcome = match fetched {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(OperationError::Failed(why))) => FollowOutcome::Failed { why },
            Ok(Err(OperationError::Unknown(why))) => FollowOutcome::Unknown { why },
            Err(_) => FollowOutcome::Unknown {
                why: format!("the standby did not reach {until} before the timeout"),
            },
        };
        if let FreezeOutcome::NotObserved { why } = self.freeze_now().await {
            outcome = FollowOutcome::Unknown { why };
        }
        self.observer.report(Observation::CatchUpCompleted { term, outcome }).await;
    }

    async fn fetch(&self, witness: MemberId, until: Lsn, deadline: Instant) -> Outcome<FollowOutcome> {
        let failed =
            |why: String| OperationError::Failed(format!("could not fetch WAL from the WAL store: {why}"));
        let prepared = async { self.session.lock().await.prepare_import(deadline).await };
        let (stored, start) = tokio::join!((self.fetcher.describe)(witness), prepared);
        let (StoredWal { layout, begin, end }, start) = (stored.map_err(failed)?, start?);
        // E3: the core has compared the histories for the position that the store had when it was stopped.
        let is_known = self.winner().is_some_and(|winner| {
            // An earlier winner may have used the same timeline ID.
            let is_twin = end.lineage.timeline == winner.lineage.timeline && end.lineage != winner.lineage;
            winner.system_id == layout.system_id && end.lineage.opened <= winner.lineage.opened && !is_twin
        });
        let is_ancestor = layout.timelines.iter().any(|span| span.timeline == start.timeline);
        if !layout.is_valid() || !is_known || !is_ancestor || end.lsn < until {
            return Err(failed(format!("it does not continue this standby's WAL up to {until}")));
        }
        // The standby may have the first part of a record that it cannot replay yet.
        if Some(begin) > start.received && begin.bytes_since(start.replayed) > layout.segment_bytes {
            return Err(failed(format!(
                "it begins at {begin}, but this standby's WAL ends at {}",
                start.replayed
            )));
        }
        let import = WalImport::new(&self.config.data_dir, layout, start, until);
        let written = Written::resume(self.fetched.get(), end.lineage, import.first_needed().max(begin));
        let (timeline, mut at) = (import.timeline(), written.until);
        let unwritten = |why: io::Error| OperationError::Failed(format!("could not write to pg_wal: {why}"));
        // Each part is written while the next one is fetched.
        let mut writing = tokio::task::spawn_blocking(move || Ok(import));
        while at < until {
            let bytes = (self.fetcher.read)(witness, end.lineage, at, until).await.map_err(failed)?;
            let next = Lsn(at.0 + bytes.len() as u64);
            if next == at || next > until {
                return Err(failed(format!("it sent {} bytes at {at}", bytes.len())));
            }
            let mut import: WalImport =
                writing.await.map_err(io::Error::from).flatten().map_err(unwritten)?;
            self.fetched.set(Some(Written { until: at, ..written }));
            writing = tokio::task::spawn_blocking(move || import.write(at, &bytes).map(|()| import));
            at = next;
        }
        writing.await.map_err(io::Error::from).flatten().map_err(unwritten)?;
        // If replay rejects this WAL, the next attempt fetches all of it again.
        self.fetched.set(None);
        let lsn = self.session.lock().await.replay_import(until, deadline).await?;
        Ok(FollowOutcome::Streaming { timeline, lsn: Some(lsn) })
    }
}
