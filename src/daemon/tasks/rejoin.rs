//! Runs `pgfo rejoin` if `[rejoin]` allows it, or if an operator requests it from another member. The command outlives the
//! daemon and reports its own progress. An automatic run asks the core before it discards anything (R4). If no rejoin runs, the
//! lost commits are still counted.

use crate::actors::{GetView, Observer, Sequencer};
use crate::config::{Config, Rejoin, RejoinMode};
use crate::core::MemberView;
use crate::daemon::health::faults::cannot_follow;
use crate::daemon::health::instances::is_primary;
use crate::daemon::health::rejoin::Rejoins;
use crate::daemon::settings;
use crate::events::rejoin::{News, Outcome, RejoinReport, RejoinRequest, RunId};
use crate::events::{Observation, Term};
use crate::exit::Exit;
use crate::postgres::replay_delay;
use crate::rejoin::{RejoinState, rejoin_state};
use actix::Addr;
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

/// The poll interval. A state must be seen in two consecutive polls, so that transient states are ignored.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const ASK_MAX: Duration = Duration::from_secs(3);
/// The delay after a failed rejoin. Each further failure doubles it, up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

pub(crate) struct Rejoining {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) path: PathBuf,
    pub(crate) sequencer: Addr<Sequencer>,
    pub(crate) observer: Observer,
    pub(crate) rejoins: Rejoins,
}

/// The last failed rejoin.
struct Failed {
    term: Term,
    /// The settings of that attempt. The operator may change them so that the next attempt succeeds.
    settings: Rejoin,
    again_at: Instant,
    pause: Duration,
}

/// The last count of lost commits.
struct Counted {
    term: Term,
    /// When to retry. Set only if the count failed.
    again_at: Option<Instant>,
}

impl Rejoining {
    /// Runs the rejoins that operators request, for as long as the daemon runs. The command itself refuses to run while another
    /// rejoin is running.
    pub(crate) async fn obey(self: Rc<Self>, mut orders: mpsc::Receiver<RejoinRequest>) {
        while let Some(request) = orders.recv().await {
            let mut options = vec![format!("--timeout={}ms", request.timeout.as_millis())];
            options.extend(request.dry_run.then(|| "--dry-run".to_owned()));
            options.extend(request.rebuild.then(|| "--rebuild".to_owned()));
            let this = Rc::clone(&self);
            actix::spawn(async move { this.run(request.run, &options).await });
        }
    }

    /// Checks whether a rejoin is needed, for as long as the daemon runs.
    pub(crate) async fn watch(self: Rc<Self>) {
        let (mut seen, mut failed, mut counted) = (None::<(Term, usize)>, None::<Failed>, None::<Counted>);
        loop {
            sleep(POLL_INTERVAL).await;
            let before = seen.take();
            // The watchdog detects a sequencer that has stopped.
            let Ok(view) = self.sequencer.send(GetView).await else { continue };
            let Some((term, ahead)) = self.needed(&view).await else {
                self.count_loss(&view, &mut counted).await;
                continue;
            };
            let checks = before.filter(|(of, _)| *of == term).map_or(0, |(_, checks)| checks) + 1;
            seen = Some((term, checks));
            let settings = self.config.borrow().rejoin.clone();
            // A new primary may have the WAL that the previous one lacked, so a new term resets the backoff.
            failed = failed.filter(|f| f.term == term && f.settings == settings);
            if failed.as_ref().is_some_and(|f| Instant::now() < f.again_at) {
                self.count_loss(&view, &mut counted).await;
                continue;
            }
            if checks < 2 + 2 * ahead {
                continue;
            }
            self.observer.report(Observation::RejoinBegun).await;
            failed = (!self.run(RunId(rand::random()), &["--in-turn".to_owned()]).await).then(|| {
                let pause = failed.map_or(PAUSE_MIN, |f| f.pause * 2).min(PAUSE_MAX);
                Failed { term, settings, again_at: Instant::now() + pause, pause }
            });
            seen = None;
        }
    }

    /// R5: counts the commits past the fork once per term, so that a loss is recorded regardless of how the member is repaired.
    async fn count_loss(&self, view: &MemberView, counted: &mut Option<Counted>) {
        if cannot_follow(view, view.me()).is_none() {
            *counted = None;
            return;
        }
        let (term, now) = (view.announced_term(), Instant::now());
        let done = counted.as_ref().is_some_and(|c| c.term == term && c.again_at.is_none_or(|at| now < at));
        let has_primary = view.primary().is_some_and(|primary| is_primary(view, primary));
        if done || !has_primary || !view.settled() || self.rejoins.is_busy(now) {
            return;
        }
        let ended = self.command(&["--count-loss".to_owned()]).await;
        let again_at = (!ended.is_ok_and(|status| status.success())).then(|| Instant::now() + PAUSE_MIN);
        *counted = Some(Counted { term, again_at });
    }

    /// If this member needs a rejoin and may start one, returns the primary's term and the number of members that rejoin first.
    async fn needed(&self, view: &MemberView) -> Option<(Term, usize)> {
        if self.config.borrow().rejoin.mode == RejoinMode::Manual {
            return None;
        }
        let primary = view.primary().filter(|p| *p != view.me())?;
        // O1, O2: the operator decides when data of a former history is discarded.
        if view.keeps_its_data() {
            return None;
        }
        // In manual mode, only the operator starts a rejoin.
        let inactive =
            !view.settings.automatic || view.pauses.paused.is_some() || view.leadership.tenure.is_some();
        let is_busy = self.rejoins.is_busy(Instant::now());
        if inactive || is_busy || !is_primary(view, primary) || !self.is_apart(view).await {
            return None;
        }
        let ahead = view.settings.ids().filter(|m| *m < view.me() && cannot_follow(view, *m).is_some());
        Some((view.announced_term(), ahead.count()))
    }

    async fn is_apart(&self, view: &MemberView) -> bool {
        // R3: the data may have been rewound or rebuilt by other means, or while this daemon was down.
        let unconfirmed = view.needs_rejoin() && view.answer().is_some_and(|answer| answer.streaming);
        if unconfirmed || cannot_follow(view, view.me()).is_some() {
            return !self.replays_late().await;
        }
        if view.local.runs != Some(false) {
            return false;
        }
        let state_dir = self.config.borrow().log.directory.clone();
        let inspection = tokio::task::spawn_blocking(move || rejoin_state(&state_dir)).await;
        // If the state cannot be read, PostgreSQL does not start, and the failed start reports the reason.
        matches!(inspection, Ok(Ok(RejoinState::Interrupted { .. })))
    }

    /// Returns whether this is a delayed standby. Only the operator rejoins a delayed standby.
    async fn replays_late(&self) -> bool {
        let local = settings::local(&self.config.borrow());
        let Ok(Some(connector)) = local else { return true };
        // A standby that does not answer counts as delayed, and is queried again at the next poll.
        !matches!(replay_delay(connector, Instant::now() + ASK_MAX).await, Ok(0))
    }

    /// Runs the command and returns whether it succeeded. If the command could not report its result, this function reports one
    /// for it.
    async fn run(&self, run: RunId, options: &[String]) -> bool {
        let mut reports = self.rejoins.listen();
        let end_reported = async {
            loop {
                match reports.recv().await {
                    Ok(report) if report.run == run && matches!(report.news, News::Result(_)) => return,
                    Err(RecvError::Closed) => return,
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                }
            }
        };
        let ended = self.command(&[&[format!("--run={}", run.0)][..], options].concat()).await;
        if timeout(ASK_MAX, end_reported).await.is_err() {
            let is_well = ended.as_ref().is_ok_and(ExitStatus::success);
            let how = ended.as_ref().map_or_else(ToString::to_string, ToString::to_string);
            let why = (!is_well).then(|| format!("`pgfo rejoin` exited without reporting a result: {how}"));
            let code =
                ended.as_ref().ok().and_then(ExitStatus::code).and_then(|code| u8::try_from(code).ok());
            let (member, exit) =
                (self.config.borrow().node.name.clone(), code.unwrap_or(Exit::Internal.code()));
            let streams = is_well && !options.iter().any(|option| option == "--dry-run");
            let outcome = Outcome { member, streams, why, exit, ..Outcome::default() };
            let report = Arc::new(RejoinReport::new(run, News::Result(outcome)));
            self.observer.report(Observation::RejoinReported(report)).await;
        }
        ended.is_ok_and(|status| status.success())
    }

    async fn command(&self, options: &[String]) -> io::Result<ExitStatus> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["rejoin", "--json"]).args(options);
        command.arg("--config").arg(&self.path);
        // A process whose working directory is the data directory would count as a PostgreSQL process.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).status().await
    }
}
