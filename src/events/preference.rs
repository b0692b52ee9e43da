//! The preference orders members that have the same WAL position: first by their location, then by their priority (E5).

use super::older_encodings::unpack_priority;
use core::fmt;

/// A member's preference as the next primary. The greater value is preferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preference {
    /// The rank of the member's location; 0 if the location is not preferred.
    pub location_rank: u32,
    pub priority: u32,
}

impl Preference {
    /// Returns the preference for the priority and the location rank in a record, which release 0.2 may have written. A member
    /// with priority 0 is never promoted, so its location is ignored.
    pub fn new(priority: u32, location_rank: u32) -> Self {
        match unpack_priority(priority) {
            (0, _) => Self::default(),
            (priority, packed_rank) => Self { location_rank: location_rank.max(packed_rank), priority },
        }
    }
}

impl fmt::Display for Preference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location = if self.location_rank > 0 { " in a preferred location" } else { "" };
        write!(f, "{}{location}", self.priority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prelude::*;

    #[test]
    fn the_location_outweighs_every_priority_but_0() {
        assert!(Preference::new(1, 1) > Preference::new(1_000_000, 0));
        assert!(Preference::new(0, 3) < Preference::new(1, 0));
        assert_eq!(Preference::new(7, 2).to_string(), "7 in a preferred location");
    }

    #[test]
    fn a_priority_of_release_0_2_contains_the_rank() {
        assert_eq!(Preference::new(2_097_252, 0), Preference { location_rank: 1, priority: 100 });
    }
}
