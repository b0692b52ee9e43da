//! Q3: with quorum commit, no acknowledged commit is lost. [`Ledger`] has the exceptions.

use super::ledger::Ledger;
use super::{COMMITS, Fact, Invariant};

pub(super) fn invariant() -> Invariant {
    let mut ledger = Ledger::default();
    Invariant::new("Q3", COMMITS, "with quorum commit, no acknowledged commit is lost", move |world, fact| {
        if let Fact::Acknowledged { commit, .. } = fact {
            ledger.add(world, commit);
        }
        ledger.check(world, fact)
    })
}
