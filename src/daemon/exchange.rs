//! Keeps the other members informed of state that needs no quorum: the member report, the overrides and the keys. Each is offered
//! when it changes and when a member connects, so a member that was down, lost its files or has just joined receives it too.

use pgfo_api::call::CallError;
use pgfo_events::MemberId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The first and the longest delay before a failed offer is repeated.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// A handle to the exchange. It is cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Exchange {
    /// How often each member has connected.
    connections: watch::Sender<BTreeMap<MemberId, u64>>,
}

impl Exchange {
    pub(crate) fn note_connection(&self, member: MemberId) {
        self.connections.send_modify(|all| *all.entry(member).or_default() += 1);
    }

    /// Calls `offer` for a member when it connects, and for all members when `due` changes. Each member has a task of its own, so
    /// one that hangs delays no other.
    pub(crate) async fn spread<T: 'static>(
        self,
        due: watch::Receiver<T>,
        offer: impl AsyncFn(MemberId) -> Result<(), CallError> + Clone + 'static,
    ) {
        let mut connections = self.connections.subscribe();
        let mut served = BTreeSet::new();
        loop {
            for member in connections.borrow_and_update().keys().filter(|member| served.insert(**member)) {
                actix::spawn(self.clone().keep_informed(*member, due.clone(), offer.clone()));
            }
            if connections.changed().await.is_err() {
                return;
            }
        }
    }

    async fn keep_informed<T>(
        self,
        member: MemberId,
        mut due: watch::Receiver<T>,
        offer: impl AsyncFn(MemberId) -> Result<(), CallError>,
    ) {
        let mut connections = self.connections.subscribe();
        let mut delay = RETRY_MIN;
        loop {
            due.mark_unchanged();
            let count = connections.borrow().get(&member).copied();
            let is_repeated = match offer(member).await {
                Ok(()) => false,
                Err(CallError::TimedOut | CallError::Refused(_)) => true,
                // A new connection may not be usable in both directions yet. An upgraded or returning member connects again.
                Err(CallError::Unreachable | CallError::Unsupported) => delay == RETRY_MIN,
            };
            delay = tokio::select! {
                changed = due.changed() => if changed.is_ok() { RETRY_MIN } else { return },
                _ = connections.wait_for(|all| all.get(&member).copied() != count) => RETRY_MIN,
                () = sleep(delay), if is_repeated => (delay * 2).min(RETRY_MAX),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;

    #[test]
    fn a_member_gets_an_offer_on_connection_on_change_and_after_a_failure() {
        actix::System::new().block_on(async {
            let (hung, slow) = (MemberId(1), MemberId(2));
            let (exchange, due) = (Exchange::default(), watch::Sender::new(()));
            let (sender, mut offers) = mpsc::unbounded_channel();
            let failures = std::rc::Rc::new(std::cell::Cell::new(2_u8));
            actix::spawn(exchange.clone().spread(due.subscribe(), async move |member| {
                if member == hung {
                    std::future::pending::<()>().await;
                }
                let left = failures.replace(failures.get().saturating_sub(1));
                sender.send(left).unwrap();
                if left > 0 { Err(CallError::TimedOut) } else { Ok(()) }
            }));
            exchange.note_connection(hung);
            exchange.note_connection(slow);
            for failures_left in [2, 1, 0] {
                assert_eq!(offers.recv().await, Some(failures_left));
            }
            due.send_replace(());
            assert_eq!(offers.recv().await, Some(0));
            exchange.note_connection(slow);
            assert_eq!(offers.recv().await, Some(0));
        });
    }
}
