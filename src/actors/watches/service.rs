//! Checks that the local primary provides the service that clients need (I4). The check runs rarely while all is well, and
//! immediately when a probe looks abnormal. This module does not judge the results, and reports nothing about an instance that
//! it could not query. A standby only has to accept new sessions.

use super::sessions::{SESSION_MAX, SessionWatch};
use super::shared_failure::{SHARED_FAILURE_MAX, SharedFailure};
use super::storage::StorageWatch;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use pgfo_core::Nanos;
use pgfo_events::{Observation, Service, SignOfLife};
use pgfo_postgres::{
    Connector, LinkError, Pace, Probe, ProbeOutcome, Prober, Proven, SqlState, Stopping, recovery_work,
};
use pgfo_system::control_file::ControlFile;
use pgfo_system::finding::{Check, Finding, Findings};
use pgfo_system::proc;
use slog::Logger;
use std::cell::Cell;
use std::fs::OpenOptions;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

const TEST_COMMIT: &str = "test commit";
/// A probe that takes longer than this is abnormal.
const SLOW: Nanos = Nanos::from_millis(300);
/// A commit that takes longer than this is reported, and the check keeps waiting for it.
const COMMIT_PATIENCE: Duration = Duration::from_secs(2);
/// How often PostgreSQL is asked whether its WAL is stalled.
const STALL_INTERVAL: Duration = Duration::from_millis(1_500);
/// How long the storage has already been hanging when a heartbeat detects it.
const HANG_NOTICED_AFTER: Nanos = Nanos::from_millis(2_000);
/// The interval for checking whether a shutdown has finished. `CHECKS_PER_ROUND` is the number of checks in one round.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const CHECKS_PER_ROUND: usize = 8;
/// WAL senders that do less work than this, in bytes and clock ticks, are only keeping a connection open and send nothing.
const SENT_LEAST: u64 = 256 * 1024;
/// How long an instance that has shut down may keep WAL senders that send nothing. Without this limit, a lost standby would
/// block the shutdown.
const SENDERS_MAX: Duration = Duration::from_secs(10);
/// How long the instance may keep archiving. Any remaining segments stay marked for archiving.
const ARCHIVER_MAX: Duration = Duration::from_secs(2);

/// The time limits for the local PostgreSQL instance.
#[derive(Clone)]
pub struct ServiceLimits {
    pub member: String,
    pub bin_dir: PathBuf,
    pub data_dir: PathBuf,
    /// The interval between test commits while all is well.
    pub proof_interval: Duration,
    /// How long PostgreSQL may fail to serve any client.
    pub not_serving_max: Nanos,
    /// How long crash recovery may take while it makes progress.
    pub recovery_max: Nanos,
    /// How long a shutdown may take, or a recovery that makes no progress.
    pub sign_of_life_max: Nanos,
}

/// Monitors whether the local PostgreSQL instance serves clients.
pub(crate) struct ServiceWatch {
    limits: ServiceLimits,
    sessions: Rc<SessionWatch>,
    observer: Observer,
    findings: Findings,
    /// How many consecutive test commits PostgreSQL has refused.
    refusals: Cell<u32>,
    complaint: Complaint,
    /// Whether a check is in progress. One hanging commit is enough.
    is_checking: Cell<bool>,
    standby: Cell<bool>,
    next: Cell<Option<Instant>>,
    proven: Cell<Proven>,
    last_reported: Cell<Option<Service>>,
    /// When the current failure was first reported.
    failing_since: Cell<Option<Instant>>,
    /// Since when PostgreSQL is known to have shut down or to send no more WAL, and how much work its WAL senders had done at
    /// that time.
    shut_down: Cell<Option<Pace>>,
    /// The work that recovery had done when it was last seen to make progress, and that time.
    recovery: Cell<Option<(u64, Instant)>>,
    storage: StorageWatch,
    pub(crate) shared: SharedFailure,
    is_hang_reported: Cell<bool>,
    /// When PostgreSQL is next asked whether its WAL is stalled.
    stall_due: Cell<Option<Instant>>,
    /// The flush position at which a process was last seen to wait for a write of WAL.
    wal_wait: Cell<Option<String>>,
}

impl ServiceWatch {
    pub(crate) fn new(
        limits: ServiceLimits,
        connector: Connector,
        observer: Observer,
        findings: Findings,
        logger: Logger,
    ) -> Rc<Self> {
        let sessions = Rc::new(SessionWatch {
            connector,
            observer: observer.clone(),
            complaint: Complaint::new(logger.clone()),
            bin_dir: limits.bin_dir.clone(),
            data_dir: limits.data_dir.clone(),
            allowed: limits.not_serving_max,
            state: Cell::default(),
        });
        findings.set(TEST_COMMIT, Vec::new());
        Rc::new(Self {
            limits,
            sessions,
            observer,
            findings,
            refusals: Cell::default(),
            complaint: Complaint::new(logger),
            is_checking: Cell::default(),
            standby: Cell::default(),
            next: Cell::default(),
            proven: Cell::default(),
            last_reported: Cell::default(),
            failing_since: Cell::default(),
            shut_down: Cell::default(),
            recovery: Cell::default(),
            storage: StorageWatch::default(),
            shared: SharedFailure::default(),
            is_hang_reported: Cell::default(),
            stall_due: Cell::default(),
            wal_wait: Cell::default(),
        })
    }

    /// Takes over the report of a watch that this one replaces.
    pub(crate) fn continue_from(&self, earlier: &Self) {
        self.is_hang_reported.set(earlier.is_hang_reported.get());
    }

    /// D5: returns false for a postmaster that is gone, or that a signal or a debugger has stopped. It is not merely slow.
    pub(crate) fn can_postmaster_run(&self) -> bool {
        self.storage.postmaster().is_none_or(|pid| proc::can_run(pid).unwrap_or(true))
    }

    /// D5: reports when the storage begins or ceases to hang. A standby with such storage is no successor.
    pub(crate) fn report_storage(self: &Rc<Self>) {
        let hangs = self.storage.poll(&self.limits.data_dir).is_some();
        if self.is_hang_reported.replace(hangs) != hangs {
            let observer = self.observer.clone();
            actix::spawn(async move { observer.report(Observation::StorageChecked { hangs }).await });
        }
    }

    /// D5: a commit proves that a slow primary is alive, however long its login takes.
    fn check_patiently(self: &Rc<Self>) {
        if self.standby.get() || self.is_checking.replace(true) {
            return;
        }
        let this = self.clone();
        actix::spawn(async move {
            let deadline = Instant::now() + Duration::from_nanos(this.limits.sign_of_life_max.0);
            // The probes report why a login fails.
            if let Ok(link) = this.sessions.connector.open(None, deadline).await
                && let Some(service) = this.committed(link.commit()).await
            {
                // Each of these commits is evidence, so it is reported even if the last one succeeded too.
                this.last_reported.set(this.last_reported.get().filter(|last| *last != Service::Given));
                this.report(service).await;
            }
            this.is_checking.set(false);
        });
    }

    /// E21: records that an inspection has found a standby, which needs no further check.
    pub(crate) fn see_standby(&self) {
        self.standby.set(true);
        self.note_refusal(None);
    }

    /// Records the result of a heartbeat probe. Runs a closer check if the result is abnormal or the next test commit is due.
    pub(crate) fn seen(self: &Rc<Self>, probe: &Probe, kept: &Arc<Mutex<Prober>>) {
        self.watch_storage(&probe.outcome);
        let odd = match &probe.outcome {
            ProbeOutcome::Answered(answer) => {
                let is_promoted = self.standby.replace(answer.in_recovery) && !answer.in_recovery;
                self.shut_down.set(None);
                if answer.in_recovery {
                    self.note_refusal(None);
                }
                is_promoted
                    || self.refusals.get() > 0
                    || !self.sessions.is_sound()
                    || probe.is_full
                    || probe.latency > SLOW
                    || self.last_reported.get().is_some_and(|s| s != Service::Given)
            }
            ProbeOutcome::TooManyClients
            | ProbeOutcome::StartingUp
            | ProbeOutcome::ShuttingDown
            | ProbeOutcome::OtherServerError(_)
            | ProbeOutcome::Reset
            | ProbeOutcome::Closed => true,
            ProbeOutcome::TimedOut { .. } => return self.check_patiently(),
            // No server is listening, the probe could not be made, or only pgfo's own role is refused.
            _ => return,
        };
        if self.standby.get() {
            return self.watch_standby(&probe.outcome);
        }
        let is_due = |at: &Cell<Option<Instant>>| at.get().is_none_or(|at| Instant::now() >= at);
        let (due, stall_due) = (is_due(&self.next), is_due(&self.stall_due));
        if !(odd || due || stall_due) || self.is_checking.replace(true) {
            return;
        }
        if odd || due {
            self.next.set(Some(Instant::now() + self.limits.proof_interval));
        }
        self.stall_due.set(Some(Instant::now() + STALL_INTERVAL));
        let (this, kept) = (self.clone(), kept.clone());
        actix::spawn(async move {
            if odd || due && this.is_written_to(&kept).await || this.is_wal_stalled(&kept).await {
                this.check(&kept).await;
            }
            this.is_checking.set(false);
        });
    }

    /// The prober renews its connection regularly, so a standby needs a session of its own only after an error.
    fn watch_standby(self: &Rc<Self>, outcome: &ProbeOutcome) {
        let is_odd = matches!(outcome, ProbeOutcome::OtherServerError(_)) || !self.sessions.is_sound();
        if !is_odd || self.is_checking.replace(true) {
            return;
        }
        let this = self.clone();
        actix::spawn(async move {
            if this.sessions.open().await.is_err() && !this.sessions.has_standby_data().await {
                this.standby.set(false);
            }
            this.is_checking.set(false);
        });
    }

    /// A hung file system answers every heartbeat from memory, and may hold the data files but not the WAL that a commit needs.
    fn watch_storage(self: &Rc<Self>, outcome: &ProbeOutcome) {
        let is_primary = match outcome {
            ProbeOutcome::Answered(answer) => !answer.in_recovery,
            ProbeOutcome::TimedOut { .. } | ProbeOutcome::TooManyClients => !self.standby.get(),
            _ => false,
        };
        if is_primary && self.storage.hung_for().is_some() {
            let this = self.clone();
            actix::spawn(async move { this.report(Service::NoCommit).await });
        }
    }

    /// Whether processes have waited for a write of WAL since the last check, and none was flushed.
    async fn is_wal_stalled(&self, kept: &Mutex<Prober>) -> bool {
        let now = kept.lock().await.wal_wait(Instant::now() + SESSION_MAX).await;
        self.wal_wait.replace(now.clone()).is_some_and(|before| Some(before) == now)
    }

    async fn is_written_to(&self, kept: &Mutex<Prober>) -> bool {
        kept.lock().await.has_written_since(self.proven.get(), Instant::now() + SESSION_MAX).await
    }

    async fn check(&self, kept: &Mutex<Prober>) {
        let seen = match self.sessions.open().await {
            Ok(link) => self.committed(link.commit()).await,
            // Clients hold all other connections, so PostgreSQL is serving the clients that it has.
            Err(e) if e.outcome == ProbeOutcome::TooManyClients => {
                let kept = kept.lock().await;
                let commit = async {
                    let no_connection = || LinkError::unasked("no connection is available for the check");
                    kept.commit_kept().await.unwrap_or_else(|| Err(no_connection()))
                };
                self.committed(commit).await
            }
            Err(e) if e.outcome == ProbeOutcome::ShuttingDown => Some(self.stopping().await),
            Err(e) if e.outcome == ProbeOutcome::StartingUp => Some(Service::Refused(SignOfLife::StartingUp)),
            Err(e) => self.failure(&e).await,
        };
        if let Some(service) = seen {
            self.report(service).await;
        }
    }

    /// Waits for a commit however long it takes, and reports while it is waiting.
    async fn committed(&self, commit: impl Future<Output = Result<Proven, LinkError>>) -> Option<Service> {
        let mut commit = std::pin::pin!(commit);
        let begun = Instant::now();
        let bound = Duration::from_nanos(self.limits.not_serving_max.0);
        let recovered = self.last_reported.get() == Some(Service::Refused(SignOfLife::StartingUp));
        let done = loop {
            match timeout(COMMIT_PATIENCE, &mut commit).await {
                Ok(done) => break done,
                // After a recovery, all clients reconnect at once. The recovery time is not counted against this commit.
                Err(_) if recovered && begun.elapsed() < bound => {}
                Err(_) => self.report(Service::NoCommit).await,
            }
        };
        self.note_refusal(done.as_ref().err().filter(|error| error.sqlstate().is_some()));
        match done {
            Ok(proven) => {
                self.proven.set(proven);
                Some(Service::Given)
            }
            // PostgreSQL terminated all sessions because of this commit, for example because it has no space for WAL.
            Err(e) if matches!(e.outcome, ProbeOutcome::Closed | ProbeOutcome::Reset) => {
                Some(Service::NoCommit)
            }
            Err(e) => self.failure(&e).await,
        }
    }

    /// Reports a test commit that fails repeatedly, whatever its error is. Only a failure of the server also leads to a failover.
    fn note_refusal(&self, error: Option<&LinkError>) {
        let refusals = error.map_or(0, |_| self.refusals.get().saturating_add(1));
        if self.refusals.replace(refusals) == 0 {
            return;
        }
        let finding = error.map(|error| match error.is_denied() {
            true => Finding::new(
                Check::TestCommitDenied,
                format!("pgfo cannot check whether this primary commits: {error}"),
                "restore that privilege",
            ),
            false => Finding::new(
                Check::TestCommit,
                format!("this primary cannot commit: {error}"),
                "PostgreSQL's log has the details and a hint",
            ),
        });
        self.findings.set(TEST_COMMIT, finding.into_iter().collect());
    }

    /// A smart shutdown refuses new clients until the last session has ended, which a connection pool never lets happen.
    async fn awaits_sessions(&self) -> bool {
        let dir = self.limits.data_dir.clone();
        matches!(tokio::task::spawn_blocking(move || ControlFile::read(&dir)).await, Ok(Ok(control)) if control.is_in_production())
    }

    /// PostgreSQL uses the same SQLSTATE for a role that lacks a privilege and for files that the operating system denies it
    /// access to. The daemon runs as the same user, so it checks those files itself.
    async fn failure(&self, error: &LinkError) -> Option<Service> {
        match error.outcome {
            ProbeOutcome::OtherServerError(state) if state.0 == *b"42501" => {
                let dir = self.limits.data_dir.clone();
                let barred = tokio::task::spawn_blocking(move || is_barred(&dir)).await.unwrap_or(false);
                barred.then_some(Service::Refused(SignOfLife::ServerError(state.0)))
            }
            _ => failure(error),
        }
    }

    /// PostgreSQL terminates its sessions, writes a checkpoint, sends the remaining WAL to the standbys, archives, and exits.
    /// Once the checkpoint is written, no remaining process can write. PostgreSQL is then given the time that it usually needs.
    async fn stopping(&self) -> Service {
        for _ in 0..CHECKS_PER_ROUND {
            match Stopping::inspect(&self.limits.data_dir).await {
                Ok(Stopping::Writes(_)) => self.shut_down.set(None),
                Ok(seen) => {
                    let now = Instant::now();
                    let mut pace = self.shut_down.get().unwrap_or_else(|| Pace::begin(now, SENT_LEAST));
                    let idle = pace.idle(seen, now);
                    self.shut_down.set(Some(pace));
                    if idle >= if seen == Stopping::Archives { ARCHIVER_MAX } else { SENDERS_MAX } {
                        return Service::Stopped;
                    }
                }
                Err(why) => {
                    self.complaint.say("could not determine the progress of PostgreSQL's shutdown", &why)
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        Service::Refused(SignOfLife::ShuttingDown)
    }

    async fn report(&self, service: Service) {
        let hung_for = self.storage.hung_for();
        let is_hung = hung_for.is_some();
        // A commit does not refute a storage probe that has been hanging since before the report. If the hanging probe began
        // later, the storage is only slow.
        let since = self.failing_since.get();
        if service == Service::Given
            && hung_for.is_some_and(|hung| since.is_none_or(|at| hung >= at.elapsed()))
        {
            return;
        }
        self.failing_since.set((service != Service::Given).then(|| since.unwrap_or_else(Instant::now)));
        let before = self.last_reported.replace(Some(service));
        // A watch that has just started always reports, because the previous watch's report may still be in effect.
        if service == Service::Given && before == Some(Service::Given) {
            return;
        }
        let allowed = match service {
            Service::Given | Service::Stopped => Nanos(0),
            Service::Refused(SignOfLife::ShuttingDown) if self.awaits_sessions().await => {
                self.limits.not_serving_max
            }
            Service::Refused(SignOfLife::ShuttingDown) => self.limits.sign_of_life_max,
            Service::Refused(SignOfLife::StartingUp) if self.recovers().await => self.limits.recovery_max,
            Service::Refused(SignOfLife::StartingUp) => self.limits.sign_of_life_max,
            // The storage had already been hanging for about this long when the hang was first reported.
            Service::NoCommit if is_hung => {
                Nanos(self.limits.not_serving_max.0.saturating_sub(HANG_NOTICED_AFTER.0))
            }
            Service::Refused(SignOfLife::ServerError(state))
                if self.shared.is_shared(SqlState(state)).await =>
            {
                SHARED_FAILURE_MAX
            }
            Service::Refused(_) | Service::NoCommit => self.limits.not_serving_max,
        };
        self.observer.report(Observation::ServiceSeen { service, allowed }).await;
    }

    /// Whether recovery has made progress recently. A recovery that cannot be checked is not considered stalled.
    async fn recovers(&self) -> bool {
        let dir = self.limits.data_dir.clone();
        let Ok(Ok(work)) = tokio::task::spawn_blocking(move || recovery_work(&dir)).await else {
            return true;
        };
        let (before, since) = self.recovery.get().unwrap_or((0, Instant::now()));
        let since = if work == before { since } else { Instant::now() };
        self.recovery.set(Some((work, since)));
        since.elapsed() < Duration::from_nanos(self.limits.sign_of_life_max.0)
    }
}

/// Returns what a server error means for the service. An error about pgfo's role or about the query itself means nothing.
fn failure(error: &LinkError) -> Option<Service> {
    match error.outcome {
        ProbeOutcome::StartingUp => Some(Service::Refused(SignOfLife::StartingUp)),
        ProbeOutcome::ShuttingDown => Some(Service::Refused(SignOfLife::ShuttingDown)),
        _ => error.server_failure().map(|state| Service::Refused(SignOfLife::ServerError(state.0))),
    }
}

/// Whether the operating system denies this user read or write access to the data, for example after `chmod` or a read-only
/// remount.
fn is_barred(data_dir: &Path) -> bool {
    let control = OpenOptions::new().read(true).write(true).open(data_dir.join("global/pg_control"));
    control.is_err_and(|e| matches!(e.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem))
}
