//! Encodes a member's preference as the next primary in one number: first by its location, then by its priority.

use crate::prelude::*;

/// The weight of one location rank, which exceeds every priority.
const SITE: u32 = 1 << 21;

/// Returns the preference for a priority and a location rank. A member with priority 0 is never promoted, so its location is
/// ignored.
pub const fn preferred(priority: u32, site_rank: u32) -> u32 {
    if priority == 0 { 0 } else { priority + site_rank * SITE }
}

/// Returns the priority without the location rank.
pub const fn priority_of(preference: u32) -> u32 {
    preference % SITE
}

/// Returns the preference in human-readable form.
pub fn preference_words(preference: u32) -> String {
    let priority = priority_of(preference);
    if preference < SITE { priority.to_string() } else { format!("{priority} in a preferred location") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The maximum priority that the configuration allows. It is repeated here because this module must not import the
    /// configuration.
    const PRIORITY_MAX: u32 = 1_000_000;

    #[test]
    fn a_site_outweighs_every_priority() {
        let sites_max = 250;
        assert!(preferred(1, 1) > preferred(PRIORITY_MAX, 0));
        assert_eq!(priority_of(preferred(PRIORITY_MAX, sites_max)), PRIORITY_MAX);
        assert_eq!(preferred(0, 3), 0);
        assert_eq!(preference_words(preferred(7, 2)), "7 in a preferred location");
    }
}
