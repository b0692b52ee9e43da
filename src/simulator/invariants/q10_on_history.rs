//! Q10: data that has diverged from the primary's history never releases a commit.

use super::{Fact, Hearing, Invariant};

pub(super) fn invariant() -> Invariant {
    let says = "data that has diverged from the primary's history never confirms a commit";
    Invariant::new("Q10", &[Hearing::Commit], says, |_, fact| match fact {
        Fact::Acknowledged { commit, is_false: true, .. } => Err(format!(
            "m{} acknowledged the commit at {} because of WAL of another timeline",
            commit.member.0, commit.lsn
        )),
        _ => Ok(()),
    })
}
