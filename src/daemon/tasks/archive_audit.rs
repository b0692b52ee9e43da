//! Schedules the primary's verification of the WAL archive (A1): each new segment once, and the history files regularly.

use super::archive_watch::{
    ArchiveWatch, GRACE, Situation, VERIFIED_FOR, newest_backup, progress, rows, situation,
};
use super::runner::Context;
use pgfo_core::MemberView;
use pgfo_events::{Lsn, Timeline};
use pgfo_postgres::{ArchiveGap, Found, history_name, local_history};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use tokio::time::Instant;

/// The newest archived segment, and the last one whose archiving was interrupted, which may have left a part of it.
const SAMPLES: &str = "SELECT DISTINCT name FROM pg_stat_archiver, unnest(ARRAY[left(last_archived_wal, 24), last_failed_wal]) name \
    WHERE name ~ '^[0-9A-F]{24}$' AND left(name, 8) = left(pg_walfile_name(pg_current_wal_lsn()), 8)";
const IS_CLEANED: &str = "SELECT 1 WHERE current_setting('archive_cleanup_command') <> ''";

#[derive(Default)]
pub(super) struct Audit {
    /// When the history files were last verified.
    histories: Option<(Situation, Instant)>,
    /// How often they have been verified.
    rounds: u32,
    /// How far PostgreSQL had archived at that instant. Those segments are read back after [`GRACE`].
    archived: Option<(Lsn, Instant)>,
    is_unreadable: bool,
    /// The timeline after the primary's, if the archive has it and a passive location may have opened it.
    later: Option<Timeline>,
}

impl Audit {
    /// Verifies what is due, and returns the stored gap after a verification.
    pub(super) async fn advance(
        &mut self,
        watch: &ArchiveWatch,
        context: &Context,
        view: &MemberView,
        segment_bytes: u64,
    ) -> anyhow::Result<Option<ArchiveGap>> {
        let are_histories_due =
            self.histories.is_none_or(|(of, at)| of != situation(view) || at.elapsed() >= VERIFIED_FOR);
        let visible = self.archived.filter(|(_, at)| at.elapsed() >= GRACE).map(|(before, _)| before);
        if !are_histories_due && visible.is_none() {
            return Ok(None);
        }
        if !context.config.borrow().failover.verify_archive {
            *self = Self { histories: Some((situation(view), Instant::now())), ..Self::default() };
            // The segments of this period may have expired when the verification is switched on again.
            return watch.save(ArchiveGap { verified_before: None, ..watch.load().await? }).await.map(Some);
        }
        let archive = watch.settings(context, view).await?.1;
        self.is_unreadable = !archive.is_readable();
        if self.is_unreadable {
            (self.histories, self.archived) = (Some((situation(view), Instant::now())), None);
            return Ok(None);
        }
        let next = Timeline(archive.timeline.0.saturating_add(1));
        // A restore follows a timeline as soon as it finds the history file (`findNewestTimeLine`).
        let has_later = view.settings.ids().any(|member| view.is_passive(member))
            && archive.look_up(&history_name(next)).await.map_err(anyhow::Error::msg)? == Found::Intact;
        self.later = has_later.then_some(next);
        let link = context.connect(view.me()).await?;
        let archived = progress(&link, segment_bytes).await?.map(|before| (before, Instant::now()));
        let (samples, is_cleaned) =
            (rows(&link, SAMPLES).await?.concat(), !rows(&link, IS_CLEANED).await?.is_empty());
        let backup = newest_backup(&link).await?;
        drop(link);
        let mut gap = watch.load().await?;
        gap.verified_before = gap.verified_before.or(archived.map(|(before, _)| before));
        gap.skip_before_backup(&backup, segment_bytes);
        if view.announced().is_some_and(|winner| winner.replaces_history()) {
            // A restored backup brings the position of its own time, and the WAL since then may have expired.
            let (dir, timeline) = (archive.data_dir.clone(), archive.timeline);
            let forks =
                blocking(move || anyhow::Ok(local_history(&dir, timeline))).await?.unwrap_or_default();
            gap.verified_before = gap.verified_before.max(forks.last().map(|(_, begin)| *begin));
        }
        if are_histories_due {
            gap.audit(&archive, samples, self.rounds).await.map_err(anyhow::Error::msg)?;
            self.rounds = self.rounds.wrapping_add(1);
        }
        if let Some(until) = visible {
            gap.read_back(&archive, until, segment_bytes, is_cleaned).await.map_err(anyhow::Error::msg)?;
        }
        let gap = watch.save(gap).await?;
        if are_histories_due {
            self.histories = Some((situation(view), Instant::now()));
        }
        if visible.is_some() || self.archived.is_none() {
            self.archived = archived;
        }
        Ok(Some(gap))
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        if let Some(Timeline(later)) = self.later.filter(|_| !self.is_unreadable) {
            let what = format!(
                "the WAL archive has timeline {later}, for example from a drill, so a restore would follow it and lack the primary's commits"
            );
            // Nothing here proves which cluster has written that timeline.
            let remedy = "if another location has taken over, settle that with `pgfo location`, which names its timeline; if this cluster is a \
                 copy, the timeline is the original's: remove restore_command and archive_command here";
            return Some(Finding::new(Check::ArchiveGap, what, remedy));
        }
        let what = "pgfo cannot read the WAL archive, and so does not know whether a restore would reach the present";
        let remedy = "set restore_command on every data member, and reload PostgreSQL";
        self.is_unreadable.then(|| Finding::new(Check::ArchiveGap, what, remedy).hint_if(true))
    }
}
