//! Runs `pgfo rejoin` when the core orders it, and reports the outcome. The command outlives the daemon and reports its own
//! progress. An automatic run asks the core before it discards anything (R4). This module makes no decisions.

use crate::health::rejoin::Rejoins;
use crate::settings;
use pgfo_actors::{Observer, ProbeLocal};
use pgfo_config::Config;
use pgfo_core::{Nanos, RejoinJob};
use pgfo_events::rejoin::{News, Outcome, RejoinReport, RejoinRequest, RunId};
use pgfo_events::{Observation, RejoinCheck};
use pgfo_host::exit::Exit;
use pgfo_postgres::Session;
use pgfo_postgres::rejoin::{RejoinState, rejoin_state};
use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

const ASK_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Rejoining {
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) path: PathBuf,
    pub(crate) observer: Observer,
    pub(crate) rejoins: Rejoins,
    pub(crate) prober: actix::Recipient<ProbeLocal>,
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

    /// Runs the jobs of automatic rejoins, for as long as the daemon runs. A job that hangs must not block the queue.
    pub(crate) async fn run_jobs(self: Rc<Self>, mut jobs: mpsc::Receiver<RejoinJob>) {
        while let Some(job) = jobs.recv().await {
            let this = Rc::clone(&self);
            actix::spawn(async move { this.observer.report(this.run_job(job).await).await });
        }
    }

    async fn run_job(&self, job: RejoinJob) -> Observation {
        match job {
            RejoinJob::Check => Observation::RejoinChecked(RejoinCheck {
                interrupted: self.is_interrupted().await,
                replay_delay: self.replay_delay().await,
            }),
            RejoinJob::Rejoin { term, run } => {
                let succeeded = self.run(run, &["--in-turn".to_owned()]).await;
                Observation::AutomaticRejoinCompleted { term, succeeded }
            }
            RejoinJob::CountLoss { term } => {
                let ended = self.command(&["--count-loss".to_owned()]).await;
                Observation::LossCountCompleted {
                    term,
                    succeeded: ended.is_ok_and(|status| status.success()),
                }
            }
        }
    }

    async fn is_interrupted(&self) -> bool {
        let state_dir = self.config.borrow().log.directory.clone();
        let inspection = tokio::task::spawn_blocking(move || rejoin_state(&state_dir)).await;
        // If the state cannot be read, PostgreSQL does not start, and the failed start reports the reason.
        matches!(inspection, Ok(Ok(RejoinState::Interrupted { .. })))
    }

    /// Returns `None` if PostgreSQL does not answer. The probes report the reason.
    async fn replay_delay(&self) -> Option<Nanos> {
        let connector = settings::local(&self.config.borrow()).ok().flatten()?;
        let data_dir = self.config.borrow().postgres.as_ref()?.data_directory.clone();
        let millis = Session::new(connector, &data_dir).replay_delay(Instant::now() + ASK_MAX).await.ok()?;
        Some(Nanos::from_millis(millis.unsigned_abs()))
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
        self.prober.do_send(ProbeLocal);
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

    #[expect(clippy::disallowed_methods, reason = "the rejoin bounds its own steps, and outlives the daemon")]
    async fn command(&self, options: &[String]) -> io::Result<ExitStatus> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["rejoin", "--json"]).args(options);
        command.arg("--config").arg(&self.path);
        // A process whose working directory is the data directory would count as a PostgreSQL process.
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).status().await
    }
}
