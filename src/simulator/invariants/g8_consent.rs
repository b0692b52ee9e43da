//! G8: no primary begins a switchover to a member whose data differs. The simulated operator never consents to that.

use super::{Fact, Invariant, REST};
use pgfo_events::{DataVerdict, Decision};

pub(super) fn invariant() -> Invariant {
    let says = "no switchover promotes a member whose data differs without the consent of the operator";
    Invariant::new("G8", REST, says, |world, fact| match fact {
        Fact::Decided { member, decision: Decision::SwitchoverOrdered { switchover, .. } }
            if world.verdict_on(switchover.to) == DataVerdict::Differs =>
        {
            Err(format!("m{} switches over to m{}, whose data differs", member.0, switchover.to.0))
        }
        _ => Ok(()),
    })
}
