//! The state shared by the PostgresController's operations: freeze, promote, follow and catch up. Each operation observes and
//! reports its own outcome. No operation makes decisions, and a call that timed out has an unknown outcome.

use super::config::ControllerConfig;
use super::guard_link::FENCE_ANSWER_MAX;
use super::planned_shutdown::PlannedShutdown;
use super::poolers::Poolers;
use super::promotion_attempt::Attempt;
use super::written_wal::Written;
use crate::peers::Envelope;
use crate::support::answer::answer_of;
use crate::support::complaint::Complaint;
use crate::support::observer::Observer;
use crate::watches::held::Held;
use pgfo_core::{Nanos, Watch};
use pgfo_events::{Announcement, Answer, FenceOutcome, FenceReason, Observation, Term};
use pgfo_peer::PeerHandle;
use pgfo_postgres::{
    Postmaster, PostmasterError, RecordScanner, Session, Sweep, UpstreamSettings, WalDamage, kill_leftovers,
};
use pgfo_system::os;
use pgfo_system::wait::Wait;
use slog::Logger;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The interval at which PostgreSQL is polled while an operation waits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The timeout for one query.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The problems that a member found in its own configuration while using it, by configuration key.
pub type Notes = Rc<RefCell<BTreeMap<&'static str, String>>>;

/// The state that an operation needs. Consecutive operations share it.
#[derive(Clone)]
pub(super) struct Tools {
    pub(super) config: Rc<ControllerConfig>,
    pub(super) session: Rc<Mutex<Session>>,
    pub(super) upstream: Rc<RefCell<Option<UpstreamSettings>>>,
    /// The settings that this process has saved next to the event log.
    pub(super) saved: Rc<RefCell<Option<UpstreamSettings>>>,
    /// Shared, so that a long-running operation knows the newest winner.
    pub(super) watch: Rc<RefCell<Watch>>,
    /// The promotion whose outcome is unknown.
    pub(super) attempt: Rc<RefCell<Option<Attempt>>>,
    pub(super) observer: Observer,
    pub(super) prober: actix::Recipient<super::ProbeLocal>,
    pub(super) peers: PeerHandle<Envelope>,
    pub(super) poolers: Poolers,
    pub(super) shutdown: PlannedShutdown,
    pub(super) fetcher: super::wal_source::WalFetcher,
    pub(super) fetched: Rc<Cell<Option<(Written, RecordScanner)>>>,
    /// The damage that the last freeze or replay has found, until it is overwritten (E18).
    pub(super) damage: Rc<Cell<Option<WalDamage>>>,
    /// The newest winner's term at the first freeze for a later election, and the time of that freeze.
    pub(super) election_since: Rc<Cell<Option<(Term, Instant)>>>,
    /// Why `pg_wal` cannot be checked or repaired.
    pub(super) wal_trouble: Rc<Complaint>,
    /// Problems with the operator's configuration, shown in the status.
    pub(super) notes: Notes,
    /// Why the check for leftover recovery targets fails.
    pub(super) unseen_targets: Rc<Complaint>,
    /// Why `restore_command` cannot be checked or adjusted.
    pub(super) archive_access: Rc<Complaint>,
    /// The leftover replication slots that cannot be dropped.
    pub(super) left_slots: Rc<Complaint>,
    /// Why this standby cannot be set up to copy failover slots.
    pub(super) slot_sync: Rc<Complaint>,
    /// The PostgreSQL processes that are known to be running.
    pub(super) held: Held,
    pub(super) logger: Logger,
}

impl Tools {
    pub(super) fn until(&self, length: Duration) -> Instant {
        Instant::now() + length
    }

    /// Returns a session for observing an operation that holds the first one. It connects when it is first used.
    pub(super) fn second_session(&self) -> Session {
        Session::new(self.config.local.clone(), &self.config.data_dir)
    }

    /// The newest winner that was announced.
    pub(super) fn winner(&self) -> Option<Announcement> {
        self.watch.borrow().winner().copied()
    }

    /// Whether it is certain that no postmaster is running. A failed check is not evidence.
    pub(super) fn runs_not(&self) -> bool {
        let runs_not =
            matches!(Postmaster::open(&self.config.data_dir), Err(PostmasterError::NotRunning { .. }));
        // I2: an instance that answers may be running even though its processes are not visible.
        runs_not && !self.held.answering.is_another()
    }

    /// Queries the status of the local PostgreSQL instance. The existing session is used, because clients may have taken all
    /// other connections.
    pub(super) async fn query_status(&self, deadline: Instant) -> Result<Answer, String> {
        let answer = self.session.lock().await.ask(deadline).await;
        answer.map(|answer| answer_of(&answer)).map_err(|why| why.to_string())
    }

    /// Polls PostgreSQL until `found` accepts the response. Returns `None` if that does not happen before the deadline.
    pub(super) async fn await_answer<T>(
        &self,
        deadline: Instant,
        found: impl Fn(&Answer) -> Option<T>,
    ) -> Option<T> {
        let check = async || self.query_status(deadline).await.ok().as_ref().and_then(&found);
        Wait::until(deadline, POLL_INTERVAL).poll_async(check).await.ok()
    }

    /// With fencing off, a running instance is never stopped. Only the processes that a dead postmaster left behind are killed.
    pub(super) async fn sweep_only(&self, why: FenceReason) {
        let begun = os::boot_now();
        let dead =
            matches!(why, FenceReason::PostmasterGone | FenceReason::FoundDown | FenceReason::SwitchedOver)
                && self.runs_not();
        let (nothing_left, killed, trouble) = if dead {
            let dir = self.config.data_dir.clone();
            let until = std::time::Instant::now() + FENCE_ANSWER_MAX;
            match tokio::task::spawn_blocking(move || kill_leftovers(&dir, until)).await {
                Ok(Sweep::Gone { killed, .. }) => (true, killed, None),
                Ok(Sweep::Remains { killed, left }) => {
                    (false, killed, Some(format!("{} processes are still running", left.len())))
                }
                Ok(Sweep::Unknown(e)) => (false, 0, Some(e.to_string())),
                Err(e) => (false, 0, Some(e.to_string())),
            }
        } else {
            (false, 0, Some("fencing is off, so PostgreSQL keeps running".to_owned()))
        };
        let took = Nanos(os::boot_now().nanos_since(begun));
        let outcome = FenceOutcome { sealed: false, nothing_left, killed, took, trouble };
        self.observer.report(Observation::FenceCompleted(outcome)).await;
    }
}
