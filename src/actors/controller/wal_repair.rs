//! Finds damaged WAL on the local standby, and overwrites it with verified WAL from another member (E18). Streaming cannot do
//! that, because PostgreSQL stops each WAL receiver as soon as it has read the damaged record again.

use super::operations::Tools;
use super::wal_source::StoredWal;
use pgfo_events::{Lsn, MemberId, SystemId, Timeline};
use pgfo_postgres::{
    Continuation, Joint, LocalWal, OperationError, Outcome, ReplayState, Session, WalDamage, WalImport,
    newer_timeline_in_wal,
};
use slog::warn;
use std::io;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

const SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// Returns whether the positions alone show that no WAL is left. The first WAL receiver after a restart reports the start of a
/// segment before it has received anything.
pub(super) fn has_replayed_all(replayed: Lsn, received: Option<Lsn>) -> bool {
    received == Some(replayed) && !replayed.0.is_multiple_of(SEGMENT_BYTES_MIN)
}

/// Reads from a disk that may hang.
async fn on_disk<T: Send + 'static>(
    deadline: Instant,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Outcome<T> {
    let read = timeout_at(deadline, spawn_blocking(read)).await;
    let read = read.map_err(|_| OperationError::Unknown("pg_wal could not be read in time".to_owned()))?;
    read.map_err(io::Error::from)
        .flatten()
        .map_err(|why| OperationError::Failed(format!("could not read pg_wal: {why}")))
}

impl Tools {
    pub(super) async fn read_wal<T: Send + 'static>(
        &self,
        system_id: SystemId,
        known: Timeline,
        deadline: Instant,
        read: impl FnOnce(LocalWal) -> io::Result<T> + Send + 'static,
    ) -> Outcome<T> {
        let dir = self.config.data_dir.clone();
        let open =
            move || LocalWal::open(&dir, system_id, newer_timeline_in_wal(&dir, known)?.unwrap_or(known));
        on_disk(deadline, move || read(open()?)).await
    }

    pub(super) async fn read_own_wal<T: Send + 'static>(
        &self,
        session: &mut Session,
        state: &ReplayState,
        deadline: Instant,
        read: impl FnOnce(LocalWal) -> io::Result<T> + Send + 'static,
    ) -> Outcome<T> {
        self.read_wal(session.system_id(deadline).await?, state.timeline, deadline, read).await
    }

    /// Proves that a member's WAL before `until` continues the local WAL at `at`.
    pub(super) async fn prove_continuation(
        &self,
        (wal, at): (LocalWal, Lsn),
        (from, source): (MemberId, &StoredWal),
        until: Lsn,
        deadline: Instant,
    ) -> Outcome<Continuation> {
        let joint = on_disk(deadline, move || Joint::find(wal, at)).await?;
        let (window, layout, mut theirs) = (joint.window(), source.layout.clone(), Vec::new());
        if (source.begin..until).contains(&window.start) {
            let read = (self.fetcher.read)(from, source.end.lineage, window.start, window.end);
            let read = timeout_at(deadline, read).await;
            let read =
                read.map_err(|_| OperationError::Unknown("the source sent no WAL in time".to_owned()))?;
            theirs = read.map_err(|why| OperationError::Failed(format!("could not fetch WAL: {why}")))?;
        }
        let proof = on_disk(deadline, move || Ok(joint.prove(&layout, &theirs))).await?;
        proof.map_err(|why| OperationError::Failed(format!("could not use the WAL: {why}")))
    }

    /// Returns the damage at which replay has stopped, or is known to stop.
    pub(super) async fn find_damage(
        &self,
        session: &mut Session,
        deadline: Instant,
    ) -> Outcome<Option<(LocalWal, WalDamage)>> {
        let state = session.replay_state(deadline).await?;
        let known = self.damage.get().filter(|damage| damage.at >= state.replayed);
        if known.is_none()
            && (has_replayed_all(state.replayed, state.received)
                || !session.has_replay_stopped(&state, deadline).await?)
        {
            return Ok(None);
        }
        let find = move |wal: LocalWal| {
            let damage = if known.is_some() { known } else { wal.damage(state.replayed, state.received)? };
            Ok(damage.map(|damage| (wal, damage)))
        };
        self.read_own_wal(session, &state, deadline, find).await
    }

    /// Repairs a standby that is to follow the primary, from any member. Returns the damage that it had.
    pub(super) async fn repair_from_any(
        &self,
        session: &mut Session,
        deadline: Instant,
    ) -> Option<WalDamage> {
        let found = self.find_damage(session, deadline).await;
        self.damage.set(None);
        let (wal, found) =
            found.inspect_err(|why| self.wal_trouble.say("could not check for damaged WAL", why)).ok()??;
        let (mut damage, mut reasons) = (found, Vec::new());
        for from in (self.fetcher.sources)() {
            let repaired = async {
                let source = self.describe_source(from).await?;
                self.repair(&wal, &mut damage, (from, &source), source.end.lsn, deadline).await?;
                Outcome::Ok(damage.at >= damage.end)
            };
            match repaired.await {
                Ok(true) => {
                    self.wal_trouble.clear();
                    return Some(found);
                }
                Ok(false) => reasons.push(format!("the source has no WAL after {}", damage.at)),
                Err(why) => reasons.push(why.to_string()),
            }
        }
        self.wal_trouble.say("could not repair damaged WAL from any member", &reasons.join("; "));
        Some(found)
    }

    /// Overwrites the damaged records before `until` that the source's history shares, and advances `damage` past them. Little
    /// else is fetched, so the source may be damaged where the local WAL is intact.
    pub(super) async fn repair(
        &self,
        wal: &LocalWal,
        damage: &mut WalDamage,
        (from, source): (MemberId, &StoredWal),
        until: Lsn,
        deadline: Instant,
    ) -> Outcome<()> {
        let WalDamage { at: first, end } = *damage;
        let until = until.min(end).min(Lsn(wal.layout().clone().continue_from(&source.layout)));
        while damage.at < until {
            let (at, own) = (damage.at, wal.clone());
            let proof = self.prove_continuation((wal.clone(), at), (from, source), until, deadline).await?;
            let mut import = WalImport::in_place(proof, end);
            if !on_disk(deadline, move || own.has_headers_for(at)).await? {
                import.begin_with_segment(at);
            }
            let verified = self.copy((from, source), import, Lsn(at.0 + 1), until).await?;
            if verified <= at {
                return Err(OperationError::Failed(format!("the source has no intact WAL at {at}")));
            }
            self.damage.set(None);
            if at == first {
                warn!(self.logger, "replaced damaged WAL with another member's copy; check the storage of pg_wal"; "at" => %at);
            }
            let own = wal.clone();
            damage.at = on_disk(deadline, move || own.intact_until(verified, end)).await?;
        }
        Ok(())
    }
}
