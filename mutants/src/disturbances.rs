//! Selects a small set of disturbed members for the tests that together reach the most conditions in the core.

use crate::judge::{Disturbed, Judge};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

/// The number of disturbed members that should cover each mutant, because a changed value does not always change a decision.
const EACH: usize = 3;

/// Selects a limited number of members, beginning with the one that adds the most coverage.
pub(crate) fn choose(all: &[Disturbed], count_max: usize) -> Vec<&str> {
    let mut left: BTreeMap<usize, usize> =
        all.iter().flat_map(|d| &d.seen).map(|change| (*change, EACH)).collect();
    let mut chosen: BTreeSet<&str> = BTreeSet::new();
    while chosen.len() < count_max {
        // A mutant that few members cover weighs more than one that most members cover.
        let gain =
            |seen: &BTreeSet<usize>| -> usize { seen.iter().filter_map(|change| left.get(change)).sum() };
        let rest = all.iter().filter(|d| !chosen.contains(d.name.as_str()));
        let Some(Disturbed { name, seen, .. }) =
            rest.max_by_key(|d| gain(&d.seen)).filter(|d| gain(&d.seen) > 0)
        else {
            break;
        };
        chosen.insert(name);
        for change in seen {
            if let Some(wanted) = left.get_mut(change) {
                *wanted = wanted.saturating_sub(1);
            }
        }
    }
    chosen.into_iter().collect()
}

/// The number of disturbed members that are tried for a surviving mutant.
const TRIED_MAX: usize = 80;

/// Finds a small set of members that detect these mutants. Returns the members, and the mutants that no member detects.
pub(crate) fn noticing(
    judge: &Judge<'_>,
    all: &[Disturbed],
    unnoticed: &[usize],
) -> anyhow::Result<(BTreeSet<String>, Vec<usize>)> {
    let chosen = Mutex::new(BTreeSet::new());
    let left = judge.each(unnoticed, |on| {
        let touched: Vec<&Disturbed> = all.iter().filter(|d| d.seen.contains(on)).collect();
        let known = chosen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The remaining candidates are spread over all clusters.
        let step = touched.len().div_ceil(TRIED_MAX).max(1);
        let again = touched.iter().filter(|d| known.contains(&d.name));
        let among: Vec<&Disturbed> = again.chain(touched.iter().step_by(step)).copied().collect();
        let noticed = if among.is_empty() { None } else { judge.notices(*on, &among)? };
        let is_left = noticed.is_none().then_some(*on);
        chosen.lock().unwrap_or_else(PoisonError::into_inner).extend(noticed);
        Ok(is_left)
    })?;
    Ok((chosen.into_inner().unwrap_or_else(PoisonError::into_inner), left.into_iter().flatten().collect()))
}
