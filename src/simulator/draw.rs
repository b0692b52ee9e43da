//! The purposes of the random draws in a simulated cluster.

pub(super) use pgfo_replay::simulation::{Draw, Draws, Keyed};

/// The purpose of a random draw. The purpose is part of the draw's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u64)]
pub enum Domain {
    /// Delay of a message: (from, to, number).
    Delay = 1,
    /// Whether a message is lost, duplicated or delayed: (from, to, number).
    Fate = 2,
    /// Duration of a flush: (member, sequence number).
    Flush = 3,
    /// How much of the unflushed log survives a crash: (member, crash number).
    Crash = 4,
    /// Durations of PostgreSQL operations: (member, number).
    Postgres = 5,
    /// Network delay of a probe: (member, number).
    Probe = 6,
    Clock = 7,
    /// Identities: (member, number).
    Identity = 8,
    /// WAL written by clients: (member, number).
    Write = 9,
    /// WAL streaming: (standby, number).
    Stream = 10,
    Swarm = 11,
    /// The swarm's faults: (number, what).
    Fault = 12,
    /// Process starts: (member, number).
    Start = 13,
    /// Peer connections: (member, peer, number).
    Connect = 14,
    /// The order in which a resumed process handles pending events: (member, instant, source).
    Thaw = 15,
}

impl From<Domain> for u64 {
    fn from(domain: Domain) -> Self {
        domain as Self
    }
}
