//! I1, I2: a member that knows that its PostgreSQL instance is unidentified neither becomes the primary with that instance nor
//! reports on it.

use super::{Fact, Invariant, REST};
use pgfo_events::Decision;

pub(super) fn invariant() -> Invariant {
    let says = "a member that cannot identify its PostgreSQL instance wins no election, reports no position, and never confirms \
         that the instance is down";
    Invariant::new("I1", REST, says, |world, fact| {
        let Fact::Decided { member, decision } = fact else { return Ok(()) };
        let what = match decision {
            Decision::ElectionWon { term, .. } => format!("won term {term}"),
            Decision::PrimaryAnnounced(a) => format!("announced itself as the primary of term {}", a.term),
            Decision::VoteGranted { own: Some(own), .. } => format!("voted with position {}", own.lsn),
            Decision::DownConfirmed { term, .. } => {
                format!("confirmed that the primary of term {term} is down")
            }
            _ => return Ok(()),
        };
        let Some(daemon) = world.node(*member).daemon.as_ref() else { return Ok(()) };
        // A role that failed on that record does not know its content.
        let views = [daemon.roles.promoter_view(), daemon.roles.view()];
        if views.iter().all(|view| view.instance.unidentified.is_some()) {
            return Err(format!("m{} {what}, although its PostgreSQL instance is unidentified", member.0));
        }
        Ok(())
    })
}
