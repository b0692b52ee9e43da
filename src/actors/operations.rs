//! What the PostgresController's operations work with: to freeze, to promote, to follow, to catch up. Each observes its own
//! outcome and tells it; none decides, and a call that timed out is unknown.

use super::answer::answer_of;
use super::attempt::Attempt;
use super::complaint::Complaint;
use super::controller_config::OperatorConfig;
use super::guard_link::FENCE_ANSWER_MAX;
use super::held::Held;
use super::observer::Observer;
use super::peers::Envelope;
use super::poolers::Poolers;
use super::whole_records::WholeRecords;
use crate::core::{Nanos, Watch};
use crate::events::{Announcement, Answer, FenceOutcome, FenceReason, Observation};
use crate::os;
use crate::peer::PeerHandle;
use crate::postgres::{Postmaster, PostmasterError, Session, Sweep, UpstreamSettings, kill_leftovers};
use slog::Logger;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How often PostgreSQL is looked at while something is waited for.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Deadline of one look.
pub(super) const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// What a member learned of its own configuration by using it, by the key that it is about.
pub type Notes = Rc<RefCell<BTreeMap<&'static str, String>>>;

/// What an operation works with; shared by operations that follow each other.
#[derive(Clone)]
pub(super) struct Tools {
    pub(super) config: OperatorConfig,
    pub(super) session: Rc<Mutex<Session>>,
    pub(super) upstream: Rc<RefCell<Option<UpstreamSettings>>>,
    /// What is saved beside the log, as far as this process wrote it.
    pub(super) saved: Rc<RefCell<Option<UpstreamSettings>>>,
    /// Shared, so that what goes on for long knows the newest winner.
    pub(super) watch: Rc<RefCell<Watch>>,
    /// The promotion whose outcome was not seen.
    pub(super) attempt: Rc<RefCell<Option<Attempt>>>,
    pub(super) observer: Observer,
    pub(super) peers: PeerHandle<Envelope>,
    pub(super) poolers: Poolers,
    /// How far what was received counts.
    pub(super) records: Rc<WholeRecords>,
    /// What is wrong with what the operator configured, for whoever looks at the status.
    pub(super) notes: Notes,
    /// Why leftover recovery targets can't be looked for.
    pub(super) unseen_targets: Rc<Complaint>,
    /// Why `restore_command` can't be checked or adjusted.
    pub(super) archive_access: Rc<Complaint>,
    /// Which replication slots are left over that can't be dropped.
    pub(super) left_slots: Rc<Complaint>,
    /// What of PostgreSQL is known to live.
    pub(super) held: Held,
    pub(super) logger: Logger,
}

impl Tools {
    pub(super) fn until(&self, length: Duration) -> Instant {
        Instant::now() + length
    }

    /// The newest winner that was announced.
    pub(super) fn winner(&self) -> Option<Announcement> {
        self.watch.borrow().winner().copied()
    }

    /// Whether it is certain that no postmaster runs: not being able to look is no evidence.
    pub(super) fn runs_not(&self) -> bool {
        let runs_not =
            matches!(Postmaster::open(&self.config.data_dir), Err(PostmasterError::NotRunning { .. }));
        // I2: one that answers without being seen may well run.
        runs_not && !self.held.answering.is_another()
    }

    /// What the local PostgreSQL says of itself, over the session that stands: its clients may take every other connection.
    pub(super) async fn look(&self, deadline: Instant) -> Result<Answer, String> {
        let answer = self.session.lock().await.ask(deadline).await;
        answer.map(|answer| answer_of(&answer)).map_err(|why| why.to_string())
    }

    /// Looks until it says what is waited for; `None`: it did not until the deadline.
    pub(super) async fn await_answer<T>(
        &self,
        deadline: Instant,
        found: impl Fn(&Answer) -> Option<T>,
    ) -> Option<T> {
        loop {
            if let Some(found) = self.look(deadline).await.ok().as_ref().and_then(&found) {
                return Some(found);
            }
            if Instant::now() >= deadline {
                return None;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    /// With fencing off nothing that runs is stopped; what a dead postmaster left behind is.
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
                    (false, killed, Some(format!("{} processes left", left.len())))
                }
                Ok(Sweep::Unknown(e)) => (false, 0, Some(e.to_string())),
                Err(e) => (false, 0, Some(e.to_string())),
            }
        } else {
            (false, 0, Some("fencing is off: PostgreSQL goes on".to_owned()))
        };
        let took = Nanos(os::boot_now().nanos_since(begun));
        let outcome = FenceOutcome { sealed: false, nothing_left, killed, took, trouble };
        self.observer.tell(Observation::FenceCompleted(outcome)).await;
    }
}
