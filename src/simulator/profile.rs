//! Defines environment profiles: the everyday behavior of a network and its hosts, expressed as transient faults. None of these
//! faults is a reason to replace a primary.

use super::draw::{Domain, Draw, Draws};
use super::fault::{Fault, TimedFault};
use super::scenario::Scenario;
use pgfo_events::MemberId;
use serde::Serialize;

/// The component that stalled or was lost in a real cluster. The simulator picks the affected member at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Struck {
    Host,
    Daemon,
    Postgres,
    /// This number of connections of one member.
    Connections(usize),
}

/// A transient disturbance that ended after `for_ms` milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Passing {
    pub struck: Struck,
    pub for_ms: u64,
}

impl Passing {
    fn fault(self, draw: Draw, base: &Scenario) -> Fault {
        let pick = |among: &[MemberId]| {
            let at = usize::try_from(draw.below(among.len().max(1) as u64)).unwrap_or(0);
            among.get(at).copied().unwrap_or(base.primary)
        };
        let all: Vec<MemberId> = base.ids().collect();
        let for_ms = self.for_ms;
        match self.struck {
            Struck::Host => Fault::FreezeHost { member: pick(&all), for_ms },
            Struck::Daemon => Fault::FreezeDaemon { member: pick(&all), for_ms },
            Struck::Postgres => {
                let has_data = |m: &MemberId| base.members.get(usize::from(m.0)).is_some_and(|m| !m.witness);
                let data: Vec<MemberId> = all.into_iter().filter(has_data).collect();
                Fault::FreezePostgres { member: pick(&data), for_ms }
            }
            Struck::Connections(peers) => {
                let one = pick(&all);
                let mut other: Vec<MemberId> = all.into_iter().filter(|member| *member != one).collect();
                let begin = usize::try_from(draw.again().below(other.len().max(1) as u64)).unwrap_or(0);
                other.rotate_left(begin);
                other.truncate(peers.max(1));
                Fault::Split { one: vec![one], other, for_ms }
            }
        }
    }
}

/// The kinds of transient disturbances in an environment, and their frequency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Profile {
    pub name: String,
    /// The longest ordinary one-way network delay, in microseconds.
    pub delay_us_max: u64,
    /// The mean time between two disturbances, in milliseconds. 0 means no disturbances.
    pub every_ms: u64,
    /// The share of disturbances that are bursts of delay, in parts per 1000, and the longest delay in a burst.
    pub delays: (u64, u64),
    /// The share of disturbances that are message losses, in parts per 1000, and the highest loss rate during them.
    pub losses: (u64, u64),
    /// The share of disturbances in which the primary's PostgreSQL instance stalls, as with a stalled disk, in parts per 1000,
    /// and the longest stall in milliseconds. In the remaining disturbances, a daemon gets no CPU time.
    pub stalls: (u64, u64),
    /// The disturbances that were found in event logs. If there are any, they are used instead of all the kinds above.
    #[serde(skip)]
    pub found: Vec<Passing>,
}

/// The time at which a trial's disturbances or its single failure begin. Every simulated cluster has its primary by then.
const QUIET_MS: u64 = 15_000;
/// The delay before a needlessly replaced PostgreSQL instance is started again, and the time that its rebuild takes.
const BACK_MS: u64 = 5_000;
/// How long a trial waits for a standby to take over, in addition to the leases.
const PATIENCE_MS: u64 = 40_000;

impl Profile {
    /// The names of all profiles.
    pub const NAMES: [&'static str; 4] = ["lan", "wan", "cloud", "cloud-noisy"];

    /// Returns the profile with this name.
    pub fn named(name: &str) -> Option<Self> {
        let (delay_us_max, every_ms, delays, losses, stalls) = match name {
            "lan" => (500, 120_000, (300, 50), (300, 20), (200, 300)),
            "wan" => (40_000, 60_000, (500, 400), (400, 80), (50, 300)),
            "cloud" => (2_000, 60_000, (300, 300), (200, 50), (300, 1_000)),
            "cloud-noisy" => (3_000, 15_000, (300, 900), (200, 150), (400, 2_500)),
            _ => return None,
        };
        let name = name.to_owned();
        Some(Self { name, delay_us_max, delays, losses, stalls, ..Self::of(Vec::new(), every_ms) })
    }

    /// Returns a scenario that has only transient disturbances.
    pub fn noise(&self, base: &Scenario, seed: u64, length_ms: u64) -> Scenario {
        let end_at_ms = QUIET_MS + length_ms;
        let draws = Draws::new(seed ^ 0x5157_4545);
        let mut faults = Vec::new();
        let mut at_ms = QUIET_MS;
        let mut n = 0;
        while self.every_ms > 0 && at_ms < end_at_ms {
            n += 1;
            let draw = draws.draw(Domain::Fault, &[n]);
            at_ms += draw.between(self.every_ms / 2, self.every_ms * 3 / 2);
            faults.push(TimedFault { at_ms, fault: self.disturbance(draw.again(), base) });
        }
        faults.retain(|f| f.at_ms < end_at_ms);
        // A replaced primary returns. Otherwise a third failover could not happen in a cluster of three.
        let postgres_restart_ms = Some(BACK_MS);
        Scenario { postgres_restart_ms, ..self.scenario(base, seed, faults, end_at_ms) }
    }

    /// Returns a profile with only the disturbances that were found in event logs. One happens every `every_ms` milliseconds on
    /// average, or never if that is 0.
    pub fn of(found: Vec<Passing>, every_ms: u64) -> Self {
        let (name, none) = ("transient faults from the event logs".to_owned(), (0, 0));
        Self { name, delay_us_max: 1_000, every_ms, delays: none, losses: none, stalls: none, found }
    }

    fn disturbance(&self, draw: Draw, base: &Scenario) -> Fault {
        if !self.found.is_empty() {
            let at = usize::try_from(draw.below(self.found.len() as u64)).unwrap_or(0);
            return self.found[at].fault(draw.again(), base);
        }
        let kind = draw.below(1_000);
        let (size, length) = (draw.again(), draw.again().again());
        let for_ms = length.between(500, 4_000);
        let stalls_from = self.delays.0 + self.losses.0;
        if kind < self.delays.0 {
            Fault::Delay { up_to_ms: size.between(self.delays.1 / 4, self.delays.1), for_ms }
        } else if kind < stalls_from {
            Fault::Loss { permille: size.between(self.losses.1 / 4, self.losses.1), for_ms }
        } else if kind < stalls_from + self.stalls.0 {
            let member = base.primary;
            Fault::FreezePostgres { member, for_ms: size.between(self.stalls.1 / 8, self.stalls.1) }
        } else {
            let members = base.members.len() as u64;
            let member = MemberId(u8::try_from(length.again().below(members)).unwrap_or(0));
            Fault::FreezeDaemon { member, for_ms: size.between(self.stalls.1 / 8, self.stalls.1) }
        }
    }

    /// Returns a scenario in which the primary fails permanently, and the time of the failure in milliseconds. Depending on the
    /// seed, the primary's host is lost or its PostgreSQL instance hangs.
    pub fn failure(&self, base: &Scenario, seed: u64) -> (Scenario, u64) {
        let phase = Draws::new(seed).draw(Domain::Fault, &[0]).below(base.timings.heartbeat_ms.max(1));
        let at_ms = QUIET_MS + phase;
        let end_at_ms = at_ms + 3 * base.timings.lease_ms + PATIENCE_MS;
        let member = base.primary;
        let fault = if seed.is_multiple_of(2) {
            Fault::KillHost { member, for_ms: end_at_ms }
        } else {
            Fault::FreezePostgres { member, for_ms: end_at_ms }
        };
        (self.scenario(base, seed, vec![TimedFault { at_ms, fault }], end_at_ms), at_ms)
    }

    fn scenario(&self, base: &Scenario, seed: u64, faults: Vec<TimedFault>, end_at_ms: u64) -> Scenario {
        Scenario {
            name: format!("{}, seed {seed}", self.name),
            seed,
            delay_us_max: self.delay_us_max,
            postgres_restart_ms: None,
            rebuild_ms: Some(BACK_MS),
            faults,
            heal_at_ms: end_at_ms,
            end_at_ms,
            live: false,
            ..base.clone()
        }
    }
}
