//! How much a member is preferred as the next primary, in one number: first by its site, then by its priority.

use crate::prelude::*;

/// More than any priority.
const SITE: u32 = 1 << 21;

/// Returns the number for a priority, in a site that others of this rank are as good as. Who is never promoted has no site.
pub const fn preferred(priority: u32, site_rank: u32) -> u32 {
    if priority == 0 { 0 } else { priority + site_rank * SITE }
}

/// Returns the priority by itself.
pub const fn priority_of(preference: u32) -> u32 {
    preference % SITE
}

/// Returns what people read.
pub fn preference_words(preference: u32) -> String {
    let priority = priority_of(preference);
    if preference < SITE { priority.to_string() } else { format!("{priority} in a preferred location") }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As the configuration has it, which is above this room.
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
