//! Runs `pgfo rejoin` where `[rejoin]` allows it or an operator at another member asks. The command survives the daemon, and reports
//! by itself. An automatic run asks the core before it discards anything (R4). Where none runs, the lost commits are still counted.

use super::faults::cannot_follow;
use super::rejoins::Rejoins;
use super::seen::is_primary;
use super::settings;
use crate::actors::{GetLedger, Observer, Sequencer};
use crate::cli::exit::Exit;
use crate::config::{Config, Rejoin, RejoinMode};
use crate::core::MemberView;
use crate::events::rejoin::{News, Outcome, Report, RunId, Wish};
use crate::events::{Observation, Term};
use crate::postgres::replay_delay;
use crate::rejoin::{Standing, standing};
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

/// What is found twice in a row does not pass by itself.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
const ASK_MAX: Duration = Duration::from_secs(3);
/// After one that failed; each further one doubles it, up to the longest.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Rejoining {
    pub(super) config: watch::Receiver<Config>,
    pub(super) path: PathBuf,
    pub(super) sequencer: Addr<Sequencer>,
    pub(super) observer: Observer,
    pub(super) rejoins: Rejoins,
}

/// The last one that failed.
struct Failed {
    term: Term,
    /// The operator may change the settings to let it pass.
    settings: Rejoin,
    again_at: Instant,
    pause: Duration,
}

/// The last count of lost commits.
struct Counted {
    term: Term,
    /// Set if it failed.
    again_at: Option<Instant>,
}

impl Rejoining {
    /// Runs what operators order, for as long as the daemon runs. The command refuses to work beside another.
    pub(super) async fn obey(self: Rc<Self>, mut orders: mpsc::Receiver<Wish>) {
        while let Some(wish) = orders.recv().await {
            let mut options = vec![format!("--timeout={}ms", wish.timeout.as_millis())];
            options.extend(wish.dry_run.then(|| "--dry-run".to_owned()));
            options.extend(wish.rebuild.then(|| "--rebuild".to_owned()));
            let this = Rc::clone(&self);
            actix::spawn(async move { this.run(wish.run, &options).await });
        }
    }

    /// Looks whether one is needed, for as long as the daemon runs.
    pub(super) async fn watch(self: Rc<Self>) {
        let (mut seen, mut failed, mut counted) = (None::<(Term, usize)>, None::<Failed>, None::<Counted>);
        loop {
            sleep(LOOK_INTERVAL).await;
            let before = seen.take();
            // The watchdog notices when the sequencer is gone.
            let Ok(view) = self.sequencer.send(GetLedger).await else { continue };
            let Some((term, ahead)) = self.needed(&view).await else {
                self.count_loss(&view, &mut counted).await;
                continue;
            };
            let looks = before.filter(|(of, _)| *of == term).map_or(0, |(_, looks)| looks) + 1;
            seen = Some((term, looks));
            let settings = self.config.borrow().rejoin.clone();
            // Another primary may have what the last one lacked.
            failed = failed.filter(|f| f.term == term && f.settings == settings);
            if failed.as_ref().is_some_and(|f| Instant::now() < f.again_at) {
                self.count_loss(&view, &mut counted).await;
                continue;
            }
            if looks < 2 + 2 * ahead {
                continue;
            }
            self.observer.tell(Observation::RejoinBegun).await;
            failed = (!self.run(RunId(rand::random()), &["--in-turn".to_owned()]).await).then(|| {
                let pause = failed.map_or(PAUSE_MIN, |f| f.pause * 2).min(PAUSE_MAX);
                Failed { term, settings, again_at: Instant::now() + pause, pause }
            });
            seen = None;
        }
    }

    /// R5: counts the commits past the fork once a term, so that a loss is on record however the member is repaired.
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

    /// Returns the primary's term if this member has to rejoin it, and may, and how many members are let go first.
    async fn needed(&self, view: &MemberView) -> Option<(Term, usize)> {
        if self.config.borrow().rejoin.mode == RejoinMode::Manual {
            return None;
        }
        let primary = view.primary().filter(|p| *p != view.me())?;
        // O1, O2: the operator decides when data of a former history is given up.
        if view.keeps_its_data() {
            return None;
        }
        // In manual mode the operator does everything himself.
        let rests = !view.settings.automatic || view.paused.is_some() || view.tenure.is_some();
        let is_busy = self.rejoins.is_busy(Instant::now());
        if rests || is_busy || !is_primary(view, primary) || !self.is_apart(view).await {
            return None;
        }
        let ahead = view.settings.ids().filter(|m| *m < view.me() && cannot_follow(view, *m).is_some());
        Some((view.announced_term(), ahead.count()))
    }

    async fn is_apart(&self, view: &MemberView) -> bool {
        // R3: it may have been made whole by other means, or while this daemon was away.
        let unconfirmed = view.needs_rejoin() && view.answer().is_some_and(|answer| answer.streaming);
        if unconfirmed || cannot_follow(view, view.me()).is_some() {
            return !self.replays_late().await;
        }
        if view.local.runs != Some(false) {
            return false;
        }
        let state_dir = self.config.borrow().log.directory.clone();
        let looked = tokio::task::spawn_blocking(move || standing(&state_dir)).await;
        // PostgreSQL does not start where that can't be told, and says why.
        matches!(looked, Ok(Ok(Standing::Interrupted { .. })))
    }

    /// A standby that is to show the past is the operator's.
    async fn replays_late(&self) -> bool {
        let local = settings::local(&self.config.borrow());
        let Ok(Some(connector)) = local else { return true };
        // One that does not answer is asked again soon.
        !matches!(replay_delay(connector, Instant::now() + ASK_MAX).await, Ok(0))
    }

    /// Runs the command, and returns whether it ended well. Where it could not tell its end, that is done for it.
    async fn run(&self, run: RunId, options: &[String]) -> bool {
        let mut reports = self.rejoins.listen();
        let told_its_end = async {
            loop {
                match reports.recv().await {
                    Ok(report) if report.run == run && matches!(report.news, News::Result(_)) => return,
                    Err(RecvError::Closed) => return,
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                }
            }
        };
        let ended = self.command(&[&[format!("--run={}", run.0)][..], options].concat()).await;
        if timeout(ASK_MAX, told_its_end).await.is_err() {
            let is_well = ended.as_ref().is_ok_and(ExitStatus::success);
            let how = ended.as_ref().map_or_else(ToString::to_string, ToString::to_string);
            let why = (!is_well).then(|| format!("`pgfo rejoin` ended without a word: {how}"));
            let code =
                ended.as_ref().ok().and_then(ExitStatus::code).and_then(|code| u8::try_from(code).ok());
            let (member, exit) =
                (self.config.borrow().node.name.clone(), code.unwrap_or(Exit::Internal.code()));
            let streams = is_well && !options.iter().any(|option| option == "--dry-run");
            let outcome = Outcome { member, streams, why, exit, ..Outcome::default() };
            let report = Arc::new(Report::new(run, News::Result(outcome)));
            self.observer.tell(Observation::RejoinReported(report)).await;
        }
        ended.is_ok_and(|status| status.success())
    }

    async fn command(&self, options: &[String]) -> io::Result<ExitStatus> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["rejoin", "--json"]).args(options);
        command.arg("--config").arg(&self.path);
        // Who works in the data directory would count as PostgreSQL.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).status().await
    }
}
