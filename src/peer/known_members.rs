//! The digests of the known members that a member sends when a connection begins.
//!
//! A member that counts different voters must never be mistaken for one that agrees. A member's location is not binding, and
//! does not cause a refusal.

use pgfo_events::extension::Field;

/// Digests of the members that a member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KnownMembers {
    /// The digest of the members that it counts now. It includes their addresses for as long as those come from the
    /// configuration files.
    pub now: u64,
    /// The digest of the names, roles and votes that it started with.
    pub(super) first: u64,
    /// Whether a command has changed the members since. If so, the rest of what the configuration files say about them no
    /// longer applies.
    pub(super) is_changed: bool,
}

impl KnownMembers {
    /// Takes two SHA-256 digests and keeps 48 bits of each, which is enough to detect a mistake.
    pub fn new(now: [u8; 32], first: [u8; 32], is_changed: bool) -> Self {
        let short = |digest: [u8; 32]| digest.iter().take(6).fold(0, |all, byte| all << 8 | u64::from(*byte));
        Self { now: short(now), first: short(first), is_changed }
    }

    /// Returns whether two members may communicate. A member that was away during the first membership change may connect and
    /// learn of it if it started with the same voters, whatever locations and addresses its file has.
    pub(super) fn agree_with(self, other: Self) -> bool {
        self.now == other.now || (self.is_changed || other.is_changed) && self.first == other.first
    }
}

impl Field for KnownMembers {
    fn put(&self, out: &mut Vec<u64>) {
        out.extend([self.now, self.first]);
        self.is_changed.put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        Some(Self { now: numbers.next()?, first: numbers.next()?, is_changed: bool::take(numbers)? })
    }
}
