//! Records every commit that was acknowledged to a client, with its time and its server, and derives results from these
//! records. This module is pure and never queries a database.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Identifies a written row by the writer's number and an increasing id. Writer 0 is the main client, followed by the probers
/// and then the additional clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AckKey {
    pub writer: u16,
    /// The row's id. A writer never uses an id twice.
    pub id: u64,
}

/// One acknowledged commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub key: AckKey,
    /// The port of the PostgreSQL instance that acknowledged the commit.
    pub port: u16,
    /// When the statement was sent.
    pub sent: Instant,
    /// When the response arrived.
    pub acked: Instant,
}

/// The longest time without an acknowledged commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The outage as the main client saw it, including the time to reconnect.
    pub client: Duration,
    /// The outage of the service, measured over the main client and the probers, which hold one connection per node.
    pub service: Duration,
    /// True if commits were acknowledged again, both to the client and to the probers.
    pub ended: bool,
}

/// All acknowledged commits of one run.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    acks: Vec<Ack>,
}

impl Ledger {
    pub(crate) fn push(&mut self, ack: Ack) {
        assert!(ack.sent <= ack.acked, "a commit was acknowledged before it was sent");
        self.acks.push(ack);
    }

    /// Returns how many commits were acknowledged to the main client.
    pub fn acked(&self) -> usize {
        self.acks.iter().filter(|ack| ack.key.writer == 0).count()
    }

    /// Returns the longest gap between two acknowledged commits, from the last one before `fault`
    /// until `now`.
    pub fn outage(&self, fault: Instant, now: Instant) -> Outage {
        let (client, client_ended) = longest_gap(self.times(|ack| ack.key.writer == 0), fault, now);
        let (service, service_ended) = longest_gap(self.times(|_| true), fault, now);
        Outage { client, service, ended: client_ended && service_ended }
    }

    /// Returns the acknowledged commits that are not in `present`, which was read after them.
    pub fn lost(&self, present: &BTreeSet<AckKey>) -> Vec<AckKey> {
        let mut lost: Vec<AckKey> =
            self.acks.iter().map(|ack| ack.key).filter(|key| !present.contains(key)).collect();
        lost.sort_unstable();
        lost
    }

    /// Returns the commits that another instance acknowledged although they were sent after the instance on `new_primary_port`
    /// had acknowledged its first commit. Any such commit proves a split brain.
    pub fn split_brain(&self, new_primary_port: u16) -> Vec<Ack> {
        let firsts = self.times(|ack| ack.port == new_primary_port);
        let Some(first) = firsts.first() else { return Vec::new() };
        let of_others = self.acks.iter().filter(|ack| ack.port != new_primary_port);
        of_others.filter(|ack| ack.sent > *first).copied().collect()
    }

    /// Returns how often the acknowledging instance changed. With one primary at a time, this is at most the number of new
    /// terms. Commits that are `excused` do not count.
    pub fn changes(&self, excused: impl Fn(&Ack) -> bool) -> u64 {
        // Sort by send time, because a response from the former primary may be read late.
        let mut acks: Vec<&Ack> = self.acks.iter().filter(|ack| !excused(ack)).collect();
        acks.sort_unstable_by_key(|ack| ack.sent);
        acks.windows(2).filter(|pair| pair[0].port != pair[1].port).count() as u64
    }

    /// Returns the first id of each writer.
    pub(crate) fn firsts(&self) -> BTreeMap<u16, u64> {
        let mut firsts = BTreeMap::new();
        for AckKey { writer, id } in self.acks.iter().map(|ack| ack.key) {
            let first = firsts.entry(writer).or_insert(id);
            *first = id.min(*first);
        }
        firsts
    }

    /// Appends commits that were acknowledged later.
    pub fn append(&mut self, mut later: Self) {
        self.acks.append(&mut later.acks);
    }

    fn times(&self, of: impl Fn(&Ack) -> bool) -> Vec<Instant> {
        let mut times: Vec<Instant> = self.acks.iter().filter(|ack| of(ack)).map(|ack| ack.acked).collect();
        times.sort_unstable();
        times
    }
}

/// Returns the longest gap and whether commits came after the fault.
fn longest_gap(times: Vec<Instant>, fault: Instant, now: Instant) -> (Duration, bool) {
    let after = times.partition_point(|time| *time <= fault);
    let mut previous = if after == 0 { fault } else { times[after - 1] };
    let mut longest = Duration::ZERO;
    for time in times[after..].iter().filter(|time| **time <= now) {
        longest = longest.max(time.duration_since(previous));
        previous = *time;
    }
    let open = now.saturating_duration_since(previous);
    (longest.max(open), times.len() > after && open <= longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(start: Instant, acks: &[(u16, u64, u16, u64)]) -> Ledger {
        let mut ledger = Ledger::default();
        for (writer, id, port, at_ms) in acks {
            let acked = start + Duration::from_millis(*at_ms);
            let sent = acked - Duration::from_millis(1);
            ledger.push(Ack { key: AckKey { writer: *writer, id: *id }, port: *port, sent, acked });
        }
        ledger
    }

    #[test]
    fn the_prober_shortens_the_outage_of_the_service_alone() {
        let start = Instant::now();
        let ms = |n| start + Duration::from_millis(n);
        let ledger =
            ledger(start, &[(0, 1, 1, 10), (0, 2, 1, 100), (1, 1, 2, 400), (0, 3, 2, 900), (0, 4, 2, 905)]);
        let outage = ledger.outage(ms(110), ms(910));
        assert_eq!(outage.client, Duration::from_millis(800));
        assert_eq!(outage.service, Duration::from_millis(500));
        assert!(outage.ended);
        assert_eq!(ledger.acked(), 4);
    }

    #[test]
    fn an_outage_that_goes_on_is_said_to() {
        let start = Instant::now();
        let ledger = ledger(start, &[(0, 1, 1, 10)]);
        let at = |n| start + Duration::from_millis(n);
        let outage = ledger.outage(at(20), at(1_010));
        assert_eq!((outage.client, outage.ended), (Duration::from_secs(1), false));
    }

    #[test]
    fn what_the_old_primary_acknowledged_late_is_a_split_brain() {
        let start = Instant::now();
        let ledger = ledger(start, &[(0, 1, 1, 10), (1, 1, 2, 50), (2, 1, 1, 51), (2, 2, 1, 80)]);
        let late: Vec<u64> = ledger.split_brain(2).iter().map(|ack| ack.key.id).collect();
        assert_eq!(late, [2], "a commit that was in flight at that moment proves nothing");
        assert!(ledger.split_brain(3).is_empty());
        assert_eq!((ledger.changes(|_| false), ledger.changes(|ack| ack.key.writer == 2)), (2, 1));
    }

    #[test]
    fn lost_is_what_was_acknowledged_and_is_not_there() {
        let ledger = ledger(Instant::now(), &[(0, 1, 1, 10), (0, 2, 1, 20)]);
        let present = BTreeSet::from([AckKey { writer: 0, id: 1 }, AckKey { writer: 0, id: 99 }]);
        assert_eq!(ledger.lost(&present), [AckKey { writer: 0, id: 2 }]);
    }
}
