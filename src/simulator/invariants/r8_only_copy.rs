//! R8: no automatic rejoin replaces data with that of a primary whose data differs.

use super::{Fact, Invariant, REST};
use pgfo_events::DataVerdict;

pub(super) fn invariant() -> Invariant {
    let says = "no automatic rejoin replaces data with that of a primary whose data differs";
    Invariant::new("R8", REST, says, |world, fact| {
        let Fact::DiscardedAutomatically { member, .. } = *fact else { return Ok(()) };
        let source = world.node(member).postgres.as_ref().and_then(|p| p.upstream);
        source.filter(|it| world.verdict_on(*it) == DataVerdict::Differs).map_or(Ok(()), |source| {
            Err(format!("m{} was rewound from m{}, whose data differs", member.0, source.0))
        })
    })
}
