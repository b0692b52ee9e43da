//! E3: no standby streams, or restores from the archive, another history that has the same timeline number.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    let says = "no standby streams or restores another history that has the same timeline ID";
    Invariant::new("E3", REST, says, |_, fact| match fact {
        Fact::Spoilt { member, source } => {
            Err(format!("m{} follows m{} and thereby corrupts its own data", member.0, source.0))
        }
        _ => Ok(()),
    })
}
