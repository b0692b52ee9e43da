//! Answers the probes of a local standby that grants no session, from its files and its processes (E21).

use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use crate::watches::service::ServiceLimits;
use pgfo_core::Nanos;
use pgfo_events::{Observation, SessionFailure};
use pgfo_postgres::rejected_line::findings_without_session;
use pgfo_postgres::{
    Answer, ConnInfo, PostmasterStart, Probe, ProbeOutcome, Prober, Sessionless, StartupWait, Step,
};
use pgfo_system::finding::{Check, Finding};
use pgfo_system::proc;
use slog::Logger;
use std::cell::{Cell, RefCell};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

/// The verification of a long WAL continues after this time, and a later probe gets its result.
const INSPECTION_MAX: Duration = Duration::from_secs(2);
const CONFIGURATION_CHECK_MAX: Duration = Duration::from_secs(10);

type Opening = JoinHandle<std::io::Result<Option<Arc<Sessionless>>>>;

pub(crate) struct SessionlessWatch {
    observer: Observer,
    complaint: Complaint,
    standby: RefCell<Option<Arc<Sessionless>>>,
    /// An attempt that a hung disk holds up.
    opening: Cell<Option<Opening>>,
    /// How many inspections of `standby` have had a result.
    inspections: Cell<u32>,
    /// The PID and the start time of the postmaster that last answered a query.
    answered: Cell<Option<(i32, PostmasterStart)>>,
    /// Whether the core takes the instance to grant no session.
    is_reported: Cell<bool>,
}

impl SessionlessWatch {
    pub(crate) fn new(observer: Observer, logger: Logger) -> Self {
        Self {
            observer,
            complaint: Complaint::new(logger),
            standby: RefCell::default(),
            opening: Cell::default(),
            inspections: Cell::default(),
            answered: Cell::default(),
            is_reported: Cell::default(),
        }
    }

    /// Probes the local instance. Also returns whether the answer comes from an inspection.
    pub(crate) async fn probe(
        &self,
        prober: &mut Prober,
        (limits, local): (&ServiceLimits, &ConnInfo),
        deadline: Instant,
    ) -> (Probe, bool) {
        let published = Sessionless::of(&limits.data_dir);
        let mut probe = if published.is_some_and(|it| matches!(it.blocks_login(local), Ok(true))) {
            let outcome = ProbeOutcome::TimedOut { step: Step::Authenticate };
            Probe { outcome, latency: Nanos(0), fresh: true, is_full: false, detail: None }
        } else {
            prober.probe(false, deadline).await
        };
        if let ProbeOutcome::Answered(answer) = &probe.outcome {
            self.see_session(answer).await;
        }
        if !Sessionless::may_cause(&probe.outcome) {
            return (probe, false);
        }
        let inspected = self.inspect(&probe.outcome, limits, local).await.unwrap_or_else(|why| {
            self.complaint.say("could not inspect PostgreSQL, which grants no session", &why);
            None
        });
        let Some(mut answer) = inspected else { return (probe, false) };
        self.complaint.clear();
        self.is_reported.set(true);
        // An older session may still work.
        prober.disconnect();
        let is_locked = probe.outcome != ProbeOutcome::StartingUp;
        let failure = SessionFailure::of_recovery(is_locked, answer.postmaster_start.0);
        self.observer.report(Observation::SessionChecked(Some(failure))).await;
        // E4: a startup process that looks for more WAL has still replayed all that there is.
        if answer.receive_lsn <= answer.replay_lsn {
            answer.startup_wait = StartupWait::RetrieveRetryInterval;
        }
        probe.outcome = ProbeOutcome::Answered(Box::new(answer));
        (probe, true)
    }

    async fn see_session(&self, answer: &Answer) {
        if self.answered.get().is_none_or(|(_, started)| started != answer.postmaster_start) {
            // Without this PID, an inspection would name the postmaster as if it had been restarted, which is safe.
            let backend = proc::stat(answer.backend_pid).ok().flatten();
            self.answered.set(backend.map(|stat| (stat.ppid, answer.postmaster_start)));
        }
        let Some(standby) = self.standby.take() else { return };
        standby.publish(false);
        if self.is_reported.take() {
            self.observer.report(first_session(&standby, answer)).await;
        }
    }

    async fn inspect(
        &self,
        outcome: &ProbeOutcome,
        limits: &ServiceLimits,
        local: &ConnInfo,
    ) -> Result<Option<Answer>, Box<dyn Error>> {
        let known = self.standby.borrow().clone().filter(|it| it.is_in_recovery());
        let Some(standby) = known else { return self.open(limits, local).await.map(|()| None) };
        if self.inspections.get() == 0 && !standby.explains(outcome, local)? {
            return Ok(None);
        }
        let was_open = *outcome != ProbeOutcome::StartingUp;
        let Some(answer) = standby.inspect(was_open, Instant::now() + INSPECTION_MAX).await? else {
            return Ok(None);
        };
        // An ordinary start may have ended between the probe and the first inspection.
        if self.inspections.replace(self.inspections.get().saturating_add(1)) == 0 && !was_open {
            return Ok(None);
        }
        standby.publish(true);
        Ok(Some(answer))
    }

    /// Finds the processes for the next probe. The failed probe of a primary must be reported without a noticeable delay.
    async fn open(&self, limits: &ServiceLimits, local: &ConnInfo) -> Result<(), Box<dyn Error>> {
        let (limits, local, answered) = (limits.clone(), local.clone(), self.answered.get());
        let open = move || Sessionless::open((&limits.bin_dir, &limits.data_dir), &local, answered);
        let mut opening = self.opening.take().unwrap_or_else(|| spawn_blocking(open));
        match timeout_at(Instant::now() + Duration::from_millis(20), &mut opening).await {
            Err(_) => self.opening.set(Some(opening)),
            Ok(opened) => {
                if let Some(standby) = opened?? {
                    self.standby.replace(Some(standby));
                    self.inspections.set(0);
                }
            }
        }
        Ok(())
    }
}

/// Returns the observation that a session has given this answer after `standby` had granted none.
pub(crate) fn first_session(standby: &Sessionless, answer: &Answer) -> Observation {
    match standby.has_given(answer) {
        true => Observation::SessionsBegan {
            named: standby.name().0,
            postmaster_started: answer.postmaster_start.0,
        },
        false => Observation::SessionChecked(None),
    }
}

/// Returns the findings that take the place of the readiness checks.
pub(crate) async fn findings(failure: SessionFailure, data_dir: &Path) -> Vec<Finding> {
    let remedy = if failure.is_locked() {
        "end the primary's transaction that has locked a system catalog"
    } else {
        "if hot_standby is off, turn it on and restart PostgreSQL's service; otherwise end the primary's transactions that have more than 64 \
         subtransactions, including prepared ones"
    };
    let what = "this standby grants no session, so it serves no reads and its readiness is unchecked; it still takes part in a failover";
    let mut found = vec![Finding::new(Check::NoSession, what, remedy)];
    if let Some(standby) = Sessionless::of(data_dir) {
        let unchecked = |why| {
            vec![Finding::new(
                Check::Configuration,
                format!("the configuration files could not be checked: {why}"),
                "check the disks",
            )]
        };
        found.extend(
            findings_without_session(&standby, Instant::now() + CONFIGURATION_CHECK_MAX)
                .await
                .unwrap_or_else(unchecked),
        );
    }
    found
}
