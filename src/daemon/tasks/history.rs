//! Monitors the timeline history of the local standby's data (R3, E13). It compares that history with the primary's, marks
//! diverged data, reports the mark to the roles, and has the controller adjust the standby's access to the WAL archive. It also
//! reports a standby that waits for WAL that the primary has removed.

use actix::Addr;
use pgfo_actors::{AdjustArchiveAccess, Observer, PostgresController, sleep_about};
use pgfo_config::Config;
use pgfo_core::MemberView;
use pgfo_core::instances::divergence_of;
use pgfo_events::{Announcement, Answer, HistoryCheck, Lsn, Observation, Term, Timeline, TimelineMark};
use pgfo_postgres::rejoin::{Compared, DivergenceMark, compare_history};
use pgfo_postgres::{first_checksum, local_history, removed_wal};
use pgfo_system::blocking::blocking;
use pgfo_system::finding::{Check, Finding, Findings};
use slog::{Logger, warn};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const TICK: Duration = Duration::from_secs(1);
/// How often a standby is checked while nothing changes.
const ROUND: Duration = Duration::from_secs(60);
/// How often it is checked while it does not stream, or after a check that failed.
const SOON: Duration = Duration::from_secs(5);
const REMOVED_WAL: &str = "removed WAL";

/// The inputs of a check. The next check is due as soon as one of them changes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Situation {
    postmaster_started: i64,
    timeline: Option<Timeline>,
    streams: bool,
    term: Term,
    needs_mark: bool,
    awaits_comparison: bool,
}

impl Situation {
    fn of(view: &MemberView, answer: &Answer) -> Self {
        Self {
            postmaster_started: answer.postmaster_started,
            timeline: answer.timeline,
            streams: answer.streaming,
            term: view.announced_term(),
            needs_mark: view.timeline_to_identify().is_some(),
            awaits_comparison: view.awaits_comparison(),
        }
    }
}

/// When a periodic check is due.
#[derive(Default)]
struct Schedule(Option<(Situation, Instant)>);

impl Schedule {
    fn is_due(&self, situation: Situation) -> bool {
        self.0.is_none_or(|(before, due)| before != situation || Instant::now() >= due)
    }

    fn done(&mut self, situation: Situation, next_in: Duration) {
        self.0 = Some((situation, Instant::now() + next_in));
    }
}

pub(crate) struct HistoryWatch {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) data_dir: PathBuf,
    pub(crate) view: watch::Receiver<MemberView>,
    pub(crate) controller: Addr<PostgresController>,
    pub(crate) observer: Observer,
    pub(crate) findings: Findings,
    pub(crate) logger: Logger,
}

#[derive(Default)]
struct Progress {
    mark: Schedule,
    comparison: Schedule,
    archive: Schedule,
    /// The replay position at which the standby last waited for WAL without a stream.
    waited_at: Option<Lsn>,
    /// A divergence that could not be stored yet, and the postmaster whose data has it.
    unwritten: Option<(i64, DivergenceMark)>,
    /// The last failure, and whether it was logged.
    failure: Option<(String, bool)>,
}

impl Progress {
    /// Whether any check may be due.
    fn is_due(&self, view: &MemberView, answer: &Answer) -> bool {
        let situation = Situation::of(view, answer);
        self.mark.is_due(situation)
            || view.origin().is_foreign()
            || answer.in_recovery && (self.archive.is_due(situation) || self.comparison.is_due(situation))
    }
}

impl HistoryWatch {
    /// Runs for as long as the daemon does.
    pub(crate) async fn run(self) {
        let mut progress = Progress::default();
        loop {
            if let Some(view) = copy_if(&self.view, |view, answer| progress.is_due(view, answer))
                && let Some(answer) = view.answer()
                && let Err(why) = self.check(&view, answer, &mut progress).await
            {
                // Single failures are normal while a server starts or stops.
                let logged =
                    progress.failure.take().filter(|(before, _)| *before == why).map(|(_, logged)| logged);
                if logged == Some(false) {
                    warn!(self.logger, "could not check the timeline history of this standby"; "why" => &why);
                }
                progress.failure = Some((why, logged.is_some()));
            }
            let replayed = self.view.borrow().answer().and_then(|answer| answer.replayed);
            if progress.waited_at.take_if(|at| Some(*at) != replayed).is_some() {
                self.findings.set(REMOVED_WAL, Vec::new());
            }
            sleep_about(TICK).await;
        }
    }

    async fn check(&self, view: &MemberView, answer: &Answer, progress: &mut Progress) -> Result<(), String> {
        let situation = Situation::of(view, answer);
        if progress.mark.is_due(situation) || view.origin().is_foreign() {
            self.report_mark(view, answer, progress).await?;
            if progress.mark.is_due(situation) {
                self.report_fork(view).await?;
                self.report_first_record(view).await?;
            }
            progress.mark.done(situation, ROUND);
        }
        let Some(winner) =
            view.leading_peer().filter(|winner| answer.in_recovery && answer.system_id == winner.system_id)
        else {
            self.findings.set(AdjustArchiveAccess::FINDINGS, Vec::new());
            return Ok(());
        };
        let on_its_line =
            view.lineage() == Some(winner.lineage) || answer.timeline == Some(winner.lineage.timeline);
        if on_its_line
            && view.voting.freeze.is_none()
            && !view.diverged()
            && progress.archive.is_due(situation)
        {
            let timeline = winner.lineage.timeline;
            let streams = answer.streaming && answer.timeline == Some(timeline);
            let request = AdjustArchiveAccess { timeline, streams, findings: self.findings.clone() };
            if self.controller.send(request).await == Ok(true) {
                progress.archive.done(situation, if streams { ROUND } else { SOON });
            }
        }
        if view.history_to_compare().is_some() && progress.comparison.is_due(situation) {
            progress.comparison.done(situation, SOON);
            let removed = self.check_removed_wal(view, answer, winner, progress).await;
            self.compare(view, answer, winner, progress).await?;
            removed.map_err(|why| why.to_string())?;
            progress.comparison.done(situation, if answer.streaming { ROUND } else { SOON });
            progress.failure = None;
        }
        Ok(())
    }

    /// A standby that restores the WAL from the archive is at another position in each check.
    async fn check_removed_wal(
        &self,
        view: &MemberView,
        answer: &Answer,
        winner: Announcement,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let waits = !answer.streaming && answer.waits_for_wal && divergence_of(view, view.me()).is_none();
        let Some(replayed) = answer.replayed.filter(|_| waits) else { return Ok(()) };
        if progress.waited_at.replace(replayed) != Some(replayed) {
            self.findings.set(REMOVED_WAL, Vec::new());
            return Ok(());
        }
        let connectors = crate::settings::targets(&self.config.borrow())?.connectors;
        let Some(primary) = connectors.get(&winner.primary) else {
            return Ok(());
        };
        let removed = removed_wal(answer, primary, Instant::now() + SOON)
            .await
            .map_err(|why| anyhow::anyhow!("{why}"))?;
        let (me, primary) = (view.settings.name(view.me()), view.settings.name(winner.primary));
        let finding = removed.map(|at| {
            let what = format!("this member cannot stream, because {primary} has already removed the WAL after {at}");
            let remedy = format!(
                "run `pgfo rejoin {me} --rebuild`, unless its restore_command can fetch that WAL; a higher wal_keep_size \
                 or max_slot_wal_keep_size retains more WAL"
            );
            Finding::new(Check::WalRemoved, what, remedy)
        });
        self.findings.set(REMOVED_WAL, finding.into_iter().collect());
        Ok(())
    }

    /// E16: reports where the history file leaves the confirmed timeline, after a promotion that was never announced.
    async fn report_fork(&self, view: &MemberView) -> Result<(), String> {
        let Some(timeline) = view.unannounced_timeline() else { return Ok(()) };
        let dir = self.data_dir.clone();
        let unread = format!("could not read the history file of timeline {}", timeline.0);
        let history = blocking(move || local_history(&dir, timeline).ok_or(unread))
            .await
            .map_err(|why| why.to_string())?;
        if let Some(fork) = view.history_fork(&history) {
            self.observer.report(Observation::HistoryChecked(HistoryCheck::Forked(fork))).await;
        }
        Ok(())
    }

    /// R4: reports how the timeline begins, so that it can be compared with another member's.
    async fn report_first_record(&self, view: &MemberView) -> Result<(), String> {
        let Some(timeline) = view.timeline_to_identify() else { return Ok(()) };
        let dir = self.data_dir.clone();
        let mark = blocking(move || {
            let Some((_, begin)) = local_history(&dir, timeline).and_then(|mut history| history.pop()) else {
                return Ok(None);
            };
            std::io::Result::Ok(first_checksum(&dir, timeline, begin)?.map(|checksum| TimelineMark {
                timeline,
                begin,
                checksum,
            }))
        });
        if let Some(mark) = mark.await.map_err(|why| why.to_string())? {
            self.observer.report(Observation::HistoryChecked(HistoryCheck::Reached(mark))).await;
        }
        Ok(())
    }

    /// Synchronizes the roles' view with the divergence mark in the data directory.
    async fn report_mark(
        &self,
        view: &MemberView,
        answer: &Answer,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let dir = self.data_dir.clone();
        if !answer.in_recovery {
            // Marked data becomes the primary only on the operator's request. Its base backups must not inherit the mark.
            let leads =
                view.leadership.tenure == Some(view.announced_term()) && view.primary() == Some(view.me());
            return if leads {
                blocking(move || DivergenceMark::remove(&dir)).await.map_err(|why| why.to_string())
            } else {
                Ok(())
            };
        }
        if let Some((_, divergence)) =
            progress.unwritten.clone().filter(|(of, _)| *of == answer.postmaster_started)
        {
            let dir = dir.clone();
            blocking(move || divergence.write(&dir)).await.map_err(|why| why.to_string())?;
        }
        progress.unwritten = None;
        let check = match (
            blocking(move || DivergenceMark::read(&dir)).await.map_err(|why| why.to_string())?,
            view.origin().departure().difference,
        ) {
            (Some(mark), None) => HistoryCheck::Foreign { why: mark.why },
            (None, Some(_)) => HistoryCheck::Replaced,
            (Some(_), Some(_)) | (None, None) => return Ok(()),
        };
        self.observer.report(Observation::HistoryChecked(check)).await;
        Ok(())
    }

    async fn compare(
        &self,
        view: &MemberView,
        answer: &Answer,
        winner: Announcement,
        progress: &mut Progress,
    ) -> Result<(), String> {
        let job = {
            let config = self.config.borrow();
            let Some(postgres) = &config.postgres else { return Ok(()) };
            let primary = view.settings.name(winner.primary);
            pgfo_host::local_postgres::job(&config, postgres, primary, false)
                .map_err(|refusal| refusal.why)?
        };
        let (logged, probed) = (view.lineage().map(|lineage| lineage.timeline), *answer);
        let awaited = view.awaits_comparison().then_some(HistoryCheck::NoDifference { term: winner.term });
        let (check, unwritten) = blocking(move || {
            compare_history(&job, &winner, logged, &probed).map(|compared| match compared {
                Compared::Diverged(divergence) => {
                    // The next tick tries again, and logs the error.
                    let unwritten = divergence.write(&job.data_dir).is_err().then(|| divergence.clone());
                    (Some(HistoryCheck::Foreign { why: divergence.why }), unwritten)
                }
                Compared::Matches => (Some(HistoryCheck::Matches { term: winner.term }), None),
                Compared::Inconclusive => (awaited, None),
            })
        })
        .await
        .map_err(|why| why.to_string())?;
        progress.unwritten = unwritten.map(|divergence| (answer.postmaster_started, divergence));
        let is_known = view.lineage() == Some(winner.lineage) || view.left_history();
        if let Some(check) =
            check.filter(|check| !(is_known && matches!(check, HistoryCheck::Matches { .. })))
        {
            self.observer.report(Observation::HistoryChecked(check)).await;
        }
        Ok(())
    }
}

/// Returns a copy of the view if the local instance is identified, has responded, and `is_needed` holds.
pub(crate) fn copy_if(
    view: &watch::Receiver<MemberView>,
    is_needed: impl FnOnce(&MemberView, &Answer) -> bool,
) -> Option<MemberView> {
    let view = view.borrow();
    view.answer().filter(|answer| !view.is_unidentified() && is_needed(&view, answer)).map(|_| view.clone())
}
