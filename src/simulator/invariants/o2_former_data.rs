//! O2: after the history was replaced, data that cannot follow the new history cannot be elected.

use super::{Fact, Invariant, REST};
use pgfo_events::{Decision, Term};

pub(super) fn invariant() -> Invariant {
    let mut replaced_in = Term(0);
    Invariant::new("O2", REST, "data of a replaced history is not electable", move |world, fact| {
        match fact {
            Fact::Decided { decision: Decision::PrimaryAnnounced(a), .. } if a.replaces_history() => {
                replaced_in = a.term;
            }
            Fact::Decided { member, decision: Decision::FollowRefused { term, .. } }
                if *term == replaced_in
                    && world.node(*member).view().is_some_and(|v| v.electable().is_ok()) =>
            {
                return Err(format!("m{} is electable with data from before term {term}", member.0));
            }
            _ => {}
        }
        Ok(())
    })
}
