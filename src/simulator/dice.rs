//! The inputs of every fault generator: a sequence of random draws, and the members and period of a seed.

use super::draw::{Domain, Draw, Draws};
use pgfo_events::MemberId;

/// A sequence of random draws for one part of a seed.
pub(super) struct Dice {
    pub(super) draws: Draws,
    pub(super) domain: Domain,
    pub(super) next: u64,
}

impl Dice {
    /// Creates the draws of a seed, or of a part of a seed that has its own key.
    pub(super) fn new(key: u64, domain: Domain) -> Self {
        Self { draws: Draws::new(key), domain, next: 1 }
    }

    pub(super) fn next(&mut self) -> Draw {
        self.next += 1;
        self.draws.draw(self.domain, &[self.next - 1])
    }

    pub(super) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::try_from(self.next().below(from.len() as u64)).unwrap_or(0)]
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.next().below(count) == 0
    }

    /// Returns a duration that is short, about one lease, or long.
    pub(super) fn length_ms(&mut self) -> u64 {
        let (low, high) = self.pick(&[(50, 1_500), (1_500, 8_000), (8_000, 60_000)]);
        self.next().between(low, high)
    }
}

/// The input for drawing faults: the members of a seed, and the period in which faults begin.
pub(super) struct Stage {
    pub(super) seed: u64,
    pub(super) all: Vec<MemberId>,
    /// The members with PostgreSQL.
    pub(super) data: Vec<MemberId>,
    pub(super) quiet_ms: u64,
    pub(super) for_ms: u64,
}

impl Stage {
    pub(super) fn at_ms(&self, dice: &mut Dice) -> u64 {
        self.quiet_ms + dice.next().below(self.for_ms)
    }

    pub(super) fn has_data(&self, member: MemberId) -> bool {
        self.data.contains(&member)
    }
}
