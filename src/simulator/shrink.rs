//! Shrinks a scenario by removing the faults that are not needed to violate the same invariant.

use super::run::run;
use super::scenario::Scenario;

/// The maximum number of runs for shrinking one scenario. A scenario with a hundred faults needs a few hundred runs.
const RUNS_MAX: usize = 5_000;

/// Returns the scenario with as few faults as possible that still violate the same invariant. Once `go_on` returns false,
/// returns the smallest scenario found so far. Returns `None` if the scenario violates no invariant.
pub fn shrink_while(scenario: &Scenario, mut go_on: impl FnMut() -> bool) -> Option<Scenario> {
    let id = run(scenario).broken?.id;
    let mut runs = 0;
    let shrunk = pgfo_replay::simulation::shrink(&scenario.faults, |faults| {
        runs += 1;
        let candidate = Scenario { faults: faults.to_vec(), ..scenario.clone() };
        (runs <= RUNS_MAX && go_on()).then(|| run(&candidate).broken.is_some_and(|b| b.id == id))
    });
    Some(Scenario { faults: shrunk.left, ..scenario.clone() })
}
