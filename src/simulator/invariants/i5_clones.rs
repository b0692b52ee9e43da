//! I5: no member accepts a clone that runs at another address than the original.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    let says = "no member accepts a clone that runs at another address than the original";
    Invariant::new("I5", REST, says, |_, fact| match fact {
        Fact::CloneAccepted { member, by, same_address: false } => {
            Err(format!("m{} accepted a clone as m{}", by.0, member.0))
        }
        _ => Ok(()),
    })
}
