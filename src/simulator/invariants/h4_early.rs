//! H4: a deadline that fires early causes no decision. Timers are external events and may fire early.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    let says = "a deadline that fires early causes no decision";
    Invariant::new("H4", REST, says, |_, fact| match fact {
        Fact::ActedEarly { member, deadline, decided } => {
            Err(format!("m{}: {deadline:?} fired early and caused {decided}", member.0))
        }
        _ => Ok(()),
    })
}
