//! V1: within a bounded time after all faults have ended, there is exactly one writable primary.

use super::{Invariant, SETTLED, is_live};

pub(super) fn invariant() -> Invariant {
    let says = "within a bounded time after all faults have ended, there is exactly one writable primary";
    Invariant::new("V1", SETTLED, says, |world, _| match &world.writers()[..] {
        [_] => Ok(()),
        _ if !is_live(world) => Ok(()),
        [] => Err("no member accepts writes at the end".to_owned()),
        writers => Err(format!("members {writers:?} accept writes at the end")),
    })
}
