//! Puts the store on a winner's history, or empties it. WAL that no data member is known to have is set aside first, unless it
//! provably contains no acknowledged commit (Q9).

use super::{Failure, StoreTask};
use pgfo_api::upgrade::Upgraded;
use pgfo_core::{Ancestry, Doubt, MemberView, StoredHistory};
use pgfo_events::{Announcement, Lsn, Verdict};
use pgfo_postgres::format::control_data::CHECKPOINT_BYTES_MAX;
use pgfo_postgres::{Removal, WalFiles, WalLayout};
use pgfo_system::wait::{Expired, Wait};
use slog::warn;
use std::time::Duration;

/// How long the announcement and the synchronous state of one term may take to both arrive.
const ARRIVAL_MAX: Duration = Duration::from_secs(3);
/// The view does not notify its readers.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl StoreTask {
    /// Switches to the history of a winner whose WAL ends at `flushed`.
    pub(super) async fn follow(
        &mut self,
        winner: &Announcement,
        layout: &WalLayout,
        flushed: Lsn,
    ) -> Result<(), Failure> {
        let is_replaced = self.layout.as_ref().is_some_and(|stored| {
            Ancestry { winner, history: &self.parts.view.borrow().winners.history }
                .replaces(history_of(stored))
        });
        let stored = self.layout.as_ref().filter(|_| !is_replaced);
        let shared = Lsn(stored.map_or(0, |stored| layout.clone().continue_from(stored)));
        if self.layout.is_some() {
            self.needs.forget_after(shared);
        }
        self.needs.update(&self.parts.view.borrow(), winner, layout);
        // A full disk may have room for the following changes only afterwards.
        if self.failure.is_some() && shared < Lsn(u64::MAX) {
            let needed = self.needs.all_have().unwrap_or_default().min(shared);
            self.change(move |files| Removal::prove(files, needed)?.prune()).await?;
        }
        let upgraded = self.layout.as_ref().zip(self.parts.files.upgraded.get());
        let upgraded = upgraded.and_then(|(stored, it)| upgraded_until(winner, stored, it));
        let until = self.secure_after(upgraded.unwrap_or(shared), winner).await?;
        let layout = layout.clone();
        let follow = move |files: &mut WalFiles| {
            if is_replaced {
                Removal::prove(files, until)?.discard()?;
            }
            Removal::prove(files, until)?.follow(layout)?;
            files.bytes_after(flushed)
        };
        if self.change(follow).await? > 0 {
            self.set_aside(Lsn(0), &format!("the primary's WAL ends at {flushed}, before the store's"))
                .await?;
        }
        Ok(())
    }

    /// Empties the store, because the cluster no longer uses it.
    pub(super) async fn discard(&mut self) -> Result<(), Failure> {
        if self.range.is_some() {
            let is_current = |view: &MemberView| view.announced_term() >= view.quorum_commit.version().term;
            if let Err(Expired) = self.await_view(is_current).await {
                self.set_aside(Lsn(0), "the newest primary is not known").await?;
            }
        }
        let winner = self.parts.view.borrow().announced().copied();
        let until = match winner {
            None => self.set_aside(Lsn(0), "no primary is known").await.map(|()| Lsn(0))?,
            Some(winner) if self.layout.as_ref().and_then(WalLayout::newest) == Some(winner.lineage) => {
                let has_wal = |view: &MemberView| {
                    view.primary_status.verdict == Verdict::Reachable && !view.has_left(winner.primary)
                };
                if let Err(Expired) = self.await_view(has_wal).await {
                    self.set_aside(Lsn(0), "the primary that sent it is unreachable or was removed").await?;
                }
                Lsn(u64::MAX)
            }
            Some(winner) => {
                let forks =
                    Ancestry { winner: &winner, history: &self.parts.view.borrow().winners.history }.forks();
                let lineage = self.range.map(|(_, end)| end.lineage);
                let fork = forks.into_iter().find(|(parent, _)| Some(*parent) == lineage);
                self.secure_after(fork.map_or(Lsn(0), |(_, at)| at), &winner).await?
            }
        };
        Ok(self.change(move |files| Removal::prove(files, until)?.discard()).await?)
    }

    /// Sets aside the WAL after `shared`, which the winner lacks, if it may contain an acknowledged commit. Returns the position up
    /// to which stored WAL may be deleted.
    async fn secure_after(&mut self, shared: Lsn, winner: &Announcement) -> Result<Lsn, Failure> {
        let (bytes, written) =
            self.change(move |files| Ok((files.bytes_after(shared)?, files.term()))).await?;
        if bytes == 0 {
            return Ok(shared);
        }
        // Without the winner's synchronous state, nothing is proven.
        let (Ok(()) | Err(Expired)) =
            self.await_view(|view| view.quorum_commit.version().term >= winner.term).await;
        let stored = self.layout.as_ref().map(history_of);
        let why = match self.parts.view.borrow().doubt_about_store(winner, stored, shared, written) {
            None => return Ok(Lsn(u64::MAX)),
            Some(Doubt::HistoryReplaced) => "the primary's data has replaced the cluster's history",
            Some(Doubt::PrimaryWentBack) => "the primary has lost WAL that it had sent",
            Some(Doubt::ShortFork) => "a standby was promoted before the position with which it was elected",
            Some(Doubt::Confirmed) => {
                "this store has confirmed it to the former primary, and the election did not compare it"
            }
            Some(Doubt::Unproven) => "a later election is not known to have kept every acknowledged commit",
        };
        self.set_aside(shared, why).await.map(|()| shared)
    }

    /// Takes the WAL after `from` out of the store, and keeps it for the operator.
    pub(super) async fn set_aside(&mut self, from: Lsn, why: &str) -> Result<(), Failure> {
        let measure = move |files: &mut WalFiles| Ok((files.bytes_after(from)?, files.wal_set_aside()?));
        let bytes;
        (bytes, self.set_aside) = self.change(measure).await?;
        if bytes == 0 {
            return Ok(());
        }
        if !self.can_set_aside(bytes) {
            return Err(Failure::SetAsideLimit(bytes));
        }
        let reason = why.to_owned();
        let dir = self.change(move |files| Removal::prove(files, Lsn(0))?.set_aside(from, &reason)).await?;
        warn!(self.parts.logger, "the WAL store has set aside WAL that no data member is known to have";
            "why" => why, "directory" => %dir.display());
        self.failure.take_if(|failure| matches!(failure, Failure::SetAsideLimit(_)));
        self.set_aside = self.change(|files| files.wal_set_aside()).await?;
        Ok(())
    }

    /// All WAL that is set aside may together take `size_max`.
    pub(super) fn can_set_aside(&self, bytes: u64) -> bool {
        let earlier: u64 = self.set_aside.iter().map(|it| it.bytes).sum();
        earlier == 0 || earlier + bytes <= self.size_max()
    }

    /// Waits a short time for a message from the other members.
    async fn await_view(&self, has_arrived: impl Fn(&MemberView) -> bool) -> Result<(), Expired> {
        let wait = Wait::within(ARRIVAL_MAX, POLL_INTERVAL);
        wait.poll_async(async || has_arrived(&self.parts.view.borrow()).then_some(())).await
    }
}

fn history_of(stored: &WalLayout) -> StoredHistory {
    StoredHistory { system_id: stored.system_id, newest: stored.newest() }
}

/// U2: returns the position up to which the winner's data has the stored WAL, if it was upgraded from that WAL.
fn upgraded_until(winner: &Announcement, stored: &WalLayout, Upgraded { old, new }: Upgraded) -> Option<Lsn> {
    let timeline = stored.newest()?.timeline;
    let is_source =
        (stored.system_id.0, timeline.0, winner.system_id.0) == (old.system_id, old.timeline, new);
    is_source.then_some(Lsn(old.lsn + CHECKPOINT_BYTES_MAX))
}
