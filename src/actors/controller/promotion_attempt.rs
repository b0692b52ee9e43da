//! Tracks a promotion whose outcome is unknown because it timed out or was interrupted. Once no PostgreSQL process is left, the
//! data directory shows the outcome: a promotion starts a timeline and writes its history file first. A promotion that may
//! still happen must never be reported as failed.

use super::fence::Fenced;
use pgfo_core::BootNanos;
use pgfo_events::{Term, Timeline};
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

/// A promotion that was ordered and whose outcome is unknown.
pub(super) struct Attempt {
    pub(super) term: Term,
    /// All timelines that had a history file before the promotion. The highest one is not enough: a promotion takes the first
    /// free number above its own timeline, and a leftover history file may have a higher number. `None` means that the order
    /// has not been sent to PostgreSQL yet.
    pub(super) known: Option<BTreeSet<Timeline>>,
    /// When the attempt was recorded. A fence that began earlier proves nothing about the attempt.
    pub(super) at: BootNanos,
}

impl Attempt {
    /// Whether the fence guarantees that this promotion can no longer happen. A fence is reported more than once, and may be
    /// reported late.
    pub(super) fn is_ended_by(&self, fence: &Fenced) -> bool {
        fence.outcome.sealed && fence.outcome.nothing_left && self.at < fence.begun
    }

    /// Whether the order of this term has not been sent to PostgreSQL yet.
    pub(super) fn is_unsent(&self, term: Term) -> bool {
        self.term == term && self.known.is_none()
    }
}

/// Returns the timelines that have a history file in the WAL directory.
pub(super) fn histories(wal: &Path) -> io::Result<BTreeSet<Timeline>> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(wal)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".history"));
        found.extend(number.and_then(|number| u32::from_str_radix(number, 16).ok()).map(Timeline));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_core::Nanos;
    use pgfo_events::FenceOutcome;

    #[test]
    fn a_promotion_shows_among_the_histories() {
        let wal = tempfile::tempdir().unwrap();
        let write = |name: &str| fs::write(wal.path().join(name), "").unwrap();
        write("000000020000000000000003");
        write("xlogtemp.17");
        assert_eq!(histories(wal.path()).unwrap(), BTreeSet::new());
        // A leftover, for example from a restore. The promotion did not write it, because a promotion takes the first free
        // number.
        write("0000000A.history");
        let before = histories(wal.path()).unwrap();
        assert_eq!(before, BTreeSet::from([Timeline(10)]));
        write("00000002.history");
        assert_ne!(histories(wal.path()).unwrap(), before);
        assert!(histories(&wal.path().join("gone")).is_err(), "a missing directory proves nothing");
    }

    #[test]
    fn an_order_is_taken_back_until_postgresql_is_notified() {
        let attempt = |known| Attempt { term: Term(2), known, at: BootNanos(100) };
        assert!(attempt(None).is_unsent(Term(2)));
        assert!(!attempt(None).is_unsent(Term(1)), "the order belongs to another term");
        assert!(!attempt(Some(BTreeSet::new())).is_unsent(Term(2)), "the promotion may still happen");
    }

    #[test]
    fn only_a_complete_fence_that_began_later_ends_a_promotion() {
        let attempt = Attempt { term: Term(2), known: None, at: BootNanos(100) };
        let fence = |begun, nothing_left| {
            let outcome =
                FenceOutcome { sealed: true, nothing_left, killed: 1, took: Nanos(1), trouble: None };
            Fenced { outcome, begun: BootNanos(begun) }
        };
        assert!(attempt.is_ended_by(&fence(101, true)));
        assert!(!attempt.is_ended_by(&fence(101, false)));
        assert!(!attempt.is_ended_by(&fence(99, true)), "the fence was reported late");
    }
}
