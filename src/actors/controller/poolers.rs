//! Orders to the drivers of the connection poolers. The caller continues after a bounded time, whatever the poolers do.

use pgfo_core::MemberView;
use pgfo_events::{MemberId, Unelectable};
use pgfo_postgres::pooler::Trouble;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// The time allowed for finding out which poolers respond. Clients are not waiting yet during this time.
const ANSWERS_MAX: Duration = Duration::from_millis(1500);
/// The time that clients wait for the last transactions to end. Earlier transactions have been drained before.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time that paused clients wait for the poolers to load the successor's file.
const TRIAL_MAX: Duration = Duration::from_secs(1);

/// The remedy for a member's file that a pooler does not load.
pub const POOLER_FILE_REMEDY: &str = "write that file on PgBouncer's host, with the host and port of the member's conninfo; \
    pgfo tries it again when PgBouncer is idle, and a reload of pgfo on the primary discards this result";

/// Returns whether a member could ever become the primary.
pub(crate) fn could_lead(view: &MemberView, member: MemberId) -> bool {
    let electable = if member == view.me() {
        Some(view.electable())
    } else {
        view.heartbeat(member).map(|h| h.electable)
    };
    !view.settings.is_witness(member) && electable != Some(Err(Unelectable::PriorityZero))
}

/// An order to a pooler's driver.
pub(crate) enum Order {
    /// The primary may have changed.
    CheckPrimary,
    /// Reply once it is known whether the pooler responds. A pause follows, and must not wait for a dead pooler.
    Prepare(oneshot::Sender<()>),
    /// Make the pooler's clients wait. Reply once no transaction is left, or at the given time.
    Pause(Instant, oneshot::Sender<()>),
    /// Load the successor's file while the clients are paused, and reply with its problem.
    TrySuccessor(oneshot::Sender<Option<String>>),
}

/// All configured poolers. The set is empty if none is configured.
#[derive(Clone, Default)]
pub struct Poolers {
    drivers: Rc<RefCell<Vec<mpsc::UnboundedSender<Order>>>>,
    /// Shared with every mandate that was issued since the last revocation.
    revoked: Rc<RefCell<Rc<Cell<bool>>>>,
    /// For each pooler, the problem with each member's file that it did not load correctly.
    wrong_files: Rc<RefCell<BTreeMap<String, BTreeMap<String, Trouble>>>>,
    /// When an operator last asked for the status.
    asked_at: Rc<Cell<Option<Instant>>>,
}

impl Poolers {
    /// Returns the problem with each member's file that the pooler at `address` did not load correctly.
    pub fn wrong_files(&self, address: &str) -> BTreeMap<String, String> {
        let describe = |(member, wrong): (&String, &Trouble)| {
            (member.clone(), format!("PgBouncer {address} cannot be redirected to {member}: {wrong}"))
        };
        self.wrong_files.borrow().get(address).into_iter().flatten().map(describe).collect()
    }

    /// Returns whether a member's file lacked one of the cluster's databases when the pooler at `address` last loaded it.
    pub(crate) fn lacks_database(&self, address: &str, member: &str) -> bool {
        let all = self.wrong_files.borrow();
        matches!(all.get(address).and_then(|files| files.get(member)), Some(Trouble::LacksDatabase { .. }))
    }

    pub(crate) fn note_file(&self, address: &str, member: &str, problem: Option<Trouble>) {
        let mut all = self.wrong_files.borrow_mut();
        let of_pooler = all.entry(address.to_owned()).or_default();
        match problem {
            Some(problem) => of_pooler.insert(member.to_owned(), problem),
            None => of_pooler.remove(member),
        };
    }

    /// Brings the next proof of each pooler forward.
    pub fn recheck(&self) {
        self.asked_at.set(Some(Instant::now()));
    }

    pub(crate) fn was_asked_since(&self, time: Instant) -> bool {
        self.asked_at.get().is_some_and(|asked| asked >= time)
    }

    pub(crate) fn drive_by(&self, drivers: Vec<mpsc::UnboundedSender<Order>>) {
        *self.drivers.borrow_mut() = drivers;
    }

    /// Returns the flag that shows whether a mandate issued now has been revoked.
    pub(crate) fn revoked(&self) -> Rc<Cell<bool>> {
        self.revoked.borrow().clone()
    }

    /// Revokes the mandates, so that no driver that considered this member the primary sends any more commands.
    pub(crate) fn revoke(&self) {
        self.revoked.take().set(true);
    }

    /// Makes each driver check immediately which member is the primary, and point its pooler here if it is this member.
    pub(crate) fn check_primary(&self) {
        self.revoke();
        for driver in self.drivers.borrow().iter() {
            // A driver that has stopped is replaced, and its replacement runs the check.
            let _gone = driver.send(Order::CheckPrimary);
        }
    }

    /// Makes clients wait instead of failing while PostgreSQL stops. [`Poolers::check_primary`] ends the pause, here or on the next
    /// primary. Fails if a pooler cannot be redirected to the successor.
    pub async fn pause(&self) -> Result<(), String> {
        self.all(Instant::now() + ANSWERS_MAX, Order::Prepare).await;
        let until = Instant::now() + PAUSE_MAX;
        self.all(until, |done| Order::Pause(until, done)).await;
        let wrong =
            self.all(Instant::now() + TRIAL_MAX, Order::TrySuccessor).await.into_iter().flatten().next();
        wrong.map_or(Ok(()), |why| Err(format!("{why}; correct that file on PgBouncer's host")))
    }

    /// Returns the replies that arrive in time.
    async fn all<T>(&self, until: Instant, order: impl Fn(oneshot::Sender<T>) -> Order) -> Vec<T> {
        let ask = |driver: &mpsc::UnboundedSender<Order>| {
            let (done, answer) = oneshot::channel();
            driver.send(order(done)).ok().map(|()| answer)
        };
        let answers: Vec<_> = self.drivers.borrow().iter().filter_map(ask).collect();
        let mut replies = Vec::new();
        for answer in answers {
            // Each driver reports its own failure.
            replies.extend(timeout_at(until, answer).await.ok().and_then(Result::ok));
        }
        replies
    }
}
