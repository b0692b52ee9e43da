//! Shrinking (delta debugging) removes parts of a failing input as long as it still fails. Draws are keyed, so removing one
//! part changes nothing else.

use crate::prelude::*;

/// The result of shrinking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrunk<T> {
    /// The remaining items.
    pub left: Vec<T>,
    /// The number of attempts.
    pub tries: usize,
    /// True if no single item can be removed any more. False if the budget ran out first.
    pub minimal: bool,
}

/// Removes items as long as `fails` reports that the remaining items still fail. It removes half of the items at a time at
/// first, and single items at the end. `fails` returns `None` when no more attempts are allowed; the smallest failing list so
/// far is then returned.
///
/// The complete `items` are assumed to fail.
pub fn shrink<T: Clone>(items: &[T], mut fails: impl FnMut(&[T]) -> Option<bool>) -> Shrunk<T> {
    let mut left = items.to_vec();
    let mut tries = 0;
    let mut chunk = left.len().div_ceil(2).max(1);
    loop {
        let mut from = 0;
        let mut left_out = false;
        while from < left.len() {
            let to = (from + chunk).min(left.len());
            let mut candidate = left.clone();
            candidate.drain(from..to);
            tries += 1;
            match fails(&candidate) {
                None => return Shrunk { left, tries, minimal: false },
                Some(true) => {
                    left = candidate;
                    left_out = true;
                }
                Some(false) => from = to,
            }
        }
        if chunk == 1 && !left_out {
            return Shrunk { left, tries, minimal: true };
        }
        chunk = (chunk / 2).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_is_what_is_needed() {
        let items: Vec<u32> = (0..100).collect();
        let shrunk = shrink(&items, |some| Some([13, 14, 77].iter().all(|n| some.contains(n))));
        assert_eq!(shrunk.left, [13, 14, 77]);
        assert!(shrunk.minimal && shrunk.tries < 100, "{} tries", shrunk.tries);
    }

    #[test]
    fn a_budget_ends_it_with_something_that_fails() {
        let items: Vec<u32> = (0..64).collect();
        let mut budget = 3;
        let shrunk = shrink(&items, |some| {
            budget -= 1;
            (budget >= 0).then(|| some.contains(&40))
        });
        assert!(!shrunk.minimal && shrunk.left.contains(&40) && shrunk.left.len() < 64);
    }
}
