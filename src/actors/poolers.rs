//! Orders to the drivers of the connection poolers. The caller continues after a bounded time, whatever the poolers do.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// The time allowed for finding out which poolers respond. Clients are not waiting yet during this time.
const ANSWERS_MAX: Duration = Duration::from_millis(1500);
/// The time that clients wait for the last transactions to end. Earlier transactions have been drained before.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// An order to a pooler's driver.
pub(super) enum Order {
    /// The primary may have changed.
    CheckPrimary,
    /// Reply once it is known whether the pooler responds. A pause follows, and must not wait for a dead pooler.
    Prepare(oneshot::Sender<()>),
    /// Make the pooler's clients wait. Reply once no transaction is left, or at the given time.
    Pause(Instant, oneshot::Sender<()>),
}

/// All configured poolers. The set is empty if none is configured.
#[derive(Clone, Default)]
pub struct Poolers {
    drivers: Rc<RefCell<Vec<mpsc::UnboundedSender<Order>>>>,
    /// Shared with every mandate that was issued since the last revocation.
    revoked: Rc<RefCell<Rc<Cell<bool>>>>,
}

impl Poolers {
    pub(super) fn drive_by(&self, drivers: Vec<mpsc::UnboundedSender<Order>>) {
        *self.drivers.borrow_mut() = drivers;
    }

    /// Returns the flag that shows whether a mandate issued now has been revoked.
    pub(super) fn revoked(&self) -> Rc<Cell<bool>> {
        self.revoked.borrow().clone()
    }

    /// Revokes the mandates, so that no driver that considered this member the primary sends any more commands.
    pub(super) fn revoke(&self) {
        self.revoked.take().set(true);
    }

    /// Makes each driver check immediately which member is the primary, and point its pooler here if it is this member.
    pub(super) fn check_primary(&self) {
        self.revoke();
        for driver in self.drivers.borrow().iter() {
            // A driver that has stopped is replaced, and its replacement runs the check.
            let _gone = driver.send(Order::CheckPrimary);
        }
    }

    /// Makes clients wait instead of failing while PostgreSQL stops. [`Poolers::check_primary`] ends the pause, here or on the next
    /// primary.
    pub(super) async fn pause(&self) {
        self.all(Instant::now() + ANSWERS_MAX, Order::Prepare).await;
        let until = Instant::now() + PAUSE_MAX;
        self.all(until, |done| Order::Pause(until, done)).await;
    }

    async fn all(&self, until: Instant, order: impl Fn(oneshot::Sender<()>) -> Order) {
        let ask = |driver: &mpsc::UnboundedSender<Order>| {
            let (done, answer) = oneshot::channel();
            driver.send(order(done)).ok().map(|()| answer)
        };
        let answers: Vec<_> = self.drivers.borrow().iter().filter_map(ask).collect();
        for answer in answers {
            // Each driver reports its own result.
            let _late = timeout_at(until, answer).await;
        }
    }
}
