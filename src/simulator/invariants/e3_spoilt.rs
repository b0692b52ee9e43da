//! E3: no standby streams another history that bears the same timeline number, or restores it from the archive.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    let says = "no standby streams or restores another history that bears the same timeline number";
    Invariant::new("E3", REST, says, |_, fact| match fact {
        Fact::Spoilt { member, source } => {
            Err(format!("m{} follows m{} and spoils its data", member.0, source.0))
        }
        _ => Ok(()),
    })
}
