//! R7: orders a restartpoint once a standby has replayed a copy of a database's files. Until then, its recovery after a crash would
//! repeat the copy from files that have changed or are gone. The primary protects itself with a checkpoint in the same way.
//!
//! The task reads WAL only after the directories of the databases have changed, and does nothing while the replay stands still.

use super::runner::{Context, Task, deadline};
use anyhow::Context as _;
use pgfo_events::{Answer, Lsn};
use pgfo_postgres::rejoin::{database_changes, replayed_copy};
use pgfo_postgres::{ServerSlots, checkpoint};
use pgfo_system::control_file::ControlFile;
use pgfo_system::finding::{Check, Finding};
use slog::info;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub(crate) struct Restartpoints {
    data_dir: PathBuf,
    seen: Option<Seen>,
    /// The position that the next restartpoint has to pass.
    copy: Option<Lsn>,
}

/// Each copy before `replayed` is known.
struct Seen {
    postmaster_started: i64,
    replayed: Lsn,
    changes: Vec<SystemTime>,
}

impl Restartpoints {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), seen: None, copy: None }
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let data = self.data_dir.clone();
        let read = tokio::task::spawn_blocking(move || read(&data)).await?;
        read.with_context(|| format!("could not read {}", self.data_dir.display()))
    }

    /// Forgets the copy if the last restartpoint has passed it, and returns whether none remains.
    async fn is_protected(&mut self) -> anyhow::Result<bool> {
        if let Some(copy) = self.copy {
            self.copy = (self.read(ControlFile::read).await?.redo() <= copy).then_some(copy);
        }
        Ok(self.copy.is_none())
    }
}

impl Task for Restartpoints {
    const NAME: &'static str = "restartpoints";
    /// A restartpoint has its own limit, which depends on its progress.
    const HANGS_AFTER: Duration = Duration::from_secs(3_600);

    fn interval(&self) -> Duration {
        Duration::from_millis(if self.copy.is_some() { 200 } else { 1_000 })
    }

    fn failed(why: &str) -> Finding {
        let what =
            format!("a crash of this standby could damage a database that was just copied or moved: {why}");
        Finding::new(
            Check::Restartpoint,
            what,
            "run CHECKPOINT on this standby, and grant pg_checkpoint to pgfo's role",
        )
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let (me, answer) = (context.view.borrow().me(), context.view.borrow().answer().copied());
        let Some(Answer { postmaster_started, in_recovery, replayed, .. }) = answer else {
            return Ok(Vec::new());
        };
        if self.seen.take_if(|seen| seen.postmaster_started != postmaster_started).is_some() {
            self.copy = None;
        }
        // A promotion gets one last round, because the checkpoint after it is spread.
        let replayed = replayed.filter(|_| in_recovery);
        if self.seen.as_ref().map(|seen| seen.replayed) == replayed {
            return Ok(Vec::new());
        }
        let changes = self.read(database_changes).await?;
        if self.seen.as_ref().is_none_or(|seen| seen.changes != changes) {
            // The probe may be older than the change.
            let now = ServerSlots::of(&*context.link(me).await?, deadline()).await?.end;
            let from = self.seen.as_ref().map_or(Lsn(0), |seen| seen.replayed);
            self.copy = self.copy.max(self.read(move |data| replayed_copy(data, from, now)).await?);
        }
        // PostgreSQL skips the restartpoint unless it has replayed a new checkpoint, so a later round may have to repeat it.
        if !self.is_protected().await? {
            let local = context.local()?;
            checkpoint(&local, &self.data_dir, |_| {}).await.context("could not make a restartpoint")?;
            if self.is_protected().await? {
                info!(context.logger, "made a restartpoint, because a database was copied or moved");
            }
        }
        self.seen = replayed.map(|replayed| Seen { postmaster_started, replayed, changes });
        Ok(Vec::new())
    }
}
