//! H4: a deadline that fires before its time decides nothing: timers are events from outside, and may be early.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    let says = "a deadline that fires before its time decides nothing";
    Invariant::new("H4", REST, says, |_, fact| match fact {
        Fact::ActedEarly { member, deadline, decided } => {
            Err(format!("m{}: {deadline:?} fired early, and {decided}", member.0))
        }
        _ => Ok(()),
    })
}
