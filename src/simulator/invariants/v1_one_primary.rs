//! V1: once faults have ended, there is exactly one writable primary within a bound.

use super::{Invariant, SETTLED, is_live};

pub(super) fn invariant() -> Invariant {
    let says = "once faults have ended, there is exactly one writable primary within a bound";
    Invariant::new("V1", SETTLED, says, |world, _| match &world.writers()[..] {
        [_] => Ok(()),
        _ if !is_live(world) => Ok(()),
        [] => Err("at the end, nobody accepts writes".to_owned()),
        writers => Err(format!("at the end, {writers:?} accept writes")),
    })
}
