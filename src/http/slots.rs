//! Limits the number of connections. A new connection is never refused, because it may be a health check: it displaces the connection
//! that has been inactive for the longest time, among those of the client that has the most. Event streams are inactive by nature, so
//! they are not displaced, and have a smaller limit instead.

use rustix::process::{Resource, getrlimit};
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::rc::Rc;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The maximum number of connections, including event streams.
pub const CONNECTIONS_MAX: usize = 256;
/// The maximum number of event streams.
pub const STREAMS_MAX: usize = 32;
/// The file descriptors that remain for everything else, such as the connections to the daemon.
const DESCRIPTORS_RESERVED: u64 = 32;

/// One connection. It counts until it is evicted, or until its task drops it.
pub(super) struct Slot {
    peer: IpAddr,
    /// When the connection was accepted or last sent a complete request.
    active_at: Cell<Instant>,
    is_stream: Cell<bool>,
    pub(super) evicted: Notify,
}

impl Slot {
    pub(super) fn note_request(&self) {
        self.active_at.set(Instant::now());
        self.is_stream.set(false);
    }
}

pub(super) struct Slots {
    capacity: usize,
    open: RefCell<Vec<Rc<Slot>>>,
    released: Notify,
}

impl Slots {
    pub(super) fn new() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let room = usize::try_from(descriptors.saturating_sub(DESCRIPTORS_RESERVED)).unwrap_or(usize::MAX);
        Self { capacity: room.clamp(2, CONNECTIONS_MAX), open: RefCell::default(), released: Notify::new() }
    }

    pub(super) fn admit(&self, peer: IpAddr) -> Rc<Slot> {
        if self.open.borrow().len() >= self.capacity {
            self.evict();
        }
        let active_at = Cell::new(Instant::now());
        let slot = Rc::new(Slot { peer, active_at, is_stream: Cell::new(false), evicted: Notify::new() });
        self.open.borrow_mut().push(Rc::clone(&slot));
        slot
    }

    pub(super) fn release(&self, slot: &Rc<Slot>) {
        self.open.borrow_mut().retain(|other| !Rc::ptr_eq(other, slot));
        self.released.notify_waiters();
    }

    /// Closes the connection that is least likely to be a health check.
    pub(super) fn evict(&self) {
        let victim = {
            let open = self.open.borrow();
            let candidates = || open.iter().filter(|slot| !slot.is_stream.get());
            let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
            for slot in candidates() {
                *counts.entry(slot.peer).or_default() += 1;
            }
            candidates().min_by_key(|slot| (Reverse(counts.get(&slot.peer)), slot.active_at.get())).cloned()
        };
        if let Some(victim) = victim {
            victim.evicted.notify_one();
            self.release(&victim);
        }
    }

    /// Counts the connection as an event stream, and returns whether there is room for one.
    pub(super) fn begin_stream(&self, slot: &Slot) -> bool {
        let streams = self.open.borrow().iter().filter(|slot| slot.is_stream.get()).count();
        slot.is_stream.set(streams < STREAMS_MAX.min(self.capacity / 2));
        slot.is_stream.get()
    }

    /// Waits until only event streams are open.
    pub(super) async fn drained(&self) {
        while self.open.borrow().iter().any(|slot| !slot.is_stream.get()) {
            self.released.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_client_loses_its_oldest_connection_and_streams_stay() {
        let slots = Slots { capacity: 4, ..Slots::new() };
        let (balancer, flood) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let [check, stream, oldest, newer] = [balancer, flood, flood, flood].map(|peer| slots.admit(peer));
        assert!(slots.begin_stream(&stream));
        let _newest = slots.admit(flood);
        let is_open = |slot| slots.open.borrow().iter().any(|other| Rc::ptr_eq(other, slot));
        assert_eq!([&check, &stream, &oldest, &newer].map(is_open), [true, true, false, true]);
        assert!(slots.begin_stream(&newer));
        assert!(!slots.begin_stream(&check), "streams may take only half of a small capacity");
    }
}
