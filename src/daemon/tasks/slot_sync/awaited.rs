//! Chooses the physical slots for which the primary's logical decoding waits. A consumer must not get ahead of a member that can
//! take over, and must not wait long for a member that is gone.

use pgfo_events::Lsn;
use pgfo_postgres::{AWAITS_STANDBY, SlotReceiver};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// What the primary reports in one round.
pub(super) struct Seen<'a> {
    pub(super) flushed: Lsn,
    /// The current value of `synchronized_standby_slots`.
    pub(super) listed: &'a [String],
    /// The members that stream from the primary.
    pub(super) receivers: &'a [&'a SlotReceiver],
    /// How many synchronous standbys an election can count on to have each commit. It is 0 without quorum commit.
    pub(super) confirmations: usize,
}

/// The progress of one slot.
struct Progress {
    /// The end of the primary's WAL at `since`.
    target: Lsn,
    since: Instant,
    keeps_up: bool,
}

/// What one run of the primary has seen of the slots.
pub(super) struct Awaited {
    began: Instant,
    slots: BTreeMap<String, Progress>,
}

impl Awaited {
    pub(super) const fn new(now: Instant) -> Self {
        Self { began: now, slots: BTreeMap::new() }
    }

    /// Returns the slots to list, sorted. A slot is listed for as long as it lags by less than `patience`.
    ///
    /// `patience` must exceed the lease. A primary that is cut off from its standbys is then fenced before it stops waiting for
    /// them.
    pub(super) fn next(&mut self, seen: &Seen, patience: Duration, now: Instant) -> Vec<String> {
        let streaming: BTreeMap<&str, &SlotReceiver> =
            seen.receivers.iter().filter_map(|one| Some((one.slot.as_deref()?, *one))).collect();
        let listed = seen.listed.iter().map(String::as_str).filter(|name| *name != AWAITS_STANDBY);
        let listed: BTreeSet<&str> = listed.collect();
        self.slots.retain(|name, _| listed.contains(&**name) || streaming.contains_key(&**name));
        for name in listed.iter().chain(streaming.keys()) {
            let restarted = |keeps_up| Progress { target: seen.flushed, since: now, keeps_up };
            let slot = self.slots.entry((*name).to_owned()).or_insert(restarted(listed.contains(name)));
            if streaming.get(name).is_some_and(|one| one.flushed >= Some(slot.target)) {
                *slot = restarted(true);
            } else if now - slot.since > patience {
                *slot = restarted(false);
            }
        }
        let keeping_up = self.slots.iter().filter(|(_, slot)| slot.keeps_up);
        let mut next: BTreeSet<&str> = keeping_up.map(|(name, _)| name.as_str()).collect();
        // Commits wait for a synchronous standby however slow it is, and so does decoding.
        let synchronous = || streaming.iter().filter(|(_, one)| one.is_synchronous).map(|(name, _)| *name);
        let confirming = |next: &BTreeSet<&str>| synchronous().filter(|name| next.contains(name)).count();
        if confirming(&next) < seen.confirmations {
            next.extend(synchronous());
        }
        // After a promotion, the standbys need a moment to attach.
        let is_new = now - self.began <= patience && seen.listed.iter().any(|name| name == AWAITS_STANDBY);
        if confirming(&next) < seen.confirmations || is_new && next.is_empty() {
            next.insert(AWAITS_STANDBY);
        }
        next.into_iter().map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The primary's position, the confirmations, and the receivers with their positions. An upper-case receiver is synchronous.
    type Round<'a> = (u64, usize, &'a [(&'a str, u64)]);

    /// Runs one round per second with a patience of 3 s, and returns the list after each round.
    fn lists(first: &str, rounds: &[Round<'_>]) -> Vec<String> {
        let start = Instant::now();
        let (mut awaited, mut listed) = (Awaited::new(start), vec![first.to_owned()]);
        let round = |(second, (flushed, confirmations, receivers)): (u64, &Round<'_>)| {
            let receiver = |(name, at): &(&str, u64)| SlotReceiver {
                slot: Some(name.to_lowercase()),
                flushed: Some(Lsn(*at)),
                is_synchronous: name.starts_with(char::is_uppercase),
                ..SlotReceiver::default()
            };
            let receivers: Vec<_> = receivers.iter().map(receiver).collect();
            let receivers = &receivers.iter().collect::<Vec<_>>();
            let seen =
                Seen { flushed: Lsn(*flushed), listed: &listed, receivers, confirmations: *confirmations };
            listed = awaited.next(&seen, Duration::from_secs(3), start + Duration::from_secs(second));
            listed.join(" ").replace(AWAITS_STANDBY, "-")
        };
        (0..).zip(rounds).map(round).collect()
    }

    #[test]
    fn a_member_that_is_gone_or_stalled_leaves_after_the_patience_and_returns_when_it_has_caught_up() {
        for lost in [&[][..], &[("a", 10)]] {
            let mut rounds = vec![(10, 0, &[("a", 10)][..]), (20, 0, &[("a", 10)])];
            rounds.extend([(20, 0, lost); 4]);
            rounds.extend([(30, 0, &[("a", 15)][..]), (40, 0, &[("a", 35)])]);
            let lists = lists("a", &rounds);
            assert_eq!(lists, ["a", "a", "a", "a", "a", "", "", "a"], "{lost:?}");
        }
    }

    #[test]
    fn a_new_primary_waits_for_its_first_standby_but_not_for_ever() {
        let rounds = [(10, 0, &[][..]), (20, 0, &[("b", 10)]), (30, 0, &[("b", 20)])];
        assert_eq!(lists(AWAITS_STANDBY, &rounds), ["-", "-", "b"]);
        assert_eq!(lists(AWAITS_STANDBY, &[(10, 0, &[][..]); 5]), ["-", "-", "-", "-", ""]);
    }

    #[test]
    fn decoding_waits_for_as_many_synchronous_standbys_as_commits_do() {
        assert_eq!(lists("a", &[(20, 1, &[("A", 10), ("b", 20)][..]); 6]).last().unwrap(), "a b");
        assert_eq!(lists("a", &[(20, 1, &[("A", 10), ("B", 20)][..]); 6]).last().unwrap(), "b");
        assert_eq!(lists("a", &[(20, 1, &[("b", 20)][..]); 6]).last().unwrap(), "b -");
        assert_eq!(lists("a", &[(20, 2, &[("B", 20)][..]); 6]).last().unwrap(), "b -");
    }
}
