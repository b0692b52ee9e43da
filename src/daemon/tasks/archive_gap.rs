//! Closes the gap that a failover leaves in the WAL archive (A1). As a standby, this member records how far the primary has
//! archived. After its promotion it archives the segments from there to the fork. None of this is part of the promotion.

use super::history::{copy_if, in_thread, leading};
use crate::settings;
use pgfo_actors::{Observer, sleep_about};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_events::{Answer, ArchiveAction, Lsn, MemberId, Observation};
use pgfo_postgres::{ArchiveCommands, ArchiveGap, Link};
use pgfo_system::finding::Findings;
use pgfo_system::restore_command::{is_pgfos, original};
use slog::{Logger, info, warn};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

const TICK: Duration = Duration::from_secs(1);
const ASK_MAX: Duration = Duration::from_secs(2);
/// The longest interval between two queries to a primary whose archiving makes no progress.
const ASK_PAUSE_MAX: Duration = Duration::from_secs(8);
/// The longest interval between two queries to an idle primary.
const ASK_IDLE: Duration = Duration::from_secs(20);
/// The longest interval between two attempts to archive.
const FILL_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a former primary with a reachable daemon to start and report what it has archived.
const FORMER_MAX: Duration = Duration::from_secs(4);

const SETTINGS: &str = "SELECT current_setting('archive_mode'), \
    (SELECT setting FROM pg_settings WHERE name = 'wal_segment_size'), \
    current_setting('archive_command'), current_setting('restore_command')";
/// The position is read first: a segment that is completed in between must not count as archived.
const PROGRESS: &str = "SELECT pg_current_wal_lsn() WHERE current_setting('archive_mode') <> 'off'; \
    SELECT min(name) FROM pg_ls_archive_statusdir() WHERE name ~ '^[0-9A-F]{24}[.]ready$'";

pub(crate) struct ArchiveGapWatch {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) data_dir: PathBuf,
    pub(crate) view: watch::Receiver<MemberView>,
    /// Triggers the readiness checks, which report the gap.
    pub(crate) recheck: Arc<Notify>,
    pub(crate) findings: Findings,
    pub(crate) observer: Observer,
    pub(crate) logger: Logger,
}

/// What is known about one run of the local postmaster.
struct Run {
    postmaster_started: i64,
    /// The segment size, if `archive_mode` is `on`. With `always`, a standby archives what it receives.
    segment_bytes: Option<u64>,
    gap: ArchiveGap,
    primary: Option<(MemberId, Link)>,
    /// Whether segments may still be marked `.ready` from this member's time as the primary.
    has_ready: bool,
    ask: Backoff,
    fill: Backoff,
    opened_at: Instant,
}

struct Backoff {
    due: Instant,
    pause: Duration,
}

impl Backoff {
    fn new() -> Self {
        Self { due: Instant::now(), pause: TICK }
    }

    /// Returns whether the next attempt is due. If so, doubles the interval before the following attempt.
    fn take_turn(&mut self, pause_max: Duration) -> bool {
        let is_due = Instant::now() >= self.due;
        if is_due {
            (self.due, self.pause) = (Instant::now() + self.pause, (2 * self.pause).min(pause_max));
        }
        is_due
    }
}

impl ArchiveGapWatch {
    /// Runs for as long as the daemon does.
    pub(crate) async fn run(&self) {
        let (mut run, mut failure) = (None::<Run>, None);
        loop {
            let may_archive = |_: &MemberView, answer: &Answer| {
                run.as_ref().is_none_or(|run| {
                    run.postmaster_started != answer.postmaster_started || run.segment_bytes.is_some()
                })
            };
            if let Some(view) = copy_if(&self.view, may_archive)
                && let Some(answer) = view.answer()
                && let Err(why) = self.tick(&view, answer, &mut run).await
                && failure.replace(why.clone()).as_ref() != Some(&why)
            {
                info!(self.logger, "could not check the state of the WAL archive"; "why" => why);
            }
            sleep_about(TICK).await;
        }
    }

    async fn tick(&self, view: &MemberView, answer: &Answer, run: &mut Option<Run>) -> Result<(), String> {
        let current = run.take().filter(|run| run.postmaster_started == answer.postmaster_started);
        let run = run.insert(match current {
            Some(current) => current,
            None => self.begin(view, answer).await?,
        });
        let Some(segment_bytes) = run.segment_bytes else { return Ok(()) };
        let own =
            view.announced().filter(|winner| winner.primary == view.me() && view.leadership.tenure.is_some());
        if let Some(winner) = own.filter(|_| !answer.in_recovery && run.gap.archived_before.is_some()) {
            let (mut gap, dir, timeline) = (run.gap.clone(), self.data_dir.clone(), winner.lineage.timeline);
            run.gap = in_thread(move || {
                gap.open(&dir, timeline, segment_bytes);
                gap.save(&dir).map(|()| gap)
            })
            .await?;
            (run.primary, run.fill, run.opened_at) = (None, Backoff::new(), Instant::now());
            if !run.gap.missing.is_empty() {
                self.record(ArchiveAction::GapFound { segments: run.gap.missing.len() as u64 }).await;
            }
        }
        if let Some(winner) = leading(view).filter(|_| answer.in_recovery) {
            let is_behind = |before: Lsn| answer.lsn().is_some_and(|at| at.0 >= before.0 + segment_bytes);
            let is_outdated = run.ask.due + ASK_IDLE < Instant::now() || !run.gap.inherited.is_empty();
            if (run.has_ready || is_outdated || run.gap.archived_before.is_none_or(is_behind))
                && run.ask.take_turn(ASK_PAUSE_MAX)
            {
                self.ask_primary(winner.primary, run, segment_bytes).await?;
            }
        }
        if !run.gap.missing.is_empty() && run.fill.take_turn(FILL_PAUSE_MAX) {
            self.fill(view, run).await?;
        }
        Ok(())
    }

    async fn begin(&self, view: &MemberView, answer: &Answer) -> Result<Run, String> {
        let (segment_bytes, _) = self.settings(view).await?;
        Ok(Run {
            postmaster_started: answer.postmaster_started,
            segment_bytes,
            gap: self.load().await?,
            primary: None,
            has_ready: true,
            ask: Backoff::new(),
            fill: Backoff::new(),
            opened_at: Instant::now(),
        })
    }

    async fn ask_primary(&self, primary: MemberId, run: &mut Run, segment_bytes: u64) -> Result<(), String> {
        let link = match run.primary.take().filter(|(to, link)| *to == primary && !link.is_closed()) {
            Some((_, link)) => link,
            None => self.connect(primary).await?,
        };
        let before = run.gap.archived_before;
        let rows = rows(&link, PROGRESS).await?;
        match rows.first().and_then(|row| row.first()?.parse().ok()) {
            Some(written) => {
                let ready = rows.get(1).and_then(|row| row.first()).filter(|name| !name.is_empty());
                run.gap.note_primary(written, ready.map(String::as_str), segment_bytes);
            }
            None => run.gap.archived_before = None,
        }
        let has_advanced = run.gap.archived_before != before;
        if has_advanced {
            run.ask = Backoff::new();
        }
        let theirs = gap_of(&link).await?;
        let inherited =
            theirs.iter().filter(|it| it.failure.is_some()).flat_map(|it| it.missing.clone()).collect();
        if has_advanced || inherited != run.gap.inherited {
            // The operator may have dismissed the gap.
            run.gap =
                ArchiveGap { archived_before: run.gap.archived_before, inherited, ..self.load().await? };
            self.save(&run.gap).await?;
        }
        if run.has_ready {
            run.has_ready = self.mark_archived(theirs).await?;
        }
        run.primary = Some((primary, link));
        Ok(())
    }

    /// Marks local segments as done if the primary has archived them. Returns whether other segments remain.
    async fn mark_archived(&self, primary: Option<ArchiveGap>) -> Result<bool, String> {
        let mark = |gap: ArchiveGap| {
            let dir = self.data_dir.clone();
            in_thread(move || gap.mark_archived(&dir))
        };
        if !mark(ArchiveGap::default()).await? {
            return Ok(false);
        }
        let Some(primary) = primary else { return Ok(true) };
        let left = mark(primary).await?;
        if !left {
            self.record(ArchiveAction::LeftoversDismissed).await;
            self.recheck.notify_one();
        }
        Ok(left)
    }

    async fn fill(&self, view: &MemberView, run: &mut Run) -> Result<(), String> {
        // The operator may have dismissed the gap.
        let (before, mut gap) = (run.gap.clone(), self.load().await?);
        let (copy, dir) = (gap.clone(), self.data_dir.clone());
        if let Err(why) = in_thread(move || copy.keep_copies(&dir)).await {
            warn!(self.logger, "could not copy unarchived WAL segments"; "why" => why);
        }
        let former = view
            .winners
            .history
            .iter()
            .rev()
            .map(|winner| winner.primary)
            .find(|member| *member != view.me());
        if let Some(former) = former.filter(|member| view.heartbeat(*member).is_some()) {
            match self.last_archived_by(view, former).await {
                Ok(last) => gap.note_archived_through(&last),
                Err(_) if run.opened_at.elapsed() < FORMER_MAX => {
                    run.fill = Backoff::new();
                    return Ok(());
                }
                // The next step checks the archive itself.
                Err(_) => {}
            }
        }
        let unconfirmed = gap.missing.len();
        gap.fill(&self.data_dir, &self.settings(view).await?.1).await;
        if gap.missing.len() < unconfirmed {
            let left = gap.missing.len() as u64;
            self.record(ArchiveAction::GapFilled { segments: unconfirmed as u64 - left, left }).await;
        }
        if let Some(why) = gap.failure.as_ref().filter(|_| gap.failure != before.failure) {
            warn!(self.logger, "the WAL archive may lack segments from before the failover";
                "segments" => gap.missing.len(), "why" => why);
        }
        if let Some(last) = gap.missing.last() {
            // The operator may also have dismissed it during the attempt.
            let is_acknowledged = self.load().await?.missing.is_empty();
            if is_acknowledged {
                gap.dismiss();
            } else if self.is_covered(view, last).await == Ok(true) {
                self.note_dismissed(gap.dismiss().len(), true).await;
            }
        }
        if gap != before {
            self.save(&gap).await?;
            self.recheck.notify_one();
        }
        run.gap = gap;
        Ok(())
    }

    /// Returns the last segment that a former primary has archived. Its archive status files are valid only until it is on the
    /// new timeline, because a rewind replaces them with this member's files.
    async fn last_archived_by(&self, view: &MemberView, former: MemberId) -> Result<String, String> {
        let newest = view.announced().map_or(0, |winner| winner.lineage.timeline.0);
        let sql = format!(
            "SELECT max(left(name, 24)) FROM (SELECT last_archived_wal || '.done' AS name FROM pg_stat_archiver \
             UNION ALL SELECT name FROM pg_ls_archive_statusdir(), pg_control_checkpoint() c, pg_control_recovery() r \
             WHERE greatest(c.timeline_id, r.min_recovery_end_timeline) < {newest}) s \
             WHERE name ~ '^[0-9A-F]{{24}}[.]done$' AND left(name, 8) < '{newest:08X}' COLLATE \"C\" \
             AND NOT EXISTS (SELECT FROM pg_ls_archive_statusdir() w \
              WHERE w.name ~ '^[0-9A-F]{{24}}[.]ready$' AND w.name < s.name COLLATE \"C\")"
        );
        Ok(rows(&self.connect(former).await?, &sql).await?.concat().concat())
    }

    /// Returns the segment size if `archive_mode` is `on`, and the operator's archive and restore commands.
    pub(super) async fn settings(&self, view: &MemberView) -> Result<(Option<u64>, ArchiveCommands), String> {
        let row = rows(&self.connect(view.me()).await?, SETTINGS).await?.concat();
        let [mode, segment_bytes, archive, restore] =
            <[String; 4]>::try_from(row).map_err(|_| "PostgreSQL returned no settings".to_owned())?;
        let restore = if is_pgfos(&restore) { original(&restore).unwrap_or_default() } else { restore };
        Ok((segment_bytes.parse().ok().filter(|_| mode == "on"), ArchiveCommands { archive, restore }))
    }

    pub(super) async fn record(&self, action: ArchiveAction) {
        self.observer.report(Observation::ArchiveHandled(action)).await;
    }

    pub(super) async fn connect(&self, member: MemberId) -> Result<Link, String> {
        let mut targets = settings::targets(&self.config.borrow()).map_err(|why| why.to_string())?;
        let connector = targets.connectors.remove(&member).ok_or("the member has no conninfo")?;
        connector.open(None, Instant::now() + ASK_MAX).await.map_err(|why| why.to_string())
    }

    pub(super) async fn load(&self) -> Result<ArchiveGap, String> {
        let dir = self.data_dir.clone();
        in_thread(move || ArchiveGap::load(&dir)).await
    }

    pub(super) async fn save(&self, gap: &ArchiveGap) -> Result<(), String> {
        let (gap, dir) = (gap.clone(), self.data_dir.clone());
        in_thread(move || gap.save(&dir)).await
    }
}

/// Reads what another member knows about the archive.
async fn gap_of(member: &Link) -> Result<Option<ArchiveGap>, String> {
    let read =
        format!("SELECT convert_from(pg_read_binary_file('{}', 0, 8000000, true), 'UTF8')", ArchiveGap::FILE);
    let text = rows(member, &read).await?.concat().concat();
    (!text.is_empty()).then(|| serde_json::from_str(&text).map_err(|why| why.to_string())).transpose()
}

/// Runs statements; NULL becomes the empty string.
pub(super) async fn rows(link: &Link, sql: &str) -> Result<Vec<Vec<String>>, String> {
    let rows = link.rows(sql, Instant::now() + ASK_MAX).await.map_err(|why| why.to_string())?;
    Ok(rows.into_iter().map(|row| row.into_iter().map(Option::unwrap_or_default).collect()).collect())
}
