//! What the tasks for the WAL archive share: the operator's commands, the stored gap, and the newest base backup.

use super::runner::{Context, deadline};
use anyhow::Context as _;
use pgfo_actors::Observer;
use pgfo_core::MemberView;
use pgfo_events::{ArchiveAction, Lsn, Observation, Term, Timeline};
use pgfo_postgres::rejoin::COPY_LABEL;
use pgfo_postgres::{Archive, ArchiveGap, Link};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::Findings;
use pgfo_system::restore_command::{is_pgfos, original};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Each verification fetches files, so one that succeeded is not repeated for this long.
pub(super) const VERIFIED_FOR: Duration = Duration::from_secs(600);
/// How long an archived file may be invisible. NFS may cache its absence for a minute, and Barman takes in new files once a minute.
pub(super) const GRACE: Duration = Duration::from_secs(65);

/// The position is read first: a segment that is completed in between must not count as archived.
const PROGRESS: &str = "SELECT pg_current_wal_lsn() WHERE current_setting('archive_mode') <> 'off'; \
    SELECT min(name) FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}[.]ready$'";
const SETTINGS: &str = "SELECT current_setting('archive_mode'), \
    (SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'), \
    current_setting('archive_command'), current_setting('restore_command')";

#[derive(Clone)]
pub(crate) struct ArchiveWatch {
    pub(crate) data_dir: PathBuf,
    pub(crate) log_dir: PathBuf,
    /// Triggers the readiness checks, which report the gap.
    pub(crate) recheck: Arc<Notify>,
    pub(crate) findings: Findings,
    pub(crate) observer: Observer,
}

/// How the local PostgreSQL archives. Only a restart changes this.
#[derive(Clone, Copy)]
pub(super) struct Archiving {
    pub(super) segment_bytes: u64,
    /// Whether `archive_mode` is `always`, with which a standby archives what it receives.
    pub(super) is_always: bool,
}

/// The term, and when the local PostgreSQL was started and last loaded its configuration.
pub(super) type Situation = (Term, i64, i64);

pub(super) fn situation(view: &MemberView) -> Situation {
    (view.announced_term(), view.local.last_started, view.readiness_of(view.me()).map_or(0, |it| it.loaded))
}

impl ArchiveWatch {
    /// Returns how PostgreSQL archives unless `archive_mode` is `off`, and the archive with the operator's commands.
    pub(super) async fn settings(
        &self,
        context: &Context,
        view: &MemberView,
    ) -> anyhow::Result<(Option<Archiving>, Archive)> {
        let row = rows(&context.connect(view.me()).await?, SETTINGS).await?.concat();
        let [mode, segment_bytes, archive_command, restore] =
            <[String; 4]>::try_from(row).ok().context("PostgreSQL returned no settings")?;
        let archive = Archive {
            data_dir: self.data_dir.clone(),
            archive_command,
            restore_command: if is_pgfos(&restore) {
                original(&restore).unwrap_or_default()
            } else {
                restore
            },
            system_id: view.answer().context("PostgreSQL does not respond")?.system_id,
            timeline: view.announced().map_or(Timeline(1), |winner| winner.lineage.timeline),
        };
        let archiving = Archiving { segment_bytes: segment_bytes.parse()?, is_always: mode == "always" };
        Ok(((mode != "off").then_some(archiving), archive))
    }

    pub(super) async fn record(&self, action: ArchiveAction) {
        self.observer.report(Observation::ArchiveHandled(action)).await;
    }

    pub(super) async fn load(&self) -> anyhow::Result<ArchiveGap> {
        let (dir, file) = (self.data_dir.clone(), self.data_dir.join(ArchiveGap::FILE));
        let loaded = blocking(move || ArchiveGap::load(&dir)).await;
        loaded.with_context(|| {
            format!(
                "could not read {} (if it is damaged, delete it, and take a new base backup)",
                file.display()
            )
        })
    }

    pub(super) async fn save(&self, gap: ArchiveGap) -> anyhow::Result<ArchiveGap> {
        let dir = self.data_dir.clone();
        blocking(move || gap.save(&dir))
            .await
            .with_context(|| format!("could not write {}", ArchiveGap::FILE))
    }

    pub(super) async fn note_dismissed(&self, segments: usize, by_backup: bool) {
        if segments > 0 {
            self.record(ArchiveAction::GapDismissed { segments: segments as u64, by_backup }).await;
            self.recheck.notify_one();
        }
    }
}

/// Returns whether the primary has completed a base backup that begins after `segment`.
pub(super) async fn is_covered(context: &Context, view: &MemberView, segment: &str) -> anyhow::Result<bool> {
    let primary = view.leading_peer().map(|winner| winner.primary);
    let Some(primary) = primary.or(view.is_writable().then(|| view.me())) else { return Ok(false) };
    Ok(newest_backup(&context.connect(primary).await?).await?.as_str() > segment)
}

/// Returns the first segment of the newest base backup that a primary has completed, or an empty name. PostgreSQL keeps its history file
/// in `pg_wal`. A backup of a standby leaves no such file, and the copy for a member is no backup.
pub(super) async fn newest_backup(primary: &Link) -> anyhow::Result<String> {
    let sql = format!(
        "SELECT max(left(name, 24) COLLATE \"C\") FROM pg_ls_archive_statusdir() \
         WHERE CASE WHEN name ~ '^[0-9A-F]{{24}}[.][0-9A-F]{{8}}[.]backup[.]done$' \
         THEN position(E'\\nLABEL: {COPY_LABEL}\\n'::bytea IN pg_read_binary_file('pg_wal/' || left(name, 40), 0, 8192, true)) = 0 END"
    );
    Ok(rows(primary, &sql).await?.concat().concat())
}

/// Returns the position before which a primary has archived all WAL, unless it does not archive.
pub(super) async fn progress(primary: &Link, segment_bytes: u64) -> anyhow::Result<Option<Lsn>> {
    let rows = rows(primary, PROGRESS).await?.concat();
    let written = rows.first().and_then(|it| it.parse().ok());
    let ready = rows.get(1).map(String::as_str).filter(|name| !name.is_empty());
    Ok(written.map(|written| ArchiveGap::progress(written, ready, segment_bytes)))
}

/// Runs statements; NULL becomes the empty string.
pub(super) async fn rows(link: &Link, sql: &str) -> anyhow::Result<Vec<Vec<String>>> {
    let rows = link.rows(sql, deadline()).await?;
    Ok(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
}
