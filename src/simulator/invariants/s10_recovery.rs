//! S10: at each crash, folding the log reproduces the live state.

use super::{Fact, Invariant, REST};

pub(super) fn invariant() -> Invariant {
    Invariant::new(
        "S10",
        REST,
        "at each crash, rebuilding the state from the event log reproduces the live state",
        |_, fact| match fact {
            Fact::DaemonEnded { member, differs: Some(how) } => Err(format!("m{}:\n{how}", member.0)),
            _ => Ok(()),
        },
    )
}
