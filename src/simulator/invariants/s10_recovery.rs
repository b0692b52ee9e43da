//! S10: folding the log gives the live state, at each crash.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    Invariant::new("S10", REST, "folding the log gives the live state, at each crash", |_, fact| match fact {
        Fact::DaemonEnded { member, differs: Some(how) } => Err(format!("m{}:\n{how}", member.0)),
        _ => Ok(()),
    })
}
