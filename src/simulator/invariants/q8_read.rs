//! Q8: with quorum commit, no commit that was read on a writable primary disappears. Clients can read a commit once it is
//! acknowledged, which invariant Q3 covers, and can read all commits after a promotion or a restart. [`Ledger`] has the exceptions.

use super::ledger::Ledger;
use super::{COMMITS, Fact, Invariant};

pub(super) fn invariant() -> Invariant {
    let mut ledger = Ledger::default();
    let says = "with quorum commit, no commit that was read on a writable primary disappears";
    Invariant::new("Q8", COMMITS, says, move |world, fact| {
        if let Fact::Acknowledged { commit, .. } | Fact::Shown(commit) = fact {
            ledger.add(world, commit);
        }
        ledger.check(world, fact)
    })
}
