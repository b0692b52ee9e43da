//! Verifies on a standby that it can fetch what the primary has archived. Otherwise each host has only a part of the archive after a
//! failover.

use super::archive_gap::{ArchiveGapWatch, rows};
use super::history::{copy_if, in_thread, leading};
use pgfo_actors::sleep_about;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Term};
use pgfo_system::finding::{Check, Finding};
use pgfo_system::os::{if_there, write_whole};
use slog::info;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(15);
/// Each proof fetches a segment, so one that succeeded is not repeated for this long.
const VALID_FOR: Duration = Duration::from_secs(600);
/// NFS may cache the absence of a file for a minute, and Barman takes in new files once a minute.
const GRACE: Duration = Duration::from_secs(65);
/// The file in the log directory that names the newest segment that this member could not fetch.
const UNFETCHED: &str = "unfetched-segment";
/// A standby with `archive_cleanup_command` may have deleted the segment itself. A segment from the primary's earlier timelines may
/// have expired. After a base backup, the last archived file is the backup history file, which is named after a segment.
const LAST_ARCHIVED: &str = "SELECT left(last_archived_wal, 24) FROM pg_stat_archiver \
    WHERE last_archived_wal ~ '^[0-9A-F]{24}([.][0-9A-F]{8}[.]backup)?$' \
    AND current_setting('archive_cleanup_command') = '' AND left(last_archived_wal, 8) = left(pg_walfile_name(pg_current_wal_lsn()), 8)";

/// The term, and when the local PostgreSQL was started and last loaded its configuration.
type Situation = (Term, i64, i64);

enum Proof {
    /// The segment was fetched, or there is nothing to verify.
    Holds,
    /// The primary has archived nothing yet.
    Pending,
    Missing(String),
}

impl ArchiveGapWatch {
    /// Runs for as long as the daemon does.
    pub(crate) async fn prove(&self) {
        let mut proven: Option<(Situation, Instant)> = None;
        let (mut missing, mut failure): (Option<(String, Instant)>, Option<String>) = (None, None);
        if let Err(why) = self.unfetched().await {
            info!(self.logger, "could not read the last result of verifying the WAL archive"; "why" => why);
        }
        loop {
            sleep_about(INTERVAL).await;
            let Some(view) = copy_if(&self.view, |_, _| true) else { continue };
            let situation = (
                view.announced_term(),
                view.local.last_started,
                view.readiness_of(view.me()).map_or(0, |it| it.loaded),
            );
            let proof = match leading(&view) {
                _ if proven.is_some_and(|(of, at)| of == situation && at.elapsed() < VALID_FOR) => continue,
                None if view.is_writable() => Ok(Proof::Holds),
                None => continue,
                Some(winner) => {
                    // After the grace period, any newer segment shows that the operator has repaired the archive.
                    let awaited = missing.clone().filter(|(_, since)| since.elapsed() < GRACE + INTERVAL);
                    self.fetch_last(&view, winner.primary, awaited.map(|(name, _)| name)).await
                }
            };
            let noted = async {
                match proof? {
                    Proof::Holds => {
                        missing = None;
                        proven = self.is_complete(&view).await?.then(|| (situation, Instant::now()));
                    }
                    Proof::Pending => {}
                    Proof::Missing(name) => {
                        let since = missing.as_ref().map_or_else(Instant::now, |(_, since)| *since);
                        missing = Some((name.clone(), since));
                        if since.elapsed() >= GRACE {
                            self.set_unfetched(Some(name)).await?;
                        }
                    }
                }
                Ok(())
            };
            if let Err(why) = noted.await
                && failure.as_ref() != Some(&why)
            {
                info!(self.logger, "could not verify the WAL archive"; "why" => &*failure.insert(why));
            }
        }
    }

    /// Returns whether the segment that was missing earlier, if any, no longer matters. A repair alone leaves the older segments
    /// where they are.
    async fn is_complete(&self, view: &MemberView) -> Result<bool, String> {
        let Some(name) = self.unfetched().await? else { return Ok(true) };
        if self.settings(view).await?.1.lacks(&self.data_dir, &name).await? {
            if !self.is_covered(view, &name).await? {
                return Ok(false);
            }
            self.note_dismissed(1, true).await;
        }
        self.set_unfetched(None).await.map(|()| true)
    }

    /// Returns the segment that this member could not fetch, and reports it.
    pub(super) async fn unfetched(&self) -> Result<Option<String>, String> {
        let file = self.config.borrow().log.directory.join(UNFETCHED);
        let name = in_thread(move || if_there(pgfo_system::limited::read_to_string(file))).await?;
        let name = name.filter(|name| name.len() == 24 && name.bytes().all(|byte| byte.is_ascii_hexdigit()));
        self.findings.set("archive proof", name.iter().map(|name| finding(name)).collect());
        Ok(name)
    }

    pub(super) async fn set_unfetched(&self, name: Option<String>) -> Result<(), String> {
        self.findings.set("archive proof", name.iter().map(|name| finding(name)).collect());
        let file = self.config.borrow().log.directory.join(UNFETCHED);
        in_thread(move || match name {
            Some(name) => write_whole(&file, name.as_bytes(), 0o600),
            None => if_there(std::fs::remove_file(file)).map(drop),
        })
        .await
    }

    async fn fetch_last(
        &self,
        view: &MemberView,
        primary: MemberId,
        awaited: Option<String>,
    ) -> Result<Proof, String> {
        let (segment_bytes, commands) = self.settings(view).await?;
        if segment_bytes.is_none() {
            return Ok(Proof::Holds);
        }
        let name = match awaited {
            Some(name) => name,
            None => rows(&self.connect(primary).await?, LAST_ARCHIVED).await?.concat().concat(),
        };
        if name.is_empty() {
            return Ok(Proof::Pending);
        }
        Ok(if commands.lacks(&self.data_dir, &name).await? { Proof::Missing(name) } else { Proof::Holds })
    }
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
