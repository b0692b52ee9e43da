//! Ends the report of an incomplete WAL archive (A1), when a newer base backup covers the missing segments or the operator acknowledges
//! them.

use super::archive_gap::{ArchiveGapWatch, rows};
use super::history::leading;
use crate::calls::Calls;
use pgfo_api::archive::AcknowledgeArchive;
use pgfo_core::MemberView;
use pgfo_events::ArchiveAction;
use pgfo_postgres::rejoin::COPY_LABEL;
use pgfo_system::control::ControlError;
use std::rc::Rc;

impl ArchiveGapWatch {
    /// Registers the handler of [`AcknowledgeArchive`].
    pub(crate) fn serve(self: &Rc<Self>, calls: &Calls) {
        let this = Rc::clone(self);
        calls.serve(move |_, AcknowledgeArchive { dry_run }| {
            let this = Rc::clone(&this);
            async move {
                let failed =
                    |why| ControlError::new("failed", why, "check that member's disk, and try again");
                this.acknowledge(dry_run).await.map_err(failed)
            }
        });
    }

    async fn acknowledge(&self, dry_run: bool) -> Result<Vec<String>, String> {
        let before = self.load().await?;
        let mut gap = before.clone();
        let mut segments = gap.dismiss();
        segments.extend(self.unfetched().await?);
        if !dry_run {
            if gap != before {
                self.save(&gap).await?;
            }
            self.set_unfetched(None).await?;
            self.note_dismissed(segments.len(), false).await;
        }
        Ok(segments)
    }

    pub(super) async fn note_dismissed(&self, segments: usize, by_backup: bool) {
        if segments > 0 {
            self.record(ArchiveAction::GapDismissed { segments: segments as u64, by_backup }).await;
            self.recheck.notify_one();
        }
    }

    /// Returns whether the primary has completed a base backup that begins after `segment`. PostgreSQL keeps the history file of
    /// its newest backup in `pg_wal`. A backup of a standby leaves no such file, and the copy for a member is no backup.
    pub(super) async fn is_covered(&self, view: &MemberView, segment: &str) -> Result<bool, String> {
        let primary = leading(view).map(|winner| winner.primary);
        let Some(primary) = primary.or(view.is_writable().then(|| view.me())) else { return Ok(false) };
        let sql = format!(
            "SELECT max(left(name, 24) COLLATE \"C\") FROM pg_ls_archive_statusdir() \
             WHERE CASE WHEN name ~ '^[0-9A-F]{{24}}[.][0-9A-F]{{8}}[.]backup[.]done$' \
             THEN position(E'\\nLABEL: {COPY_LABEL}\\n'::bytea IN pg_read_binary_file('pg_wal/' || left(name, 40), 0, 8192, true)) = 0 END"
        );
        Ok(rows(&self.connect(primary).await?, &sql).await?.concat().concat().as_str() > segment)
    }
}
