//! Verifies on a standby that it can fetch what the primary has archived. Otherwise each host has only a part of the archive after a
//! failover.

use super::archive_watch::{ArchiveWatch, GRACE, Situation, VERIFIED_FOR, is_covered, rows, situation};
use super::history::copy_if;
use super::runner::{Context, Task};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::{Archive, ArchiveGap, Found};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use pgfo_system::os::{if_there, write_whole};
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(15);
/// The file in the log directory that names the newest segment that this member could not fetch.
const UNFETCHED: &str = "unfetched-segment";
/// A standby with `archive_cleanup_command` may have deleted the segment itself. A segment from the primary's earlier timelines may
/// have expired. After a base backup, the last archived file is the backup history file, which is named after a segment.
const LAST_ARCHIVED: &str = "SELECT left(last_archived_wal, 24) FROM pg_stat_archiver \
    WHERE last_archived_wal ~ '^[0-9A-F]{24}([.][0-9A-F]{8}[.]backup)?$' \
    AND current_setting('archive_cleanup_command') = '' AND left(last_archived_wal, 8) = left(pg_walfile_name(pg_current_wal_lsn()), 8)";

pub(crate) struct ProofTask {
    watch: ArchiveWatch,
    proven: Option<(Situation, Instant)>,
    /// The segment that could not be fetched, and since when no segment could.
    missing: Option<(String, Instant)>,
}

enum Proof {
    /// The segment was fetched, or there is nothing to verify.
    Holds,
    /// The primary has archived nothing yet.
    Pending,
    Missing(String),
}

impl Task for ProofTask {
    const NAME: &'static str = "WAL archive proof";
    const REPORTED_AFTER: Duration = GRACE;
    const HANGS_AFTER: Duration = Duration::from_secs(300);

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this member cannot verify that it can fetch WAL from the archive: {why}");
        Finding::new(Check::ArchiveSplit, what, "test restore_command on this member")
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let primary = context.view.borrow().announced().map(|it| it.lineage.timeline);
        let is_abandoned = |name: &str| primary.is_some_and(|it| ArchiveGap::is_abandoned(name, it));
        self.missing.take_if(|(name, _)| is_abandoned(name));
        if self.proven.is_none() && self.watch.unfetched().await?.is_some_and(|name| is_abandoned(&name)) {
            self.watch.set_unfetched(None).await?;
        }
        if !context.config.borrow().failover.verify_archive {
            return Ok(Vec::new());
        }
        let is_proven = |view: &MemberView| {
            self.proven.is_some_and(|(of, at)| of == situation(view) && at.elapsed() < VERIFIED_FOR)
        };
        let Some(view) = copy_if(&context.view, |view, _| !is_proven(view)) else { return Ok(Vec::new()) };
        let proof = match view.leading_peer() {
            None if view.is_writable() => Proof::Holds,
            None => Proof::Pending,
            Some(winner) => {
                // After the grace period, any newer segment shows that the operator has repaired the archive.
                let awaited = self.missing.clone().filter(|(_, since)| since.elapsed() < GRACE + INTERVAL);
                self.watch.fetch_last(context, &view, winner.primary, awaited.map(|(name, _)| name)).await?
            }
        };
        match proof {
            Proof::Holds => {
                self.missing = None;
                self.proven =
                    self.watch.is_complete(context, &view).await?.then(|| (situation(&view), Instant::now()));
            }
            Proof::Pending => {}
            Proof::Missing(name) => {
                let since = self.missing.as_ref().map_or_else(Instant::now, |(_, since)| *since);
                self.missing = Some((name.clone(), since));
                if since.elapsed() >= GRACE {
                    self.watch.set_unfetched(Some(name)).await?;
                }
            }
        }
        Ok(Vec::new())
    }
}

impl ArchiveWatch {
    pub(crate) fn proof_task(&self) -> ProofTask {
        ProofTask { watch: self.clone(), proven: None, missing: None }
    }

    /// Returns whether the segment that was missing earlier, if any, no longer matters. A repair alone leaves the older segments
    /// where they are.
    async fn is_complete(&self, context: &Context, view: &MemberView) -> anyhow::Result<bool> {
        let Some(name) = self.unfetched().await? else { return Ok(true) };
        if lacks(&self.settings(context, view).await?.1, &name).await? {
            if !is_covered(context, view, &name).await? {
                return Ok(false);
            }
            self.note_dismissed(1, true).await;
        }
        self.set_unfetched(None).await.map(|()| true)
    }

    /// Returns the segment that this member could not fetch, and reports it.
    pub(super) async fn unfetched(&self) -> anyhow::Result<Option<String>> {
        let file = self.log_dir.join(UNFETCHED);
        let name = blocking(move || if_there(pgfo_system::limited::read_to_string(file))).await?;
        let name = name.filter(|name| name.len() == 24 && name.bytes().all(|byte| byte.is_ascii_hexdigit()));
        self.findings.set("archive proof", name.iter().map(|name| finding(name)).collect());
        Ok(name)
    }

    pub(super) async fn set_unfetched(&self, name: Option<String>) -> anyhow::Result<()> {
        self.findings.set("archive proof", name.iter().map(|name| finding(name)).collect());
        let file = self.log_dir.join(UNFETCHED);
        blocking(move || match name {
            Some(name) => write_whole(&file, name.as_bytes(), 0o600),
            None => if_there(std::fs::remove_file(file)).map(drop),
        })
        .await
    }

    async fn fetch_last(
        &self,
        context: &Context,
        view: &MemberView,
        primary: MemberId,
        awaited: Option<String>,
    ) -> anyhow::Result<Proof> {
        let (archiving, archive) = self.settings(context, view).await?;
        if archiving.is_none_or(|it| it.is_always) {
            return Ok(Proof::Holds);
        }
        let name = match awaited {
            Some(name) => name,
            None => rows(&context.connect(primary).await?, LAST_ARCHIVED).await?.concat().concat(),
        };
        if name.is_empty() {
            return Ok(Proof::Pending);
        }
        Ok(if lacks(&archive, &name).await? { Proof::Missing(name) } else { Proof::Holds })
    }
}

async fn lacks(archive: &Archive, name: &str) -> anyhow::Result<bool> {
    Ok(matches!(archive.look_up(name).await.map_err(anyhow::Error::msg)?, Found::Absent | Found::Damaged))
}

fn finding(name: &str) -> Finding {
    let what = format!(
        "this member cannot fetch the WAL segment {name}, which the primary has archived, so after a failover each host may \
         have only a part of the archive"
    );
    let remedy = "let all data members use one archive, and test restore_command on this member; then take a new base \
         backup, or run `pgfo acknowledge --archive`";
    Finding::new(Check::ArchiveSplit, what, remedy)
}
