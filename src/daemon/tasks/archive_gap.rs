//! Closes the gap that a failover leaves in the WAL archive (A1). As a standby, this member records how far the primary has
//! archived. After its promotion it archives the files from there to the fork, and as the primary it verifies the archive
//! regularly. None of this is part of the promotion.

use super::archive_audit::Audit;
use super::archive_watch::{ArchiveWatch, Archiving, is_covered, newest_backup, progress, rows};
use super::history::copy_if;
use super::runner::{Context, Task};
use pgfo_core::MemberView;
use pgfo_events::{Announcement, Answer, ArchiveAction, Lsn, MemberId, Timeline};
use pgfo_postgres::{ArchiveGap, Link};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding};
use slog::warn;
use std::time::Duration;
use tokio::time::Instant;

const TICK: Duration = Duration::from_secs(1);
/// The longest interval between two queries to a primary whose archiving makes no progress.
const ASK_PAUSE_MAX: Duration = Duration::from_secs(8);
/// The longest interval between two queries to an idle primary.
const ASK_IDLE: Duration = Duration::from_secs(20);
/// The longest interval between two attempts to archive.
const FILL_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long to wait for a former primary with a reachable daemon to start and report what it has archived.
const FORMER_MAX: Duration = Duration::from_secs(4);

pub(crate) struct GapTask {
    watch: ArchiveWatch,
    run: Option<Run>,
}

/// What is known about one run of the local postmaster.
struct Run {
    postmaster_started: i64,
    archiving: Option<Archiving>,
    gap: ArchiveGap,
    /// Whether segments may still be marked `.ready` from this member's time as the primary.
    has_ready: bool,
    ask: Backoff,
    fill: Backoff,
    opened_at: Instant,
    audit: Audit,
}

struct Backoff {
    due: Instant,
    pause: Duration,
}

impl Backoff {
    fn new() -> Self {
        Self { due: Instant::now(), pause: TICK }
    }

    fn is_due(&self) -> bool {
        Instant::now() >= self.due
    }

    /// Schedules the next attempt. The interval doubles while the attempts make no progress.
    fn done(&mut self, has_advanced: bool, pause_max: Duration) {
        let pause = if has_advanced { Duration::ZERO } else { self.pause };
        (self.due, self.pause) = (Instant::now() + pause, (2 * pause).clamp(TICK, pause_max));
    }
}

impl Task for GapTask {
    const NAME: &'static str = "WAL archive gap";
    const HANGS_AFTER: Duration = Duration::from_secs(300);
    const RETRY_MAX: Duration = ASK_PAUSE_MAX;
    const IDLE_MAX: Duration = ASK_IDLE.saturating_mul(2);

    fn interval(&self) -> Duration {
        TICK
    }

    fn failed(why: &str) -> Finding {
        let what = format!("this member cannot check that the WAL archive is complete: {why}");
        let remedy = "test restore_command on this member, and see /usr/share/doc/pgfo/privileges.md for the required grants";
        Finding::new(Check::ArchiveGap, what, remedy)
    }

    async fn round(&mut self, context: &Context) -> anyhow::Result<Vec<Finding>> {
        let view = copy_if(&context.view, |_, answer| {
            self.run.take_if(|run| run.postmaster_started != answer.postmaster_started);
            self.run.as_ref().is_none_or(|run| run.archiving.is_some())
        });
        if let Some(view) = &view
            && let Some(answer) = view.answer()
        {
            let run = match self.run.take() {
                Some(run) => run,
                None => self.watch.begin(context, view, answer).await?,
            };
            self.watch.tick(context, view, answer, self.run.insert(run)).await?;
        }
        Ok(self.run.iter().filter_map(|run| run.audit.finding()).collect())
    }
}

impl ArchiveWatch {
    pub(crate) fn gap_task(&self) -> GapTask {
        GapTask { watch: self.clone(), run: None }
    }

    async fn tick(
        &self,
        context: &Context,
        view: &MemberView,
        answer: &Answer,
        run: &mut Run,
    ) -> anyhow::Result<()> {
        let Some(Archiving { segment_bytes, is_always }) = run.archiving else { return Ok(()) };
        let is_leading = view.leadership.tenure.is_some() && !answer.in_recovery;
        let own = view.announced().filter(|winner| winner.primary == view.me() && is_leading);
        if let Some(winner) = own.filter(|_| run.gap.archived_before.is_some() && !is_always) {
            let (mut gap, dir, timeline) = (run.gap.clone(), self.data_dir.clone(), winner.lineage.timeline);
            run.gap = blocking(move || {
                gap.open(&dir, timeline, segment_bytes);
                gap.save(&dir)
            })
            .await?;
            (run.fill, run.opened_at) = (Backoff::new(), Instant::now());
            if !run.gap.missing.is_empty() {
                self.record(ArchiveAction::GapFound { segments: run.gap.missing.len() as u64 }).await;
            }
        }
        if let Some(winner) = view.announced().filter(|it| it.primary != view.me() && !is_leading) {
            let mut gap = run.gap.clone();
            gap.missing.retain(|name| !ArchiveGap::is_abandoned(name, winner.lineage.timeline));
            if gap != run.gap {
                run.gap = self.save(gap).await?;
            }
        }
        if !run.gap.missing.is_empty() && run.fill.is_due() {
            self.fill(context, view, run).await?;
        }
        if let Some(winner) = view.leading_peer().filter(|_| answer.in_recovery && !is_always) {
            let is_behind = |before: Lsn| answer.lsn().is_some_and(|at| at.0 >= before.0 + segment_bytes);
            let is_outdated = run.ask.due + ASK_IDLE < Instant::now() || !run.gap.inherited.is_empty();
            if (run.has_ready || is_outdated || run.gap.archived_before.is_none_or(is_behind))
                && run.ask.is_due()
            {
                self.ask_primary(&*context.link(winner.primary).await?, &winner, run, segment_bytes).await?;
            }
        }
        if own.is_some()
            && let Some(gap) = run.audit.advance(self, context, view, segment_bytes).await?
        {
            if gap.missing != run.gap.missing {
                run.fill = Backoff::new();
            }
            run.gap = gap;
        }
        Ok(())
    }

    async fn begin(&self, context: &Context, view: &MemberView, answer: &Answer) -> anyhow::Result<Run> {
        let (archiving, _) = self.settings(context, view).await?;
        Ok(Run {
            postmaster_started: answer.postmaster_started,
            archiving,
            gap: self.load().await?,
            has_ready: true,
            ask: Backoff::new(),
            fill: Backoff::new(),
            opened_at: Instant::now(),
            audit: Audit::default(),
        })
    }

    async fn ask_primary(
        &self,
        link: &Link,
        winner: &Announcement,
        run: &mut Run,
        segment_bytes: u64,
    ) -> anyhow::Result<()> {
        let before = run.gap.clone();
        run.gap.archived_before = progress(link, segment_bytes).await?;
        let theirs = gap_of(link).await;
        if let Ok(theirs) = &theirs {
            // A new primary may not have listed its own gap yet.
            run.gap.archived_before =
                run.gap.archived_before.map(|own| theirs.archived_before.map_or(own, |it| it.min(own)));
            run.gap.inherited = [&theirs.missing[..], &theirs.inherited[..]].concat();
            run.gap.verified_before = theirs.verified_before;
            run.gap.skip_before_backup(&newest_backup(link).await?, segment_bytes);
            run.gap.dismissed = run.gap.dismissed.take().max(theirs.dismissed.clone());
        }
        let has_advanced = run.gap.archived_before != before.archived_before;
        if run.gap != before {
            // A failure must leave the difference for the next round.
            run.gap = self.save(std::mem::replace(&mut run.gap, before)).await?;
        }
        let theirs = theirs?;
        if run.has_ready {
            run.has_ready = self.mark_archived(theirs, winner.lineage.timeline).await?;
        }
        run.ask.done(has_advanced, ASK_PAUSE_MAX);
        Ok(())
    }

    /// Marks local files as done if the primary has archived them. Returns whether other segments remain.
    async fn mark_archived(&self, primary: ArchiveGap, timeline: Timeline) -> anyhow::Result<bool> {
        let mark = |gap: ArchiveGap| {
            let dir = self.data_dir.clone();
            blocking(move || gap.mark_archived(&dir, timeline))
        };
        if !mark(ArchiveGap::default()).await? {
            return Ok(false);
        }
        let left = mark(primary).await?;
        if !left {
            self.record(ArchiveAction::LeftoversDismissed).await;
            self.recheck.notify_one();
        }
        Ok(left)
    }

    async fn fill(&self, context: &Context, view: &MemberView, run: &mut Run) -> anyhow::Result<()> {
        // The operator may have dismissed the gap.
        let (before, mut gap) = (run.gap.clone(), self.load().await?);
        let archive = self.settings(context, view).await?.1;
        let (copy, of) = (gap.clone(), archive.clone());
        if let Err(why) = blocking(move || copy.keep_copies(&of)).await {
            warn!(context.logger, "could not copy unarchived WAL segments"; "why" => %why);
        }
        let mut primaries = view.winners.history.iter().rev().map(|winner| winner.primary);
        let former = primaries.find(|member| *member != view.me());
        // The former primary does not know whether its files are complete, so it is asked only if the archive cannot be read.
        if let Some(former) =
            former.filter(|member| view.heartbeat(*member).is_some() && !archive.is_readable())
        {
            match archived_by(context, view, former).await {
                Ok((last, filled)) => gap.note_archived_by(&last, &filled),
                Err(_) if run.opened_at.elapsed() < FORMER_MAX => return Ok(()),
                // The next step offers the files to the archive.
                Err(_) => {}
            }
        }
        let unconfirmed = gap.missing.len();
        gap.fill(&archive).await;
        let has_advanced = gap.missing.len() < unconfirmed;
        if has_advanced {
            let left = gap.missing.len() as u64;
            self.record(ArchiveAction::GapFilled { segments: unconfirmed as u64 - left, left }).await;
        }
        if let Some(why) = gap.failure.as_ref().filter(|_| gap.failure != before.failure) {
            warn!(context.logger, "the WAL archive may lack files that a restore needs"; "files" => gap.missing.len(), "why" => why);
        }
        if let Some(last) = gap.missing.last().filter(|_| gap.failure.is_some())
            && matches!(is_covered(context, view, last).await, Ok(true))
        {
            self.note_dismissed(gap.dismiss().len(), true).await;
        }
        run.gap = self.save(gap).await?;
        if run.gap != before {
            self.recheck.notify_one();
        }
        run.fill.done(has_advanced, FILL_PAUSE_MAX);
        Ok(())
    }
}

/// Returns the last segment that a former primary has archived, and the files of its own gap that it has archived. Its
/// archive status files are valid only until it is on the new timeline, because a rewind replaces them with this member's files.
async fn archived_by(
    context: &Context,
    view: &MemberView,
    former: MemberId,
) -> anyhow::Result<(String, Vec<String>)> {
    let newest = view.announced().map_or(0, |winner| winner.lineage.timeline.0);
    let sql = format!(
        "SELECT max(left(name, 24)) FROM (SELECT last_archived_wal || '.done' AS name FROM pg_stat_archiver \
         UNION ALL SELECT name FROM pg_ls_archive_statusdir(), pg_control_checkpoint() c, pg_control_recovery() r \
         WHERE greatest(c.timeline_id, r.min_recovery_end_timeline) < {newest}) s \
         WHERE name ~ '^[0-9A-F]{{24}}[.]done$' AND left(name, 8) < '{newest:08X}' COLLATE \"C\" \
         AND coalesce(name COLLATE \"C\" < (SELECT min(w.name COLLATE \"C\") FROM pg_ls_archive_statusdir() w \
          WHERE w.name ~ '^[0-9A-F]{{24}}[.]ready$'), true)"
    );
    let link = context.connect(former).await?;
    Ok((rows(&link, &sql).await?.concat().concat(), gap_of(&link).await?.archived))
}

/// Reads what another member knows about the archive. Its member report would not do: the list must be at least as recent as the
/// progress that was just read, also while that member's daemon is stopped.
async fn gap_of(member: &Link) -> anyhow::Result<ArchiveGap> {
    let read =
        format!("SELECT convert_from(pg_read_binary_file('{}', 0, 8000000, true), 'UTF8')", ArchiveGap::FILE);
    let text = rows(member, &read).await?.concat().concat();
    Ok(if text.is_empty() { ArchiveGap::default() } else { serde_json::from_str(&text)? })
}
