//! Verifies on a standby that it can fetch what the primary has archived. Otherwise each host has only a part of the archive after a
//! failover.

use super::archive_gap::{ArchiveGapWatch, rows};
use super::history::{copy_if, leading};
use pgfo_actors::sleep_about;
use pgfo_core::MemberView;
use pgfo_events::{MemberId, Term};
use pgfo_system::finding::{Check, Finding, Findings};
use slog::info;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(15);
/// Each proof fetches a segment, so one that succeeded is not repeated for this long.
const VALID_FOR: Duration = Duration::from_secs(600);
/// NFS may cache the absence of a file for a minute, and Barman takes in new files once a minute.
const GRACE: Duration = Duration::from_secs(65);
/// A standby with `archive_cleanup_command` may have deleted the segment itself.
const LAST_ARCHIVED: &str = "SELECT last_archived_wal FROM pg_stat_archiver WHERE last_archived_wal ~ '^[0-9A-F]{24}$' \
    AND current_setting('archive_cleanup_command') = ''";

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
    pub(crate) async fn prove(&self, findings: Findings) {
        let mut proven: Option<(Situation, Instant)> = None;
        let (mut missing, mut failure): (Option<(String, Instant)>, _) = (None, None);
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
            match proof {
                Ok(Proof::Holds) => (proven, missing) = (Some((situation, Instant::now())), None),
                Ok(Proof::Pending) => {}
                Ok(Proof::Missing(name)) => {
                    missing = Some((name, missing.map_or_else(Instant::now, |(_, since)| since)))
                }
                Err(why) if failure.as_ref() == Some(&why) => {}
                Err(why) => {
                    info!(self.logger, "could not verify the WAL archive"; "why" => &*failure.insert(why))
                }
            }
            let lasting = missing.as_ref().filter(|(_, since)| since.elapsed() >= GRACE);
            findings.set("archive proof", lasting.map(|(name, _)| finding(name)).into_iter().collect());
        }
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
    let remedy = "let all data members use one archive, and test restore_command on this member; then take a new base backup";
    Finding::new(Check::ArchiveSplit, what, remedy)
}
