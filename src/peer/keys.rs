//! The key list that the handshakes, the hub and the link's owner share.

use crate::key_list::{Fingerprint, KeyList, KeyObjection, Presented};
use pgfo_system::os;
use std::sync::{Mutex, PoisonError};
use tokio::sync::watch;

/// Returns the time in seconds since 1970-01-01 UTC.
pub fn unix_now() -> i64 {
    os::wall_now().0.div_euclid(1_000_000_000)
}

#[derive(Debug, Default)]
pub(crate) struct Keys {
    pub(crate) list: watch::Sender<KeyList>,
    /// The names of the removed members.
    removed: watch::Sender<Vec<String>>,
    changing: Mutex<()>,
}

impl Keys {
    pub(crate) fn new(list: KeyList) -> Self {
        Self { list: watch::Sender::new(list), ..Self::default() }
    }

    /// Replaces the names of the removed members, and vacates their entries.
    pub(crate) fn set_removed(&self, removed: Vec<String>) {
        self.change(|list| removed.iter().for_each(|name| list.vacate(name, unix_now())));
        self.removed.send_replace(removed);
    }

    pub(crate) fn judge(&self, name: &str, seen: Presented) -> Result<(), KeyObjection> {
        self.list.borrow().judge(name, seen, self.is_removed(name), unix_now())
    }

    /// Judges a key again, because the list may have changed during the handshake, and adopts it. A removed member changes nothing.
    pub(crate) fn admit(&self, name: &str, seen: Presented) -> Result<(), KeyObjection> {
        let (is_removed, now) = (self.is_removed(name), unix_now());
        self.change(|list| {
            list.judge(name, seen, is_removed, now)?;
            if !is_removed {
                list.adopt(name, seen, now);
            }
            Ok(())
        })
    }

    /// Changes the list, and notifies the subscribers if it differs afterwards.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut KeyList) -> T) -> T {
        let _turn = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut list = self.list.borrow().clone();
        let result = change(&mut list);
        if list != *self.list.borrow() {
            self.list.send_replace(list);
        }
        result
    }

    pub(crate) fn redeem(&self, name: &str, key: Fingerprint) {
        self.change(|list| list.redeem(name, key, unix_now()));
    }

    pub(crate) fn is_removed(&self, name: &str) -> bool {
        self.removed.borrow().iter().any(|removed| removed == name)
    }
}
