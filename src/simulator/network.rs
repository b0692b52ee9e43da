//! Simulates the network: reachability, delays and losses. This module does not know the content of messages.

use super::draw::{Domain, Draws, Keyed};
use super::time::SimNanos;
use pgfo_core::Nanos;
use pgfo_events::MemberId;

/// One direction between two members. The data that every message on the link needs is stored together.
#[derive(Clone, Copy, Debug, Default)]
struct Link {
    cuts: u32,
    sent: u64,
    clogged: SimNanos,
    /// The random draws for the link's delays.
    delays: Keyed,
}

/// The network.
pub struct Network {
    links: Vec<Link>,
    members: usize,
    delay_us_max: u64,
    /// The share of lost messages, and the end of that fault.
    pub loss: (u64, SimNanos),
    /// The share of duplicated messages, and the end of that fault.
    pub duplicate: (u64, SimNanos),
    /// The maximum extra delay in milliseconds, and the end of that fault.
    pub delay: (u64, SimNanos),
    /// The extra delay of all messages from each member, and the end of that fault.
    slow: Vec<(Nanos, SimNanos)>,
    /// Until when each member's PostgreSQL port is blocked.
    port_blocked: Vec<SimNanos>,
    /// Until when the large packets of each member vanish.
    large_dropped: Vec<SimNanos>,
}

fn index(member: MemberId) -> usize {
    usize::from(member.0)
}

impl Network {
    /// Creates a network without faults.
    pub fn new(members: usize, delay_us_max: u64, draws: &Draws) -> Self {
        let never = (0, SimNanos(0));
        let link = |from, to| Link { delays: draws.keyed(Domain::Delay, &[from, to]), ..Link::default() };
        let all = || 0..members as u64;
        Self {
            links: all().flat_map(|from| all().map(move |to| (from, to))).map(|(f, t)| link(f, t)).collect(),
            members,
            delay_us_max,
            loss: never,
            duplicate: never,
            delay: never,
            slow: vec![(Nanos(0), SimNanos(0)); members],
            port_blocked: vec![SimNanos(0); members],
            large_dropped: vec![SimNanos(0); members],
        }
    }

    fn link(&self, from: MemberId, to: MemberId) -> &Link {
        &self.links[index(from) * self.members + index(to)]
    }

    fn link_mut(&mut self, from: MemberId, to: MemberId) -> &mut Link {
        &mut self.links[index(from) * self.members + index(to)]
    }

    /// Cuts or restores one direction.
    pub fn cut(&mut self, from: MemberId, to: MemberId, cut: bool) {
        if from == to {
            return;
        }
        let count = &mut self.link_mut(from, to).cuts;
        *count = if cut { *count + 1 } else { count.saturating_sub(1) };
    }

    /// Holds back all messages from `from` to `to`, so that they arrive at `until`.
    pub fn clog(&mut self, from: MemberId, to: MemberId, until: SimNanos) {
        let clogged = &mut self.link_mut(from, to).clogged;
        *clogged = until.max(*clogged);
    }

    /// Delays all messages from a member until the time `until`.
    pub fn slow(&mut self, member: MemberId, by: Nanos, until: SimNanos) {
        self.slow[index(member)] = (by, until);
    }

    pub fn block_port(&mut self, member: MemberId, until: SimNanos) {
        self.port_blocked[index(member)] = until.max(self.port_blocked[index(member)]);
    }

    pub fn drop_large_packets(&mut self, member: MemberId, until: SimNanos) {
        self.large_dropped[index(member)] = until.max(self.large_dropped[index(member)]);
    }

    pub fn is_port_blocked(&self, now: SimNanos, member: MemberId) -> bool {
        now < self.port_blocked[index(member)]
    }

    /// Returns whether a member can connect to the PostgreSQL instance of `server`.
    pub fn connects(&self, now: SimNanos, client: MemberId, server: MemberId) -> bool {
        client == server || self.both_ways(client, server) && !self.is_port_blocked(now, server)
    }

    /// Returns whether WAL can pass between two daemons.
    pub fn carries_wal(&self, now: SimNanos, one: MemberId, other: MemberId) -> bool {
        self.both_ways(one, other)
            && now >= self.large_dropped[index(one)].max(self.large_dropped[index(other)])
    }

    /// Returns whether WAL can pass from the PostgreSQL instance of `source` to a receiver.
    pub fn streams(&self, now: SimNanos, receiver: MemberId, source: MemberId) -> bool {
        self.carries_wal(now, receiver, source) && !self.is_port_blocked(now, source)
    }

    /// Returns whether messages from `from` reach `to`.
    pub fn reaches(&self, from: MemberId, to: MemberId) -> bool {
        self.link(from, to).cuts == 0
    }

    /// Returns whether both members reach each other.
    pub fn both_ways(&self, one: MemberId, other: MemberId) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    /// Returns whether messages between two members are held up in either direction.
    pub fn is_clogged(&self, now: SimNanos, one: MemberId, other: MemberId) -> bool {
        now < self.link(one, other).clogged.max(self.link(other, one).clogged)
    }

    /// Returns whether any fault loses or delays messages between two members.
    pub fn is_disturbed(&self, now: SimNanos, one: MemberId, other: MemberId) -> bool {
        let until = self.loss.1.max(self.delay.1).max(self.slow[index(one)].1).max(self.slow[index(other)].1);
        now < until
            || !self.streams(now, one, other)
            || self.is_port_blocked(now, one)
            || self.is_clogged(now, one, other)
    }

    /// Returns the next message number for one direction.
    pub fn number(&mut self, from: MemberId, to: MemberId) -> u64 {
        let n = &mut self.link_mut(from, to).sent;
        *n += 1;
        *n
    }

    /// Returns the delay of the message with this number.
    #[inline]
    pub fn latency(&self, now: SimNanos, from: MemberId, to: MemberId, number: u64) -> Nanos {
        let link = self.link(from, to);
        let draw = link.delays.draw(number);
        let usual = draw.between(self.delay_us_max / 4, self.delay_us_max) * 1_000;
        // One message in a hundred takes ten times as long, because timeouts are caused by the tail of the distribution.
        let usual = if draw.again().happens(10) { usual * 10 } else { usual };
        let extra = if now < self.delay.1 { draw.again().again().below(self.delay.0 * 1_000_000) } else { 0 };
        let (by, until) = self.slow[index(from)];
        let slow = if now < until { by.0 } else { 0 };
        let clogged = link.clogged.since(now).0;
        Nanos(clogged + usual + extra + slow)
    }

    /// Returns how many copies of a message arrive.
    pub fn copies(&self, draws: &Draws, now: SimNanos, from: MemberId, to: MemberId, number: u64) -> u8 {
        if now >= self.loss.1 && now >= self.duplicate.1 {
            return 1;
        }
        let draw = draws.draw(Domain::Fate, &[u64::from(from.0), u64::from(to.0), number]);
        if now < self.loss.1 && draw.happens(self.loss.0) {
            0
        } else if now < self.duplicate.1 && draw.again().happens(self.duplicate.0) {
            2
        } else {
            1
        }
    }
}
