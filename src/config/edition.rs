//! A value that the members replicate without a quorum. Of two copies, the greater one wins.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One override. The higher edition wins. Two commands that ran at the same time can have the same edition, and the greater
/// value wins then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Override<T> {
    /// Increases with each command. It is 0 until the first one.
    pub edition: u32,
    /// `None` if the file applies.
    pub value: Option<T>,
}

impl<T> Default for Override<T> {
    fn default() -> Self {
        Self { edition: 0, value: None }
    }
}

impl<T> Override<T> {
    pub(super) fn replace(&mut self, value: Option<T>) {
        *self = Self { edition: self.edition.saturating_add(1), value };
    }
}

/// Returns the newer entry for each key.
pub(super) fn merge_entries<K: Ord + Clone, T: Ord + Clone>(
    ours: &BTreeMap<K, Override<T>>,
    theirs: &BTreeMap<K, Override<T>>,
) -> BTreeMap<K, Override<T>> {
    let mut merged = ours.clone();
    for (key, theirs) in theirs {
        let ours = merged.entry(key.clone()).or_default();
        *ours = theirs.max(ours).clone();
    }
    merged
}
